//! Completes stored enrolments of two earlier formats. One lacks the fields `volumes` and `devices`, so nothing would warn
//! when such a domain loses a volume, or cannot fail over without its host's devices. The other lacks the files of an
//! emulated PC among its needs.

use std::path::Path;

use nines_proto::records::{Enrolment, MAX_ENROLMENT, Reason, Volume};
use xen_host::{needs, notes};
use xen_plan::{Change, Decision, Situation};

/// The writes that complete the enrolments. If several keepers try the same write, one of them succeeds.
pub fn writes(situation: &Situation) -> impl Iterator<Item = Decision> {
    situation.domains.iter().filter_map(|(domain, enrolled)| {
        let new = completed(&enrolled.value)?;
        let change = Change::Enrolment { domain: domain.clone(), now: Box::new(new) };
        Some(Decision::Write { change, revision: enrolled.revision })
    })
}

/// `None`: nothing is to be added.
fn completed(old: &Enrolment) -> Option<Enrolment> {
    let has = |what: &str| old.needs.iter().any(|need| need.what.starts_with(what));
    let is_complete = !old.volumes.is_empty() && (has("device model") || !has("firmware"));
    // A running `xen-domctl enroll` gives up if its draft changes.
    if is_complete || old.why == Reason::BeingEnrolled {
        return None;
    }

    let domain = notes::parse(old.file.as_bytes(), Path::new(""), |_| true).ok()?;
    let mut new = Enrolment { devices: needs::devices(&domain).next().is_some(), ..old.clone() };
    if old.volumes.is_empty() {
        new.volumes = domain.disks.iter().filter_map(|disk| Some(volume_at(disk.path()?)?.to_string())).collect();
    }
    let emulation_needs = needs::of_emulation(&domain);
    new.needs.extend(emulation_needs.into_iter().filter(|it| needs::is_here(it) && !old.needs.contains(it)));
    if new == *old {
        return None;
    }
    let length = serde_json::to_string(&new).ok()?.len();
    (length <= MAX_ENROLMENT).then_some(new)
}

/// The volume that a path names. The path's text is enough, because an enrolled disk is a volume or an AoE device.
fn volume_at(path: &Path) -> Option<Volume> {
    let name = path.to_str()?.strip_prefix("/dev/").filter(|name| !name.starts_with("etherd/"))?;
    match name.strip_prefix("mapper/").or_else(|| name.strip_prefix("disk/by-id/dm-name-")) {
        // Device-mapper doubles the dashes in both names, and puts a single one between them.
        Some(name) => name.split("--").map(|part| part.replace('-', "/")).collect::<Vec<_>>().join("-").parse().ok(),
        None => name.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enrolled(lines: &str) -> Enrolment {
        Enrolment { file: format!("name = 'web'\nkernel = '/k'\n{lines}"), ..Enrolment::default() }
    }

    #[test]
    fn an_old_enrolment_gets_its_volumes_and_devices_once() {
        let old = enrolled(
            "pci = [ '01:00.0' ]\n# disk = [ 'phy:vg/former,xvda,w' ]
            disk = [ 'phy:vg/a,xvda,w', '/dev/mapper/my--vg-b--c,,xvdb', '/dev/etherd/e1.0,,xvdc', ',,xvdd,cdrom' ]",
        );
        let new = completed(&old).unwrap();
        assert_eq!(new, Enrolment { volumes: vec!["vg/a".into(), "my-vg/b-c".into()], devices: true, ..old.clone() });
        assert_eq!(completed(&new), None);
        assert_eq!(completed(&Enrolment { why: Reason::BeingEnrolled, ..old }), None);
        assert_eq!(completed(&enrolled("disk = [ '/dev/etherd/e1.0,,xvda' ]")), None);
    }
}
