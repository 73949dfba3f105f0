//! Tells the locks of our programs from those of a script. `scripts/dist/seal` has the same list.

/// The first letters of the locks whose names go on with `_`.
const KINDS: &[u8] = b"BCDMNRSUV";
/// A volume's lock is named by two UUIDs of LVM2.
const VOLUME_LOCK_LENGTH: usize = 64;

/// Whether this lock protects only what a host reaches through its NICs: a guest, a volume or a backup.
#[must_use]
pub fn is_ours(name: &str) -> bool {
    let has_kind = matches!(name.as_bytes(), [kind, b'_', ..] if KINDS.contains(kind));
    let is_of_uuid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'!' || byte == b'#';
    let is_of_volume = name.len() == VOLUME_LOCK_LENGTH && name.bytes().all(is_of_uuid);
    let is_single = ["P_global", "domu-backup", "xen-domctl-files"].contains(&name);
    has_kind || is_of_volume || is_single || name.starts_with("lvm/orders/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_of_a_script_is_not_ours() {
        for name in ["D_web", "V_vg", "P_global", "domu-backup", "lvm/orders/n1/7", "a!#0".repeat(16).as_str()] {
            assert!(is_ours(name), "{name}");
        }
        for name in ["", "D", "X_web", "P_other", "nightly", "a".repeat(63).as_str(), "a-".repeat(32).as_str()] {
            assert!(!is_ours(name), "{name}");
        }
    }
}
