//! Describes a hung domain to the administrator: how it hangs, and which command helps. The keeper of the domain's host has
//! detected the hang, and has put its kind into the host's report.

use nines_proto::records::outages::Hang;

use crate::situation::Situation;

const IGNORES_SHUTDOWN: &str = "it was asked to shut down over five minutes ago; xen-domctl start takes that back, and \
                    xen-domctl destroy cuts its power";
const DYING: &str = "it has ended, but Xen cannot remove it, and its disks stay open; if that lasts, put the host into \
                     maintenance and reboot it";
pub(crate) const PAUSED: &str = "it does not run until it is unpaused";

/// How a domain hangs, and the command that helps.
pub(crate) struct Diagnosis {
    pub how: &'static str,
    command: String,
}

impl Situation {
    /// Whether the guest ignores `stop` or `restart`.
    #[must_use]
    pub fn is_deaf(&self, domain: &str) -> bool {
        self.is_asked_to_end(domain) && self.reported_hang(domain) == Some(Hang::Deaf)
    }

    /// Whether the guest should run, and has been paused for a while.
    #[must_use]
    pub fn is_paused(&self, domain: &str) -> bool {
        self.reported_hang(domain) == Some(Hang::Paused)
    }

    fn reported_hang(&self, domain: &str) -> Option<Hang> {
        let holder = self.held.get(domain)?;
        self.report(&holder.node)?.hung.get(domain).copied()
    }

    /// If the domain hangs, returns a text that says where and how, and the command that helps. The command never ends a guest
    /// that may still work.
    #[must_use]
    pub fn hang(&self, domain: &str) -> Option<(String, String)> {
        let host = &self.held.get(domain)?.node;
        if !self.is_member(host) {
            return None;
        }
        let Diagnosis { how, command } = self.diagnose(domain, host)?;
        Some((format!("on {host}: {how}"), command))
    }

    /// What the report of `host` says about the domain. `None`: it does not hang there.
    pub(crate) fn diagnose(&self, domain: &str, host: &str) -> Option<Diagnosis> {
        let restart = match self.wanted(domain) {
            Some(_) => format!("ssh {host} xen-domctl destroy --again {domain}"),
            None => format!("xen-domctl destroy {domain} && xen-domctl create {domain}"),
        };
        let console = format!("xen-domctl console {domain}");
        let report = self.report(host)?;
        let mut bridges = self.wanted(domain).into_iter().flat_map(|enrolment| enrolment.bridges());
        let is_unplugged = bridges.any(|bridge| report.unplugged.contains(bridge));
        let hang = match report.hung.get(domain) {
            Some(hang) => *hang,
            // A report has room for only some of the guests on a bridge without a link.
            None if is_unplugged && report.hung.values().any(|hang| *hang == Hang::Offline) => Hang::Offline,
            None => return None,
        };

        let (how, command) = match hang {
            Hang::Offline if is_unplugged => ("its bridge has no way to the network", format!("ssh {host} ip link")),
            Hang::Offline => ("its network port is down, or in no bridge", format!("ssh {host} ip link")),
            Hang::Suspended => ("a failed save or migration has left it suspended", restart),
            Hang::Silent => ("it does not answer its probe", console),
            Hang::Loops => ("it reboots again and again", console),
            Hang::Boot => ("it is stuck in its boot: it has neither written to a disk nor sent a frame", console),
            Hang::Deaf => (IGNORES_SHUTDOWN, console),
            Hang::ShutDown => ("it has shut down, and xl neither removes nor restarts it", restart),
            Hang::Dying => (DYING, format!("ssh {host} xl list")),
            Hang::Unseen => ("xl does not answer, so it may be down", format!("ssh {host} xl list")),
            Hang::Starting => ("its start stands still, perhaps for a slow disk", format!("ssh {host} dmesg")),
            Hang::Paused => (PAUSED, format!("ssh {host} xen-domctl unpause {domain}")),
            Hang::Other => ("a later version of xen-keeper knows why", format!("ssh {host} cluster-stat")),
        };
        Some(Diagnosis { how, command })
    }
}
