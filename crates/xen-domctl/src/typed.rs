//! Finds what a person means on the command line: a domain by one of its names, or a domain file by its path or name.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use nines_cli::No;

use crate::Context;
use crate::domain::check_name;
use crate::state::{Guard, RunDir};
use crate::xl::Xl;

/// Where a domain file is looked up by its name. xm's users keep their domain files there.
const DIRECTORIES: [&str; 2] = ["/etc/xen/auto", "/etc/xen"];
/// How long a migration for a keeper waits while another `xen-domctl` is at work on the same domain.
const BUSY: Duration = Duration::from_secs(60);

impl Context {
    /// Finds the domain that a person calls `typed`, and locks it against other `xen-domctl` processes on this host.
    /// Returns this host's notes, the domain's name in the cluster, and the lock.
    ///
    /// A migration that xen-keeper has ordered waits for any other process that is at work on the domain.
    pub fn guard(&self, typed: &str) -> anyhow::Result<(RunDir, String, Guard)> {
        let run = RunDir::open()?;
        let name = called(&run, &self.xl, typed)?;
        let until = Instant::now() + if self.kept { BUSY } else { Duration::ZERO };
        loop {
            match run.guard(&name) {
                Err(error) if error.downcast_ref::<No>().is_some() && Instant::now() < until => {
                    thread::sleep(Duration::from_millis(250));
                }
                guard => return guard.map(|guard| (run, name, guard)),
            }
        }
    }
}

/// The cluster's name of the domain that a person calls `typed`. After `xl rename` a domain has two names.
///
/// # Errors
/// `typed` cannot be a domain's name, or the notes cannot be read.
pub fn called(run: &RunDir, xl: &Xl, typed: &str) -> anyhow::Result<String> {
    check_name(typed).map_err(anyhow::Error::msg)?;
    if !run.config(typed).exists()
        // If xl does not answer, the command takes the name as it is and reports what is wrong.
        && let Some(row) = xl.list().unwrap_or_default().into_iter().find(|row| row.name == typed)
    {
        for noted in run.domains()? {
            if run.read(&noted).is_ok_and(|domain| domain.and_then(|domain| domain.uuid()).as_ref() == Some(&row.uuid))
            {
                return Ok(noted);
            }
        }
    }
    Ok(typed.to_owned())
}

/// Finds the domain file that a person means: `typed` is a path, or the name of a file in one of [`DIRECTORIES`].
pub fn look_up(typed: &Path) -> anyhow::Result<PathBuf> {
    look_up_in(&DIRECTORIES, typed)
}

fn look_up_in(directories: &[&str], file: &Path) -> anyhow::Result<PathBuf> {
    if file.is_file() {
        return Ok(file.into());
    }
    let Some(name) = file.to_str().filter(|name| check_name(name).is_ok()) else {
        return Err(No(format!("{}: no such file", file.display())).into());
    };
    let places = || directories.iter().flat_map(|directory| ["", ".cfg"].map(|end| format!("{directory}/{name}{end}")));
    places().map(PathBuf::from).find(|path| path.is_file()).ok_or_else(|| {
        let places: Vec<_> = places().collect();
        No(format!("{name}: no such file, nor {}", places.join(", "))).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_looked_up_with_and_without_its_ending() {
        let directory = tempfile::tempdir().unwrap();
        let (auto, etc) = (directory.path().join("auto"), directory.path().to_path_buf());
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
