//! Reads what `xen-cpuid --policy` prints, for the host or for one domain. The format is the same from Xen 4.17 to 4.20:
//!
//! ```text
//! HVM Max policy: 36 leaves, 2 MSRs
//!  CPUID:
//!   leaf     subleaf  -> eax      ebx      ecx      edx
//!   00000007:00000000 -> 00000000:01980109:00400004:00000000
//!  MSRs:
//!   index    -> value
//!   0000010a -> 0000000000000000
//! PV Max policy not supported by Xen
//! ```
//!
//! A *policy* is a set of CPUID leaves and MSRs: those of the real CPU, those that a guest gets by default or at most, or
//! those of one domain. Leaves that are all zero are left out.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use nines_proto::records::processor::{Features, HostCpu, Offer, Register};

/// The registers of one policy.
#[derive(Debug, Default)]
struct Policy(BTreeMap<Register, u32>);

/// # Errors
/// A policy is missing or not complete.
pub fn host(text: &str) -> anyhow::Result<HostCpu> {
    let offer = |kind: &str| -> anyhow::Result<Option<Offer>> {
        let default = find(text, &format!("{kind} Default"))?;
        let max = find(text, &format!("{kind} Max"))?;
        match (default, max) {
            (Some(default), Some(max)) => Ok(Some(Offer { default: default.features(), max: max.features() })),
            _ => Ok(None),
        }
    };
    let vendor = find(text, "Host")?.context("has no policy of the host")?.vendor();
    Ok(HostCpu { vendor, hvm: offer("HVM")?, pv: offer("PV")? })
}

/// # Errors
/// As [`host`].
pub fn domain(text: &str, id: u32) -> anyhow::Result<Features> {
    Ok(find(text, &format!("Domain {id}"))?.context("has no policy of the domain")?.features())
}

/// The policy of this name. `None`: Xen does not support such guests.
fn find(text: &str, name: &str) -> anyhow::Result<Option<Policy>> {
    let title = format!("{name} policy");
    let mut lines = text.lines();
    let counts =
        lines.find_map(|line| line.strip_prefix(&title)).with_context(|| format!("the output has no {title}"))?;
    if counts == " not supported by Xen" {
        return Ok(None);
    }
    let announced = counts.strip_suffix(" MSRs").and_then(|counts| counts.rsplit(' ').next()?.parse().ok());
    let mut policy = Policy::default();
    // How many MSRs have been read. `None` until their heading.
    let mut msrs = None;
    for line in lines.take_while(|line| line.starts_with(' ')) {
        let not_understood = || format!("{title}: `{}' is not understood", line.trim());
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["CPUID:" | "MSRs:"] | ["leaf", ..] => {}
            ["index", "->", "value"] => msrs = Some(0_usize),
            [place, "->", value] => {
                policy.add(place, value).with_context(not_understood)?;
                msrs = msrs.map(|count| count + 1);
            }
            _ => bail!(not_understood()),
        }
    }
    ensure!(announced.is_some() && msrs == announced, "{title}: is not complete");
    Ok(Some(policy))
}

impl Policy {
    /// Adds the line `place -> value`. `None`: it is not understood.
    fn add(&mut self, place: &str, value: &str) -> Option<()> {
        let word = |digits: &str| if digits.len() == 8 { u32::from_str_radix(digits, 16).ok() } else { None };
        if let Some((leaf, subleaf)) = place.split_once(':') {
            let values: [u32; 4] = value.split(':').map(word).collect::<Option<Vec<_>>>()?.try_into().ok()?;
            let leaf = word(leaf)?;
            let subleaf = word(subleaf)?;
            self.0.extend((0..).zip(values).map(|(register, value)| (Register::Cpuid(leaf, subleaf, register), value)));
        } else {
            let index = word(place)?;
            let (high, low) = value.split_at_checked(8)?;
            let low = word(low)?;
            let high = word(high)?;
            self.0.insert(Register::Msr(index, 0), low);
            self.0.insert(Register::Msr(index, 32), high);
        }
        Some(())
    }

    fn get(&self, register: Register) -> u32 {
        self.0.get(&register).copied().unwrap_or(0)
    }

    fn features(&self) -> Features {
        Features::read(|register| self.get(register))
    }

    /// The vendor string, from ebx, edx and ecx of CPUID leaf 0.
    fn vendor(&self) -> String {
        let letters = [1, 3, 2].map(|register| self.get(Register::Cpuid(0, u32::MAX, register)).to_le_bytes());
        letters.as_flattened().escape_ascii().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RICH: &str = include_str!("../../../../tests/golden/xen/4.17-rich-host.policy");
    const POOR: &str = include_str!("../../../../tests/golden/xen/4.17-poor-host.policy");
    const GUEST: &str = include_str!("../../../../tests/golden/xen/4.17-rich-domain.policy");
    const LATER: &str = include_str!("../../../../tests/golden/xen/4.20-no-pv-host.policy");

    fn id() -> u32 {
        GUEST.split(' ').nth(1).unwrap().parse().unwrap()
    }

    #[test]
    fn a_guest_of_the_better_host_misses_what_the_other_lacks() {
        let rich = host(RICH).unwrap();
        let poor = host(POOR).unwrap();
        let guest = rich.guest(false, &domain(GUEST, id()).unwrap()).unwrap();
        assert_eq!((&*guest.vendor, rich.mismatch(&guest)), ("AuthenticAMD", None));
        assert!(poor.mismatch(&guest).unwrap().to_string().starts_with("the CPU lacks sse4-2, aesni, adx, which"));
        assert_eq!(serde_json::from_str::<HostCpu>(&serde_json::to_string(&rich).unwrap()).unwrap(), rich);
    }

    #[test]
    fn a_later_xen_may_lack_pv_and_have_features_in_a_register_of_the_model() {
        let later = host(LATER).unwrap();
        assert_eq!(later.pv, None);
        let guest = later.guest(false, &later.hvm.as_ref().unwrap().default).unwrap();
        assert!(host(RICH).unwrap().mismatch(&guest).unwrap().to_string().contains("lacks rdcl-no, its-no, which"));
    }

    #[test]
    fn output_that_is_cut_is_not_taken_for_a_processor_with_fewer_features() {
        for length in 0..GUEST.trim_end().len() {
            assert!(domain(&GUEST[..length], id()).is_err(), "{length}");
        }
        for (length, _) in LATER.trim_end().match_indices('\n') {
            assert!(host(&LATER[..length]).is_err(), "{length}");
        }
        assert!(domain(GUEST, id() + 1).is_err() && domain(&GUEST.replace("->", "=>"), id()).is_err());
    }
}
