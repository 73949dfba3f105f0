//! The accessors of [`Domain`]: they read and change single settings of its configuration for xl.

use super::{Domain, SHARED, SYSTEM, shared};
use crate::disk::Disk;
use crate::file::Value;

impl Domain {
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.settings.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    #[must_use]
    pub fn text(&self, key: &str) -> Option<&str> {
        match self.get(key)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    #[must_use]
    pub fn number(&self, key: &str) -> Option<u64> {
        match self.get(key)? {
            Value::Number(number) => u64::try_from(*number).ok(),
            _ => None,
        }
    }

    /// Whether the key's value is a list that is not empty.
    #[must_use]
    pub fn lists(&self, key: &str) -> bool {
        matches!(self.get(key), Some(Value::List(items)) if !items.is_empty())
    }

    /// The guest's memory in MiB, or xl's default.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.number("memory").unwrap_or(32)
    }

    #[must_use]
    pub fn is_hvm(&self) -> bool {
        self.kind() == Some("hvm")
    }

    /// The domain's type. `builder` is the older key for it.
    fn kind(&self) -> Option<&str> {
        self.text("type").or(self.text("builder"))
    }

    #[must_use]
    pub fn is_pv(&self) -> bool {
        matches!(self.kind(), Some("pv" | "generic"))
    }

    #[must_use]
    pub fn boots_by_uefi(&self) -> bool {
        self.is_hvm() && matches!(self.text("bios").or(self.text("firmware")), Some("ovmf" | "uefi"))
    }

    /// False only if the domain file says so.
    #[must_use]
    pub fn may_be_linux(&self) -> bool {
        self.text(SYSTEM).is_none_or(|system| system == "linux")
    }

    /// xl's specifications of the NICs.
    #[must_use]
    pub fn vifs(&self) -> Vec<String> {
        let Some(Value::List(items)) = self.get("vif") else { return Vec::new() };
        let text = |value: &Value| if let Value::Text(text) = value { Some(text.clone()) } else { None };
        items.iter().filter_map(|item| text(&item.value)).collect()
    }

    /// The domain's UUID in lowercase, as xl shows it.
    #[must_use]
    pub fn uuid(&self) -> Option<String> {
        self.text("uuid").map(str::to_ascii_lowercase)
    }

    /// Sets the UUID by which the domain will be known.
    pub fn set_uuid(&mut self, uuid: &str) {
        self.settings.retain(|(key, _)| key != "uuid");
        self.settings.insert(1, ("uuid".into(), Value::Text(uuid.into())));
    }

    /// Sets `tsc_mode` to `native` for a PVH or HVM guest on a host that QEMU emulates, where Xen cannot emulate RDTSCP.
    /// Real hosts use Xen's default, which keeps the guest's clock right when it migrates to a host of another speed.
    pub fn adapt_to_emulated_host(&mut self) {
        if (self.is_hvm() || self.text("type") == Some("pvh")) && self.get("tsc_mode").is_none() {
            self.set("tsc_mode", Value::Text("native".into()));
        }
    }

    /// Declares the same operating system as `other` does.
    pub fn set_system_of(&mut self, other: &Self) {
        self.settings.retain(|(key, _)| key != SYSTEM);
        if let Some(system) = other.get(SYSTEM) {
            self.settings.push((SYSTEM.into(), system.clone()));
        }
    }

    pub fn set_name(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.set("name", Value::Text(name.into()));
    }

    pub fn set_number(&mut self, key: &str, number: u32) {
        self.set(key, Value::Number(number.into()));
    }

    pub fn set_vifs(&mut self, vifs: &[String]) {
        self.set("vif", Value::list(vifs.iter().map(String::as_str)));
    }

    /// Replaces a disk's path by `path`, which is the same on every host.
    pub fn point_disk(&mut self, index: usize, path: &str) {
        self.disks[index].point_to(path);
        self.update_disk_settings();
    }

    /// Removes the disk with this specification.
    pub fn remove_disk(&mut self, specification: &str) {
        self.disks.retain(|disk| disk.specification != specification);
        self.update_disk_settings();
    }

    /// # Errors
    /// As [`Disk::parse`].
    pub fn add_disk(&mut self, specification: &str) -> Result<(), String> {
        self.push_disk(Disk::parse(specification)?);
        Ok(())
    }

    pub fn push_disk(&mut self, disk: Disk) {
        self.disks.push(disk);
        self.update_disk_settings();
    }

    fn update_disk_settings(&mut self) {
        self.set("disk", Value::list(self.disks.iter().map(|disk| disk.specification.as_str())));
        match shared(&self.disks) {
            Some(shared) => self.set(SHARED, shared),
            None => self.settings.retain(|(key, _)| key != SHARED),
        }
    }

    pub(crate) fn set(&mut self, key: &str, value: Value) {
        match self.settings.iter_mut().find(|(name, _)| name == key) {
            Some((_, former)) => *former = value,
            None => self.settings.push((key.to_owned(), value)),
        }
    }
}
