//! Keeps a guest's disk writes off its volumes until its twin has the next checkpoint. Otherwise the twin would find
//! disks that are newer than its memory after a failover.
//!
//! A write cannot simply wait for its checkpoint. Linux freezes all its tasks before it is suspended, and a task that
//! waits for a write does not freeze, so that checkpoint would never come. Therefore a write is answered from a buffer,
//! and travels with the checkpoint. No client hears of it before it is durable, because packets are released last.
//!
//! Each volume's requests reach this program through an NBD device, and a thread for each volume answers them.

pub(crate) mod buffer;
mod gate;
pub mod journal;
mod nbd;
mod pace;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_sys::blk::{self, Disk};
use xen_host::notes::{RunDir, remove};

use buffer::{Buffer, Files};
use gate::Gate;
use nbd::{MARGIN, Server};

fn locked(buffer: &Mutex<Buffer>) -> MutexGuard<'_, Buffer> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}

fn files(run: &RunDir, domain: &str) -> Files {
    Files { ended: run.hidden(&format!("{domain}.ended")), running: run.hidden(&format!("{domain}.running")) }
}

/// The volumes of one guest. Once this value is dropped, their requests wait for [`release_all`].
#[derive(Debug)]
pub(crate) struct Disks {
    gates: Vec<Gate>,
    volumes: Arc<Vec<Disk>>,
    buffer: Arc<Mutex<Buffer>>,
    servers: Vec<ServerThread>,
}

/// The thread that answers the requests for one volume, until its socket fails or is shut down.
#[derive(Debug)]
struct ServerThread {
    socket: UnixStream,
    thread: JoinHandle<io::Error>,
}

impl Disks {
    /// Makes the devices for the volumes with these `uuids`. No request enters them yet.
    ///
    /// They serve only while `back_end` exists, the sysfs folder of one of the guest's disks, which is gone after a
    /// reboot. A rebooted guest has new NICs, whose packets are not held. So it must not get to read its disks before
    /// its twin is given up.
    pub fn make(
        run: &RunDir,
        domain: &str,
        uuids: &[String],
        back_end: &Path,
        epoch: Duration,
    ) -> anyhow::Result<Self> {
        let gates = uuids.iter().map(|uuid| Gate::new(uuid)).collect::<io::Result<Vec<_>>>()?;
        let volumes = Arc::new(gates.iter().map(Gate::open_behind).collect::<io::Result<Vec<_>>>()?);
        let buffer = Arc::new(Mutex::new(Buffer::new(files(run, domain), epoch)?));
        let mut disks = Self { gates, volumes, buffer, servers: Vec::new() };
        for (at, gate) in disks.gates.iter().enumerate() {
            let (our_end, kernel_end) = UnixStream::pair()?;
            let volumes = Arc::clone(&disks.volumes);
            let buffer = Arc::clone(&disks.buffer);
            let back_end = back_end.to_owned();
            let index = at.try_into()?;
            let size = volumes[at].size();
            let socket = our_end.try_clone()?;
            let serve = move || loop {
                let server = Server { index, volume: &volumes[at], size, buffer: &buffer };
                if let Err(error) = server.answer(&socket, || back_end.exists()) {
                    let _ = socket.shutdown(Shutdown::Both);
                    return error;
                }
            };
            let thread = thread::Builder::new().name("disk".into()).spawn(serve)?;
            disks.servers.push(ServerThread { socket: our_end, thread });

            let block = blk::logical_block_size(&File::open(gate.behind()?)?)?;
            let nbd = blk::nbd::attach(&kernel_end, size + 2 * MARGIN, block).context("cannot attach an NBD device")?;
            gate.prepare(&nbd, size)?;
        }
        Ok(disks)
    }

    /// Begins to buffer the guest's writes.
    pub fn hold(&self) -> io::Result<()> {
        self.gates.iter().try_for_each(Gate::divert)?;
        // The twin relies on the earlier writes, and the guest's own flushes end in the buffer now.
        self.volumes.iter().try_for_each(Disk::sync)
    }

    pub fn buffer(&self) -> MutexGuard<'_, Buffer> {
        locked(&self.buffer)
    }

    /// Fails if a volume is no longer served.
    pub fn check(&mut self) -> io::Result<()> {
        let Some(ended) = self.servers.iter().position(|server| server.thread.is_finished()) else { return Ok(()) };
        let server = self.servers.remove(ended);
        Err(server.thread.join().unwrap_or_else(|_| io::ErrorKind::Other.into()))
    }

    /// Makes the writes of the epoch that has ended durable.
    pub fn release_epoch(&self) -> io::Result<()> {
        let epoch = self.buffer().ended();
        let began = Instant::now();
        let batches = journal::batches(&epoch.journal, self.volumes.len())?;
        journal::apply(&batches, &self.volumes)?;
        self.buffer().forget_ended(began.elapsed())
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for ServerThread { socket, thread } in self.servers.drain(..) {
            // Either call fails only if the server has ended already.
            let _ = socket.shutdown(Shutdown::Both);
            let _ = thread.join();
        }
    }
}

/// Makes all writes of a domain durable, and holds no more. Works after a kill at any point, also within this function.
pub(crate) fn release_all(run: &RunDir, domain: &str, uuids: &[String]) -> anyhow::Result<()> {
    let gates = uuids.iter().map(|uuid| Gate::new(uuid)).collect::<io::Result<Vec<_>>>()?;
    let Files { ended, running } = files(run, domain);
    for path in [ended, running].iter().filter(|path| path.exists()) {
        let volumes = gates.iter().map(Gate::open_behind).collect::<io::Result<Vec<_>>>()?;
        journal::replay(&fs::read(path)?, &volumes).context("cannot replay the guest's buffered writes")?;
        remove(path)?;
    }
    Ok(gates.iter().try_for_each(Gate::restore)?)
}
