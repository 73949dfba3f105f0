//! Runs `xen-domctl` to carry out the keeper's decisions. Each command has a thread that waits for it. A command keeps
//! running if the keeper ends. It holds the domain's guard, a local lock, until it is done. So the next keeper cannot
//! disturb it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::thread;

use nines_cli::{each_line, log};
use nines_proto::records::Wanted;
use nines_proto::records::outages::Hang;
use nines_sys::group::Group;
use xen_host::NOT_BUILT;
use xen_plan::{Decision, Outcome};

use crate::news::{Ended, News};

/// `xen-domctl`, or the program that `$XEN_DOMCTL` names.
#[derive(Debug, Clone)]
pub struct Domctl {
    program: OsString,
    socket: Option<PathBuf>,
}

impl Domctl {
    #[must_use]
    pub fn from_env(socket: Option<PathBuf>) -> Self {
        Self { program: std::env::var_os("XEN_DOMCTL").unwrap_or_else(|| "xen-domctl".into()), socket }
    }

    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        // The keeper reads the command's messages and logs them itself, so they must go to plain stderr.
        command.env_remove(nines_cli::LOG);
        if let Some(socket) = &self.socket {
            command.arg("--socket").arg(socket);
        }
        command.args(arguments).stdin(Stdio::null());
        command
    }

    /// Begins to carry out a decision about a domain.
    pub fn begin(&self, decision: &Decision, news: Sender<News>) {
        let number;
        let (domain, arguments) = match decision {
            Decision::Write { .. } => return,
            Decision::Start { domain } => (domain, vec!["create", "--kept", domain]),
            Decision::Release { domain, state, why } => {
                let state = match state {
                    Wanted::Up => &[][..],
                    Wanted::Stopped => &["--state", "stopped"],
                    Wanted::GivenUp => &["--state", "given-up"],
                };
                (domain, [&["put-away", domain, "--why", why][..], state].concat())
            }
            Decision::End { domain, hang, id } => {
                number = id.to_string();
                let silent = if *hang == Hang::Silent { &["--silent"][..] } else { &[] };
                (domain, [&["end-hung", domain, &number][..], silent].concat())
            }
            Decision::Move { domain, to } => (domain, vec!["migrate", "--kept", domain, to]),
            Decision::Rebuild { domain } => (domain, vec!["heal", "--kept", "--rebuild", domain]),
        };
        let domain = domain.clone();
        self.spawn(&arguments, news, |outcome| News::Ended(Ended { domain, outcome }));
    }

    /// Starts a command. When the command has ended, `to_news` turns its outcome into the `News` for the main loop.
    pub fn spawn(
        &self,
        arguments: &[&str],
        news: Sender<News>,
        to_news: impl FnOnce(Outcome) -> News + Send + 'static,
    ) {
        log(format_args!("xen-domctl {}", arguments.join(" ")));
        let command = self.command(arguments);
        thread::spawn(move || {
            let outcome = run(command);
            // The send fails only while the program ends.
            let _ = news.send(to_news(outcome));
        });
    }
}

/// What xl and vg-tool print in front of the cause of a failure.
const CAUSE_PREFIXES: [&str; 2] = ["libxl: error: ", replica::ACTIVATION_REFUSED];

/// Runs `xen-domctl` to its end, and logs what it writes. Its exit status alone decides the kind of outcome.
///
/// The outcome quotes the last line for people. If xl or vg-tool has failed, that line has only an exit status, so the
/// program's first error is quoted too.
fn run(mut command: Command) -> Outcome {
    let mut group = match Group::start(command.stdout(Stdio::null()).stderr(Stdio::piped())) {
        Ok(group) => group,
        Err(error) => return Outcome::Refused(format!("{}: {error}", command.get_program().display())),
    };
    let mut why = String::new();
    let mut cause = None;
    if let Some(stderr) = group.leader.stderr.take() {
        each_line(stderr, |line| {
            log(format_args!("{line}"));
            line.strip_prefix("xen-domctl: ").unwrap_or(line).clone_into(&mut why);
            if cause.is_none() {
                cause =
                    CAUSE_PREFIXES.iter().find_map(|mark| why.split_once(mark)).map(|(_, cause)| format!(": {cause}"));
            }
        });
    }
    match group.leader.wait() {
        Ok(status) if status.success() => Outcome::Done,
        Ok(status) if status.code() == Some(NOT_BUILT.into()) => Outcome::Failed(why + &cause.unwrap_or_default()),
        // Something that the start needs is missing, such as a disk or the majority. The domain is not to blame.
        Ok(status) if why.is_empty() => Outcome::Refused(status.to_string()),
        Ok(_) => Outcome::Refused(why + &cause.unwrap_or_default()),
        Err(error) => Outcome::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_domain_that_could_not_be_built_has_failed_and_each_outcome_has_its_reason() {
        let sh = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            run(command)
        };
        assert_eq!(sh("true"), Outcome::Done);
        let says = "echo first >&2; echo 'xen-domctl: web: is on n3' >&2;";
        for status in [1, 2] {
            assert_eq!(sh(&format!("{says} exit {status}")), Outcome::Refused("web: is on n3".into()));
        }
        assert_eq!(sh(&format!("{says} exit 3")), Outcome::Failed("web: is on n3".into()));
        let xl = "for error in 'no kernel' 'no domain'; do echo xen-domctl: xl: libxl: error: $error >&2; done;";
        assert_eq!(
            sh(&format!("{xl} echo web: xl create >&2; exit 3")),
            Outcome::Failed("web: xl create: no kernel".into())
        );
        let vg_tool = "echo xen-domctl: vg-tool: Refusing activation of vg/a: its newest copy is away >&2;";
        assert_eq!(
            sh(&format!("{vg_tool} echo web: not started >&2; exit 1")),
            Outcome::Refused("web: not started: vg/a: its newest copy is away".into())
        );
        assert_eq!(sh("kill -9 $$"), Outcome::Refused("signal: 9 (SIGKILL)".into()));
    }
}
