//! Makes a failover faster by connecting a twin's NICs to their bridges with three programs. Xen's hotplug script
//! `vif-bridge` starts about thirty, while the guest's clients wait.
//!
//! An administrator may have changed that script, for example to filter packets. So it is bypassed only if it is
//! unchanged, and the NICs have no option that needs it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nines_sys::poll::Polling;
use xen_host::needs::vif_value;

const FOLDER: &str = "/etc/xen/scripts";
const SCRIPTS: [&str; 4] = ["vif-bridge", "vif-common.sh", "xen-network-common.sh", "xen-hotplug-common.sh"];
/// The CRC-32 of [`SCRIPTS`], one after the other, as Debian 13 installs them.
const STOCK_CHECKSUM: u32 = 0xd7df_43f8;
/// With these options of a NIC the script does more.
const OPTIONS: [&str; 2] = ["vifname", "mtu"];
/// The longest wait of [`await_carrier`]. A guest without a driver for its NICs never connects them.
const CARRIER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shell code that does the work of `vif-bridge online`. If the bridge does not take the NIC, the script runs after all
/// and reports why.
const SHORTCUT: &str = r#"[ "$0 $1" = '/etc/xen/scripts/vif-bridge online' ] &&
    ! compgen -G '/etc/xen/scripts/vif-post.d/*.hook' >/dev/null &&
    master=$(xenstore-read "$XENBUS_PATH/bridge") &&
    read -r size <"/sys/class/net/$master/mtu" &&
    ip link set dev "$vif" address fe:ff:ff:ff:ff:ff mtu "$size" master "$master" up &&
    card=${vif#vif} &&
    exec xenstore-write "/local/domain/${card%.*}/device/vif/${card#*.}/mtu" "$size" "$XENBUS_PATH/hotplug-status" connected
"#;

/// The commands for bash to run before each hotplug script of a domain with these NICs. There may be none.
pub fn shortcut(vifs: &[String]) -> &'static str {
    if can_bypass_script(vifs, Path::new(FOLDER), STOCK_CHECKSUM) { SHORTCUT } else { "" }
}

fn can_bypass_script(vifs: &[String], folder: &Path, checksum: u32) -> bool {
    let texts = SCRIPTS.map(|name| fs::read(folder.join(name)).unwrap_or_default());
    let is_plain = |vif: &String| OPTIONS.iter().all(|option| vif_value(vif, option).is_none());
    vifs.iter().all(is_plain) && crc32fast::hash(&texts.concat()) == checksum
}

/// Waits until the guest with this `id` has connected its NICs. The programs that follow a start would delay that.
pub fn await_carrier(id: u32) {
    let polling = Polling::new(CARRIER_TIMEOUT, POLL_INTERVAL);
    for nic in crate::packets::nics(id).unwrap_or_default() {
        let carrier = format!("/sys/class/net/{nic}/carrier");
        polling.until(|| !fs::read(&carrier).is_ok_and(|text| text == b"0\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_runs_if_it_was_edited_or_a_card_needs_it() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        let checksum = crc32fast::hash(SCRIPTS.concat().as_bytes());
        let is_skipped = |vif: &str| can_bypass_script(&["bridge=a".into(), vif.into()], folder.path(), checksum);
        for name in SCRIPTS {
            assert!(!is_skipped(""), "{name} is missing");
            write(name, name);
        }
        assert_eq!(["bridge=b", "bridge=b, mtu=9000", "vifname=web"].map(is_skipped), [true, false, false]);
        for name in SCRIPTS {
            write(name, "edited");
            assert!(!is_skipped(""), "{name}");
            write(name, name);
        }
    }
}
