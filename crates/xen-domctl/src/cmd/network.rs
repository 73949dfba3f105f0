//! `xen-domctl network-attach` and `network-detach`: add a NIC to a running domain, or take one away. xl does that, and
//! the change is also written to the domain's note. The note lists the NICs in the order of xl's numbers for them.

use anyhow::Context as _;
use nines_cli::{Exit, No};

use crate::context::Context;
use crate::enrolled::differences::parts;

/// Attaches a NIC. `words` are the parts of xl's specification, such as `bridge=xenbr0`.
pub fn attach(context: &Context, typed: &str, words: &[String]) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    // A domain file has commas between the parts, and xl's command line has none.
    let parts: Vec<_> =
        words.iter().flat_map(|word| word.split(',')).map(str::trim).filter(|part| !part.is_empty()).collect();
    crate::nics::prepare(&running.name, &[parts.join(",")])?;
    let attached = context.xl.change(&[&["network-attach", &running.id()][..], &parts].concat(), &running.guard);
    attached.with_context(|| format!("{}: cannot attach the NIC", running.name))?;
    let mut vifs = running.domain.vifs();
    vifs.push(parts.join(","));
    running.domain.set_vifs(&vifs);
    running.write_note()?;
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}

/// Detaches the NIC that is at this place in the domain's note.
pub fn detach_noted(context: &Context, name: &str, place: usize) -> anyhow::Result<Exit> {
    let nic = name_of_noted(context, name, place)?;
    detach(context, name, &nic)
}

/// The Ethernet address of the NIC at this place in the note, or else xl's number for it.
fn name_of_noted(context: &Context, name: &str, place: usize) -> anyhow::Result<String> {
    let running = context.running(name)?;
    let mac = running.domain.vifs().get(place).and_then(|vif| parts(vif).find(|part| part.starts_with("mac=")));
    let by_place = context.xl.devices(running.row.id)?.nics.get(place).map(|nic| nic.devid.to_string());
    match mac {
        Some(mac) => Ok(mac["mac=".len()..].to_owned()),
        None => Ok(by_place.unwrap_or_default()),
    }
}

/// Detaches a NIC. `wanted` is xl's number for the NIC, or its Ethernet address.
pub fn detach(context: &Context, typed: &str, wanted: &str) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    let name = &running.name;
    let nics = context.xl.devices(running.row.id)?.nics;
    let Some(index) =
        nics.iter().position(|nic| nic.devid.to_string() == wanted || nic.mac.eq_ignore_ascii_case(wanted))
    else {
        return Err(No(format!("{name}: has no NIC `{wanted}'; see xen-domctl network-list {name}")).into());
    };
    let detached =
        context.xl.change(&["network-detach", &running.id(), &nics[index].devid.to_string()], &running.guard);
    detached.with_context(|| format!("{name}: may still have the NIC {wanted}"))?;

    let mut vifs = running.domain.vifs();
    // The NIC may be missing in the note, if somebody has attached it with plain xl.
    let by_address = vifs.iter().position(|vif| vif.to_ascii_lowercase().contains(&nics[index].mac));
    let by_place = vifs.get(index).is_some_and(|vif| !vif.contains("mac=")).then_some(index);
    if let Some(noted) = by_address.or(by_place) {
        vifs.remove(noted);
        running.domain.set_vifs(&vifs);
        running.write_note()?;
    }
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}
