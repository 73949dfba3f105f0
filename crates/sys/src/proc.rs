//! Processes: what the kernel tells about them, signals as a descriptor, settings for child processes, locked memory
//! and real-time scheduling.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, pthread_sigmask};
use nix::sys::signalfd::{SfdFlags, SignalFd};

pub mod hangup;

/// How long [`environment`] waits for the end of an execve(2), and how often it checks.
const EXEC_TIMEOUT: Duration = Duration::from_secs(1);
const EXEC_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A process, as `/proc/PID/stat` describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    pub pid: i32,
    pub name: String,
    pub parent: i32,
    /// The number of its controlling terminal, 0 for none.
    pub terminal: i32,
    /// When the process started, in clock ticks since boot. It distinguishes processes with the same `pid`.
    pub start: u64,
    /// The process is a zombie: it has ended, and its parent has not fetched its exit status yet.
    pub over: bool,
}

impl Process {
    /// The process with this number, if there is one.
    #[must_use]
    pub fn read(pid: i32) -> Option<Self> {
        Self::parse(&fs::read(format!("/proc/{pid}/stat")).ok()?)
    }

    /// This process. `None`: /proc cannot be read.
    #[must_use]
    pub fn this() -> Option<Self> {
        Self::parse(&fs::read("/proc/self/stat").ok()?)
    }

    fn parse(stat: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(stat);
        // The name is in parentheses and may itself contain parentheses, so search for its end from the right.
        let (pid, rest) = text.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let pid = pid.parse().ok()?;
        Some(Self {
            pid,
            name: name.to_owned(),
            // `fields` begins with field 3 of proc_pid_stat(5), the state.
            parent: fields.get(1)?.parse().ok()?,
            terminal: fields.get(4)?.parse().ok()?,
            start: fields.get(19)?.parse().ok()?,
            // The state is that of the main thread. The process is still alive while it has other threads.
            over: matches!(*fields.first()?, "Z" | "X") && count_threads(pid) <= 1,
        })
    }
}

fn count_threads(pid: i32) -> usize {
    fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count)
}

/// The environment of a process, as `/proc/PID/environ` has it: each variable ends with a zero byte.
///
/// During execve(2), a process has no environment for up to some milliseconds. This function waits for the new
/// environment, a second at most.
///
/// # Errors
/// There is no such process, or it belongs to another user.
pub fn environment(pid: i32) -> io::Result<Vec<u8>> {
    let begun = Instant::now();
    loop {
        let environment = fs::read(format!("/proc/{pid}/environ"))?;
        if !environment.is_empty() || has_no_environment(pid) || begun.elapsed() > EXEC_TIMEOUT {
            return Ok(environment);
        }
        thread::sleep(EXEC_POLL_INTERVAL);
    }
}

/// Whether the environment stays empty: the process is a kernel thread, has ended, or was started without variables.
fn has_no_environment(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    // proc_pid_stat(5) numbers the fields from 1, and `fields` begins with field 3, after the command's name.
    let field = |number: usize| fields.get(number - 3).and_then(|field| field.trim().parse::<u64>().ok()).unwrap_or(0);
    let virtual_size = field(23);
    let environment_start = field(50);
    let environment_end = field(51);
    virtual_size == 0 || (environment_end != 0 && environment_start == environment_end)
}

/// Blocks `signals` in this thread and in every thread that it starts later. Returns a descriptor that is readable when
/// one of them arrives. Call this before other threads are started.
///
/// # Errors
/// The kernel refuses the mask or the descriptor.
pub fn signal_fd(signals: &[Signal]) -> io::Result<SignalFd> {
    let mask: SigSet = signals.iter().copied().collect();
    pthread_sigmask(SigmaskHow::SIG_BLOCK, Some(&mask), None)?;
    Ok(SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?)
}

/// Unblocks all signals in the child, which would otherwise inherit the signal mask set by [`signal_fd`].
pub fn unblock_signals(command: &mut Command) -> &mut Command {
    // SAFETY: between fork and exec only pthread_sigmask runs, which is async-signal-safe.
    unsafe { command.pre_exec(|| Ok(pthread_sigmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)?)) }
}

/// Starts the child in a session of its own, so that it outlives the terminal.
pub fn in_new_session(command: &mut Command) -> &mut Command {
    // SAFETY: between fork and exec only setsid runs, which is async-signal-safe.
    unsafe { command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?)) }
}

/// Lets the kernel send `signal` to the child when the thread that started it ends in any way.
pub fn die_with_parent(command: &mut Command, signal: Signal) -> &mut Command {
    // SAFETY: between fork and exec only prctl(2) runs, which is async-signal-safe.
    unsafe { command.pre_exec(move || set_parent_death_signal(signal)) }
}

fn set_parent_death_signal(signal: Signal) -> io::Result<()> {
    // SAFETY: PR_SET_PDEATHSIG takes one integer argument and touches no memory of ours.
    let done = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, signal as libc::c_ulong) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Starts the child with the ordinary scheduler if this process runs in real time. A real-time child in an endless loop
