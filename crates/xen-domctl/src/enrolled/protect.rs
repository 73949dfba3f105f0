//! The option `--protect` of an enrolled domain, which guards its data against mistakes. Each command that would
//! destroy a disk's data calls this file first, and is refused for such a domain. vg-tool has a check of its own.

use anyhow::ensure;
use nines_cli::No;
use nines_proto::records::{Enrolment, Keyed, keys};

use super::rules::Rules;
use crate::cluster::Cluster;

impl Cluster {
    /// Fails if the domain is protected. `harm` names the command's effect in the message, such as "removal".
    pub fn refuse_protected(&mut self, name: &str, harm: &str) -> anyhow::Result<()> {
        let is_protected = self.enrolment(name)?.is_some_and(|enrolled| enrolled.value.protect);
        ensure!(!is_protected, refusal(name, harm));
        Ok(())
    }

    /// Applies the `rules` if they only switch the protection, and returns whether they did. That skips the checks of an
    /// enrolment, which a domain with a lost disk or host may fail just when it needs a restore.
    pub fn switch_protection(&mut self, name: &str, rules: &Rules) -> anyhow::Result<bool> {
        loop {
            let Some(Keyed { revision, value: former }) = self.enrolment(name)? else { return Ok(false) };
            let new = rules.applied_to(Some(&former));
            let only_switched = Enrolment { protect: !former.protect, ..former };
            if new != only_switched {
                return Ok(false);
            }
            if self.replace(keys::domain(name), Some(serde_json::to_string(&new)?), revision)? {
                return Ok(true);
            }
        }
    }
}

/// Refuses to take a volume away from a domain that stays protected. Nothing would guard that volume afterwards.
pub fn keep_disk(name: &str, former: Option<&Enrolment>, rules: &Rules, disk: Option<&String>) -> Result<(), No> {
    let stays_protected = former.is_some_and(|former| former.protect && rules.applied_to(Some(former)).protect);
    match disk {
        Some(disk) if stays_protected => Err(refusal(name, &format!("losing {disk}"))),
        _ => Ok(()),
    }
}

fn refusal(name: &str, harm: &str) -> No {
    No(format!("{name}: is protected from {harm}: first type xen-domctl set {name} --reset protect"))
}
