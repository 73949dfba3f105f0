//! Changes the cluster's configuration: installs a file, or rolls back to an earlier version.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use cluster_conf::check::{Severity, check};
use nines_cli::{Exit, No, record};
use nines_proto::ctl::{Client, ConfStored};
use serde_json::json;

use super::{agents::Installed, check as found, read, with_text};
use crate::forecast::before_update;

/// How long an update may take. Every member has to write it to its disk.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// `cluster-conf update`. With `agents`, the fence devices are also checked with their agents.
pub fn update(client: &mut Client, file: &Path, agents: bool, json: bool) -> anyhow::Result<Exit> {
    let text = read_newer(client, file, agents)?;
    commit(client, &text, json)
}

/// Installs the file as the cluster's configuration, and returns its version. Logs the nodes that have not stored it.
pub fn distribute(client: &mut Client, file: &Path) -> anyhow::Result<u32> {
    let text = read_newer(client, file, false)?;
    before_update(client, &text)?;
    let (version, nodes) = client.conf_update(&text, Some(UPDATE_TIMEOUT))?;
    for ConfStored { node, why, .. } in nodes.iter().filter(|node| !node.stored) {
        nines_cli::log(format_args!("{node} has not stored version {version} yet: {why}"));
    }
    Ok(version)
}

/// Reads the file. Fails if it has an error, or if its version is not higher than the cluster's.
fn read_newer(client: &mut Client, file: &Path, agents: bool) -> anyhow::Result<String> {
    let text = read(file)?;
    let version = validate(file, &text, agents)?;
    let status = client.status()?;
    if version <= status.config_version {
        bail!(No(format!(
            "{}: config_version is {version}, but the cluster has {}: set it to {}",
            file.display(),
            status.config_version,
            status.config_version + 1
        )));
    }
    Ok(text)
}

/// `cluster-conf rollback`: installs the text of an earlier `version` under the next number.
pub fn rollback(client: &mut Client, version: u32, json: bool) -> anyhow::Result<Exit> {
    let (_, text) = with_text(client.conf(Some(version))?)?;
    let present = client.status()?.config_version;
    if version == present {
        bail!(No(format!("version {version} is the configuration already: nothing to roll back")));
    }
    let Some(next) = present.checked_add(1) else {
        bail!("config_version {present} is the highest possible, and cannot be raised")
    };
    let text = cluster_conf::edit::with_version(&text, next)?;
    validate(Path::new(&format!("version {version}")), &text, false)?;
    commit(client, &text, json)
}

/// Checks the text and prints all findings to stderr. Returns the text's version if there is no error.
fn validate(name: &Path, text: &str, agents: bool) -> anyhow::Result<u32> {
    let installed = Installed { runs_agents: agents, looks_up: false.into() };
    let report = check(text, Some(&installed));
    for finding in &report.findings {
        nines_cli::log(format_args!("{}", found::line(name, finding)));
    }
    match &report.conf {
        Some(conf) if found::is_good(&report, false) => Ok(conf.version),
        _ => {
            let errors = report.count(Severity::Error);
            bail!(No(format!(
                "{}: not used: {errors} error{} in this file",
                name.display(),
                if errors == 1 { "" } else { "s" }
            )))
        }
    }
}

/// Sends the text to the cluster, and prints which nodes have stored it.
fn commit(client: &mut Client, text: &str, json: bool) -> anyhow::Result<Exit> {
    before_update(client, text)?;
    let (version, nodes) = client.conf_update(text, Some(UPDATE_TIMEOUT))?;
    let mut out = nines_cli::stdout();
    if json {
        writeln!(out, "{}", json!({"version": version, "nodes": nodes}))?;
    } else {
        table(&mut out, version, &nodes)?;
    }
    out.flush()?;
    Ok(if nodes.iter().all(|node| node.stored) { Exit::Ok } else { Exit::No })
}

fn table(out: &mut impl Write, version: u32, nodes: &[ConfStored]) -> io::Result<()> {
    writeln!(out, "version {version} is the configuration")?;
    for ConfStored { node, stored, why } in nodes {
        writeln!(out, "{}", record([node.as_str(), if *stored { "stored" } else { "not-stored" }, why]))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_a_line() {
        let node = |node: &str, stored, why: &str| ConfStored { node: node.into(), stored, why: why.into() };
        let mut out = Vec::new();
        table(&mut out, 7, &[node("n1", true, ""), node("n2", false, "disk\tfull\x1b")]).unwrap();
        let wanted = "version 7 is the configuration\nn1\tstored\t-\nn2\tnot-stored\tdisk\\tfull\\u{1b}\n";
        assert_eq!(String::from_utf8(out).unwrap(), wanted);
    }
}
