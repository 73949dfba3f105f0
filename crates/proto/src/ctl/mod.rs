//! The control socket of `cluster-join`: one JSON object a line in each direction.
//!
//! A client writes [`Call`]s and reads one [`Answer`] for each, which has the call's `id`. A call may wait, for example
//! for a lock that is in use, and later calls are answered meanwhile. When a connection closes, its waiting calls are
//! cancelled and its locks are released. Locks that were taken with `sticky` stay, because they belong to the host.
//! cluster-ctl(5) describes every field.

mod age;
mod call;
mod client;
mod fences;
mod keys;
mod mode;
mod status;
mod utc;

pub use age::age;
pub use call::{Answer, Call, ErrorKind, Failure, Outcome, Request, Value};
pub use client::{Client, ClientError, Granted, Whose};
pub use fences::{FenceEnd, FenceNode, FenceOperation, FenceTested, Fences};
pub use keys::{
    AuditRecord, ConfEntry, ConfStored, Fill, KeyEntry, KeyEvent, KeyOwner, MAX_KEY, MAX_KEYS, MAX_TOTAL, MAX_VALUE,
};
pub use mode::Mode;
pub use status::{LinkState, LockHolder, LockState, Member, MemberState, Note, NoteKind, Role, Status};
pub use utc::{ctime, utc};

/// Version of this protocol, which `status` returns. It grows when a field changes its meaning.
pub const VERSION: u32 = 1;

/// Where `cluster-join` listens by default. `$CLUSTER_SOCKET` names another place for clients.
pub const SOCKET: &str = "/run/cluster/cluster-join.sock";

/// The environment variable that a client sets for a command that it runs under a lock. The value is the inode number
/// of the client's socket. `cluster-join` searches for it if the client ends without releasing the lock.
pub const CONNECTION_VARIABLE: &str = "CLUSTER_LOCK_CONNECTION";

/// The longest line that either side accepts, in bytes. A list of ten thousand locks fits.
pub const MAX_LINE: usize = 8 << 20;

/// The longest name of a resource, in bytes. LVM's longest name of a volume group fits, with a prefix.
pub const MAX_RESOURCE: usize = 255;

/// The longest note on a lock, in bytes.
pub const MAX_NOTE: usize = 255;

/// The beginning of `text`, with as many whole characters as fit into `length` bytes.
#[must_use]
pub fn cut(text: &str, length: usize) -> &str {
    let end = (0..=length.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or_default()]
}

/// Turns `text` into one line of at most `length` bytes: control characters become spaces, and the rest is cut off.
#[must_use]
pub fn one_line(text: &str, length: usize) -> String {
    let text: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    cut(&text, length).to_owned()
}

/// The longest name of a session of sticky locks, in bytes.
pub const MAX_SESSION: usize = 64;

/// The number of hexadecimal digits of a lock's value block. The block has 32 bytes, as in the kernel's DLM.
pub const VALUE_DIGITS: usize = 64;

/// The longest call of a client that may only read, in bytes. Other clients may send [`MAX_LINE`]. If a client sends
/// more without a line end, `cluster-join` closes the connection.
pub const MAX_CALL: usize = 64 << 10;
