//! Keeps apt from removing a package that an enrolled domain boots from, such as its kernel. This module finds those
//! packages, and writes two files: `apt.conf` hides the packages from `apt autoremove`, and the hooks of apt and dpkg refuse
//! to remove those in `boot-files`. Both files are persistent, because packages are also removed while the cluster does not run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use nines_cli::record;
use nines_proto::records::{Enrolment, Keyed};
use nines_sys::child;
use nines_sys::file::replace;

const TABLE: &str = "boot-files";
const APT_CONF: &str = "apt.conf";
/// Timeout for dpkg-query, which reads the file lists of all packages.
const DPKG_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_OUTPUT: usize = 1 << 20;

/// The domains that boot from each file.
pub type Needed = BTreeMap<String, BTreeSet<String>>;

/// The folder of xen-keeper's persistent state: `/var/lib/xen-keeper`, or `$XEN_KEEPER_STATE`.
#[must_use]
pub fn folder() -> PathBuf {
    std::env::var_os("XEN_KEEPER_STATE").map_or_else(|| "/var/lib/xen-keeper".into(), PathBuf::from)
}

/// The boot files of all enrolled domains. Stopped domains count too, because they may be started again.
#[must_use]
pub fn needed(domains: &BTreeMap<String, Keyed<Enrolment>>) -> Needed {
    let mut needed = Needed::new();
    for (domain, enrolled) in domains {
        for need in enrolled.value.needs.iter().filter(|need| need.kind == "file") {
            needed.entry(need.name.clone()).or_default().insert(domain.clone());
        }
    }
    needed
}

/// Whether this host has ever written its list of boot files.
#[must_use]
pub fn is_noted() -> bool {
    folder().join(TABLE).exists()
}

/// Builds a table with one line per boot file: path, packages and domains. A deleted file keeps its former packages.
///
/// # Errors
/// dpkg-query fails.
pub fn table(needed: &Needed) -> anyhow::Result<String> {
    let sources: Vec<_> = needed.keys().map(|file| sources(Path::new(file))).collect();
    let all_sources: BTreeSet<_> = sources.iter().flatten().collect();
    let owned = search(&all_sources)?;
    let former = fs::read_to_string(folder().join(TABLE)).unwrap_or_default();

    let mut table = String::new();
    for ((file, domains), sources) in needed.iter().zip(&sources) {
        let mut packages: BTreeSet<_> = owners(&owned, sources).collect();
        if !Path::new(file).exists() {
            packages.extend(former.lines().filter(|line| line.split('\t').next() == Some(file)).flat_map(packages_in));
        }
        let domains: Vec<_> = domains.iter().map(String::as_str).collect();
        let packages: Vec<_> = packages.into_iter().collect();
        writeln!(table, "{}", record([file, &packages.join(","), &domains.join(",")]))?;
    }
    Ok(table)
}

/// Writes `apt.conf` and `boot-files`, unless they have this content already.
///
/// # Errors
/// A file cannot be written.
pub fn protect(table: &str) -> anyhow::Result<()> {
    let mut apt = String::from("// Enrolled domains boot from these packages: see xen-domctl boot-files.\n");
    for package in table.lines().flat_map(packages_in).collect::<BTreeSet<_>>() {
        writeln!(apt, "APT::NeverAutoRemove:: \"^{}$\";", package.replace('.', "[.]").replace('+', "[+]"))?;
    }

    for (name, text) in [(APT_CONF, &*apt), (TABLE, table)] {
        let path = folder().join(name);
        if !fs::read_to_string(&path).is_ok_and(|former| former == text) {
            let named = || path.display().to_string();
            fs::create_dir_all(folder()).with_context(named)?;
            replace(&path, 0o644, |file| file.write_all(text.as_bytes())).with_context(named)?;
        }
    }
    Ok(())
}

/// The packages in a line of [`table`].
fn packages_in(line: &str) -> impl Iterator<Item = &str> {
    line.split('\t').nth(1).unwrap_or_default().split(',').filter(|name| is_package(name))
}

/// Whether `name` is a valid package name. Any other text in apt's configuration could keep apt from running.
fn is_package(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|c| c.is_ascii_alphanumeric() || b"+-.".contains(&c))
}

/// The paths to look up in dpkg's database to find the packages that `file` depends on.
fn sources(file: &Path) -> BTreeSet<String> {
    let mut sources = BTreeSet::new();
    for path in [Some(file.to_owned()), fs::canonicalize(file).ok()].iter().flatten().filter_map(|path| path.to_str()) {
        // A ramdisk belongs to no package, but is deleted together with its kernel. So look up the kernel too.
        for path in [path, &path.replace("/initrd.img-", "/vmlinuz-")] {
            sources.insert(path.to_owned());
            // /lib is a link to /usr/lib, and packages use both names.
            sources.extend(path.strip_prefix("/usr/").map(|rest| format!("/{rest}")));
        }
    }
    sources
}

/// The output of `dpkg-query --search` for these paths. It is empty on a host without dpkg.
fn search(paths: &BTreeSet<&String>) -> anyhow::Result<String> {
    if paths.is_empty() {
        return Ok(String::new());
    }
    let mut command = Command::new("dpkg-query");
    command.arg("--search").args(paths).env("LC_ALL", "C").stderr(Stdio::null());
    match child::output(&mut command, MAX_OUTPUT, DPKG_TIMEOUT) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        // Exit status 1 only means that some path belongs to no package.
        Ok(Some((status, output))) if matches!(status.code(), Some(0 | 1)) => {
            Ok(String::from_utf8_lossy(&output).into())
        }
        Ok(Some((status, _))) => bail!("cannot find the kernels' packages with dpkg-query --search: {status}"),
        Ok(None) => {
            bail!(
                "cannot find the kernels' packages with dpkg-query --search: not done after {} s",
                DPKG_TIMEOUT.as_secs()
            )
        }
        Err(error) => Err(error).context("cannot run dpkg-query"),
    }
}

/// The packages that own one of `paths`. `owned` is dpkg-query's output, with lines such as `one, other:amd64: /path`.
fn owners<'a>(owned: &'a str, paths: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
    let lines = owned.lines().filter_map(|line| line.split_once(": ")).filter(|(_, path)| paths.contains(*path));
    let names = lines.flat_map(|(packages, _)| packages.split(", ")).filter_map(|package| package.split(':').next());
    names.filter(|name| is_package(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_depends_on_the_packages_of_its_other_names() {
        let owned =
            "diversion by other from: /lib/x/vmlinuz-1\nlibstdc++, linux-1:amd64: /lib/x/vmlinuz-1\nx: /lib/x\n";
        let of = |file: &str| owners(owned, &sources(Path::new(file))).map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(of("/usr/lib/x/initrd.img-1"), ["libstdc++", "linux-1"]);
        assert_eq!(of("/lib/x/vmlinuz-2"), [""; 0]);
    }
}
