//! Reads the settings of backups from /etc/default/domu-backup and from the environment. The file is in the shell's
//! syntax, so a shell runs it, and its variables are taken. They name restic's repository and password, and have our
//! own rules, such as when to back up and what to keep.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use jiff::civil::Time;
use jiff::{ToSpan, Zoned};
use nines_cli::{clean, decode};
use nines_sys::child::Running;

use crate::keep::{self, Keep};

pub const FILE: &str = "/etc/default/domu-backup";
/// The variables that are ours, and not restic's.
const RULES: [&str; 9] = ["AT", "HOOK", "KEEP", "LEAVE_OUT", "RATE", "SKIP", "SNAPSHOT_SIZE", "STALL", "UNTIL"];
/// restic's variables that may have a relative path.
const PATHS: [&str; 5] = ["REPOSITORY", "REPOSITORY_FILE", "PASSWORD_FILE", "CACHE_DIR", "CACERT"];
const COMMAND: &str = "RESTIC_PASSWORD_COMMAND";

const SHELL_TIMEOUT: Duration = Duration::from_secs(120);

type Variables = BTreeMap<OsString, OsString>;

/// The variables of the file and of the environment.
#[derive(Default)]
pub struct Settings {
    variables: Variables,
    /// A variable in the file whose name looks like a misspelt KEEP. The default of KEEP is not applied then.
    misspelt_keep: Option<String>,
    has_file: bool,
}

/// Leaves the secrets out.
impl std::fmt::Debug for Settings {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_set().entries(self.variables.keys()).finish()
    }
}

impl Settings {
    #[must_use]
    pub fn of_environment() -> Self {
        Self { variables: std::env::vars_os().collect(), ..Self::default() }
    }

    /// Reads the file with `$DOMAIN` set. If the environment names a repository, the file adds only the rules that
    /// it lacks, and the domain's own.
    ///
    /// # Errors
    /// The file exists, and cannot be read or has a mistake.
    pub fn read(domain: &str) -> anyhow::Result<Self> {
        let mut settings = Self::of_environment();
        let text = match std::fs::read(FILE) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(settings),
            read => decode(&read.context(FILE)?).replace("\r\n", "\n").replace('\r', "\n"),
        };

        let mut set = evaluate(&text, domain).context(FILE)?;
        let mut assigned =
            set.keys().filter_map(|name| name.to_str()).filter(|name| text.contains(&format!("{name}=")));
        settings.misspelt_keep = assigned.find(|name| *name != "KEEP" && resembles_keep(name)).map(String::from);
        if settings.has_repository() {
            // The environment may be this very file, exported without a domain.
            let common = evaluate(&text, "").context(FILE)?;
            set.retain(|name, _| RULES.iter().any(|rule| name == *rule));
            set.retain(|name, value| !settings.variables.contains_key(name) || common.get(name) != Some(value));
        }
        settings.variables.extend(set);
        Ok(Self { has_file: true, ..settings })
    }

    /// The value of a variable. `None`: it is unset or empty.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        let value = self.variables.get(OsStr::new(name))?.to_string_lossy();
        if value.is_empty() { None } else { Some(value.into_owned()) }
    }

    #[must_use]
    pub fn has_repository(&self) -> bool {
        self.get("RESTIC_REPOSITORY").or_else(|| self.get("RESTIC_REPOSITORY_FILE")).is_some()
    }

    /// Whether the administrator has tried to set backups up, however wrongly.
    #[must_use]
    pub fn are_meant(&self) -> bool {
        self.has_file || self.has_repository()
    }

    /// All variables, with absolute paths: restic makes a backup from within another folder.
    pub(crate) fn for_restic(&self) -> anyhow::Result<Variables> {
        let mut variables = self.variables.clone();
        for name in PATHS.map(|name| format!("RESTIC_{name}")) {
            let value = self.get(&name).unwrap_or_default();
            let path = value.strip_prefix("local:").unwrap_or(&value);
            if !path.is_empty() && !path.contains(':') {
                variables.insert(name.into(), std::path::absolute(path)?.into());
            }
        }
        // restic splits the command at blanks, and has no way to escape a quote.
        let folder = std::env::current_dir().ok().and_then(|it| it.into_os_string().into_string().ok());
        if let Some(command) = self.get(COMMAND)
            && let Some(folder) = folder
            && !folder.contains(['"', '\'', '\\'])
        {
            variables.insert(COMMAND.into(), format!(r#"env -C "{folder}" {command}"#).into());
        }
        Ok(variables)
    }

    /// Whether `name` is among the words of the variable `list`. A star may end a word.
    #[must_use]
    pub fn lists(&self, list: &str, name: &str) -> bool {
        let matches = |word: &str| word.strip_suffix('*').map_or(word == name, |start| name.starts_with(start));
        self.get(list).unwrap_or_default().split_whitespace().any(matches)
    }

    /// The retention policy.
    ///
    /// # Errors
    /// The setting is invalid or seems misspelt. Nothing may be removed then.
    pub fn keep(&self) -> anyhow::Result<Keep> {
        match (self.variables.get(OsStr::new("KEEP")).map(|value| value.to_string_lossy()), &self.misspelt_keep) {
            (Some(text), _) => Keep::parse(&text).with_context(|| format!("KEEP='{}'", clean(&text))),
            (None, Some(name)) => Err(anyhow!("{FILE}: sets {name}, but not KEEP: is that a typo?")),
            (None, None) => Keep::parse(if self.has_file { keep::DEFAULT } else { "all" }),
        }
    }

    /// The rules that are set, and cannot have a secret as a hook can. KEEP is `all` if nothing would be removed.
    #[must_use]
    pub fn public_rules(&self) -> BTreeMap<&'static str, String> {
        let rules = RULES.into_iter().filter(|rule| *rule != "HOOK");
        let mut rules: BTreeMap<_, _> = rules.filter_map(|rule| Some((rule, self.get(rule)?))).collect();
        rules.insert("KEEP", self.keep().map_or_else(|_| "all".into(), |keep| keep.public()));
        rules
    }

    /// When the last night began, in seconds since 1970.
    ///
    /// # Errors
    /// AT is not in the form HH:MM.
    pub fn night(&self) -> anyhow::Result<u64> {
        last_time(&Zoned::now(), self.parsed("AT", time_of_day)?.unwrap_or(Time::constant(1, 0, 0, 0)))
    }

    /// Whether a nightly backup may begin now.
    ///
    /// # Errors
    /// AT or UNTIL is not in the form HH:MM.
    pub fn is_in_window(&self) -> anyhow::Result<bool> {
        let Some(until) = self.parsed("UNTIL", time_of_day)? else { return Ok(true) };
        Ok(last_time(&Zoned::now(), until)? <= self.night()?)
    }

    /// The size in the variable `name`, in MiB. `None`: it is not set.
    ///
    /// # Errors
    /// The variable is no size.
    pub fn mebibytes(&self, name: &str) -> anyhow::Result<Option<u64>> {
        self.parsed(name, mebibytes)
    }

    pub(crate) fn stall(&self) -> anyhow::Result<Duration> {
        let seconds = |text: &str| text.parse().ok().filter(|seconds| *seconds > 0).ok_or("not a number of seconds");
        Ok(Duration::from_secs(self.parsed("STALL", seconds)?.unwrap_or(1800)))
    }

    fn parsed<T>(&self, name: &str, parse: fn(&str) -> Result<T, &'static str>) -> anyhow::Result<Option<T>> {
        self.get(name).map(|text| parse(&text).map_err(|why| anyhow!("{name}={}: {why}", clean(&text)))).transpose()
    }
}

