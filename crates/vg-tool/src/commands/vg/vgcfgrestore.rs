//! vgcfgrestore: writes the metadata in a backup or archive file to the disks of a group, or lists such files.

use std::path::{Path, PathBuf};

use lvm2_format::Vg;
use lvm2_format::text::{self, Value, timestamp};

use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Context, OK, Result, Stop, no_more, no_such_syntax, wrong_usage};
use crate::changes::session::Session;
use crate::changes::target;
use crate::changes::vg::restore::restore;
use crate::commands::Command;
use crate::disks::archive;
use crate::disks::backup::read;

pub const COMMAND: Command = Command {
    name: "vgcfgrestore",
    about: "write the metadata of a volume group back from a file",
    usage: "[-f FILE] [--force] [--has-data DEVICE] VG, or -l VG, or -l -f FILE",
    examples: &[
        ("vgcfgrestore -l pool", "this host's files of the group, and the command that wrote each"),
        ("vgcfgrestore -f /etc/lvm/archive/pool_00007-1234.vg pool", "undo that command and all later ones"),
    ],
    options: &[&[
        opt("file", Some('f'), Some("FILE"), "the file to read; default /etc/lvm/backup/VG"),
        opt("list", Some('l'), None, "describe the files, and change nothing"),
        opt("force", None, None, "also with thin volumes, or with active volumes whose metadata is lost"),
        opt("has-data", None, Some("DEVICE"), "pvcreate --uuid has labelled this disk, but its copies are intact"),
    ]],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    no_more(options.args.get(1..).unwrap_or_default())?;
    let name = options.args.first().map(|text| target::group(session, text)).transpose()?;
    if let Some(name) = name.as_ref().filter(|name| lvm2_format::name::check(name).is_err()) {
        return Err(wrong_usage("vgcfgrestore", format_args!("Volume group name \"{name}\" is invalid.")));
    }
    let file = options.value("file").map(PathBuf::from);
    match (options.has("list"), name, file) {
        (true, _, Some(file)) => describe(session, &file).map(|()| OK),
        (true, Some(name), None) => Ok(list(session, &name)),
        (false, Some(name), file) => {
            let is_chosen = file.is_some();
            let file = file.unwrap_or_else(|| session.conf.backup_dir().join(&name));
            read_group(&file, &name)
                .and_then(|vg| restore(session, vg, is_chosen))
                .map_err(|stop| stop.then("Restore failed."))?;
            session.say.result(format_args!("Restored volume group {name}."));
            Ok(OK)
        }
        (_, None, _) => Err(no_such_syntax("vgcfgrestore")),
    }
}

fn read_group(path: &Path, name: &str) -> Result<Vg> {
    let bytes = read(path);
    if bytes.as_deref().is_ok_and(lvm2_format::vg::has_invalid_time) {
        crate::args::say::error(format_args!("WARNING: Invalid creation_time in {} is replaced.", path.display()));
    }
    let vg = bytes.and_then(|bytes| Vg::parse(&bytes).at(path.display())).map_err(|stop| {
        stop.then("WARNING: couldn't read volume group metadata from file.")
            .then(format_args!("Failed to read VG {name} from {}", path.display()))
    })?;
    if vg.name != name {
        return Err(Stop::failed(format_args!("'{}' does not contain volume group '{name}'.", path.display())));
    }
    Ok(vg)
}

fn list(session: &Session, name: &str) -> u8 {
    let dir = session.conf.archive_dir();
    let mut files: Vec<PathBuf> = archive::files(&dir, name).into_iter().map(|(_, path)| path).collect();
    if files.is_empty() {
        session.say.result(format_args!("No archives found in {}.", dir.display()));
    }
    let backup = session.conf.backup_dir().join(name);
    if backup.exists() {
        files.push(backup);
    }
    exit_code(each(files, |path| describe(session, &path).map(|()| true)))
}

fn describe(session: &Session, path: &Path) -> Result<()> {
    let bytes = read(path)?;
    let content = String::from_utf8_lossy(&bytes);
    let root = text::parse(&content).at(path.display())?;
    let name = Vg::name_in(&bytes).ok_or("describes no volume group").at(path.display())?;
    let description = root.value("description").and_then(Value::as_text).unwrap_or("<No description>");
    let time = root.value("creation_time").and_then(Value::as_int).and_then(|time| u64::try_from(time).ok());
    let say = session.say;
    say.result(" ");
    say.result(format_args!("File:\t\t{}", path.display()));
    say.result(format_args!("VG name:    \t{name}"));
    say.result(format_args!("Description:\t{description}"));
    say.result(format_args!("Backup Time:\t{}\n", timestamp(time.unwrap_or_default(), false)));
    Ok(())
}
