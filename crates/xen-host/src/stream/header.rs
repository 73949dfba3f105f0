//! Changes the domain's configuration at the start of xl's stream, while the stream passes by in pieces.
//!
//! ```text
//!  0  magic, byte order      44  length of all that follows here     52  the configuration, as JSON with a NUL
//! 36  flags                  48  length of the configuration
//! ```

use super::XL_MAGIC;

const LENGTH_AT: usize = 44;
const CONFIG_AT: usize = 52;
/// A longer configuration passes as it is.
const LONGEST_CONFIG: usize = 16 << 20;

/// How far the stream's header has come.
#[derive(Debug)]
pub enum Header {
    /// What has come of the stream so far.
    Collecting(Vec<u8>),
    Passed,
}

impl Default for Header {
    fn default() -> Self {
        Self::Collecting(Vec::new())
    }
}

impl Header {
    /// Returns what xl gets in place of `piece`, which is nothing until the header is whole. `change` gets the JSON, and
    /// returns `None` to leave it. A stream of another format passes as it is.
    pub fn pass(&mut self, piece: Vec<u8>, change: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
        let Self::Collecting(held) = self else { return piece };
        held.extend(piece);
        let is_xl = held.iter().zip(XL_MAGIC).all(|(byte, magic)| byte == magic);
        let length = word(held, LENGTH_AT + 4);
        let is_plain = |length: usize| length <= LONGEST_CONFIG && word(held, LENGTH_AT) == Some(length + 4);
        let is_known = is_xl && length.is_none_or(is_plain);
        let is_incomplete = |length: usize| held.len() < CONFIG_AT + length;
        if is_known && length.is_none_or(is_incomplete) {
            return Vec::new();
        }
        let bytes = std::mem::take(held);
        *self = Self::Passed;
        match length {
            Some(length) if is_known => changed(&bytes, length, change).unwrap_or(bytes),
            _ => bytes,
        }
    }
}

fn word(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

/// `bytes` with the changed configuration. `length` is that of the old one. `None`: it stays as it is.
fn changed(bytes: &[u8], length: usize, change: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let (config, rest) = bytes[CONFIG_AT..].split_at(length);
    let config = change(config.strip_suffix(b"\0")?)?;
    let length = u32::try_from(config.len() + 1).ok()?;
    Some([&bytes[..LENGTH_AT], &(length + 4).to_le_bytes(), &length.to_le_bytes(), &config, b"\0", rest].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(config: &[u8]) -> Vec<u8> {
        let length = u32::try_from(config.len() + 1).unwrap();
        [XL_MAGIC, &[3, 0, 0, 0, 0, 0, 0, 0], &(length + 4).to_le_bytes(), &length.to_le_bytes(), config, b"\0memory"]
            .concat()
    }

    fn passed(stream: &[u8], size: usize, change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
        let mut header = Header::default();
        stream.chunks(size).flat_map(|piece| header.pass(piece.to_vec(), &change)).collect()
    }

    #[test]
    fn the_configuration_is_changed_in_pieces_of_any_size() {
        let old = stream(b"{old}");
        for size in 1..=old.len() {
            assert_eq!(passed(&old, size, |config| Some([config, b"er"].concat())), stream(b"{old}er"));
            assert_eq!(passed(&old, size, |_| None), old);
            assert_eq!(passed(b"Xen saved nothing", size, |_| Some(Vec::new())), b"Xen saved nothing");
        }
    }
}
