//! Keeps the served exports equal to the table of exports, the file that `--config` names. On SIGHUP the table is read
//! again, and exports are added and removed while the unchanged ones go on serving.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::Context;
use nines_cli::log;

use super::Server;
use super::arrivals::{Candidate, Held, Line, RETRY_DELAY};
use crate::args::ExportOptions;
use crate::args::table::{self, MOST as EXPORTS};
use crate::export::ExportId;
use crate::interface::{Interface, InterfaceId};

impl Server {
    /// Whether the exports are listed in a file.
    #[must_use]
    pub fn has_table(&self) -> bool {
        self.table.is_some()
    }

    /// A line for standard output about each export that is served.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.exports.served().iter().map(|(address, id)| {
            let export = &self.exports[*id];
            let mode = if export.options().opening.read_only { "O_RDONLY" } else { "O_RDWR" };
            format!("{address}, {} sectors {mode}", export.medium().sectors)
        })
    }

    /// Reads the table again, and measures the disks again.
    pub(super) fn reload(&mut self) {
        self.labels.read_now();
        // If the only export was refused, exit. init then restarts the target, perhaps with a corrected command line.
        if self.table.is_none() && self.labels.refused().next().is_some() {
            self.ending = true;
        }
        if let Some(path) = &self.table {
            match table::read(path) {
                Ok(wanted) => self.follow(wanted),
                Err(error) => log(format_args!("{error:#}; serving as before")),
            }
        }
        self.measure_again();
    }

    /// Measures the disks again, and advertises those whose size has changed.
    fn measure_again(&mut self) {
        let served: Vec<ExportId> = self.exports.served().iter().map(|(_, id)| *id).collect();
        for id in served {
            let export = &mut self.exports[id];
            let address = export.address();
            match export.measure_again().with_context(|| address.to_string()) {
                Ok(false) => {}
                Ok(true) => {
                    log(format_args!("{address}: the disk now has {} sectors", export.medium().sectors));
                    for interface in export.interfaces().to_vec() {
                        self.advertise_on(interface);
                    }
                }
                Err(error) => log(format_args!("{error:#}; serving as before")),
            }
        }
    }

    /// Adds and removes exports until they match `wanted`. Unchanged exports are not interrupted.
    pub(super) fn follow(&mut self, wanted: Vec<ExportOptions>) {
        let present = self.exports.iter().filter(|(_, export)| !export.is_leaving());
        let mut gone: Vec<ExportId> = present.map(|(id, _)| id).collect();
        let mut new = Vec::new();
        for options in wanted {
            match gone.iter().position(|id| *self.exports[*id].options() == options) {
                Some(at) => {
                    gone.remove(at);
                }
                None => new.push(options),
            }
        }

        let lines = new.into_iter().map(|options| {
            // No probe is needed if the line replaces a served export with the same address and interfaces.
            let replaces = |id: &ExportId| {
                let former = self.exports[*id].options();
                former.address == options.address
                    && former.interfaces == options.interfaces
                    && self.exports.is_served(*id)
            };
            let needs_probe = !gone.iter().any(replaces);
            Line { options, needs_probe }
        });
        self.labels.forget_refusals();
        self.arrivals.set_lines(lines.collect());

        for id in gone {
            log(format_args!(
                "{}: this export is closed, because its line in the table has changed or is gone",
                self.exports[id].address()
            ));
            self.exports[id].leave();
            // Save the last changes, so that the replies that wait for the save can be sent.
            let _ = self.save(id);
            self.exports.stop_serving(id);
            self.arrivals.forget(id);
        }
        self.sweep();
    }

    /// Removes leaving exports that have no request in flight, and then opens and serves the exports that waited.
    /// Returns true if frames that were held for an export have been delivered or dropped.
    pub(super) fn sweep(&mut self) -> bool {
        let leaving = self.exports.iter().filter(|(_, export)| export.is_leaving());
        let leaving: Vec<ExportId> = leaving.map(|(id, _)| id).collect();
        if self.arrivals.is_empty() && leaving.is_empty() {
            return false;
        }
        for id in leaving {
            if !self.requests.any(|request| request.export() == id) {
                self.remove(id);
            }
        }
        self.close_idle_interfaces();
        self.open_lines();
        self.try_candidates();
        self.take_held()
    }

    /// Opens the lines of the table that need not wait for a leaving export.
    fn open_lines(&mut self) {
        // The limit `EXPORTS` includes exports that are being removed.
        while self.exports.len() < EXPORTS {
            let exports = &self.exports;
            let is_blocked = |options: &ExportOptions| {
                exports.iter().any(|(_, other)| {
                    let same_disk = other.options().opening.path == options.opening.path;
                    other.is_leaving() && (other.address() == options.address || same_disk)
                })
            };
            let Some(Line { options, needs_probe }) = self.arrivals.next_line(is_blocked) else { break };
            match self.open_and_restore(&options) {
                Ok(id) => self.arrivals.add(Candidate::new(id, options.address, needs_probe)),
                Err(error) => {
                    log(format_args!("{}: not served: {error:#}", options.address));
                    self.close_idle_interfaces();
                }
            }
        }
    }

    fn open_and_restore(&mut self, options: &ExportOptions) -> anyhow::Result<ExportId> {
        let id = self.open_export(options)?;
        // Restore the state now, and not after the disk is claimed. From now on the control socket can change the state,
        // and a later restore would overwrite that change.
        if let Err(error) = self.state.restore(&mut self.exports[id]) {
            self.discard(id);
            return Err(error);
        }
        Ok(id)
    }

    /// Retries the exports that wait for their disk or their address, and serves those that now have both.
    fn try_candidates(&mut self) {
        let mut advertise_on = BTreeSet::new();
        for mut candidate in self.arrivals.take_candidates() {
            let Candidate { id, address, next, .. } = candidate;
            let now = Instant::now();
            if now < next {
                self.arrivals.add(candidate);
                continue;
            }
            let is_ready = match self.try_locks(&mut candidate) {
                Ok(true) => self.probe_address(&mut candidate),
                unlocked => unlocked,
            };
            match is_ready {
                Ok(false) => self.arrivals.add(Candidate { next: now + RETRY_DELAY, ..candidate }),
                Ok(true) => {
                    self.enter(id);
                    log(format_args!("{address}: served now"));
                    advertise_on.extend(self.exports[id].interfaces());
                }
                Err(error) => {
                    log(format_args!("{address}: not served: {error:#}"));
                    self.remove(id);
                    self.close_idle_interfaces();
                }
            }
        }
        for interface in advertise_on {
            self.advertise_on(interface);
        }
    }

    /// Dispatches the held frames in the order of their arrival. Frames whose export is still not served are held
    /// again. Returns whether any frame was delivered or dropped.
    fn take_held(&mut self) -> bool {
        let held = self.arrivals.take_held();
        let before = held.len();
        for Held { interface, frame, length, .. } in held {
            self.dispatch(interface, frame, length);
        }
        self.arrivals.held() < before
    }

    /// Removes an export, and keeps its state for the next one at its address.
    fn remove(&mut self, id: ExportId) {
        self.state.remember_removed(&self.exports[id]);
        self.discard(id);
    }

    /// Removes an export, and releases its address.
    pub(super) fn discard(&mut self, id: ExportId) {
        if let Some(export) = self.exports.remove(id) {
            for interface in export.interfaces() {
                self.interfaces[*interface].addresses.release(export.address());
            }
        }
    }

    /// Closes the interfaces that no export needs.
    pub(super) fn close_idle_interfaces(&mut self) {
        let exports = &self.exports;
        let arrivals = &self.arrivals;
        let is_idle = |(id, interface): &(InterfaceId, &Interface)| {
            // Keep an interface open if it is about to be used again. Closing it would lose its received frames.
            exports.iter().all(|(_, export)| !export.interfaces().contains(id)) && !arrivals.names(interface.name())
        };
        let idle: Vec<InterfaceId> = self.interfaces.iter().filter(is_idle).map(|(id, _)| id).collect();
        if idle.is_empty() {
            return;
        }
        // All requests that came over these interfaces have been answered. Send the answers that are still queued.
        self.send_deferred_answers();
        self.send();
        for id in &idle {
            self.interfaces.remove(*id);
        }
        self.events.forget_interfaces();
        self.arrivals.drop_held(&mut self.requests.frames, |id| idle.contains(&id));
    }

    /// Checks whether the missing files and interfaces of the table exist now, and logs reminders for the others.
    pub(super) fn find_missing(&mut self) {
        let Some(table) = &self.table else { return };
        self.arrivals.search(|ExportOptions { address, .. }, what| {
            log(format_args!("{address}: still not served: {what}; check its line in {}", table.display()));
        });
    }
}
