//! Asks smartctl(8), if it is installed, which of this host's disks are about to fail.

use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nines_sys::child;

const EVERY: Duration = Duration::from_secs(3600);
/// Timeout for smartctl. It is long because a failing disk may answer slowly.
const LIMIT: Duration = Duration::from_secs(60);
/// The bit of smartctl's exit status for "DISK FAILING".
const FAILING: i32 = 1 << 3;
/// A report lists at most this many disks, because the size of a key is limited.
const MOST: usize = 16;

#[derive(Debug, Default)]
pub struct Smart(Arc<Mutex<Vec<String>>>);

impl Smart {
    pub fn start() -> Self {
        let found = Arc::<Mutex<_>>::default();
        let place = Arc::clone(&found);
        thread::spawn(move || {
            loop {
                let failing = scan();
                *place.lock().unwrap_or_else(PoisonError::into_inner) = failing;
                thread::sleep(EVERY);
            }
        });
        Self(found)
    }

    pub fn failing(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn smartctl(arguments: &[&str]) -> Option<(i32, String)> {
    let mut command = Command::new("smartctl");
    let (status, output) = child::output(command.args(arguments).stderr(Stdio::null()), 1 << 20, LIMIT).ok()??;
    Some((status.code()?, String::from_utf8_lossy(&output).into_owned()))
}

fn scan() -> Vec<String> {
    let (_, disks) = smartctl(&["--scan"]).unwrap_or_default();
    // Each line has the arguments for one disk: `/dev/sda -d scsi # /dev/sda, SCSI device`.
    let failing = |line: &str| {
        let words: Vec<_> = line.split('#').next()?.split_whitespace().collect();
        // Most disks of the type `scsi` are SATA disks, which smartctl finds out only if it is given no type.
        let disk = if words.ends_with(&["-d", "scsi"]) { &words[..words.len() - 2] } else { &words[..] };
        let (status, _) = smartctl(&[&["--health", "--nocheck=standby"], disk].concat())?;
        (status & FAILING != 0).then(|| disk.join(" "))
    };
    disks.lines().filter_map(failing).take(MOST).collect()
}
