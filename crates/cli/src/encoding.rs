//! Recognises files that an editor has saved in UTF-16.

/// What to say of such a file.
pub const UTF16: &str = "this is UTF-16: convert it with iconv -f utf-16 -t utf-8";

/// Whether the bytes begin with a byte-order mark of UTF-16, or with two ASCII characters in it.
#[must_use]
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..0x80, 0, 1..0x80, 0, ..] | [0, 1..0x80, 0, 1..0x80, ..])
}
