//! Waits until this host's targets, the servers that export its disks over the network, have finished the writes that
//! their senders have given up. A dead host's last writes may be among them, and must reach the disk before GFS2
//! replays that host's journal. So each member waits for its own targets before it agrees to start a lockspace.

use transport::target::Target;

pub fn settle() -> anyhow::Result<()> {
    for target in Target::all().map_err(anyhow::Error::msg)? {
        target.settle(None).map_err(anyhow::Error::msg)?;
    }
    Ok(())
}
