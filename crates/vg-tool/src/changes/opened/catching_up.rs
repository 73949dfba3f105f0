//! Brings the disks of a clustered group up to date, before a command uses the group. See [`crate::cluster::seqno`].

use lvm2_edit::{disks, mark_missing, reveal_given_up};
use lvm2_format::{Pv, Vg};
use nines_proto::records::groups::Standing;

use super::{Opened, Purpose, check};
use crate::args::stop::Result;
use crate::changes::session::Session;
use crate::cluster::reach::Reached;
use crate::cluster::seqno::{Newest, space};
use crate::disks::groups::Group;
use crate::disks::{backup, claims, missing};

impl Opened {
    /// Refuses stale metadata, finishes an interrupted commit, and writes the metadata to disks that have returned.
    pub(super) fn catch_up(&mut self, session: &Session, newest: Newest) -> Result<()> {
        let vg = self.vg();
        let standing = newest.standing(&self.vg());
        if standing == Standing::TooOld {
            return Err(newest.refusal(&vg, &Reached::of(&self.world, &vg).vote()?));
        }
        if self.is_test {
            return Ok(());
        }
        if needs_writing(self.group(), &newest) {
            let Err(stop) = self.write_again(session) else { return Ok(()) };
            let stop = stop.then(format_args!("VG {}: its disks do not all have the newest metadata.", vg.name));
            if standing == Standing::InDoubt || self.vg().seqno != vg.seqno {
                return Err(stop);
            }
            // Only warn, so that a disk that cannot be written does not prevent domains from starting.
            session.say.warning(stop.message);
        }
        let absent = vg.pvs.iter().zip(&self.group().devices).filter(|(_, device)| device.is_none());
        let behind = absent.map(|(pv, _)| pv.id.to_string()).collect();
        if standing != Standing::Unrecorded {
            newest.update_remarks(&vg);
            return Ok(());
        }
        if newest.is_interrupted(&vg) {
            // The disks in reach may be the only ones that have this metadata.
            Reached::of(&self.world, &vg).check()?;
        }
        let present: Vec<_> = self.group().devices.iter().flatten().copied().collect();
        newest.commit(&vg, behind, space(&self.world, &vg, &present))
    }

    /// Writes the same metadata with a higher sequence number. Clears the MISSING flag of disks that have returned,
    /// because the cluster's records already say which copies on them are stale.
    fn write_again(&mut self, session: &Session) -> Result<()> {
        session.check_may_change()?;
        check(session, self.group(), Purpose::Change)?;
        claims::check_unshared(&self.world, self.group())?;
        let old = self.vg();
        Reached::of(&self.world, &old).check()?;
        let back: Vec<_> = in_reach(self.group()).map(|pv| pv.id).collect();
        let vg = back.iter().fold(Vg::clone(&old), |vg, id| mark_missing(vg, *id, false));
        let mut vg = reveal_given_up(vg, |lv| disks(&old, lv).iter().all(|pv| back.contains(&old.pvs[*pv].id)));
        missing::check_change(&self.world, self.group(), &vg)?;
        let written = self.write(session, &mut vg)?;
        self.replace(vg);
        written.record(&self.vg())?;
        backup::backup(&session.conf, &session.host, &self.vg(), session.say);
        self.read_again(session)
    }
}

/// The physical volumes whose disks are present on this host, take writes, and were not replaced.
fn in_reach(group: &Group) -> impl Iterator<Item = &Pv> {
    let pvs = group.vg.pvs.iter().zip(&group.devices);
    let is_sound = |pv: &Pv| !group.replaced.contains(&pv.id) && !group.unwritable.contains(&pv.id);
    pvs.filter(move |(pv, device)| device.is_some() && is_sound(pv)).map(|(pv, _)| pv)
}

/// Whether the metadata must be written again: a change was interrupted, or a disk that missed a change is back.
pub fn needs_writing(group: &Group, newest: &Newest) -> bool {
    let is_back = |pv: &Pv| pv.is_marked_missing() || newest.is_behind(&pv.id.to_string());
    match newest.standing(&group.vg) {
        Standing::TooOld => false,
        Standing::InDoubt => true,
        Standing::Unrecorded | Standing::Newest => group.unsettled || in_reach(group).any(is_back),
    }
}
