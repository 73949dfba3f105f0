//! Asks xl how much memory a new domain could have on this host. That includes what xl would take from domain 0.

use std::fs;
use std::time::Duration;

use anyhow::anyhow;

use crate::file::{self, Value};
use crate::xl::Xl;

/// Timeout for xl. It normally answers within milliseconds, but needs seconds on an emulated machine under load.
const XL_TIMEOUT: Duration = Duration::from_secs(60);
const XL_CONF: &str = "/etc/xen/xl.conf";
/// Memory of domain 0 that does not count as free, in MiB. By default xl shrinks domain 0 to make room for a new
/// domain, and would leave it only 128 MiB.
const DOMAIN_0_RESERVE: u64 = 1024;

/// How much longer than for a small domain Xen may take to build or destroy one of `memory` MiB: two seconds a GiB.
/// Xen handles the memory of a migrated domain page by page, and scrubs each page before another domain gets it.
#[must_use]
pub fn allowance(memory: u64) -> Duration {
    Duration::from_secs(memory / 512)
}

#[derive(Debug, Clone, Copy)]
pub struct Memory {
    /// In MiB. This includes what is reserved for [`crate::arrivals`] and not taken yet.
    pub free: u64,
    /// Whether xl shrinks domain 0 for a new domain. It then builds or receives only one domain at a time.
    pub balloons: bool,
}

impl Memory {
    /// # Errors
    /// xl does not answer, so nothing can start here.
    pub fn of_host() -> anyhow::Result<Self> {
        let info = xl(&["info"])?;
        let field = |name: &str| {
            let mut fields = info.lines().filter_map(|line| line.split_once(':'));
            fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
        };
        let number = |name| field(name)?.parse::<u64>().ok();
        let mut free = number("free_memory").ok_or_else(|| anyhow!("xl info: its output lacks free_memory"))?;
        let xl_conf = fs::read(XL_CONF).unwrap_or_default();
        let balloons = balloons(&xl_conf, field("xen_commandline").unwrap_or_default());
        if balloons {
            let table = xl(&["list", "0"])?;
            // The third column of domain 0's row is its memory.
            let own = table.lines().nth(1).and_then(|row| row.split_whitespace().nth(2)?.parse().ok());
            free += spare(own.unwrap_or(0), number("total_memory").unwrap_or(0));
        }
        Ok(Self { free, balloons })
    }
}

/// How many of its `own` MiB domain 0 can give away. It has booted with the host's `total` memory, and Linux keeps 64
/// bytes for each of those pages, and their page tables.
fn spare(own: u64, total: u64) -> u64 {
    own.saturating_sub(DOMAIN_0_RESERVE + total / 50)
}

/// Whether xl shrinks domain 0 for new domains (Xen 4.17 `tools/xl/xl.c`, `auto_autoballoon`).
fn balloons(xl_conf: &[u8], command_line: &str) -> bool {
    let settings = file::parse(xl_conf).unwrap_or_default();
    let setting = settings.iter().find(|setting| setting.key == "autoballoon").map(|setting| &setting.value);
    match setting {
        Some(Value::Text(text)) if text == "on" || text == "1" => true,
        Some(Value::Text(text)) if text == "off" || text == "0" => false,
        Some(Value::Number(number)) => *number != 0,
        _ => !command_line.split_whitespace().any(|word| word.starts_with("dom0_mem=")),
    }
}

fn xl(arguments: &[&str]) -> anyhow::Result<String> {
    Xl::from_env().program.ask(arguments, XL_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_0_keeps_what_linux_needs_to_describe_all_pages() {
        assert_eq!(spare(9 << 10, 512 << 10), 0);
        assert_eq!(spare(512 << 10, 512 << 10) >> 10, 500);
    }

    #[test]
    fn domain_0_gives_memory_away_unless_it_was_given_a_size() {
        for (conf, command_line, expected) in [
            ("", "placeholder", true),
            ("", "placeholder dom0_mem=768M,max:768M", false),
            ("autoballoon=\"auto\"\n", "dom0_mem=1G", false),
            ("autoballoon=\"off\"\n", "", false),
            ("autoballoon=\"on\"\n", "dom0_mem=1G", true),
        ] {
            assert_eq!(balloons(conf.as_bytes(), command_line), expected, "{conf}{command_line}");
        }
    }
}
