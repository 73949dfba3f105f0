//! Prints advice after `xen-domctl enroll`: what happens to the guest when one of its disks is lost and comes back. For
//! a guest that mirrors its disks with md, it reads the superblocks, and prints the commands that the guest needs in
//! order to resync by itself.

use std::io::{self, Write};

use nines_proto::records::copies::{Entry, Record};
use replica::guest_md::{State, Volume, array};
use xen_host::domain::Domain;
use xen_host::notes::noted_at;

use crate::cluster::Cluster;
use crate::guest_md::inactive;
use crate::volume::VolumeDisk;

/// How to give an array a write-intent bitmap.
const BITMAP: &str = "  In the guest, for each such array:
    mdadm --grow --bitmap=internal /dev/md0";
/// How to switch write-behind off.
const WRITE_BEHIND: &str = "  In the guest:
    mdadm --grow --bitmap=none /dev/md0
    mdadm --grow --bitmap=internal /dev/md0";
/// How to make the guest take a returned disk back into its mirror.
const RE_ADD: &str = r#"  In the guest:
    echo 'POLICY action=re-add' >>/etc/mdadm/mdadm.conf
    update-initramfs -u
  Before Linux 5.14 a guest also has to give up a failed disk:
    printf '#!/bin/sh\n[ "$1" != Fail ] || mdadm "$2" --remove failed\n' >/usr/local/sbin/md-release
    chmod +x /usr/local/sbin/md-release
    echo 'PROGRAM /usr/local/sbin/md-release' >>/etc/mdadm/mdadm.conf
    service mdmonitor restart || service mdadm restart"#;

/// Prints what happens when a disk of the domain is lost and returns. The domain may run on any host, or nowhere.
/// `gets_copies`: its keeper mirrors the plain volumes.
pub fn advise(
    cluster: &mut Cluster,
    domain: &Domain,
    volume_disks: &[VolumeDisk],
    gets_copies: bool,
) -> anyhow::Result<()> {
    let (by_host, volume_disks): (Vec<_>, Vec<_>) = volume_disks.iter().partition(|disk| disk.lv.mirrored);
    for VolumeDisk { lv, .. } in by_host {
        writeln!(nines_cli::stdout(), "{}: {} is mirrored by its host, and heals by itself", domain.name, lv.volume)?;
    }
    if volume_disks.is_empty() {
        return Ok(());
    }
    let entry = Entry::get(&mut cluster.client, &domain.name).map_err(anyhow::Error::msg)?;
    let volumes = inactive::volumes(domain, &volume_disks)?;
    let record = entry.map(|entry| entry.record).unwrap_or_default();
    Ok(write(&mut nines_cli::stdout(), &domain.name, &record, &volumes, gets_copies)?)
}

fn write(out: &mut impl Write, domain: &str, record: &Record, volumes: &[Volume], gets_copies: bool) -> io::Result<()> {
    let array = |volume: &Volume| array(Some(record), volumes, volume);
    let has_partner = |own: &Volume| {
        array(own).is_some() && volumes.iter().any(|other| other.id != own.id && array(other) == array(own))
    };
    let mut singles = Vec::new();
    let mut mirrored = Vec::new();
    let mut partly_mirrored = Vec::new();
    let mut no_bitmap = Vec::new();
    for volume in volumes {
        let name = volume.name.as_str();
        match &volume.state {
            State::Missing(why) => writeln!(out, "{domain}: {name} cannot be read now: {why}")?,
            State::Member(member) if has_partner(volume) => {
                mirrored.push(name);
                if member.unmirrored > 0 {
                    partly_mirrored.push(name);
                }
                if member.parts().any(|part| !part.has_bitmap) {
                    no_bitmap.push(name);
                }
            }
            _ => singles.push(name),
        }
    }

    if !singles.is_empty() && gets_copies {
        writeln!(out, "{domain}: its host is to mirror {} while it runs: see xen-domctl copies", singles.join(", "))?;
    } else if !singles.is_empty() {
        writeln!(out, "{domain}: no mirror is seen on {}", singles.join(", "))?;
        writeln!(out, "  While such a disk is away, the guest waits and the domain cannot start.")?;
        writeln!(out, "  That includes mirrors that the host cannot read, as inside LUKS or in ZFS.")?;
    }
    if mirrored.is_empty() {
        return Ok(());
    }

    writeln!(out, "{domain}: is mirrored on {}", mirrored.join(", "))?;
    let is_unrecorded = |id: &str| record.is_single(id) || (!record.has(id) && noted_at(domain).is_some());
    if volumes.iter().any(|volume| has_partner(volume) && is_unrecorded(&volume.id)) {
        writeln!(out, "{domain}: has made a mirror after its start, or has started without vg-keeper")?;
        writeln!(out, "  Shut it down and create it again, so that its copies are recorded.")?;
        writeln!(out, "  Until then it does not start while one of its disks is away.")?;
    }
    if !partly_mirrored.is_empty() {
        writeln!(out, "{domain}: some partitions of {} are in no mirror", partly_mirrored.join(", "))?;
        writeln!(out, "  They give errors while their disk is away: keep no data and no swap there.")?;
    }
    let lags = |volume: &&Volume| matches!(&volume.state, State::Member(member) if member.lags());
    for Volume { name, .. } in volumes.iter().filter(lags) {
        writeln!(out, "{domain}: uses write-behind for {name}, which never counts as current\n{WRITE_BEHIND}")?;
    }
    if !no_bitmap.is_empty() {
        writeln!(out, "{domain}: needs a bitmap on {} to take a disk back\n{BITMAP}", no_bitmap.join(", "))?;
    }

    // Whether the guest has taken back the copy that has returned most recently.
    let latest = record.copies.iter().filter_map(|copy| Some((copy.since, copy.taken_back?))).max();
    match latest {
        Some((_, true)) => writeln!(out, "{domain}: heals by itself: it has taken a returned disk back"),
        Some((_, false)) => {
            writeln!(out, "{domain}: does not heal by itself: it left a returned disk unused\n{RE_ADD}")
        }
        None => writeln!(out, "{domain}: has not been seen to heal by itself\n{RE_ADD}"),
    }
}
