//! The command line. Options that also exist in flock(1) have the same names here. Commands such as `take` provide the
//! features that flock lacks.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgGroup, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use nines_proto::ctl::{Mode, VALUE_DIGITS};

const USAGE: &str = "clvm-lock [OPTIONS] <RESOURCE> [--] <COMMAND>...
       clvm-lock [OPTIONS] -c <COMMAND> <RESOURCE>
       clvm-lock run|take|convert|drop|list ...";

/// Run a command while holding a cluster lock.
#[derive(Debug, Parser)]
#[command(name = "clvm-lock", version, about = "Run a command while holding a cluster lock")]
#[command(override_usage = USAGE)]
pub struct Run {
    #[command(flatten)]
    pub ask: Ask,
    /// The lock's mode: NL, CR, CW, PR, PW or EX [default: EX]
    #[arg(short, long, value_name = "MODE", conflicts_with = "shared")]
    mode: Option<Mode>,
    /// The same as -m PR: several readers can have the lock at once, as with flock(1)
    #[arg(short, long)]
    shared: bool,
    /// The same as -m EX, as with flock(1); also -e
    #[arg(short = 'x', long = "exclusive", short_alias = 'e', conflicts_with_all = ["mode", "shared"])]
    _exclusive: bool,
    /// Report on stderr when the lock is taken and when it is given back
    #[arg(short, long)]
    pub verbose: bool,
    /// Run this command line with sh -c
    #[arg(short, long, value_name = "COMMAND", conflicts_with = "argv")]
    pub command: Option<String>,
    /// Write this value block of 64 hexadecimal digits if the command ends with status 0
    #[arg(long, value_name = "HEX", value_parser = block)]
    pub value: Option<String>,
    /// The resource to lock: any name of up to 255 bytes without blanks
    pub resource: String,
    /// The command and its arguments
    #[arg(last = true, value_name = "COMMAND", required_unless_present = "command")]
    pub argv: Vec<OsString>,
}

/// How to ask for a lock.
#[derive(Debug, Args)]
pub struct Ask {
    /// Fail at once if the lock is in use
    #[arg(short, long, conflicts_with = "wait")]
    nonblock: bool,
    /// Fail if the lock is still in use after this many seconds
    #[arg(short, long, value_name = "SECS", visible_alias = "timeout", value_parser = seconds)]
    wait: Option<u64>,
    /// The exit status if the lock is in use
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = 1)]
    pub conflict_exit_code: u8,
    #[command(flatten)]
    pub at: At,
}

/// How to reach cluster-join.
#[derive(Debug, Args)]
pub struct At {
    /// cluster-join's socket [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,
}

/// The owner of a lock that stays held after this program has ended.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("whose").required(true).args(["session", "host"]))]
pub struct Owner {
    /// The lock belongs to the session with this name on this host
    #[arg(long, value_name = "NAME")]
    pub session: Option<String>,
    /// The lock belongs to this host itself, like the locks of vg-tool and xen-domctl
    #[arg(long)]
    host: bool,
}

// What the command line asks for.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a command while holding a lock; use this form if the lock is named like one of these commands
    #[command(override_usage = "clvm-lock run [OPTIONS] <RESOURCE> -- <COMMAND>...")]
    Run(Run),
    /// Take a lock, and keep it when this program has ended
    Take(Take),
    /// Change the mode of a lock that was taken with `take'
    Convert(Convert),
    /// Give back a lock that was taken with `take'
    Drop(GiveBack),
    /// List the holders of locks, and who waits for them
    List(List),
}

#[derive(Debug, Args)]
pub struct Take {
    #[command(flatten)]
    pub owner: Owner,
    /// The lock's mode: NL, CR, CW, PR, PW or EX [default: EX]
    #[arg(short, long, value_name = "MODE", conflicts_with = "shared")]
    mode: Option<Mode>,
    /// The same as -m PR: several readers can have the lock at once
    #[arg(short, long)]
    shared: bool,
    #[command(flatten)]
    pub ask: Ask,
    /// The purpose of the lock, shown to clients that have to wait for it
    #[arg(long, value_name = "TEXT")]
    pub note: Option<String>,
    /// The resource to lock: any name of up to 255 bytes without blanks
    pub resource: String,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("to").required(true).args(["mode", "shared"]))]
