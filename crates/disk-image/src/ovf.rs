//! Parses the description of a virtual machine in the Open Virtualization Format (DMTF DSP0243), as VMware, VirtualBox,
//! XenCenter and oVirt write it. It yields the memory, CPUs, NICs and disks for the imported guest. XML namespaces are
//! ignored, because they differ between versions.

use anyhow::{Context, bail, ensure};
use nines_cli::clean;
use roxmltree::{Document, Node};
use serde::Serialize;

use crate::ethernet_address;
use crate::format::Refusal;

/// The most tags. An appliance with many properties has 2,000.
const MOST_TAGS: usize = 50_000;
/// The most attributes of one element, and the most namespaces. The library compares each with each.
const MOST_ATTRIBUTES: usize = 256;
const MOST_DEVICES: usize = 256;
const BY_HAND: &str = "unpack it, and name each disk with --image";
pub(crate) const PACKED: &str = "has packed disks, or disks in chunks: export it without those options, or unpack it and name each disk with --image";

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Hardware {
    /// In MiB.
    pub memory: Option<u64>,
    pub vcpus: Option<u64>,
    pub cards: Vec<Nic>,
    pub firmware: Option<Firmware>,
    pub is_windows: bool,
    /// What the guest will lack.
    pub left_out: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Firmware {
    Bios,
    Uefi,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Nic {
    pub mac: Option<String>,
    pub network: String,
    pub is_unplugged: bool,
}

/// A hard disk of the machine.
#[derive(Debug, PartialEq, Eq)]
pub struct Drive {
    /// The name of its image, and that file's length if it is stated. `None`: the disk is empty.
    pub file: Option<(String, Option<u64>)>,
    /// In bytes.
    pub capacity: u64,
}

/// The elements of this name, anywhere below `node`.
fn all<'a>(node: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.descendants().filter(move |node| node.tag_name().name() == name)
}

fn attribute<'a>(node: Node<'a, 'a>, name: &str) -> Option<&'a str> {
    node.attributes().find(|attribute| attribute.name() == name).map(|attribute| attribute.value())
}

/// The text of the child element `name`. It is empty if there is none.
fn field<'a>(item: Node<'a, 'a>, name: &str) -> &'a str {
    let child = item.children().find(|child| child.tag_name().name().eq_ignore_ascii_case(name));
    child.and_then(|child| child.text()).unwrap_or_default().trim()
}

/// Text from the description, made safe and short for a message.
fn shown(text: &str) -> String {
    format!("{:.80}", clean(text))
}

/// # Errors
/// The text does not describe one whole machine.
pub fn parse(text: &str) -> anyhow::Result<(Hardware, Vec<Drive>)> {
    let is_crowded = |tag: &str| tag.matches('=').count().min(tag.matches(['"', '\'']).count() / 2) > MOST_ATTRIBUTES;
    let has_too_many = text.matches('<').count() > MOST_TAGS || text.matches("xmlns").count() > MOST_ATTRIBUTES;
    ensure!(!has_too_many && !text.split('<').any(is_crowded), "its description has too many elements or attributes");
    let document = Document::parse(text.trim_start()).context("its description is damaged or incomplete")?;
    let root = document.root();
    ensure!(
        all(root, "Content").next().is_none() || all(root, "VirtualSystem").next().is_some(),
        "is in OVF 0.9, from before the standard: {BY_HAND}"
    );
    let [system] = all(root, "VirtualSystem").collect::<Vec<_>>()[..] else {
        bail!("describes no VM, or several: export each one by itself");
    };

    let items = items(root, system)?;
    let mut hardware = platform(system);
    let mut drives = Vec::new();
    let mut adapters = all(system, "Adapter").filter(|it| attribute(*it, "enabled") == Some("true"));
    for &item in &items {
        let amount = |unit| {
            let number = field(item, "VirtualQuantity");
            ensure!(!number.is_empty(), "its description gives no number of CPUs, or no memory: {BY_HAND}");
            amount(number, unit)
        };
        // The numbers are those of CIM_ResourceAllocationSettingData: 3 is CPUs, 4 memory, 10 a NIC, 17 and 31 a disk.
        match field(item, "ResourceType") {
            "3" => hardware.vcpus = Some(amount("")?),
            "4" => {
                let unit = Some(field(item, "AllocationUnits")).filter(|unit| !unit.is_empty());
                hardware.memory = Some(amount(unit.unwrap_or("MB"))?.div_ceil(1 << 20));
            }
            "10" => hardware.cards.push(nic(item, adapters.next())?),
            "17" | "31" => drives.push(item),
            // XenCenter and XCP-ng Center call a disk a storage extent.
            "19" if !field(item, "HostResource").is_empty() => drives.push(item),
            "14" | "15" | "16" if !field(item, "HostResource").is_empty() => {
                hardware.left_out.push("its CD or floppy".into());
            }
            _ if field(item, "ResourceSubType") == "vmware.vtpm" => hardware.left_out.push("its TPM".into()),
            _ if field(item, "ResourceSubType").starts_with("vmware.pci") => {
                hardware.left_out.push("its PCI device or GPU".into());
            }
            _ if field(item, "HostResource").contains("/disk/") => {
                hardware
                    .left_out
                    .push(format!("the data of `{}', which is no hard disk", shown(field(item, "ElementName"))));
            }
            _ => {}
        }
    }
    sort(&mut drives, system, &items);
    ensure!(!drives.is_empty(), "describes no disk");
    Ok((hardware, drives.into_iter().map(|item| drive(root, item)).collect::<Result<_, _>>()?))
}

/// `adapter` is from VirtualBox's own section. In the `item` it names only the kind of network, such as `Bridged`.
fn nic<'a>(item: Node<'a, 'a>, adapter: Option<Node<'a, 'a>>) -> anyhow::Result<Nic> {
    let of_adapter = |name| attribute(adapter?, name);
    let own = ["Address", "MACAddress"].into_iter().map(|name| field(item, name)).find(|mac| !mac.is_empty());
    let mac = own.or(of_adapter("MACAddress"));
    let mac = mac.map(|mac| ethernet_address(mac).with_context(|| format!("`{}' is not a MAC address", shown(mac))));
    let name = adapter.and_then(|it| it.children().find_map(|child| attribute(child, "name"))).unwrap_or_default();
    Ok(Nic {
        mac: mac.transpose()?,
        network: shown(format!("{} {name}", field(item, "Connection")).trim()),
        is_unplugged: ["AutomaticAllocation", "Linked"].iter().any(|name| field(item, name) == "false")
            || of_adapter("cable") == Some("false"),
    })
}

