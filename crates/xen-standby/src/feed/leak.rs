//! Works around a memory leak of `xl remus`: decides when it has to be restarted. That **renews** the twin, because
//! each new `xl remus` begins with a copy of all memory.
//!
//! libxl frees what an operation has allocated only at its end, and Remus is one endless operation. So xl grows by 4 KiB
//! with each checkpoint. It also slows down, because each allocation searches the list of all (`libxl__ptr_add`).

use std::fs::File;

use xen_host::monitor;

/// The size of the log at which it is emptied, in bytes.
const MAX_LOG_BYTES: u64 = 1 << 20;
/// The size of xl at which its twin is renewed, in MiB.
const RENEWAL_MIB: u64 = 32;
/// While the cluster has no majority, a renewal stops the guest's output. So it is put off until xl has this size.
const FORCED_RENEWAL_MIB: u64 = 128;

/// The error that asks for a renewal. It has xl's size in MiB.
#[derive(Debug, thiserror::Error)]
#[error("xl remus has grown to {0} MiB")]
pub struct Leaked(u64);

/// Fails if xl has grown so much that the twin must be renewed. `status` is the text of xl's `/proc/PID/status`.
pub fn check(status: &str, has_majority: impl FnOnce() -> bool) -> Result<(), Leaked> {
    let mut kib: u64 = 0;
    for line in status.lines() {
        if let Some(("RssAnon" | "VmSwap", size)) = line.split_once(':') {
            kib += size.trim_end_matches("kB").trim().parse::<u64>().unwrap_or(0);
        }
    }
    let mib = kib >> 10;
    if mib < RENEWAL_MIB {
        return Ok(());
    }
    if mib >= FORCED_RENEWAL_MIB || has_majority() { Err(Leaked(mib)) } else { Ok(()) }
}

/// Empties the log of xl's monitor if it is long. That gets three lines for each checkpoint, and nothing rotates it.
pub fn cut_log(name: &str) {
    // Errors are ignored, because a long log is no reason to go without a twin.
    let Ok(Some(path)) = monitor::log_of(name) else { return };
    let Ok(file) = File::options().write(true).open(path) else { return };
    if file.metadata().is_ok_and(|it| it.len() > MAX_LOG_BYTES) {
        let _ = file.set_len(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_waits_for_a_majority_until_the_hard_limit() {
        let renews = |mib: u64, has_majority| {
            let status = format!("RssAnon:\t{:8} kB\nRssFile:\t    3576 kB\nVmSwap:\t    1024 kB\n", (mib - 1) << 10);
            check(&status, || has_majority).is_err()
        };
        assert_eq!([31, 32].map(|mib| renews(mib, true)), [false, true]);
        assert_eq!([32, 127, 128].map(|mib| renews(mib, false)), [false, false, true]);
        assert!(check("", || true).is_ok());
    }
}
