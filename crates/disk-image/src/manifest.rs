//! Checks imported disks against the manifest beside their OVF. That file has lines such as `SHA256(shop-disk1.vmdk)=
//! 23ef…`. Only these checksums reveal a damaged table in a vmdk, whose data would be read as zeros.

use anyhow::{bail, ensure};
use ring::digest::{self, Algorithm};

use crate::disk::Span;

const PIECE: usize = 1 << 20;
const REMEDY: &str = "To do without the manifest, import the OVF from a directory without the .mf file";

#[derive(Debug, PartialEq, Eq)]
pub struct Checksum {
    algorithm: &'static Algorithm,
    digits: String,
}

impl Checksum {
    /// The checksum that `manifest` states for `file`. `None`: it has no line for that file.
    ///
    /// # Errors
    /// The file's line is damaged.
    pub fn of(file: &str, manifest: &str) -> anyhow::Result<Option<Self>> {
        let stated = manifest.lines().find_map(|line| {
            let (kind, rest) = line.split_once('(')?;
            let (name, digits) = rest.rsplit_once(')')?;
            (name.trim_start_matches("./") == file).then_some((kind, digits))
        });
        let Some((kind, digits)) = stated else { return Ok(None) };
        let digits = digits.trim().trim_start_matches(['=', ' ']).to_lowercase();
        // OpenSSL 3 writes SHA2-256.
        let algorithm = match (kind.trim().to_uppercase().as_str(), digits.len()) {
            ("SHA1", 40) => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            ("SHA256" | "SHA2-256", 64) => &digest::SHA256,
            ("SHA512" | "SHA2-512", 128) => &digest::SHA512,
            _ => bail!("has no SHA1, SHA256 or SHA512 in its line of the manifest. {REMEDY}"),
        };
        Ok(Some(Self { algorithm, digits }))
    }

    pub(crate) fn compare(&self, image: &Span) -> anyhow::Result<()> {
        let mut sum = digest::Context::new(self.algorithm);
        for at in (0..image.length).step_by(PIECE) {
            sum.update(&image.read(at, PIECE as u64)?);
        }
        let digits: String = sum.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        ensure!(digits == self.digits, "differs from its checksum in the manifest: copy or export it again. {REMEDY}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_line_that_is_cut_at_any_length_gives_no_checksum() {
        let line = "SHA1(a.vmdk)= da39a3ee5e6b4b0d3255bfef95601890afd80709";
        assert_eq!(Checksum::of("a.vmdk", line).unwrap().unwrap().digits, line[14..]);
        assert_eq!(Checksum::of("b.vmdk", line).unwrap(), None);
        assert!((0..line.len()).all(|end| !matches!(Checksum::of("a.vmdk", &line[..end]), Ok(Some(_)))));
    }

    proptest! {
        #[test]
        fn a_checksum_is_read_as_it_was_written(name in "[aü ()=]{1,9}", digits in "[0-9a-fA-F]{64}", gap in " ?") {
            let found = Checksum::of(&name, &format!("\r\nSHA256{gap}({name}){gap}= {digits}\r\n")).unwrap();
            prop_assert_eq!(found, Some(Checksum { algorithm: &digest::SHA256, digits: digits.to_lowercase() }));
        }
    }
}
