//! The audit log: what was decided, by whom and why. The committed command that has the effect also makes the record,
//! so there is no effect without its record.

use std::collections::VecDeque;

use nines_proto::ctl::{AuditRecord, one_line};
use serde::{Deserialize, Serialize};

/// The number of records that are kept.
pub const MAX_RECORDS: usize = 2048;
/// The longest text in a record, in bytes. A longer one is cut.
const MAX_TEXT: usize = 512;

/// The newest records, and the number of the last one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    records: VecDeque<AuditRecord>,
    last: u64,
}

impl Audit {
    pub fn record(&mut self, time: u64, kind: &str, subject: &str, who: &str, why: &str) {
        self.last += 1;
        let subject = one_line(subject, MAX_TEXT);
        let who = one_line(who, MAX_TEXT);
        let why = one_line(why, MAX_TEXT);
        self.records.push_back(AuditRecord { number: self.last, time, kind: kind.to_owned(), subject, who, why });
        if self.records.len() > MAX_RECORDS {
            self.records.pop_front();
        }
    }

    /// The records after number `after` that are still kept, oldest first.
    pub fn after(&self, after: u64) -> impl Iterator<Item = &AuditRecord> {
        let kept = self.records.len() as u64;
        let skip = after.saturating_sub(self.last - kept).min(kept);
        self.records.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX))
    }

    /// The number of the newest record, 0 before there is one.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_records_go_and_numbers_stay() {
        let mut audit = Audit::default();
        assert_eq!(audit.after(0).count(), 0);
        for number in 1..=MAX_RECORDS as u64 + 10 {
            audit.record(number, "joined", "n1", "leader n1", &"ü".repeat(400));
        }
        assert_eq!(audit.after(0).next().map(|record| record.number), Some(11));
        assert_eq!(audit.after(0).count(), MAX_RECORDS);
        let last = audit.last();
        assert_eq!(audit.after(last - 1).map(|record| record.number).collect::<Vec<_>>(), [last]);
        assert_eq!(audit.after(last).count() + audit.after(last + 5).count(), 0);
        assert!(audit.after(0).all(|record| record.why.len() <= MAX_TEXT));
    }
}