/// Sorts the drives. The one that boots comes first. The others follow as a guest counts them: by controller, and then
/// by the place on it. Each kind of controller has its own addresses, so the kinds keep the order of the list of disks.
fn sort<'a>(drives: &mut [Node<'a, 'a>], system: Node<'a, 'a>, items: &[Node<'a, 'a>]) {
    let boots = all(system, "BootOrderSection").find(|it| attribute(*it, "type") == Some("disk"));
    let first = boots.and_then(|it| attribute(it, "instanceId"));
    let listed = |drive| {
        let id = field(drive, "HostResource").rsplit('/').next();
        all(system.document().root(), "Disk").enumerate().find(|(_, disk)| attribute(*disk, "diskId") == id)
    };
    let is_marked = |drive| {
        listed(drive).and_then(|(_, it)| attribute(it, "boot")).is_some_and(|it| it.eq_ignore_ascii_case("true"))
    };
    drives.sort_by_cached_key(|drive| listed(*drive).map(|(place, _)| place));
    let controller = |drive| items.iter().copied().find(|item| field(*item, "InstanceID") == field(drive, "Parent"));
    let controllers: Vec<_> = drives.iter().copied().map(controller).collect();
    let kind = |controller: Option<_>| controller.map(|it| field(it, "ResourceType"));
    drives.sort_by_cached_key(|&drive| {
        let own = controller(drive);
        let number = |item, name| field(item, name).parse().unwrap_or(0u32);
        (
            first != Some(field(drive, "InstanceID")) && !is_marked(drive),
            controllers.iter().position(|it| kind(*it) == kind(own)),
            own.map(|it| number(it, "Address")),
            controllers.iter().position(|it| *it == own),
            number(drive, "AddressOnParent"),
            field(drive, "Connection").split(',').find_map(|it| it.strip_prefix("device=")?.parse::<u32>().ok()),
        )
    });
}

/// The devices. An appliance may come in several sizes, of which one is the default.
fn items<'a>(root: Node<'a, 'a>, system: Node<'a, 'a>) -> anyhow::Result<Vec<Node<'a, 'a>>> {
    let default = all(root, "Configuration").min_by_key(|it| attribute(*it, "default") != Some("true"));
    let size = default.and_then(|it| attribute(it, "id"));
    let section = all(system, "VirtualHardwareSection").next().context("describes no hardware")?;
    let items: Vec<_> = section
        .children()
        .filter(|item| {
            item.tag_name().name().ends_with("Item")
                && attribute(*item, "bound").is_none_or(|bound| bound == "normal")
                && attribute(*item, "configuration").is_none_or(|sizes| sizes.split(' ').any(|it| Some(it) == size))
        })
        .collect();
    ensure!(items.len() <= MOST_DEVICES, "has more than {MOST_DEVICES} devices");
    Ok(items)
}

