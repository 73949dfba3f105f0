//! The steps that are missing. A dry run prints the same list that `--write` carries out.

use std::io::Write;

use anyhow::{Context, Result};
use cluster_conf::check::{Severity, check};
use cluster_conf::edit::with_version;
use cluster_conf::{Conf, without_secrets};
use nines_cli::{clean, stdout};
use serde_json::json;

use crate::require;
use crate::shell::Shell;
use crate::survey::Host;
use crate::xml::Xml;

#[derive(Debug)]
struct Step {
    host: String,
    shell: Shell,
    what: String,
    /// A function of `host.sh`, or a program, and its arguments.
    call: Vec<String>,
    /// The path of this host's key, if that is the last argument. It may not exist until an earlier step has run.
    key: Option<String>,
}

#[derive(Debug, Default)]
pub struct Plan {
    steps: Vec<Step>,
    /// The text of cluster.conf after the last step, if it changes.
    conf: Option<String>,
    /// What the administrator should know at the end.
    pub notes: Vec<String>,
}

impl Plan {
    pub fn step(&mut self, host: &Host, what: impl Into<String>, call: &[&str]) {
        let call = call.iter().map(|&word| word.to_owned()).collect();
        self.steps.push(Step {
            host: host.name.clone(),
            shell: host.shell.clone(),
            what: what.into(),
            call,
            key: None,
        });
    }

    pub fn copy_key(&mut self, host: &Host, path: &str) {
        self.step(host, format!("copy {path}"), &["put_key", path]);
        if let Some(step) = self.steps.last_mut() {
            step.key = Some(path.into());
        }
    }

    pub fn drop_export(&mut self, host: &Host, address: &str) {
        self.step(host, format!("take {address} out of /etc/cluster/exports"), &["drop_export", address]);
    }

    /// Checks a new text of cluster.conf, and keeps it for the dry run.
    pub fn accept(&mut self, Xml(text): Xml) -> Result<Conf> {
        for finding in check(&text, None).findings {
            require!(finding.severity != Severity::Error, "the new cluster.conf: {}", finding.what);
        }
        self.conf = without_secrets(&text);
        Ok(Conf::parse("the new cluster.conf", &text)?)
    }

    /// Has the running cluster take the next version of `conf`, unless `edit` changes nothing.
    pub fn update(
        &mut self,
        host: &Host,
        conf: &mut Conf,
        what: &str,
        edit: impl FnOnce(&mut Xml) -> Result<()>,
    ) -> Result<()> {
        let next = with_version(&conf.text, conf.version.saturating_add(1))?;
        let mut xml = Xml(next.clone());
        edit(&mut xml)?;
        if xml.0 != next {
            *conf = self.accept(xml)?;
            self.step(
                host,
                format!("put {what} into cluster.conf, version {}", conf.version),
                &["update_conf", &conf.text],
            );
        }
        Ok(())
    }

    /// Prints each step, and with `write` runs it. Of its output, only the lines that begin with `note: ` are shown.
    pub fn carry_out(&self, write: bool, json: bool) -> Result<()> {
        let print = |object: serde_json::Value, text: &str| -> Result<()> {
            let text =
                if json { object.to_string() } else { text.split('\n').map(clean).collect::<Vec<_>>().join("\n") };
            let mut out = stdout();
            let printed = writeln!(out, "{text}").and_then(|()| out.flush());
            // A reader that has ended, such as head, must not end the work half way with the exit status 0.
            if write { Ok(()) } else { Ok(printed?) }
        };
        for step @ Step { host, what, .. } in &self.steps {
            print(json!({"host": host, "step": what}), &format!("{host}: {what}"))?;
            if write {
                let output = step
                    .run()
                    .with_context(|| format!("{host}: this step has failed, and the same command tries it again"))?;
                for note in output.lines().filter_map(|line| line.strip_prefix("note: ")) {
                    let note = format!("{host}: {note}");
                    print(json!({"note": note}), &note)?;
                }
            }
        }
        if let Some(conf) = self.conf.as_ref().filter(|_| !write) {
            print(json!({"conf": conf}), &format!("\n{}\n", conf.trim_end().replace('\t', "    ").replace('\r', "")))?;
        }
        for note in &self.notes {
            print(json!({"note": note}), note)?;
        }
        let end = match (self.steps.is_empty(), write) {
            (true, _) => "There is nothing to do.",
            (false, true) => "Done.",
            (false, false) => "Nothing was changed. Add --write to do it.",
        };
        print(json!({"changed": write && !self.steps.is_empty()}), end)
    }
}

impl Step {
    fn run(&self) -> Result<String> {
        let key = self.key.as_deref().map(|path| Shell::Local.call(&["print_key", path])).transpose()?;
        self.shell.call(&[&self.call, key.as_slice()].concat())
    }
}
