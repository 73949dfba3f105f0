//! Runs the programs that parse an untrusted disk image, such as qemu-img, with limits on their memory and time.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nines_cli::clean;
use nines_sys::child::Running;
use serde::Deserialize;

use crate::format::Refusal;

/// How long one inspection of an image may take.
pub const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// How much of a program's output is read. A kernel's configuration has about 300 KB.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// A shell line that gets at most 1 GiB of memory, whatever sizes the image claims, and can open all files of a split disk.
pub fn limited(line: &str) -> Command {
    let mut command = Command::new("sh");
    let limits = format!("ulimit -d 1048576; ulimit -t {}; ulimit -n $(ulimit -Hn)", READ_TIMEOUT.as_secs());
    command.args(["-c", &format!(r#"{limits}; exec {line} "$@""#), "sh"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Waits for the command, and returns its exit status.
fn run(command: &mut Command, until: Instant) -> anyhow::Result<(Option<i32>, Running)> {
    let mut running = Running::start(command, Vec::new(), MAX_OUTPUT_BYTES)?;
    let Some(status) = running.wait(until)? else {
        bail!("reading the image takes more than {} s", READ_TIMEOUT.as_secs())
    };
    Ok((status.code(), running))
}

/// The standard output of a command that must succeed before `until`.
pub fn output(command: &mut Command, until: Instant) -> anyhow::Result<String> {
    let (status, ended) = run(command, until)?;
    // qemu-img repeats our description of the source before the cause.
    ensure!(status == Some(0), "{}", clean(ended.last_line().rsplit("}': ").next().unwrap_or_default()));
    let (bytes, _is_cut) = ended.into_output();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub struct ImageInfo {
    /// The size of the disk in bytes.
    pub size: u64,
    /// The image has only the changes to another image.
    pub has_parent: bool,
}

/// Asks qemu-img about the image `source`.
pub fn info(source: &str) -> anyhow::Result<ImageInfo> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    struct Info {
        virtual_size: u64,
        backing_filename: Option<String>,
    }
    let text = output(limited("qemu-img info --output=json").arg(source), Instant::now() + READ_TIMEOUT);
    let info: Info = serde_json::from_str(&text.context("is damaged or incomplete")?)
        .context("cannot parse the output of qemu-img info")?;
    Ok(ImageInfo { size: info.virtual_size, has_parent: info.backing_filename.is_some() })
}

/// Checks that the tables of a qcow2 or vmdk point into its file of `length` bytes: qemu-img reads zeros beyond the end.
/// Returns where the disk's last data ends. If that is compressed, only reading it shows whether it is whole.
pub fn check(source: &str, length: u64) -> anyhow::Result<u64> {
    #[derive(Deserialize)]
    struct Run {
        start: u64,
        length: u64,
        data: bool,
        offset: Option<u64>,
    }
    // Status 3 only means wasted space. A cut within the last cluster passes.
    let (status, _) = run(limited("qemu-img check -q").arg(source), Instant::now() + READ_TIMEOUT)?;
    ensure!(matches!(status, Some(0 | 3)), Refusal::Incomplete);

    let mut map = limited("qemu-img map --output=json").arg(source).stderr(Stdio::null()).spawn()?;
    // The list can have millions of runs, one on each line.
    let end = BufReader::new(map.stdout.take().context("qemu-img")?).lines().try_fold(0, |end, line| {
        let run: Run = serde_json::from_str(line?.trim_matches(['[', ']', ','])).context(Refusal::Incomplete)?;
        ensure!(!run.data || run.offset.is_none_or(|at| at.saturating_add(run.length) <= length), Refusal::Incomplete);
        Ok(if run.data { run.start.saturating_add(run.length) } else { end })
    });
    let status = map.wait()?;
    ensure!(status.success(), Refusal::Incomplete);
    end
}
