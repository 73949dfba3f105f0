//! `/dev/mapper/control`: the kernel's device-mapper through its ioctls.
//!
//! Every command is one `_IOWR(0xfd, nr, struct dm_ioctl)` on a buffer that begins with that
//! 312-byte header and goes on with the command's own data (linux `include/uapi/linux/dm-ioctl.h`,
//! interface 4). The header is read and written here byte by byte, so that the ioctl itself is the only unsafe
//! code.

mod udev;
mod usage;

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

pub use udev::{Cookie, Event};
pub use usage::{Fill, Usage};

/// The path of the control node.
pub const CONTROL: &str = "/dev/mapper/control";

// The length of the header, and the places of the device's name and uuid in it.
const HEADER: usize = 312;
const NAME: std::ops::Range<usize> = 48..176;
const UUID: std::ops::Range<usize> = 176..305;
/// The largest reply that is accepted.
const MAX_BUFFER: usize = 64 << 20;

// The bits of the header's flags, `DM_*_FLAG` in the kernel.
const READONLY: u32 = 1;
const SUSPEND: u32 = 1 << 1;
const STATUS_TABLE: u32 = 1 << 4;
const ACTIVE_PRESENT: u32 = 1 << 5;
const INACTIVE_PRESENT: u32 = 1 << 6;
const BUFFER_FULL: u32 = 1 << 8;
const SKIP_LOCKFS: u32 = 1 << 10;
const NOFLUSH: u32 = 1 << 11;
const HAS_ANSWER: u32 = 1 << 16;
/// In a reply: the kernel has sent an event to udev.
const UEVENT_GENERATED: u32 = 1 << 13;
/// A flag for the list command: include the uuids in the reply.
const UUIDS: u32 = 1 << 14;

/// The numbers of the ioctls.
#[derive(Clone, Copy)]
enum Command {
    Version = 0,
    List = 2,
    Create = 3,
    Remove = 4,
    Rename = 5,
    Suspend = 6,
    Status = 7,
    Load = 9,
    Clear = 10,
    Deps = 11,
    Table = 12,
    Message = 14,
    ArmPoll = 16,
}

/// An open control node.
#[derive(Debug)]
pub struct Control {
    file: File,
    /// The size of a buffer that the last list has fitted into.
    list_size: AtomicUsize,
}

/// Identifies the device of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum By<'a> {
    Name(&'a str),
    Uuid(&'a str),
}

/// The state of a device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Info {
    pub major: u32,
    pub minor: u32,
    pub name: String,
    pub uuid: String,
    /// How many times the device is open, including opens by other device-mapper devices.
    pub open_count: u32,
    pub suspended: bool,
    pub read_only: bool,
    /// The device has a live table, which serves I/O.
    pub live_table: bool,
    /// The device has an inactive table, which the next resume makes live.
    pub inactive_table: bool,
    pub target_count: u32,
}

/// One device of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub major: u32,
    pub minor: u32,
    pub name: String,
    /// The device's uuid. `None` with kernels before 5.13, which do not return it.
    pub uuid: Option<String>,
    /// How many events its targets have reported, such as a failed path or the end of a resync. Loading a new table
    /// does not count.
    pub events: u32,
}

/// One line of a table. `start` and `length` are in sectors. In a status line, `params` is the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub start: u64,
    pub length: u64,
    pub kind: String,
    pub params: String,
}

/// The kernel's answer: the header and the data after it.
struct Reply(Vec<u8>);

impl Reply {
    fn u32(&self, at: usize) -> io::Result<u32> {
        let bytes = self.0.get(at..at.saturating_add(4)).ok_or_else(short)?;
        Ok(u32::from_ne_bytes(bytes.try_into().map_err(|_| short())?))
    }

    fn u64(&self, at: usize) -> io::Result<u64> {
        let bytes = self.0.get(at..at.saturating_add(8)).ok_or_else(short)?;
        Ok(u64::from_ne_bytes(bytes.try_into().map_err(|_| short())?))
    }

