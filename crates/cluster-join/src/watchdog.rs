//! The watchdog device. Opening it arms it, and each write feeds it. A `V` written before it is closed disarms it
//! (kernel `Documentation/watchdog/watchdog-api.rst`).
//!
//! A separate thread feeds the device four times per timeout. The engine sets a deadline for the feeding. After the
//! deadline the thread stops feeding, and closes the device without a `V`, so that it stays armed.
//!
//! So a slow disk or a long turn of the main loop does not reset a host that has a lease. And if the main loop hangs,
//! the host is reset soon after its lease has ended. Tests use a FIFO instead of the device.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster_conf::bound::DECIDE_TIME;
use cluster_engine::ms;
use nines_sys::watchdog as device;
use nix::libc::O_NONBLOCK;

use crate::clock::Clock;

/// After its last permitted feeding time, the thread has this many milliseconds to close the device. Later it leaves
/// the device open, because closing counts as feeding and would delay the reset.
const CLOSE_TIMEOUT_MS: u64 = 250;

/// An armed watchdog. If it is dropped without [`Guard::disarm`], the device stays armed, as it does when the process
/// dies.
#[derive(Debug)]
pub struct Guard {
    shared: Arc<Shared>,
    clock: Clock,
    thread: JoinHandle<io::Result<()>>,
}

#[derive(Debug)]
struct Shared {
    orders: Mutex<Orders>,
    changed: Condvar,
}

/// What the main loop tells the thread that feeds the device.
#[derive(Debug, Clone, Copy)]
struct Orders {
    /// Feed the device until the daemon's clock shows this time.
    until_ms: u64,
    /// Set when the thread has to end.
    end: Option<End>,
}

/// What the thread does with the device before it ends. Each has a method of [`Guard`] that explains it.
#[derive(Debug, Clone, Copy)]
enum End {
    Disarm,
    Fire,
    HandOver,
}

impl Shared {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Access to the timeouts of a watchdog driver, in seconds. `set` requests a timeout, and returns the timeout that the
/// driver reports.
trait Driver {
    fn set(&self, seconds: i32) -> io::Result<i32>;
    fn timeout(&self) -> io::Result<i32>;
    fn pretimeout(&self) -> io::Result<i32>;
}

impl Driver for File {
    fn set(&self, seconds: i32) -> io::Result<i32> {
        device::set_timeout(self, seconds)
    }

    fn timeout(&self) -> io::Result<i32> {
        device::timeout(self)
    }

    fn pretimeout(&self) -> io::Result<i32> {
        device::pretimeout(self)
    }
}

/// Sets the timeout, and returns how long the device may go without being fed. That can be shorter than `wanted`, but
/// never longer: the other nodes count this host as reset when its watchdog has not been fed for `wanted` seconds.
fn negotiate_timeout(driver: &impl Driver, wanted: i32) -> anyhow::Result<i32> {
    // Some drivers only echo the requested timeout. So the real timeout is read back as well.
    let set = |seconds| match (driver.set(seconds), driver.timeout()) {
        (_, Ok(timeout)) if timeout > 0 => Ok(timeout),
        (Ok(timeout), _) if timeout > 0 => Ok(timeout),
        _ => Err(anyhow::anyhow!("its driver can neither set nor report the timeout: use another driver")),
    };
    let mut asked = wanted;
    let mut timeout = set(wanted)?;
    // Some drivers support only certain timeouts, and use the next longer one.
    while timeout > wanted && asked > 1 {
        asked -= (asked / 8).max(1);
        timeout = set(asked)?;
    }
    ensure!(
        timeout <= wanted,
        "this watchdog resets the host after {timeout} seconds, not {wanted}: set timeout=\"{timeout}\" in cluster.conf"
    );
    // With a pretimeout, the kernel panics that many seconds before the reset.
    let early = driver.pretimeout().unwrap_or(0);
    Ok(if (1..timeout).contains(&early) { timeout - early } else { timeout })
}

#[derive(Debug, Clone, Copy)]
struct Timeouts {
    /// How long the device may go without being fed.
    usual: Duration,
    /// The shortest timeout that the watchdog's driver accepts, if that is known.
    shortest: Option<Duration>,
}

impl Timeouts {
    /// Whether opening the device brings the reset forward. That feeds it, so it must be known before.
    fn is_worth_opening(self, closed_for_ms: u64) -> bool {
        self.shortest.is_some_and(|shortest| closed_for_ms + ms(shortest) < ms(self.usual))
    }
}

/// Checks that the device can do what the cluster relies on, and sets its timeout. A file that is not a watchdog, such as
/// the FIFO of a test, is not checked.
fn prepare(file: &File, path: &Path, timeout: Duration) -> anyhow::Result<Timeouts> {
    let Some(options) = device::options(file)? else { return Ok(Timeouts { usual: timeout, shortest: None }) };
    ensure!(
        options & device::MAGIC_CLOSE != 0,
        "the driver disarms this watchdog when cluster-join is killed (no magic close): use another driver"
    );
    let real_timeout = negotiate_timeout(file, i32::try_from(timeout.as_secs())?)?;
    let shortest = if options & device::SETS_TIMEOUT == 0 { None } else { device::shortest_timeout(path) };
    Ok(Timeouts {
        usual: Duration::from_secs(u64::try_from(real_timeout)?),
        shortest: shortest.map(Duration::from_secs),
    })
}

impl Guard {
    /// Opens the device, and feeds it until `clock` shows `until_ms`.
    ///
    /// # Errors
    /// The device does not exist, is in use, or lacks a required feature. It is then disarmed again, unless the other
    /// nodes rely on it since an earlier run.
    pub fn arm(
        path: &Path,
        timeout: Duration,
        clock: Clock,
        until_ms: u64,
        realtime: bool,
        is_relied_on: bool,
    ) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        // Check for `nowayout` first, because opening the device arms the watchdog.
        ensure!(
            !device::cannot_be_stopped(path),
            "{name}: this watchdog cannot be disarmed, so it would reset this host even without locks: load its module \
             with nowayout=0"
        );
        let file = open(path).with_context(|| name.clone())?;
        let timeouts = match prepare(&file, path, timeout) {
            Ok(timeouts) => timeouts,
            Err(error) if is_relied_on => return Err(error.context(name)),
            Err(error) => {
                close(file).with_context(|| name.clone())?;
                return Err(error.context(name));
            }
        };

