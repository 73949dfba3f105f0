//! The command lines of domu-backup and domu-restore, as clap parses them. The doc comments in this file are the text
//! of `--help`.

use std::path::PathBuf;

use backup_store::settings::mebibytes;
use nines_proto::records::Volume;

const BACKUP: &str = "Examples:
  domu-backup web-00 /srv/backup/web-00
  domu-backup web-00 - | zstd >web-00.zst
  domu-backup --restic web-00
  domu-backup --all

Type it on any host. A running guest goes on, and a stopped one cannot start meanwhile.
Of a mirror, only one copy in sync is backed up. domu-restore makes a new domain from the backup, or checks it.";

const RESTORE: &str = "Examples:
  domu-restore /srv/backup/web-00 web-00-tuesday
  zstd -dc web-00.zst | domu-restore - web-00-tuesday
  domu-restore --check /srv/backup/web-00
  domu-restore --in-place /srv/backup/web-00 web-00
  domu-restore --list
  domu-restore --restic web-00 web-00-tuesday
  domu-restore --restic web-00 --extract /etc/fstab >fstab

It creates new volumes, with the copies of a mirror on different hosts, and writes /etc/xen/NAME.cfg.
The domain is not started, because the guest has its old IP address. If anything fails, all steps are undone.";

/// Back up a domain (VM): write its file and its volumes, as they are at one moment, to a file, a pipe or restic
#[derive(Debug, clap::Parser)]
#[command(name = "domu-backup", version, after_help = BACKUP, args_override_self = true)]
pub struct Backup {
    /// The domain
    #[arg(required_unless_present = "all")]
    pub(super) name: Option<String>,
    /// The file to write, or - for standard output
    #[arg(value_name = "FILE", required_unless_present_any = ["all", "restic"], conflicts_with = "restic")]
    pub(super) output: Option<PathBuf>,
    #[command(flatten)]
    pub(super) options: Options,
    /// Make the nightly backups that are due on this host, remove old ones, and verify a part of the repository
    #[arg(long, conflicts_with_all = ["name", "file"])]
    all: bool,
    /// The domain's file; by default the enrolled one, or the one in /etc/xen
    #[arg(long)]
    pub(super) file: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Write to the restic repository that /etc/default/domu-backup names
    #[arg(long)]
    pub(super) restic: bool,
    /// Room for what the guest writes during the backup, such as 2G; by default a tenth of each volume
    #[arg(long, value_name = "SIZE", value_parser = mebibytes)]
    pub(super) snapshot_size: Option<u64>,
}

/// Make a new domain (VM) from a backup of domu-backup, or check a backup
#[derive(Debug, clap::Parser)]
#[command(name = "domu-restore", version, after_help = RESTORE, args_override_self = true)]
pub struct Restore {
    /// The backup, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "list")]
    pub(super) input: Option<PathBuf>,
    /// The domain to make
    #[arg(required_unless_present = "reads", conflicts_with = "reads")]
    pub(super) name: Option<String>,
    /// FILE is a backup in restic: a domain's name for its newest one, or NAME@ID
    #[arg(long)]
    pub(super) restic: bool,
    /// Look only at the backups of the cluster with this id
    #[arg(long, value_name = "ID")]
    pub(super) cluster: Option<String>,
    /// List the backups in restic, or those of one domain
    #[arg(long, group = "reads")]
    pub(super) list: bool,
    /// With --list: print one JSON object a line
    #[arg(long, requires = "list")]
    pub(super) json: bool,
    /// Only read the backup, and say whether it is intact
    #[arg(long, group = "reads")]
    pub(super) check: bool,
    /// Only print this file of the guest, or list a directory whose PATH ends with /
    #[arg(long, value_name = "PATH", group = "reads")]
    pub(super) extract: Option<PathBuf>,
    /// Overwrite the volumes of the stopped domain that the backup was made of
    #[arg(long, conflicts_with = "reads")]
    pub(super) in_place: bool,
    /// Do not ask before the volumes are overwritten
    #[arg(short, long, requires = "in_place")]
    pub(super) yes: bool,
    /// Go on after damage in the backup, list the lost ranges, and exit with 1 if there are any
    #[arg(long, conflicts_with_all = ["list", "extract"])]
    pub(super) salvage: bool,
    /// Restore only this volume of the backup, and make no domain
    #[arg(long, value_name = "VG/LV", conflicts_with = "reads")]
    pub(super) only: Option<Volume>,
    /// Keep the MAC addresses, although the domain gets a new name
    #[arg(long, conflicts_with_all = ["reads", "in_place", "only"])]
    pub(super) keep_mac: bool,
    /// The volume group for all volumes; by default each gets its former one
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["list", "extract", "in_place"])]
    pub(super) vg: Option<String>,
    /// The disks for the copies; by default those of the hosts with the most free space
    #[arg(long, value_name = "DISK,DISK", value_delimiter = ',', conflicts_with_all = ["list", "extract", "in_place"])]
    pub(super) disks: Vec<String>,
}
