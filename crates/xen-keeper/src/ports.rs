//! Watches the way from each guest's port to the host's cable, and puts a port back that has lost its bridge. `ifdown`
//! removes a bridge, and `ifup` gives the new one only its card.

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

const LOOK: Duration = Duration::from_secs(1);
const XENSTORE: Duration = Duration::from_secs(5);
/// A port is put back at this look without a bridge. Xen's script takes it out just before it removes it.
const FIRST_TRY: u32 = 2;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Breaks {
    /// See [`unplugged`].
    pub bridges: BTreeSet<String>,
    /// The ids of the domains with a port that is down, or not in its bridge.
    pub domains: BTreeSet<u32>,
}

#[derive(Debug, Default)]
struct Port {
    /// Where it was last seen, or else where Xen's script has put it. `None`: it is new, or routed.
    bridge: Option<String>,
    /// How many looks in a row have found it in no bridge.
    loose: u32,
    /// What the log has last said about it.
    said: String,
}

#[derive(Debug)]
pub struct Ports(Arc<Mutex<Breaks>>);

impl Ports {
    /// `tell` is called when the breaks have changed.
    pub fn watch(tell: impl Fn() + Send + 'static) -> Self {
        let mut ports = BTreeMap::new();
        let found = Arc::new(Mutex::new(look(&mut ports)));
        let place = Arc::clone(&found);
        thread::spawn(move || {
            loop {
                thread::sleep(LOOK);
                let breaks = look(&mut ports);
                if std::mem::replace(&mut *place.lock().unwrap_or_else(PoisonError::into_inner), breaks.clone())
                    != breaks
                {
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

/// `ports` go by the index of their interface, because a later card may get the same name and another bridge.
fn look(ports: &mut BTreeMap<String, Port>) -> Breaks {
    let (mut former, mut domains) = (std::mem::take(ports), BTreeSet::new());
    for (name, folder) in entries(Path::new(INTERFACES)) {
        let Some(card) = card_of(&name) else { continue };
        let index = read(&folder.join("ifindex"));
        let mut port = former.remove(&index).unwrap_or_default();
        domains.extend((!port.tend(&name, &folder, card)).then_some(card.0));
        ports.insert(index, port);
    }
    Breaks { bridges: unplugged(Path::new(INTERFACES), &boot_files::folder().join("wired")), domains }
}

impl Port {
    /// Returns whether the port is as it should be.
    fn tend(&mut self, name: &str, folder: &Path, card: (u32, u32)) -> bool {
        let is_up = u32::from_str_radix(read(&folder.join("flags")).trim_start_matches("0x"), 16).unwrap_or(0) & 1 == 1;
        if let Ok(master) = fs::read_link(folder.join("master")) {
            *self = Self { bridge: master.file_name().map(|it| it.to_string_lossy().into()), ..Self::default() };
            return is_up;
        }
        // Xen's script sets a new port up only when it is in its bridge.
        if !is_up {
            return self.bridge.is_none();
        }
        self.loose = self.loose.saturating_add(1);
        if self.loose < FIRST_TRY {
            return true;
        }
        // A routed port stays without a bridge, so xenstore is asked ever more seldom.
        if self.bridge.is_none() && self.loose.is_power_of_two() {
            self.bridge = recorded_bridge(card);
        }
        let Some(bridge) = &self.bridge else { return true };
        let result = bridges::put_back(name, bridge);
        let told = match &result {
            Ok(()) => format!("{name} had lost its bridge, and is in {bridge} again"),
            Err(error) => format!("the guest's interface {name} is in no bridge, and cannot be put back: {error:#}"),
        };
        if told != self.said {
            log(format_args!("{}", clean(&told)));
            self.said = told;
        }
        result.is_ok()
    }
}

/// The id of the domain and the number of its card, if this is a guest's port. An emulated card has a second one.
fn card_of(interface: &str) -> Option<(u32, u32)> {
    let name = interface.strip_suffix("-emu").unwrap_or(interface);
    let numbers = |text: &str, prefix: &str| {
        let (domain, card) = text.strip_prefix(prefix)?.split_once(['.', '/'])?;
        domain.parse().ok().zip(card.parse().ok())
    };
    let renamed = || numbers(&read(&Path::new(INTERFACES).join(name).join("device/nodename")), "backend/vif/");
    numbers(name, "vif").or_else(renamed)
}

fn recorded_bridge((domain, card): (u32, u32)) -> Option<String> {
    let keys = ["script", "bridge"].map(|key| format!("backend/vif/{domain}/{card}/{key}"));
    let values = Program::named("xenstore-read").ask(&[&keys[0], &keys[1]], XENSTORE).ok()?;
    Some(values.split_once("/vif-bridge\n")?.1.trim_end().into())
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default().trim_end().into()
}
