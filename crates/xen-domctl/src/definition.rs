//! Finds the configuration with which a domain starts the next time, and compares it with the running domain.
//!
//! For an enrolled domain that is the file stored in the cluster. For any other domain it is this host's file in
//! /etc/xen. `show`, `set`, `grow` and `remove` use it.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nines_cli::{No, clean, decode, log};
use nines_proto::records::copies::{Copy, Entry};
use nines_proto::records::{Enrolment, keys};
use xen_host::domain::{Domain, check_name};
use xen_host::notes::{self, RunDir};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::enrolled::differences::{Difference, differences};
use crate::names::file_of;
use crate::volume::use_own_names;

/// The file from which a domain starts the next time.
pub struct Definition {
    /// The file's path, or the cluster's key.
    pub path: PathBuf,
    pub text: String,
    pub domain: Domain,
    pub enrolment: Option<Enrolment>,
}

impl Definition {
    /// Takes the enrolled file, or else this host's file in /etc/xen. This needs no quorum. `None`: there is no such
    /// file, or it describes a domain of another name.
    pub fn find(cluster: &mut Cluster, name: &str) -> anyhow::Result<Option<Self>> {
        check_name(name).map_err(anyhow::Error::msg)?;
        let enrolment = cluster.last_seen_enrolment(name)?.map(|enrolled| enrolled.value);
        let (path, text) = match (&enrolment, file_of(name)) {
            (Some(enrolment), _) => (keys::domain(name).into(), enrolment.file.clone()),
            (None, Some(path)) => {
                let bytes = notes::read_bounded(&path).with_context(|| path.display().to_string())?;
                (path, decode(&bytes))
            }
            (None, None) => return Ok(None),
        };
        let domain = notes::parse(text.as_bytes(), &path, Path::exists)?;
        if domain.name != name {
            return Ok(None);
        }
        Ok(Some(Self { path, text, domain, enrolment }))
    }

    /// The refusal for a name without a definition.
    pub fn unknown(name: &str) -> No {
        No(format!("{name}: is not enrolled, and has no file in /etc/xen; see xen-domctl list --cluster"))
    }

    /// The domain with its volumes under the names that its note has. A volume that is gone keeps its name.
    pub fn as_started(&self, context: &Context) -> anyhow::Result<Domain> {
        let mut domain = self.domain.clone();
        let volume_disks = context.vg_tool.look_up(&self.domain)?.found;
        use_own_names(&mut domain, &volume_disks);
        Ok(domain)
    }

    /// How the running domain differs from this file. `None`: it does not run on this host.
    pub fn differences(&self, context: &Context, cluster: &mut Cluster) -> anyhow::Result<Option<Vec<Difference>>> {
        let name = &self.domain.name;
        let Some(running) = running_here(cluster, name)? else { return Ok(None) };
        let copies = copies(cluster, name)?;
        let stale: Vec<_> = copies.iter().filter(|copy| !copy.is_in_sync()).map(|copy| copy.disk.clone()).collect();
        Ok(Some(differences(&self.as_started(context)?, &running, &stale)))
    }
}

/// The configuration of the running domain, from its note. `None`: this host lacks the domain's lock, or its note.
pub fn running_here(cluster: &mut Cluster, name: &str) -> anyhow::Result<Option<Domain>> {
    let node = cluster.client.status()?.node;
    let is_here = cluster.holder(name)?.is_some_and(|holder| holder.node == node);
    if !is_here {
        return Ok(None);
    }
    RunDir::open()?.read(name)
}

/// The halves of the guest's own mirrors, as this host has last seen them.
pub fn copies(cluster: &mut Cluster, name: &str) -> anyhow::Result<Vec<Copy>> {
    let entry = cluster.last_seen_key(&keys::copies(name))?;
    let entry = entry.map(|entry| Entry::read(&entry)).transpose().map_err(anyhow::Error::msg)?;
    Ok(entry.map(|entry| entry.record.copies).unwrap_or_default())
}

/// Says which settings of an enrolled domain wait for a restart, and returns them. `None`: no such domain runs here.
pub fn log_pending_changes(context: &Context, name: &str) -> anyhow::Result<Option<Vec<Difference>>> {
    let mut cluster = context.cluster()?;
    let Some(enrolled) = Definition::find(&mut cluster, name)?.filter(|it| it.enrolment.is_some()) else {
        return Ok(None);
    };
    let pending = enrolled.differences(context, &mut cluster)?;
    if let Some(pending) = pending.as_ref().filter(|all| !all.is_empty()) {
        for difference in pending {
            log(format_args!("{name}: {}", clean(&difference.to_string())));
        }
        log(format_args!("{name}: these changes apply at its next start: xen-domctl restart {name}"));
    }
    Ok(pending)
}
