//! The options of `xen-domctl set`, and how they change the text of a domain file. This file does no I/O to the cluster
//! or to xl. Making a change twice changes nothing more.

use anyhow::{anyhow, bail};
use xen_host::disk::Disk;
use xen_host::file::{self, Value, assign};

use super::{new_disk, nic};
use crate::cmd::sizes::mebibytes;
use crate::enrolled::differences::{has_parts, parts, plain};
use crate::enrolled::rules::Rules;

#[derive(Debug, Clone, clap::Args)]
pub struct Changes {
    pub domain: String,
    /// A key of the domain file, such as memory=2g or vcpus=4, or of its NIC: bridge, vlan, mac, mtu, rate; KEY= takes the key out
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    pub settings: Vec<(String, Option<Value>)>,
    /// Add a new, erased and mirrored disk: xvdb=20g
    #[arg(long, value_name = "VDEV=SIZE", value_parser = new_disk::parse)]
    pub new_disk: Option<new_disk::NewDisk>,
    /// Add a disk, as in a domain file: phy:vg/data,xvdb,w
    #[arg(long, value_name = "DISK", value_parser = disk)]
    pub add_disk: Vec<(String, Disk)>,
    /// Take a disk away; its volume stays
    #[arg(long, value_name = "VDEV")]
    pub remove_disk: Vec<String>,
    /// Add a NIC, unless the domain has one with these settings: bridge=xenbr1
    #[arg(long, value_name = "VIF", value_parser = nic_settings)]
    pub add_vif: Vec<String>,
    /// Take away the NICs that have these settings: bridge=xenbr1, or mac=00:16:3e:00:00:01
    #[arg(long, value_name = "VIF", value_parser = nic_settings)]
    pub remove_vif: Vec<String>,
    #[command(flatten)]
    pub rules: Rules,
    /// Print one JSON object that says whether anything has changed
    #[arg(long)]
    pub json: bool,
}

/// Parses `KEY=VALUE`. An empty value gives `None`, which takes the key out of the file.
fn setting(text: &str) -> Result<(String, Option<Value>), String> {
    let (key, value) = text.split_once('=').ok_or("a setting is KEY=VALUE, such as memory=2g")?;
    let value = match key {
        "name" => return Err("the name cannot be set: use xen-domctl rename".into()),
        "uuid" => return Err("a domain keeps its UUID".into()),
        "disk" | "vif" => return Err(format!("{key}= cannot be set: use --add-{key} and --remove-{key}")),
        _ if !key.starts_with(|c: char| c.is_ascii_lowercase()) || !key.bytes().all(is_in_key) => {
            return Err(format!("`{key}' is not a key of a domain file"));
        }
        // An empty shell variable must not give the guest xl's default of 32 MiB at its next failover.
        "memory" if value.is_empty() => return Err("memory needs a size, such as memory=2g".into()),
        _ if value.is_empty() => return Ok((key.into(), None)),
        _ if nic::KEYS.contains(&key) => Value::Text(nic::checked(key, value)?),
        "memory" if mebibytes(value)? < 32 => {
            return Err("a guest needs at least 32 MiB; GiB are written as in memory=4g".into());
        }
        "memory" | "maxmem" => Value::Number(mebibytes(value)?.into()),
        "vcpus" | "maxvcpus" => match value.parse::<u16>() {
            Ok(count @ 1..) => Value::Number(count.into()),
            _ => return Err("must be a number from 1 on".into()),
        },
        _ if value.starts_with(['[', '"', '\'']) => {
            match file::parse(format!("key = {value}").as_bytes()).map_err(|error| error.cause)?.as_slice() {
                [one] => one.value.clone(),
                _ => return Err("only one value is allowed".into()),
            }
        }
        _ => match value.parse::<i64>() {
            Ok(number) if number.to_string() == value => Value::Number(number),
            _ => Value::Text(value.into()),
        },
    };
    Ok((key.into(), Some(value)))
}

fn is_in_key(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_'
}

