//! The messages between `xl migrate` and `xl migrate-receive` before and after the domain's memory (Xen 4.17
//! `tools/xl/xl.h`, unchanged since Xen 4.1).
//!
//! The destination writes [`BANNER`], reads the memory, builds the domain paused and writes [`READY`]. The source
//! renames its suspended copy and writes [`GO`]. From then on it never resumes that copy by itself. The destination
//! unpauses its copy and writes [`REPORT`] and one byte. 0 means that the domain runs. After any other byte the
//! destination destroys its copy and writes [`GO`] back. The source then destroys its copy or resumes it.

/// The destination's first message. Unlike the other messages, it does not end in a NUL.
pub const BANNER: &[u8] = b"xl migration receiver ready, send binary domain data.\n";
pub const READY: &[u8] = b"domain received, ready to unpause\0";
pub const GO: &[u8] = b"domain is yours, you are cleared to unpause\0";
pub const REPORT: &[u8] = b"my copy unpause results are as follows\0";

/// The report that the domain runs at the destination. It makes the source's xl destroy its copy.
pub fn success() -> Vec<u8> {
    [REPORT, &[0]].concat()
}

/// The report that the destination has destroyed its copy. It makes the source's xl resume its own copy.
pub fn failure() -> Vec<u8> {
    [REPORT, &[1], GO].concat()
}

/// How much of an expected message has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    Part,
    /// The whole message, and perhaps more bytes.
    Whole,
    SomethingElse,
}

pub fn seen(bytes: &[u8], expected: &[u8]) -> Seen {
    if bytes.starts_with(expected) {
        Seen::Whole
    } else if expected.starts_with(bytes) {
        Seen::Part
    } else {
        Seen::SomethingElse
    }
}
