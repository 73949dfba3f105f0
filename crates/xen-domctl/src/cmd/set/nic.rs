//! The settings of `xen-domctl set` that change the domain's NIC, such as `vlan=30`. This file checks their values, and
//! edits xl's specification of the NIC. A VLAN is expressed by the bridge's name: `xenbr0v30` is VLAN 30 of `xenbr0`.

use xen_host::bridges::{self, vlan_of};
use xen_host::needs::bridge_of;

use crate::enrolled::differences::{has_parts, parts};

/// In the order in which they are applied.
pub const KEYS: [&str; 5] = ["bridge", "vlan", "mac", "mtu", "rate"];

/// Checks the value for one of the [`KEYS`], and returns it in the form that xl gets.
///
/// # Errors
/// What the value of this key has to be.
pub fn checked(key: &str, value: &str) -> Result<String, &'static str> {
    let within =
        |least, most| value.parse::<u16>().ok().filter(|it| (least..=most).contains(it)).map(|it| it.to_string());
    let is_name = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    match key {
        "vlan" => within(1, 4094).ok_or("a VLAN has a number from 1 to 4094"),
        "mtu" => within(576, 65521).ok_or("an MTU is a number from 576 to 65521"),
        "rate" => {
            // xl's units have bits with `b`, and bytes with `B`.
            let number = ["b/s", "B/s"].iter().find_map(|unit| value.strip_suffix(unit));
            let number =
                number.map(|it| it.strip_suffix(['K', 'M', 'G']).unwrap_or(it)).filter(|it| !it.starts_with('+'));
            let is_rate = number.and_then(|it| it.parse::<u32>().ok()).is_some_and(|it| it > 0);
            is_rate.then(|| value.into()).ok_or("a rate is written as in 100Mb/s, or 12MB/s")
        }
        "mac" => disk_image::ethernet_address(value).ok_or("not the MAC address of a NIC, such as 00:16:3e:00:00:01"),
        _ => is_name.then(|| value.into()).ok_or("not the name of an interface"),
    }
}

/// The NIC with this setting, or without it. It keeps its VLAN on another bridge.
pub fn with(vif: &str, key: &str, value: Option<&str>) -> String {
    let bridge = bridge_of(vif).unwrap_or_else(|| "xenbr0".into());
    let (base, id) = split(&bridge);
    let new_bridge = match key {
        "vlan" => Some(value.map_or_else(|| base.into(), |id| format!("{base}v{id}"))),
        "bridge" if !names_vlan(value.unwrap_or_default()) => {
            id.map(|id| format!("{}v{id}", value.unwrap_or("xenbr0")))
        }
        _ => None,
    };
    let (key, value) = match new_bridge.as_deref() {
        Some(bridge) => ("bridge", Some(bridge)),
        None => (key, value),
    };
    let others = parts(vif).filter(|part| part.split('=').next() != Some(key));
    let new = others.chain(value.map(|value| format!("{key}={value}"))).collect::<Vec<_>>().join(",");
    if has_parts(vif, &new) && has_parts(&new, vif) { vif.into() } else { new }
}

fn names_vlan(bridge: &str) -> bool {
    let (_base, vlan) = split(bridge);
    vlan.is_some()
}

/// Splits a bridge's name into its base and its VLAN. An existing bridge `priv1` is not split unless a bridge `pri` exists.
fn split(bridge: &str) -> (&str, Option<u16>) {
    let vlan = vlan_of(bridge).filter(|(base, _)| bridges::exists(base) || !bridges::exists(bridge));
    vlan.map_or((bridge, None), |(base, id)| (base, Some(id)))
}
