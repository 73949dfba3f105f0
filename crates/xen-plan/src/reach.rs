//! Each host reports which disks of each volume group it can read, see [`nines_proto::records::reach`]. This file says what
//! those reports mean for one domain on one host, so that domains avoid a host with a broken storage link.

use nines_proto::records::groups::group_of;
use nines_proto::records::reach::{Side, Views};

use crate::situation::Situation;

impl Situation {
    /// Whether `node` misses disks in a group of the domain that the other hosts reach. It cannot back the domain up or
    /// rebuild its copies, and after the next change of the group it may not be able to start it.
    #[must_use]
    pub fn reaches_fewer_disks_for(&self, domain: &str, node: &str) -> bool {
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
        volumes.filter_map(|(id, home)| {
            let views = self.reach.get(group_of(id))?;
            Some((views, home.as_str()))
        })
    }
}
