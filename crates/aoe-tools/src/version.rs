//! aoe-version: prints the versions of the tools and of the driver.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use aoe_driver::paths;
use nines_cli::Exit;

pub const HELP: &str = "usage: aoe-version

Print the version of aoetools that these programs are compatible with, and the
versions of the installed and of the running aoe driver.

  --help     print this
  --version  print the version
";

/// The version of aoetools whose commands, output and exit statuses these programs match.
const AOETOOLS: &str = "36";

/// Runs the program.
///
/// # Errors
/// Standard output is closed.
pub fn run(_: &[OsString]) -> anyhow::Result<Exit> {
    let installed = installed().unwrap_or_else(|| "(unknown)".to_owned());
    let module = paths::sysfs().join("module/aoe");
    let running = if module.is_dir() {
        let version = fs::read_to_string(module.join("version")).ok().map(|version| version.trim_end().to_owned());
        version.unwrap_or_else(|| "(unknown)".to_owned())
    } else {
        "(none)".to_owned()
    };
    let mut out = nines_cli::stdout();
    for (what, version) in
        [("aoetools", AOETOOLS), ("installed aoe driver", &installed), ("running aoe driver", &running)]
    {
        writeln!(out, "{what:>22}:\t{version}")?;
    }
    Ok(Exit::Ok)
}

/// The version of the installed driver, from modinfo(8): from its parameter `version`, or else the module's version.
fn installed() -> Option<String> {
    let output = Command::new("modinfo").arg("aoe").stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let parameter = text.lines().find(|line| line.starts_with("parm:") && line.contains("version:aoe module"));
    let version = parameter.or_else(|| text.lines().find(|line| line.starts_with("version:")))?;
    version.split_whitespace().next_back().map(str::to_owned)
}
