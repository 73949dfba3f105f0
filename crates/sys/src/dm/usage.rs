//! How full a snapshot, a thin pool or a thin volume is, from its status line (Linux,
//! `Documentation/admin-guide/device-mapper/snapshot.rst` and `thin-provisioning.rst`).

use super::Target;

/// The used and the total size of a snapshot, a thin pool or a thin volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    pub used: u64,
    pub total: u64,
}

/// What the status line of a target says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// A snapshot, or an origin into which a snapshot is being merged. `fill` is in sectors. An empty snapshot uses
    /// space only for its metadata.
    Snapshot {
        fill: Fill,
        is_empty: bool,
    },
    /// The snapshot has overflowed, or could not be read or written.
    Invalid,
    MergeFailed,
    /// A thin pool. Data is counted in chunks, and metadata in blocks of 4 KiB.
    Pool {
        transaction: u64,
        metadata: Fill,
        data: Fill,
        is_read_only: bool,
    },
    /// A thin volume, with the number of sectors that are allocated in its pool.
    Thin(Fill),
    /// A thin pool or volume that refuses all requests.
    Failed,
}

impl Usage {
    /// Reads a line of a device's status. `None` for other targets.
    #[must_use]
    pub fn of(status: &Target) -> Option<Self> {
        let words: Vec<&str> = status.params.split_whitespace().collect();
        let fill = |word: &str| {
            let (used, total) = word.split_once('/')?;
            Some(Fill { used: used.parse().ok()?, total: total.parse().ok()? })
        };
        match (status.kind.as_str(), words.as_slice()) {
            ("snapshot" | "snapshot-merge", ["Invalid" | "Overflow"]) => Some(Self::Invalid),
            ("snapshot-merge", ["Merge", "failed"]) => Some(Self::MergeFailed),
            ("snapshot" | "snapshot-merge", [sectors, metadata]) => {
                let fill = fill(sectors)?;
                let metadata_sectors: u64 = metadata.parse().ok()?;
                Some(Self::Snapshot { fill, is_empty: fill.used == metadata_sectors })
            }
            ("thin-pool" | "thin", ["Fail" | "Error"]) => Some(Self::Failed),
            ("thin-pool", [transaction, metadata, data, _, mode, ..]) => Some(Self::Pool {
                transaction: transaction.parse().ok()?,
                metadata: fill(metadata)?,
                data: fill(data)?,
                is_read_only: *mode == "ro",
            }),
            ("thin", [mapped, ..]) => Some(Self::Thin(Fill { used: mapped.parse().ok()?, total: status.length })),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_linux_6_1_are_read_and_no_shorter_one_panics() {
        let read = |kind: &str, params: &str| {
            Usage::of(&Target { start: 0, length: 65536, kind: kind.into(), params: params.into() })
        };
        let fill = |used, total| Fill { used, total };
        let pool = Usage::Pool { transaction: 2, metadata: fill(113, 1024), data: fill(20, 256), is_read_only: false };
        for (kind, line, wanted) in [
            ("snapshot", "2584/8192 24", Some(Usage::Snapshot { fill: fill(2584, 8192), is_empty: false })),
            ("snapshot-merge", "16/57344 16", Some(Usage::Snapshot { fill: fill(16, 57344), is_empty: true })),
            ("snapshot", "Invalid", Some(Usage::Invalid)),
            ("snapshot-merge", "Merge failed", Some(Usage::MergeFailed)),
            ("thin-pool", "2 113/1024 20/256 - rw discard_passdown queue_if_no_space - 256 ", Some(pool)),
            ("thin", "2560 2559", Some(Usage::Thin(fill(2560, 65536)))),
            ("thin", "Fail", Some(Usage::Failed)),
            ("linear", "", None),
        ] {
            assert_eq!(read(kind, line), wanted, "{line}");
            (0..line.len()).for_each(|length| _ = read(kind, &line[..length]));
        }
    }
}
