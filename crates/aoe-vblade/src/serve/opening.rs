//! Opens an export and prepares it for serving: opens its disk and its interfaces, locks the disk and the AoE address
//! on this host, and probes the network for another disk at that address.

use std::thread;
use std::time::Instant;

use anyhow::{Context, anyhow};
use nines_cli::log;
use nines_proto::aoe::sectors_per_frame;
use nines_sys::packet::link::Link;

use super::Server;
use super::addresses::{AddressTaken, AddressWatch};
use super::arrivals::{Candidate, RETRY_DELAY};
use crate::args::ExportOptions;
use crate::export::{Export, ExportId};
use crate::interface::{Interface, InterfaceId, bridge_port_error};
use crate::labels::TooEarly;
use crate::missing::missing;

/// The error that another process holds the lock on the disk.
#[derive(Debug, thiserror::Error)]
#[error("claimed by another process (flock): is it exported already?")]
pub struct DiskTaken;

impl Server {
    /// Opens an export at the start of the process. Call [`claim`](Self::claim) and [`serve`](Self::serve) after that.
    ///
    /// # Errors
    /// The disk cannot be exported, or an interface is missing. An export with two interfaces is never served on only
    /// one of them, because the missing redundancy would go unnoticed.
    pub fn open(&mut self, options: &ExportOptions) -> anyhow::Result<()> {
        let id = self.open_export(options)?;
        self.arrivals.add(Candidate::new(id, options.address, true));
        Ok(())
    }

    /// Waits until every open export has locked its disk, and has locked its address on this host.
    ///
    /// # Errors
    /// Another process holds the disk or the address. With a table, that export is skipped instead.
    pub fn claim(&mut self) -> anyhow::Result<()> {
        self.try_each(|server, candidate| {
            let claimed = server.try_locks(candidate)?;
            if claimed {
                // Restore the state only after the claim: the previous target may save until it releases the disk.
                server.state.restore(&mut server.exports[candidate.id])?;
            }
            Ok(claimed)
        })
    }

    /// Probes the network for the addresses of all claimed exports, and then starts to serve them.
    ///
    /// # Errors
    /// Another disk uses the address. With a table, that export is skipped instead.
    pub fn serve(&mut self) -> anyhow::Result<()> {
        self.try_each(Self::probe_address)?;
        for Candidate { id, .. } in self.arrivals.take_candidates() {
            self.enter(id);
        }
        self.labels.read_now();
        Ok(())
    }

    /// Retries `attempt` for each export that is not served yet, until it returns true or an error.
    fn try_each(
        &mut self,
        mut attempt: impl FnMut(&mut Self, &mut Candidate) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let mut waiting = self.arrivals.take_candidates();
        while !waiting.is_empty() {
            self.addresses.read(&mut self.exports, &self.interfaces);
            for mut candidate in std::mem::take(&mut waiting) {
                match attempt(self, &mut candidate) {
                    Ok(true) => self.arrivals.add(candidate),
                    Ok(false) => waiting.push(candidate),
                    Err(error) => {
                        self.discard(candidate.id);
                        self.close_idle_interfaces();
                        if self.table.is_none() {
                            return Err(error);
                        }
                        log(format_args!("{}: not served: {error:#}", candidate.address));
                    }
                }
            }
            if !waiting.is_empty() {
                thread::sleep(RETRY_DELAY);
            }
        }
        Ok(())
    }

    /// Locks the disk of an export, and locks its address on this host. Returns false while another process holds one
    /// of these locks and the wait has not timed out.
    ///
    /// # Errors
    /// The other process has not released its lock in time.
    pub(super) fn try_locks(&mut self, candidate: &mut Candidate) -> anyhow::Result<bool> {
        let export = &mut self.exports[candidate.id];
        let tried = Instant::now();
        if !candidate.has_disk {
            if !export.claim_disk()? {
                let path = || export.options().opening.path.display().to_string();
                return if candidate.has_timed_out(tried) { Err(DiskTaken).with_context(path) } else { Ok(false) };
            }
            candidate.has_disk = true;
            candidate.since = None;
        }

        let address = export.address();
        for id in export.interfaces() {
            let interface = &self.interfaces[*id];
            let Some(process) = interface.addresses.lock(address) else { continue };
            if !candidate.has_timed_out(tried) {
                return Ok(false);
            }
            let name = interface.name();
            let message = format!("{name}: {process} serves another disk as {address}: give one of them another slot");
            return Err(AddressTaken(message).into());
        }
        Ok(true)
    }

