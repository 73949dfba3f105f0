//! Finds a domain that runs on this host, and locks it for a command that is about to change it.

use nines_cli::{No, log};
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{Guard, RunDir};
use xen_host::row::Row;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::migrate::source::drain::await_bare_disks;
use crate::volume::CLOSE_TIMEOUT;
use crate::whereabouts;

/// A domain that runs here. This host holds its lock, and this process holds its guard.
#[derive(Debug)]
pub struct Running {
    /// The directory in which this host keeps the notes and guards of its domains.
    pub run: RunDir,
    pub name: String,
    pub guard: Guard,
    pub cluster: Cluster,
    /// What the domain is recognised by in `xl list`.
    pub identity: Identity,
    /// The domain's row in `xl list`, at the time when the domain was found.
    pub row: Row,
    /// The configuration of the running domain, from its note.
    pub domain: Domain,
}

impl Context {
    /// Finds a running domain by the name or id `typed`. The domain may be paused.
    ///
    /// # Errors
    /// [`No`] says where the domain is instead, or why it does not run.
    pub fn running(&self, typed: &str) -> anyhow::Result<Running> {
        let running = self.listed(typed)?;
        let is_shut_down_or_dying = running.row.state.contains(['s', 'd']);
        if is_shut_down_or_dying {
            return Err(running.refusal());
        }
        Ok(running)
    }

    /// As [`Self::running`], but refuses a paused domain. For commands that need an answer from the guest.
    pub fn running_unpaused(&self, typed: &str) -> anyhow::Result<Running> {
        let running = self.running(typed)?;
        if running.row.is_paused() { Err(running.refusal()) } else { Ok(running) }
    }

    /// As [`Self::running`], but the guest may have shut down.
    pub fn listed(&self, typed: &str) -> anyhow::Result<Running> {
        let (run, name, guard) = self.guard(typed)?;
        self.listed_with(run, name, guard)
    }

    /// As [`Self::listed`], for a caller that has the domain's guard.
    pub fn listed_with(&self, run: RunDir, name: String, guard: Guard) -> anyhow::Result<Running> {
        let mut cluster = self.cluster()?;
        let identity = Identity::of(&run, &name)?;
        let row = match &self.xl.find(&identity)?[..] {
            [row] if !row.is_half_moved() => row.clone(),
            _ => return Err(No(format!("{name}: {}", self.describe_state(&run, &name))).into()),
        };
        self.require_ours(&mut cluster, &identity)?;
        let domain = run.require(&name)?;
        Ok(Running { run, name, guard, cluster, identity, row, domain })
    }

    /// Checks that this host has the domain's lock. If not, the error also says whether xl has the domain nevertheless.
    pub fn require_ours(&self, cluster: &mut Cluster, identity: &Identity) -> anyhow::Result<()> {
        let explain = |error: anyhow::Error| match self.xl.find(identity).unwrap_or_default().first() {
            Some(row) => error.context(format!("{} with id {} was not started by xen-domctl", row.name, row.id)),
            None => error,
        };
        cluster.require_ours(&identity.name).map(drop).map_err(explain)
    }
}

impl Running {
    /// The domain's id, as an argument for xl.
    #[must_use]
    pub fn id(&self) -> String {
        self.row.id.to_string()
    }

    pub fn write_note(&self) -> anyhow::Result<()> {
        self.run.write(&self.name, &self.domain.to_xl()).map(drop)
    }

    /// If the domain is enrolled, warns that a change is lost when the keepers restart the domain.
    pub fn warn_if_enrolled(&mut self, context: &Context) {
        if !context.is_lasting && self.cluster.last_seen_enrolment(&self.name).is_ok_and(|enrolled| enrolled.is_some())
        {
            let name = &self.name;
            log(format_args!(
                "{name}: after a crash or the loss of this host, it starts without this change; xen-domctl set makes \
                 changes that last"
            ));
        }
    }

    fn refusal(&self) -> anyhow::Error {
        No(format!("{}: {}", self.name, whereabouts::describe_row(&self.name, &self.row))).into()
    }
}

/// Deactivates the volumes of a domain that is not on this host any more, and removes its note.
pub fn free_volumes(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<()> {
    let volumes = match run.read(name)? {
        Some(domain) => {
            await_bare_disks(&domain, CLOSE_TIMEOUT)?;
            context.vg_tool.uses(&domain)?
        }
        None => Vec::new(),
    };
    context.vg_tool.deactivate(run, name, &volumes, CLOSE_TIMEOUT)?;
    run.forget(name)
}
