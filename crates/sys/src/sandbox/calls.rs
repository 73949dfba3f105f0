//! The system calls that a sandboxed daemon may still make.
//!
//! Any other call fails with EPERM, but does not kill the process. A new version of the C library may try a new call,
//! and hosts have their file systems on the disks that this daemon serves. An attacker gains nothing from a failed
//! call.

use libc::c_long;
use seccompiler::{
    BpfProgram, Error, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    apply_filter_all_threads,
};

/// The system calls that are allowed with any arguments. All calls of the hot path are listed here, because the kernel
/// caches the verdict for such calls and does not run the filter.
const ALLOWED: &[c_long] = &[
    // Receiving and sending frames.
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    libc::SYS_ppoll,
    libc::SYS_recvfrom,
    libc::SYS_recvmmsg,
    libc::SYS_recvmsg,
    libc::SYS_sendmmsg,
    libc::SYS_sendmsg,
    libc::SYS_sendto,
    // Disk I/O.
    libc::SYS_fallocate,
    libc::SYS_fdatasync,
    libc::SYS_fsync,
    libc::SYS_io_uring_enter,
    libc::SYS_pread64,
    libc::SYS_preadv,
    libc::SYS_preadv2,
    libc::SYS_pwrite64,
    libc::SYS_pwritev,
    libc::SYS_pwritev2,
    // Open descriptors: signals, the log, the control socket.
    libc::SYS_accept4,
    libc::SYS_close,
    libc::SYS_fcntl,
    libc::SYS_fstat,
    libc::SYS_getsockname,
    libc::SYS_getsockopt,
    libc::SYS_lseek,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_setsockopt,
    libc::SYS_shutdown,
    libc::SYS_write,
    libc::SYS_writev,
    // To bind a socket again when its interface was removed and has come back.
    libc::SYS_bind,
    // File access. Landlock restricts which files can be used.
    libc::SYS_flock,
    libc::SYS_ftruncate,
    libc::SYS_getdents64,
    libc::SYS_newfstatat,
    libc::SYS_openat,
    libc::SYS_readlinkat,
    libc::SYS_renameat2,
    libc::SYS_statx,
    libc::SYS_unlinkat,
    // Memory management, and the calls of threads that already run.
    libc::SYS_brk,
    libc::SYS_futex,
    libc::SYS_getrandom,
    libc::SYS_madvise,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_set_robust_list,
    libc::SYS_sigaltstack,
    // Time, on systems where the vDSO does not provide it.
    libc::SYS_clock_getres,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    // Ids, signals, and the end of the process, also by abort(3).
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_getpid,
    libc::SYS_gettid,
    libc::SYS_geteuid,
    libc::SYS_getuid,
    libc::SYS_restart_syscall,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_tgkill,
    libc::SYS_uname,
];

/// Older variants of the calls in `ALLOWED`, which only some architectures have.
#[cfg(target_arch = "x86_64")]
const ALLOWED_HERE: &[c_long] = &[
    libc::SYS_epoll_wait,
    libc::SYS_open,
    libc::SYS_poll,
    libc::SYS_readlink,
    libc::SYS_rename,
    libc::SYS_renameat,
    libc::SYS_unlink,
];
#[cfg(target_arch = "aarch64")]
const ALLOWED_HERE: &[c_long] = &[libc::SYS_renameat];
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const ALLOWED_HERE: &[c_long] = &[];

/// The operations of io_uring_register(2) that the existing ring still needs.
const REGISTER_BUFFERS: u64 = 0;
const UNREGISTER_BUFFERS: u64 = 1;

/// The allowed ioctls for block devices: BLKGETSIZE64, BLKSSZGET and BLKPBSZGET.
const DISK_IOCTLS: [u64; 3] = [0x8008_1272, 0x1268, 0x127b];

/// Each allowed system call, with the rules of which its arguments must meet one. Without rules, all are allowed.
type Rules = Vec<(c_long, Vec<SeccompRule>)>;

/// Installs the filter for all threads. With `more`, the daemon may still open packet sockets.
pub(super) fn seal(more: bool) -> Result<(), String> {
    let arch = std::env::consts::ARCH.try_into().map_err(|_| "not supported on this CPU architecture".to_owned())?;
    let refused = SeccompAction::Errno(errno(libc::EPERM));
    let filter = rules(more).and_then(|rules| {
        SeccompFilter::new(rules.into_iter().collect(), refused, SeccompAction::Allow, arch)?.try_into()
    });
    let filter: BpfProgram = filter.map_err(|error| error.to_string())?;
    apply_filter_all_threads(&filter).map_err(|error| match error {
        Error::Seccomp(error) | Error::Prctl(error) => error.to_string(),
        other => other.to_string(),
    })
}

fn rules(more: bool) -> Result<Rules, seccompiler::BackendError> {
    let mut rules: Rules = ALLOWED.iter().chain(ALLOWED_HERE).map(|call| (*call, Vec::new())).collect();
    // Memory must not become executable.
    for call in [libc::SYS_mmap, libc::SYS_mprotect] {
        rules.push((call, vec![rule(&[masked(2, libc::PROT_EXEC.unsigned_abs().into(), 0)?])?]));
    }

    let interfaces = [libc::SIOCGIFINDEX, libc::SIOCGIFHWADDR, libc::SIOCGIFMTU, libc::SIOCGIFFLAGS];
    let streams = [libc::FIONBIO, libc::FIOCLEX];
    let numbers = interfaces.into_iter().chain(streams).chain(DISK_IOCTLS);
    rules.push((libc::SYS_ioctl, numbers.map(|number| rule(&[equal(1, number)?])).collect::<Result<_, _>>()?));

    let operations = [REGISTER_BUFFERS, UNREGISTER_BUFFERS].map(|number| rule(&[equal(1, number)?]));
    rules.push((libc::SYS_io_uring_register, operations.into_iter().collect::<Result<_, _>>()?));
    rules.push((libc::SYS_prctl, vec![rule(&[equal(0, libc::PR_SET_NAME.unsigned_abs().into())?])?]));

    // Unix sockets are for ioctls about interfaces. Packet sockets are only for a daemon that will open more of them.
    let families = if more { &[libc::AF_UNIX, libc::AF_PACKET][..] } else { &[libc::AF_UNIX] };
    let families = families.iter().map(|family| rule(&[equal(0, family.unsigned_abs().into())?]));
    rules.push((libc::SYS_socket, families.collect::<Result<_, _>>()?));
    Ok(rules)
}

fn rule(conditions: &[SeccompCondition]) -> Result<SeccompRule, seccompiler::BackendError> {
    SeccompRule::new(conditions.to_vec())
}

fn equal(argument: u8, value: u64) -> Result<SeccompCondition, seccompiler::BackendError> {
    SeccompCondition::new(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value)
}

fn masked(argument: u8, mask: u64, value: u64) -> Result<SeccompCondition, seccompiler::BackendError> {
    SeccompCondition::new(argument, SeccompCmpArgLen::Dword, SeccompCmpOp::MaskedEq(mask), value)
}

fn errno(number: libc::c_int) -> u32 {
    number.unsigned_abs()
}
