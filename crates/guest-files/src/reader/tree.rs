//! Follows a path through a file system's inodes and symbolic links, as Linux does. The tools for ext and XFS would not
//! follow every link, so they only supply single inodes and directories, through the trait [`Tree`].

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};

use super::mounts::{Crossing, mount_points};
use super::{Doubt, Lookup, Printer};
use crate::output::{Entry, Inode, InodeKind, Kind, compact_time};

/// Linux's limits.
const MOST_LINKS: usize = 40;
const LONGEST_LINK: u64 = 4096;
/// Ten thousand mounts.
const LONGEST_FSTAB: u64 = 1 << 20;

/// Read access to the inodes of one file system.
pub trait Tree {
    fn root(&self) -> anyhow::Result<Inode>;

    /// The inode at `path`, which has no links, and whose last part is a name in `directory`.
    fn child(&self, directory: &Inode, path: &Path) -> anyhow::Result<Option<Inode>>;

    fn entries(&self, directory: &Inode) -> anyhow::Result<Vec<Entry>>;

    /// One inode for each number.
    fn inodes(&self, numbers: &[u64]) -> anyhow::Result<Vec<Inode>>;

    fn link_target(&self, link: &Inode) -> anyhow::Result<Vec<u8>>;

    /// Writes all bytes of a file.
    fn copy(&self, file: &Inode, out: &mut dyn Write) -> anyhow::Result<()>;

    /// Whether a journal that is not replayed has changes of this inode.
    fn is_logged(&self, number: u64) -> bool;
}

/// A name that is still to be looked up.
struct Step {
    name: Vec<u8>,
    /// The target of the link that it comes from.
    link: Option<String>,
}

/// The steps of a path, with the last one first.
fn steps(path: &[u8], link: Option<&String>) -> Vec<Step> {
    let names = path.rsplit(|byte| *byte == b'/').filter(|name| !name.is_empty());
    names.map(|name| Step { name: name.to_vec(), link: link.cloned() }).collect()
}

pub fn look_up<'a>(tree: impl Tree + 'a, path: &[u8]) -> anyhow::Result<Lookup<'a>> {
    let mut trail = Trail::default();
    let walked = walk(&tree, path, &read_mount_points(&tree)?, &mut trail);
    let doubt = trail.passed.iter().any(|inode| tree.is_logged(*inode)).then_some(Doubt::Logged);
    let inode = match (walked, doubt) {
        (Err(error), Some(doubt)) => return Err(error.context(doubt)),
        (walked, _) => walked?,
    };
    let found = inode.map(|inode| {
        let kind = match inode.kind {
            InodeKind::Plain(kind) => kind,
            InodeKind::Link => Kind::Special,
        };
        let print: Printer<'a> = Box::new(move |out| match kind {
            Kind::Directory => list(&tree, &inode, out),
            Kind::File | Kind::Special => tree.copy(&inode, out),
        });
        (kind, print)
    });
    Ok(Lookup { found, doubt, crossing: trail.crossing })
}

/// The mount points in this file system's /etc/fstab. There are none if it lacks that file, or has only a dead link there.
fn read_mount_points(tree: &impl Tree) -> anyhow::Result<Vec<PathBuf>> {
    // A damaged /etc must be an error here, and not count as a file system without mounts.
    if !is_guests_root(tree, &tree.root()?)? {
        return Ok(Vec::new());
    }
    let Ok(Some(fstab)) = walk(tree, b"/etc/fstab", &[], &mut Trail::default()) else { return Ok(Vec::new()) };
    if fstab.kind != InodeKind::Plain(Kind::File) {
        return Ok(Vec::new());
    }
    ensure!(fstab.size <= LONGEST_FSTAB, "its /etc/fstab has more than {LONGEST_FSTAB} bytes");
    let mut text = Vec::new();
    tree.copy(&fstab, &mut text).context("/etc/fstab")?;
    Ok(mount_points(&text))
}

/// What a walk has met.
#[derive(Default)]
struct Trail {
    /// Each inode that the answer depends on.
    passed: Vec<u64>,
    /// The first mount point.
    crossing: Option<Crossing>,
}

