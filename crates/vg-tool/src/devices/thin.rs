//! The layers of a thin pool and its volumes, and the messages that create and delete volumes in a pool.
//!
//! ```text
//! VG-thin   thin ────> VG-pool-tpool   thin-pool ──> VG-pool_tmeta, VG-pool_tdata
//! VG-pool   linear ──> VG-pool-tpool   only shows that the pool itself was activated
//! ```

use lvm2_format::family::Message;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Usage;
use nix::errno::Errno;
use replica::gate::BEHIND;

use super::settle::Work;
use super::stack::{Layer, Stack, Table};
use super::{Activation, dm_uuid, own_uuid, working_uuid};
use crate::args::stop::{Context, Result, Stop};

/// The suffix of the device that has a pool's `thin-pool` target.
pub const TPOOL: &str = "-tpool";

impl<'a> Stack<'a> {
    /// Adds the layers that a pool needs to serve volumes. Returns the uuid of the layer with the `thin-pool` target.
    pub(super) fn pool(&mut self, pool: &'a Lv) -> Result<String> {
        let uuid = dm_uuid(self.vg, pool) + TPOOL;
        if self.has(&uuid) {
            return Ok(uuid);
        }
        self.check_parts_are_free(pool, &uuid)?;
        let metadata_volume = self.named_by(pool, "metadata")?;
        let metadata = self.volume(metadata_volume)?;
        let data_volume = self.named_by(pool, "pool")?;
        let data = self.volume(data_volume)?;
        let features = [
            (pool.number("zero_new_blocks") != Some(1), " skip_block_zeroing"),
            (pool.text("discards") == Some("ignore"), " ignore_discard"),
            (pool.text("discards") == Some("nopassdown"), " no_discard_passdown"),
            // A pool with gates must not fail writes when it is full, because a gate does not queue on ENOSPC.
            (pool.flags.has("ERROR_WHEN_FULL") && !self.has(&(data.clone() + BEHIND)), " error_if_no_space"),
        ];
        let features: Vec<&str> = features.into_iter().filter(|(is_on, _)| *is_on).map(|(_, word)| word).collect();
        let chunk = self.number(pool, "chunk_size")?;
        let params = format!("{metadata} {data} {chunk} 0 {}{}", features.len(), features.concat());
        let layer = self.inner(pool, TPOOL, Table::line(self.vg.sectors(pool), "thin-pool", params));
        self.layers.push(Layer { read_only: Some(false), follows: true, ..layer });
        Ok(uuid)
    }

    /// Refuses to start a pool while its data or metadata volume is active by itself, and so read-only. `uuid` names
    /// the pool's `-tpool` device.
    fn check_parts_are_free(&self, pool: &Lv, uuid: &str) -> Result<()> {
        for part in self.vg.parts(pool) {
            if self.mapper.status(&own_uuid(self.vg, part)).at(&part.name)?.is_some_and(|info| info.read_only)
                && self.mapper.status(uuid).at(&pool.name)?.is_none()
            {
                return Err(Stop::failed(format_args!(
                    "Activation of logical volume {0}/{1} is prohibited while logical volume {0}/{2} is active.\n\
                     First run: lvchange -an {0}/{2}",
                    self.vg.name, pool.name, part.name
                )));
            }
        }
        Ok(())
    }

    pub(super) fn thin(&mut self, lv: &'a Lv) -> Result<Table> {
        let pool_volume = self.named_by(lv, "thin_pool")?;
        let pool = self.pool(pool_volume)?;
        let device_id = self.number(lv, "device_id")?;
        Ok(Table::line(self.vg.sectors(lv), "thin", format!("{pool} {device_id}")))
    }
}

impl Activation<'_> {
    /// Creates a read-only device for a part of an inactive pool, with a name in the group's folder.
    ///
    /// # Errors
    /// A disk is missing, or the kernel refuses.
    pub fn on_read_only(&self, part: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        let own = Stack::new(vg, self.mapper).own(part, Table::Extents);
        let mut work = self.begin(vg, vg.root(part))?;
        work.build(vg, &[Layer { is_public: true, read_only: Some(true), ..own }], |layer| self.own(layer))?;
        work.intent.end()
    }
}

impl Work<'_> {
    /// Sends the pending create and delete messages to a running pool, so that its transaction id matches the metadata.
    pub(super) fn deliver(&mut self, vg: &Vg, pool: &Lv) -> Result<()> {
        let uuid = dm_uuid(vg, pool) + TPOOL;
        let name = format!("{}/{}", vg.name, pool.name);
        let wanted = pool.number("transaction_id").unwrap_or_default();
        let messages = pool.messages();
        let Some(Usage::Pool { transaction, .. }) = self.mapper.usage(&uuid).at(&name)? else {
            return Err(Stop::failed(format_args!("Thin pool {name} has failed. The kernel's log says why.")));
        };
        if transaction == wanted {
            return Ok(());
        }
        if messages.is_empty() || wanted.checked_sub(1) != Some(transaction) {
            return Err(Stop::failed(format_args!(
                "Thin pool {name} transaction_id is {transaction}, while expected {wanted}."
            ))
            .then("The group's metadata is not that of this pool. See vgcfgrestore --list."));
        }
        for message in messages {
            let (text, errno_if_already_done) = match message {
                Message::Delete(id) => (format!("delete {id}"), Errno::ENODATA),
                Message::Create(thin) => (self.creation(vg, thin)?, Errno::EEXIST),
            };
            match self.mapper.message(&uuid, &text).map(drop) {
                Err(error) if error.raw_os_error() == Some(errno_if_already_done as i32) => {}
                sent => sent.at(format_args!("Thin pool {name}: {text}"))?,
            }
        }
        self.mapper.message(&uuid, &format!("set_transaction_id {transaction} {wanted}")).map(drop).at(&name)
    }

    /// The pool message that creates a thin volume. For a thin snapshot, also suspends the origin.
    fn creation(&mut self, vg: &Vg, name: &str) -> Result<String> {
        let damaged = || Stop::failed(format_args!("{}/{name} is not a thin volume with a device_id.", vg.name));
        let id = |lv: &Lv| lv.number("device_id").ok_or_else(damaged);
        let thin = vg.lv(name).ok_or_else(damaged)?;
        let Some(origin) = vg.named_by(thin, "origin") else { return Ok(format!("create_thin {}", id(thin)?)) };
        if let Some(uuid) = working_uuid(self.mapper, vg, origin).at(&origin.name)? {
            self.pause(&uuid, true)?;
        }
        Ok(format!("create_snap {} {}", id(thin)?, id(origin)?))
    }
}
