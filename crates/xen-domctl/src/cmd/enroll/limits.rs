//! Refuses to enroll a new guest when the cluster is nearly full, because failovers and rebuilds need some room too.
//! Three things can be full: the cluster's key store, a host, and the metadata area of a volume group.

use nines_cli::{No, clean};
use nines_proto::ctl::Client;
use nines_proto::records::DefectCause;
use nines_proto::records::groups::METADATA_FULL;
use nines_proto::records::room::{NO_NEW_GUESTS, needed};
use xen_plan::Situation;

use crate::volume::VolumeDisk;

/// Fails if one of the three is too full for the new domain `name`, which has these `disks`.
pub fn check(client: &mut Client, situation: &Situation, name: &str, disks: &[VolumeDisk]) -> anyhow::Result<()> {
    let fill = client.status()?.fill;
    let percent_needed = needed(client, fill)?;
    if let Some(percent) = percent_needed
        && percent >= NO_NEW_GUESTS
    {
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
    let mut groups = situation.groups.values().filter(|group| disks.iter().any(|it| it.lv.volume.vg == group.name));
    if let Some(group) = groups.find(|group| group.metadata >= METADATA_FULL) {
        let percent = group.metadata;
        let group = clean(&group.name);
        let why =
            format!("the metadata of {group} takes {percent} % of its smallest area, and rebuilds need room there");
        return Err(
            No(format!("{name}: is not enrolled: {why}; see \"A full cluster\" in fivenines-trouble(7)")).into()
        );
    }
    Ok(())
}
