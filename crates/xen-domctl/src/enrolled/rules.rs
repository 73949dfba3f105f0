//! The options of `xen-domctl enroll`. They stay until a person changes or resets them, because a domain is enrolled
//! again each time its file changes.

use std::fmt;
use std::net::SocketAddr;

use clap::ValueEnum;
use nines_cli::{No, log};
use nines_proto::records::{Enrolment, NEVER};
use xen_host::domain::check_name;
use xen_host::pause::parse_limit;
use xen_plan::Situation;

/// The default of `--class`.
const DEFAULT_CLASS: u32 = 5;
/// The default of `--delay`, in seconds.
const DEFAULT_DELAY: u64 = 120;
/// The units of `--disk-rate`, each with its power of two.
const UNITS: [(&str, u32); 3] = [("g", 30), ("m", 20), ("k", 10)];
/// Below this, one request of a guest would take seconds.
const LEAST_RATE: u64 = 64 << 10;

/// The options as they were typed.
#[derive(Debug, Clone, clap::Args)]
pub struct Rules {
    /// Preferred hosts, the best one first
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    prefer: Option<Vec<String>>,
    /// Domains that should not run on the same host as this domain, if possible
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',')]
    apart: Option<Vec<String>>,
    /// Domains of a lower class start first [default: 5]
    #[arg(long, value_name = "N")]
    class: Option<u32>,
    /// Domains of higher classes wait at most this many seconds for this domain [default: 120]
    #[arg(long, value_name = "SECS")]
    delay: Option<u64>,
    /// Record an outage of the domain while this TCP port accepts no connections
    #[arg(long, value_name = "ADDRESS:PORT")]
    probe: Option<SocketAddr>,
    /// Restart the guest when it has stopped answering its probe for this many seconds, 10 or more
    #[arg(long, value_name = "SECS", value_parser = clap::value_parser!(u32).range(10..))]
    probe_restart: Option<u32>,
    /// Call a migration off if the guest would stand still for longer than this
    #[arg(long, value_name = "SECS", value_parser = parse_limit)]
    max_pause: Option<u64>,
    /// Let each disk read at most this much in a second, and write as much: 50m
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    disk_rate: Option<u64>,
    /// Let each disk make at most this many reads in a second, and as many writes; 10 or more
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=100_000_000))]
    disk_iops: Option<u32>,
    /// Reserve no memory for a failover of this domain
    #[arg(long)]
    best_effort: bool,
    /// Refuse the commands that would destroy this domain's data
    #[arg(long)]
    protect: bool,
    /// Keep a paused twin on another host, so that a failover needs no boot; see xen-standby(8)
    #[arg(long)]
    standby: bool,
    /// Give each volume this many copies, each on another host [default: 2, if there is a place for them]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    copies: Option<u8>,
    /// Rebuild the copies of a host that has been away for this many seconds, or `never' [default: 3600]
    #[arg(long, value_name = "SECS", value_parser = seconds_or_never)]
    rebuild_after: Option<u64>,
    /// Reset these options of an earlier enrolment to their defaults; the others stay
    #[arg(long, value_name = "OPTIONS", value_delimiter = ',')]
    reset: Vec<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Rule {
    Prefer,
    Apart,
    Class,
    Delay,
    Probe,
    ProbeRestart,
    MaxPause,
    DiskRate,
    DiskIops,
    BestEffort,
    Protect,
    Standby,
    Copies,
    RebuildAfter,
    All,
}

fn seconds_or_never(text: &str) -> Result<u64, &'static str> {
    if text == "never" { Ok(NEVER) } else { text.parse().map_err(|_| "must be a number of seconds, or never") }
}

/// The unit is required, because a person who types `50` means neither bytes nor, for certain, MiB.
fn rate(text: &str) -> Result<u64, &'static str> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = unit.trim_end_matches("/s").trim_end_matches('b').trim_end_matches('i');
    let shift = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, shift)| *shift);
    let bytes = shift.and_then(|shift| number.parse::<u32>().ok().map(|number| u64::from(number) << shift));
    bytes
        .filter(|bytes| *bytes >= LEAST_RATE)
        .ok_or("must be bytes a second with a unit, from 64k on, such as 50m or 1g")
}

