//! Warns of Debian's boot script `xendomains`. The script saves a host's domains at shutdown. At boot it starts them
//! and the domains in /etc/xen/auto, although they may run elsewhere by then.

use std::fs;
use std::path::Path;

use nines_cli::log;

/// Logs a warning if the script is switched on, as it is after the installation of Xen.
pub fn warn() {
    if is_on(Path::new("/etc")) {
        log(format_args!(
            "xendomains is switched on: when this host boots, it starts domains without asking the cluster, also those \
             that run elsewhere; switch it off with `update-rc.d xendomains disable'"
        ));
    }
}

/// Whether some runlevel starts the script. systemd uses the same links.
fn is_on(etc: &Path) -> bool {
    let runlevels = ["rc2.d", "rc3.d", "rc4.d", "rc5.d"].iter().filter_map(|level| fs::read_dir(etc.join(level)).ok());
    let mut links = runlevels.flatten().flatten().map(|entry| entry.file_name());
    links.any(|link| link.to_str().is_some_and(|name| name.starts_with('S') && name.ends_with("xendomains")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_is_on_when_a_runlevel_starts_it() {
        let etc = tempfile::tempdir().unwrap();
        assert!(!is_on(etc.path()));
        fs::create_dir(etc.path().join("rc3.d")).unwrap();
        for (link, on) in [("K01xendomains", false), ("S01xen", false), ("S02xendomains", true)] {
            fs::write(etc.path().join("rc3.d").join(link), "").unwrap();
            assert_eq!(is_on(etc.path()), on, "{link}");
        }
    }
}
