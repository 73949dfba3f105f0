//! Finds cluster.conf and the cluster's key, and reads the file. Every program does this in the same way.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use crate::conf::{KEY, MAX_FILE};
use crate::reader::keyfile;
use crate::syntax::document;

/// The path of cluster.conf: `$CLUSTER_CONF`, or the usual one.
#[must_use]
pub fn path() -> PathBuf {
    std::env::var_os("CLUSTER_CONF").unwrap_or_else(|| "/etc/cluster/cluster.conf".into()).into()
}

/// The directory of the programs that notify an administrator of problems, see cluster-stat(8).
#[must_use]
pub fn notify_folder() -> PathBuf {
    path().with_file_name("notify.d")
}

/// The text of the file at `path`.
///
/// # Errors
/// The file cannot be read, or is longer than a configuration may be.
pub fn read(path: &Path) -> anyhow::Result<String> {
    read_from(File::open(path).with_context(|| path.display().to_string())?, path)
}

/// Reads the text of a configuration from `source`. Error messages name `path` as its file.
///
/// # Errors
/// The text cannot be read, or is longer than a configuration may be.
pub fn read_from(source: impl Read, path: &Path) -> anyhow::Result<String> {
    let name = path.display();
    let mut bytes = Vec::new();
    source.take(MAX_FILE + 1).read_to_end(&mut bytes).with_context(|| name.to_string())?;
    let text = match std::str::from_utf8(&bytes) {
        // Nodes compare their texts, so UTF-8 is kept unchanged, including a byte-order mark.
        Ok(text) if !nines_cli::is_utf16(&bytes) => text.to_owned(),
        _ => nines_cli::decode(&bytes),
    };
    ensure!(bytes.len().max(text.len()) as u64 <= MAX_FILE, "{name}: longer than {MAX_FILE} bytes");
    Ok(text)
}

/// The path of the cluster's key, according to the configuration at `path`. The rest of the file may have errors, so
/// that domains can be moved while somebody edits the file.
///
/// # Errors
/// The file cannot be read, or is not a cluster.conf.
pub fn key(path: &Path) -> anyhow::Result<PathBuf> {
    let name = path.display().to_string();
    let text = read(path)?;
    let document = document(&name, &text)?;
    let root = document.root_element();
    ensure!(root.has_tag_name("cluster"), "{name}: <{}> where <cluster> was expected", root.tag_name().name());
    let cman = root.children().find(|child| child.has_tag_name("cman"));
    Ok(cman.and_then(keyfile).unwrap_or_else(|| KEY.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Conf;

    #[test]
    fn every_reader_finds_the_same_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.conf");
        for (cman, wanted) in [("", KEY), ("<cman/>", KEY), ("<cman keyfile=''/>", KEY), ("<cman keyfile='/k'/>", "/k")]
        {
            let nodes = "<clusternodes><clusternode name='n1' nodeid='1'/></clusternodes>";
            let text = format!("<cluster name='a' config_version='1'>{cman}{nodes}</cluster>");
            std::fs::write(&path, &text).unwrap();
            assert_eq!(key(&path).unwrap(), Path::new(wanted), "{cman}");
            assert_eq!(Conf::parse("a", &text).unwrap().key(), Path::new(wanted), "{cman}");
        }
    }

    #[test]
    fn a_key_is_found_in_a_file_that_is_being_edited() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.conf");
        let text = "<cluster><cman keyfile='/k' expected_votes='9'/><clusternodes/></cluster>";
        std::fs::write(&path, text).unwrap();
        assert_eq!(key(&path).unwrap(), Path::new("/k"));
        for length in 0..text.len() {
            std::fs::write(&path, &text[..length]).unwrap();
            assert!(key(&path).is_err(), "{length}");
        }
        std::fs::write(&path, "<html/>").unwrap();
        assert!(key(&path).unwrap_err().to_string().ends_with("cluster.conf: <html> where <cluster> was expected"));
    }

    #[test]
    fn a_file_means_the_same_however_an_editor_saves_it() {
        let text = "<?xml version='1.0' encoding='UTF-16'?>\r\n<!-- Büro -->\r\n<cluster\tname='a' config_version='1'>\
                    <cman keyfile='/schlüssel'/><clusternodes><clusternode name='n1' nodeid='1'/></clusternodes></cluster>";
        let marked = format!("\u{feff}{text}");
        let read = |bytes: &[u8]| read_from(bytes, Path::new("new.conf")).unwrap();
        assert_eq!(read(marked.as_bytes()), marked);
        for bytes in [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(|c| u8::try_from(c).unwrap()).collect(),
        ] {
            assert_eq!(Conf::parse("a", &read(&bytes)).unwrap().key(), Path::new("/schlüssel"));
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let endless = read_from(std::io::repeat(b' '), Path::new("new.conf")).unwrap_err();
        assert_eq!(endless.to_string(), format!("new.conf: longer than {MAX_FILE} bytes"));
    }
}
