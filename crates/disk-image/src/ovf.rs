//! The description of a virtual machine in the Open Virtualization Format (DMTF DSP0243), as VMware and VirtualBox write
//! it. Namespaces are ignored, because they differ between versions.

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

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Hardware {
    /// In MiB.
    pub memory: Option<u64>,
    pub vcpus: Option<u64>,
    pub cards: Vec<Card>,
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
pub struct Card {
    pub mac: Option<String>,
    pub network: String,
    pub is_unplugged: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Drive {
    /// The name of its image, and that file's length if it is stated. `None`: the disk is empty.
    pub file: Option<(String, Option<u64>)>,
    /// In bytes.
    pub capacity: u64,
}

fn all<'a>(node: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.descendants().filter(move |node| node.tag_name().name() == name)
}

fn attribute<'a>(node: Node<'a, 'a>, name: &str) -> Option<&'a str> {
    node.attributes().find(|attribute| attribute.name() == name).map(|attribute| attribute.value())
}

fn field<'a>(item: Node<'a, 'a>, name: &str) -> &'a str {
    let child = item.children().find(|child| child.tag_name().name().eq_ignore_ascii_case(name));
    child.and_then(|child| child.text()).unwrap_or_default().trim()
}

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
        "is in OVF 0.9, from before the standard: unpack it, and name each disk with --image"
    );
    let [system] = all(root, "VirtualSystem").collect::<Vec<_>>()[..] else {
        bail!("describes no machine, or several: export each one by itself");
    };
    let (items, mut hardware, mut drives) = (items(root, system)?, platform(system), Vec::new());
    let mut adapters = all(system, "Adapter").filter(|it| attribute(*it, "enabled") == Some("true"));
    for &item in &items {
        let amount = |unit| amount(field(item, "VirtualQuantity"), unit);
        match field(item, "ResourceType") {
            "3" => hardware.vcpus = Some(amount("")?),
            "4" => {
                let unit = Some(field(item, "AllocationUnits")).filter(|unit| !unit.is_empty());
                hardware.memory = Some(amount(unit.unwrap_or("MB"))?.div_ceil(1 << 20));
            }
            "10" => hardware.cards.push(card(item, adapters.next())?),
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
fn card<'a>(item: Node<'a, 'a>, adapter: Option<Node<'a, 'a>>) -> anyhow::Result<Card> {
    let of_adapter = |name| attribute(adapter?, name);
    let mac = Some(field(item, "Address")).filter(|mac| !mac.is_empty()).or(of_adapter("MACAddress"));
    let mac = mac.map(|mac| ethernet_address(mac).with_context(|| format!("`{}' is no Ethernet address", shown(mac))));
    let name = adapter.and_then(|it| it.children().find_map(|child| attribute(child, "name"))).unwrap_or_default();
    Ok(Card {
        mac: mac.transpose()?,
        network: shown(format!("{} {name}", field(item, "Connection")).trim()),
        is_unplugged: field(item, "AutomaticAllocation") == "false" || of_adapter("cable") == Some("false"),
    })
}

/// After the disk that boots, as a guest counts them: by controller, and then by the place on it. Each kind of controller
/// has its own addresses, so the kinds keep the order of the list of disks.
fn sort<'a>(drives: &mut [Node<'a, 'a>], system: Node<'a, 'a>, items: &[Node<'a, 'a>]) {
    let boots = all(system, "BootOrderSection").find(|it| attribute(*it, "type") == Some("disk"));
    let first = boots.and_then(|it| attribute(it, "instanceId"));
    drives.sort_by_cached_key(|drive| {
        let id = field(*drive, "HostResource").rsplit('/').next();
        all(system.document().root(), "Disk").position(|disk| attribute(disk, "diskId") == id)
    });
    let controller = |drive| items.iter().copied().find(|item| field(*item, "InstanceID") == field(drive, "Parent"));
    let controllers: Vec<_> = drives.iter().copied().map(controller).collect();
    let kind = |controller: Option<_>| controller.map(|it| field(it, "ResourceType"));
    drives.sort_by_cached_key(|&drive| {
        let (own, number) = (controller(drive), |item, name| field(item, name).parse().unwrap_or(0u32));
        (
            first != Some(field(drive, "InstanceID")),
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
    let items = Vec::from_iter(section.children().filter(|item| {
        item.tag_name().name().ends_with("Item")
            && attribute(*item, "bound").is_none_or(|bound| bound == "normal")
            && attribute(*item, "configuration").is_none_or(|sizes| sizes.split(' ').any(|it| Some(it) == size))
    }));
    ensure!(items.len() <= MOST_DEVICES, "has more than {MOST_DEVICES} devices");
    Ok(items)
}

fn platform<'a>(system: Node<'a, 'a>) -> Hardware {
    let says = |element, name, start: &str| {
        all(system, element).filter_map(|it| attribute(it, name)).any(|value| value.to_lowercase().starts_with(start))
    };
    let is_set = |key, value| {
        all(system, "Config").any(|it| (attribute(it, "key"), attribute(it, "value")) == (Some(key), Some(value)))
    };
    let lacks = [
        (
            "Secure Boot",
            is_set("bootOptions.efiSecureBootEnabled", "true") || is_set("uefi.secureBoot.enabled", "true"),
        ),
        ("the properties that an appliance reads at its first boot", all(system, "Property").next().is_some()),
    ];
    Hardware {
        firmware: [("bios", Firmware::Bios), ("efi", Firmware::Uefi)]
            .into_iter()
            .find(|(word, _)| is_set("firmware", word) || says("Firmware", "type", word))
            .map(|(_, firmware)| firmware),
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
    let disk = find("Disk", "diskId", field(item, "HostResource").rsplit('/').next().unwrap_or_default())?;
    ensure!(attribute(disk, "parentRef").is_none_or(str::is_empty), Refusal::Snapshot);
    let [number, unit] = ["capacity", "capacityAllocationUnits"].map(|name| attribute(disk, name).unwrap_or_default());
    // An appliance may leave the size to a property, which has a default.
    let number = match number.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        Some(key) => attribute(find("Property", "key", key)?, "value").unwrap_or(number),
        None => number,
    };
    ensure!(!number.is_empty(), "its description gives a disk no capacity: unpack it, and name each disk with --image");
    let capacity = amount(number, unit)?;
    let Some(id) = attribute(disk, "fileRef").filter(|id| !id.is_empty()) else {
        return Ok(Drive { file: None, capacity });
    };
    let file = find("File", "id", id)?;
    ensure!(
        attribute(file, "chunkSize").is_none()
            && matches!(attribute(file, "compression"), None | Some("" | "identity")),
        "has packed disks, or disks in chunks: export it without those options, or unpack it and name each disk with --image"
    );
    let name = attribute(file, "href").unwrap_or_default().trim_start_matches("./").into();
    Ok(Drive { file: Some((name, attribute(file, "size").and_then(|size| size.parse().ok()))), capacity })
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
    product().with_context(|| format!("`{}' is no size", shown(format!("{number} {unit}").trim())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SHOP: &str = include_str!("../../../tests/golden/domu/shop.ovf");

    #[test]
    fn the_default_size_is_read_with_the_disks_in_the_order_of_their_bus() {
        let (hardware, drives) = parse(SHOP).unwrap();
        let cards =
            vec![Card { mac: Some("00:50:56:9a:0b:0c".into()), network: "VM Network".into(), is_unplugged: false }];
        let firmware = Some(Firmware::Bios);
        assert_eq!(hardware, Hardware { memory: Some(192), vcpus: Some(2), cards, firmware, ..Hardware::default() });
        let drive = |name: &str| Drive { file: Some((name.into(), None)), capacity: 8 << 20 };
        assert_eq!(drives, [drive("shop-disk1.vmdk"), drive("shop-disk2.vmdk")]);
        let second_boots = SHOP.replace("<vmw:Config", "<BootOrderSection instanceId='5' type='disk'/><vmw:Config");
        assert_eq!(parse(&second_boots).unwrap().1[0], drives[1]);
        let other = parse(&SHOP.replace("\"bios", "\"efi").replace("debian12", "windows9")).unwrap().0;
        assert_eq!((other.firmware, other.is_windows), (Some(Firmware::Uefi), true));
    }

    #[test]
    fn a_property_may_give_a_size_and_what_is_left_out_is_named() {
        let more =
            "<Property key='size' value='9'/><Item><ResourceSubType>vmware.pci.passthrough</ResourceSubType></Item>";
        let text = SHOP
            .replace("capacity=\"8\"", "capacity='${size}'")
            .replace("<rasd:Connection", "<AutomaticAllocation>false</AutomaticAllocation><rasd:Connection")
            .replace("<vmw:Config", &format!("{more}<vmw:Config"));
        let (hardware, drives) = parse(&text).unwrap();
        assert_eq!((drives[0].capacity, hardware.cards[0].is_unplugged), (9 << 20, true));
        assert_eq!(hardware.left_out[1..], ["its PCI device or GPU"]);
    }

    #[test]
    fn only_the_addresses_of_one_kind_of_controller_are_compared() {
        let first_with = |kind| {
            let more =
                format!("<Item><Address>1</Address><InstanceID>9</InstanceID><ResourceType>{kind}</ResourceType>");
            let text = SHOP
                .replace("Parent>3", "Parent>9")
                .replacen("Parent>9", "Parent>3", 1)
                .replace("<vmw:Config", &(more + "</Item><vmw:Config"));
            parse(&text).unwrap().1.remove(0).file.unwrap().0
        };
        assert_eq!([6, 5].map(first_with), ["shop-disk2.vmdk", "shop-disk1.vmdk"]);
    }

    #[test]
    fn xencenter_orders_its_disks_by_their_connections_and_an_empty_reference_is_a_blank_disk() {
        let item = |id, device| {
            format!(
                "<Item><Connection>{id},device={device}</Connection><HostResource>ovf:/disk/{id}</HostResource>\
                 <ResourceType>19</ResourceType></Item>"
            )
        };
        let text = format!(
            "<Envelope><File id='s' href='s.vhd'/><Disk diskId='d' fileRef='' capacity='4'/>\
             <Disk diskId='s' fileRef='s' capacity='8'/><VirtualSystem>\
             <VirtualHardwareSection>{}{}</VirtualHardwareSection></VirtualSystem></Envelope>",
            item("d", 1),
            item("s", 0)
        );
        let wanted = [Drive { file: Some(("s.vhd".into(), None)), capacity: 8 }, Drive { file: None, capacity: 4 }];
        assert_eq!(parse(&text).unwrap().1, wanted);
        let refusal = |text: String| parse(&text).unwrap_err().to_string();
        assert!(refusal(text.replace("VirtualSystem", "Content")).contains("OVF 0.9"));
        assert!(refusal(text.replace("capacity='4'", "")).contains("no capacity"));
    }

    #[test]
    fn a_disk_of_another_kind_is_named() {
        let text =
            SHOP.replacen("<rasd:ResourceType>17", "<ElementName>NVDIMM 1</ElementName><rasd:ResourceType>20", 1);
        assert_eq!(parse(&text).unwrap().0.left_out, ["the data of `NVDIMM 1', which is no hard disk"]);
    }

    #[test]
    fn virtualbox_names_the_network_in_its_own_section() {
        let adapter =
            "<Adapter enabled='true' cable='false'><DisabledModes><InternalNetwork name='old'/></DisabledModes>
            <BridgedInterface name='wan'/></Adapter></VirtualSystem>";
        let cards = parse(&SHOP.replace("VM Network", "Bridged").replace("</VirtualSystem>", adapter)).unwrap().0.cards;
        assert_eq!((&*cards[0].network, cards[0].is_unplugged), ("Bridged wan", true));
    }

    #[test]
    fn a_description_that_is_cut_or_hostile_is_refused() {
        assert!((0..SHOP.trim_end().len()).all(|end| parse(&SHOP[..end]).is_err()));
        let crowd = String::from_iter((0..300).map(|number| format!("a{number}='' "))) + "ovf:diskId";
        for (old, new, why) in [
            ("<Envelope", "<!DOCTYPE a [<!ENTITY b 'c'>]><Envelope", "DTD"),
            ("<References>", &*"<a>".repeat(MOST_TAGS), "too many"),
            ("ovf:diskId", &crowd, "too many"),
            ("ovf:diskId", "ovf:parentRef='a' ovf:diskId", "snapshots"),
            ("ovf:href", "ovf:compression='gzip' ovf:href", "packed"),
            ("2^20", "2^63", "no size"),
            (":0C<", ":0C,script=x<", "no Ethernet address"),
            ("</Envelope>", "<VirtualSystem/></Envelope>", "several"),
        ] {
            let error = format!("{:#}", parse(&SHOP.replace(old, new)).unwrap_err());
            assert!(error.contains(why), "{why}: {error}");
        }
    }

    proptest! {
        #[test]
        fn memory_is_read_as_it_was_written(mib in 1..1u64 << 24) {
            prop_assert_eq!(parse(&SHOP.replace(">192<", &format!(">{mib}<"))).unwrap().0.memory, Some(mib));
        }
    }
}