        if timeouts.usual < timeout {
            let real_timeout = timeouts.usual.as_secs();
            let timeout = timeout.as_secs();
            nines_cli::log(format_args!(
                "{name}: resets the host after {real_timeout} s, and not after {timeout} s as in cluster.conf: a restart of \
                 cluster-join must take less time"
            ));
        }

        let shared = Arc::new(Shared { orders: Mutex::new(Orders { until_ms, end: None }), changed: Condvar::new() });
        let orders = Arc::clone(&shared);
        let path = PathBuf::from(path);
        let thread = thread::Builder::new()
            .name("watchdog".into())
            .spawn(move || {
                if realtime && let Err(error) = nines_sys::proc::run_realtime() {
                    nines_cli::log(format_args!("the watchdog is fed without real-time scheduling: {error}"));
                }
                feed(file, &path, timeouts, || clock.ms(), &orders)
            })
            .context("cannot start the thread that feeds the watchdog")?;
        Ok(Self { shared, clock, thread })
    }

    /// Lets the thread feed the device until `until_ms`.
    pub fn feed_until(&self, until_ms: u64) {
        let mut orders = self.shared.orders();
        let is_urgent = self.clock.ms() >= orders.until_ms || until_ms < orders.until_ms;
        orders.until_ms = until_ms;
        if is_urgent {
            // The device may be about to reset this host, or may have to be closed before the thread's next regular time.
            self.shared.changed.notify_all();
        }
    }

    /// Has the device reset this host as soon as its driver allows, mostly within a second.
    pub fn fire(self) {
        // After any failure the device is not fed any more either.
        let _ = self.end(End::Fire);
    }

    /// Leaves the device armed, with all the time for which it might still have been fed. A busy host can need more than
    /// the usual timeout to start the next daemon, which sets that timeout again.
    pub fn hand_over(self) {
        let _ = self.end(End::HandOver);
    }

    fn end(self, end: End) -> thread::Result<io::Result<()>> {
        self.shared.orders().end = Some(end);
        self.shared.changed.notify_all();
        self.thread.join()
    }