/// The typed text is kept too, because [`Disk`] has the mode `w!` as `w`.
fn disk(text: &str) -> Result<(String, Disk), String> {
    Ok((text.to_owned(), Disk::parse(text)?))
}

/// An empty specification would match every NIC.
fn nic_settings(text: &str) -> Result<String, &'static str> {
    let parts: Vec<_> = parts(text).collect();
    let is_valid = !parts.is_empty() && parts.iter().all(|part| part.contains('='));
    is_valid.then(|| parts.join(",")).ok_or("a NIC is described by settings such as bridge=xenbr0 or mac=ADDRESS")
}

impl Changes {
    /// The file with the settings and the new devices. `new_mac` supplies an Ethernet address for a NIC without one.
    ///
    /// # Errors
    /// The changes contradict the file or each other.
    pub fn with_additions(&self, text: &str, new_mac: impl FnMut() -> String) -> anyhow::Result<String> {
        let text = self.with_settings(text)?;
        let mut disks = items(&text, "disk")?;
        let mut vifs = items(&text, "vif")?;
        self.change_nic(&mut vifs)?;
        self.add_disks(&mut disks)?;
        self.add_nics(&mut vifs, new_mac)?;
        with_items(with_items(text, "disk", &disks)?, "vif", &vifs)
    }

    /// The file with the settings that are not those of a NIC. A limit grows with its size, unless it is set too.
    fn with_settings(&self, text: &str) -> anyhow::Result<String> {
        let mut text = text.to_owned();
        for (key, value) in self.settings.iter().filter(|(key, _)| !nic::KEYS.contains(&&**key)) {
            text = with(text, key, value.as_ref())?;
        }
        for (size, limit) in [("memory", "maxmem"), ("vcpus", "maxvcpus")] {
            let number = |key| Ok::<_, anyhow::Error>(get(&text, key)?.and_then(|it| plain(&it).parse::<i64>().ok()));
            match (number(size)?, number(limit)?) {
                (Some(wanted), Some(most)) if wanted > most && self.sets(limit) => {
                    bail!("{limit}={most} is less than {size}={wanted}");
                }
                (Some(wanted), Some(most)) if wanted > most => text = with(text, limit, Some(&Value::Number(wanted)))?,
                _ => {}
            }
        }
        Ok(text)
    }

    /// Applies the settings for a NIC, such as `vlan=30`. The domain must have exactly one.
    fn change_nic(&self, vifs: &mut [String]) -> anyhow::Result<()> {
        for (key, value) in nic::KEYS.iter().flat_map(|key| self.settings.iter().filter(move |(own, _)| own == *key)) {
            let ([vif], []) = (&mut *vifs, &self.add_vif[..]) else {
                bail!("{key}= is for a domain with one NIC: use --remove-vif, and --add-vif bridge=xenbr0v30,mtu=1400");
            };
            let keeps_address = !["bridge", "vlan"].contains(&&**key) || self.sets("mac") || vif.contains("mac=");
            anyhow::ensure!(
                keeps_address,
                "its NIC would get another MAC address: add mac=ADDRESS, from xen-domctl network-list"
            );
            *vif = nic::with(vif, key, value.as_ref().map(plain).as_deref());
        }
        Ok(())
    }

    fn add_disks(&self, disks: &mut Vec<String>) -> anyhow::Result<()> {
        for (typed, new) in &self.add_disk {
            let vdev = &new.vdev;
            anyhow::ensure!(
                !self.remove_disk.contains(vdev),
                "{vdev}: is both removed and added: remove it first, and add it in a second command"
            );
            match disks.iter().filter_map(|disk| Disk::parse(disk).ok()).find(|disk| disk.vdev == *vdev) {
                Some(old) if old.backing == new.backing && old.access == new.access => {}
                Some(old) => bail!("{vdev} is {} already; --remove-disk {vdev} takes it away", old.specification),
                None => {
                    let others: Vec<_> = disks.iter().filter_map(|disk| Disk::parse(disk).ok()).collect();
                    xen_host::disk::vdev::check_beside(vdev, others.iter().map(|it| &*it.vdev))
                        .map_err(anyhow::Error::msg)?;
                    disks.push(typed.clone());
                }
            }
        }
        Ok(())
    }

