//! Keeps a guest's screen and keyboard from the host's other users.
//!
//! By default xl gives each HVM guest VNC on a port of 127.0.0.1, without a password. Such a console goes to a socket in
//! [`RunDir`] instead, which only root can enter. The change is made in what xl reads, and not in the stored configuration,
//! so the running domain still equals its file.

use std::net::Ipv4Addr;
use std::os::unix::fs::{FileTypeExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::{Value as Json, json};

use crate::domain::Domain;
use crate::file::Value;
use crate::notes::RunDir;

/// The keys that choose a port. qemu refuses the last two with a socket.
const PORT_KEYS: [&str; 3] = ["vnclisten", "vncdisplay", "vncunused"];

/// Whether a console with these settings would be open to each local user, although nobody has asked for that. An address
/// of the network, or one with a display such as `127.0.0.1:3`, is the admin's own choice.
fn is_exposed(password: Option<&str>, listen: Option<&str>) -> bool {
    let is_local =
        |host: &str| matches!(host, "" | "localhost") || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback());
    password.is_none_or(str::is_empty) && listen.is_none_or(is_local)
}

/// The socket has the UUID in its name. That outlasts a rename, and is short enough for a socket's address.
fn socket(run: &RunDir, uuid: &str) -> PathBuf {
    run.hidden(&format!("{uuid}.vnc"))
}

fn address(run: &RunDir, uuid: &str) -> String {
    format!("unix:{}", socket(run, uuid).display())
}

/// The path at which people reach the domain's socket.
#[must_use]
pub fn link(run: &RunDir, domain: &str) -> PathBuf {
    run.config(domain).with_extension("vnc")
}

/// Makes that link, if the domain gets a socket.
pub fn make_link(run: &RunDir, domain: &Domain) -> io::Result<()> {
    let link = link(run, &domain.name);
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    match (domain.uuid(), with_socket(run, domain)) {
        (Some(uuid), Some(_)) => symlink(socket(run, &uuid), link),
        _ => Ok(()),
    }
}

/// Whether the path leads to a socket.
#[must_use]
pub fn is_socket(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|it| it.file_type().is_socket())
}

/// The domain with its console on the socket. `None`: it has no console that is exposed.
#[must_use]
pub fn with_socket(run: &RunDir, domain: &Domain) -> Option<Domain> {
    let address = address(run, &domain.uuid()?);
    let mut changed = domain.clone();
    if !domain.is_hvm()
        && let Some(Value::List(items)) = domain.get("vfb")
        && let Some(Value::Text(first)) = items.first().map(|item| &item.value)
    {
        // Only the first frame buffer gets VNC, and the keys outside the list are then ignored.
        let mut items = items.clone();
        items[0].value = Value::Text(frame_buffer_with(first, &address)?);
        changed.set("vfb", Value::List(items));
        return Some(changed);
    }

    // The value as text, without quotes.
    let plain =
        |key: &str| domain.get(key).map(|value| domain.text(key).map_or_else(|| value.to_string(), str::to_owned));
    let has_console = match plain("vnc") {
        Some(switch) => switch != "0" && domain.text("type") != Some("pvh"),
        None => domain.is_hvm(),
    };
    if !has_console || !is_exposed(plain("vncpasswd").as_deref(), plain("vnclisten").as_deref()) {
        return None;
    }
    changed.settings.retain(|(key, _)| !PORT_KEYS.contains(&key.as_str()));
    changed.set("vnclisten", Value::Text(address));
    changed.set("vncunused", Value::Number(0));
    Some(changed)
}

/// As [`with_socket`], for an entry of `vfb`, such as `vnc=1,keymap=de`. There VNC is on unless it is switched off.
fn frame_buffer_with(entry: &str, address: &str) -> Option<String> {
    // xl stops at the first part without `=`.
    let parts = entry.split(',').filter(|part| !part.is_empty());
    let parts: Vec<(&str, &str)> = parts.map_while(|part| part.trim_start().split_once('=')).collect();
    let value = |wanted: &str| parts.iter().rfind(|(key, _)| *key == wanted).map(|(_, value)| *value);
    if value("vnc").is_some_and(|switch| switch.trim() == "0") || !is_exposed(value("vncpasswd"), value("vnclisten")) {
        return None;
    }
    let kept = parts.iter().filter(|(key, _)| !PORT_KEYS.contains(key));
    let kept: String = kept.map(|(key, value)| format!("{key}={value},")).collect();
    Some(format!("{kept}vnclisten={address},vncunused=0"))
}

