//! Watches the network path of each guest: from its bridge port (`vif7.0`) through the bridge to the host's cable. A port
//! that has lost its bridge is put back. That happens because `ifdown` removes a bridge, and `ifup` gives the new bridge
//! only the host's NIC.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nines_cli::{clean, log};
use xen_host::program::Program;
use xen_host::{boot_files, bridges};

use crate::network::{INTERFACES, entries, unplugged};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const XENSTORE_TIMEOUT: Duration = Duration::from_secs(5);
/// A port is put back when this many polls have found it without a bridge. Xen's script takes it out just before it removes it.
const FIRST_TRY: u32 = 2;
const IFF_UP: u32 = 1;

/// Where the guests' network paths are interrupted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Breaks {
    /// The bridges without a link to the network, see [`unplugged`].
    pub bridges: BTreeSet<String>,
    /// The ids of the domains with a port that is down, or not in its bridge.
    pub domains: BTreeSet<u32>,
}

#[derive(Debug, Default)]
struct Port {
    /// The bridge in which the port was last seen, or else the one that xenstore names. `None`: the port is new, or routed.
    bridge: Option<String>,
    /// How many polls in a row have found it in no bridge.
    polls_without_bridge: u32,
    /// The last message about the port, so that it is not logged again.
    last_logged: String,
}

/// A guest's NIC.
#[derive(Debug, Clone, Copy)]
struct Nic {
    domain: u32,
    number: u32,
}

#[derive(Debug)]
pub struct Ports(Arc<Mutex<Breaks>>);

impl Ports {
    /// `tell` is called when the breaks have changed.
    pub fn watch(tell: impl Fn() + Send + 'static) -> Self {
        let mut ports = BTreeMap::new();
        let found = Arc::new(Mutex::new(check_and_repair_all(&mut ports)));
        let place = Arc::clone(&found);
        thread::spawn(move || {
            loop {
                thread::sleep(POLL_INTERVAL);
                let breaks = check_and_repair_all(&mut ports);
                let former =
                    std::mem::replace(&mut *place.lock().unwrap_or_else(PoisonError::into_inner), breaks.clone());
                if former != breaks {
                    tell();
                }
            }
        });
        Self(found)
    }

    pub fn breaks(&self) -> Breaks {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The key of `ports` is the index of the interface, because a later NIC may get the same name and another bridge.
fn check_and_repair_all(ports: &mut BTreeMap<String, Port>) -> Breaks {
    let mut former = std::mem::take(ports);
    let mut domains = BTreeSet::new();
    for (name, folder) in entries(Path::new(INTERFACES)) {
        let Some(nic) = nic_of(&name) else { continue };
        let index = read(&folder.join("ifindex"));
        let mut port = former.remove(&index).unwrap_or_default();
        let is_sound = port.check_and_repair(&name, &folder, nic);
        if !is_sound {
            domains.insert(nic.domain);
        }
        ports.insert(index, port);
    }
    Breaks { bridges: unplugged(Path::new(INTERFACES), &boot_files::folder().join("wired")), domains }
}

impl Port {
    /// Returns whether the port is as it should be.
    fn check_and_repair(&mut self, name: &str, folder: &Path, nic: Nic) -> bool {
        let flags = u32::from_str_radix(read(&folder.join("flags")).trim_start_matches("0x"), 16).unwrap_or(0);
        let is_up = flags & IFF_UP != 0;
        if let Ok(master) = fs::read_link(folder.join("master")) {
            *self = Self { bridge: master.file_name().map(|it| it.to_string_lossy().into()), ..Self::default() };
            return is_up;
        }
        // Xen's script sets a new port up only when it is in its bridge.
        if !is_up {
            return self.bridge.is_none();
        }

        self.polls_without_bridge = self.polls_without_bridge.saturating_add(1);
        if self.polls_without_bridge < FIRST_TRY {
            return true;
        }
        // A routed port stays without a bridge, so xenstore is asked ever more seldom.
        if self.bridge.is_none() && self.polls_without_bridge.is_power_of_two() {
            self.bridge = recorded_bridge(nic);
        }
        let Some(bridge) = &self.bridge else { return true };

        let result = bridges::put_back(name, bridge);
        let message = match &result {
            Ok(()) => format!("{name} had lost its bridge, and is in {bridge} again"),
            Err(error) => format!("the guest's interface {name} is in no bridge, and cannot be put back: {error:#}"),
        };
        if message != self.last_logged {
            log(format_args!("{}", clean(&message)));
            self.last_logged = message;
        }
        result.is_ok()
    }
}

/// The NIC that this interface leads to, if it is a guest's port. An emulated NIC has a second port.
fn nic_of(interface: &str) -> Option<Nic> {
    let name = interface.strip_suffix("-emu").unwrap_or(interface);
    let numbers = |text: &str, prefix: &str| {
        let (domain, number) = text.strip_prefix(prefix)?.split_once(['.', '/'])?;
        Some(Nic { domain: domain.parse().ok()?, number: number.parse().ok()? })
    };
    let renamed = || numbers(&read(&Path::new(INTERFACES).join(name).join("device/nodename")), "backend/vif/");
    numbers(name, "vif").or_else(renamed)
}

/// The bridge that xenstore names for this NIC. `None` also if the NIC's script is not `vif-bridge`.
fn recorded_bridge(Nic { domain, number }: Nic) -> Option<String> {
    let keys = ["script", "bridge"].map(|key| format!("backend/vif/{domain}/{number}/{key}"));
    let values = Program::named("xenstore-read").ask(&[&keys[0], &keys[1]], XENSTORE_TIMEOUT).ok()?;
    let (_script_folder, bridge) = values.split_once("/vif-bridge\n")?;
    Some(bridge.trim_end().into())
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default().trim_end().into()
}