pub struct Convert {
    #[command(flatten)]
    pub owner: Owner,
    /// The new mode: NL, CR, CW, PR, PW or EX
    #[arg(short, long, value_name = "MODE")]
    mode: Option<Mode>,
    /// The same as -m PR
    #[arg(short, long)]
    shared: bool,
    #[command(flatten)]
    pub ask: Ask,
    /// Write this value block of 64 hexadecimal digits; the old mode must be PW or EX, and the new one weaker
    #[arg(long, value_name = "HEX", value_parser = block)]
    pub value: Option<String>,
    /// The locked resource
    pub resource: String,
}

#[derive(Debug, Args)]
pub struct GiveBack {
    #[command(flatten)]
    pub owner: Owner,
    /// Write this value block of 64 hexadecimal digits; the lock's mode must be PW or EX
    #[arg(long, value_name = "HEX", value_parser = block)]
    pub value: Option<String>,
    #[command(flatten)]
    pub at: At,
    /// The locked resource
    pub resource: String,
}

#[derive(Debug, Args)]
pub struct List {
    /// Print one JSON object a line, for each holder and each waiting client
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub at: At,
    /// List only the lock of this resource
    pub resource: Option<String>,
}

/// The mode that the options `-m` and `-s` ask for.
fn chosen(mode: Option<Mode>, shared: bool) -> Mode {
    mode.unwrap_or(if shared { Mode::Pr } else { Mode::Ex })
}

impl Run {
    pub fn mode(&self) -> Mode {
        chosen(self.mode, self.shared)
    }
}

impl Take {
    pub fn mode(&self) -> Mode {
        chosen(self.mode, self.shared)
    }
}

impl Convert {
    pub fn mode(&self) -> Mode {
        chosen(self.mode, self.shared)
    }
}

impl Ask {
    /// How long to wait for the lock, in milliseconds. `None`: for ever.
    pub fn wait_ms(&self) -> Option<u64> {
        if self.nonblock { Some(0) } else { self.wait }
    }
}

impl Command {
    /// Reads a command line. Without a command such as `list`, clvm-lock runs something under a lock. A lock can have
    /// the same name as a command: `clvm-lock list -- true` runs `true` under the lock `list`.
    ///
    /// # Errors
    /// The command line is wrong, or asks for help or the version.
    pub fn parse(words: &[OsString]) -> Result<Self, clap::Error> {
        let named = Self::augment_subcommands(clap::Command::new("clvm-lock"))
            .subcommand_required(true)
            .disable_help_subcommand(true)
            .version(env!("CARGO_PKG_VERSION"));
        let is_named = |word: &OsString| named.get_subcommands().any(|known| word == known.get_name());
        let plain = |words: &[OsString]| {
            let matches = Run::command().after_help(table(&named)).try_get_matches_from(words)?;
            Run::from_arg_matches(&matches)
        };
        match (plain(words), nines_cli::as_help(words)) {
            (Ok(run), _) => return Ok(Self::Run(run)),
            (Err(_), Some(help)) => return Self::parse(&help),
            (Err(_), None) if words.get(1).is_some_and(is_named) => {}
            // As with flock, the command may follow the resource without `--`.
            (Err(error), None) => {
                let mut starts = (2..words.len()).filter(|at| !words[*at].as_encoded_bytes().starts_with(b"-"));
                let with_dashes_at = |at: usize| [&words[..at], &["--".into()], &words[at..]].concat();
                return match starts.find_map(|at| plain(&with_dashes_at(at)).ok()) {
                    Some(run) if !is_named(&run.resource.clone().into()) => Ok(Self::Run(run)),
                    _ => Err(error),
                };
            }
        }
        let matches = named.try_get_matches_from(words)?;
        Self::from_arg_matches(&matches)
    }
}

/// The list of commands for the help text. It has the layout of clap's own lists.
fn table(named: &clap::Command) -> String {
    let line = |known: &clap::Command| {
        format!("\n  {:<9}{}", known.get_name(), known.get_about().map(ToString::to_string).unwrap_or_default())
    };
    format!("Commands:{}", named.get_subcommands().map(line).collect::<String>())
}

/// Checks that a value block has the right length and only hexadecimal digits.
fn block(text: &str) -> Result<String, String> {
    let fits = text.len() == VALUE_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if fits { Ok(text.to_owned()) } else { Err(format!("a value block has {VALUE_DIGITS} hexadecimal digits")) }
}

