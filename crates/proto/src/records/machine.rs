//! The key `fence/machines/NODE`: the hardware on which a node runs, recognised by its NICs. If a node's system disk is
//! moved to another machine, its fence devices would still switch the old one. The node's own xen-keeper writes this
//! key to notice such a move.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Map;

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The Ethernet addresses of the NICs that the machine has had, without colons.
    pub cards: BTreeSet<String>,
    /// The fingerprints of the fence methods that the node had when it came to this machine from another one. They may
    /// still lead to that other machine.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub doubted: BTreeSet<String>,
    /// Fields that only later versions know. They are written back unchanged.
    #[serde(flatten)]
    pub other: Map<String, serde_json::Value>,
}

impl Machine {
    /// Whether a host with these NICs may be another machine. One NIC that stays proves nothing, because it may have
    /// moved with the disk. A NIC that is only added, or only dead or given to a guest, makes no other machine.
    #[must_use]
    pub fn differs_from(&self, nics: &BTreeSet<String>) -> bool {
        let former = lasting(&self.cards);
        let present = lasting(nics);
        !former.is_subset(&present) && !present.is_subset(&former)
    }
}

/// The MAC addresses that identify a machine. A locally administered address, such as a bridge's, changes with the
/// installation or with each boot. So it counts only if the machine has no address from a vendor.
#[must_use]
pub fn lasting(addresses: &BTreeSet<String>) -> BTreeSet<String> {
    let first_byte = |address: &str| u8::from_str_radix(address.get(..2)?, 16).ok();
    let is_from_vendor = |address: &&String| first_byte(address).is_some_and(|byte| byte & 2 == 0);
    let from_vendor: BTreeSet<String> = addresses.iter().filter(is_from_vendor).cloned().collect();
    if from_vendor.is_empty() { addresses.clone() } else { from_vendor }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_card_in_place_of_another_makes_another_machine() {
        let set = |text: &str| text.split_whitespace().map(String::from).collect::<BTreeSet<_>>();
        for (former, present, wanted) in [
            ("00aa 3cbb", "00ab 3cbc", true),
            ("00aa 3cbb", "00ab 3cbb", true),
            ("52aa", "52ab", true),
            ("00aa 3cbb", "00aa", false),
            ("00aa", "00aa 3cbb", false),
            ("00aa 9ecc", "00aa 9edd", false),
            ("", "00aa", false),
        ] {
            let machine = Machine { cards: set(former), ..Machine::default() };
            assert_eq!(machine.differs_from(&set(present)), wanted, "{former} and {present}");
        }
    }

    #[test]
    fn the_golden_record_is_written_back_unchanged() {
        let text = include_str!("../../../../tests/golden/records/machine.json").trim_end();
        let machine: Machine = serde_json::from_str(text).unwrap();
        assert_eq!((machine.cards.len(), machine.doubted.len()), (2, 1));
        assert_eq!(serde_json::to_string(&machine).unwrap(), text);
    }
}