    fn text(&self, at: usize) -> io::Result<String> {
        let bytes = self.0.get(at..).ok_or_else(short)?;
        let text = CStr::from_bytes_until_nul(bytes).map_or(bytes, CStr::to_bytes);
        // The strict check is several times as fast, and a list has thousands of names.
        Ok(str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text).into_owned(), String::from))
    }

    fn flags(&self) -> io::Result<u32> {
        self.u32(28)
    }

    fn data_start(&self) -> io::Result<usize> {
        usize::try_from(self.u32(16)?).map_err(|_| short())
    }

    fn info(&self) -> io::Result<Info> {
        let (major, minor) = split(self.u64(40)?);
        let flags = self.flags()?;
        Ok(Info {
            major,
            minor,
            name: self.text(NAME.start)?,
            uuid: self.text(UUID.start)?,
            open_count: self.u32(24)?,
            suspended: flags & SUSPEND != 0,
            read_only: flags & READONLY != 0,
            live_table: flags & ACTIVE_PRESENT != 0,
            inactive_table: flags & INACTIVE_PRESENT != 0,
            target_count: self.u32(20)?,
        })
    }
}

fn short() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "device-mapper's answer is cut short")
}

/// Major and minor of a device number as the kernel packs it here (`huge_encode_dev`).
fn split(dev: u64) -> (u32, u32) {
    let low = u32::try_from(dev & 0xffff_ffff).unwrap_or_default();
    ((low >> 8) & 0xfff, (low & 0xff) | ((low >> 12) & 0x000f_ff00))
}

impl Control {
    /// Opens the control node.
    ///
    /// # Errors
    /// The node does not exist, or the kernel has no device-mapper (`ENODEV`).
    pub fn open() -> io::Result<Self> {
        Ok(Self { file: File::options().read(true).write(true).open(CONTROL)?, list_size: AtomicUsize::new(16 << 10) })
    }

