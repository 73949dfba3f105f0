//! Configures the kernel's NVMe target through configfs (Linux, drivers/nvme/target/configfs.c).
//!
//! A subsystem is NVMe's unit of export. Here each connection has a subsystem of its own, with one disk. It is
//! "offered" from its creation until the host with the [`Ticket`] has connected, and admits nobody afterwards.

use std::net::IpAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::{fs, io};

use anyhow::{Context, ensure};
use nines_sys::proc::unblock_signals;
use nix::mount::{MsFlags, mount};
use transport::folder::entries;
use transport::nvme::{Name, PORT};

use crate::locked;
use crate::wire::Ticket;

const ROOT: &str = "/sys/kernel/config/nvmet";

/// Loads the target and the initiator.
pub fn load() -> anyhow::Result<()> {
    // Both steps fail if they are not needed.
    let _ = unblock_signals(Command::new("modprobe").args(["-aq", "nvmet-tcp", "nvme-tcp", "tcp_diag"])).status();
    if !Path::new(ROOT).exists() {
        let _ = mount(Some("configfs"), "/sys/kernel/config", Some("configfs"), MsFlags::empty(), None::<&str>);
    }
    ensure!(Path::new(ROOT).exists(), "{ROOT}: is missing: the kernel needs the modules nvmet-tcp and nvme-tcp");
    Ok(())
}

fn subsystem(name: &Name) -> PathBuf {
    format!("{ROOT}/subsystems/{name}").into()
}

fn port() -> PathBuf {
    format!("{ROOT}/ports/{PORT}").into()
}

fn set(folder: &Path, file: &str, value: impl AsRef<[u8]>) -> anyhow::Result<()> {
    fs::write(folder.join(file), value).with_context(|| format!("nvmet: {file}"))
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// All our subsystems. The connection of one may have broken, or may not be made yet.
pub fn all() -> Vec<Name> {
    entries(format!("{ROOT}/subsystems")).filter_map(|path| Name::parse(path.file_name()?.to_str()?)).collect()
}

/// The subsystems of the export with this address.
pub fn connections(export: &str) -> Vec<Name> {
    all().into_iter().filter(|name| name.export == export).collect()
}

/// The disk that a subsystem serves.
pub fn disk(name: &Name) -> PathBuf {
    fs::read_to_string(subsystem(name).join("namespaces/1/device_path")).unwrap_or_default().trim_end().into()
}

/// Makes a subsystem that the holder of the ticket can connect. The ticket loses its secret if this kernel has no use for it.
pub fn open(name: &Name, ticket: &mut Ticket, disk: &Path, address: IpAddr, queues: u16) -> anyhow::Result<()> {
    static PORT_LOCK: Mutex<()> = Mutex::new(());
    let folder = subsystem(name);
    let host = PathBuf::from(format!("{ROOT}/hosts/{}", ticket.host_name()));
    let namespace = folder.join("namespaces/1");
    [&folder, &namespace, &host].into_iter().try_for_each(fs::create_dir).context("nvmet")?;
    symlink(&host, folder.join("allowed_hosts").join(ticket.host_name())).context("nvmet")?;

    if !host.join("dhchap_key").exists() {
        ticket.secret = None;
    }
    if let Some(secret) = ticket.secret_text() {
        fs::set_permissions(&host, fs::Permissions::from_mode(0o700))?;
        set(&host, "dhchap_key", secret)?;
    }

    set(&folder, "attr_model", format!("fivenines {}", name.export))?;
    // The target admits a further queue by names that every user of the other host can read. So none is left over.
    if folder.join("attr_qid_max").exists() {
        set(&folder, "attr_qid_max", queues.to_string())?;
    }
    set(&namespace, "device_path", disk.as_os_str().as_encoded_bytes())?;
    set(&namespace, "enable", "1")?;

    let _port_lock = locked(&PORT_LOCK);
    let port = port();
    // The kernel listens while the port has a subsystem.
    if entries(port.join("subsystems")).next().is_none() {
        fs::create_dir_all(&port).context("nvmet")?;
        set(&port, "addr_trtype", "tcp")?;
        set(&port, "addr_adrfam", if address.is_ipv4() { "ipv4" } else { "ipv6" })?;
        set(&port, "addr_traddr", address.to_string())?;
        set(&port, "addr_trsvcid", PORT.to_string())?;
    }
    symlink(&folder, port.join(format!("subsystems/{name}")))
        .with_context(|| format!("cannot export on TCP port {PORT} of {address}"))
}

/// Whether the subsystem still admits a new connection. The ticket's holder sends no write until that has ended.
pub fn is_offered(name: &Name) -> bool {
    entries(subsystem(name).join("allowed_hosts")).next().is_some()
}

/// Whether the subsystem is in its port, so that it may have a connection.
pub fn is_served(name: &Name) -> bool {
    port().join(format!("subsystems/{name}")).exists()
}

/// Admits no further connection. The existing connection stays.
pub fn end_offer(name: &Name) -> io::Result<()> {
    for link in entries(subsystem(name).join("allowed_hosts")) {
        let host = fs::canonicalize(&link)?;
        fs::remove_file(link)?;
        fs::remove_dir(host)?;
    }
    Ok(())
}

/// Ends the connection. Its requests may still be under way.
pub fn cut(name: &Name) -> io::Result<()> {
    ignore_not_found(fs::remove_file(port().join(format!("subsystems/{name}"))))
}

/// Waits until all requests of a connection that was cut have ended, and removes its subsystem.
pub fn drain(name: &Name) -> io::Result<()> {
    // Writing 0 to `enable` would wait with a lock that all other subsystems need. The removal waits without it.
    ignore_not_found(fs::remove_dir(subsystem(name).join("namespaces/1")))?;
    end_offer(name)?;
    ignore_not_found(fs::remove_dir(subsystem(name)))
}

/// Tells the initiator if the disk has another size now.
pub fn measure(name: &Name) {
    // This fails if the connection is being closed.
    let _ = set(&subsystem(name), "namespaces/1/revalidate_size", "1");
}
