//! Calls the functions of `host.sh` on this host, or over ssh on another.
//!
//! The script is sent with each call, so a member may have an older version of the packages. The arguments travel with it
//! on standard input, so no process list shows a key or a password.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, Result, anyhow};
use nines_cli::{No, clean};

const SCRIPT: &str = concat!(
    include_str!("../../../scripts/sbin/lib/words.sh"),
    include_str!("../../../scripts/sbin/lib/disks.sh"),
    include_str!("../../../scripts/sbin/lib/trials.sh"),
    include_str!("host.sh"),
    include_str!("settings.sh"),
    include_str!("take_over.sh"),
    include_str!("transport.sh"),
    include_str!("replace/replace.sh"),
);

/// All calls share one connection to a host, so that ssh asks only once for a password.
const SSH: [&str; 6] = [
    "-oControlMaster=auto",
    "-oControlPath=/run/cluster-setup-%C",
    "-oControlPersist=60",
    "-oConnectTimeout=30",
    // ssh ends after four such intervals without an answer.
    "-oServerAliveInterval=7",
    "-oLogLevel=error",
];

/// The way to a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Shell {
    #[default]
    Local,
    Ssh(String),
}

impl Shell {
    /// Calls a function with its arguments, and returns what it has printed.
    pub fn call(&self, words: &[impl AsRef<str>]) -> Result<String> {
        let mut command = Command::new(if *self == Self::Local { "sh" } else { "ssh" });
        if let Self::Ssh(target) = self {
            command.args(SSH).args(["-T", "-l", "root", "--", target, "sh"]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| command.get_program().display().to_string())?;

        let words: Vec<String> = words.iter().map(|word| nines_cli::shell_quoted(word.as_ref())).collect();
        // Because of the braces, the shell runs nothing of a script that was cut short.
        let script = format!("{{\n{SCRIPT}\ncall {}\n}} </dev/null\n", words.join(" "));
        let stdin = child.stdin.take();
        // A write fails if ssh has ended. Its message then says why.
        thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(script.as_bytes())));

        let output = child.wait_with_output()?;
        let said = distinct_lines(&String::from_utf8_lossy(&output.stderr));
        match (output.status.code(), self) {
            (Some(0), _) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            (Some(1), _) => Err(No(said).into()),
            (Some(255), Self::Ssh(target)) => Err(anyhow!("`ssh root@{target}' must work: {said}")),
            _ if said.is_empty() => Err(anyhow!("{}", output.status)),
            _ => Err(anyhow!(said)),
        }
    }
}

/// Joins the lines, each only once. A step that waits runs the same programs many times, with the same warnings.
fn distinct_lines(text: &str) -> String {
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let is_new = seen.insert(line);
        if is_new {
            lines.push(clean(line));
        }
    }
    lines.join("; ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::SCRIPT;

    #[test]
    fn no_file_of_the_script_replaces_a_function_of_another_by_accident() {
        let defined = SCRIPT.lines().filter_map(|line| line.split_once("() ")).map(|(name, _)| name);
        let functions =
            defined.filter(|name| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_'));
        let mut seen = BTreeSet::new();
        let replaced: Vec<&str> = functions.filter(|name| !seen.insert(*name)).collect();
        assert_eq!(replaced, ["say"]);
    }
}
