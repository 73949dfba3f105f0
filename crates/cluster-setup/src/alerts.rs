//! `cluster-setup alerts`: installs a program in `/etc/cluster/notify.d` on each node, which sends the cluster's alerts by
//! mail or to a webhook. A witness gets it too, because when all Xen hosts are dead, only the witness can send an alert.

use anyhow::Result;

use crate::plan::Plan;
use crate::require;
use crate::survey::{Host, Survey};

/// An alert program for `notify.d`.
struct Program {
    name: &'static str,
    text: &'static str,
    /// The command with which it sends, and the package that has this command.
    sender: &'static str,
    package: &'static str,
}

const MAIL: Program = Program {
    name: "mail",
    text: include_str!("../../../scripts/dist/examples/mail"),
    sender: "mail",
    package: "bsd-mailx",
};
const WEBHOOK: Program = Program {
    name: "webhook",
    text: include_str!("../../../scripts/dist/examples/webhook"),
    sender: "curl",
    package: "curl",
};
/// The receiver's line in the default mail program. By this line, `cluster-setup alerts` recognizes that default.
const TO_ROOT: &str = "to=root # until cluster-setup alerts names another address";

/// Has a new node mail its alerts to root.
pub fn plan_default(plan: &mut Plan, survey: &Survey, host: &Host) {
    let call = ["mail_to_root", &with_receiver(MAIL.text, TO_ROOT), &survey.cluster, &host.name];
    plan.step(host, "mail its alerts to root, with /etc/cluster/notify.d/mail", &call);
}

/// The program with `receiver` in place of its line that begins with `to=`.
fn with_receiver(program: &str, receiver: &str) -> String {
    let lines = program.lines().map(|line| if line.starts_with("to=") { receiver } else { line });
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// `to` is a mail address or a URL. With `-`, it is read from standard input.
pub fn plan(survey: &Survey, to: &str) -> Result<Plan> {
    let to = if to == "-" { first_line_of_stdin()? } else { to.into() };
    // An address that was copied from an installed program has quotes.
    let to = to.trim().trim_matches(['\'', '"']);
    let is_url = to.starts_with("https://") || to.starts_with("http://");
    // mail(1) takes some other addresses for files or commands.
    let is_allowed = |it: char| {
        let is_plain = it.is_ascii_alphanumeric() || "@._+-=".contains(it);
        is_plain || (is_url && ":/?&%~#,;!$*()[]{}".contains(it))
    };
    require!(
        to.starts_with(char::is_alphanumeric) && (is_url || to.chars().all(is_allowed)),
        "name a mail address, or a URL that begins with https://. For several addresses, name a mail alias"
    );
    if let Some(odd) = to.chars().find(|it| !is_allowed(*it)) {
        require!(!is_url, "the URL contains {odd:?}: write that with a percent sign, such as %20 for a space");
    }

    let Program { name, text, sender, package } = if is_url { WEBHOOK } else { MAIL };
    let text = with_receiver(text, &format!("to='{to}'"));
    let server = ntfy_server(to).unwrap_or("");
    let mut plan = Plan::default();
    for host in &survey.hosts {
        if host.is_witness {
            plan.step(host, "have cron look for alerts, in /etc/cron.d/fivenines-alerts", &["put_alerts_job"]);
        }
        let call = ["put_alerts", name, &text, sender, package, &survey.cluster, &host.name, server, TO_ROOT];
        plan.step(host, format!("send a test, and write /etc/cluster/notify.d/{name}"), &call);
    }

    plan.notes.push("See that a test arrives from each host.".into());
    if ["hc-ping.com/", "/ping/", "/api/push/"].iter().any(|part| to.contains(part)) {
        plan.notes.push(
            "A dead man's switch takes each alert for a sign of life: see \"Alerts\" in cluster-setup(8).".into(),
        );
    }
    Ok(plan)
}

fn first_line_of_stdin() -> std::io::Result<String> {
    match std::io::stdin().lines().next() {
        Some(line) => line,
        None => Ok(String::new()),
    }
}

/// The server, if the URL has the form of a topic of ntfy, a service for push messages. Only the server can say whether it
/// is one.
fn ntfy_server(url: &str) -> Option<&str> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    // A template of ntfy reads the event itself.
    let has_template = query.split('&').any(|part| part.starts_with("tpl=") || part.starts_with("template="));
    if has_template {
        return None;
    }
    let (server, topic) = path.rsplit_once('/')?;
    let is_topic = !topic.is_empty() && topic.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    (is_topic && server.matches('/').count() == 2).then_some(server)
}
