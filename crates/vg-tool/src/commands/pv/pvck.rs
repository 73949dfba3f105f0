//! pvck: shows and repairs the label and the metadata areas of a disk.

use lvm2_format::label::SECTORS;

use crate::args::keep_going::{each, exit_code};
use crate::args::options::{bad_value, opt};
use crate::args::stop::{OK, Result, Stop, no_such_syntax, wrong_usage};
use crate::changes::pv::inspect::{Settings, Subject, headers, repair, texts};
use crate::changes::session::Session;
use crate::commands::Command;

pub const COMMAND: Command = Command {
    name: "pvck",
    about: "show or repair the label and the metadata areas of a device",
    usage: "DEVICE..., or --dump WHAT [-f FILE] DEVICE, or --repair -f FILE DEVICE",
    examples: &[
        ("pvck --dump metadata_search /dev/sdb", "list the texts that are left on a disk without a label"),
        ("pvck --dump metadata_search --settings seqno=12 -f meta /dev/sdb", "save one of them"),
        ("pvck --repair -f meta /dev/sdb", "write the label and the metadata again"),
    ],
    options: &[&[
        opt("dump", None, Some("WHAT"), "headers, metadata, metadata_all, metadata_search or metadata_area"),
        opt("repair", None, None, "write the label and the metadata of a local group's device from the file"),
        opt("file", Some('f'), Some("FILE"), "the new file for a dump, or the metadata for a repair"),
        opt(
            "settings",
            None,
            Some("KEY=VALUE"),
            "seqno, metadata_offset, pv_uuid, mda_num, mda[2]_offset, mda[2]_size",
        ),
        opt("pvmetadatacopies", None, Some("1|2"), "which metadata area to dump"),
        opt("labelsector", None, Some("0..3"), "the sector whose headers are dumped"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let settings = Settings::parse(options)?;
    let sector =
        |text: &str| text.parse().ok().filter(|it| *it < SECTORS).ok_or_else(|| bad_value("labelsector", text));
    let sector = options.value("labelsector").map(sector).transpose()?;
    match (options.value("dump"), options.has("repair"), options.value("file"), options.args.as_slice()) {
        (None, false, None, paths @ [_, ..]) => return Ok(exit_code(each(paths, |path| check(session, path)))),
        (None, true, Some(file), [path]) => repair::repair(session, path, file, &settings)?,
        (Some("headers"), false, _, [path]) => {
            let subject = Subject::open(path)?;
            let label_sector = subject.label.as_ref().map_or(1, |label| label.sector);
            headers::dump(session.say, &subject, sector.unwrap_or(label_sector))?;
        }
        (Some("metadata_area"), false, None, _) => {
            return Err(wrong_usage("pvck", "--dump metadata_area needs --file."));
        }
        (Some(what @ ("metadata" | "metadata_all" | "metadata_search" | "metadata_area")), false, _, [path]) => {
            texts::dump(session, &Subject::open(path)?, &settings, what)?;
        }
        (Some(other), false, _, [_]) => return Err(bad_value("dump", other)),
        _ => return Err(no_such_syntax("pvck")),
    }
    Ok(OK)
}

fn check(session: &Session, path: &str) -> Result<bool> {
    let label = Subject::open(path)?.label.map_err(|cause| {
        session.say.result(format_args!("CHECK: {cause}"));
        Stop::failed(format_args!("Could not find LVM label on {path}"))
    })?;
    session.say.result(format_args!("Found label on {path}, sector {}, type=LVM2 001", label.sector));
    for area in label.metadata {
        session.say.result(format_args!("Found text metadata area: offset={}, size={}", area.offset, area.size));
    }
    Ok(true)
}
