//! Stores the backups of domains and reads them back, for domu-backup and domu-restore. domu-backup(8) describes the
//! two formats. Nothing here knows Xen or a cluster.
//!
//! ```text
//! contents  the table of contents, with which both formats begin
//! stream    format 1, for files and pipes: each volume's bytes and their checksum
//! pieces    format 2, for restic: each MiB is a file that is named by its hash
//! view      shows those files to restic through FUSE
//! mount     restic shows them to us in the same way
//! fetch     gets chosen pieces back, many at a time
//! range     reads a few bytes of a volume, and checks their pieces
//! remains   finds the pieces if the file `contents` is damaged
//! restic    runs restic, and ends it when it makes no progress
//! failed    what its messages say
//! terminal  gets the terminal back from it
//! catalog   whose each backup in a repository is
//! newest    which backup a name means, and what speaks against that
//! keep      which backups may be removed
//! settings  /etc/default/domu-backup
//! ```
#![forbid(unsafe_code)]

pub mod catalog;
mod cksum;
pub mod contents;
mod failed;
pub mod fetch;
pub mod keep;
pub mod mount;
pub mod newest;
pub mod pieces;
pub mod range;
pub mod remains;
pub mod restic;
pub mod settings;
pub mod stream;
mod terminal;
#[cfg(test)]
mod tests;
pub mod view;

use std::io::{self, Read};
use std::time::Duration;

use nines_cli::No;

/// Data is read, hashed and written in pieces of this many bytes.
pub const PIECE: usize = 1 << 20;
/// How long anything waits before it asks its [`Watch`] again.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Returns an error if the work is to end early.
pub type Watch<'a> = &'a dyn Fn() -> anyhow::Result<()>;
/// Takes the offset of a piece in its volume, and its bytes.
pub type Take<'a> = &'a mut dyn FnMut(u64, &[u8]) -> anyhow::Result<()>;

/// The offset and the length of each piece of a volume.
pub fn spans(bytes: u64) -> impl Iterator<Item = (u64, usize)> {
    (0..bytes).step_by(PIECE).map(move |offset| (offset, length_at(bytes, offset)))
}

/// Where the piece with this number begins.
#[must_use]
pub fn offset_of(number: usize) -> u64 {
    number as u64 * PIECE as u64
}

/// The number of the piece that has this byte.
#[must_use]
pub fn number_at(offset: u64) -> usize {
    usize::try_from(offset / PIECE as u64).unwrap_or(usize::MAX)
}

/// The length of the piece at this offset of a volume.
#[must_use]
pub fn length_at(bytes: u64, offset: u64) -> usize {
    usize::try_from(bytes - offset).map_or(PIECE, |left| left.min(PIECE))
}

fn not_whole(why: impl std::fmt::Display) -> anyhow::Error {
    No(format!("is not whole: {why}")).into()
}

/// Fills `buffer` with a part of `what`. An early end is damage, and any other error is not.
fn fill(input: &mut dyn Read, buffer: &mut [u8], what: &dyn std::fmt::Display) -> anyhow::Result<()> {
    match input.read_exact(buffer) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(not_whole(format_args!("the data is cut off in {what}")))
        }
        read => Ok(read?),
    }
}