fn with_unit(bytes: u64) -> String {
    let (name, shift) = UNITS.into_iter().find(|(_, shift)| bytes.trailing_zeros() >= *shift).unwrap_or(UNITS[2]);
    format!("{}{name}", bytes >> shift)
}

impl Rules {
    /// Applies these options to the `former` enrolment, or to the defaults if there is none.
    pub fn applied_to(&self, former: Option<&Enrolment>) -> Enrolment {
        let new = Enrolment { class: DEFAULT_CLASS, delay: DEFAULT_DELAY, ..Enrolment::default() };
        let former = former.unwrap_or(&new);
        let base = |rule| if self.reset.contains(&rule) || self.reset.contains(&Rule::All) { &new } else { former };
        Enrolment {
            prefer: self.prefer.as_ref().unwrap_or(&base(Rule::Prefer).prefer).clone(),
            apart: self.apart.as_ref().unwrap_or(&base(Rule::Apart).apart).clone(),
            class: self.class.unwrap_or(base(Rule::Class).class),
            delay: self.delay.unwrap_or(base(Rule::Delay).delay),
            probe: self.probe.or(base(Rule::Probe).probe),
            probe_restart: self.probe_restart.or(base(Rule::ProbeRestart).probe_restart),
            max_pause_ms: self.max_pause.or(base(Rule::MaxPause).max_pause_ms),
            disk_rate: self.disk_rate.or(base(Rule::DiskRate).disk_rate),
            disk_iops: self.disk_iops.or(base(Rule::DiskIops).disk_iops),
            best_effort: self.best_effort || base(Rule::BestEffort).best_effort,
            protect: self.protect || base(Rule::Protect).protect,
            standby: self.standby || base(Rule::Standby).standby,
            copies: self.copies.or(base(Rule::Copies).copies),
            rebuild_after: self.rebuild_after.or(base(Rule::RebuildAfter).rebuild_after),
            ..former.clone()
        }
    }

    pub fn names_copies(&self) -> bool {
        self.copies.is_some()
    }

    pub fn with_two_copies(&self) -> Self {
        Self { copies: Some(2), ..self.clone() }
    }

    /// Checks only the names on this command line. A name from an earlier enrolment may be that of a removed host.
    pub fn check(&self, name: &str, situation: &Situation) -> Result<(), No> {
        if let Some(node) = self.prefer.iter().flatten().find(|node| !situation.nodes.contains_key(*node)) {
            return Err(No(match node.as_str() {
                "" => "--prefer needs a node; --reset prefer takes the option back".into(),
                node => format!("{node}: not one of the cluster's nodes"),
            }));
        }
        for other in self.apart.iter().flatten() {
            if other.is_empty() {
                return Err(No("--apart needs a domain; --reset apart takes the option back".into()));
            }
            check_name(other).map_err(|why| No(format!("--apart: {}", nines_cli::clean(&why))))?;
        }
        let former = situation.domains.get(name).map(|former| &former.value);
        let wanted = self.applied_to(former);
        if wanted.standby && wanted.has_disk_limit() {
            return Err(No(format!(
                "{name}: --standby allows no limit for its disks, which would hold up each checkpoint"
            )));
        }
        if self.probe_restart.is_some() && wanted.probe.is_none() {
            return Err(No(format!("{name}: --probe-restart needs --probe ADDRESS:PORT")));
        }
        for other in self.apart.iter().flatten().filter(|other| !situation.domains.contains_key(*other)) {
            log(format_args!("{name}: is kept apart from `{other}' only when that domain is enrolled too"));
        }
        Ok(())
    }
}

/// One option of `enroll`, such as `--class 2`.
#[derive(Debug, PartialEq, Eq)]
pub struct EnrollOption {
    /// With its dashes.
    pub name: &'static str,
    /// `None`: the option is a flag.
    pub value: Option<String>,
}

impl fmt::Display for EnrollOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{} {value}", self.name),
            None => f.write_str(self.name),
        }
    }
}

