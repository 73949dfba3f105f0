//! What the hosts' reports of their disks mean for a domain, see [`nines_proto::records::reach`].

use nines_proto::records::groups::group_of;
use nines_proto::records::reach::{Side, Views};

use crate::situation::Situation;

impl Situation {
    /// Whether `node` is the odd one out in a group of the domain. It cannot back the domain up or rebuild its copies,
    /// and after the next change of the group it may not be able to start it.
    #[must_use]
    pub fn is_odd_for(&self, domain: &str, node: &str) -> bool {
        self.needed(domain).any(|(views, _)| views.side(node) == Side::Odd)
    }

    /// Whether `node` misses a working disk of a host that has data of the domain in sync.
    pub(crate) fn misses_data(&self, domain: &str, node: &str) -> bool {
        self.needed(domain).any(|(views, home)| views.misses_disk_of(node, home))
    }

    /// For each volume that the guest uses, the views of its group and the host that has it.
    fn needed<'a>(&'a self, domain: &str) -> impl Iterator<Item = (&'a Views, &'a str)> + use<'a> {
        let current = self.copies.get(domain).into_iter().flatten().filter(|copy| copy.is_in_sync());
        let singles = self.unmirrored(domain).map(|single| (&single.id, &single.home));
        let volumes = current.map(|copy| (&copy.id, &copy.home)).chain(singles);
        volumes.filter_map(|(id, home)| Some((self.reach.get(group_of(id))?, home.as_str())))
    }
}