    fn add_nics(&self, vifs: &mut Vec<String>, mut new_mac: impl FnMut() -> String) -> anyhow::Result<()> {
        for new in &self.add_vif {
            let mac = parts(new).find(|part| part.starts_with("mac="));
            if self.remove_vif.iter().any(|removed| has_parts(new, removed)) {
                bail!("{new}: is both removed and added: remove it first, and add it in a second command");
            } else if vifs.iter().any(|vif| has_parts(vif, new)) {
                continue;
            } else if let Some(old) = mac.as_ref().and_then(|mac| vifs.iter().find(|vif| has_parts(vif, mac))) {
                bail!("the NIC {old} has this MAC address already; --remove-vif takes it away");
            }
            vifs.push(if mac.is_some() { new.clone() } else { format!("mac={},{new}", new_mac()) });
        }
        Ok(())
    }

    /// The file without the devices that are to go.
    ///
    /// # Errors
    /// `text` is not a domain file.
    pub fn with_removals(&self, text: &str) -> anyhow::Result<String> {
        let mut vifs = items(text, "vif")?;
        vifs.retain(|vif| !self.removes(vif));
        with_items(without_disks(text, &self.remove_disk)?, "vif", &vifs)
    }

    pub fn sets(&self, key: &str) -> bool {
        self.settings.iter().any(|(own, _)| own == key)
    }

    pub fn removes(&self, vif: &str) -> bool {
        self.remove_vif.iter().any(|removed| has_parts(vif, removed))
    }
}

/// The file without the disks of these names.
///
/// # Errors
/// `text` is not a domain file.
pub fn without_disks(text: &str, vdevs: &[String]) -> anyhow::Result<String> {
    let mut disks = items(text, "disk")?;
    disks.retain(|disk| !Disk::parse(disk).is_ok_and(|disk| vdevs.contains(&disk.vdev)));
    let mut text = with_items(text.to_owned(), "disk", &disks)?;
    // Items of these keys, such as `xvdb=60`, refer to disks. Those of a removed disk would make the file invalid.
    for key in ["disk_timeouts", "shared_disks"] {
        let mut named = items(&text, key)?;
        named.retain(|item| vdevs.iter().all(|vdev| item.split('=').next().map(str::trim) != Some(vdev)));
        text = with_items(text, key, &named)?;
    }
    Ok(text)
}

fn get(text: &str, key: &str) -> anyhow::Result<Option<Value>> {
    let file = file::parse(text.as_bytes()).map_err(|error| anyhow!("the enrolled file: {error}"))?;
    Ok(file.into_iter().find(|assignment| assignment.key == key).map(|assignment| assignment.value))
}

fn items(text: &str, key: &str) -> anyhow::Result<Vec<String>> {
    let Some(Value::List(items)) = get(text, key)? else { return Ok(Vec::new()) };
    Ok(items.iter().map(|item| plain(&item.value)).collect())
}

/// Leaves the text as it is if the key has that value, however it is written.
fn with(text: String, key: &str, value: Option<&Value>) -> anyhow::Result<String> {
    Ok(if get(&text, key)?.as_ref().map(plain) == value.map(plain) { text } else { assign(&text, key, value) })
}

