//! The commands of cman, Red Hat's former cluster manager, for people and scripts that know them. They have cman's output
//! and exit codes: 1 for every failure, and 2 for a timeout.

pub mod ccs_tool;
pub mod clustat;
pub mod cman_tool;
pub mod fence_tool;
mod start;

use std::io::Write;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nines_cli::{Exit, No, log};
use nines_proto::ctl::{Client, Member, MemberState, Status};

/// The polling interval while a command waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time, a waiting command prints what it waits for.
const MESSAGE_DELAY: Duration = Duration::from_secs(3);

/// Parses the arguments and runs `main`. Any error gives exit status 1, as in cman.
fn run<A: clap::Parser>(program: &'static str, main: impl FnOnce(A) -> anyhow::Result<Exit>) -> ExitCode {
    nines_cli::set_program(program);
    let as_no = |error: anyhow::Error| {
        if nines_cli::is_stdout_closed(&error) { error } else { No(format!("{error:#}")).into() }
    };
    match nines_cli::parse() {
        Ok(args) => nines_cli::run(program, || main(args).map_err(as_no)),
        Err(code) if code == ExitCode::SUCCESS => code,
        Err(_) => Exit::No.into(),
    }
}

fn print(text: &str) -> anyhow::Result<Exit> {
    let mut out = nines_cli::stdout();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(Exit::Ok)
}

/// The deadline from the option `-t`. `None` without the option, or with 0.
fn deadline(seconds: Option<u32>) -> Option<Instant> {
    seconds.filter(|seconds| *seconds > 0).map(|seconds| Instant::now() + Duration::from_secs(seconds.into()))
}

fn is_present(member: &Member) -> bool {
    member.state == MemberState::Member
}

/// Waits until this host is a member and, with `quorum`, until the cluster is quorate. Returns false on a timeout.
fn wait_for_membership(quorum: bool, until: Option<Instant>) -> anyhow::Result<bool> {
    let mut client = Client::connect(None)?;
    let tell_at = Instant::now() + MESSAGE_DELAY;
    let mut has_told = false;
    loop {
        let Status { quorate, reason, node, members, .. } = client.status()?;
        let is_member = members.iter().any(|member| member.name == node && is_present(member));
        if quorate || (is_member && !quorum) {
            return Ok(true);
        }
        let now = Instant::now();
        let reason = reason.unwrap_or_default();
        if until.is_some_and(|until| until <= now) {
            log(format_args!("Timed-out waiting for cluster: {reason}"));
            return Ok(false);
        }
        if !has_told && tell_at <= now {
            log(format_args!("waiting for the cluster: {reason}"));
            has_told = true;
        }
        sleep(POLL_INTERVAL);
    }
}
