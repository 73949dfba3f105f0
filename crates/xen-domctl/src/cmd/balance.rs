//! `xen-domctl balance`: shows which enrolled domains would be better placed on another host.

use std::io::Write;

use nines_cli::{Exit, aligned, log};
use serde_json::json;

use crate::cluster::situation;
use crate::context::Context;

pub fn balance(context: &Context, json: bool) -> anyhow::Result<Exit> {
    let proposals = situation(&mut context.cluster()?.client)?.balance();
    let mut out = nines_cli::stdout();
    if json {
        for one in &proposals {
            writeln!(out, "{}", json!({"domain": one.domain, "from": one.from, "to": one.to, "why": one.why}))?;
        }
    } else if proposals.is_empty() {
        writeln!(out, "no enrolled domain would be better placed on another host")?;
    } else {
        let head = ["Domain", "From", "To", "Why"].map(str::to_owned).to_vec();
        let lines = proposals.into_iter().map(|one| vec![one.domain, one.from, one.to, one.why]);
        let lines: Vec<_> = std::iter::once(head).chain(lines).collect();
        out.write_all(aligned(&lines, &[0, 1, 2, 3]).as_bytes())?;
        out.flush()?;
        log(format_args!("to move a domain, type on the host that has it: xen-domctl migrate --live DOMAIN TO"));
    }
    Ok(Exit::Ok)
}
