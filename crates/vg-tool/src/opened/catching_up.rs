//! Brings the disks of a clustered group up to date, before a command uses the group. See [`crate::newest`].

use lvm2_edit::mark_missing;
use lvm2_format::{Pv, Vg};
use nines_proto::records::groups::Standing;

use super::{Opened, Purpose, check};
use crate::groups::Group;
use crate::newest::{Newest, space};
use crate::session::Session;
use crate::stop::Result;
use crate::{backup, claims, partial};

impl Opened {
    /// Makes sure that the metadata of a clustered group is the newest and stays so, and gives it to returned disks.
    pub(super) fn catch_up(&mut self, session: &Session, newest: Newest) -> Result<()> {
        let (vg, standing) = (self.vg(), newest.standing(&self.vg()));
        if standing == Standing::TooOld {
            return Err(newest.refusal(&vg));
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
            // A disk that cannot be written must not keep domains from starting.
            session.say.warning(stop.message);
        }
        let absent = vg.pvs.iter().zip(&self.group().devices).filter(|(_, device)| device.is_none());
        let behind = absent.map(|(pv, _)| pv.id.to_string()).collect();
        if standing != Standing::Unrecorded {
            return Ok(());
        }
        let present: Vec<_> = self.group().devices.iter().flatten().copied().collect();
        newest.commit(&vg, behind, space(&self.world, &vg, &present))
    }

    /// Writes the same group with a higher sequence number. Disks that are back lose their mark as missing, because the
    /// cluster's records say which copies on them are stale.
    fn write_again(&mut self, session: &Session) -> Result<()> {
        session.check_may_change()?;
        check(session, self.group(), Purpose::Change)?;
        claims::check_unshared(&self.world, self.group())?;
        let old = self.vg();
        let mut vg = in_reach(self.group()).fold(Vg::clone(&old), |vg, pv| mark_missing(vg, pv.id, false));
        partial::check_change(&self.world, self.group(), &vg)?;
        let written = self.write(session, &mut vg)?;
        self.replace(vg);
        written.record(&self.vg())?;
        backup::backup(&session.conf, &session.host, &self.vg(), session.say);
        self.read_again(session)
    }
}

/// The physical volumes whose own disks this host finds.
fn in_reach(group: &Group) -> impl Iterator<Item = &Pv> {
    let pvs = group.vg.pvs.iter().zip(&group.devices);
    pvs.filter(|(pv, device)| device.is_some() && !group.replaced.contains(&pv.id)).map(|(pv, _)| pv)
}

/// Whether a change of a clustered group was interrupted, or a disk has come back that has missed one.
pub fn needs_writing(group: &Group, newest: &Newest) -> bool {
    let is_back = |pv: &Pv| pv.flags.has("MISSING") || pv.status.has("MISSING") || newest.is_behind(&pv.id.to_string());
    match newest.standing(&group.vg) {
        Standing::TooOld => false,
        Standing::InDoubt => true,
        Standing::Unrecorded | Standing::Newest => group.unsettled || in_reach(group).any(is_back),
    }
}
