//! The hidden commands that the script domu-new(8) runs when it makes a new guest: they check disk images and NICs, and
//! create the guest's volumes and its domain file.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use disk_image::machine::Machine;
use disk_image::system::System;
use nines_cli::{Exit, No, log};
use nines_proto::records::Volume;
use serde_json::json;

use super::set::nic;
use crate::context::Context;
use crate::making::hosts::{Pv, groups, hosts};
use crate::making::{Making, New, check_name_is_free};
use crate::nics;

/// Checks the images, and prints the machine that they make. With `inspects`, also the system on its first disk.
pub fn print_machine(work: &Path, images: &[PathBuf], inspects: bool) -> anyhow::Result<Exit> {
    let mut machine = Machine::default();
    for image in images {
        machine.add(image, work).with_context(|| image.display().to_string())?;
    }
    let Machine { disks, hardware } = machine;

    let mut system = None;
    if inspects && let Some(disk) = disks.first() {
        let found = System::on(disk, hardware.as_ref().and_then(|hardware| hardware.firmware), work);
        system = Some(found.map_err(|error| anyhow!("{}: {error:#}; --boot imports it all the same", disk.name))?);
    }
    writeln!(nines_cli::stdout(), "{}", json!({ "disks": disks, "hardware": hardware, "system": system }))?;
    Ok(Exit::Ok)
}

/// Checks a NIC, prepares its bridge, and prints its specification. `values` are those of [`nic::KEYS`], or empty.
pub fn print_nic(name: &str, values: &[String]) -> anyhow::Result<Exit> {
    let mut vif = String::new();
    for (key, value) in nic::KEYS.iter().zip(values).filter(|(_, value)| !value.is_empty()) {
        let value = nic::checked(key, value).map_err(|why| anyhow!("--{key} {value}: {why}"))?;
        vif = nic::with(&vif, key, Some(&value));
    }
    if let Some(missing) = nics::prepare_named(name, std::slice::from_ref(&vif))? {
        // A plain bridge may be made later, or exist only on other hosts.
        let has_vlan = values.get(1).is_some_and(|vlan| !vlan.is_empty());
        ensure!(!has_vlan, No(missing));
        log(format_args!("{missing}"));
    }
    let mut parts: Vec<_> = vif.split(',').collect();
    parts.sort_by_key(|part| !part.starts_with("mac="));
    writeln!(nines_cli::stdout(), "{}", parts.join(", "))?;
    Ok(Exit::Ok)
}

#[derive(Debug, clap::Subcommand)]
pub enum Step {
    /// Check the name, and print the group
    Prepare {
        group: String,
    },
    /// Create one raid1, or the halves of a guest's mirror
    Mirror {
        disks: String,
        bytes: u64,
        #[arg(required = true)]
        volumes: Vec<Volume>,
    },
    Install {
        file: PathBuf,
    },
    Keep,
    Undo,
}

/// `new-domain`: carries out one step of making the domain.
pub fn make(context: &Context, making: &Making, step: &Step) -> anyhow::Result<Exit> {
    match step {
        Step::Prepare { group } => {
            check_name_is_free(context, &making.name)?;
            let is_candidate = |disk: &Pv| disk.is_clustered() && (group.is_empty() || disk.vg_name == *group);
            match &groups(&Pv::all(context)?, is_candidate)[..] {
                [] => bail!("there is no clustered volume {}: see vg-tool vgs", format!("group {group}").trim_end()),
                [only] => writeln!(nines_cli::stdout(), "{only}")?,
                all => bail!("there are several volume groups; name one with --vg: {}", all.join(" ")),
            }
        }
        Step::Mirror { disks, bytes, volumes } => create_mirror(context, making, disks, *bytes, volumes)?,
        Step::Install { file } => {
            making.deactivate(context)?;
            making.install(context, &std::fs::read_to_string(file)?)?;
        }
        Step::Keep => making.keep(context),
        Step::Undo => making.undo(context)?,
    }
    Ok(Exit::Ok)
}

/// One of `volumes` is a raid1, and several are the halves of a guest's mirror. `disks` is the value of `--disks`.
fn create_mirror(
    context: &Context,
    making: &Making,
    disks: &str,
    bytes: u64,
    volumes: &[Volume],
) -> anyhow::Result<()> {
    let group = &volumes[0].vg;
    let is_raid1 = volumes.len() == 1;
    let named: Vec<_> = disks.split_terminator(',').map(String::from).collect();
    let hosts = hosts(&Pv::all(context)?, group, &named);
    ensure!(!hosts.is_empty(), "{group}: has no disk for new volumes: see vg-tool pvs");

    // The volume gets its second leg from the second host, because of what `enroll` stores.
    let awaits_leg = is_raid1 && hosts.len() == 1 && context.cluster()?.situation()?.is_alone();
    let cure = "see vg-tool pvs, or name them with --disks";
    ensure!(
        hosts.len() > 1 || awaits_leg,
        No(format!("{group}: a mirror needs the disks of 2 hosts, but only 1 host has one: {cure}"))
    );

    let mut all = Vec::new();
    for (volume, host) in volumes.iter().zip(hosts) {
        let disks = if is_raid1 { named.clone() } else { host.disks };
        all.push(New { volume: volume.clone(), bytes, is_raid1: is_raid1 && !awaits_leg, disks });
    }
    making.create(context, &all)
}
