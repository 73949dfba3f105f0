//! `--watch`: refreshes the view as soon as the audit log has a new record. It also refreshes at regular intervals,
//! because some changes, such as a broken link, are not in the log.

use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::{Exit, age, aligned, clean, wait_readable};
use nines_proto::ctl::{AuditRecord, Client, ClientError, Request, Value, utc};
use nix::sys::signal::{SigSet, Signal, raise};
use nix::sys::signalfd::SignalFd;

use super::changes::{self, Facts};
use super::picture::Picture;
use super::terminal::Terminal;
use super::view::{self, View};

/// The shortest pause between two refreshes.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How long the daemon may take for an answer that does not wait for an event.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How many records of the audit log are shown below the overview.
const RECORDS_SHOWN: usize = 5;
/// Signals that end the program. Before that, the terminal has to be restored.
const FATAL_SIGNALS: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// Watches until a signal or the key `q` ends the program.
///
/// # Errors
/// Standard output cannot be written, or the first query of the daemon fails.
pub fn run(socket: Option<&Path>, view: &View, every: Duration, json: bool) -> anyhow::Result<Exit> {
    let mut daemon = Daemon { socket: socket.map(Path::to_path_buf), client: None, log: None, recent: Vec::new() };
    // An error in the first query ends the program, so that the user notices a wrong socket path at once.
    let first = daemon.refresh(view)?;
    if json || !io::stdout().is_terminal() {
        lines(&mut daemon, view, every, json, first)
    } else {
        screen(&mut daemon, view, every, first)
    }
}

/// The connections to the daemon, which may end and start again in the meantime.
#[derive(Debug)]
struct Daemon {
    socket: Option<PathBuf>,
    client: Option<Client>,
    log: Option<LogWatch>,
    /// The last records of the audit log, the oldest first.
    recent: Vec<AuditRecord>,
}

/// A second connection, which waits for the next record of the audit log.
#[derive(Debug)]
struct LogWatch {
    client: Client,
    /// The id of the waiting call.
    id: u64,
    /// The number of the last known record.
    after: u64,
}

impl Daemon {
    fn refresh(&mut self, view: &View) -> anyhow::Result<Picture> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                self.log = None;
                let client = Client::connect(self.socket.as_deref())?;
                self.watch_log();
                client
            }
        };
        let now = nines_cli::now();
        let mut picture = view::take(view, &mut client, now)?;
        if matches!(view, View::Screen { .. }) {
            picture.text += &timeline(&self.recent, now);
        }
        self.client = Some(client);
        Ok(picture)
    }

    /// Finds the end of the log, and starts to wait for the next record.
    fn watch_log(&mut self) {
        let Ok(mut client) = Client::connect(self.socket.as_deref()) else { return };
        let mut after = 0;
        self.recent.clear();
        while let Ok(records) = client.log(after, false, Some(REPLY_TIMEOUT)) {
            match records.last() {
                Some(last) if last.number > after => {
                    after = last.number;
                    self.remember(records);
                }
                _ => {
                    self.log = ask(client, after);
                    return;
                }
            }
        }
    }

    /// Receives the new records, and starts to wait for the next one.
    fn read_log(&mut self) {
        let Some(LogWatch { mut client, id, after }) = self.log.take() else { return };
        match client.wait_for(id, Some(REPLY_TIMEOUT)) {
            Ok(Value::Log(records)) => {
                self.log = ask(client, records.last().map_or(after, |last| last.number.max(after)));
                self.remember(records);
            }
            // If the daemon has ended, the next refresh detects that. If the daemon refuses to show its log, changes
            // are found only by the regular refreshes.
            Ok(_) | Err(ClientError::Refused(_) | ClientError::Broken { .. } | ClientError::Connect { .. }) => {}
            Err(ClientError::Slow { .. }) => self.log = Some(LogWatch { client, id, after }),
        }
    }

    fn remember(&mut self, records: Vec<AuditRecord>) {
        self.recent.extend(records);
        self.recent.drain(..self.recent.len().saturating_sub(RECORDS_SHOWN));
    }
}

/// A table of the latest records of the audit log, the newest first.
fn timeline(records: &[AuditRecord], now: u64) -> String {
    let mut rows = vec![["  ago", "what", "about", "why"].map(str::to_owned).to_vec()];
    for AuditRecord { time, kind, subject, why, .. } in records.iter().rev() {
        rows.push(vec![format!("  {}", age(now, *time)), clean(kind).into(), clean(subject).into(), clean(why).into()]);
    }
    if records.is_empty() { String::new() } else { format!("\n{}", aligned(&rows, &[0, 1, 2, 3])) }
}

fn ask(mut client: Client, after: u64) -> Option<LogWatch> {
    let id = client.ask(Request::Log { after, wait: true }).ok()?;
    Some(LogWatch { client, id, after })
}

/// The events that have ended the wait.
#[derive(Debug, Default)]
struct Woken {
    log: bool,
    signals: bool,
    keys: bool,
}

fn wait(
    daemon: &Daemon,
    signals: Option<&SignalFd>,
    keys: Option<&io::StdinLock<'_>>,
    until: Instant,
) -> anyhow::Result<Woken> {
    let fds = [daemon.log.as_ref().map(|log| log.client.as_fd()), signals.map(AsFd::as_fd), keys.map(AsFd::as_fd)];
    let fds: Vec<BorrowedFd<'_>> = fds.into_iter().flatten().collect();
    let mut ready = wait_readable(&fds, Some(until))?.into_iter();
    let mut woken = Woken::default();
    if daemon.log.is_some() {
        woken.log = ready.next() == Some(true);
    }
    if signals.is_some() {
        woken.signals = ready.next() == Some(true);
    }
    if keys.is_some() {
        woken.keys = ready.next() == Some(true);
    }
    Ok(woken)
}