/// As [`with_socket`], for libxl's JSON in a migration, whose domain may have been started by version 0.6.0.
#[must_use]
pub fn json_with_socket(run: &RunDir, config: &[u8]) -> Option<Vec<u8>> {
    let mut config: Json = serde_json::from_slice(config).ok()?;
    let address = address(run, config.pointer("/c_info/uuid")?.as_str()?);
    let is_hvm = config.pointer("/b_info/type.hvm").is_some();
    let owner = config.pointer_mut(if is_hvm { "/b_info/type.hvm" } else { "/vfbs/0" })?.as_object_mut()?;
    // libxl leaves out what has its default value.
    let console = owner.entry("vnc").or_insert_with(|| json!({})).as_object_mut()?;
    let text = |key: &str| console.get(key).and_then(Json::as_str);
    if text("enable") == Some("False") || !is_exposed(text("passwd"), text("listen")) {
        return None;
    }
    console.remove("display");
    console.insert("listen".to_owned(), address.into());
    console.insert("findunused".to_owned(), "False".into());
    serde_json::to_vec(&config).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "00000000-0000-0000-0000-000000000001";

    /// The lines on VNC that xl gets, if they are changed.
    fn changed(lines: &str) -> Option<String> {
        let file = crate::file::parse(format!("name='g'\nuuid='{UUID}'\nkernel='/k'\n{lines}").as_bytes()).unwrap();
        let run = RunDir::from_env();
        let text = with_socket(&run, &Domain::resolved(&file).unwrap())?.to_xl().replace(&address(&run, UUID), "S");
        Some(
            text.lines()
                .filter(|line| line.starts_with("vnc") || line.starts_with("vfb"))
                .collect::<Vec<_>>()
                .join("; "),
        )
    }

    #[test]
    fn a_local_console_without_a_password_gets_the_socket() {
        for lines in ["", "vnclisten='127.0.0.1'", "vnclisten='localhost'\nvncdisplay=3\nvncunused=1"] {
            assert_eq!(changed(&format!("type='hvm'\n{lines}")).unwrap(), r#"vnclisten = "S"; vncunused = 0"#);
        }
        assert!(changed("type='hvm'\nvncpasswd=''").is_some());
        assert!(changed("type='pv'\nvnc=1").is_some());
        let entry = changed("type='pv'\nvnc=0\nvfb=['type=vnc, vncdisplay=2,keymap=de']").unwrap();
        assert!(entry.contains(r#""type=vnc,keymap=de,vnclisten=S,vncunused=0""#), "{entry}");
    }

    #[test]
    fn other_consoles_stay_as_they_are() {
        for lines in ["vnc=0", "vncpasswd='x'", "vncpasswd=1234", "vnclisten='192.0.2.1'", "vnclisten='127.0.0.1:3'"] {
            assert_eq!(changed(&format!("type='hvm'\n{lines}")), None, "{lines}");
        }
        for lines in
            ["type='pv'", "type='pvh'\nvnc=1", "type='pv'\nvfb=['vnc=0,sdl=1']", "type='pv'\nvfb=['vncpasswd=x']"]
        {
            assert_eq!(changed(lines), None, "{lines}");
        }
    }

    #[test]
    fn a_domain_that_arrives_with_an_open_port_gets_the_socket() {
        let run = RunDir::from_env();
        let config = |vnc: &Json| json!({"c_info": {"uuid": UUID}, "b_info": {"type.hvm": {"vnc": vnc}}});
        let arrives = |vnc: Json| json_with_socket(&run, config(&vnc).to_string().as_bytes());
        let private = json!({"enable": "True", "listen": address(&run, UUID), "findunused": "False"});
        let changed = arrives(json!({"enable": "True", "listen": "127.0.0.1", "display": 2, "findunused": "True"}));
        assert_eq!(serde_json::from_slice::<Json>(&changed.unwrap()).unwrap(), config(&private));
        for vnc in [private, json!({"enable": "False"}), json!({"passwd": "x"})] {
            assert_eq!(arrives(vnc), None);
        }
    }
}
