//! Carries out the requests that come over the control socket: lists exports and statistics, denies and admits hosts,
//! changes mask lists, and waits for earlier disk requests.

use nines_cli::log;
use nines_proto::aoe::control::{self, Answer, Request};
use nines_proto::aoe::statistics;
use nines_proto::mac::{BadMac, Mac};

use super::Server;
use super::exclusions::Excluded;
use crate::control::Ticket;
use crate::export::{Export, ExportId};

impl Server {
    /// Carries out the requests that have arrived on the control socket, and answers those that are complete.
    pub(super) fn handle_control_requests(&mut self) {
        let Some(control) = &mut self.control else { return };
        for (ticket, request) in control.receive() {
            let outcome = request.and_then(|request| self.carry_out(ticket, &request));
            let answer = match outcome {
                Ok(Some(answer)) => answer,
                Ok(None) => continue,
                Err(error) => Answer::Error { error },
            };
            self.answer_client(ticket, &answer);
        }
        self.send_deferred_answers();
    }

    pub(super) fn answer_client(&mut self, ticket: Ticket, answer: &Answer) {
        if let Some(control) = &mut self.control {
            control.answer(ticket, answer);
        }
    }

    /// Carries out one request. `None`: the answer is sent later, see
    /// [`send_deferred_answers`](Self::send_deferred_answers).
    fn carry_out(&mut self, ticket: Ticket, request: &Request) -> Result<Option<Answer>, String> {
        match request {
            Request::Exports => {
                let served = self.exports.served().iter();
                let exports = served.map(|(_, id)| self.describe(&self.exports[*id])).collect();
                Ok(Some(Answer::Exports { exports, refused: self.labels.refused().cloned().collect() }))
            }
            Request::Statistics { export } => {
                let exports = self.served(export.as_deref())?;
                let exports = exports.into_iter().map(|id| export_statistics(&self.exports[id])).collect();
                let interfaces = self.interfaces.iter_mut().map(|(_, interface)| interface.statistics()).collect();
                Ok(Some(Answer::Statistics { exports, interfaces }))
            }
            Request::Deny { export, mac } => {
                let exports = self.exports_named(export.as_deref())?;
                let host = parse_mac(mac)?;
                for id in &exports {
                    self.exports[*id].target.deny(host);
                }
                let excluded = Excluded { exports, host: Some(host) };
                excluded.withdraw(&mut self.requests, &mut self.exports);
                log(format_args!("{}: {host} is denied", export.as_deref().unwrap_or("every export")));
                let recorded = self.state.deny(export.as_deref(), host);
                self.save_each(&excluded.exports, recorded)?;
                self.exclusions.wait(ticket, excluded);
                Ok(None)
            }
            Request::Admit { export, mac } => {
                let exports = self.exports_named(export.as_deref())?;
                let host = parse_mac(mac)?;
                for id in &exports {
                    self.exports[*id].target.admit(host);
                }
                log(format_args!("{}: {host} is no longer denied", export.as_deref().unwrap_or("every export")));
                // Without an advertisement, the admitted host finds the disks only at its next query, within a minute.
                self.advertise();
                let recorded = self.state.admit(export.as_deref(), host);
                self.save_each(&exports, recorded)?;
                Ok(Some(Answer::Done))
            }
            Request::Settle { export } => {
                let exports = self.exports_named(export.as_deref())?;
                self.settling.wait(ticket, exports.into_iter().map(|id| self.exports[id].address()).collect());
                Ok(None)
            }
            Request::Mask { export, add, delete } => {
                let exports = self.exports_named(export.as_deref())?;
                let add = parse_macs(add)?;
                let delete = parse_macs(delete)?;
                // Check the new mask lists of all exports first, so that an error leaves every list unchanged.
                let mut masks = Vec::new();
                for id in &exports {
                    let target = &self.exports[*id].target;
                    let mask = target.mask_with(&add, &delete);
                    let mask = mask.map_err(|error| format!("{}: {error}", target.address()))?;
                    masks.push((*id, mask));
                }
                for (id, mask) in masks {
                    let target = &mut self.exports[id].target;
                    target.set_mask(&mask);
                    self.changes.log_change(target, "the control socket");
                }
                let excluded = Excluded { exports, host: None };
                excluded.withdraw(&mut self.requests, &mut self.exports);
                self.save_each(&excluded.exports, Ok(()))?;
                self.exclusions.wait(ticket, excluded);
                Ok(None)
            }
        }
    }

    /// Saves all of `exports`, even if some fail. Returns the first error; an error in `before` counts as the first.
    fn save_each(&mut self, exports: &[ExportId], before: Result<(), String>) -> Result<(), String> {
        let mut result = before;
        for id in exports {
            let saved = self.save(*id);
            result = result.and(saved);
        }
        result
    }

    /// The served export with this name or, without a name, all served exports.
    fn served(&self, name: Option<&str>) -> Result<Vec<ExportId>, String> {
        let is_selected = |export: &str| name.is_none_or(|name| name == export);
        let served = self.exports.served().iter().filter(|(address, _)| is_selected(&address.to_string()));
        found(served.map(|(_, id)| *id).collect(), name)
    }

    /// The exports with this name or, without a name, all exports. This includes exports that are being removed: they
    /// still have requests in flight, and the next export at their address inherits their state.
    fn exports_named(&self, name: Option<&str>) -> Result<Vec<ExportId>, String> {
        let is_selected = |export: &Export| name.is_none_or(|name| export.address().to_string() == name);
        found(self.exports.iter().filter(|(_, export)| is_selected(export)).map(|(id, _)| id).collect(), name)
    }

    fn describe(&self, export: &Export) -> control::Export {
        let options = export.options();
        let kept = export.target.kept();
        control::Export {
            export: export.address().to_string(),
            path: options.opening.path.display().to_string(),
            interfaces: export.interfaces().iter().map(|id| self.interfaces[*id].name().to_owned()).collect(),
            sectors: export.medium().sectors,
            read_only: options.opening.read_only,
            write_back: options.opening.write_back,
            buffers: options.buffers,
            mask: kept.mask,
            reserved: kept.reserved,
            denied: kept.denied,
            config: kept.config,
            doubles: doubles(export),
        }
    }
}

/// Returns `exports`, or an error if a name was given and no export has it.
fn found(exports: Vec<ExportId>, name: Option<&str>) -> Result<Vec<ExportId>, String> {
    match name {
        Some(name) if exports.is_empty() => Err(format!("{name}: not exported here")),
        _ => Ok(exports),
    }
}

fn export_statistics(export: &Export) -> statistics::Export {
    let Export { counters, clients, .. } = export;
    statistics::Export {
        export: export.address().to_string(),
        write_back: export.options().opening.write_back,
        frames: counters.frames,
        disk_errors: counters.disk_errors,
        malformed: counters.malformed,
        masked: counters.masked,
        denied: counters.denied,
        tests_failed: counters.tests_failed,
        too_long: counters.too_long,
        all: clients.together(),
        clients: clients.each(),
        doubles: doubles(export),
    }
}

fn doubles(export: &Export) -> Vec<String> {
    export.doubles.with_other_disk().map(|double| double.mac.to_string()).collect()
}

fn parse_macs(texts: &[String]) -> Result<Vec<Mac>, String> {
    texts.iter().map(|text| parse_mac(text)).collect()
}

fn parse_mac(text: &str) -> Result<Mac, String> {
    text.parse().map_err(|bad: BadMac| bad.to_string())
}
