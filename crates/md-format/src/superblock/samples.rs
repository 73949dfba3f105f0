//! Superblocks for tests, also for those of other crates.

use super::{FAILED, Superblock};

impl Superblock {
    /// A member of an array that has two members and is whole.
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

    /// This member after md has dropped the member `number`.
    #[must_use]
    pub fn without(mut self, number: usize) -> Self {
        self.roles[number] = FAILED;
        self.events += 5;
        self
    }
}