/// The options of `enroll` that produce this enrolment. Defaults are left out.
pub fn options_of(enrolment: &Enrolment) -> Vec<EnrollOption> {
    let Enrolment { prefer, apart, class, delay, probe, probe_restart, best_effort, copies, rebuild_after, .. } =
        enrolment;
    let after = |seconds: u64| if seconds >= NEVER { "never".into() } else { seconds.to_string() };
    let with_value = |name: &'static str, value: String| EnrollOption { name, value: Some(value) };
    let flag = |name: &'static str| EnrollOption { name, value: None };
    let options = [
        (!prefer.is_empty()).then(|| with_value("--prefer", prefer.join(","))),
        (!apart.is_empty()).then(|| with_value("--apart", apart.join(","))),
        (*class != DEFAULT_CLASS).then(|| with_value("--class", class.to_string())),
        (*delay != DEFAULT_DELAY).then(|| with_value("--delay", delay.to_string())),
        probe.map(|probe| with_value("--probe", probe.to_string())),
        probe_restart.map(|seconds| with_value("--probe-restart", seconds.to_string())),
        enrolment.max_pause_ms.map(|limit| with_value("--max-pause", (limit as f64 / 1000.0).to_string())),
        enrolment.disk_rate.map(|bytes| with_value("--disk-rate", with_unit(bytes))),
        enrolment.disk_iops.map(|requests| with_value("--disk-iops", requests.to_string())),
        best_effort.then(|| flag("--best-effort")),
        enrolment.protect.then(|| flag("--protect")),
        enrolment.standby.then(|| flag("--standby")),
        copies.map(|copies| with_value("--copies", copies.to_string())),
        rebuild_after.map(|seconds| with_value("--rebuild-after", after(seconds))),
    ];
    options.into_iter().flatten().collect()
}

/// The result of [`options_of`] as one line, for messages. `None`: the enrolment has only defaults.
pub fn options_text(enrolment: &Enrolment) -> Option<String> {
    let options: Vec<_> = options_of(enrolment).iter().map(ToString::to_string).collect();
    if options.is_empty() { None } else { Some(options.join(" ")) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        rules: Rules,
    }

    fn after(former: Option<&Enrolment>, line: &str) -> Enrolment {
        Line::parse_from(std::iter::once("enroll").chain(line.split_whitespace())).rules.applied_to(former)
    }

    #[test]
    fn a_rate_needs_its_unit() {
        assert_eq!(
            ["64k", "50M", "2GiB/s", "1024mb"].map(|text| with_unit(rate(text).unwrap())),
            ["64k", "50m", "2g", "1g"]
        );
        assert!(
            ["50", "50b", "63k", "m", "-1m", "1.5m", "1t", "99999999999g", ""].iter().all(|text| rate(text).is_err())
        );
    }

    #[test]
    fn each_option_stays_until_it_is_changed_or_reset() {
        let all = ["prefer a,b", "apart db", "class 1", "delay 7", "probe 192.0.2.1:80", "probe-restart 30"];
        let all: Vec<_> = all
            .iter()
            .chain(&[
                "max-pause 2.3",
                "disk-rate 1500k",
                "disk-iops 200",
                "best-effort",
                "copies 3",
                "rebuild-after never",
            ])
            .map(|one| format!("--{one}"))
            .collect();
        let first = after(None, &all.join(" "));
        assert_eq!(options_text(&first), Some(all.join(" ")));
        assert_eq!(after(Some(&first), ""), first);
        assert_eq!(after(Some(&first), "--prefer c"), Enrolment { prefer: vec!["c".into()], ..first.clone() });
        for option in &all {
            let reset = format!("--reset {}", option[2..].split(' ').next().unwrap());
            let others: Vec<_> = all.iter().filter(|other| *other != option).cloned().collect();
            assert_eq!(options_text(&after(Some(&first), &reset)), Some(others.join(" ")), "{reset}");
        }
        assert_eq!(after(Some(&first), "--reset all"), after(None, ""));
        assert_eq!(options_text(&after(Some(&first), "--reset all --class 2")).unwrap(), "--class 2");
    }
}
