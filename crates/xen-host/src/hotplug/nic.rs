//! The work of the script `vif-bridge`: it makes the host's end of a guest's NIC a port of its bridge.

use super::Outcome;
use crate::bridges;
use crate::xenstore::{self, Writes};

/// What the back end's keys say of a NIC. Its guest cannot write them.
#[derive(Debug, Default, PartialEq, Eq)]
struct Settings {
    bridge: String,
    /// `None`: that of the bridge.
    mtu: Option<u32>,
    /// The guest's folder for this NIC.
    front_end: String,
    /// The interface gets a name of the administrator's, `vifname`. That is left to the script.
    is_renamed: bool,
}

impl Settings {
    fn read(back_end: &str) -> anyhow::Result<Self> {
        Ok(Self::parse(&xenstore::list(back_end)?))
    }

    fn parse(listing: &str) -> Self {
        let mut settings = Self::default();
        for (path, value) in xenstore::entries(listing) {
            match path.rsplit('/').next() {
                Some("bridge") => settings.bridge = value.into(),
                Some("mtu") => settings.mtu = value.parse().ok(),
                Some("frontend") => settings.front_end = value.into(),
                Some("vifname") => settings.is_renamed = !value.is_empty(),
                _ => {}
            }
        }
        settings
    }

    /// The port's MTU. `None`: the NIC needs the script.
    fn port_mtu(&self) -> Option<u32> {
        if self.is_renamed || !bridges::exists(&self.bridge) {
            return None;
        }
        self.mtu.or_else(|| bridges::mtu(&self.bridge))
    }
}

/// Connects the interface of xen-netback, which waits for `hotplug-status`.
pub fn online(back_end: &str, interface: &str) -> anyhow::Result<Outcome> {
    let settings = Settings::read(back_end)?;
    let Some(mtu) = settings.port_mtu() else { return Ok(Outcome::LeftToScript) };
    bridges::add_guest_port(interface, &settings.bridge, mtu)?;
    let mut writes = Writes::default();
    writes.set(&settings.front_end, "mtu", &mtu.to_string());
    writes.set(back_end, "hotplug-status", "connected");
    writes.commit()?;
    Ok(Outcome::Done)
}

pub fn add_tap(back_end: &str, interface: &str) -> anyhow::Result<Outcome> {
    let settings = Settings::read(back_end)?;
    let Some(mtu) = settings.port_mtu() else { return Ok(Outcome::LeftToScript) };
    bridges::add_guest_port(interface, &settings.bridge, mtu)?;
    Ok(Outcome::Done)
}

pub fn unplug(back_end: &str, interface: &str) -> anyhow::Result<Outcome> {
    if Settings::read(back_end)?.is_renamed {
        return Ok(Outcome::LeftToScript);
    }
    bridges::remove_guest_port(interface)?;
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = r#"backend/vif/3/0/frontend = "/local/domain/3/device/vif/0"
backend/vif/3/0/frontend-id = "3"
backend/vif/3/0/script = "/etc/xen/scripts/vif-bridge"
backend/vif/3/0/bridge = "xenbr0"
backend/vif/3/0/hotplug-status = ""
"#;

    #[test]
    fn the_keys_of_a_back_end_are_read() {
        let front_end = "/local/domain/3/device/vif/0".into();
        let plain = Settings { bridge: "xenbr0".into(), mtu: None, front_end, is_renamed: false };
        assert_eq!(Settings::parse(LISTING), plain);
        let more = format!("{LISTING}backend/vif/3/0/mtu = \"9000\"\nbackend/vif/3/0/vifname = \"web0\"\n");
        assert_eq!(Settings::parse(&more), Settings { mtu: Some(9000), is_renamed: true, ..plain });
    }

    #[test]
    fn a_nic_without_a_linux_bridge_is_left_to_the_script() {
        for bridge in ["", "lo", "no-such-bridge"] {
            assert_eq!(Settings { bridge: bridge.into(), mtu: Some(1500), ..Settings::default() }.port_mtu(), None);
        }
    }
}
