//! One run of a command: its options, the settings of lvm.conf, and device-mapper.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::Mode;
use nix::errno::Errno;

use crate::args::conf::Conf;
use crate::args::host::Host;
use crate::args::options::Options;
use crate::args::say::{Say, error};
use crate::args::stop::{Context, Result, Stop};
use crate::cluster::lock::{self, Cluster, FileLock, Hints, Kind};
use crate::devices::{Kernel, Mapper, Nodes, Udev};
use crate::disks::dev::Filter;
use crate::disks::groups::{Group, World};

/// The settings and resources of the running command. Nearly every function that changes something takes it.
#[derive(Debug)]
pub struct Session {
    /// The command's name, such as `lvcreate`.
    pub command: &'static str,
    pub options: Options,
    pub conf: Conf,
    /// Which block devices the command may use.
    pub filter: Filter,
    /// Prints results and warnings.
    pub say: Say,
    pub host: Host,
    /// The volumes' names in /dev.
    pub nodes: Nodes,
    /// Test mode: the command checks and prints as usual, and changes no disk, device, key or backup.
    pub is_test: bool,
    /// `None` unless the command line has `@tag` or `--select`.
    pub selection: Option<Box<dyn Selection>>,
    /// The disks of enrolled domains, as VG/LV, that the user has allowed this command to harm.
    pub confirmed: RefCell<BTreeSet<String>>,
    driver: Rc<Driver>,
}

/// What `@tag` and `--select` have chosen. This is a trait because the reports evaluate them, and this layer may not
/// use the reports.
pub trait Selection: std::fmt::Debug {
    /// As [`World::index_of`]. If several groups have this name, a selection can tell them apart.
    fn index_of(&self, world: &World, name: &str) -> Result<usize>;

    /// Fails if another command has changed what was chosen in the group `at`, which is now locked. Only the first call
    /// for a group checks, because this command itself may change what matches.
    fn confirm(&self, session: &Session, world: &World, at: usize) -> Result<()>;
}

/// Device-mapper, opened at its first use, or why it cannot be used.
type Driver = OnceCell<std::result::Result<Kernel, String>>;

/// A guard whose drop waits until udev has handled all devices that this command has created or removed.
#[derive(Debug)]
pub struct WaitForUdev(Rc<Driver>);

impl Drop for WaitForUdev {
    fn drop(&mut self) {
        let Some(Ok(kernel)) = self.0.get() else { return };
        if let Err(cause) = kernel.finish() {
            error(format_args!("WARNING: udev has not handled every change yet: {cause}"));
        }
    }
}

/// The lock for the list of physical volumes and groups, on this host and in its cluster.
#[derive(Debug)]
pub struct GlobalLock {
    // The fields are dropped in this order, the reverse of the order in which the locks were taken.
    _hints: Hints,
    _file: FileLock,
    /// The connection that holds the cluster lock. `None` on a host without cluster.conf.
    pub cluster: Option<Cluster>,
}

impl Session {
    /// Reads lvm.conf and the common options. `line` is the whole command line.
    ///
    /// # Errors
    /// lvm.conf or `--config` cannot be read.
    pub fn new(command: &'static str, options: Options, line: String) -> Result<Self> {
        let settings = crate::args::values::settings(&options)?;
        let overrides: Vec<&str> = options.values("config").chain(settings).collect();
        let conf = Conf::load(&overrides)?.with_command_profile(command, &options)?;
        let only = options.values("devices").flat_map(|list| list.split(',')).map(str::to_owned).collect();
        let filter = Filter::new(&conf, only)?;
        let say = Say { verbose: options.count("verbose"), quiet: options.has("quiet") };
        let nodes = Nodes::new(conf.dev_dir());
        let is_test = options.has("test") || conf.flag("global", "test", false);
        if is_test {
            error("TEST MODE: Metadata will NOT be updated and volumes will not be (de)activated.");
        }
        Ok(Self {
            command,
            options,
            filter,
            say,
            host: Host::new(line),
            nodes,
            is_test,
            conf,
            selection: None,
            confirmed: RefCell::default(),
            driver: Rc::default(),
        })
    }

