//! Lists what a domain needs of its host at each boot, such as its kernel and its bridges, and checks whether this host has
//! those things. A migration may work without them. But on a host without the kernel, the guest would run only until its
//! next reboot.

use std::fs;
use std::path::{Path, PathBuf};

pub use nines_proto::records::Need;

use crate::bridges;
use crate::domain::Domain;
use crate::file::{self, Value};

/// Keys that name a file which is read at each boot. Only values that are absolute paths count.
const FILES: [&str; 13] = [
    "kernel",
    "ramdisk",
    "bootloader",
    "device_model_override",
    "firmware",
    "firmware_override",
    "bios_path_override",
    "acpi_firmware",
    "smbios_firmware",
    "pvshim_path",
    "stubdomain_kernel",
    "stubdomain_ramdisk",
    "device_tree",
];
/// Settings that give the guest a device of its host.
const DEVICES: [&str; 6] = ["pci", "usbdev", "dtdev", "iomem", "ioports", "irqs"];
/// Folders with the programs and the firmware of Xen. A folder's name may contain a version.
const XEN: [&str; 4] = ["/usr/lib", "/usr/libexec", "/usr/local/lib", "/usr/local/libexec"];
/// What Debian's libxl runs for an HVM guest, unless the domain file names something else.
const QEMU: &str = "/usr/libexec/xen-qemu-system-i386";
const SEABIOS: &str = "/usr/share/seabios/bios-256k.bin";
const OVMF: &str = "/usr/share/ovmf/OVMF.fd";
const SCRIPTS: &str = "/etc/xen/scripts";
const XL_CONF: &str = "/etc/xen/xl.conf";

/// The domain's settings that pass devices of the host through to the guest.
pub fn devices(domain: &Domain) -> impl Iterator<Item = &'static str> {
    DEVICES.into_iter().filter(|key| domain.lists(key))
}

fn need(kind: &str, what: &str, name: &str) -> Need {
    Need { kind: kind.into(), what: what.into(), name: name.into() }
}

/// Whether this host has the needed file, disk, bridge or part of Xen.
#[must_use]
pub fn is_here(need: &Need) -> bool {
    match need.kind.as_str() {
        "file" | "disk" => Path::new(&need.name).exists(),
        "xen" => is_part_of_xen(&need.name),
        // The name comes from another host, and a slash could lead out of the folder. Such a name counts as present.
        "bridge" => {
            need.name.contains('/')
                || (Path::new("/sys/class/net").join(&need.name).exists() && !bridges::is_unfinished(&need.name))
        }
        "mtu" => {
            let Some((mtu, bridge)) = mtu_in(need) else { return true };
            bridges::carries(bridge).is_none_or(|own| own >= mtu)
        }
        _ => true,
    }
}

/// The MTU and the bridge, if this is a need of the kind `mtu`. The name of such a need is `9000 on xenbr0`.
fn mtu_in(need: &Need) -> Option<(u32, &str)> {
    if need.kind != "mtu" || need.name.contains('/') {
        return None;
    }
    let (mtu, bridge) = need.name.split_once(" on ")?;
    Some((mtu.parse().ok()?, bridge))
}

/// Prepares this host's bridges for a guest with these needs.
pub fn provide(needs: &[Need]) -> anyhow::Result<()> {
    for need in needs.iter().filter(|need| need.kind == "bridge") {
        bridges::provide(&need.name)?;
    }
    for (mtu, bridge) in needs.iter().filter_map(mtu_in) {
        bridges::keep_mtu(bridge, mtu)?;
    }
    Ok(())
}

/// A message that names the missing thing, and says how to get it onto the host `node`.
fn describe(need: &Need, node: &str) -> String {
    let Need { kind, what, name } = need;
    let how = match kind.as_str() {
        "file" if [QEMU, SEABIOS].contains(&&**name) => "there: apt-get install qemu-system-xen seabios".into(),
        "mtu" => "there: raise the MTU of the bridge and of all interfaces below it".into(),
        "file" => format!("scp -p {name} {node}:{name}"),
        "disk" => "it has to be on storage that both hosts have".into(),
        "bridge" => format!("there: ip link add {name} type bridge, and add a NIC to it"),
        _ => "there: apt-get install xen-utils".into(),
    };
    format!("{what} {name} ({how})")
}

/// What `domain` needs of its host. Things that are missing on this host too are left out, because another host without
/// them is no worse for the next boot than this host.
#[must_use]
pub fn of(domain: &Domain) -> Vec<Need> {
    keeping(domain, &[])
}

