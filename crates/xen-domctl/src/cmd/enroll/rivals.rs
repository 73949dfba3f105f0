//! Refuses to enroll a domain that shares something exclusive with another domain, such as a volume or a UUID, as
//! happens with a copied domain file. Otherwise the next failover would decide which of the two domains runs.

use std::path::Path;

use nines_cli::No;
use nines_proto::records::Registration;
use xen_host::domain::Domain;
use xen_host::notes;
use xen_plan::Situation;

use crate::cluster::Cluster;
use crate::cluster::registry::{conflict, entry_of};
use crate::context::Context;
use crate::volume::{VolumeDisk, uses};

/// Compares `domain` with each domain that runs, is saved or is enrolled.
pub fn refuse(
    context: &Context,
    cluster: &mut Cluster,
    situation: &Situation,
    domain: &Domain,
    volume_disks: &[VolumeDisk],
) -> anyhow::Result<()> {
    let name = &domain.name;
    let own = entry_of(domain, uses(domain, volume_disks));
    let refuse = |other: &Registration, told: String| match conflict(&own, other).or_else(|| shared(&own, other)) {
        Some(why) => Err(No(format!("{name}: not enrolled: {why} {told}"))),
        None => Ok(()),
    };

    let started = cluster.records()?;
    for (other, record) in started.iter().filter(|(other, _)| *other != name) {
        if let Some(holder) = situation.held.get(other) {
            refuse(&record.value, format!("{other}, which is on {}", holder.node))?;
        } else if let Some(saved) = situation.saved.get(other).filter(|saved| saved.start == record.revision) {
            refuse(&record.value, format!("{other}, which is {}", saved.told()))?;
        }
    }

    // Enrolled files that cannot be parsed here are skipped, because they cannot start a domain either.
    let others = situation.domains.iter().filter(|(other, _)| *other != name);
    let read = |file: &str| notes::parse(file.as_bytes(), Path::new(""), |_| true).ok();
    let others: Vec<_> = others.filter_map(|(_, enrolled)| read(&enrolled.value.file)).collect();
    for (other, volumes) in others.iter().zip(context.vg_tool.uses_of_each(&others)?) {
        let mut record = entry_of(other, volumes);
        if record.uuid.is_empty()
            && let Some(last) = started.get(&other.name)
        {
            record.uuid.clone_from(&last.value.uuid);
        }
        refuse(&record, format!("{}, which is enrolled; change the file, or unenroll that one", other.name))?;
    }
    Ok(())
}

/// As [`conflict`], for AoE disks and Ethernet addresses. Only `enroll` refuses these conflicts. A start does not,
/// because a domain that has such a conflict already must still be able to fail over.
fn shared(own: &Registration, other: &Registration) -> Option<String> {
    let is_taken =
        |(path, access): &(&String, &_)| other.disks.get(*path).is_some_and(|taken| !taken.compatible(**access));
    if let Some((path, _)) = own.disks.iter().find(is_taken) {
        return Some(format!("its disk {path} belongs to"));
    }
    // NICs on different bridges may have the same address. A NIC without a bridge may be on any bridge.
    let is_near = |one: &str, other: &str| one == other || one.is_empty() || other.is_empty();
    let (mac, _) =
        own.cards.iter().find(|(mac, bridge)| other.cards.get(*mac).is_some_and(|taken| is_near(bridge, taken)))?;
    Some(format!("its MAC address {mac} is that of"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(line: &str) -> Registration {
        let text = format!("name='g'\nkernel='/k'\n{line}");
        entry_of(&notes::parse(text.as_bytes(), Path::new("g"), |_| true).unwrap(), Vec::new())
    }

    #[test]
    fn an_address_is_shared_only_on_one_network_and_a_disk_only_if_somebody_writes_alone() {
        let web = record(
            "vif=['mac=00:16:3E:00:00:01, bridge=a']\ndisk=['phy:/dev/etherd/e1.1,xvda,w','phy:/dev/etherd/e1.2,xvdb,r']",
        );
        for (line, wanted) in [
            ("vif=['bridge=a,mac=00:16:3e:00:00:01']", Some("its MAC address 00:16:3e:00:00:01 is that of")),
            ("vif=['mac=00:16:3e:00:00:01']", Some("its MAC address 00:16:3e:00:00:01 is that of")),
            ("vif=['mac=00:16:3e:00:00:01,bridge=b', 'bridge=a']", None),
            ("disk=['phy:/dev/etherd/e1.1,xvda,r']", Some("its disk /dev/etherd/e1.1 belongs to")),
            ("disk=['phy:/dev/etherd/e1.2,xvda,r']", None),
        ] {
            assert_eq!(shared(&record(line), &web).as_deref(), wanted, "{line}");
        }
    }

    #[test]
    fn the_entry_of_a_started_domain_has_its_aoe_disks_and_its_cards() {
        let web = record("vif=['mac=00:16:3e:00:00:01,bridge=a']\ndisk=['phy:/dev/etherd/e1.1,xvda,w']");
        let text = r#"{"uuid":"","volumes":[],"disks":{"/dev/etherd/e1.1":"write"},"cards":{"00:16:3e:00:00:01":"a"}}"#;
        assert_eq!(serde_json::to_string(&web).unwrap(), text);
        assert_eq!(serde_json::from_str::<Registration>(text).unwrap(), web);
    }
}
