//! Puts the filters on the NICs, and takes them off.
//!
//! A file beside the control socket has the index of each NIC that may have one, for the next run of the daemon and for
//! the package's scripts. It exists only as long as there may be filters.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::Context;
use nines_sys::bpf::{Classifier, Variable};
use nines_sys::tc::{Direction, Place, TrafficControl};
use nix::libc::ENODEV;
use nix::net::if_::if_indextoname;

use crate::seal_filter::Host;

const PREFERENCE: u16 = 2;
/// That of `scripts/dist/seal`, whose filters have the same handle.
const PREFERENCE_OF_SEAL: u16 = 1;
const HANDLE: u32 = 0x5ea1;

/// The programs that the kernel has loaded for these addresses.
struct Loaded {
    host: Host,
    outgoing: Classifier,
    incoming: Classifier,
}

pub struct Nics {
    list: PathBuf,
    loaded: Option<Loaded>,
}

fn place(interface: u32, direction: Direction) -> Place {
    Place { interface, direction, preference: PREFERENCE, handle: HANDLE }
}

impl Nics {
    pub fn new(list: PathBuf) -> Self {
        Self { list, loaded: None }
    }

    /// The NICs that may have filters.
    pub fn listed(&self) -> anyhow::Result<BTreeSet<u32>> {
        match fs::read_to_string(&self.list) {
            Ok(text) => Ok(text.lines().filter_map(|line| line.parse().ok()).collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
            Err(error) => Err(error).with_context(|| self.list.display().to_string()),
        }
    }

    /// The listed NICs on which another filter could pass a frame before ours sees it.
    pub fn with_other_filters(&self) -> anyhow::Result<BTreeSet<u32>> {
        let mut control = TrafficControl::open().context("netlink")?;
        let mut found = BTreeSet::new();
        for nic in self.listed()? {
            for direction in [Direction::Out, Direction::In] {
                for preference in [PREFERENCE_OF_SEAL, PREFERENCE] {
                    if control.has_other_filter(Place { preference, ..place(nic, direction) }).context("netlink")? {
                        found.insert(nic);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Gives these NICs and the listed ones their filters. Replacing a filter costs no more than looking at it.
    pub fn attach(&mut self, nics: &BTreeSet<u32>, host: Host, deadline: &Variable) -> anyhow::Result<()> {
        let mut all = self.listed()?;
        if !nics.is_subset(&all) {
            all.extend(nics);
            self.write_list(&all).with_context(|| self.list.display().to_string())?;
        }
        let loaded = match self.loaded.take() {
            Some(loaded) if loaded.host == host => loaded,
            _ => Loaded {
                outgoing: host.closing_filter(Direction::Out, deadline)?,
                incoming: host.closing_filter(Direction::In, deadline)?,
                host,
            },
        };
        let loaded = self.loaded.insert(loaded);

        let mut control = TrafficControl::open().context("netlink")?;
        // One NIC that refuses must not leave the others with the deadline of an earlier run.
        let mut result = Ok(());
        for nic in all {
            for (direction, program) in [(Direction::Out, &loaded.outgoing), (Direction::In, &loaded.incoming)] {
                if let Err(error) = control.replace(place(nic, direction), program)
                    && error.raw_os_error() != Some(ENODEV)
                {
                    result = Err(error).with_context(|| format!("{} takes no filter", name_of(nic)));
                }
            }
        }
        result
    }

    fn write_list(&self, nics: &BTreeSet<u32>) -> std::io::Result<()> {
        let lines: Vec<String> = nics.iter().map(|nic| format!("{nic}\n")).collect();
        let draft = self.list.with_extension("filters-new");
        fs::write(&draft, lines.concat())?;
        fs::rename(&draft, &self.list)
    }

    pub fn detach(&self) -> anyhow::Result<()> {
        let nics = self.listed()?;
        if nics.is_empty() {
            return Ok(());
        }
        let mut control = TrafficControl::open().context("netlink")?;
        for nic in nics {
            for direction in [Direction::Out, Direction::In] {
                control.remove(place(nic, direction)).with_context(|| name_of(nic))?;
            }
        }
        fs::remove_file(&self.list).with_context(|| self.list.display().to_string())
    }
}

fn name_of(nic: u32) -> String {
    if_indextoname(nic).map_or_else(|_| format!("interface {nic}"), |name| name.to_string_lossy().into_owned())
}
