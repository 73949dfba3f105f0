//! Finds cluster.conf and the cluster's key, and reads the file. Every program does this in the same way.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};

use crate::conf::{KEY, MAX_FILE};
use crate::reader::keyfile;
use crate::syntax::document;

/// The path of cluster.conf: `$CLUSTER_CONF`, or the usual one.
#[must_use]
pub fn path() -> PathBuf {
    std::env::var_os("CLUSTER_CONF").unwrap_or_else(|| "/etc/cluster/cluster.conf".into()).into()
}

/// The text of the file at `path`.
///
/// # Errors
/// The file cannot be read, is longer than a configuration may be, or is not UTF-8.
pub fn read(path: &Path) -> anyhow::Result<String> {
    read_from(File::open(path).with_context(|| path.display().to_string())?, path)
}

/// Reads the text of a configuration from `source`. Error messages name `path` as its file.
///
/// # Errors
/// The text cannot be read, is longer than a configuration may be, or is not UTF-8.
pub fn read_from(source: impl Read, path: &Path) -> anyhow::Result<String> {
    let name = path.display();
    let mut text = Vec::new();
    source.take(MAX_FILE + 1).read_to_end(&mut text).with_context(|| name.to_string())?;
    ensure!(text.len() as u64 <= MAX_FILE, "{name}: longer than {MAX_FILE} bytes");
    ensure!(!nines_cli::is_utf16(&text), "{name}: {}", nines_cli::UTF16);
    String::from_utf8(text).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.iter().filter(|byte| **byte == b'\n').count() + 1;
        anyhow!("{name}:{line}: not UTF-8: if it is Latin-1, convert it with iconv -f latin1 -t utf8")
    })
}

/// The path of the cluster's key, according to the configuration at `path`. The rest of the file may have errors, so
/// that domains can be moved while somebody edits the file.
///
/// # Errors
/// The file cannot be read, or is not a cluster.conf.
pub fn key(path: &Path) -> anyhow::Result<PathBuf> {
    let (name, text) = (path.display().to_string(), read(path)?);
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
    fn a_file_that_is_no_text_is_named_with_what_helps() {
        let read = |bytes: &[u8]| read_from(bytes, Path::new("new.conf")).map_err(|error| error.to_string());
        assert_eq!(read(b"<a/>"), Ok("<a/>".into()));
        assert!(read(b"a\n\xfc").unwrap_err().starts_with("new.conf:2: not UTF-8"));
        assert!(read(b"\xff\xfe<\0").unwrap_err().contains("this is UTF-16"));
        let endless = read_from(std::io::repeat(b' '), Path::new("new.conf")).unwrap_err();
        assert_eq!(endless.to_string(), format!("new.conf: longer than {MAX_FILE} bytes"));
    }
}