    /// Fails in test mode. For a command that cannot continue without a real change, or whose caller relies on one.
    ///
    /// # Errors
    /// The command runs in test mode.
    pub fn refuse_test(&self) -> Result<()> {
        if self.is_test {
            return Err(Stop::failed(format_args!(
                "{} cannot do this in test mode. Nothing was changed.",
                self.command
            )));
        }
        Ok(())
    }

    /// Checks that lvm.conf lets this host write labels and metadata.
    ///
    /// # Errors
    /// A setting forbids it. The message names the setting.
    pub fn check_may_change(&self) -> Result<()> {
        let prohibited =
            |setting: &str| Err(Stop::failed(format_args!("Operation prohibited while {setting} is set.")));
        if self.conf.number("global", "locking_type") == Some(4) {
            return prohibited("global/locking_type = 4");
        }
        if self.conf.flag("global", "metadata_read_only", false) {
            return prohibited("global/metadata_read_only");
        }
        if self.conf.flag("config", "abort_on_errors", false)
            && let Some(name) = self.conf.unknown()
        {
            return prohibited("config/abort_on_errors")
                .map_err(|stop| stop.then(format_args!("Configuration setting \"{name}\" unknown.")));
        }
        Ok(())
    }

    /// The system id for a new local group. Warns if lvm.conf names a source for the id, and that source has none.
    #[must_use]
    pub fn id_for_new_group(&self) -> Option<String> {
        let id = self.conf.system_id();
        if let Some(source) = self.conf.text("global", "system_id_source")
            && id.is_none()
            && source != "none"
        {
            self.say.warning(format_args!("No system ID found from system_id_source {source}."));
        }
        id
    }

    /// Whether the command may use device-mapper.
    ///
    /// # Errors
    /// `--driverloaded` is neither y nor n.
    pub fn activation_allowed(&self) -> Result<bool> {
        Ok(self.options.yes_no("driverloaded")?.unwrap_or(true) && self.conf.flag("global", "activation", true))
    }

    /// Device-mapper, or `None` where it cannot be used.
    #[must_use]
    pub fn mapper(&self) -> Option<&dyn Mapper> {
        self.need_mapper().ok()
    }

    /// Device-mapper, for a command that needs it.
    ///
    /// # Errors
    /// Device-mapper cannot be used. The message says why.
    pub fn need_mapper(&self) -> Result<&dyn Mapper> {
        let opened = self.driver.get_or_init(|| match self.activation_allowed() {
            Ok(true) => Kernel::open(Udev::here(!self.options.has("noudevsync"))).map_err(|error| {
                match error.raw_os_error().map(Errno::from_raw) {
                    // ENOENT: there is no device node. ENODEV: the node exists, but has no driver.
                    Some(Errno::ENODEV | Errno::ENOENT) => {
                        format!("{}: the kernel has no device-mapper: modprobe dm_mod", nines_sys::dm::CONTROL)
                    }
                    _ => format!("{}: {error}", nines_sys::dm::CONTROL),
                }
            }),
            Ok(false) => Err("device-mapper is switched off by --driverloaded or global/activation".into()),
            Err(stop) => Err(stop.message),
        });
        opened.as_ref().map(|kernel| kernel as &dyn Mapper).at("Cannot activate or deactivate")
    }

    #[must_use]
    pub fn wait_for_udev(&self) -> WaitForUdev {
        WaitForUdev(Rc::clone(&self.driver))
    }

