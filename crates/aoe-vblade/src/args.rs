//! Parses the command line: vblade's options and a few long ones. As with getopt(3), options may follow the operands.
//!
//! A number with a typing error is refused. vblade reads numbers with atoi(3), which takes `x` for 0.
//!
//! Each line of the export [`table`] is parsed like a command line.

use std::ffi::OsString;
use std::path::PathBuf;

use lvm2_format::Identity;
use nines_cli::getopt::{self, Grammar};
use nines_proto::aoe::{Address, Shelf, Slot};
use nines_proto::mac::Mac;
use nines_sys::disk::Kind;

use crate::store::Opening;

mod help;
pub mod table;

pub use help::{HELP, USAGE};

/// What the command line asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invocation {
    /// Serve exports.
    Serve(Box<Options>),
    /// `--help`.
    Help,
    /// `--version`.
    Version,
}

/// The options of a process that serves exports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    pub exports: Source,
    pub process: Process,
}

/// Where the exports are described.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// One export, described on the command line.
    One(ExportOptions),
    /// Any number of exports, described in the file that `--config` names.
    Table(PathBuf),
}

/// The options that apply to the whole process, and not to one export.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Process {
    /// `--engine`. `None`: io_uring, or threads if the kernel refuses io_uring.
    pub engine: Option<Kind>,
    /// `--control`: the path of the control socket.
    pub control: Option<PathBuf>,
    /// `--state`: the folder in which the state of the exports is saved.
    pub state: Option<PathBuf>,
    /// `--no-sandbox`: the process keeps all its privileges.
    pub no_sandbox: bool,
    /// `--ready-fd`: the descriptor that gets a newline when the target starts to serve.
    pub ready_fd: Option<u32>,
}

/// An export, as the command line or a line of the table describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportOptions {
    /// Shelf and slot.
    pub address: Address,
    /// The names of the interfaces; none occurs twice.
    pub interfaces: Vec<String>,
    /// The file or device, and how to open it.
    pub opening: Opening,
    /// `-b`: how many messages the target says it can queue.
    pub buffers: u16,
    /// `-m`: the initial mask list. An empty list serves all hosts.
    pub mask: Vec<Mac>,
    /// Hosts may change the mask list. `--fixed-mask` forbids that.
    pub network_edits: bool,
    /// `--disk-id`: a name for the disk, the same on all hosts that export this disk.
    pub disk_id: Option<String>,
    /// `--replaces`: the physical volume that this address had before, and that this disk may replace.
    pub replaces: Option<Identity>,
}

/// What is wrong with the command line, as text. The usage line is printed after it, or alone if there is no text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageError(pub Option<String>);

/// The default of `-b`. It is more than the number of requests that a Linux host keeps in flight by default.
const BUFFERS: u16 = 128;

const GRAMMAR: Grammar<'_> = Grammar {
    letters: "b:o:l:m:dsr",
    names: &[
        "fixed-mask",
        "exclusive",
        "disk-id:",
        "replaces:",
        "write-back",
        "engine:",
        "config:",
        "control:",
        "state:",
        "no-sandbox",
        "ready-fd:",
        "help",
        "version",
    ],
};

/// The options and operands as they were read, before defaults are applied and their combination is checked.
#[derive(Debug, Default)]
struct Given {
    buffers: Option<u16>,
    offset: Option<u64>,
    length: Option<u64>,
    direct: bool,
    sync: bool,
    read_only: bool,
    write_back: bool,
    mask: Vec<Mac>,
    fixed_mask: bool,
    exclusive: bool,
    disk_id: Option<String>,
    replaces: Option<Identity>,
    config: Option<PathBuf>,
    process: Process,
    operands: Vec<OsString>,
}

/// Reads the arguments that follow the program's name.
///
/// # Errors
/// An argument is wrong or missing.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Invocation, UsageError> {
    let mut given = Given::default();
    if let Some(help_or_version) = given.take(arguments)? {
        return Ok(help_or_version);
    }
    let process = std::mem::take(&mut given.process);
    let exports = match given.config.take() {
        Some(table) if given.has_export() => {
            return Err(wrong(format!(
                "--config {}: this file lists the exports, so the command line must not name one",
                table.display()
            )));
        }
        Some(table) => Source::Table(table),
        None => Source::One(given.export()?),
    };
    Ok(Invocation::Serve(Box::new(Options { exports, process })))
}

impl Given {
    /// Stores the options and operands of `arguments` in `self`. Returns `Some` only for `--help` and `--version`.
    fn take(&mut self, arguments: impl IntoIterator<Item = OsString>) -> Result<Option<Invocation>, UsageError> {
        let mut line = getopt::Line::default();
        let parsed = GRAMMAR.parse_into(&mut line, &arguments.into_iter().collect::<Vec<_>>());
        for getopt::Opt { name, value } in line.options {
            match name.as_str() {
                "help" => return Ok(Some(Invocation::Help)),
                "version" => return Ok(Some(Invocation::Version)),
                "d" => self.direct = true,
                "s" => self.sync = true,
                "r" => self.read_only = true,
                "write-back" => self.write_back = true,
                "fixed-mask" => self.fixed_mask = true,
                "exclusive" => self.exclusive = true,
                "no-sandbox" => self.process.no_sandbox = true,
                "config" => self.config = Some(value.into()),
                "control" => self.process.control = Some(value.into()),
                "state" => self.process.state = Some(value.into()),
                name => self.set_value(name, &value.to_string_lossy())?,
            }
        }
        parsed.map_err(|fault| wrong(fault.to_string()))?;
        self.operands = line.operands;
        Ok(None)
    }

