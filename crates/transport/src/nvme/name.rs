//! The NVMe Qualified Name (NQN) of a subsystem. Each connection has a subsystem of its own, and its name says all that
//! either side must know about it. So a daemon that starts again reads its state from the kernel.

use std::fmt;

/// The domain `invalid` belongs to nobody (RFC 2606).
const PREFIX: &str = "nqn.2026-12.invalid.fivenines:";
/// NVMe Base Specification 2.0, section 4.5.
const MAX_LENGTH: usize = 223;

/// The parts of an NQN, which is written as the prefix and `EXPORT+TARGET+INITIATOR+SERIAL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// The disk's address, such as `e0.1`.
    pub export: String,
    /// The node that has the disk.
    pub target: String,
    /// The node that uses it.
    pub initiator: String,
    /// A random word that tells this connection from all others.
    pub serial: String,
}

impl Name {
    /// `None`: it is not one of our names. One of ours is safe as a file name and as an option of the driver.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_plain = |part: &&str| {
            !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte))
        };
        if text.len() > MAX_LENGTH {
            return None;
        }
        let parts: Vec<_> = text.strip_prefix(PREFIX)?.split('+').collect();
        let parts: [&str; 4] = parts.try_into().ok()?;
        if aoe_driver::sysfs::address(parts[0]).is_none() || !parts.iter().all(is_plain) {
            return None;
        }
        let [export, target, initiator, serial] = parts.map(str::to_owned);
        Some(Self { export, target, initiator, serial })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { export, target, initiator, serial } = self;
        write!(f, "{PREFIX}{export}+{target}+{initiator}+{serial}")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GOLDEN: &str = "nqn.2026-12.invalid.fivenines:e0.1+node1.example+fd00::2+7";

    #[test]
    fn a_name_has_four_plain_parts() {
        let name = Name::parse(GOLDEN).unwrap();
        assert_eq!([name.export, name.target, name.initiator], ["e0.1", "node1.example", "fd00::2"]);
        assert!((0..GOLDEN.len()).all(|end| Name::parse(&GOLDEN[..end]).is_none()));
        for more in [",traddr=1", "/..", "+8", "\n", &"7".repeat(MAX_LENGTH)] {
            assert_eq!(Name::parse(&format!("{GOLDEN}{more}")), None, "{more}");
        }
    }

    proptest! {
        #[test]
        fn a_name_reads_back(rest in "e[0-9]{1,4}[.][0-9]{1,2}([+][a-z0-9.:_-]{1,40}){3}") {
            let text = format!("{PREFIX}{rest}");
            prop_assert_eq!(Name::parse(&text).map(|name| name.to_string()), Some(text));
        }
    }
}
