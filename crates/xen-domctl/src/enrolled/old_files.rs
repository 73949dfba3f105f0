//! Adapts domain files that were written for a single host, such as those of xen-tools, when they are enrolled. It
//! overrides settings that conflict with the cluster, and warns of what the cluster cannot do for such a domain.

use nines_cli::log;
use xen_host::domain::{Domain, is_pv_grub};
use xen_host::file::{self, Value};
use xen_host::needs;

const GRUB_FOR_PVH: &str = "/usr/lib/grub-xen/grub-i386-xen_pvh.bin";

/// The text that the cluster stores for a person's file. Lines are only appended, so messages name the file's own lines.
pub fn as_enrolled(text: &str) -> String {
    let settings = file::parse(text.as_bytes()).unwrap_or_default();
    let get = |key: &str| match &settings.iter().find(|setting| setting.key == key)?.value {
        Value::Text(value) => Some(value.as_str()),
        _ => None,
    };
    // The cluster restarts a crashed domain itself, with growing delays. xl would restart it at once, for ever.
    let mut added: Vec<_> = ["on_crash", "on_watchdog"]
        .into_iter()
        .filter_map(|key| match get(key)? {
            "restart" => Some(format!("{key} = \"destroy\"")),
            "coredump-restart" => Some(format!("{key} = \"coredump-destroy\"")),
            _ => None,
        })
        .collect();
    if get("kernel").is_some_and(is_pv_grub) && get("type").or(get("builder")).is_none() {
        added.push("type = \"pv\"".into());
    }
    if added.is_empty() {
        return text.into();
    }
    format!("{}\n# Added by xen-domctl enroll:\n{}\n", text.trim_end(), added.join("\n"))
}

/// Says what the cluster cannot do for a domain that is enrolled for the first time, from the file `text`.
pub fn warn(domain: &Domain, text: &str) {
    let name = &domain.name;
    if domain.vifs().iter().any(|vif| needs::is_routed(vif)) {
        log(format_args!(
            "{name}: its network is routed, and the cluster moves no route: on another host it is reached only if your \
             router learns of that, for instance from a vif script"
        ));
    }
    let settings = file::parse(text.as_bytes()).unwrap_or_default();
    let has = |key: &str| settings.iter().any(|setting| setting.key == key);
    // PVH has none of these.
    if domain.is_pv() && !["pci", "vnc", "sdl", "vfb"].into_iter().any(has) {
        let builder = if has("builder") { " builder=" } else { "" };
        let (kernel, needs) = if domain.text("kernel").is_some_and(is_pv_grub) {
            (format!(" kernel={GRUB_FOR_PVH}"), "Linux 4.20 or later and a grub.cfg")
        } else {
            (String::new(), "Linux 4.20 or later")
        };
        log(format_args!(
            "{name}: is a PV guest, which fails over, but cannot migrate on Debian's Xen; if it has {needs}, \
             `xen-domctl set {name} type=pvh{builder}{kernel}' makes it PVH at its next start"
        ));
    }
}