/// The inode at `path`. `None`: there is none. `mounts` are the guest's mount points.
fn walk(tree: &impl Tree, path: &[u8], mounts: &[PathBuf], trail: &mut Trail) -> anyhow::Result<Option<Inode>> {
    let root = tree.root()?;
    trail.passed.push(root.number);
    let mut here = PathBuf::from("/");
    // The inodes of `here`, below the root.
    let mut inodes: Vec<Inode> = Vec::new();
    let mut waiting = steps(path, None);
    let mut links = 0;
    while let Some(Step { name, link }) = waiting.pop() {
        let directory = inodes.last().unwrap_or(&root);
        if directory.kind != InodeKind::Plain(Kind::Directory) {
            return missing(link);
        }
        if name == b"." {
            continue;
        }
        if name == b".." {
            if inodes.pop().is_none() && link.is_some() && !is_guests_root(tree, &root)? {
                return missing(link);
            }
            here.pop();
            continue;
        }
        let child_path = here.join(OsStr::from_bytes(&name));
        let Some(child) = tree.child(directory, &child_path)? else { return missing(link) };
        trail.passed.push(child.number);
        if child.kind != InodeKind::Link {
            if trail.crossing.is_none() && mounts.contains(&child_path) {
                let mut rest = PathBuf::from("/");
                rest.extend(waiting.iter().rev().map(|step| OsStr::from_bytes(&step.name)));
                trail.crossing = Some(Crossing { mount_point: child_path.clone(), rest });
            }
            here = child_path;
            inodes.push(child);
            continue;
        }
        links += 1;
        ensure!(links <= MOST_LINKS, "the path has a loop of links");
        ensure!((1..=LONGEST_LINK).contains(&child.size), "the link {} is damaged", child_path.display());
        let target = tree.link_target(&child)?;
        let link = String::from_utf8_lossy(&target).into_owned();
        if target.starts_with(b"/") {
            if !is_guests_root(tree, &root)? {
                return missing(Some(link));
            }
            here = PathBuf::from("/");
            inodes.clear();
        }
        waiting.extend(steps(&target, Some(&link)));
    }
    Ok(Some(inodes.pop().unwrap_or(root)))
}

/// The result for a name that does not exist. If the name comes from a `link`, that is an error, because the link's
/// target may lie in another file system.
fn missing(link: Option<String>) -> anyhow::Result<Option<Inode>> {
    match link {
        Some(target) => bail!("the path leads to {target} by a link, out of this file system or to nothing"),
        None => Ok(None),
    }
}

/// Whether the guest mounts this file system on `/`. Only then does a link that begins with `/` stay in it.
fn is_guests_root(tree: &impl Tree, root: &Inode) -> anyhow::Result<bool> {
    match tree.child(root, Path::new("/etc"))? {
        Some(etc) if etc.kind == InodeKind::Plain(Kind::Directory) => {
            Ok(tree.child(&etc, Path::new("/etc/fstab"))?.is_some())
        }
        _ => Ok(false),
    }
}

/// Prints the size, the time and the name of each entry, as GRUB's `ls -la` does.
fn list(tree: &impl Tree, directory: &Inode, out: &mut dyn Write) -> anyhow::Result<()> {
    let entries = tree.entries(directory)?;
    let numbers: Vec<u64> = entries.iter().map(|entry| entry.inode).collect();
    let inodes = tree.inodes(&numbers)?;
    for (entry, inode) in entries.iter().zip(&inodes) {
        let name = String::from_utf8_lossy(&entry.name).replace(char::is_control, "?");
        let time = compact_time(&inode.modified).with_context(|| format!("the time of {name} cannot be read"))?;
        match inode.kind {
            InodeKind::Plain(Kind::Directory) => writeln!(out, "{:<12} {time} {name}/", "DIR")?,
            _ if tree.is_logged(inode.number) => writeln!(out, "{:<12} {:<14} {name}", "?", "?")?,
            _ => writeln!(out, "{:<12} {time} {name}", inode.size)?,
        }
    }
    Ok(writeln!(out)?)
}
