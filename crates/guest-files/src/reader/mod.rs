//! Looks a path up in one file system, and prints what is there.

mod ext;
pub mod grub;
mod mounts;
mod tree;
mod xfs;

use std::io::Write;

pub use self::mounts::Crossing;
use crate::layout::Content;
use crate::output::Kind;

/// Prints a file's bytes, or a directory's entries.
pub type Printer<'a> = Box<dyn FnOnce(&mut dyn Write) -> anyhow::Result<()> + 'a>;

/// What a file system has at a path.
pub struct Lookup<'a> {
    /// `None`: it has nothing there.
    pub found: Option<(Kind, Printer<'a>)>,
    pub doubt: Option<Doubt>,
    /// The guest mounts something on the way, and so does not see what was found.
    pub crossing: Option<Crossing>,
}

/// Why the guest's kernel might read something else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("the file or a directory on its path has changes in the log of XFS, which only a kernel can replay")]
    Logged,
    #[error("only GRUB reads this one, and it ignores journals, preallocated blocks and some kinds of compression")]
    Unverified,
}

/// # Errors
/// It is not known whether the file system has the path.
pub fn look_up<'a>(content: &'a Content, path: &'a [u8]) -> anyhow::Result<Lookup<'a>> {
    match content {
        Content::Ext(file) => tree::look_up(ext::Ext::open(file)?, path),
        Content::Xfs(file, device) => tree::look_up(xfs::Xfs::open(file, device)?, path),
        Content::Other(grub) => grub.look_up(path),
        Content::Unreadable(cause) => anyhow::bail!("{cause}"),
    }
}
