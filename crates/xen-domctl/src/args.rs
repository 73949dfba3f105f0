//! The command line of xen-domctl, as clap parses it. The doc comments in this file are the text of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use nines_proto::records::Reason;

use crate::cmd::create::Losses;
use crate::cmd::maintenance::Order;
use crate::cmd::remove::Removal;
use crate::cmd::sizes::mebibytes;
use crate::cmd::{grow, import, passthrough, receive, set, snapshot, wanted};
use crate::enrolled::rules::Rules;
use crate::migrate;

/// Create, list, move and stop Xen domains (VMs) in the cluster.
#[derive(Debug, Parser)]
#[command(name = "xen-domctl", version, about, disable_help_subcommand = true, after_help = passthrough::help())]
#[command(help_template = crate::help::template())]
pub struct Args {
    /// Control socket of cluster-join [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", global = true)]
    pub(crate) socket: Option<PathBuf>,
    /// Do not send the command to the host that has its domain
    #[arg(long, global = true)]
    pub(crate) here: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Have the cluster start an enrolled domain on the best host
    Start(wanted::Order),
    /// Have an enrolled domain shut down, and stay off
    Stop(wanted::Order),
    /// Have an enrolled domain shut down, and start with its present settings
    Restart(wanted::Order),
    /// Show what has happened to a domain or to all, and who did it
    History {
        domain: Option<String>,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Start a domain on this host
    Create {
        /// A domain file, or a NAME: /etc/xen/auto/NAME or /etc/xen/NAME, with or without .cfg
        #[arg(value_name = "FILE|NAME")]
        file: PathBuf,
        /// Attach to the domain's console once it runs
        #[arg(short, long)]
        console: bool,
        /// For xen-keeper: start the domain only if it should still run
        #[arg(long, hide = true)]
        kept: bool,
        #[command(flatten)]
        losses: Losses,
        #[command(flatten)]
        spare: Spare,
    },
    /// List the domains of this host, or of the cluster
    List {
        /// Only these domains of this host
        #[arg(value_name = "DOMAIN", conflicts_with = "cluster")]
        domains: Vec<String>,
        /// List the domains of all hosts of the cluster
        #[arg(long)]
        cluster: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Measure for a second each guest's use of disks, network and CPUs; the busiest disks come first
    Load {
        /// Only the guests on the host of this domain
        domain: Option<String>,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Show a domain's settings, and how the running domain differs from them
    Show {
        domain: String,
        /// Print the domain's file instead
        #[arg(long, conflicts_with = "json")]
        file: bool,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// Change an enrolled domain's settings permanently, and while it runs where Xen can
    Set(Box<set::edit::Changes>),
    /// Make a disk of a domain larger, also while it runs
    #[command(allow_missing_positional = true)]
    Grow {
        domain: String,
        /// The guest's name for the disk, if it has several: xvdb
        vdev: Option<String>,
        /// The new size, or with a plus how much to add: 20g, +5g
        #[arg(value_parser = grow::size)]
        size: grow::Size,
        /// Print one JSON object that says whether anything has changed
        #[arg(long)]
        json: bool,
    },
    /// Copy all disks of a domain, as they are at one instant, to a new volume
    Snapshot {
        domain: String,
        #[arg(value_parser = snapshot::label)]
        label: String,
        /// Erase the snapshot instead
        #[arg(long)]
        remove: bool,
        /// Print one JSON object that says whether anything has changed
        #[arg(long)]
        json: bool,
    },
    /// Write a backup to standard output or to restic, as domu-backup does
    Backup {
        domain: String,
        #[command(flatten)]
        options: crate::backup::Options,
    },
    /// List the snapshots of a domain
    Snapshots {
        domain: String,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Give a stopped domain the data of a snapshot again; all later writes are lost
    Rollback {
        domain: String,
        label: String,
        /// Print one JSON object that says whether anything has changed
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        answer: Answer,
    },
    /// Make the cluster forget a domain, and with --volumes erase its data
    Remove {
        #[command(flatten)]
        removal: Removal,
        #[command(flatten)]
        answer: Answer,
    },
    /// List the copies of the domains' data, and which ones are in sync
    Copies {
        domain: Option<String>,
        /// Record the copies of a domain that has not run yet
        #[arg(long, requires = "domain", conflicts_with_all = ["json", "forget"])]
        record: bool,
        /// Remove the record of a domain that is deleted, or has no mirror any more
        #[arg(long, requires = "domain", conflicts_with = "json")]
        forget: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Attach a running domain's stale copies again, so that the guest resyncs them
    Heal {
        domain: String,
        /// Discard the writes that only this copy has, and resync the whole copy
        #[arg(long, value_name = "VG/LV")]
        overwrite: Option<String>,
        /// Give up the copies whose disks are missing, and rebuild them on other disks now; also for a raid1 VG/LV
        #[arg(long, conflicts_with = "overwrite")]
        rebuild: bool,
        /// For a keeper: do only what is due, and attach no copy that the guest has already
        #[arg(long, hide = true)]
        kept: bool,
    },
    /// Read and compare the copies of a domain, or of this host's domains that were not scrubbed for 30 days
    Scrub {
        domain: Option<String>,
        /// Read no disk: print where the last scrub found differences, and the commands that repair them
        #[arg(long, requires = "domain")]
        last: bool,
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Ask a domain to shut down, then free its volumes and its lock
    Shutdown {
        domain: String,
        /// Let the keepers start the domain again if it is enrolled; use this when the host shuts down
        #[arg(long)]
        again: bool,
        #[command(flatten)]
        patience: Patience,
    },
    /// Ask a domain to reboot, and wait until it has started again
    Reboot {
        domain: String,
        #[command(flatten)]
        patience: Patience,
    },
    /// End a domain at once, and free its volumes and its lock
    Destroy {
        domain: String,
        /// Let the keepers start the domain again if it is enrolled; use this when the host shuts down
        #[arg(long)]
        again: bool,
    },
    /// Attach to a domain's console; Ctrl-] leaves it
    Console { domain: String },
    /// List the consoles of this host's domains
    Consoles {
        /// Print one JSON object a line
        #[arg(long)]
        json: bool,
    },
    /// Pause a domain; it keeps its memory
    Pause { domain: String },
    /// Resume a paused domain
    Unpause { domain: String },
    /// Write a domain's memory to a file and end the domain; it does not start until it is restored
    Save { domain: String, file: PathBuf },
    /// Resume a saved domain on this host; a file can be restored only once
    #[command(allow_missing_positional = true)]
    Restore {
        /// The name that the domain in the file must have
        domain: Option<String>,
        file: PathBuf,
        /// Leave the domain paused
        #[arg(short, long)]
        paused: bool,
        #[command(flatten)]
        spare: Spare,
    },
    /// Release the lock of a saved domain; the domain stays saved
    Release { domain: String },
    /// Write a domain's memory to a file for a debugger; the domain is paused meanwhile
    DumpCore { domain: String, file: PathBuf },
    /// Ask a guest to use more or less memory, up to its maxmem
    #[command(visible_alias = "set-mem")]
    MemSet {
        domain: String,
        /// In MiB, or with a unit: 512, 2g
        #[arg(value_parser = mebibytes)]
        size: u32,
        #[command(flatten)]
        spare: Spare,
    },
    /// Set the most memory that a domain may have
    MemMax {
        domain: String,
        /// In MiB, or with a unit: 512, 2g
        #[arg(value_parser = mebibytes)]
        size: u32,
    },
    /// Ask a guest to use more or fewer CPUs, up to its maxvcpus
    VcpuSet {
        domain: String,
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
        /// Allow more CPUs than this host has
        #[arg(short, long)]
        ignore_host: bool,
    },
    /// Attach a disk to a running domain
    BlockAttach {
        domain: String,
        /// As in a domain file, or in parts: phy:vg/data xvdb w
        #[arg(required = true)]
        disk: Vec<String>,
    },
    /// Detach a disk from a running domain
    BlockDetach {
        domain: String,
        /// The guest's name for the disk, such as xvdb
        vdev: String,
        /// Detach the disk even if the guest still uses it
        #[arg(short, long)]
        force: bool,
    },
    /// Put a file into the CD drive of an HVM guest
    CdInsert { domain: String, vdev: String, file: PathBuf },
    /// Empty the CD drive of an HVM guest
    CdEject { domain: String, vdev: String },
    /// Attach a NIC to a running domain
    NetworkAttach {
        domain: String,
        /// As in a domain file, or in parts: bridge=xenbr0 mac=00:16:3e:00:00:01
        vif: Vec<String>,
    },
    /// Detach a NIC from a running domain
    NetworkDetach {
        domain: String,
        /// The NIC's number in network-list, or its MAC address
        card: String,
    },
    /// Give a running domain another name in the whole cluster
    Rename { domain: String, name: String },
    /// Move a running domain to another host
    Migrate {
        domain: String,
        /// The other host's name in cluster.conf, with or without its DNS domain
        node: String,
        /// Accepted for compatibility with xm: every migration is live
        #[arg(short, long)]
        live: bool,
        /// Call the migration off if the guest would stand still for longer than this [default: as enrolled]
        #[arg(long, value_name = "SECS", value_parser = xen_host::pause::parse_limit)]
        max_pause: Option<u64>,
        /// TCP port of the other host's `xen-domctl receive`
        #[arg(long, default_value_t = migrate::PORT)]
        port: u16,
        /// For xen-keeper: wait for another command that is working on the domain
        #[arg(long, hide = true)]
        kept: bool,
        #[command(flatten)]
        session: Session,
        #[command(flatten)]
        spare: Spare,
    },
    /// Receive domains from other hosts, in the foreground
    Receive(receive::Options),
    /// Have the cluster keep a domain running, and fail it over when its host dies
    Enroll {
        /// Domain files, or NAMEs as for `create`; the options apply to each
        #[arg(value_name = "FILE|NAME", required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        rules: Rules,
        #[command(flatten)]
        answer: Answer,
    },
    /// Stop keeping a domain running; the domain is not shut down
    Unenroll {
        domain: String,
        #[command(flatten)]
        answer: Answer,
    },
    /// Say for each host why it can or cannot run an enrolled domain
    Explain { domain: String },
    /// Move the enrolled domains that would be better placed on another host, and their data
    Balance {
        /// First move copies, until the hosts' disks are about equally full
        #[arg(long)]
        data: bool,
        /// Only show the moves
        #[arg(long)]
        dry_run: bool,
        /// Print one JSON object a line
        #[arg(long, requires = "dry_run")]
        json: bool,
    },
    /// Compare the hosts' CPUs, and print a line for domain files that hides their differences
    Cpuid {
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the files that enrolled domains boot from, and keep their packages on this host
    BootFiles,
    /// Move all domains away from a host, and back afterwards
    Maintenance(Order),
    /// For xen-keeper: free the volumes and the lock of a domain that has ended
    #[command(hide = true)]
    PutAway {
        domain: String,
        /// The domain's new state: stopped or given-up
        #[arg(long)]
        state: Option<String>,
        /// The reason, as the domain's enrolment and the history store it
        #[arg(long, default_value = "")]
        why: Reason,
    },
    /// For xen-keeper: clean up after a killed command, or handle a domain that has lost its xl monitor process
    #[command(hide = true)]
    Tend { domain: String },
    /// For xen-keeper: destroy a domain that stays suspended, and keep its lock
    #[command(hide = true)]
    EndHung {
        domain: String,
        id: u32,
        /// The domain runs, but does not answer its probe
        #[arg(long)]
        silent: bool,
    },
    /// For domu-new: check images, and print the VM that they describe
    #[command(hide = true)]
    NewMachine {
        #[arg(long)]
        look: bool,
        work: PathBuf,
        images: Vec<PathBuf>,
    },
    /// For domu-new: check a NIC's bridge, VLAN, address and MTU, and print it for a domain file
    #[command(hide = true)]
    NewCard { name: String, values: Vec<String> },
    /// For domu-new: make the volumes and the file
    #[command(hide = true)]
    NewDomain {
        #[command(flatten)]
        making: crate::making::Making,
        #[command(subcommand)]
        step: import::Step,
    },
    /// Print this help, or that of a command
    Help { command: Option<String> },
    /// The command that xl runs to reach `migrate`
    #[command(hide = true)]
    MigratePipe { socket: PathBuf },
    #[command(external_subcommand)]
    Passed(Vec<OsString>),
}

/// For the commands that ask before they take a guest's data or settings away.
#[derive(Debug, clap::Args)]
pub(crate) struct Answer {
    /// Do not ask before data or settings are taken away
    #[arg(short, long)]
    yes: bool,
}

/// For the commands that give a domain memory on some host.
#[derive(Debug, clap::Args)]
pub(crate) struct Spare {
    /// Let a domain that is not enrolled take the memory that a failover of the enrolled ones needs
    #[arg(long)]
    best_effort: bool,
}

/// How a guest is asked to shut down.
#[derive(Debug, clap::Args)]
pub(crate) struct Patience {
    /// How many seconds the guest may take
    #[arg(long, value_name = "SECS", default_value_t = 120)]
    pub wait: u64,
    /// Accepted for compatibility with xl: the command always waits
    #[arg(short = 'w')]
    _waits: bool,
    /// Accepted for compatibility with xl: an HVM guest without Xen's drivers always gets an ACPI button event
    #[arg(short = 'F')]
    _presses: bool,
}

/// How two hosts prove to each other that they belong to the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Session {
    /// The cluster's configuration [default: $CLUSTER_CONF or /etc/cluster/cluster.conf]
    #[arg(long, value_name = "FILE")]
    pub conf: Option<PathBuf>,
    /// The cluster's key [default: cluster.conf's keyfile or /etc/cluster/cluster.key]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
}

impl Command {
    pub fn is_confirmed(&self) -> bool {
        match self {
            Self::Enroll { answer, .. }
            | Self::Unenroll { answer, .. }
            | Self::Remove { answer, .. }
            | Self::Rollback { answer, .. } => answer.yes,
            _ => false,
        }
    }

    pub fn is_best_effort(&self) -> bool {
        match self {
            Self::Create { spare, .. }
            | Self::Restore { spare, .. }
            | Self::MemSet { spare, .. }
            | Self::Migrate { spare, .. } => spare.best_effort,
            _ => false,
        }
    }

    /// The domain in whose history `main` records this command. A command that may change nothing, or that reads the
    /// domain's name from a file, returns `None` and writes its own entry.
    pub fn domain_to_note(&self) -> Option<&str> {
        match self {
            Self::Shutdown { domain, .. }
            | Self::Destroy { domain, .. }
            | Self::Reboot { domain, .. }
            | Self::Pause { domain, .. }
            | Self::Unpause { domain, .. }
            | Self::Save { domain, .. }
            | Self::Release { domain, .. }
            | Self::MemSet { domain, .. }
            | Self::MemMax { domain, .. }
            | Self::VcpuSet { domain, .. }
            | Self::BlockAttach { domain, .. }
            | Self::BlockDetach { domain, .. }
            | Self::CdInsert { domain, .. }
            | Self::CdEject { domain, .. }
            | Self::NetworkAttach { domain, .. }
            | Self::NetworkDetach { domain, .. }
            | Self::Rename { domain, .. }
            | Self::Rollback { domain, .. }
            | Self::Unenroll { domain, .. }
            | Self::Migrate { domain, kept: false, .. }
            | Self::Heal { domain, kept: false, .. }
            | Self::Copies { domain: Some(domain), forget: true, .. } => Some(domain),
            _ => None,
        }
    }

    /// The domain, if this command is to run on the host that has it. Keepers and shutdown scripts always mean their own
    /// host: a domain that has just moved away must not be stopped at its new place.
    pub fn domain_for_its_host(&self) -> Option<&str> {
        match self {
            Self::Shutdown { domain, again: false, .. }
            | Self::Destroy { domain, again: false }
            | Self::Reboot { domain, .. }
            | Self::Migrate { domain, kept: false, .. }
            | Self::Console { domain }
            | Self::Load { domain: Some(domain), .. }
            | Self::Show { domain, file: false, .. }
            | Self::Snapshot { domain, remove: false, .. }
            | Self::Backup { domain, .. }
            | Self::Grow { domain, .. } => Some(domain),
            Self::Set(changes) => Some(&changes.domain),
            _ => None,
        }
    }
}
