//! Superblocks for tests, also for those of other crates.

use super::{FAILED, Superblock};

impl Superblock {
    /// A member of a healthy two-member mirror.
    #[must_use]
    pub fn sample(number: u32, events: u64) -> Self {
        Self {
            array: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
            level: 1,
            members: 2,
            number,
            events,
            roles: vec![0, 1, 0xffff],
            ..Self::default()
        }
    }

    /// Returns this superblock as it is after md has marked the member `number` as failed.
    #[must_use]
    pub fn without(mut self, number: usize) -> Self {
        self.roles[number] = FAILED;
        self.events += 5;
        self
    }
}
