//! What domu-new has to know before it creates anything.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use disk_image::machine::Machine;
use disk_image::system::System;
use nines_cli::{Exit, No, log};
use serde_json::json;

use super::set::card;
use crate::cards;

/// Checks the images, and prints the machine that they make. With `look`, also the system on its first disk.
pub fn print_machine(work: &Path, images: &[PathBuf], look: bool) -> anyhow::Result<Exit> {
    let mut machine = Machine::default();
    images.iter().try_for_each(|image| machine.add(image, work).with_context(|| image.display().to_string()))?;
    let Machine { disks, hardware } = machine;
    let system = disks.first().filter(|_| look).map(|disk| {
        let system = System::on(disk, hardware.as_ref().and_then(|it| it.firmware), work);
        system.map_err(|error| anyhow!("{}: {error:#}; --boot imports it all the same", disk.name))
    });
    writeln!(
        nines_cli::stdout(),
        "{}",
        json!({ "disks": disks, "hardware": hardware, "system": system.transpose()? })
    )?;
    Ok(Exit::Ok)
}

/// Checks a card, prepares its bridge, and prints its specification. `values` are those of [`card::KEYS`], or empty.
pub fn print_card(name: &str, values: &[String]) -> anyhow::Result<Exit> {
    let mut vif = String::new();
    for (key, value) in card::KEYS.iter().zip(values).filter(|(_, value)| !value.is_empty()) {
        vif = card::with(&vif, key, Some(&card::checked(key, value).map_err(|why| anyhow!("--{key} {value}: {why}"))?));
    }
    if let Some(missing) = cards::prepare_named(name, std::slice::from_ref(&vif))? {
        // A plain bridge may be made later, or exist only on other hosts.
        ensure!(values.get(1).is_none_or(String::is_empty), No(missing));
        log(format_args!("{missing}"));
    }
    let mut parts: Vec<_> = vif.split(',').collect();
    parts.sort_by_key(|part| !part.starts_with("mac="));
    writeln!(nines_cli::stdout(), "{}", parts.join(", "))?;
    Ok(Exit::Ok)
}
