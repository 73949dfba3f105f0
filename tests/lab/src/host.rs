//! A host: its QEMU command line, its power and its cables.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;

use crate::args::Interface;
use crate::disk::{self, Disk};
use crate::process::{self, Process, Program};
use crate::state::{Lab, Node, Settings};
use crate::{emulator, image, monitor, net, no_space};

/// How many commands can run in a host at a time.
pub const PORTS: usize = 8;

/// How many megabytes of a host's memory dom0 gets. Its root is an initramfs, and the kernel needs twice the size of
/// that while it unpacks it.
const DOM0_MEM: u32 = 768;

/// The default memory of a host with Xen, in megabytes. The hypervisor takes 60 of them, and there is room for two or
/// three guests.
pub const DEFAULT_MEM: u32 = 1280;

/// The default memory of a host without Xen, in megabytes. It has no guests.
pub const DEFAULT_PLAIN_MEM: u32 = 640;

/// A host with Xen has a processor for dom0 and one for the guests. On a single one they take turns, and at each turn
/// the emulator forgets how it has translated memory addresses. Then dom0 is four times as slow while a guest writes.
const XEN_PROCESSORS: &str = "2";

/// The processor of a host. QEMU's emulation of the AVX state does not work with Xen, which switches this state lazily:
/// vector registers of guests get into programs of dom0, which then crash at random. Without XSAVE nobody uses them.
/// PKU, SMAP and SMEP crash or slow down a PV dom0 under emulation. The remaining features include SVM with nested
/// paging, which PVH guests need. With ERMS, FSRM or FSRS, Linux would copy and clear memory by instructions that QEMU
/// repeats for each byte. QEMU 7.2 has no name for FSRS, so `level-func7` hides its leaf of CPUID. LA57 would add a level to
/// each walk of the page tables.
const CPU: &str = "max,-pku,-smap,-smep,-xsave,-avx,-avx2,-erms,-fsrm,level-func7=0,-la57";
/// QEMU 7.2 has spoiled the flags right after CMPXCHG16B. Linux can do without it, but not in a PV domain: its substitute
/// relies on CLI, which Xen ignores there.
const CPU_WITHOUT_XEN: &str = ",-cx16";

/// Arguments of the hosts' kernel. QEMU translates a program again when it runs at another address, so addresses are not
/// random. The others leave out protections, accounting and self-tests, which take long under emulation. On a busy
/// machine Linux would distrust the time stamp counter, and then each look at the clock would be a system call.
const LINUX: &str = "panic=-1 quiet nokaslr norandmaps mitigations=off init_on_alloc=0 rodata=off cryptomgr.notests \
                     cgroup_disable=memory psi=0 audit=0 lsm=landlock nowatchdog tsc=reliable";

/// Makes a host's directories and disks.
///
/// # Errors
/// The error names what could not be made.
pub fn create(lab: &Lab, node: Node, settings: &Settings) -> Result<()> {
    let dir = lab.node_dir(node);
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    disk::create(lab, node, settings)
}

/// Switches a host on. It is not ready yet when this returns.
///
/// # Errors
/// The host is on already, or a program does not start.
pub fn start(lab: &Lab, node: Node, settings: &Settings) -> Result<()> {
    let sockets = lab.sockets(node);
    if !process::find(Program::Qemu, &sockets)?.is_empty() {
        bail!("{node}: is on already");
    }
    // If the host has switched itself off, the servers of its disks still run. They are ended, so that the new start is
    // like one after a power cut.
    end(&process::find(Program::Nbdkit, &sockets)?, &[])?;
    if sockets.exists() {
        fs::remove_dir_all(&sockets).with_context(|| sockets.display().to_string())?;
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&sockets)
        .with_context(|| sockets.display().to_string())?;
    // QEMU splits its options at commas, and the path of a checkout may have one. The path of this link has none.
    let boot = sockets.join("boot");
    std::os::unix::fs::symlink(lab.boot_dir(node), &boot).with_context(|| boot.display().to_string())?;

    let mut disks = disk::disks(lab, node, settings);
    for (index, disk) in disks.iter_mut().enumerate().filter(|(_, disk)| !disk.is_ssd) {
        disk::serve(disk, &lab.node_dir(node))?;
        if settings.flaws && index > 0 {
            disk.socket = crate::flaws::start(disk)?;
        }
    }
    for name in ["console.log", "daemons.log"] {
        let log = lab.node_dir(node).join(name);
        let link = sockets.join(name);
        OpenOptions::new().create(true).append(true).open(&log).with_context(|| log.display().to_string())?;
        std::os::unix::fs::symlink(&log, &link).with_context(|| link.display().to_string())?;
    }

    let log = lab.node_dir(node).join("emulator.log");
    let program = if settings.xen { image::xen_emulator()? } else { "qemu-system-x86_64".to_owned() };
    emulator::start(&qemu(&program, lab, node, settings, &disks), &log, &sockets.join("qmp"))
        .with_context(|| node.to_string())?;
    no_space::start(lab, node, &log)?;
    for interface in Interface::ALL {
        if is_cut(lab, node, interface) {
            monitor::set_link(lab, node, interface.name(), false)?;
        }
    }
    Ok(())
}

