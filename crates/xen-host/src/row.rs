//! Reads the table of `xl list -v`, and knows the names that xl gives to the copies of a domain during a migration.

use anyhow::{anyhow, bail};
use serde::Serialize;

/// A row of `xl list`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Row {
    pub name: String,
    pub id: u32,
    /// Memory in MiB.
    pub memory: u64,
    pub vcpus: u32,
    /// Six letters or dashes: running, blocked, paused, shut down, the reason for the shutdown, dying.
    pub state: String,
    /// Seconds of CPU time.
    pub time: f64,
    /// The domain keeps its UUID when it is renamed, reboots or migrates.
    pub uuid: String,
}

impl Row {
    /// Whether xl's name for the domain marks a copy that is arriving by migration, or one that has left.
    #[must_use]
    pub fn is_half_moved(&self) -> bool {
        self.name.ends_with(INCOMING) || self.name.ends_with(AWAY)
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.state.contains('p')
    }

    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.state.as_bytes().get(3..5) == Some(b"ss")
    }

    /// Whether this is only the rest of a destroyed domain. It never runs again, but Xen lists it while a driver of the
    /// host maps one of its pages, which can last until the host reboots.
    #[must_use]
    pub fn is_zombie(&self) -> bool {
        self.name == "(null)" && self.state.ends_with('d')
    }

    /// Whether the domain has shut down for good. A suspended domain has not: it is being migrated or saved.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let letter = |index| self.state.as_bytes().get(index).copied();
        letter(3) == Some(b's') && letter(4) != Some(b's') && !self.is_half_moved()
    }
}

const INCOMING: &str = "--incoming";
const AWAY: &str = "--migratedaway";

/// xl's name for the copy of a domain that is arriving by migration.
#[must_use]
pub fn incoming(name: &str) -> String {
    format!("{name}{INCOMING}")
}

/// xl's name for the copy that stays on the source after a migration, until it is destroyed.
#[must_use]
pub fn away(name: &str) -> String {
    format!("{name}{AWAY}")
}

/// Reads the table of `xl list -v`: a header, then one row a domain. A row is split from the right, because names may
/// contain spaces.
pub fn parse_list(text: &str) -> anyhow::Result<Vec<Row>> {
    let mut lines = text.lines();
    let header = lines.next().unwrap_or_default();
    if header.split_whitespace().ne(HEADER) {
        bail!("unexpected table header: `{header}'");
    }
    lines.map(|line| parse_row(line).ok_or_else(|| anyhow!("unexpected line of output: `{line}'"))).collect()
}

const HEADER: [&str; 10] =
    ["Name", "ID", "Mem", "VCPUs", "State", "Time(s)", "UUID", "Reason-Code", "Security", "Label"];

fn parse_row(line: &str) -> Option<Row> {
    let mut rest = line;
    let mut last = || {
        let trimmed = rest.trim_end();
        let start = trimmed.rfind(char::is_whitespace)? + 1;
        rest = &trimmed[..start];
        Some(&trimmed[start..])
    };
    let _label = last()?;
    let _reason = last()?;
    let uuid = last()?;
    let time = last()?;
    let state = last()?;
    let vcpus = last()?;
    let memory = last()?;
    let id = last()?;
    let name = rest.trim();
    let letters = state.len() == 6 && state.bytes().all(|c| b"-rbpscwSd?".contains(&c));
    if !letters || name.is_empty() || uuid.len() != 36 {
        return None;
    }
    Some(Row {
        name: name.into(),
        id: id.parse().ok()?,
        memory: memory.parse().ok()?,
        vcpus: vcpus.parse().ok()?,
        state: state.into(),
        time: time.parse().ok().filter(|time: &f64| time.is_finite())?,
        uuid: uuid.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `xl list -v` of Xen 4.17.7 with a guest whose name is longer than its column.
    const TABLE: &str = "\
Name                                        ID   Mem VCPUs\tState\tTime(s)   UUID                            Reason-Code\tSecurity Label
Domain-0                                     0   768     1     r-----      31.5 00000000-0000-0000-0000-000000000000        -                -
g1                                           1   128     1     -b----       4.0 8f07fe28-753f-2729-d76d-bdbd892f949a        -                -
a-name-of-more-than-forty-characters-in-all    12    64     2     ---sc-       0.0 5b001f4d-7891-90d8-2f55-96a56e8d07df        3                -
";

    #[test]
    fn the_table_of_xl_4_17_is_read() {
        let rows = parse_list(TABLE).unwrap();
        let uuid = "8f07fe28-753f-2729-d76d-bdbd892f949a".into();
        let g1 = Row { name: "g1".into(), id: 1, memory: 128, vcpus: 1, state: "-b----".into(), time: 4.0, uuid };
        assert_eq!((rows.len(), &rows[1]), (3, &g1));
        assert_eq!((rows[2].name.len(), rows[2].id, rows[2].state.as_str()), (43, 12, "---sc-"));
    }

    #[test]
    fn a_table_cut_at_any_length_is_shorter_or_an_error() {
        for length in 0..TABLE.len() {
            if let Ok(rows) = parse_list(&TABLE[..length]) {
                assert!(rows.len() <= 3);
            }
        }
        assert!(parse_list("").is_err());
        for (part, bad) in [("   1   128", "   x   128"), ("-b----", "running"), ("8f07fe28-", "8f07fe28")] {
            assert!(parse_list(&TABLE.replace(part, bad)).is_err(), "{bad}");
        }
    }
}