    /// Whether no other disk on the network has the address of an export. Returns false while other targets may still
    /// answer.
    ///
    /// # Errors
    /// Another disk has the address.
    pub(super) fn probe_address(&mut self, candidate: &mut Candidate) -> anyhow::Result<bool> {
        let Some(check) = candidate.checks else { return Ok(true) };
        candidate.checks = Some(check + 1);
        AddressWatch::is_free(&mut self.exports, &self.interfaces, candidate.id, check)
    }

    /// Opens the disk and the interfaces of an export.
    pub(super) fn open_export(&mut self, options: &ExportOptions) -> anyhow::Result<ExportId> {
        // Check for missing files and interfaces before the open, too: they may appear just after it has failed.
        let was_missing = self.table.is_some() && missing(options).is_some();
        let error = match self.add_export(options) {
            Ok(id) => return Ok(id),
            Err(error) => error,
        };

        self.close_idle_interfaces();
        if self.table.is_none() {
            return Err(error);
        }
        if let Some(TooEarly(until)) = error.downcast_ref() {
            self.arrivals.add_missing(options.clone(), *until);
            return Err(error);
        }
        if !was_missing && missing(options).is_none() {
            return Err(error);
        }
        self.arrivals.add_missing(options.clone(), Instant::now());
        Err(anyhow!("{error:#}; the export starts as soon as its disk and NICs are available"))
    }

    fn add_export(&mut self, options: &ExportOptions) -> anyhow::Result<ExportId> {
        let mut export = self.open_disk(options)?;
        // Check the label before the interfaces are opened, or requests for the former disk would queue up there.
        self.labels.check(options, &export.head, Instant::now())?;
        export.set_interfaces(self.open_interfaces(options)?);
        Ok(self.exports.add(export))
    }

    /// Opens the disk of an export. As in vblade, it is opened before the interfaces: most mistakes concern the disk.
    fn open_disk(&self, options: &ExportOptions) -> anyhow::Result<Export> {
        let mtu = options.interfaces.iter().filter_map(|name| Link::named(name).ok()).map(|link| link.mtu).min();
        Export::open(options.clone(), mtu.unwrap_or(usize::MAX), self.requests.frames.count())
    }

    fn open_interfaces(&mut self, options: &ExportOptions) -> anyhow::Result<Vec<InterfaceId>> {
        let refusals: Vec<_> = options.interfaces.iter().filter_map(|name| bridge_port_error(name)).collect();
        let has_usable_interface = refusals.len() < options.interfaces.len();
        anyhow::ensure!(has_usable_interface, "{}", refusals.join("; "));
        for why in refusals {
            nines_cli::warn(format_args!("{why}"));
        }

        let mut ids = Vec::new();
        for name in &options.interfaces {
            let open = self.interfaces.iter().find(|(_, interface)| interface.name() == name).map(|(id, _)| id);
            let id = match open {
                Some(id) => id,
                None => {
                    let only = self.table.is_none().then_some(options.address);
                    self.interfaces.add(Interface::open(name, only)?)
                }
            };
            // Enlarge the buffers before privileges are dropped: a size above the system's limit needs CAP_NET_ADMIN.
            self.interfaces[id].add_target(options.buffers.into());
            ids.push(id);
        }
        Ok(ids)
    }

    /// Starts to serve an export: from now on it takes requests.
    pub(super) fn enter(&mut self, id: ExportId) {
        let export = &self.exports[id];
        let options = export.options();
        let address = export.address();
        for interface in export.interfaces().iter().map(|id| &self.interfaces[*id]) {
            if let Some(link) = interface.link()
                && sectors_per_frame(link.mtu) == 0
            {
                log(format_args!("{}: MTU {} is too small for a frame with one sector", interface.name(), link.mtu));
            }
        }
        if options.opening.write_back {
            log(format_args!("{address}: --write-back: writes are answered before they are on stable storage"));
        }
        if options.buffers < 2 {
            log(format_args!("{address}: Linux initiators ignore a target with a buffer count of 1"));
        }
        if address.shelf.0 == 0xfff {
            log(format_args!("{address}: Linux initiators ignore shelf 4095"));
        }

        self.labels.serve(address, &export.head);
        self.requests.frames.fit(&self.interfaces);
        self.exports.serve(id);
        // `save` logs its own errors. If it fails, the state still stays in memory while the process runs.
        let _ = self.save(id);
    }
}