fn qemu(program: &str, lab: &Lab, node: Node, settings: &Settings, disks: &[Disk]) -> Command {
    let sockets = lab.sockets(node);
    let boot = sockets.join("boot");
    let file = |name: &str| boot.join(name).display().to_string();
    let socket = |name: &str| format!("path={},server=on,wait=off", sockets.join(name).display());
    let [xen, vmlinux, initrd] = image::FILES.map(file);
    let number = node.number();
    let root = if settings.system.is_some() { " root=/dev/vda ro net.ifnames=0" } else { "" };
    let cpu = [CPU, if settings.xen { "" } else { CPU_WITHOUT_XEN }].concat();

    let mut command = net::inside(lab);
    command.args([program, "-name", &node.to_string(), "-no-user-config", "-nodefaults"]);
    command.args(["-display", "none", "-accel", "tcg,thread=multi", "-cpu", &cpu, "-m", &settings.mem.to_string()]);
    // A host that resets stays off, as if its power had been cut: `lab start` switches it on.
    command.args(["-no-reboot", "-device", "i6300esb", "-action", "watchdog=reset", "-rtc", "base=utc"]);
    // A triple fault leaves nothing on the console. With this, QEMU logs it.
    command.args(["-d", "cpu_reset"]);
    if settings.xen {
        let linux = format!("{vmlinux} console=hvc0 {LINUX} node={number}{root}");
        // That its watchdog has fired is only information to Xen.
        let options = "com1=115200,8n1 console=com1 loglvl=info spec-ctrl=no bootscrub=0";
        let hypervisor = format!("dom0_mem={DOM0_MEM}M,max:{DOM0_MEM}M dom0_max_vcpus=1 dom0_vcpus_pin {options}");
        command.args(["-smp", XEN_PROCESSORS]);
        command.args(["-kernel", &xen, "-append", &hypervisor, "-initrd", &format!("{linux},{initrd}")]);
    } else {
        let linux = format!("console=ttyS0 {LINUX} node={number}{root}");
        command.args(["-kernel", &vmlinux, "-append", &linux, "-initrd", &initrd]);
    }
    let log = sockets.join("console.log");
    let console = format!("socket,id=console,{},logfile={},logappend=on", socket("console"), log.display());
    command.args(["-chardev", &console, "-serial", "chardev:console"]);
    for name in ["qmp", no_space::SOCKET] {
        command.args(["-qmp", &format!("unix:{},server=on,wait=off", sockets.join(name).display())]);
    }
    for disk in disks {
        let name = &disk.name;
        let path = disk.socket.display();
        if disk.is_ssd {
            let file =
                format!("file.driver=file,file.filename={}", disk.image.display().to_string().replace(',', ",,"));
            command.args(["-blockdev", &format!("driver=qcow2,node-name={name},discard=unmap,{file}")]);
            command.args(["-device", &format!("virtio-blk-pci,drive={name},serial={name}")]);
            continue;
        }
        command.args(["-blockdev", &format!("driver=nbd,node-name={name},server.type=unix,server.path={path}")]);
        let is_nvme = settings.medium_errors.contains(&number) && name != "vda";
        // QEMU 7.2's NVMe drive ignores FUA, so a power cut would take such writes from a cache.
        let kind = if is_nvme { "nvme,write-cache=off" } else { "virtio-blk-pci,discard=off,write-zeroes=off" };
        command.args(["-device", &format!("{kind},drive={name},serial={name}")]);
    }
    command.args(["-device", &format!("virtio-serial-pci,max_ports={}", PORTS + 2)]);
    command.args(["-chardev", &format!("file,id=logs,path={},append=on", sockets.join("daemons.log").display())]);
    command.args(["-device", "virtserialport,chardev=logs,name=logs"]);
    for port in 0..PORTS {
        command.args(["-chardev", &format!("socket,id=port{port},{}", socket(&port_name(port)))]);
        command.args(["-device", &format!("virtserialport,chardev=port{port},name=lab.{port}")]);
    }
    for (index, interface) in Interface::ALL.into_iter().enumerate() {
        let name = interface.name();
        let tap = net::tap(node, interface);
        let mtu = net::mtu(interface);
        command.args(["-netdev", &format!("tap,id=tap{index},ifname={tap},script=no,downscript=no")]);
        let mac = format!("52:54:00:05:{number:02x}:{index:02x}");
        command.args(["-device", &format!("virtio-net-pci,id={name},netdev=tap{index},mac={mac},host_mtu={mtu}")]);
    }
    command
}

