//! Decodes text in the encodings that editors use. All files that people edit are read with this module.

/// Decodes UTF-8, UTF-16 of either byte order, or Latin-1, and removes a byte-order mark. In the result, lines may
/// still end with CR LF, and the last line may have no newline.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    let text = match utf16_order(bytes) {
        Some(unit) => utf16(bytes, unit),
        None => utf8_or_latin1(bytes),
    };
    let text = text.trim_start_matches('\u{feff}');
    // Convert CR-only line ends to LF. Otherwise a comment in the first line would hide the whole file.
    if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") }
}

/// Whether the bytes begin with a UTF-16 byte-order mark, or with two ASCII characters encoded as UTF-16.
#[must_use]
pub fn is_utf16(bytes: &[u8]) -> bool {
    utf16_order(bytes).is_some()
}

/// If the bytes are UTF-16, returns the function that decodes one code unit in their byte order.
fn utf16_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    // An odd byte at the end becomes U+FFFD, which is a syntax error in all our file formats.
    let units: Vec<_> = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xfffd, unit)).collect();
    String::from_utf16_lossy(&units)
}

/// Decodes UTF-8, and treats invalid bytes as Latin-1. A file that was saved by two editors may mix both encodings.
fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Büro\r\nname = 1";

    fn wide(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn each_encoding_gives_the_same_text() {
        for text in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            for bytes in [wide(&text, u16::to_le_bytes), wide(&text, u16::to_be_bytes), text.into_bytes()] {
                assert_eq!(decode(&bytes), TEXT, "{bytes:?}");
            }
        }
        assert_eq!(decode(b"# B\xfcro\r\nname = 1"), TEXT);
        assert_eq!(decode(b"\xfc \xc3\xbc"), "ü ü");
        assert_eq!(decode(b"# a\rb\r"), "# a\nb\n");
    }

    #[test]
    fn utf16_that_is_cut_inside_a_character_does_not_look_complete() {
        let bytes = wide(&format!("\u{feff}{TEXT}"), u16::to_le_bytes);
        for length in 2..bytes.len() {
            assert_eq!(decode(&bytes[..length]).ends_with('\u{fffd}'), length % 2 == 1, "{length}");
        }
    }
}
