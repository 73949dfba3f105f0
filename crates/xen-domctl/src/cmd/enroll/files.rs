//! Reads the domain files on the command line of `xen-domctl enroll`. All are read before the first is enrolled, so
//! that two different files for the same domain are noticed.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use nines_cli::{No, decode};
use xen_host::domain::Domain;
use xen_host::notes;

use crate::context::Context;
use crate::enrolled::old_files::as_enrolled;
use crate::names::look_up;

pub struct DomainFile {
    /// The file's path, or the cluster's key.
    pub path: PathBuf,
    /// The text as it is to be enrolled.
    pub text: String,
    pub domain: Domain,
}

impl DomainFile {
    /// Reads the file that `typed` names. If there is none, takes the enrolled file of that name.
    pub fn read(context: &Context, typed: &Path) -> anyhow::Result<Self> {
        let (path, bytes) = match look_up(typed) {
            Ok(path) => {
                let bytes = notes::read_bounded(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
                (path, bytes)
            }
            // The file is often on one host only. Use the enrolled text, so that options can be changed on any host.
            Err(error) => crate::enrolled::file(context, typed)?.ok_or(error)?,
        };
        let domain = notes::parse(&bytes, &path, Path::exists)?;
        Ok(Self { path, text: as_enrolled(&decode(&bytes)), domain })
    }

    /// Refuses this file if another one has the same name and other contents. Only a person knows which of them is the
    /// old one. Equal files are harmless, such as a file and its link in /etc/xen/auto.
    pub fn refuse_duplicate_name<'a>(&self, all: impl IntoIterator<Item = &'a Self>) -> anyhow::Result<()> {
        let name = &self.domain.name;
        match all.into_iter().find(|other| other.domain.name == *name && other.text != self.text) {
            None => Ok(()),
            Some(other) => Err(No(format!(
                "{}: not enrolled: {} also has name = \"{name}\"; enroll only the right one",
                self.path.display(),
                other.path.display()
            ))
            .into()),
        }
    }
}