/// The firmware and the kind of operating system, and the features of the platform that the guest will lack.
fn platform<'a>(system: Node<'a, 'a>) -> Hardware {
    let says = |element, name, start: &str| {
        all(system, element).filter_map(|it| attribute(it, name)).any(|value| value.to_lowercase().starts_with(start))
    };
    let is_set = |key, value| {
        all(system, "Config").any(|it| attribute(it, "key") == Some(key) && attribute(it, "value") == Some(value))
    };
    // oVirt has 2 for UEFI, and 3 for that with Secure Boot.
    let bios_type = field(system, "BiosType");
    let is_xen_uefi = all(system, "Value").any(|it| it.text().is_some_and(|it| it.contains("firmware=uefi")));
    let lacks = [
        (
            "Secure Boot",
            is_set("bootOptions.efiSecureBootEnabled", "true")
                || is_set("uefi.secureBoot.enabled", "true")
                || bios_type == "3",
        ),
        ("the properties that an appliance reads at its first boot", all(system, "Property").next().is_some()),
    ];
    let is_stated = |word| is_set("firmware", word) || says("Firmware", "type", word);
    let firmware = if is_stated("bios") {
        Some(Firmware::Bios)
    } else if is_stated("efi") || is_xen_uefi || ["2", "3"].contains(&bios_type) {
        Some(Firmware::Uefi)
    } else {
        None
    };
    Hardware {
        firmware,
        is_windows: says("OperatingSystemSection", "osType", "win") || says("Machine", "OSType", "win"),
        left_out: lacks.iter().filter(|(_, is_wanted)| *is_wanted).map(|(what, _)| (*what).into()).collect(),
        ..Hardware::default()
    }
}

fn drive<'a>(root: Node<'a, 'a>, item: Node<'a, 'a>) -> anyhow::Result<Drive> {
    let find = |element, key, id: &str| {
        let found = all(root, element).find(|it| attribute(*it, key) == Some(id));
        found.with_context(|| format!("its description lacks the {element} `{}'", shown(id)))
    };
    let resource = field(item, "HostResource");
    let id = resource.rsplit('/').next().unwrap_or_default();
    ensure!(!id.is_empty(), "its description has a disk without an image: {BY_HAND}");
    if resource.contains("/file/") {
        return Ok(Drive { file: Some(image(find("File", "id", id)?)?), capacity: 0 });
    }
    let disk = find("Disk", "diskId", id)?;
    ensure!(attribute(disk, "parentRef").is_none_or(str::is_empty), Refusal::Snapshot);
    let [number, unit] = ["capacity", "capacityAllocationUnits"].map(|name| attribute(disk, name).unwrap_or_default());
    // An appliance may leave the size to a property, which has a default.
    let number = match number.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        Some(key) => attribute(find("Property", "key", key)?, "value").unwrap_or(number),
        None => number,
    };
    ensure!(!number.is_empty(), "its description gives a disk no capacity: {BY_HAND}");
    let capacity = amount(number, unit)?;
    let id = attribute(disk, "fileRef").filter(|id| !id.is_empty());
    Ok(Drive { file: id.map(|id| image(find("File", "id", id)?)).transpose()?, capacity })
}

/// The name and the stated length of a `File`.
fn image<'a>(file: Node<'a, 'a>) -> anyhow::Result<(String, Option<u64>)> {
    ensure!(
        attribute(file, "chunkSize").is_none()
            && matches!(attribute(file, "compression"), None | Some("" | "identity")),
        PACKED
    );
    let name = attribute(file, "href").unwrap_or_default().trim_start_matches("./");
    // For a vhd, XenCenter states the room that the disk took on its host. That format shows by itself where it was cut.
    let size = if name.to_lowercase().ends_with(".vhd") { None } else { attribute(file, "size") };
    Ok((name.into(), size.and_then(|size| size.parse().ok())))
}

/// `unit` is such as `byte * 2^20`.
fn amount(number: &str, unit: &str) -> anyhow::Result<u64> {
    let power = match unit.to_lowercase().replace(' ', "").as_str() {
        "" | "byte" | "bytes" => Some(0),
        "kb" | "kilobytes" => Some(10),
        "mb" | "megabytes" => Some(20),
        "gb" | "gigabytes" => Some(30),
        other => other.strip_prefix("byte*2^").and_then(|power| power.parse().ok()),
    };
    let product = || number.parse::<u64>().ok()?.checked_mul(1u64.checked_shl(power?)?).filter(|it| *it > 0);
    product().with_context(|| format!("`{}' is not a size", shown(format!("{number} {unit}").trim())))
}

#[cfg(test)]
mod tests;
