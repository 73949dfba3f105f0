//! vgimportclone: makes copies of a group's disks a group of their own.

use crate::args::options::opt;
use crate::args::stop::{OK, Result, no_such_syntax};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::vg::regroup::import_clones;
use crate::commands::Command;

pub const COMMAND: Command = Command {
    name: "vgimportclone",
    about: "make copies of a group's disks a group of their own",
    usage: "[-n NAME] [-i] DEVICE...",
    examples: &[("vgimportclone -n yesterday /dev/loop0", "an image of the only disk of a group, beside the original")],
    options: &[&[
        opt("basevgname", Some('n'), Some("NAME"), "the new name; a number is added if it is taken"),
        opt("import", Some('i'), None, "also if the group is exported"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    if options.args.is_empty() {
        return Err(no_such_syntax("vgimportclone"));
    }
    let base = options.value("basevgname").map(|name| target::new_group(session, name)).transpose()?;
    import_clones(session, &options.args, base.as_deref())?;
    Ok(OK)
}
