//! `xen-domctl show`: a domain's settings and rules, and how the running domain differs from them.

use std::collections::BTreeMap;
use std::io::Write;

use nines_cli::{Exit, clean};
use serde::Serialize;

use crate::context::Context;
use crate::definition::{Definition, running_here};
use crate::enrolled::differences::{Difference, plain};
use crate::enrolled::rules::options_text;

/// What is printed. The fields are those of `--json`.
#[derive(Debug, Serialize)]
struct Shown<'a> {
    name: &'a str,
    state: &'a str,
    host: Option<&'a str>,
    enrolled: bool,
    /// The options of `enroll`.
    rules: String,
    memory: u64,
    vcpus: u64,
    disks: Vec<&'a str>,
    vifs: Vec<String>,
    /// The other keys, as xl gets them.
    settings: BTreeMap<&'a str, String>,
    /// `None`: the domain does not run, or its host could not be asked.
    differences: Option<Vec<Difference>>,
    /// The ways in which the domain would stay down after the loss of a host.
    unprotected: Vec<String>,
}

pub fn show(context: &Context, name: &str, only_file: bool, json: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let mut out = nines_cli::stdout();
    let definition = match Definition::find(&mut cluster, name)? {
        Some(definition) => definition,
        // The domain was started from a file somewhere else.
        None => {
            let domain = running_here(&mut cluster, name)?.ok_or_else(|| Definition::unknown(name))?;
            Definition { path: name.into(), text: domain.to_xl(), domain, enrolment: None }
        }
    };
    if only_file {
        write!(out, "{}", definition.text)?;
        return Ok(Exit::Ok);
    }

    let situation = cluster.situation()?;
    let domain = &definition.domain;
    let host = situation.held.get(name).map(|holder| holder.node.as_str());
    let is_other = |key: &str| !["name", "memory", "vcpus", "disk", "vif"].contains(&key);
    let settings = domain.settings.iter().filter(|(key, _)| is_other(key));
    let shown = Shown {
        name,
        state: match (&definition.enrolment, host) {
            (Some(_), _) => situation.standing(name).word(),
            (None, Some(_)) => "up",
            (None, None) => "stopped",
        },
        host,
        enrolled: definition.enrolment.is_some(),
        rules: definition.enrolment.as_ref().and_then(options_text).unwrap_or_default(),
        // These are xl's defaults.
        memory: domain.number("memory").unwrap_or(32),
        vcpus: domain.number("vcpus").unwrap_or(1),
        disks: domain.disks.iter().map(|disk| disk.specification.as_str()).collect(),
        vifs: domain.vifs(),
        settings: settings.map(|(key, value)| (key.as_str(), plain(value))).collect(),
        differences: definition.differences(context, &mut cluster)?,
        unprotected: cluster.exposures(name)?.iter().map(ToString::to_string).collect(),
    };
    if json {
        writeln!(out, "{}", serde_json::to_string(&shown)?)?;
    } else {
        for (key, value) in shown.lines() {
            writeln!(out, "{key:<12} {}", clean(&value))?;
        }
    }
    Ok(Exit::Ok)
}

impl Shown<'_> {
    fn lines(&self) -> Vec<(&str, String)> {
        let on = self.host.map(|host| format!(" on {host}")).unwrap_or_default();
        let enrolled = if self.enrolled { format!("yes {}", self.rules).trim_end().into() } else { "no".into() };
        let mut lines = vec![("name", self.name.into()), ("state", format!("{}{on}", self.state))];
        lines.extend([("enrolled", enrolled), ("memory", self.memory.to_string()), ("vcpus", self.vcpus.to_string())]);
        lines.extend(self.disks.iter().map(|disk| ("disk", (*disk).into())));
        lines.extend(self.vifs.iter().map(|vif| ("vif", vif.clone())));
        lines.extend(self.settings.iter().map(|(key, value)| (*key, value.clone())));
        lines.extend(self.differences.iter().flatten().map(|difference| ("differs", difference.to_string())));
        lines.extend(self.unprotected.iter().map(|why| ("unprotected", why.clone())));
        lines
    }
}
