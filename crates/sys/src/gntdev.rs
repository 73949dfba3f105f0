//! Reads a page that a Xen guest has granted (shared with) this domain (kernel `uapi/xen/gntdev.h`). Our programs look
//! at the request rings of a guest's disks in this way.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// The device of the module xen-gntdev.
pub const DEVICE: &str = "/dev/xen/gntdev";
/// The size of a granted page.
pub const PAGE: u16 = 4096;
/// The source of a copy is a grant, and not an address (`GNTCOPY_source_gref`).
const FROM_GRANT: u16 = 1;

mod ioctl {
    /// `struct gntdev_grant_copy_segment` for a copy from a grant. In C, its source and destination are unions of a
    /// grant and a pointer. A grant has 8 bytes, so `to` has 8 bytes even where pointers are smaller.
    #[repr(C)]
    #[derive(Debug)]
    pub struct Segment {
        pub grant: u32,
        pub offset: u16,
        pub domain: u16,
        pub to: u64,
        pub length: u16,
        pub flags: u16,
        pub status: i16,
    }

    /// `struct ioctl_gntdev_grant_copy`.
    #[repr(C)]
    #[derive(Debug)]
    pub struct Copy {
        pub count: libc::c_uint,
        pub segments: *mut Segment,
    }

    nix::ioctl_readwrite_bad!(grant_copy, nix::ioc!(nix::sys::ioctl::NONE, b'G', 8, size_of::<Copy>()), Copy);
}

/// Copies the page. The guest's memory is not mapped, so this never keeps a domain from being destroyed.
///
/// # Errors
/// The domain does not exist, or has not granted this page to us.
pub fn read_page(device: &File, domain: u16, grant: u32) -> io::Result<Vec<u8>> {
    let mut page = vec![0; PAGE.into()];
    let to = page.as_mut_ptr().expose_provenance() as u64;
    let mut segment = ioctl::Segment { grant, offset: 0, domain, to, length: PAGE, flags: FROM_GRANT, status: 0 };
    let mut copy = ioctl::Copy { count: 1, segments: &raw mut segment };
    // SAFETY: the kernel reads `copy` and its one segment, writes that segment's status, and writes at most `length`
    // bytes at `to`. That is all of `page`. The three outlive the call.
    unsafe { ioctl::grant_copy(device.as_raw_fd(), &raw mut copy) }?;
    match segment.status {
        0 => Ok(page),
        status => Err(io::Error::other(format!("Xen refuses grant {grant} of domain {domain} with status {status}"))),
    }
}
