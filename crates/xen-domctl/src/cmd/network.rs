//! `xen-domctl network-attach` and `network-detach`. The note lists the cards in the order of xl's numbers for them.

use anyhow::Context as _;
use nines_cli::{Exit, No};

use crate::context::Context;
use crate::enrolled::differences::parts;

/// Attaches a network card. `words` are the parts of xl's specification, such as `bridge=xenbr0`.
pub fn attach(context: &Context, typed: &str, words: &[String]) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    // A domain file has commas between the parts, and xl's command line has none.
    let parts: Vec<_> =
        words.iter().flat_map(|word| word.split(',')).map(str::trim).filter(|part| !part.is_empty()).collect();
    crate::cards::prepare(&running.name, &[parts.join(",")])?;
    let attached = context.xl.change(&[&["network-attach", &running.id()][..], &parts].concat(), &running.guard);
    attached.with_context(|| format!("{}: cannot attach the NIC", running.name))?;
    let mut vifs = running.domain.vifs();
    vifs.push(parts.join(","));
    running.domain.set_vifs(&vifs);
    running.write_note()?;
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}

/// Detaches the network card that is at this place in the domain's note.
pub fn detach_noted(context: &Context, name: &str, place: usize) -> anyhow::Result<Exit> {
    let card = {
        let running = context.running(name)?;
        let mac = running.domain.vifs().get(place).and_then(|vif| parts(vif).find(|part| part.starts_with("mac=")));
        let by_place = context.xl.devices(running.row.id)?.nics.get(place).map(|nic| nic.devid.to_string());
        mac.map(|mac| mac["mac=".len()..].to_owned()).or(by_place).unwrap_or_default()
    };
    detach(context, name, &card)
}

/// Detaches a network card. `card` is xl's number for the card, or its Ethernet address.
pub fn detach(context: &Context, typed: &str, card: &str) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    let name = &running.name;
    let nics = context.xl.devices(running.row.id)?.nics;
    let Some(index) = nics.iter().position(|nic| nic.devid.to_string() == card || nic.mac.eq_ignore_ascii_case(card))
    else {
        return Err(No(format!("{name}: has no NIC `{card}'; see xen-domctl network-list {name}")).into());
    };
    let detached =
        context.xl.change(&["network-detach", &running.id(), &nics[index].devid.to_string()], &running.guard);
    detached.with_context(|| format!("{name}: may still have the NIC {card}"))?;
    let mut vifs = running.domain.vifs();
    // The card may be missing in the note, if somebody has attached it with plain xl.
    let by_address = vifs.iter().position(|vif| vif.to_ascii_lowercase().contains(&nics[index].mac));
    if let Some(noted) = by_address.or(vifs.get(index).filter(|vif| !vif.contains("mac=")).map(|_| index)) {
        vifs.remove(noted);
        running.domain.set_vifs(&vifs);
        running.write_note()?;
    }
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}
