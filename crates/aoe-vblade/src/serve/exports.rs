//! The event loop's list of all exports. It finds an export by its id, and a served export also by its AoE address.

use std::ops::{Index, IndexMut};

use nines_proto::aoe::Address;

use crate::export::{Export, ExportId};
use crate::slots::Slots;

/// All exports: those that are served, those that are not served yet, and those that are leaving.
#[derive(Debug, Default)]
pub(super) struct Exports {
    all: Slots<ExportId, Export>,
    /// The exports that are served, sorted by address.
    served: Vec<(Address, ExportId)>,
}

impl Exports {
    /// Adds an export that is not served yet.
    pub fn add(&mut self, export: Export) -> ExportId {
        self.all.add(export)
    }

    pub fn remove(&mut self, id: ExportId) -> Option<Export> {
        self.stop_serving(id);
        self.all.remove(id)
    }

    /// Marks an export as served: it accepts requests from now on.
    pub fn serve(&mut self, id: ExportId) {
        let address = self.all[id].address();
        let at = self.served.partition_point(|(known, _)| *known < address);
        self.served.insert(at, (address, id));
    }

    /// Marks an export as not served: it accepts no more requests.
    pub fn stop_serving(&mut self, id: ExportId) {
        self.served.retain(|(_, known)| *known != id);
    }

    /// The exports that take requests, in the order of their addresses.
    pub fn served(&self) -> &[(Address, ExportId)] {
        &self.served
    }

    pub fn is_served(&self, id: ExportId) -> bool {
        self.served.iter().any(|(_, known)| *known == id)
    }

    /// The export that takes requests at this address.
    pub fn at(&self, address: Address) -> Option<ExportId> {
        let found = self.served.binary_search_by_key(&address, |(known, _)| *known);
        let (_, id) = self.served[found.ok()?];
        Some(id)
    }

    /// The number of all exports, whether they are served or not.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Each export with its id.
    pub fn iter(&self) -> impl Iterator<Item = (ExportId, &Export)> {
        self.all.iter()
    }

    /// The export with this id. `None`: it has been removed.
    pub fn get_mut(&mut self, id: ExportId) -> Option<&mut Export> {
        self.all.get_mut(id)
    }
}

impl Index<ExportId> for Exports {
    type Output = Export;

    fn index(&self, id: ExportId) -> &Export {
        &self.all[id]
    }
}

impl IndexMut<ExportId> for Exports {
    fn index_mut(&mut self, id: ExportId) -> &mut Export {
        &mut self.all[id]
    }
}
