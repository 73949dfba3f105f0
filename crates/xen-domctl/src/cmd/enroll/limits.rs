//! Refuses a new guest that would take the room which failovers and rebuilds need: in the keys, on a host, or in a group's
//! metadata.

use nines_cli::{No, clean};
use nines_proto::ctl::Client;
use nines_proto::records::DefectCause;
use nines_proto::records::groups::METADATA_FULL;
use nines_proto::records::room::{NO_NEW_GUESTS, needed};
use xen_plan::Situation;

use crate::volume::Surveyed;

pub fn check(client: &mut Client, situation: &Situation, name: &str, disks: &[Surveyed]) -> anyhow::Result<()> {
    let fill = client.status()?.fill;
    if let Some(percent) = needed(client, fill)?.filter(|percent| *percent >= NO_NEW_GUESTS) {
        let why = format!("{percent} % of the cluster's key store is needed, and a failover must find room there");
        return Err(No(format!("{name}: is not enrolled: {why}; remove a guest or a volume first")).into());
    }
    for (host, known) in situation.nodes.iter().filter(|(host, _)| situation.is_member(host)) {
        let mut defects = known.report.iter().flat_map(|report| &report.value.defects);
        if let Some(defect) = defects.find(|defect| defect.cause == DefectCause::HostFull) {
            let why =
                format!("on {host}, {}, and a failover must find room there; see {}", defect.what, defect.command);
            return Err(No(format!("{name}: is not enrolled: {}", clean(&why))).into());
        }
    }
    let mut groups = situation.groups.values().filter(|group| disks.iter().any(|it| it.on.volume.vg == group.name));
    if let Some(group) = groups.find(|group| group.metadata >= METADATA_FULL) {
        let (group, percent) = (clean(&group.name), group.metadata);
        let why =
            format!("the metadata of {group} takes {percent} % of its smallest area, and rebuilds need room there");
        return Err(
            No(format!("{name}: is not enrolled: {why}; see \"A full cluster\" in fivenines-trouble(7)")).into()
        );
    }
    Ok(())
}
