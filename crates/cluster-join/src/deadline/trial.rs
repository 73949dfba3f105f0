//! Asks the hook whether this host could be sealed, and which interfaces are its NICs.
//!
//! This is the hook's verb `try`, which changes nothing. With `SEAL_ROUTINE` in its environment the hook also prints
//! `nic NAME` for each NIC, and `leak` if it refuses because something would get past a filter. A hook that names no NIC,
//! such as an administrator's own, promises nothing about filters.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use cluster_engine::engine::{FilterFault, SealCall};
use nines_proto::ctl::one_line;
use nines_sys::child::Running;

const MAX_OUTPUT: usize = 1 << 20;
/// The most bytes of the hook's error message that are kept.
const MAX_REASON: usize = 200;

/// What the hook has said.
#[derive(Debug, Clone)]
pub struct Answer {
    pub nics: Vec<String>,
    pub verdict: Result<(), FilterFault>,
}

pub fn ask(hook: &Path, socket: &Path, facts: &[String]) -> Answer {
    run(hook, socket, facts).unwrap_or_else(|error| Answer {
        nics: Vec::new(),
        verdict: Err(FilterFault::Unfit(format!("{}: {error:#}", hook.display()))),
    })
}

fn run(hook: &Path, socket: &Path, facts: &[String]) -> anyhow::Result<Answer> {
    let mut command = Command::new(hook);
    command.arg("try").env("SEAL_ROUTINE", "1").env("CLUSTER_SOCKET", socket);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let input = facts.join("\n") + "\n";
    let mut running = Running::start(&mut command, input.into_bytes(), MAX_OUTPUT)?;
    let Some(status) = running.wait(Instant::now() + SealCall::TIMEOUT)? else {
        anyhow::bail!("killed after {} s", SealCall::TIMEOUT.as_secs());
    };
    let last_line = one_line(&running.last_line(), MAX_REASON);
    let (output, is_truncated) = running.into_output();
    anyhow::ensure!(!is_truncated, "it prints too much");
    let refusal = if status.success() { None } else { Some(format!("{}: {last_line}", hook.display())) };
    Ok(read_answer(&String::from_utf8_lossy(&output), refusal, hook))
}

fn read_answer(output: &str, refusal: Option<String>, hook: &Path) -> Answer {
    let nics: Vec<String> = output.lines().filter_map(|line| line.strip_prefix("nic ")).map(str::to_owned).collect();
    let verdict = match refusal {
        Some(why) if output.lines().any(|line| line == "leak") => Err(FilterFault::Leaks(why)),
        Some(why) => Err(FilterFault::Unfit(why)),
        None if nics.is_empty() => {
            Err(FilterFault::Unfit(format!("{} names no NIC: compare it with the package's file", hook.display())))
        }
        None => Ok(()),
    };
    Answer { nics, verdict }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(output: &str, refusal: Option<&str>) -> Result<(), FilterFault> {
        read_answer(output, refusal.map(str::to_owned), Path::new("seal")).verdict
    }

    #[test]
    fn only_a_hook_that_succeeds_and_names_a_nic_allows_the_short_bound() {
        assert_eq!(verdict("nic eth0\nnic eth1\n", None), Ok(()));
        for output in ["", "ok\n", "nic"] {
            assert!(matches!(verdict(output, None), Err(FilterFault::Unfit(_))), "{output}");
        }
        assert_eq!(verdict("nic eth0\n", Some("no gate")), Err(FilterFault::Unfit("no gate".into())));
        assert_eq!(verdict("nic eth0\nleak\n", Some("iscsi")), Err(FilterFault::Leaks("iscsi".into())));
    }
}
