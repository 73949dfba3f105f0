//! Keeps the number of queues of each disk the same when a guest resumes on another host, because Linux's xen-blkfront can
//! hang if it changes. By default a host offers one queue for each CPU of its domain 0, and the guest takes up to four.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, bail};

use super::frontend::MAX_QUEUES;
use crate::notes::RunDir;
use crate::xenstore::Writes;

/// The kernel parameter that limits the number of queues of this host's back ends.
const KERNEL_LIMIT: &str = "/sys/module/xen_blkback/parameters/max_queues";

/// The number of queues of each disk, by the disk's number in xenstore.
pub type Queues = BTreeMap<u32, u32>;

/// Sets the number of queues that the back ends offer to domain `id`, which is built but has not run here yet.
pub fn offer(id: u32, queues: &Queues) -> anyhow::Result<()> {
    let Some(&most) = queues.values().max() else { return Ok(()) };
    if most > MAX_QUEUES {
        bail!("a disk cannot have {most} queues");
    }
    // The lock keeps a concurrent migration or restore from lowering the limit that this process has raised.
    let _lock = RunDir::open()?.lock_hidden("queues.lock")?;
    let limit: u32 = fs::read_to_string(KERNEL_LIMIT).context(KERNEL_LIMIT)?.trim().parse().context(KERNEL_LIMIT)?;
    if limit < most {
        fs::write(KERNEL_LIMIT, most.to_string()).context(KERNEL_LIMIT)?;
    }
    let mut writes = Writes::default();
    for (device, count) in queues {
        let back_end = format!("/local/domain/0/backend/vbd/{id}/{device}");
        writes.set(&back_end, "multi-queue-max-queues", &count.to_string());
    }
    writes.commit()
}