/// Prints a line for each change. With `json`, prints all objects again after each change.
fn lines(daemon: &mut Daemon, view: &View, every: Duration, json: bool, first: Picture) -> anyhow::Result<Exit> {
    let mut before = Picture::default();
    let mut trouble = Facts::new();
    let mut picture = Ok(first);
    loop {
        let refreshed_at = Instant::now();
        if let Ok(picture) = &mut picture {
            changes::ignore_counts(&before, picture);
        }
        let mut out = nines_cli::stdout();
        // If cluster-join does not answer, the last known facts stay. The error is reported as one more fact.
        let new_trouble = match &picture {
            Ok(_) => Facts::new(),
            Err(error) => Facts::from([("cluster-join".to_owned(), format!("{error:#}"))]),
        };
        if json {
            match &picture {
                Ok(picture) if picture.facts != before.facts || new_trouble != trouble => {
                    for line in &picture.json {
                        writeln!(out, "{line}")?;
                    }
                }
                Err(error) if new_trouble != trouble => {
                    writeln!(out, "{}", serde_json::json!({"error": format!("{error:#}")}))?;
                }
                _ => {}
            }
        } else {
            changes::write(&mut out, nines_cli::now(), &trouble, &new_trouble)?;
            if let Ok(picture) = &picture {
                changes::write(&mut out, nines_cli::now(), &before.facts, &picture.facts)?;
            }
        }
        out.flush()?;
        drop(out);
        trouble = new_trouble;
        if let Ok(picture) = picture {
            before = picture;
        }

        let woken = wait(daemon, None, None, refreshed_at + every)?;
        if woken.log {
            daemon.read_log();
            std::thread::sleep(MIN_REFRESH_INTERVAL.saturating_sub(refreshed_at.elapsed()));
        }
        picture = daemon.refresh(view);
    }
}

/// Shows the view on a full screen, until `q` or a signal.
fn screen(daemon: &mut Daemon, view: &View, every: Duration, first: Picture) -> anyhow::Result<Exit> {
    let others = [Signal::SIGWINCH, Signal::SIGTSTP, Signal::SIGCONT];
    let caught: Vec<Signal> = FATAL_SIGNALS.into_iter().chain(others).collect();
    let signals = nines_sys::proc::signal_fd(&caught).context("signalfd")?;
    let terminal = Terminal::new().context("terminal")?;
    let mut keys = terminal.keyboard();
    let mut good = first.good;
    let mut text = first.text;
    let mut seen = nines_cli::now();
    let mut trouble = None::<String>;
    loop {
        let refreshed_at = Instant::now();
        terminal.show(&framed(&text, every, nines_cli::now(), seen, trouble.as_deref())).context("terminal")?;
        let woken = wait(daemon, Some(&signals), keys.as_ref(), refreshed_at + every)?;
        if woken.keys {
            let is_quit = read_quit(keys.as_mut())?;
            if is_quit {
                return Ok(if good { Exit::Ok } else { Exit::No });
            }
        }

        while let Some(signal) = signals.read_signal().context("signalfd")? {
            match i32::try_from(signal.ssi_signo).ok().and_then(|number| Signal::try_from(number).ok()) {
                Some(Signal::SIGTSTP) => {
                    terminal.leave().context("terminal")?;
                    raise(Signal::SIGSTOP).context("stop")?;
                    terminal.enter().context("terminal")?;
                }
                Some(end) if FATAL_SIGNALS.contains(&end) => {
                    drop(keys);
                    drop(terminal);
                    return die(end);
                }
                _ => {}
            }
        }

        if woken.signals && !woken.log {
            // Redraw without a new query: the terminal may have been resized, but the cluster has not changed.
            continue;
        }
        if woken.log {
            daemon.read_log();
            std::thread::sleep(MIN_REFRESH_INTERVAL.saturating_sub(refreshed_at.elapsed()));
        }
        match daemon.refresh(view) {
            Ok(picture) => {
                text = picture.text;
                good = picture.good;
                trouble = None;
                seen = nines_cli::now();
            }
            Err(error) => {
                trouble = Some(format!("{error:#}"));
                good = false;
            }
        }
    }
}

/// The whole screen: a line with the time and the interval, or with the `trouble`, and `text` below it.
fn framed(text: &str, every: Duration, now: u64, seen: u64, trouble: Option<&str>) -> String {
    let head = match trouble {
        None => format!("{}   every {} s, and at once after each decision   q quits", utc(now), every.as_secs_f64()),
        Some(trouble) => format!("{}   {}: seen {} ago   q quits", utc(now), clean(trouble), age(now, seen)),
    };
    format!("{head}\n\n{text}")
}

/// Reads the pressed keys, and returns whether they end the program. The end of the input also ends it.
fn read_quit(keys: Option<&mut io::StdinLock<'_>>) -> anyhow::Result<bool> {
    let Some(keys) = keys else { return Ok(false) };
    let mut typed = [0; 64];
    let length = keys.read(&mut typed).context("keyboard")?;
    Ok(length == 0 || typed[..length].iter().any(|key| matches!(key, b'q' | b'Q' | 0x04)))
}

/// Ends the program by raising `signal` again, so that the parent process sees which signal it was.
fn die(signal: Signal) -> anyhow::Result<Exit> {
    SigSet::from(signal).thread_unblock().context("signal")?;
    raise(signal).context("signal")?;
    Ok(Exit::Code(128 + u8::try_from(signal as i32).unwrap_or_default()))
}