/// As [`of`], but what is among the `former` needs counts even if this host lacks it.
#[must_use]
pub fn keeping(domain: &Domain, former: &[Need]) -> Vec<Need> {
    let mut needs: Vec<_> =
        named_files(domain).into_iter().map(|(key, path)| need("file", &key.replace('_', " "), path)).collect();
    if let Some(name) = domain.text("bootloader").filter(|name| !name.contains('/')) {
        needs.push(need("xen", "boot loader", name));
    }
    if domain.is_hvm() {
        needs.push(need("xen", "firmware", "hvmloader"));
    }
    needs.extend(of_emulation(domain).into_iter().chain(of_cards(&domain.vifs())));
    // A host without the bridge does not report that it lacks the MTU, but it does not have that MTU either.
    let has_bridge = |need: &Need| mtu_in(need).is_none_or(|(_, bridge)| bridges::carries(bridge).is_some());
    needs.retain(|need| former.contains(need) || (is_here(need) && has_bridge(need)));
    needs.dedup();
    needs
}

/// The files of an emulated PC that the domain file does not name.
#[must_use]
pub fn of_emulation(domain: &Domain) -> Vec<Need> {
    let firmware = if domain.boots_by_uefi() { OVMF } else { SEABIOS };
    let defaults = [("device_model_override", "device model", QEMU), ("bios_path_override", "firmware", firmware)];
    let used = defaults.into_iter().filter(|(key, ..)| domain.is_hvm() && domain.get(key).is_none());
    used.map(|(_, what, path)| need("file", what, path)).collect()
}

/// The scripts, bridges and MTUs that these NICs need.
#[must_use]
pub fn of_cards(vifs: &[String]) -> Vec<Need> {
    let mut needs = Vec::new();
    for vif in vifs {
        if let Some(script) = vif_value(vif, "script") {
            needs.push(need("file", "vif script", &Path::new(SCRIPTS).join(script).to_string_lossy()));
        }
        if let Some(bridge) = bridge_of(vif) {
            needs.push(need("bridge", "bridge", &bridge));
            needs.extend(vif_value(vif, "mtu").map(|mtu| need("mtu", "MTU", &format!("{mtu} on {bridge}"))));
        }
    }
    needs
}

/// The value of `key` in the specification of a NIC.
#[must_use]
pub fn vif_value<'a>(vif: &'a str, key: &str) -> Option<&'a str> {
    vif.split(',').find_map(|part| part.trim().strip_prefix(key)?.strip_prefix('=')).map(str::trim)
}

/// The bridge that a NIC is connected to on this host.
#[must_use]
pub fn bridge_of(vif: &str) -> Option<String> {
    match (vif_value(vif, "bridge"), vif_value(vif, "script")) {
        (Some(bridge), _) => Some(bridge.into()),
        // A vif with its own script and no bridge may be routed.
        (None, Some(_)) => None,
        (None, None) => default_bridge(&fs::read(XL_CONF).unwrap_or_default()),
    }
}

/// Whether this host routes for a NIC, with one of Xen's own scripts.
#[must_use]
pub fn is_routed(vif: &str) -> bool {
    let default = || text_in(&fs::read(XL_CONF).unwrap_or_default(), "vif.default.script");
    let script = vif_value(vif, "script").map(str::to_owned).or_else(default);
    script.is_some_and(|script| matches!(script.rsplit('/').next(), Some("vif-route" | "vif-nat")))
}

