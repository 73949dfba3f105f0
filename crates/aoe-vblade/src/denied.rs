//! The list of hosts that are denied every export, for example because they were fenced.
//!
//! Each export has its own list of denied hosts. This list is needed besides, so that a denial also applies to exports
//! that are added to the table of exports later.

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::aoe::Address;
use nines_proto::mac::{BadMac, Mac};
use serde::{Deserialize, Serialize};

/// The denied hosts. Each has a list of exceptions: the exports to which it has been admitted again. Everything is
/// text, so that people can read the file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeniedEverywhere {
    /// For each denied Ethernet address, the exports (such as `e7.3`) that are exceptions.
    denied: BTreeMap<String, BTreeSet<String>>,
}

impl DeniedEverywhere {
    /// Denies a host every export, without exception.
    pub fn deny_all(&mut self, mac: Mac) {
        self.denied.insert(mac.to_string(), BTreeSet::new());
    }

    /// Takes a host off the list of denied hosts.
    pub fn admit_all(&mut self, mac: Mac) {
        self.denied.remove(&mac.to_string());
    }

    /// Removes an exception: a host on the list is denied this export, such as `e7.3`, again.
    pub fn deny(&mut self, export: &str, mac: Mac) {
        if let Some(admitted) = self.denied.get_mut(&mac.to_string()) {
            admitted.remove(export);
        }
    }

    /// Adds an exception: a host on the list is admitted to this export.
    pub fn admit(&mut self, export: &str, mac: Mac) {
        if let Some(admitted) = self.denied.get_mut(&mac.to_string()) {
            admitted.insert(export.to_owned());
        }
    }

    /// The hosts that a new export at this address has to deny.
    pub fn at(&self, export: Address) -> impl Iterator<Item = Mac> {
        let name = export.to_string();
        let here = self.denied.iter().filter(move |(_, admitted)| !admitted.contains(&name));
        here.filter_map(|(mac, _)| mac.parse().ok())
    }

    /// Checks a list that was read from a file, and brings its Ethernet addresses into the usual form.
    ///
    /// # Errors
    /// An entry is not an Ethernet address.
    pub fn checked(self) -> Result<Self, BadMac> {
        let mut denied = BTreeMap::new();
        for (text, admitted) in self.denied {
            let mac: Mac = text.parse()?;
            denied.insert(mac.to_string(), admitted);
        }
        Ok(Self { denied })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::aoe::{Shelf, Slot};

    const ONE: Address = Address { shelf: Shelf(7), slot: Slot(1) };
    const TWO: Address = Address { shelf: Shelf(7), slot: Slot(2) };
    const HOST: Mac = Mac([2, 0, 0, 0, 0, 0x0a]);

    fn at(list: &DeniedEverywhere) -> [Vec<Mac>; 2] {
        [ONE, TWO].map(|address| list.at(address).collect())
    }

    #[test]
    fn a_host_that_is_admitted_to_one_export_stays_denied_at_the_others() {
        let mut list = DeniedEverywhere::default();
        list.admit("e7.1", HOST);
        assert_eq!(at(&list), [vec![], vec![]]);
        list.deny_all(HOST);
        assert_eq!(at(&list), [vec![HOST], vec![HOST]]);
        list.admit("e7.1", HOST);
        assert_eq!(at(&list), [vec![], vec![HOST]]);
        list.deny("e7.1", HOST);
        assert_eq!(at(&list), [vec![HOST], vec![HOST]]);
        list.admit("e7.2", HOST);
        list.deny_all(HOST);
        assert_eq!(at(&list), [vec![HOST], vec![HOST]], "denied once more, without exception");
        list.admit_all(HOST);
        assert_eq!(at(&list), [vec![], vec![]]);
    }

    #[test]
    fn a_list_written_by_hand_is_read_like_a_saved_one() {
        let list: DeniedEverywhere = serde_json::from_str("{\"denied\":{\"02000000000A\":[\"e7.2\"]}}").unwrap();
        let mut list = list.checked().unwrap();
        assert_eq!(at(&list), [vec![HOST], vec![]]);
        list.admit_all(HOST);
        assert_eq!(list, DeniedEverywhere::default());
        let bad: DeniedEverywhere = serde_json::from_str("{\"denied\":{\"xen3\":[]}}").unwrap();
        assert!(bad.checked().is_err());
    }
}
