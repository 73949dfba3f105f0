//! Resolves command-line arguments: a domain by any of its names, or a domain file by its path or name.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_cli::No;
use nines_sys::poll::Polling;
use xen_host::domain::check_name;
use xen_host::notes::{Guard, RunDir};
use xen_host::row::Row;
use xen_host::xl::Xl;

use crate::context::Context;
use crate::unfinished;

/// Where a domain file is looked up by its name. xm's users keep their domain files there.
const DIRECTORIES: [&str; 2] = ["/etc/xen/auto", "/etc/xen"];
/// How long a command may wait while another `xen-domctl` is at work on the same domain.
const GUARD_TIMEOUT: Duration = Duration::from_secs(60);

impl Context {
    /// Finds the domain that the user has named as `typed`, and locks it against other `xen-domctl` processes on this
    /// host. Returns this host's notes, the domain's name in the cluster, and the lock.
    ///
    /// The unfinished work of a killed command is finished or undone first.
    pub fn guard(&self, typed: &str) -> anyhow::Result<(RunDir, String, Guard)> {
        let (run, name, guard) = self.guard_without_cleanup(typed)?;
        unfinished::take_over(self, &run, &name, &guard)?;
        Ok((run, name, guard))
    }

    /// As [`Self::guard`], but finishes only an interrupted rename to this name.
    ///
    /// `set`, `grow` and a keeper's migration wait for any other process that is at work on the domain, such as a start.
    pub fn guard_without_cleanup(&self, typed: &str) -> anyhow::Result<(RunDir, String, Guard)> {
        let run = RunDir::open()?;
        unfinished::take_over_rename_to(self, &run, typed)?;
        let name = resolve_domain(&run, &self.xl, typed)?;
        unfinished::take_over_rename_to(self, &run, &name)?;
        let limit = if self.is_for_keeper || self.is_lasting { GUARD_TIMEOUT } else { Duration::ZERO };
        let polling = Polling::new(limit, Duration::from_millis(250));
        loop {
            match run.guard(&name) {
                Err(error) if error.downcast_ref::<No>().is_some() && polling.again() => {}
                guard => return guard.map(|guard| (run, name, guard)),
            }
        }
    }
}

/// Resolves `typed` to the domain's name in the cluster. `typed` may also be xl's name for the domain, or its id.
///
/// # Errors
/// `typed` cannot be a domain's name, or the notes cannot be read.
pub fn resolve_domain(run: &RunDir, xl: &Xl, typed: &str) -> anyhow::Result<String> {
    if let Ok(id @ 1..) = typed.parse::<u32>() {
        let row = xl.list()?.into_iter().find(|row| row.id == id);
        let row = row.ok_or_else(|| No(format!("{id}: no domain of this host has this id")))?;
        return noted_as(run, &row)?.ok_or_else(|| No(format!("{}: was not started by xen-domctl", row.name)).into());
    }
    check_name(typed).map_err(anyhow::Error::msg)?;
    if !run.config(typed).exists()
        // If xl does not answer, the command takes the name as it is and reports what is wrong.
        && let Some(row) = xl.list().unwrap_or_default().into_iter().find(|row| row.name == typed)
        && let Some(noted) = noted_as(run, &row)?
    {
        return Ok(noted);
    }
    Ok(typed.to_owned())
}

/// The name of the note that has the same UUID as this row of `xl list`.
fn noted_as(run: &RunDir, row: &Row) -> anyhow::Result<Option<String>> {
    let uuid = |noted: &str| {
        let Ok(Some(domain)) = run.read(noted) else { return None };
        domain.uuid()
    };
    Ok(run.domains()?.into_iter().find(|noted| uuid(noted).as_ref() == Some(&row.uuid)))
}

/// Whether `typed` names domain 0, the host itself.
#[must_use]
pub fn is_host(typed: &str) -> bool {
    matches!(typed, "0" | "Domain-0")
}

/// Finds the node `typed`, with or without its DNS domain. Returns `typed` itself unless exactly one node matches.
#[must_use]
pub fn node<'a>(nodes: &[&'a str], typed: &'a str) -> &'a str {
    let is_short_for = |short: &str, long: &str| {
        let is_address = long.parse::<IpAddr>().is_ok();
        !is_address && long.split_once('.').is_some_and(|(first, _)| first.eq_ignore_ascii_case(short))
    };
    let fits = |node: &&str| node.eq_ignore_ascii_case(typed) || is_short_for(node, typed) || is_short_for(typed, node);
    match nodes.iter().copied().filter(fits).collect::<Vec<_>>()[..] {
        [node] => node,
        _ => typed,
    }
}

/// Finds a domain file. `typed` is a path, or the name of a file in one of [`DIRECTORIES`].
pub fn look_up(typed: &Path) -> anyhow::Result<PathBuf> {
    look_up_in(&DIRECTORIES, typed)
}

/// The file of the domain `name` in one of [`DIRECTORIES`].
pub fn file_of(name: &str) -> Option<PathBuf> {
    places(&DIRECTORIES, name).into_iter().map(PathBuf::from).find(|path| path.is_file())
}

/// The paths that the file of the domain `name` may have, in the order in which they are tried.
fn places(directories: &[&str], name: &str) -> Vec<String> {
    directories.iter().flat_map(|directory| ["", ".cfg"].map(|end| format!("{directory}/{name}{end}"))).collect()
}

fn look_up_in(directories: &[&str], file: &Path) -> anyhow::Result<PathBuf> {
    if file.is_file() {
        return Ok(file.into());
    }
    let Some(name) = file.to_str().filter(|name| check_name(name).is_ok()) else {
        return Err(No(format!("{}: no such file", file.display())).into());
    };
    let places = places(directories, name);
    let found = places.iter().map(PathBuf::from).find(|path| path.is_file());
    found.ok_or_else(|| No(format!("{name}: no such file, nor {}", places.join(", "))).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_known_with_and_without_its_dns_domain() {
        let nodes = ["xen1", "xen2.san", "twin.a", "twin.b", "10.0.0.3"];
        for (typed, wanted) in [
            ("xen1.ournetwork.com", "xen1"),
            ("XEN2", "xen2.san"),
            ("twin.b", "twin.b"),
            ("twin", "twin"),
            ("xen2.other", "xen2.other"),
            ("10", "10"),
        ] {
            assert_eq!(node(&nodes, typed), wanted);
        }
    }

    #[test]
    fn a_name_is_looked_up_with_and_without_its_ending() {
        let directory = tempfile::tempdir().unwrap();
        let auto = directory.path().join("auto");
        let etc = directory.path().to_path_buf();
        std::fs::create_dir(&auto).unwrap();
        std::fs::write(etc.join("web.cfg"), "").unwrap();
        let directories = [auto.to_str().unwrap(), etc.to_str().unwrap()];
        assert_eq!(look_up_in(&directories, Path::new("web")).unwrap(), etc.join("web.cfg"));
        std::fs::write(auto.join("web"), "").unwrap();
        assert_eq!(look_up_in(&directories, Path::new("web")).unwrap(), auto.join("web"));
        assert_eq!(look_up_in(&[], &etc.join("web.cfg")).unwrap(), etc.join("web.cfg"));
        for missing in ["nope", "../web", "/nonexistent/web"] {
            assert!(look_up_in(&directories, Path::new(missing)).unwrap_err().downcast_ref::<No>().is_some());
        }
    }
}