fn text_in(xl_conf: &[u8], key: &str) -> Option<String> {
    match file::parse(xl_conf).ok()?.into_iter().find(|setting| setting.key == key)?.value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// The bridge from xl.conf(5), which xl uses if the domain file gives a vif neither a bridge nor a script.
fn default_bridge(xl_conf: &[u8]) -> Option<String> {
    let text = |key| text_in(xl_conf, key);
    if text("vif.default.script").is_some() {
        return None;
    }
    Some(text("vif.default.bridge").unwrap_or_else(|| "xenbr0".into()))
}

/// The files that each boot of `domain` reads.
#[must_use]
pub fn files(domain: &Domain) -> Vec<&str> {
    named_files(domain).into_iter().map(|(_, path)| path).collect()
}

/// The boot files that the domain file names, each as its key and its path.
fn named_files(domain: &Domain) -> Vec<(&'static str, &str)> {
    // With a boot loader, kernel and ramdisk are files in the guest.
    let in_guest = |key: &str| matches!(key, "kernel" | "ramdisk") && domain.text("bootloader").is_some();
    let path = |key| Some((key, domain.text(key).filter(|path| path.starts_with('/'))?));
    // xl ignores a configured hvmloader and always uses its own.
    FILES
        .into_iter()
        .filter(|key| !in_guest(key))
        .filter_map(path)
        .filter(|(_, p)| !p.ends_with("/hvmloader"))
        .collect()
}

/// Turns the `paths` of disks that are not volumes into needs. Paths that this host lacks are left out.
#[must_use]
pub fn of_disks(paths: &[String]) -> Vec<Need> {
    paths.iter().map(|path| need("disk", "disk", path)).filter(is_here).collect()
}

/// A message for the administrator that lists which `needs` this host, `node`, lacks. `None`: it lacks nothing.
#[must_use]
pub fn missing(needs: &[Need], node: &str) -> Option<String> {
    let lacking: Vec<_> = needs.iter().filter(|need| !is_here(need)).map(|need| describe(need, node)).collect();
    (!lacking.is_empty()).then(|| lacking.join("; "))
}

/// Looks for a program or a firmware of Xen by name, as libxl does: in Xen's own folders and in the PATH.
fn is_part_of_xen(name: &str) -> bool {
    let own = XEN.iter().filter_map(|place| fs::read_dir(place).ok()).flatten().flatten().map(|entry| entry.path());
    let xen = own.filter(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(|n| n.starts_with("xen")));
    let mut folders: Vec<PathBuf> = xen.flat_map(|path| [path.join("bin"), path.join("boot")]).collect();
    folders.extend(std::env::var_os("PATH").iter().flat_map(std::env::split_paths));
    name.contains('/') || folders.iter().any(|folder| folder.join(name).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(text: &str) -> Vec<(String, String)> {
        let file = file::parse(text.as_bytes()).unwrap();
        let domain = Domain::resolve(&file, |_| true).unwrap();
        of(&domain).into_iter().map(|need| (need.what, need.name)).collect()
    }

    #[test]
    fn what_a_boot_takes_from_the_host_is_listed_as_far_as_it_is_there() {
        let folder = tempfile::tempdir().unwrap();
        let kernel = folder.path().join("vmlinuz").to_str().unwrap().to_owned();
        fs::write(&kernel, "").unwrap();
        let pair = |what: &str, name: &str| (what.to_owned(), name.to_owned());
        let text = format!("name='g'\nkernel='{kernel}'\nramdisk='/nonexistent'\nvif=['mac=x, bridge=lo','bridge=no']");
        assert_eq!(needs(&text), [pair("kernel", &kernel), pair("bridge", "lo")]);
        // A boot loader takes the kernel and the ramdisk from the guest's disk.
        assert_eq!(needs(&format!("name='g'\nkernel='{kernel}'\nbootloader='sh'")), [pair("boot loader", "sh")]);
    }

    #[test]
    fn an_hvm_guest_needs_qemu_and_its_firmware() {
        let files = |line| {
            let file = file::parse(format!("name = 'g'; kernel = '/k'; {line}").as_bytes()).unwrap();
            of_emulation(&Domain::resolved(&file).unwrap()).into_iter().map(|need| need.name).collect::<Vec<_>>()
        };
        assert_eq!(files("type = 'hvm'"), [QEMU, SEABIOS]);
        assert_eq!(files("type = 'hvm'; bios = 'ovmf'; bios_path_override = '/f'"), [QEMU]);
        assert!(files("").is_empty());
    }

    #[test]
    fn a_vif_without_a_bridge_is_on_that_of_xl_conf() {
        assert_eq!(default_bridge(b"#vif.default.bridge=\"x\"\n").as_deref(), Some("xenbr0"));
        assert_eq!(default_bridge(b"autoballoon=\"off\"\nvif.default.bridge=\"br1\"\n").as_deref(), Some("br1"));
        assert_eq!(default_bridge(b"vif.default.script=\"vif-route\"\n"), None);
    }

    #[test]
    fn what_is_missing_is_named_with_the_way_to_get_it() {
        let needs = [
            need("file", "kernel", "/nonexistent/vmlinuz"),
            need("bridge", "bridge", "nobridge"),
            need("bridge", "bridge", "lo"),
            need("of a later version", "x", "y"),
        ];
        assert_eq!(
            missing(&needs, "node2").unwrap(),
            "kernel /nonexistent/vmlinuz (scp -p /nonexistent/vmlinuz node2:/nonexistent/vmlinuz); bridge nobridge \
             (there: ip link add nobridge type bridge, and add a NIC to it)"
        );
        assert_eq!(missing(&needs[2..], "node2"), None);
    }
}
