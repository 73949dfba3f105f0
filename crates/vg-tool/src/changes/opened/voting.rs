//! Decides which commands need the hosts' vote while disks of a clustered group are missing, and which may break a tie.
//! The vote says whether this host may go on without those disks: see [`crate::cluster::reach`].

use lvm2_format::Vg;
use nines_proto::records::groups::Standing;
use nines_proto::records::reach::Side;

use super::Purpose;
use crate::args::say::ask;
use crate::args::stop::Result;
use crate::changes::session::Session;
use crate::cluster::reach::{Reached, Vote};
use crate::cluster::seqno::Newest;

/// Whether the command needs the vote. Metadata that is too old is refused anyway.
pub fn needs_vote(purpose: Purpose, vg: &Vg, newest: &Newest) -> bool {
    let settles_interrupted_change = purpose == Purpose::Activate && newest.is_interrupted(vg);
    newest.standing(vg) != Standing::TooOld && (purpose.writes() || settles_interrupted_change)
}

/// Decides a tie for this host: records the missing disks as behind, so that they count in no later vote.
///
/// # Errors
/// The vote is no tie, or this command may not break it.
pub fn break_tie(
    session: &Session,
    purpose: Purpose,
    reached: &Reached,
    vote: &Vote,
    newest: &mut Newest,
) -> Result<()> {
    let question = format!("{} could start no domain until the storage network works. Go on alone?", vote.against());
    if vote.side() != Side::Tie || session.is_test {
        return Err(vote.refusal());
    }
    let may_break = match purpose {
        // No host can start a domain before one of them has settled the interrupted change.
        Purpose::Activate => true,
        Purpose::Update => session.options.has("yes") || ask(&question),
        _ => false,
    };
    if !may_break {
        return Err(vote.refusal());
    }
    newest.leave_behind(&reached.missing)
}
