//! Describes the holders of locks for clients. The lock table knows nodes only by their ids. A client gets their names,
//! and, when it is refused a lock, a sentence that says who is in its way.

use nines_proto::ctl::{Failure, LockHolder, utc};

use crate::engine::View;
use crate::lock::{Holder, Owner, Refusal};

impl View {
    /// Converts the refusal of a lock request into the error for the client.
    pub(crate) fn failure(&self, refusal: Refusal) -> Failure {
        let message = refusal.message + &self.held_by(&refusal.holders);
        Failure { kind: refusal.kind, message, holders: self.named(&refusal.holders) }
    }

    /// The owner of a lock for this connection or session of this node.
    pub(crate) fn owner(&self, connection: Option<u64>, session: Option<&str>) -> Owner {
        Owner { node: self.me(), connection, session: session.map(str::to_owned) }
    }

    /// Converts holders to the form that clients get, with the names of their nodes.
    pub(crate) fn named(&self, holders: &[Holder]) -> Vec<LockHolder> {
        holders
            .iter()
            .map(|holder| LockHolder {
                node: self.conf.name_of(holder.owner.node),
                mode: holder.mode,
                generation: holder.generation,
                since: holder.since,
                sticky: holder.owner.connection.is_none(),
                session: holder.owner.session.clone(),
                offered_to: holder.offered.map(|offer| (self.conf.name_of(offer.to), offer.number)),
                note: self.note_of(holder),
            })
            .collect()
    }

    /// The holder's note, plus the names of programs that outlived cluster-join and still keep the lock.
    fn note_of(&self, holder: &Holder) -> String {
        let survivors = match holder.owner.connection {
            Some(_) => self.outliving(holder.owner.node),
            None => None,
        };
        let Some(who) = survivors else { return holder.note.clone() };
        let kept = format!("kept until the end of {who}, which outlived cluster-join");
        if holder.note.is_empty() { kept } else { format!("{}; {kept}", holder.note) }
    }

    /// The end of a refusal's message: who holds the lock, and whether that host is lost.
    pub(crate) fn held_by(&self, holders: &[Holder]) -> String {
        let who: Vec<String> = holders.iter().take(3).map(|holder| self.holder_text(holder)).collect();
        if who.is_empty() {
            return String::new();
        }
        let more = if holders.len() > who.len() { " and others" } else { "" };
        format!(": {}{more}", who.join(", "))
    }

    fn holder_text(&self, holder: &Holder) -> String {
        let node = self.conf.name_of(holder.owner.node);
        let verb = if holder.generation == 0 { "waited for" } else { "held" };
        let mut text = format!("{verb} by {node} in {} since {}", holder.mode, utc(holder.since));
        let note = self.note_of(holder);
        if !note.is_empty() {
            text += &format!(" ({note})");
        }
        if let Some(member) = self.member(holder.owner.node).filter(|member| !member.is_present()) {
            text += &format!("; {node} is lost since {} and keeps its locks until it returns", utc(member.since));
            if self.went_down(holder.owner.node) {
                text += ", which is expected: its host went down in an orderly way";
            }
        }
        text
    }
}
