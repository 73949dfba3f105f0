//! Waits for a dead host's last writes in the targets. They must reach the disk before its journal is replayed, so
//! each member waits for its local targets before it agrees to start a lockspace.

use transport::target::Target;

pub fn settle() -> anyhow::Result<()> {
    for target in Target::all().map_err(anyhow::Error::msg)? {
        target.settle(None).map_err(anyhow::Error::msg)?;
    }
    Ok(())
}
