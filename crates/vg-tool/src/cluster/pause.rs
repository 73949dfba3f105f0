//! Formats and parses the value of the cluster key `lvm/paused/ID`.
//!
//! When a mirrored volume moves to another host during a resync, this key lets that host continue the resync. The value
//! has the revision of the volume's record, and the sector at which the resync has stopped.

pub fn print(revision: u64, sector: u64) -> String {
    format!("[{revision},{sector}]")
}

/// `None`: the value is damaged or belongs to another revision, so the resync begins again.
pub fn sector(value: &str, revision: u64) -> Option<u64> {
    let (noted, sector): (u64, u64) = serde_json::from_str(value).ok()?;
    (noted == revision).then_some(sector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_pause_counts_only_whole_and_for_its_revision() {
        let stored = include_str!("../../../../tests/golden/records/paused.json").trim_end();
        assert_eq!(print(41, 1 << 33), stored);
        assert_eq!([41, 42].map(|revision| sector(stored, revision)), [Some(1 << 33), None]);
        assert!((0..stored.len()).all(|length| sector(&stored[..length], 41).is_none()));
    }
}
