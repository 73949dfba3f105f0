//! Pauses and resumes domains with xl, and remembers which ones vg-keeper has paused.
//!
//! A guest that mirrors its own disks with md can drop a copy by itself. It is paused while that loss cannot be
//! recorded in the cluster. [`crate::decide::guest_md::pausing`] decides when.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_sys::child::output;
use xen_host::notes::{Mark, RunDir};
use xen_host::xl::Xl;

/// This folder has an empty file for each paused domain, because vg-keeper may exit before the domain is resumed.
const PAUSED: &str = "/run/vg-keeper/paused";
/// Timeout for xl. It is long, because xl waits for other xl processes.
const XL_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_OUTPUT: usize = 64 << 10;

/// The domains that vg-keeper has paused.
#[derive(Debug)]
pub struct Pauses {
    folder: PathBuf,
    /// The paused domains, each with whether xl has confirmed the pause.
    domains: BTreeMap<String, bool>,
}

impl Pauses {
    /// Reads which domains an earlier vg-keeper has paused.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn read() -> io::Result<Self> {
        Self::of(Path::new(PAUSED))
    }

    fn of(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let mut domains = BTreeMap::new();
        for entry in fs::read_dir(folder)? {
            let domain = entry?.file_name().to_string_lossy().into_owned();
            let is_confirmed = true;
            domains.insert(domain, is_confirmed);
        }
        Ok(Self { folder: folder.to_owned(), domains })
    }

    #[must_use]
    pub fn domains(&self) -> &BTreeMap<String, bool> {
        &self.domains
    }

    /// # Errors
    /// The domain was not paused, and still runs.
    pub fn pause(&mut self, domain: &str) -> io::Result<()> {
        self.pause_with(domain, xl)
    }

    /// # Errors
    /// The domain is still paused.
    pub fn resume(&mut self, domain: &str) -> io::Result<()> {
        self.resume_with(domain, xl)
    }

    /// `xl` stands for the function [`xl`], so that tests can replace it. Its second argument is true for a pause.
    fn pause_with(&mut self, domain: &str, xl: impl Fn(&str, bool) -> io::Result<()>) -> io::Result<()> {
        fs::write(self.folder.join(domain), "")?;
        let paused = xl(domain, true);
        self.domains.insert(domain.to_owned(), paused.is_ok());
        paused
    }

    fn resume_with(&mut self, domain: &str, xl: impl Fn(&str, bool) -> io::Result<()>) -> io::Result<()> {
        xl(domain, false)?;
        fs::remove_file(self.folder.join(domain))?;
        self.domains.remove(domain);
        Ok(())
    }
}

/// Pauses or resumes a domain. If the domain is gone, nothing has to be done.
fn xl(domain: &str, paused: bool) -> io::Result<()> {
    set(run_xl, &RunDir::from_env().path_of(domain, Mark::Paused), domain, paused)
}

/// Runs xl, and returns its output. `None`: xl has exited with an error.
fn run_xl(arguments: &[&str]) -> io::Result<Option<String>> {
    let ended = output(&mut Xl::from_env().program.command(arguments), MAX_OUTPUT, XL_TIMEOUT)?;
    let (status, output) = ended.ok_or_else(|| io::Error::other(format!("xl {}: timed out", arguments.join(" "))))?;
    Ok(status.success().then(|| String::from_utf8_lossy(&output).into_owned()))
}

/// The logic of [`xl`]. `run` is as [`run_xl`]. The file `admin_pause_file` exists if an admin paused the domain.
fn set(
    run: impl Fn(&[&str]) -> io::Result<Option<String>>,
    admin_pause_file: &Path,
    domain: &str,
    paused: bool,
) -> io::Result<()> {
    let state = || {
        let listed = run(&["list"])?.ok_or_else(|| io::Error::other("xl list has failed"))?;
        io::Result::Ok(is_paused(&listed, domain))
    };
    if admin_pause_file.exists() {
        if !paused {
            return Ok(());
        }
        // If the domain runs, the admin's pause was ended with plain xl, and its file is out of date.
        if state().is_ok_and(|state| state == Some(false)) {
            let _ = fs::remove_file(admin_pause_file);
        }
    }

    let verb = if paused { "pause" } else { "unpause" };
    run(&[verb, domain])?;
    // xl's exit status does not say whether the domain is paused.
    match state()? {
        Some(state) if state != paused => {
            Err(io::Error::other(format!("cannot {verb} {domain}: xl {verb} has no effect")))
        }
        _ => Ok(()),
    }
}

/// Whether `xl list` shows the domain as paused, by the third letter of its state. `None`: the domain is not listed.
fn is_paused(listed: &str, domain: &str) -> Option<bool> {
    let mut lines = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let line = lines.find(|words| words.first() == Some(&domain))?;
    Some(line.get(4)?.as_bytes().get(2) == Some(&b'p'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_run_knows_which_domains_stand_still() {
        let folder = tempfile::tempdir().unwrap();
        let mut pauses = Pauses::of(folder.path()).unwrap();
        pauses.pause_with("web", |_, _| Ok(())).unwrap();
        assert!(pauses.pause_with("db", |_, _| Err(io::Error::other("no"))).is_err());
        assert_eq!(pauses.domains(), &BTreeMap::from([("web".into(), true), ("db".into(), false)]));
        let mut pauses = Pauses::of(folder.path()).unwrap();
        assert_eq!(pauses.domains().len(), 2);
        assert!(pauses.resume_with("web", |_, _| Err(io::Error::other("no"))).is_err());
        pauses.resume_with("web", |_, _| Ok(())).unwrap();
        assert_eq!(Pauses::of(folder.path()).unwrap().domains().keys().collect::<Vec<_>>(), ["db"]);
    }

    #[test]
    fn a_domain_that_a_person_has_paused_stays_paused() {
        let folder = tempfile::tempdir().unwrap();
        let admin_pause_file = folder.path().join("web.paused");
        for (by_person, left) in [(1, 2), (0, 0)] {
            fs::write(&admin_pause_file, "").unwrap();
            let pauses = std::cell::Cell::new(by_person);
            let run = |arguments: &[&str]| {
                pauses.set(pauses.get() + i32::from(arguments[0] == "pause") - i32::from(arguments[0] == "unpause"));
                Ok(Some(format!("web 1 128 1 {} 3.1", if pauses.get() > 0 { "--p---" } else { "-b----" })))
            };
            set(run, &admin_pause_file, "web", true).unwrap();
            set(run, &admin_pause_file, "web", false).unwrap();
            assert_eq!((pauses.get(), admin_pause_file.exists()), (left, by_person > 0));
        }
    }

    #[test]
    fn xls_list_shows_whether_a_domain_is_paused() {
        let list = "Name                                        ID   Mem VCPUs\tState\tTime(s)\n\
                    Domain-0                                     0   768     1     r-----     133.6\n\
                    web                                          1   128     1     --p---       3.1\n\
                    web2                                         2   128     1     -b----       3.1\n";
        assert_eq!(["web", "web2", "db"].map(|name| is_paused(list, name)), [Some(true), Some(false), None]);
    }
}
