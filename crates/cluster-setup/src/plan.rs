//! A [`Plan`] is the list of steps that a command still has to run on the hosts, with its warnings and notes. A dry run prints
//! the same list that `--write` carries out.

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

/// The last argument of a step, if that is known only when the step begins.
type LateArgument = Box<dyn Fn() -> Result<String>>;

struct Step {
    host: String,
    shell: Shell,
    /// The step's description for the administrator.
    what: String,
    /// A function of `host.sh`, or a program, and its arguments.
    call: Vec<String>,
    late: Option<LateArgument>,
}

#[derive(Default)]
pub struct Plan {
    steps: Vec<Step>,
    /// The text of cluster.conf after the last step, if it changes.
    conf: Option<String>,
    /// Warnings about what the steps cost or leave unprotected. They are printed before the first step.
    pub losses: Vec<String>,
    /// What the administrator has to do first, such as to shut guests down. `--write` is refused until then, a dry run is not.
    pub obstacles: Vec<String>,
    /// What the administrator should know at the end.
    pub notes: Vec<String>,
    /// Another host on which a cluster-setup is adding machines or disks, see [`crate::turn`].
    pub busy_host: Option<String>,
}

impl Plan {
    /// Adds a step on `host`. `what` describes it, and `call` is the function or program to run, with its arguments.
    pub fn step(&mut self, host: &Host, what: impl Into<String>, call: &[&str]) {
        let call = call.iter().map(|&word| word.to_owned()).collect();
        self.steps.push(Step {
            host: host.name.clone(),
            shell: host.shell.clone(),
            what: what.into(),
            call,
            late: None,
        });
    }

    pub fn copy_key(&mut self, host: &Host, path: &str) {
        self.step(host, format!("copy {path}"), &["put_key", path]);
        // The key may not exist until an earlier step has run.
        let path = path.to_owned();
        self.add_late(move || Shell::Local.call(&["print_key", &path]));
    }

    /// Gives the last step one more argument: what `function` prints on the host `source`. No dry run shows it.
    pub fn add_output_of(&mut self, source: &Host, function: &'static str) {
        let name = source.name.clone();
        let shell = source.shell.clone();
        self.add_late(move || shell.call(&[function]).with_context(|| name.clone()));
    }

    /// As [`Self::update`], for a step that may come hours later. It edits the text that the cluster has then.
    pub fn update_late(&mut self, host: &Host, what: String, edit: impl Fn(&mut Xml) -> Result<()> + 'static) {
        self.step(host, what, &["update_conf"]);
        self.add_late(move || {
            let text = Shell::Local.call(&["print_conf"])?;
            let conf = Conf::parse("cluster.conf", &text)?;
            let mut xml = next_version(&conf)?;
            edit(&mut xml)?;
            Ok(xml.0)
        });
    }

    fn add_late(&mut self, late: impl Fn() -> Result<String> + 'static) {
        if let Some(step) = self.steps.last_mut() {
            step.late = Some(Box::new(late));
        }
    }

    pub fn drop_export(&mut self, host: &Host, address: &str) {
        self.step(host, format!("take {address} out of /etc/cluster/exports"), &["drop_export", address]);
    }

    /// Checks a new text of cluster.conf, and keeps it for the dry run.
    pub fn accept(&mut self, Xml(text): Xml) -> Result<Conf> {
        for finding in check(&text, None).findings {
            require!(finding.severity != Severity::Error, "the new cluster.conf would be invalid: {}", finding.what);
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
        let mut xml = next_version(conf)?;
        let unedited = xml.0.clone();
        edit(&mut xml)?;
        if xml.0 != unedited {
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

        require!(!write || self.obstacles.is_empty(), "{}", self.obstacles.join(" "));
        for loss in &self.losses {
            print(json!({"note": loss}), loss)?;
        }

        for step in &self.steps {
            let Step { host, what, .. } = step;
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

        if !write && let Some(conf) = &self.conf {
            print(json!({"conf": conf}), &format!("\n{}\n", conf.trim_end().replace('\t', "    ").replace('\r', "")))?;
        }
        for note in &self.notes {
            print(json!({"note": note}), note)?;
        }
        for obstacle in &self.obstacles {
            let note = format!("Before --write: {obstacle}");
            print(json!({"note": note}), &note)?;
        }
        let end = if self.steps.is_empty() {
            "There is nothing to do."
        } else if write {
            "Done."
        } else {
            "Nothing was changed. Add --write to do it."
        };
        print(json!({"changed": write && !self.steps.is_empty()}), end)
    }
}

/// The text of `conf` with the next `config_version`.
pub fn next_version(conf: &Conf) -> Result<Xml> {
    Ok(Xml(with_version(&conf.text, conf.version.saturating_add(1))?))
}

impl Step {
    fn run(&self) -> Result<String> {
        let mut call = self.call.clone();
        if let Some(late) = &self.late {
            let argument = late()?;
            call.push(argument);
        }
        self.shell.call(&call)
    }
}