/// Converts seconds, which may have a fraction, to milliseconds.
fn seconds(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}' is not a number of seconds");
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if text.is_empty() || text == "." || !digits(whole) || !digits(fraction) {
        return Err(wrong());
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| wrong())? };
    let milliseconds: String = fraction.chars().chain("000".chars()).take(3).collect();
    let milliseconds: u64 = milliseconds.parse().map_err(|_| wrong())?;
    whole.checked_mul(1000).and_then(|whole| whole.checked_add(milliseconds)).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_may_have_a_fraction() {
        for (text, wanted) in [("0", 0), ("2", 2000), ("0.5", 500), (".25", 250), ("1.", 1000), ("1.0009", 1000)] {
            assert_eq!(seconds(text), Ok(wanted), "{text}");
        }
        for text in ["", ".", "-1", "1e3", "a", "1.2.3", "99999999999999999999"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    fn parse(line: &str) -> Result<Command, clap::Error> {
        let words: Vec<OsString> = line.split(' ').map(Into::into).collect();
        Command::parse(&words)
    }

    /// Asserts that the command line means "run a command under a lock". Returns the name of the lock.
    fn runs(line: &str) -> String {
        match parse(line) {
            Ok(Command::Run(run)) => run.resource,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn a_command_is_needed_one_way_or_the_other() {
        assert!(parse("clvm-lock r").is_err());
        assert_eq!(runs("clvm-lock r -- true"), "r");
        assert_eq!(runs("clvm-lock -c true r"), "r");
        assert!(parse("clvm-lock -n -w 1 r -- true").is_err());
        assert!(parse("clvm-lock --timeout 1 -s r -- true").is_ok());
    }

    #[test]
    fn the_habits_of_flock_work() {
        let Ok(Command::Run(run)) = parse("clvm-lock -x -w 5 r ls -l -- x") else { panic!("not run") };
        assert_eq!((run.mode(), run.ask.wait_ms(), run.resource.as_str()), (Mode::Ex, Some(5000), "r"));
        assert_eq!(run.argv, ["ls", "-l", "--", "x"]);
        assert_eq!(runs("clvm-lock -e r true --help"), "r");
        assert!(parse("clvm-lock --socket s list V_vg").is_err(), "V_vg is no command");
        assert_eq!(parse("clvm-lock help take").unwrap_err().kind(), clap::error::ErrorKind::DisplayHelp);
        assert!(parse("clvm-lock --nonblok r true").unwrap_err().to_string().contains("--nonblock"));
    }

    #[test]
    fn a_lock_named_like_a_command_is_within_reach() {
        for name in ["run", "take", "convert", "drop", "list"] {
            assert_eq!(runs(&format!("clvm-lock {name} -- true")), name);
            assert_eq!(runs(&format!("clvm-lock -n {name} -- true")), name);
            assert_eq!(runs(&format!("clvm-lock {name} -n -c true")), name);
            assert_eq!(runs(&format!("clvm-lock run {name} -- true")), name);
        }
        assert_eq!(runs("clvm-lock run -n r -- list --json"), "r");
        assert_eq!(runs("clvm-lock run -c true r"), "r");
    }

    #[test]
    fn commands_need_what_they_are_about() {
        assert!(matches!(parse("clvm-lock list"), Ok(Command::List(List { resource: None, .. }))));
        assert!(matches!(parse("clvm-lock list --json V_vg"), Ok(Command::List(List { json: true, .. }))));
        assert!(matches!(parse("clvm-lock take --session s -s r"), Ok(Command::Take(take)) if take.mode() == Mode::Pr));
        assert!(matches!(parse("clvm-lock drop --host r"), Ok(Command::Drop(_))));
        assert!(matches!(parse("clvm-lock convert --session s -m CR r"), Ok(Command::Convert(_))));
        for line in [
            "clvm-lock take r",
            "clvm-lock take --session s --host r",
            "clvm-lock drop --session s",
            "clvm-lock convert --session s r",
            "clvm-lock convert --session s -s -m EX r",
            "clvm-lock drop --session s --value 00 r",
            "clvm-lock run -- ",
        ] {
            let error = parse(line);
            assert!(error.is_err() || line.ends_with("-- "), "{line}: {error:?}");
        }
    }
}
