use super::*;
use proptest::prelude::*;

const SHOP: &str = include_str!("../../../../tests/golden/domu/shop.ovf");

#[test]
fn the_default_size_is_read_with_the_disks_in_the_order_of_their_bus() {
    let (hardware, drives) = parse(SHOP).unwrap();
    let cards = vec![Nic { mac: Some("00:50:56:9a:0b:0c".into()), network: "VM Network".into(), is_unplugged: false }];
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
    let more = "<Property key='size' value='9'/><Item><ResourceSubType>vmware.pci.passthrough</ResourceSubType></Item>";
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
        let more = format!("<Item><Address>1</Address><InstanceID>9</InstanceID><ResourceType>{kind}</ResourceType>");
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
        "<Envelope><File id='s' href='s.vhd' size='99'/><Disk diskId='d' fileRef='' capacity='4'/>\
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
    let direct = parse(&text.replace("/disk/s", "/file/s")).unwrap().1;
    assert_eq!((&direct[0].file, direct[0].capacity), (&wanted[0].file, 0));
    let uefi = text.replace("<VirtualSystem>", "<VirtualSystem><Value>firmware=uefi;order=dc</Value>");
    assert_eq!(parse(&uefi).unwrap().0.firmware, Some(Firmware::Uefi));
}

#[test]
fn ovirt_marks_the_disk_that_boots_and_has_its_own_names_for_a_card_and_the_firmware() {
    let text = "<Envelope><Disk diskId='a' capacity='4'/><Disk diskId='b' capacity='8' boot='True'/>
        <VirtualSystem><BiosType>3</BiosType><VirtualHardwareSection>
        <Item><ResourceType>17</ResourceType><HostResource>ovf:disk/a</HostResource></Item>
        <Item><ResourceType>17</ResourceType><HostResource>ovf:disk/b</HostResource></Item>
        <Item><ResourceType>10</ResourceType><MACAddress>56:6f:00:00:00:01</MACAddress><Linked>false</Linked></Item>
        </VirtualHardwareSection></VirtualSystem></Envelope>";
    let (hardware, drives) = parse(text).unwrap();
    let cards = vec![Nic { mac: Some("56:6f:00:00:00:01".into()), network: String::new(), is_unplugged: true }];
    let firmware = Some(Firmware::Uefi);
    let left_out = vec!["Secure Boot".into()];
    assert_eq!(hardware, Hardware { cards, firmware, left_out, ..Hardware::default() });
    assert_eq!([drives[0].capacity, drives[1].capacity], [8, 4]);
    for (old, new, why) in [("ovf:disk/a", "", "without an image"), (">10<", ">3<", "no number of CPUs")] {
        assert!(parse(&text.replace(old, new)).unwrap_err().to_string().contains(why), "{why}");
    }
}

#[test]
fn a_disk_of_another_kind_is_named() {
    let text = SHOP.replacen("<rasd:ResourceType>17", "<ElementName>NVDIMM 1</ElementName><rasd:ResourceType>20", 1);
    assert_eq!(parse(&text).unwrap().0.left_out, ["the data of `NVDIMM 1', which is no hard disk"]);
}

#[test]
fn virtualbox_names_the_network_in_its_own_section() {
    let adapter = "<Adapter enabled='true' cable='false'><DisabledModes><InternalNetwork name='old'/></DisabledModes>
        <BridgedInterface name='wan'/></Adapter></VirtualSystem>";
    let cards = parse(&SHOP.replace("VM Network", "Bridged").replace("</VirtualSystem>", adapter)).unwrap().0.cards;
    assert_eq!((&*cards[0].network, cards[0].is_unplugged), ("Bridged wan", true));
}

#[test]
fn a_description_that_is_cut_or_hostile_is_refused() {
    assert!((0..SHOP.trim_end().len()).all(|end| parse(&SHOP[..end]).is_err()));
    let crowd = (0..300).map(|number| format!("a{number}='' ")).collect::<String>() + "ovf:diskId";
    for (old, new, why) in [
        ("<Envelope", "<!DOCTYPE a [<!ENTITY b 'c'>]><Envelope", "DTD"),
        ("<References>", &*"<a>".repeat(MOST_TAGS), "too many"),
        ("ovf:diskId", &crowd, "too many"),
        ("ovf:diskId", "ovf:parentRef='a' ovf:diskId", "snapshots"),
        ("ovf:href", "ovf:compression='gzip' ovf:href", "packed"),
        ("2^20", "2^63", "not a size"),
        (":0C<", ":0C,script=x<", "not a MAC address"),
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