fn with_items(text: String, key: &str, new: &[String]) -> anyhow::Result<String> {
    let list = (!new.is_empty()).then(|| Value::list(new.iter().map(String::as_str)));
    Ok(if items(&text, key)? == new { text } else { assign(&text, key, list.as_ref()) })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    const FILE: &str =
        "name = 'web'\nmemory = '64' # enough\nmaxmem = 128\nvif = [ 'mac=AA:00:00:00:00:01, bridge=br0' ]
disk = [ 'phy:vg/a,xvda,w', 'phy:vg/b,xvdb,w' ]\ndisk_timeouts = [ 'xvdb=60' ]\n";

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        changes: Changes,
    }

    /// The lines of [`FILE`] that go, with a minus, and the new ones. Checks that a second run changes nothing.
    fn diff(line: &str) -> Result<Vec<String>, String> {
        let parsed = Line::try_parse_from(["set", "web"].into_iter().chain(line.split(' ')));
        let changes = parsed.map_err(|error| error.to_string())?.changes;
        let apply = |text: &str| changes.with_removals(&changes.with_additions(text, || "aa:bb".into())?);
        let new = apply(FILE).map_err(|error| error.to_string())?;
        assert_eq!(apply(&new).unwrap(), new, "{line}");
        let gone =
            FILE.lines().filter(|line| !new.contains(line)).map(|line| format!("-{}", line.split(' ').next().unwrap()));
        Ok(gone.chain(new.lines().filter(|line| !FILE.contains(line)).map(String::from)).collect())
    }

    #[test]
    fn each_change_touches_only_its_lines() {
        let cases: [(&str, &[&str]); 12] = [
            ("bridge=br0v7 bridge=br1", &["-vif", r#"vif = [ "mac=aa:00:00:00:00:01,bridge=br1v7", ]"#]),
            ("vlan= mtu= mac=AA-00-00-00-00-01", &[]),
            ("mtu=1400 vlan=30", &["-vif", r#"vif = [ "mac=aa:00:00:00:00:01,bridge=br0v30,mtu=1400", ]"#]),
            ("memory=64m --add-disk /dev/vg/a,raw,xvda,rw --add-vif bridge=br0 --remove-disk xvdz cap=", &[]),
            ("memory=100", &["-memory", "memory = 100 # enough"]),
            ("memory=1g", &["-memory", "-maxmem", "memory = 1024 # enough", "maxmem = 1024"]),
            ("maxmem= cap=50 extra=a\"b", &["-maxmem", "cap = 50", r#"extra = "a\"b""#]),
            ("cpus=01 usbdevice=['tablet']", &[r#"cpus = "01""#, r#"usbdevice = [ "tablet", ]"#]),
            ("--remove-disk xvdb", &["-disk", "-disk_timeouts", r#"disk = [ "phy:vg/a,xvda,w", ]"#]),
            (
                "--remove-disk xvda --add-disk phy:vg/c,xvdc,w!",
                &["-disk", r#"disk = [ "phy:vg/b,xvdb,w", "phy:vg/c,xvdc,w!", ]"#],
            ),
            ("--remove-vif mac=aa:00:00:00:00:01", &["-vif"]),
            ("--remove-vif bridge=br0 --add-vif bridge=br1", &["-vif", r#"vif = [ "mac=aa:bb,bridge=br1", ]"#]),
        ];
        for (line, wanted) in cases {
            assert_eq!(diff(line).unwrap(), wanted, "{line}");
        }
    }

    #[test]
    fn a_change_that_makes_no_sense_is_refused_with_its_cause() {
        for (line, wanted) in [
            ("memory", "KEY=VALUE"),
            ("memory=", "needs a size"),
            ("Memory=1", "not a key"),
            ("a;b=1", "not a key"),
            ("rate=100", "as in 100Mb/s"),
            ("vlan=4095", "1 to 4094"),
            ("mac=01:00:00:00:00:01", "not the MAC address"),
            ("vlan=3 --add-vif bridge=b", "one NIC"),
            ("name=db", "rename"),
            ("vcpus=0", "from 1 on"),
            ("cpus=[1];name='db'", "only one value"),
            ("maxmem=32", "maxmem=32 is less than memory=64"),
            ("--add-disk phy:vg/c,xvdb,w", "xvdb is phy:/dev/vg/b,xvdb,w already"),
            ("--add-disk phy:vg/c,xvdb,w --remove-disk xvdb", "second command"),
            ("--add-vif mac=aa:00:00:00:00:01,bridge=br1", "has this MAC address already"),
            ("--remove-vif ,", "a NIC is described"),
        ] {
            let error = diff(line).unwrap_err();
            assert!(error.contains(wanted), "{line}: {error}");
        }
    }
}
