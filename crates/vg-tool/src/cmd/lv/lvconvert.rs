//! lvconvert: merges snapshots into their origins.

use crate::cmd::{Command, no_such_syntax, wrong_usage};
use crate::each::{each, exit_code};
use crate::merge::merge;
use crate::opts::opt;
use crate::session::Session;
use crate::stop::Result;
use crate::target::Named;

pub const COMMAND: Command = Command {
    name: "lvconvert",
    about: "merge snapshots into their origins",
    usage: "--merge [-b] VG/SNAPSHOT...",
    examples: &[(
        "lvconvert --merge pool/before-upgrade",
        "its origin gets the snapshot's content, and the snapshot goes",
    )],
    options: &[&[
        opt("merge", None, None, "give the origin the content of the snapshot, and remove the snapshot"),
        opt("background", Some('b'), None, "do not wait; vg-extender or a second lvconvert --merge ends the merge"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if !options.has("merge") || options.args.is_empty() {
        return Err(no_such_syntax("lvconvert"));
    }
    let name = |text: &String| match Named::parse(&session.conf, text)? {
        Named { vg, lv: Some(lv) } => Ok((vg, lv)),
        Named { .. } => Err(wrong_usage("lvconvert", "Please specify a logical volume path.")),
    };
    let names = options.args.iter().map(name).collect::<Result<Vec<_>>>()?;
    Ok(exit_code(each(names, |(vg, lv)| merge(session, &vg, &lv).map(|()| true))))
}