    /// Whether the command line has an operand or an option that describes an export.
    fn has_export(&self) -> bool {
        let Self { buffers, offset, length, direct, sync, read_only, write_back, mask, fixed_mask, .. } = self;
        let Self { exclusive, disk_id, replaces, .. } = self;
        let flags = [*direct, *sync, *read_only, *write_back, *fixed_mask, *exclusive, !mask.is_empty()];
        flags.contains(&true)
            || disk_id.is_some()
            || replaces.is_some()
            || buffers.is_some()
            || offset.is_some()
            || length.is_some()
            || !self.operands.is_empty()
    }

    fn set_value(&mut self, name: &str, value: &str) -> Result<(), UsageError> {
        let refuse = |wanted: &str| wrong(format!("-{name} `{value}': not {wanted}"));
        match name {
            "b" => {
                let buffers = value.parse().ok().filter(|buffers| *buffers > 0);
                self.buffers = Some(buffers.ok_or_else(|| refuse("a number from 1 to 65535"))?);
            }
            "o" => self.offset = Some(sectors(value).ok_or_else(|| refuse("a number of sectors"))?),
            "l" => {
                let length = sectors(value).filter(|length| *length > 0);
                self.length = Some(length.ok_or_else(|| refuse("a number of sectors above 0"))?);
            }
            "disk-id" if value.is_empty() => return Err(wrong("--disk-id: the name is empty")),
            "disk-id" => self.disk_id = Some(value.to_owned()),
            "replaces" => {
                self.replaces = Some(value.parse().map_err(|bad| wrong(format!("--replaces `{value}': {bad}")))?);
            }
            "engine" => {
                self.process.engine = Some(match value {
                    "io_uring" => Kind::Ring,
                    "threads" => Kind::Threads,
                    other => return Err(wrong(format!("--engine `{other}': neither io_uring nor threads"))),
                });
            }
            "ready-fd" => {
                let number =
                    value.parse().map_err(|_| wrong(format!("--ready-fd `{value}': not a file descriptor")))?;
                self.process.ready_fd = Some(number);
            }
            // The only other option is -m.
            _ => {
                for mac in value.split(',') {
                    // A wrong address must not be skipped: the list could then be empty, and an empty list serves
                    // everybody.
                    self.mask.push(mac.parse().map_err(|bad| wrong(format!("-m: {bad}")))?);
                }
            }
        }
        Ok(())
    }

    fn export(self) -> Result<ExportOptions, UsageError> {
        let operands: [OsString; 4] = self.operands.try_into().map_err(|_| UsageError(None))?;
        let [shelf, slot, names, path] = operands;
        let [shelf, slot, names] = [shelf, slot, names].map(|text| text.to_string_lossy().into_owned());
        let address = Address {
            shelf: number(&shelf, Shelf::ALL.0 - 1)
                .map(Shelf)
                .ok_or_else(|| wrong(format!("shelf `{shelf}': not a number from 0 to 65534")))?,
            slot: number(&slot, Slot::ALL.0 - 1)
                .map(Slot)
                .ok_or_else(|| wrong(format!("slot `{slot}': not a number from 0 to 254")))?,
        };
        if self.write_back && self.sync {
            return Err(wrong("--write-back and -s contradict each other"));
        }
        let mut interfaces: Vec<String> = Vec::new();
        for name in names.split(',') {
            if name.is_empty() || interfaces.iter().any(|known| known == name) {
                return Err(wrong(format!("netif `{names}': not a list of different interfaces, such as eth1,eth2")));
            }
            interfaces.push(name.to_owned());
        }
        Ok(ExportOptions {
            address,
            interfaces,
            opening: Opening {
                path: path.into(),
                offset: self.offset.unwrap_or(0),
                length: self.length,
                read_only: self.read_only,
                direct: self.direct,
                sync: self.sync,
                write_back: self.write_back,
                exclusive: self.exclusive,
            },
            buffers: self.buffers.unwrap_or(BUFFERS),
            mask: self.mask,
            network_edits: !self.fixed_mask,
            disk_id: self.disk_id,
            replaces: self.replaces,
        })
    }
}

fn wrong(message: impl Into<String>) -> UsageError {
    UsageError(Some(message.into()))
}

/// Parses decimal digits. `None`: the text has other characters, or the number is above `most`.
fn number<N: std::str::FromStr + PartialOrd + Copy>(text: &str, most: N) -> Option<N> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|number| *number <= most)
}

/// A number of sectors, in decimal, in hexadecimal with 0x or in octal with 0, as strtoll(3) reads it. A number that is
/// too large for any file is refused.
fn sectors(text: &str) -> Option<u64> {
    let (digits, base) = match text.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&text[2..], 16),
        [b'0', _, ..] => (&text[1..], 8),
        _ => (text, 10),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    u64::from_str_radix(digits, base).ok().filter(|sectors| *sectors <= i64::MAX.cast_unsigned() / 512)
}

#[cfg(test)]
mod tests;
