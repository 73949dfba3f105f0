//! The format `domu-backup 1`, for backups in a file or a pipe: the table of contents, and then each volume's bytes and
//! a line with their checksum.

use std::io::Read;

use anyhow::ensure;

use crate::cksum::Cksum;
use crate::contents::{Contents, Saved};
use crate::{PIECE, Take, fill, not_whole, spans};

pub const VERSION: u8 = 1;
/// The length of the line after each volume.
pub const TRAILER: usize = 11;

/// Passes a whole backup to `write`. `read` supplies the data: it gets the index of a volume, an offset and a length.
///
/// # Errors
/// Those of `read` and `write`.
pub fn write(
    contents: &Contents,
    mut read: impl FnMut(usize, u64, usize) -> anyhow::Result<Vec<u8>>,
    mut write: impl FnMut(Vec<u8>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    write(contents.encode(VERSION)?)?;
    for (volume, saved) in contents.volumes.iter().enumerate() {
        let mut sum = Cksum::default();
        for (offset, length) in spans(saved.bytes) {
            let piece = read(volume, offset, length)?;
            sum.add(&piece);
            write(piece)?;
        }
        write(trailer(sum))?;
    }
    Ok(())
}

/// Reads the next volume. Its pieces are known to be right only at the end.
///
/// # Errors
/// [`nines_cli::No`] says what is damaged.
pub fn read_volume(input: &mut dyn Read, saved: &Saved, take: Take<'_>) -> anyhow::Result<()> {
    let name = saved.source_volume();
    let mut sum = Cksum::default();
    let mut piece = vec![0; PIECE];
    for (offset, length) in spans(saved.bytes) {
        fill(input, &mut piece[..length], name)?;
        sum.add(&piece[..length]);
        take(offset, &piece[..length])?;
    }
    fill(input, &mut piece[..TRAILER], name)?;
    ensure!(piece[..TRAILER] == trailer(sum), not_whole(format_args!("the checksum of {name} is wrong")));
    Ok(())
}

fn trailer(sum: Cksum) -> Vec<u8> {
    format!("{:10}\n", sum.finish()).into_bytes()
}
