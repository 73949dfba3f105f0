//! Finds the monitor process, which xl leaves running for each domain that it has started. When the guest shuts down,
//! the process removes the domain. When the guest reboots, the process removes the domain and starts it again two
//! seconds later, or once no other domain is being built. Until then `xl list` does not show the domain.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;

/// Finds the pid of xl's monitor process for `domain` on this host.
///
/// Its stdout is a log that xl names after the domain (Xen 4.17 `tools/xl/xl_utils.c`, `do_daemonize`).
///
/// # Errors
/// /proc cannot be read.
pub fn of(domain: &str) -> anyhow::Result<Option<u32>> {
    // With `$XL_LOGS`, several hosts may share one /proc.
    let folder = std::env::var_os("XL_LOGS").and_then(|folder| fs::canonicalize(folder).ok()).unwrap_or_default();
    let is_its_log = |output: PathBuf| output.starts_with(&folder) && is_log(&output, domain);
    // The link cannot be read for a process that has just ended.
    let is_it = |pid: &u32| fs::read_link(format!("/proc/{pid}/fd/1")).is_ok_and(is_its_log);
    Ok(processes().context("/proc")?.into_iter().find(is_it))
}

/// The pids of all programs. The kernel's own threads are left out, because each mirrored volume has about fifteen.
fn processes() -> io::Result<Vec<u32>> {
    let pid = |entry: fs::DirEntry| entry.file_name().to_str()?.parse().ok();
    let mut all: Vec<u32> = Vec::new();
    for entry in fs::read_dir("/proc")? {
        if let Some(pid) = pid(entry?) {
            all.push(pid);
        }
    }
    if fs::read("/proc/2/comm").is_ok_and(|name| name == b"kthreadd\n") {
        let children = fs::read_to_string("/proc/2/task/2/children").unwrap_or_default();
        let threads: HashSet<u32> = children.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect();
        all.retain(|pid| !threads.contains(pid));
    }
    Ok(all)
}

/// Whether an xl is saving or migrating the domain with this name and id. A person may have started it directly, or it
/// may have outlived its `xen-domctl`. Either way it does not hold the domain's guard.
#[must_use]
pub fn is_being_copied(domain: &str, id: u32) -> bool {
    has_xl(&["save", "migrate", "remus"], domain, id)
}

/// As [`is_being_copied`], but without `xl remus`, which never ends and lets the guest run between its checkpoints.
#[must_use]
pub fn is_leaving(domain: &str, id: u32) -> bool {
    has_xl(&["save", "migrate"], domain, id)
}

/// Whether an xl runs with one of these verbs for the domain with this name or id.
fn has_xl(verbs: &[&str], domain: &str, id: u32) -> bool {
    let processes = processes().into_iter().flatten().map(|pid| PathBuf::from(format!("/proc/{pid}")));
    // The name is checked first, because reading the arguments of a process can block while it waits for a disk.
    let xls = processes.filter(|process| fs::read(process.join("comm")).is_ok_and(|name| name == b"xl\n"));
    xls.filter_map(|xl| fs::read_to_string(xl.join("cmdline")).ok())
        .any(|arguments| operand(&arguments, verbs).is_some_and(|word| word == domain || word.parse() == Ok(id)))
}

/// The domain in a command line of xl that has one of these verbs.
fn operand<'a>(arguments: &'a str, verbs: &[&str]) -> Option<&'a str> {
    let mut words = arguments.split('\0').skip_while(|word| !verbs.contains(word)).skip(1);
    loop {
        let word = words.next()?;
        let Some(letters) = word.strip_prefix('-') else { return Some(word) };
        // These options take a value.
        let value_follows = letters.split_once(['C', 'N', 'i', 's']).is_some_and(|(_, value)| value.is_empty());
        if value_follows && !letters.starts_with('-') {
            words.next();
        }
    }
}

/// The log file of xl's monitor process for `domain`, if there is such a process.
pub fn log_of(domain: &str) -> anyhow::Result<Option<PathBuf>> {
    let Some(pid) = of(domain)? else { return Ok(None) };
    Ok(fs::read_link(format!("/proc/{pid}/fd/1")).ok())
}

/// The folder of xl's logs. `$XL_LOGS` replaces it.
#[must_use]
pub fn log_folder() -> PathBuf {
    std::env::var_os("XL_LOGS").map_or_else(|| "/var/log/xen".into(), PathBuf::from)
}

/// Whether `path` is named like xl's log of `domain`. The name contains `--incoming` if the domain arrived by
/// migration, and ends in a number or a date if the log has been rotated.
#[must_use]
pub fn is_log(path: &Path, domain: &str) -> bool {
    let rest = || {
        let rest = path.file_name()?.to_str()?.strip_prefix("xl-")?.strip_prefix(domain)?;
        let rest = rest.strip_prefix("--incoming").unwrap_or(rest).strip_prefix(".log")?;
        Some(rest.strip_suffix(" (deleted)").unwrap_or(rest))
    };
    rest().is_some_and(|rest| rest.bytes().all(|byte| matches!(byte, b'.' | b'-' | b'0'..=b'9')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_domains_own_argument_counts() {
        for line in ["xl remus -F -i 200 -s  7 rune", "xl -v save -p 7 200", "xl migrate --debug -sssh -FC 200 7 host"]
        {
            assert_eq!(operand(&line.replace(' ', "\0"), &["save", "migrate", "remus"]), Some("7"), "{line}");
        }
    }

    #[test]
    fn xls_names_for_logs_are_known_and_those_of_other_domains_are_not() {
        for (file, is) in [
            ("xl-g.log", true),
            ("xl-g--incoming.log", true),
            ("xl-g.log.1", true),
            ("xl-g.log.10 (deleted)", true),
            ("xl-g.log-20261218", true),
            ("xl-g2.log", false),
            ("xl-g.log.log", false),
            ("xl-g.log.1.log", false),
            ("qemu-dm-g.log", false),
            ("xl-g", false),
            ("null", false),
        ] {
            assert_eq!(is_log(&Path::new("/var/log/xen").join(file), "g"), is, "{file}");
        }
    }
}