    /// Makes one ioctl. It first writes the buffer's size into the buffer's header.
    fn ioctl(&self, command: Command, buffer: &mut [u8]) -> io::Result<()> {
        const SIZE: libc::c_ulong = HEADER as libc::c_ulong;
        let request = (3 << 30) | (SIZE << 16) | (0xfd << 8) | command as libc::c_ulong;
        let size = u32::try_from(buffer.len()).map_err(io::Error::other)?;
        buffer[..HEADER][12..16].copy_from_slice(&size.to_ne_bytes());
        // SAFETY: the fd is open for the life of `self`; the pointer is to a writable
        // allocation of exactly `data_size` bytes, which the kernel reads and writes no further
        // than (dm-ioctl.c copy_params and its copy_to_user of data_size). It works on a copy, so no alignment is needed.
        let result = unsafe { libc::ioctl(self.file.as_raw_fd(), request, buffer.as_mut_ptr()) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    fn call(&self, command: Command, by: Option<By<'_>>, setup: &Setup<'_>) -> io::Result<Reply> {
        let mut header = vec![0; HEADER];
        // The fields are: the interface's major version, where the data starts, and those of `setup`.
        header[..4].copy_from_slice(&4u32.to_ne_bytes());
        header[16..20].copy_from_slice(&u32::try_from(HEADER).map_err(io::Error::other)?.to_ne_bytes());
        header[20..24].copy_from_slice(&setup.target_count.to_ne_bytes());
        header[28..32].copy_from_slice(&setup.flags.to_ne_bytes());
        header[32..36].copy_from_slice(&setup.event.to_ne_bytes());
        let (name, uuid) = match by {
            Some(By::Name(name)) => (name, setup.new_uuid),
            Some(By::Uuid(uuid)) => ("", uuid),
            None => ("", ""),
        };
        put(&mut header[NAME], name)?;
        put(&mut header[UUID], uuid)?;
        header.extend_from_slice(setup.payload);

        // The kernel clears the whole buffer at each call, and most replies are short.
        let mut size = header.len().max(match command {
            Command::List => self.list_size.load(Relaxed),
            Command::Message => 16 << 10,
            Command::Table | Command::Deps => 1 << 10,
            _ => 0,
        });
        loop {
            let mut buffer = vec![0; size];
            buffer[..header.len()].copy_from_slice(&header);
            match self.ioctl(command, &mut buffer) {
                Err(error) if error.raw_os_error() == Some(libc::EINTR) => continue,
                other => other?,
            }
            let reply = Reply(buffer);
            if reply.flags()? & BUFFER_FULL == 0 {
                return Ok(reply);
            }
            size *= 4;
            if matches!(command, Command::List) {
                self.list_size.store(size, Relaxed);
            }
            if size > MAX_BUFFER {
                return Err(io::Error::other("device-mapper's answer does not fit 64 MiB"));
            }
        }
    }

    /// The kernel's interface version.
    ///
    /// # Errors
    /// The ioctl failed.
    pub fn version(&self) -> io::Result<(u32, u32, u32)> {
        let reply = self.call(Command::Version, None, &Setup::default())?;
        Ok((reply.u32(0)?, reply.u32(4)?, reply.u32(8)?))
    }

    /// Lists all devices.
    ///
    /// # Errors
    /// The ioctl failed, or its answer is malformed.
    pub fn list(&self) -> io::Result<Vec<Listed>> {
        let reply = self.call(Command::List, None, &Setup { flags: UUIDS, ..Setup::default() })?;
        let major_version = reply.u32(0)?;
        let minor_version = reply.u32(4)?;
        let tells_uuids = major_version > 4 || (major_version == 4 && minor_version >= 45);
        let mut at = reply.data_start()?;
        let mut list = Vec::new();
        loop {
            let dev = reply.u64(at)?;
            if dev == 0 {
                return Ok(list);
            }
            let next = usize::try_from(reply.u32(at + 8)?).map_err(|_| short())?;
            let name = reply.text(at + 12)?;
            let (major, minor) = split(dev);
            // After the name, at a multiple of 8 bytes, come the event number, flags and, if flag 1 is set, the uuid.
            let tail = (at + 12 + name.len() + 1).next_multiple_of(8);
            let has_uuid = tells_uuids && reply.u32(tail + 4)? & 1 != 0;
            let uuid = if has_uuid {
                Some(reply.text(tail + 8)?)
            } else if tells_uuids {
                Some(String::new())
            } else {
                None
            };
            let events = if tells_uuids { reply.u32(tail)? } else { 0 };
            list.push(Listed { major, minor, name, uuid, events });
            if next == 0 {
                return Ok(list);
            }
            at = at.checked_add(next).ok_or_else(short)?;
        }
    }

    /// Creates a device without a table.
    ///
    /// # Errors
    /// `EBUSY`: another device has the name or the uuid.
    pub fn create(&self, name: &str, uuid: &str) -> io::Result<Info> {
        self.call(Command::Create, Some(By::Name(name)), &Setup { new_uuid: uuid, ..Setup::default() })?.info()
    }

    /// Loads an inactive table, which the next resume makes live.
    ///
    /// # Errors
    /// The kernel refuses the table; its log says why.
    pub fn load(&self, by: By<'_>, targets: &[Target], read_only: bool) -> io::Result<()> {
        let mut payload = Vec::new();
        for target in targets {
            let length = (40 + target.params.len() + 1).next_multiple_of(8);
            let start = payload.len();
            payload.extend_from_slice(&target.start.to_ne_bytes());
            payload.extend_from_slice(&target.length.to_ne_bytes());
            payload.extend_from_slice(&0u32.to_ne_bytes());
            payload.extend_from_slice(&u32::try_from(length).map_err(io::Error::other)?.to_ne_bytes());
            let mut kind = [0; 16];
            put(&mut kind, &target.kind)?;
            payload.extend_from_slice(&kind);
            payload.extend_from_slice(target.params.as_bytes());
            payload.resize(start + length, 0);
        }
        let setup = Setup {
            flags: if read_only { READONLY } else { 0 },
            target_count: u32::try_from(targets.len()).map_err(io::Error::other)?,
            payload: &payload,
            ..Setup::default()
        };
        self.call(Command::Load, Some(by), &setup).map(drop)
    }

    /// Removes the inactive table.
    ///
    /// # Errors
    /// There is no such device.
    pub fn clear(&self, by: By<'_>) -> io::Result<()> {
        self.call(Command::Clear, Some(by), &Setup::default()).map(drop)
    }

    /// Makes the inactive table live, if there is one, and resumes I/O. Also returns whether udev gets an event.
    ///
    /// # Errors
    /// There is no such device, or the table cannot be used.
    pub fn resume(&self, by: By<'_>, event: Event) -> io::Result<(Info, bool)> {
        self.announced(Command::Suspend, by, &Setup { event: event.0, ..Setup::default() })
    }

    /// Like [`Control::resume`], but for a running device: swaps the table without freezing a file system or flushing.
    /// Requests that are queued inside the old targets go to the new table. With `resume` they would fail.
    ///
    /// # Errors
    /// There is no such device, or the table cannot be used.
    pub fn swap(&self, by: By<'_>, event: Event) -> io::Result<(Info, bool)> {
        let setup = Setup { flags: SKIP_LOCKFS | NOFLUSH, event: event.0, ..Setup::default() };
        self.announced(Command::Suspend, by, &setup)
    }

    /// Gives a device another name. Also returns whether udev gets an event.
    ///
    /// # Errors
    /// `EBUSY`: another device has the name.
    pub fn rename(&self, old: &str, new: &str, event: Event) -> io::Result<(Info, bool)> {
        let mut payload = [0; NAME.end - NAME.start];
        put(&mut payload, new)?;
        let setup = Setup { event: event.0, payload: &payload, ..Setup::default() };
        self.announced(Command::Rename, By::Name(old), &setup)
    }

    /// Makes a call that may send an event to udev. Returns the device's state, and whether an event was sent.
    fn announced(&self, command: Command, by: By<'_>, setup: &Setup<'_>) -> io::Result<(Info, bool)> {
        let reply = self.call(command, Some(by), setup)?;
        let info = reply.info()?;
        let has_sent_event = reply.flags()? & UEVENT_GENERATED != 0;
        Ok((info, has_sent_event))
    }

    /// Suspends I/O. With `freeze`, a file system on the device is frozen first.
    ///
    /// # Errors
    /// There is no such device.
    pub fn suspend(&self, by: By<'_>, freeze: bool) -> io::Result<Info> {
        let flags = if freeze { SUSPEND } else { SUSPEND | SKIP_LOCKFS };
        self.call(Command::Suspend, Some(by), &Setup { flags, ..Setup::default() })?.info()
    }

    /// Suspends I/O without a flush: does not wait for requests that a target has queued, as a full thin pool does.
    ///
    /// # Errors
    /// There is no such device.
    pub fn hold(&self, by: By<'_>) -> io::Result<Info> {
        let setup = Setup { flags: SUSPEND | SKIP_LOCKFS | NOFLUSH, ..Setup::default() };
        self.call(Command::Suspend, Some(by), &setup)?.info()
    }

    /// Removes a device. Returns whether udev gets an event.
    ///
    /// # Errors
    /// `EBUSY`: the device is open.
    pub fn remove(&self, by: By<'_>, event: Event) -> io::Result<bool> {
        let reply = self.call(Command::Remove, Some(by), &Setup { event: event.0, ..Setup::default() })?;
        Ok(reply.flags()? & UEVENT_GENERATED != 0)
    }

    /// The state of a device; `None` if it does not exist.
    ///
    /// # Errors
    /// The ioctl failed for another reason.
    pub fn status(&self, by: By<'_>) -> io::Result<Option<Info>> {
        match self.call(Command::Status, Some(by), &Setup::default()) {
            Ok(reply) => reply.info().map(Some),
            Err(error) if error.raw_os_error() == Some(libc::ENXIO) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The live table, or with `status` the state of each target. Outstanding I/O is not flushed.
    ///
    /// # Errors
    /// There is no such device, or the answer is malformed.
    pub fn table(&self, by: By<'_>, status: bool) -> io::Result<Vec<Target>> {
        let flags = NOFLUSH | if status { 0 } else { STATUS_TABLE };
        let reply = self.call(Command::Table, Some(by), &Setup { flags, ..Setup::default() })?;
        let first = reply.data_start()?;
        let mut at = first;
        let mut targets = Vec::new();
        for _ in 0..reply.u32(20)? {
            let kind = reply.0.get(at + 24..at + 40).ok_or_else(short)?;
            let kind = String::from_utf8_lossy(kind.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned();
            targets.push(Target {
                start: reply.u64(at)?,
                length: reply.u64(at + 8)?,
                kind,
                params: reply.text(at + 40)?,
            });
            // In a reply, `next` counts from the start of the first target; in a load, from the current target.
            let next = usize::try_from(reply.u32(at + 20)?).map_err(|_| short())?;
            at = first.checked_add(next).ok_or_else(short)?;
        }
        Ok(targets)
    }

    /// Sends a message to the device's first target or, if it begins with `@`, to the device. Returns any answer.
    ///
    /// # Errors
    /// There is no such device, or the target does not know the message.
    pub fn message(&self, by: By<'_>, message: &str) -> io::Result<String> {
        // struct dm_target_msg: a sector of the target, then the text.
        let mut payload = 0u64.to_ne_bytes().to_vec();
        payload.extend_from_slice(message.as_bytes());
        payload.push(0);
        let reply = self.call(Command::Message, Some(by), &Setup { payload: &payload, ..Setup::default() })?;
        if reply.flags()? & HAS_ANSWER == 0 { Ok(String::new()) } else { reply.text(reply.data_start()?) }
    }

    /// From now on, the control node becomes readable as soon as any device has an event, such as a failed path.
    ///
    /// # Errors
    /// Kernels before 4.13 cannot do this.
    pub fn await_event(&self) -> io::Result<()> {
        self.call(Command::ArmPoll, None, &Setup::default()).map(drop)
    }

    /// The major and minor numbers of the devices that a device's table uses.
    ///
    /// # Errors
    /// There is no such device, or the answer is malformed.
    pub fn deps(&self, by: By<'_>) -> io::Result<Vec<(u32, u32)>> {
        let reply = self.call(Command::Deps, Some(by), &Setup::default())?;
        let start = reply.data_start()?;
        let count = usize::try_from(reply.u32(start)?).map_err(|_| short())?;
        (0..count).map(|index| reply.u64(start + 8 + 8 * index).map(split)).collect()
    }
}

impl AsFd for Control {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

/// The arguments of a command apart from the device.
#[derive(Default)]
struct Setup<'a> {
    flags: u32,
    target_count: u32,
    event: u32,
    new_uuid: &'a str,
    payload: &'a [u8],
}

/// Copies a name into a field of the ioctl. Fails if the field has no room for the final NUL.
fn put(field: &mut [u8], text: &str) -> io::Result<()> {
    if text.len() >= field.len() || text.contains('\0') {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("`{}' is too long for device-mapper, or has a zero byte", text.escape_debug()),
        ));
    }
    field[..text.len()].copy_from_slice(text.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_numbers_are_unpacked_as_the_kernel_packs_them() {
        assert_eq!(split(0x1030_fd12), (0xfd, 0x1_0312));
        assert_eq!(split((253 << 8) | 5), (253, 5));
    }

    #[test]
    fn a_name_without_room_for_its_final_nul_is_refused() {
        let mut field = [0; 4];
        assert!(put(&mut field, "abcd").is_err());
        assert!(put(&mut field, "abc").is_ok());
    }

    #[test]
    fn a_reply_cut_short_is_an_error() {
        let reply = Reply(vec![0; 100]);
        assert!(reply.info().is_err());
        assert!(reply.u64(usize::MAX - 2).is_err());
    }
}