/// Runs the file's `text` in a shell with `$DOMAIN` set, and returns the shell's variables. The text goes through a
/// pipe, because every user can read command lines.
fn evaluate(text: &str, domain: &str) -> anyhow::Result<Variables> {
    let script = format!("set -aeu; {{ :; {text}\n\n}} >&2 </dev/null; exec /bin/cat /proc/self/environ\n");
    let mut command = Command::new("/bin/sh");
    command.env("DOMAIN", domain).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut shell = Running::start(&mut command, script.into_bytes(), 4 << 20)?;
    let status = shell
        .wait(Instant::now() + SHELL_TIMEOUT)?
        .context("the shell needs more than two minutes to read this file")?;
    ensure!(status.success(), "the shell cannot read this file: {}", shell.last_line());

    let (output, is_cut) = shell.into_output();
    ensure!(
        !output.is_empty() && !is_cut,
        "cannot read the settings: this file calls exit or exec, or sets over 4 MiB of variables"
    );
    let variable = |entry: &[u8]| {
        let (name, value) = entry.split_at(entry.iter().position(|byte| *byte == b'=')?);
        Some((OsStr::from_bytes(name).into(), OsStr::from_bytes(&value[1..]).into()))
    };
    Ok(output.split(|byte| *byte == 0).filter_map(variable).collect())
}

fn resembles_keep(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let has_only_its_letters = name.len() > 2 && name.chars().all(|letter| "KEP".contains(letter));
    name.contains("KEEP") || has_only_its_letters
}

fn time_of_day(text: &str) -> Result<Time, &'static str> {
    Time::strptime("%H:%M", text).map_err(|_| "not a time of day, such as 01:00")
}

/// When the clock has last shown `time`. A time that summer time skips counts as an hour later.
pub(crate) fn last_time(now: &Zoned, time: Time) -> anyhow::Result<u64> {
    let before = |days: i32| now.date().checked_sub(days.days())?.to_datetime(time).to_zoned(now.time_zone().clone());
    let today = before(0)?;
    let last = if today > *now { before(1)? } else { today };
    Ok(last.timestamp().as_second().try_into()?)
}

/// As for lvcreate, a number without a unit is MiB.
///
/// # Errors
/// `text` is no size.
pub fn mebibytes(text: &str) -> Result<u64, &'static str> {
    let text = text.to_ascii_uppercase();
    let units = [("T", 20), ("G", 10), ("M", 0), ("", 0)];
    let size = units.iter().find_map(|(unit, shift)| {
        let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
        (1..10_000_000).contains(&number).then(|| number << shift)
    });
    size.ok_or("not a size, such as 512M, 4G or 1T")
}
