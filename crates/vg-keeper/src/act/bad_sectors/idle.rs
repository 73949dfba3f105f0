//! Keeps one bad sector from failing a whole volume that was converted to a mirror while it was in use.
//!
//! Such a volume still has its former gate on top. That gate is called idle, because each leg now has a gate of its
//! own. But after one error of the mirror, the idle gate would fail all requests. A medium error is not queued by the
//! gate of its leg, so the search for bad sectors does not see it coming. This module therefore turns queueing on in
//! the idle gate, and after an error runs a [`pass`], which fails only the request that has met the bad sector.

use std::collections::BTreeMap;
use std::io;
use std::thread::{self, JoinHandle};

use nines_sys::dm::{By, Control};
use replica::gate::{Gate, HOLDS};

use super::pass::{is_passing, pass};
use crate::decide::slow_copies::Load;

/// The passes that are under way, by the id of the gate. `None`: the pass is due, and waits until the mirror is idle.
#[derive(Debug, Default)]
pub struct IdleGates(BTreeMap<String, Option<JoinHandle<io::Result<()>>>>);

impl IdleGates {
    /// Turns queueing on in the gates of mirrors with only one copy, and gives each waiting request the mirror's own answer.
    pub fn handle_failures(
        &mut self,
        control: &Control,
        gates: Vec<Gate>,
        has_one_copy: impl Fn(&str) -> bool,
    ) -> io::Result<()> {
        let passes = std::mem::take(&mut self.0);
        let (ended, running): (BTreeMap<_, _>, _) =
            passes.into_iter().partition(|(_, thread)| thread.as_ref().is_none_or(JoinHandle::is_finished));
        self.0 = running;

        for gate in gates {
            if self.0.contains_key(&gate.id) || is_passing(&gate) {
                continue;
            }
            // Only vg-tool ends the queueing again: it may be about to make the volume linear, and the gate a real one.
            if !gate.holds && has_one_copy(&gate.id) {
                control.message(By::Uuid(&gate.uuid()), HOLDS)?;
            }
            if !gate.failed || !gate.has_failed(control) {
                continue;
            }
            if !gate.holds {
                gate.open(control)?;
                continue;
            }
            // A pass would wait for the requests in the mirror, and keep their leg's rescue out meanwhile.
            let is_empty = Load::behind(&gate).is_none_or(|load| load.under_way == 0);
            let id = gate.id.clone();
            let thread = if is_empty { Some(start_pass(gate)?) } else { None };
            self.0.insert(id, thread);
        }

        ended.into_values().flatten().try_for_each(|thread| thread.join().unwrap_or(Ok(())))
    }

    pub fn is_busy(&self) -> bool {
        !self.0.is_empty()
    }
}

fn start_pass(gate: Gate) -> io::Result<JoinHandle<io::Result<()>>> {
    thread::Builder::new().name("idle".into()).spawn(move || pass(&Control::open()?, &gate, None))
}