    /// The device of a volume, if the volume is active on this host.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn is_active(&self, vg: &Vg, lv: &Lv) -> Result<Option<nines_sys::dm::Info>> {
        let Some(mapper) = self.mapper() else { return Ok(None) };
        crate::devices::device(mapper, vg, lv).at(format_args!("{}/{}", vg.name, lv.name))
    }

    /// Whether the family of a volume has any device on this host.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn has_devices(&self, vg: &Vg, lv: &Lv) -> Result<bool> {
        let found = self.mapper().map_or(Ok(false), |mapper| crate::devices::has_devices(mapper, vg, lv));
        found.at(format_args!("{}/{}", vg.name, lv.name))
    }

    /// Prints the warnings about disks, and those about the groups that are `concerned`.
    pub fn warn(&self, world: &World, concerned: impl Fn(&Group) -> bool) {
        let of_groups = world.groups.iter().filter(|group| concerned(group)).flat_map(|group| &group.warnings);
        world.warnings.iter().chain(of_groups).for_each(error);
    }

    /// Prints only the warnings that are not about a particular group.
    pub fn warn_of_disks(&self, world: &World) {
        self.warn(world, |_| false);
    }

    /// Reads all disks for a report.
    ///
    /// This needs no lock: every text has a checksum, and a group whose areas all agree is not being changed. If the
    /// areas differ, this waits for the local command that changes the group, and reads everything once more. A change
    /// by another host is shown as it is, with a warning.
    ///
    /// # Errors
    /// A lock file cannot be made.
    pub fn read_disks(&self) -> Result<World> {
        // xen-domctl asks for nothing that only a slow disk could tell.
        let scan = if std::env::var_os(replica::FOR_DOMAIN).is_some() { World::scan_quickly } else { World::scan };
        let world = scan(&self.conf, &self.filter);
        let torn = world.pvs.iter().flat_map(|pv| &pv.areas).any(|area| area.problem.is_some());
        let unsettled: Vec<String> =
            world.groups.iter().filter(|group| torn || group.unsettled).map(|group| group.vg.name.clone()).collect();
        if (unsettled.is_empty() && !torn) || self.options.has("nolocking") {
            return Ok(world);
        }
        for name in unsettled {
            // Take and release the lock only to wait until the command that changes the group has finished.
            drop(self.file_lock(&format!("V_{name}"), Kind::Shared)?);
        }
        Ok(scan(&self.conf, &self.filter))
    }

    /// Takes a lock of this host: `V_` and a group's name, or `P_global`.
    ///
    /// # Errors
    /// The file cannot be made, or another command has the lock and lvm.conf forbids to wait.
    pub fn file_lock(&self, name: &str, kind: Kind) -> Result<FileLock> {
        let wait = self.conf.flag("global", "wait_for_locks", true);
        let what = || format!("another command of this host, which has the lock {name}");
        nines_cli::with_wait_notice(what, || FileLock::take(&self.conf.locking_dir(), name, kind, wait))
            .map_err(|stop| stop.then(format_args!("Can't get lock for {}", name.trim_start_matches("V_"))))
    }

    /// Takes the lock that a command needs to add or remove physical volumes and groups.
    ///
    /// # Errors
    /// lvm.conf forbids changes, the cluster has no quorum, or another command keeps the lock.
    pub fn lock_global(&self) -> Result<GlobalLock> {
        self.check_may_change()?;
        let cluster = if lock::configured() {
            let mut cluster = Cluster::join()?;
            cluster.lock("P_global", Mode::Pw, self.command)?;
            Some(cluster)
        } else if self.conf.flag("global", "use_lvmlockd", false) {
            return Err(Stop::failed(
                "Global lock failed: lvm.conf has use_lvmlockd, and vg-tool cannot take its locks.",
            )
            .then("Use LVM2 for this command, or make this host a node of a cluster."));
        } else {
            None
        };
        let file = self.file_lock("P_global", Kind::Exclusive)?;
        Ok(GlobalLock { _hints: Hints::forget(), _file: file, cluster })
    }

    /// Checks that this host may use the group.
    ///
    /// # Errors
    /// The group belongs to another host, or needs lvmlockd, which vg-tool does not support.
    pub fn check_access(&self, vg: &Vg) -> Result<()> {
        if !self.conf.owns(vg.system_id.as_deref()) {
            let theirs = vg.system_id.as_deref().unwrap_or_default();
            let ours = match self.conf.system_id() {
                Some(ours) => format!("local system ID {ours}"),
                None => "unknown local system ID".to_owned(),
            };
            return Err(Stop::failed(format_args!(
                "Cannot access VG {} with system ID {theirs} with {ours}.",
                vg.name
            )));
        }
        match vg.lock_type.as_deref() {
            None | Some("" | "none") => Ok(()),
            Some("clvm") if vg.is_clustered() => Ok(()),
            Some(kind) => Err(Stop::failed(format_args!(
                "Cannot access VG {} with lock type {kind} that requires lvmlockd.",
                vg.name
            ))),
        }
    }
}
