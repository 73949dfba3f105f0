//! Tells an encrypted disk that is only locked from one that is gone, so that the admin gets the right advice. A locked
//! disk shows nothing of its volume group. So the name and UUID of its LUKS device are noted while that device is open.

use std::path::Path;

use nines_proto::records::reach::Luks;
use transport::folder::{below, entries, uuid};

/// The LUKS device that `device` is, or lies on.
pub fn under(device: &Path) -> Option<Luks> {
    below(device).iter().find_map(|folder| parse(&uuid(folder)?))
}

/// Whether the encrypted disk is there, and is not open under any name.
pub fn is_locked(luks: &Luks) -> bool {
    let mut open = entries("/sys/block").filter_map(|folder| parse(&uuid(&folder)?));
    luks.device().exists() && open.all(|other| other.uuid != luks.uuid)
}

/// cryptsetup gives its device the uuid `CRYPT-LUKS2-`, the header's UUID without hyphens, `-`, and the device's name.
fn parse(dm_uuid: &str) -> Option<Luks> {
    let (_version, rest) = dm_uuid.strip_prefix("CRYPT-LUKS")?.split_once('-')?;
    let (digits, name) = rest.split_once('-')?;
    let groups = [digits.get(..8)?, digits.get(8..12)?, digits.get(12..16)?, digits.get(16..20)?, digits.get(20..)?];
    Some(Luks { uuid: groups.join("-"), name: name.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uuid_of_an_open_device_names_its_header() {
        let luks = parse("CRYPT-LUKS2-0f1e2d3c4b5a69788796a5b4c3d2e1f0-guest-data").unwrap();
        assert_eq!((&*luks.uuid, &*luks.name), ("0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0", "guest-data"));
        for other in ["CRYPT-PLAIN-swap", "CRYPT-LUKS2-0f-data", "LVM-abc"] {
            assert_eq!(parse(other), None);
        }
    }
}
