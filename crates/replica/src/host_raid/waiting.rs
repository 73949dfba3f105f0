//! Lets vg-tool tell vg-keeper that it has left a stale leg out of a table, because too many long resyncs are running
//! (see [`RESYNCS`](super::RESYNCS)). vg-tool prints a line for each such volume. vg-keeper reads these lines, and
//! tries the volume again when a resync has ended.

use std::io::{self, Write};

use lvm2_format::name::dm_name;
use serde::{Deserialize, Serialize};

/// With this variable, vg-tool prints a line of JSON on stdout for each such leg.
pub const TELL: &str = "VG_TOOL_TELLS_WAITING";

#[derive(Serialize, Deserialize)]
struct Line {
    /// The path of the leg's volume below /dev/mapper.
    waiting: String,
}

/// Tells that a leg of `vg/lv` waits, if the caller has asked for that.
pub fn tell(vg: &str, lv: &str) {
    if std::env::var_os(TELL).is_some() {
        // Without the line, vg-keeper only tries again sooner.
        let _ = writeln!(io::stdout(), "{}", line(vg, lv));
    }
}

fn line(vg: &str, lv: &str) -> String {
    serde_json::to_string(&Line { waiting: format!("/dev/mapper/{}", dm_name(vg, lv)) }).unwrap_or_default()
}

/// The paths of the volumes that vg-tool has told of.
#[must_use]
pub fn read(stdout: &str) -> Vec<String> {
    stdout.lines().filter_map(|text| serde_json::from_str::<Line>(text).ok()).map(|line| line.waiting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_named_by_the_path_that_vg_keeper_knows() {
        let stdout = format!("  Another line.\n{}\n", line("my-vg", "db"));
        assert_eq!(read(&stdout), ["/dev/mapper/my--vg-db"]);
    }
}