/// The name of a port's socket.
pub fn port_name(port: usize) -> String {
    format!("port{port}")
}

/// The QEMU process of a host that is on.
///
/// # Errors
/// /proc cannot be read.
pub fn running(lab: &Lab, node: Node) -> Result<Option<Process>> {
    Ok(process::find(Program::Qemu, &lab.sockets(node))?.pop())
}

/// Cuts a host's power.
///
/// # Errors
/// A process does not end.
pub fn kill(lab: &Lab, node: Node) -> Result<()> {
    cut_power(&lab.sockets(node))
}

/// Makes a disk fail every request, until its host is switched on the next time.
///
/// # Errors
/// The host has no such disk that works.
pub fn break_disk(lab: &Lab, node: Node, disk: &str) -> Result<()> {
    let servers = process::with_argument(Program::Nbdkit, &lab.sockets(node).join(disk).display().to_string())?;
    if servers.len() != 1 {
        bail!("{node}: has no working disk `{disk}'");
    }
    end(&servers, &[])
}

/// Cuts the power of all hosts that have sockets below `dir`.
///
/// # Errors
/// A process does not end.
pub fn cut_power(dir: &Path) -> Result<()> {
    end(&process::find(Program::Nbdkit, dir)?, &process::find(Program::Qemu, dir)?)
}

/// Ends these processes. The processors stop first, so that no host sees its disks fail. The disks' servers end before
/// QEMU closes them, so that nothing is flushed on the way.
fn end(disks: &[Process], hosts: &[Process]) -> Result<()> {
    process::signal(hosts, Signal::SIGSTOP);
    process::signal(disks, Signal::SIGKILL);
    process::wait_for_end(disks)?;
    process::signal(hosts, Signal::SIGKILL);
    process::wait_for_end(hosts)
}

/// Pulls a cable, or plugs it in again. The card in the host loses its carrier, and this machine's end of the cable is
/// down as well. The cable stays pulled when the host is switched off and on.
///
/// # Errors
/// QEMU or ip(8) refuses.
pub fn cable(lab: &Lab, node: Node, interface: Interface, plugged: bool) -> Result<()> {
    let mark = cut_mark(lab, node, interface);
    if plugged {
        match fs::remove_file(&mark) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
    } else {
        fs::write(&mark, "").with_context(|| mark.display().to_string())?;
    }
    net::plug(lab, node, interface, plugged)?;
    if running(lab, node)?.is_some() {
        monitor::set_link(lab, node, interface.name(), plugged)?;
    }
    Ok(())
}

/// Whether a cable is pulled.
pub fn is_cut(lab: &Lab, node: Node, interface: Interface) -> bool {
    cut_mark(lab, node, interface).exists()
}

fn cut_mark(lab: &Lab, node: Node, interface: Interface) -> PathBuf {
    lab.node_dir(node).join(format!("{}.cut", interface.name()))
}
