//! Carries out `xen-domctl stop` and `restart` on the guest's host: it runs `xl shutdown`, in a thread because xl may block.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nines_cli::log;
use xen_host::xl::Xl;

/// A guest that boots misses a request, so it is repeated.
const REPEAT_DELAY: Duration = Duration::from_secs(10);
/// xl waits a minute for the guest to acknowledge.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(90);

/// The thread of the last request, by xl's id of the domain.
#[derive(Debug, Default)]
pub struct Shutdowns(BTreeMap<u32, JoinHandle<()>>);

impl Shutdowns {
    /// Asks the guest to shut down, unless a request is under way or has ended less than [`REPEAT_DELAY`] ago.
    pub fn ask(&mut self, name: &str, id: u32) {
        self.0.retain(|_, request| !request.is_finished());
        self.0.entry(id).or_insert_with(|| {
            let name = name.to_owned();
            thread::spawn(move || {
                let asked = Xl::from_env().program.ask(&["shutdown", "-F", &id.to_string()], ACKNOWLEDGE_TIMEOUT);
                if let Err(error) = asked {
                    log(format_args!("{name}: {error:#}; the guest will be asked again to shut down"));
                }
                thread::sleep(REPEAT_DELAY);
            })
        });
    }
}
