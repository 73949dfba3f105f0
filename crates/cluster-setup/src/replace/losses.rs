//! Refuses a replacement that would lose data, because an old disk has the only good copy of a volume. The refusal names all
//! such volumes at once, with the commands that give them up. This program never gives data up by itself.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use nines_cli::No;
use nines_proto::records::copies::Copy;
use nines_proto::records::mirrors::whole_name;

use super::records::Records;
use crate::facts::Pv;
use crate::require;
use crate::shell::Shell;
use crate::survey::{Survey, ask};

/// `going` are the disks of the node `old` that go, and `all` those of the cluster.
pub fn check(survey: &Survey, old: &str, going: &[&Pv], all: &[Pv], records: &Records) -> Result<()> {
    let node_goes = survey.replaced.is_some() || survey.leaving.is_some();
    let is_away = node_goes && survey.leaver().is_none();
    let (missing, readable): (Vec<&Pv>, Vec<&Pv>) = going.iter().partition(|pv| pv.is_missing());
    if !missing.is_empty()
        && let Some(host) = survey.leaver()
    {
        let own: Vec<Pv> = ask(&host.shell, &["pv_facts"])?;
        require!(
            own.iter().all(|pv| pv.is_missing() || missing.iter().all(|it| it.id != pv.id)),
            "a disk works in {old}, but this host does not see it: repair its export or the storage network, \
             see cluster-stat"
        );
    }

    let still_serves = is_away && !readable.is_empty();
    let losses = Losses::of(if still_serves { going } else { &missing }, all, records);
    if still_serves || (is_away && !losses.is_empty()) {
        let has = if losses.is_empty() { String::new() } else { format!(" Its disk has {}.", losses.named()) };
        require!(
            Shell::Ssh(old.into()).call(&["test", "-e", "/var/lib/cluster/identity"]).is_err(),
            "{old} is no member, but its machine runs.{has} Let it join, so that its data can move, and type this command \
             again; switch it off only if it cannot: ssh {old} systemctl start fivenines.target"
        );
        let way = if losses.is_empty() { "." } else { ", with that disk in the new machine." };
        require!(
            !still_serves,
            "{old} is no member, but still serves its disk.{has} Switch it off, and type this command again{way}"
        );
    }

    if !losses.other_hosts.is_empty() {
        let others = listed(&losses.other_hosts);
        bail!(No(format!(
            "a disk of {others} is missing too, and the missing disks have {}: wait for {others}, and type this command again. \
             Only if all these disks are gone for good, give that data up: {}",
            losses.named(),
            losses.commands(records)
        )));
    }
    if !losses.is_empty() {
        let back = match records.state_of(old) {
            None => ", with cluster-setup add".to_owned(),
            Some(_) if is_away => format!(", in {old} or in a new machine of that name"),
            Some(_) => String::new(),
        };
        bail!(No(format!(
            "a missing disk of {old} has {}: bring the disk back{back}. Or stop the guests of these volumes, give \
             that data up, and restore it from a backup: {}",
            losses.named(),
            losses.commands(records)
        )));
    }

    let working = readable.iter().filter(|pv| !records.has_failed(&pv.id));
    let ids = working.map(|pv| pv.id.as_str()).collect::<Vec<_>>().join(" ");
    let striped = if ids.is_empty() { String::new() } else { Shell::Local.call(&["striped", &ids])? };
    require!(
        striped.trim().is_empty(),
        "striped volumes cannot be moved: copy each with vg-tool clone, and remove the original: {}",
        striped.trim()
    );
    Ok(())
}

/// What is lost without some disks.
#[derive(Default)]
struct Losses {
    /// Volumes without another copy that has ever had all data.
    whole: BTreeSet<String>,
    /// Volumes whose other copies are stale.
    newest_writes: BTreeSet<String>,
    /// Other hosts whose missing disks have copies in sync of these.
    other_hosts: BTreeSet<String>,
}

impl Losses {
    fn of(gone: &[&Pv], all: &[Pv], records: &Records) -> Self {
        let is_gone = |pv: &&Pv| gone.iter().any(|it| it.id == pv.id);
        // Whether a volume or a leg is on a disk that is missing or goes.
        let is_out =
            |part: &String| all.iter().any(|pv| (pv.is_missing() || is_gone(&pv)) && pv.volumes.contains(part));
        let mut losses = Self::default();
        for part in gone.iter().flat_map(|pv| &pv.volumes) {
            let volume = whole_name(part);
            let is_its = |copy: &Copy| whole_name(&copy.volume) == volume;
            let record = records.mirrors.iter().find(|it| it.iter().any(is_its) && it.iter().any(Copy::is_in_sync));
            let Some(copies) = record else {
                let is_leg = |it: &&String| it.contains("image_") && whole_name(it) == volume && *it != volume;
                if all.iter().flat_map(|pv| &pv.volumes).filter(is_leg).all(is_out) {
                    let pool = ["_tdata", "_tmeta"].iter().find_map(|ending| volume.strip_suffix(ending));
                    losses.whole.insert(pool.unwrap_or(volume).into());
                }
                continue;
            };
            let current: Vec<_> = copies.iter().filter(|copy| copy.is_in_sync()).map(|copy| &copy.volume).collect();
            if current.iter().all(|it| is_out(it)) {
                let has_stale = copies.iter().any(|copy| !is_out(&copy.volume) && !copy.state.is_incomplete());
                let name = whole_name(current[0]).to_owned();
                if has_stale {
                    losses.newest_writes.insert(name);
                } else {
                    losses.whole.insert(name);
                }
                let elsewhere = all.iter().filter(|pv| pv.is_missing() && !is_gone(pv));
                let elsewhere = elsewhere.filter(|pv| current.iter().any(|it| pv.volumes.contains(it)));
                losses.other_hosts.extend(elsewhere.filter_map(|pv| records.host_of(&pv.id)).map(String::from));
            }
        }
        losses
    }

    fn is_empty(&self) -> bool {
        self.whole.is_empty() && self.newest_writes.is_empty()
    }

    /// What is lost, as a part of a sentence.
    fn named(&self) -> String {
        let kinds = [("the only copy", &self.whole), ("the only copy in sync", &self.newest_writes)];
        let kinds = kinds.iter().filter(|(_, volumes)| !volumes.is_empty());
        kinds.map(|(kind, volumes)| format!("{kind} of {}", listed(volumes))).collect::<Vec<_>>().join(", and ")
    }

    /// One command line that gives all of it up.
    fn commands(&self, records: &Records) -> String {
        let accept = |volume: &String| match records.guest_with_half(volume) {
            Some(guest) => format!("xen-domctl create --accept-stale dead {}", guest.domain),
            None => format!("vg-tool lvchange -aey --accept-stale dead {volume} && vg-tool lvchange -an {volume}"),
        };
        let mut commands = Vec::new();
        if !self.whole.is_empty() {
            commands.push(format!("vg-tool lvremove {}", listed(&self.whole)));
        }
        commands.extend(self.newest_writes.iter().map(accept));
        commands.join(" && ")
    }
}

fn listed(volumes: &BTreeSet<String>) -> String {
    volumes.iter().map(String::as_str).collect::<Vec<_>>().join(" ")
}