    /// Disarms the device, and closes it.
    ///
    /// # Errors
    /// Writing the `V` fails. The watchdog stays armed, and will reset this host.
    pub fn disarm(self) -> anyhow::Result<()> {
        match self.end(End::Disarm) {
            Ok(result) => result.context("cannot write to the watchdog device"),
            Err(_) => anyhow::bail!("the thread that feeds the watchdog has died"),
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    // With `O_NONBLOCK`, opening a FIFO that has no reader fails instead of blocking.
    OpenOptions::new().write(true).custom_flags(O_NONBLOCK).open(path)
}

/// Sets the shortest timeout that the driver takes.
fn shorten(driver: &impl Driver) {
    for seconds in 1..driver.timeout().unwrap_or(2) {
        if driver.set(seconds).is_ok() {
            return;
        }
    }
}

/// Raises the timeout to at most `left_ms`, the time for which the device might still have been fed. The reset then
/// still comes a whole timeout before the other nodes count on it.
fn lengthen(driver: &impl Driver, left_ms: u64) {
    let Ok(usual) = driver.timeout() else { return };
    let Ok(longer) = i32::try_from(left_ms / 1000) else { return };
    if longer <= usual {
        return;
    }
    let agreed = negotiate_timeout(driver, longer);
    if !agreed.is_ok_and(|agreed| agreed >= usual) {
        let _ = driver.set(usual);
    }
}

fn close(mut file: File) -> io::Result<()> {
    file.write_all(b"V")
}

/// Feeds the device once. Opens it first if it was closed.
fn feed_once(file: &mut Option<File>, path: &Path) -> io::Result<()> {
    let device = match file {
        Some(device) => device,
        None => file.insert(open(path)?),
    };
    device.write_all(&[0])
}

/// The loop of the thread: feeds the device four times in each timeout, as long as the orders allow.
fn feed(file: File, path: &Path, timeouts: Timeouts, now_ms: impl Fn() -> u64, shared: &Shared) -> io::Result<()> {
    let period = timeouts.usual / 4;
    let mut file = Some(file);
    let mut closed_at = 0;
    let mut was_fed = true;
    let mut orders = shared.orders();
    loop {
        let now = now_ms();
        let until = orders.until_ms;
        if let Some(end) = orders.end {
            match (end, file) {
                (End::Disarm, Some(file)) => close(file)?,
                (End::Disarm, None) => close(open(path)?)?,
                (End::Fire, Some(file)) => shorten(&file),
                (End::HandOver, Some(file)) => lengthen(&file, until.saturating_sub(now)),
                (End::Fire, None) if timeouts.is_worth_opening(now.saturating_sub(closed_at)) => {
                    let mut reopened = open(path)?;
                    shorten(&reopened);
                    // The short timeout counts from here.
                    reopened.write_all(&[0])?;
                }
                // Otherwise a closed device stays closed, because opening would feed it.
                (End::Fire | End::HandOver, None) => {}
            }
            return Ok(());
        }
        if now < until {
            // The mutex is released before the write. Otherwise a device that hangs would also stop the main loop.
            drop(orders);
            let fed = feed_once(&mut file, path);
            if let Err(error) = &fed
                && was_fed
            {
                nines_cli::log(format_args!(
                    "{}: this watchdog cannot be fed, and may reset this host: {error}",
                    path.display()
                ));
            }
            was_fed = fed.is_ok();
            orders = shared.orders();
            if now_ms() > orders.until_ms.saturating_add(ms(DECIDE_TIME)) {
                // This thread was held up between the clock and the write. A whole timeout from now would end after
                // the time from which the other nodes count this host as reset.
                if let Some(file) = &file {
                    shorten(file);
                }
                nines_cli::log(format_args!("{}: was fed too late, so it resets this host at once", path.display()));
                return Err(io::Error::other("it was fed too late"));
            }
            if orders.end.is_some() {
                continue;
            }
        } else if file.is_some() && now < until.saturating_add(CLOSE_TIMEOUT_MS) {
            // The kernel counts closing the device as feeding it once more. So it is closed at once. If it were closed
            // only at the end of this process, the reset would come later than the other nodes expect.
            file = None;
            closed_at = now;
        }
        let left = Duration::from_millis(until.saturating_sub(now_ms()).max(1));
        let wait = if now < until { period.min(left) } else { period };
        orders = shared.changed.wait_timeout(orders, wait).unwrap_or_else(PoisonError::into_inner).0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;
    use std::io::Read;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A driver that turns a timeout of `seconds` into `of(seconds)`, or refuses it.
    struct Fake {
        of: fn(i32) -> Option<i32>,
        now: std::cell::Cell<i32>,
        tells: bool,
        early: i32,
    }

    impl Driver for Fake {
        fn set(&self, seconds: i32) -> io::Result<i32> {
            self.now.set((self.of)(seconds).ok_or(io::ErrorKind::InvalidInput)?);
            Ok(if self.tells { seconds } else { self.now.get() })
        }

        fn timeout(&self) -> io::Result<i32> {
            if self.tells { Ok(self.now.get()) } else { Err(io::ErrorKind::Unsupported.into()) }
        }

        fn pretimeout(&self) -> io::Result<i32> {
            Ok(self.early)
        }
    }

    #[test]
    fn a_device_is_fed_by_its_own_time_which_is_never_longer_than_the_configured_one() {
        let agreed = |of, now, tells, early| {
            let fake = Fake { of, now: std::cell::Cell::new(now), tells, early };
            negotiate_timeout(&fake, 60).map_err(|error| error.to_string())
        };
        assert_eq!(agreed(Some, 10, true, 0), Ok(60));
        assert_eq!(agreed(Some, 10, false, 0), Ok(60));
        // The longest timeout of this driver is 10 s. It refuses longer ones, or uses 10 s instead.
        assert_eq!(agreed(|seconds| (seconds <= 10).then_some(seconds), 10, true, 0), Ok(10));
        assert_eq!(agreed(|seconds| Some(seconds.min(10)), 30, true, 0), Ok(10));
        // This driver supports only multiples of 16 s, and rounds up.
        assert_eq!(agreed(|seconds| Some((seconds + 15) / 16 * 16), 16, true, 0), Ok(48));
        // The timeout of this driver cannot be set.
        assert_eq!(agreed(|_| None, 30, true, 0), Ok(30));
        let refused = "this watchdog resets the host after 90 seconds, not 60: set timeout=\"90\" in cluster.conf";
        assert_eq!(agreed(|_| None, 90, true, 0), Err(refused.to_owned()));
        assert!(agreed(|_| None, 90, false, 0).unwrap_err().contains("neither set nor report the timeout"));
        // Here the kernel panics 15 s before the reset.
        assert_eq!(agreed(Some, 10, true, 15), Ok(45));
    }

    #[test]
    fn it_fires_after_the_least_time_that_its_driver_takes() {
        let shortened = |of| {
            let fake = Fake { of, now: std::cell::Cell::new(10), tells: true, early: 0 };
            shorten(&fake);
            fake.now.get()
        };
        assert_eq!([shortened(Some), shortened(|it| (it >= 3).then_some(it)), shortened(|_| None)], [1, 3, 10]);
    }

    #[test]
    fn a_restart_gets_the_rest_of_the_feeding_time_and_never_more() {
        let lengthened = |of, left_ms| {
            let fake = Fake { of, now: std::cell::Cell::new(8), tells: true, early: 0 };
            lengthen(&fake, left_ms);
            fake.now.get()
        };
        assert_eq!([27_900, 5000, 0].map(|left_ms| lengthened(Some, left_ms)), [27, 8, 8]);
        assert_eq!([lengthened(|it| Some((it + 7) / 8 * 8), 27_900), lengthened(|_| None, 27_900)], [24, 8]);
    }

    fn fifo() -> (tempfile::TempDir, PathBuf, File) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("watchdog");
        mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR).unwrap();
        let reader = OpenOptions::new().read(true).custom_flags(O_NONBLOCK).open(&path).unwrap();
        (directory, path, reader)
    }

    fn read(reader: &mut File) -> Vec<u8> {
        let mut bytes = [0; 64];
        reader.read(&mut bytes).map_or_else(|_| Vec::new(), |length| bytes[..length].to_vec())
    }

    #[test]
    fn it_is_fed_while_it_may_be_and_closed_with_a_v() {
        let (_directory, path, mut reader) = fifo();
        let clock = Clock::start();
        let guard = Guard::arm(&path, Duration::from_millis(40), clock, u64::MAX, false, false).unwrap();
        let mut fed = 0;
        while fed < 3 {
            fed += read(&mut reader).iter().filter(|byte| **byte == 0).count();
            thread::yield_now();
        }
        guard.disarm().unwrap();
        assert_eq!(read(&mut reader).last(), Some(&b'V'));
    }

    #[test]
    fn it_starves_when_the_time_is_over() {
        let (_directory, path, mut reader) = fifo();
        let clock = Clock::start();
        // The time to feed the device is over before the thread starts.
        let guard = Guard::arm(&path, Duration::from_millis(4), clock, 0, false, false).unwrap();
        guard.feed_until(0);
        let until = std::time::Instant::now() + Duration::from_millis(50);
        while std::time::Instant::now() < until {
            assert_eq!(read(&mut reader), b"");
            thread::yield_now();
        }
        guard.feed_until(u64::MAX);
        while read(&mut reader).is_empty() {
            thread::yield_now();
        }
        guard.disarm().unwrap();
    }

    #[test]
    fn it_is_let_go_when_the_time_is_over_and_taken_again() {
        let (_directory, path, mut reader) = fifo();
        let clock = Clock::start();
        let guard = Guard::arm(&path, Duration::from_secs(60), clock, clock.ms() + 30, false, false).unwrap();
        // The reader finds the end of the file when nobody has the FIFO open for writing.
        let mut byte = [0];
        while !matches!(reader.read(&mut byte), Ok(0)) || clock.ms() < 30 {
            thread::yield_now();
        }
        guard.feed_until(u64::MAX);
        while read(&mut reader).is_empty() {
            thread::yield_now();
        }
        guard.feed_until(0);
        guard.disarm().unwrap();
        assert_eq!(read(&mut reader).last(), Some(&b'V'));
    }

    const TEN_SECONDS: Timeouts = Timeouts { usual: Duration::from_secs(10), shortest: Some(Duration::from_secs(1)) };

    /// Whether a device that has been closed for so long is opened again when it is fired.
    fn is_opened_to_fire(timeouts: Timeouts, closed_for_ms: u64) -> bool {
        const UNTIL_MS: u64 = 60_000;
        let (_directory, path, mut reader) = fifo();
        let device = open(&path).unwrap();
        let shared = Shared { orders: Mutex::new(Orders { until_ms: UNTIL_MS, end: None }), changed: Condvar::new() };
        let time = AtomicU64::new(UNTIL_MS);

        thread::scope(|scope| {
            let feeder = scope.spawn(|| feed(device, &path, timeouts, || time.load(Ordering::SeqCst), &shared));
            while !matches!(reader.read(&mut [0]), Ok(0)) {
                thread::yield_now();
            }
            time.store(UNTIL_MS + closed_for_ms, Ordering::SeqCst);
            shared.orders().end = Some(End::Fire);
            shared.changed.notify_all();
            feeder.join().unwrap().unwrap();
        });
        !read(&mut reader).is_empty()
    }

    #[test]
    fn a_closed_device_is_fired_only_if_that_resets_the_host_sooner() {
        assert!(is_opened_to_fire(TEN_SECONDS, 4000));
        assert!(!is_opened_to_fire(TEN_SECONDS, 9000));
        assert!(!is_opened_to_fire(Timeouts { shortest: None, ..TEN_SECONDS }, 4000));
    }

    /// Lets one feeding begin in time, and end `late_ms` after the deadline. Then disarms the device. Returns the
    /// thread's result, and what the device has got after that feeding.
    fn disarm_after_a_late_feeding(late_ms: u64) -> (Result<(), String>, Vec<u8>) {
        const UNTIL_MS: u64 = 500;
        let (mut reader, writer) = io::pipe().unwrap();
        let device = File::from(std::os::fd::OwnedFd::from(writer));
        let shared = Shared { orders: Mutex::new(Orders { until_ms: UNTIL_MS, end: None }), changed: Condvar::new() };
        let next_reading = std::cell::Cell::new(0);
        let now_ms = move || next_reading.replace(UNTIL_MS + late_ms);

        let result = thread::scope(|scope| {
            let feeder = scope.spawn(|| feed(device, Path::new("pipe"), TEN_SECONDS, now_ms, &shared));
            reader.read_exact(&mut [0]).unwrap();
            shared.orders().end = Some(End::Disarm);
            shared.changed.notify_all();
            feeder.join().unwrap()
        });

        let mut rest = Vec::new();
        reader.read_to_end(&mut rest).unwrap();
        (result.map_err(|error| error.to_string()), rest)
    }

    #[test]
    fn a_feeding_that_was_held_up_beyond_the_margin_is_the_last() {
        assert_eq!(disarm_after_a_late_feeding(ms(DECIDE_TIME)), (Ok(()), b"V".to_vec()));
        assert_eq!(disarm_after_a_late_feeding(ms(DECIDE_TIME) + 1), (Err("it was fed too late".into()), Vec::new()));
    }

    #[test]
    fn what_is_not_there_or_not_read_cannot_be_armed() {
        let (_directory, path, reader) = fifo();
        let missing = Guard::arm(&path.with_extension("no"), Duration::from_secs(5), Clock::start(), 0, false, false);
        assert!(format!("{:#}", missing.unwrap_err()).contains("No such file"));
        drop(reader);
        let unread = Guard::arm(&path, Duration::from_secs(5), Clock::start(), 0, false, false);
        assert!(format!("{:#}", unread.unwrap_err()).contains("No such device or address"));
    }
}