/// would block the host. A lower priority stays, which a child without privileges could not raise anyway.
pub fn schedule_ordinarily(command: &mut Command) -> &mut Command {
    let leave_real_time = || {
        // SAFETY: sched_getscheduler(2) takes and returns integers.
        let policy = unsafe { libc::sched_getscheduler(0) };
        if matches!(policy, libc::SCHED_FIFO | libc::SCHED_RR) { set_ordinary_scheduler() } else { Ok(()) }
    };
    // SAFETY: between fork and exec only sched_getscheduler(2) and sched_setscheduler(2) run, plain system calls.
    unsafe { command.pre_exec(leave_real_time) }
}

fn set_ordinary_scheduler() -> io::Result<()> {
    let priority = libc::sched_param { sched_priority: 0 };
    // SAFETY: the kernel reads the sched_param it is given, a local, and keeps no reference.
    let done = unsafe { libc::sched_setscheduler(0, libc::SCHED_OTHER, &raw const priority) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Opens a pidfd, which becomes readable when process `pid` has exited. It always refers to that process, even if the
/// kernel reuses the pid later.
///
/// # Errors
/// `ESRCH`: there is no such process. `ENOSYS`: Linux before 5.3.
pub fn open_process(pid: u32) -> io::Result<OwnedFd> {
    let pid = libc::pid_t::try_from(pid).map_err(|_| io::Error::from_raw_os_error(libc::ESRCH))?;
    // SAFETY: pidfd_open(2) takes two integers and touches no memory of ours.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    let fd = i32::try_from(fd).ok().filter(|fd| *fd >= 0).ok_or_else(io::Error::last_os_error)?;
    // SAFETY: pidfd_open(2) has just made this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// The network namespace that a socket belongs to. Both ends of a Unix connection belong to the client's namespace.
///
/// # Errors
/// `EPERM`: the process has no `CAP_NET_ADMIN` in that namespace.
pub fn network_of(socket: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    /// The ioctl that returns a socket's network namespace, from `linux/sockios.h`.
    const SIOCGSKNS: libc::c_ulong = 0x894c;
    // SAFETY: this ioctl has no argument and touches no memory of ours.
    let fd = unsafe { libc::ioctl(socket.as_raw_fd(), SIOCGSKNS) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the ioctl has just made this descriptor, and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Kills the process that [`open_process`] opened.
///
/// # Errors
/// `ESRCH`: the process has ended. `EPERM`: this process may not kill it.
pub fn kill_process(process: BorrowedFd<'_>) -> io::Result<()> {
    let none = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: pidfd_send_signal(2) with a null siginfo reads no memory of ours.
    let done = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, process.as_raw_fd(), libc::SIGKILL, none, 0) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Locks the memory of this process, so that it is never swapped out or dropped. Later allocations are locked when they
/// are first used, so that unused parts of stacks cost nothing. The call fails if a limit on locked memory would make
/// later allocations fail.
///
/// # Errors
/// The limit on locked memory applies to this process and cannot be lifted, or the kernel refuses.
pub fn lock_memory() -> io::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_MEMLOCK)?;
    let lifted = setrlimit(Resource::RLIMIT_MEMLOCK, RLIM_INFINITY, RLIM_INFINITY);
    if lifted.is_err() && soft != RLIM_INFINITY {
        // Test whether the limit applies: with a limit of 0, only a process with CAP_IPC_LOCK can lock memory, and
        // such a process has no limit.
        setrlimit(Resource::RLIMIT_MEMLOCK, 0, hard)?;
        let locked = mlockall(MlockAllFlags::MCL_CURRENT);
        setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard)?;
        locked?;
    }
    // The first call loads and locks what is mapped now, the second one covers later mappings.
    mlockall(MlockAllFlags::MCL_CURRENT)?;
    let on_fault = MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT);
    Ok(mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault)?)
}

