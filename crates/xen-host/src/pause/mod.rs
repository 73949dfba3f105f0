//! Measures and limits the time for which a guest stands still at the end of a migration, while xl copies the last of its
//! memory. A guest that writes to its memory too fast is slowed down first. The pause is recorded as an outage.

pub mod reconnect;
mod rounds;
pub mod throttle;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_proto::ctl::{Client, ErrorKind};
use nines_proto::records::keys;
use nines_proto::records::outages::Ledger;

use crate::stream::Reader;
use rounds::{Advice, Rounds};
use throttle::Throttle;

/// Reads the value of `--max-pause`, and returns it in milliseconds.
pub fn parse_limit(seconds: &str) -> Result<u64, &'static str> {
    const OUT_OF_RANGE: &str = "must be a number of seconds from 0.1 to 86400";
    let seconds: f64 = seconds.parse().map_err(|_| OUT_OF_RANGE)?;
    if !(0.1..=86_400.0).contains(&seconds) {
        return Err(OUT_OF_RANGE);
    }
    u64::try_from(Duration::from_secs_f64(seconds).as_millis()).map_err(|_| OUT_OF_RANGE)
}

/// A time in which the guest has stood still.
#[derive(Debug, Clone, Copy)]
pub struct Pause {
    pub length: Duration,
    /// In seconds since 1970.
    ended: u64,
}

impl Pause {
    /// A pause that ends now.
    fn since(began: Instant) -> Self {
        Self { length: began.elapsed(), ended: nines_cli::now() }
    }

    /// Adds the pause to the outages of an enrolled domain, rounded up to whole seconds.
    pub fn book(self, client: &mut Client, name: &str) -> anyhow::Result<()> {
        let key = keys::outages(name);
        let from = self.ended.saturating_sub(self.length.as_secs() + 1);
        while let (_, Some(entry)) = client.current_key(&key)? {
            let ledger: Ledger = serde_json::from_str(&entry.value).with_context(|| key.clone())?;
            // A keeper counts this time already, for example because the guest's probe has failed.
            if ledger.open.is_some_and(|open| open.from <= from) {
                break;
            }
            let ledger = ledger.paused(from, self.ended);
            let value = serde_json::to_string(&ledger)?;
            match client.replace(&key, Some(value), entry.revision) {
                // Another writer was faster, so read the key again.
                Err(error) if error.refusal().is_some_and(|it| it.kind == ErrorKind::Changed) => {}
                result => return result.map(drop).context(key),
            }
        }
        Ok(())
    }
}

/// Watches xl's stream for one migration, or for the first copy to a twin. It slows the guest, or has the copy called off,
/// to keep the pause short.
#[derive(Debug)]
pub struct Pacer {
    reader: Reader,
    rounds: Rounds,
    throttle: Throttle,
    /// The value of `--max-pause`. `None`: there is no limit, or the copy is over.
    limit: Option<Duration>,
    /// The pause has passed its limit.
    is_overdue: bool,
    /// The stream has a format that this version cannot follow.
    is_unreadable: bool,
    pause: Option<Pause>,
}

impl Pacer {
    pub fn new(limit: Option<Duration>, throttle: Throttle) -> Self {
        let rounds = Rounds::new(limit);
        Self {
            reader: Reader::default(),
            rounds,
            throttle,
            limit,
            is_overdue: false,
            is_unreadable: false,
            pause: None,
        }
    }

    /// Looks at the next piece of the stream. An error is the reason to call the migration off.
    pub fn follow(&mut self, mut piece: &[u8]) -> Result<(), String> {
        loop {
            let edge = match self.reader.advance(&mut piece) {
                Ok(Some(edge)) => edge,
                Err(unknown) if self.limit.is_some() => return Err(format!("--max-pause cannot be kept: {unknown}")),
                Err(_) => {
                    self.is_unreadable = true;
                    return Ok(());
                }
                Ok(None) => return Ok(()),
            };
            match self.rounds.step(edge, Instant::now()) {
                Some(Advice::Slow(divisor)) => self.throttle.set(divisor),
                Some(Advice::CallOff) => return Err(self.excess("changes its memory so fast that it would stand")),
                None => {}
            }
        }
    }

    pub fn is_suspended(&self) -> bool {
        self.rounds.suspended().is_some()
    }

    /// Whether xl has suspended the guest, or may do so without further notice.
    pub fn may_be_suspended(&self) -> bool {
        self.is_unreadable || self.rounds.is_ending()
    }

    /// When the pause of the suspended guest reaches its limit.
    pub fn deadline(&self) -> Option<Instant> {
        self.rounds.suspended()?.checked_add(self.limit?)
    }

    /// The reason to call the migration off at the deadline.
    pub fn overdue(&mut self) -> String {
        self.is_overdue = true;
        self.excess("has stood")
    }

    /// Removes the limit, and returns the message that it is exceeded. `stands` is the verb of that message.
    fn excess(&mut self, stands: &str) -> String {
        let limit = self.limit.take().unwrap_or_default().as_secs_f64();
        format!("the guest {stands} still for more than the {limit} s of --max-pause")
    }

    /// The destination has the whole domain, or the migration is called off.
    pub fn end_copy(&mut self) {
        self.limit = None;
        self.throttle.set(1);
    }

    /// The guest runs again, on either host.
    pub fn end_pause(&mut self) {
        self.end_copy();
        if self.pause.is_none() && (self.is_overdue || self.rounds.has_stopped()) {
            self.pause = self.rounds.suspended().map(Pause::since);
        }
    }

    pub fn rounds(&self) -> usize {
        self.rounds.count()
    }

    /// `None`: the guest was not suspended, or xl's stream has an unknown format.
    pub fn pause(&self) -> Option<Pause> {
        self.pause
    }
}