/// Gives this thread the lowest real-time priority, with round-robin scheduling. It then runs before all ordinary
/// threads. Threads and programs that it starts get ordinary scheduling.
///
/// # Errors
/// The process has neither `CAP_SYS_NICE` nor a sufficient `RLIMIT_RTPRIO`.
pub fn run_realtime() -> io::Result<()> {
    // SAFETY: sched_get_priority_min(2) takes and returns integers.
    let lowest = unsafe { libc::sched_get_priority_min(libc::SCHED_RR) };
    let parameter = libc::sched_param { sched_priority: lowest };
    // SAFETY: 0 is the calling thread, and the kernel only reads the parameter, which lives here.
    let done = unsafe { libc::sched_setscheduler(0, libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, &raw const parameter) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Real-time priority for this thread, as with [`run_realtime`], until the guard is dropped.
#[derive(Debug)]
pub struct Realtime(());

impl Realtime {
    /// `None`: that is not allowed, or somebody has chosen a scheduler for the thread.
    #[must_use]
    pub fn begin() -> Option<Self> {
        // SAFETY: sched_getscheduler(2) takes and returns integers.
        let is_ordinary = unsafe { libc::sched_getscheduler(0) } == libc::SCHED_OTHER;
        if !is_ordinary {
            return None;
        }
        run_realtime().ok()?;
        Some(Self(()))
    }
}

impl Drop for Realtime {
    fn drop(&mut self) {
        let _ = set_ordinary_scheduler();
    }
}

/// Appends the folders of administrators' programs to a PATH that lacks them, as that of cron does. This does nothing once
/// the process has a second thread.
pub fn complete_path() {
    let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin:/bin".into());
    let is_complete = std::env::split_paths(&path).any(|folder| folder.as_os_str() == "/usr/sbin");
    if !is_complete && fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1) {
        path.push(":/usr/local/sbin:/usr/sbin:/sbin");
        // SAFETY: there is no other thread that could read the environment.
        unsafe { std::env::set_var("PATH", path) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_hide_the_other_fields() {
        let stat = b"4000000 (a) R 1 (b) S 7 8 9 1025 8 0 0 0 0 0 1 2 0 0 20 0 1 0 991 5 6\n";
        let name = "a) R 1 (b".to_owned();
        let parent = 7;
        let terminal = 1025;
        let start = 991;
        let over = false;
        assert_eq!(Process::parse(stat), Some(Process { pid: 4_000_000, name, parent, terminal, start, over }));
        for length in 0..=62 {
            assert_eq!(Process::parse(&stat[..length]), None, "{length}");
        }
        assert_eq!(Process::this().unwrap().pid.unsigned_abs(), std::process::id());
    }

    #[test]
    fn the_environment_of_a_process_is_known_as_soon_as_it_has_started() {
        for variables in [&[][..], &[("COLOUR", "red")]] {
            let expected: &[u8] = if variables.is_empty() { b"" } else { b"COLOUR=red\0" };
            for _ in 0..20 {
                let mut command = Command::new("/bin/sleep");
                let mut child = command.arg("60").env_clear().envs(variables.iter().copied()).spawn().unwrap();
                let found = environment(child.id().cast_signed());
                child.kill().unwrap();
                assert_eq!(found.unwrap(), expected);
                child.wait().unwrap();
            }
        }
    }

    #[test]
    fn a_descriptor_kills_its_process_and_no_later_one() {
        let mut command = Command::new("sleep");
        let mut child = schedule_ordinarily(command.arg("60")).spawn().unwrap();
        let process = open_process(child.id()).unwrap();
        kill_process(process.as_fd()).unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
        assert_eq!(kill_process(process.as_fd()).unwrap_err().raw_os_error(), Some(libc::ESRCH));
        assert!(open_process(u32::MAX).is_err());
    }

    #[test]
    fn a_child_gets_the_signals_that_its_parent_blocks() {
        let _fd = signal_fd(&[Signal::SIGUSR1]).unwrap();
        let mut command = Command::new("sh");
        unblock_signals(command.args(["-c", "kill -USR1 $$; echo survived"]));
        let output = command.output().unwrap();
        assert_eq!((output.status.success(), output.stdout.as_slice()), (false, &b""[..]));
    }

    /// The scheduling policy of this thread: field 41 of its stat file, the 39th after the command's name.
    fn policy() -> u32 {
        let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(')').unwrap().1.split_whitespace().nth(38).unwrap().parse().unwrap()
    }

    #[test]
    fn a_realtime_thread_starts_ordinary_threads_and_programs() {
        thread::spawn(|| {
            if let Err(error) = run_realtime() {
                assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
                return assert_eq!(policy(), 0);
            }
            assert_eq!(policy(), libc::SCHED_RR.unsigned_abs());
            assert_eq!(thread::spawn(policy).join().unwrap(), 0);
            let output = Command::new("sh").args(["-c", "cut -d' ' -f41 /proc/$$/stat"]).output().unwrap();
            assert_eq!(output.stdout, b"0\n");
        })
        .join()
        .unwrap();
    }

    #[test]
    fn real_time_ends_with_the_first_guard() {
        let before = policy();
        let first = Realtime::begin();
        assert!(Realtime::begin().is_none());
        assert_eq!(policy(), if first.is_some() { libc::SCHED_RR.unsigned_abs() } else { before });
        drop(first);
        assert_eq!(policy(), before);
    }

    #[test]
    fn present_and_later_memory_is_locked_or_none() {
        let locked = || {
            let status = fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap().to_owned();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
        };
        match lock_memory() {
            Ok(()) => {
                let before = locked();
                let block = vec![1_u8; 8 << 20];
                // Require only half of the allocation: other tests in this process may free memory in the meantime.
                assert!(before > 0 && locked() >= before + 4 * 1024, "{before} kB, then {}", locked());
                drop(block);
                nix::sys::mman::munlockall().unwrap();
            }
            Err(_) => assert_eq!(locked(), 0),
        }
    }
}
