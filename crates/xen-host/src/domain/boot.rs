//! Works out from a domain file how the domain boots: its type, its kernel and the kernel's arguments. Keys of xm, Xen's
//! former toolstack, keep the meaning that they had there.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::text;
use crate::file::{Assignment, At, SyntaxError, Value};

/// xm's keys that go into the kernel's arguments.
pub const ARGUMENTS: [&str; 11] = [
    "root",
    "ip",
    "extra",
    "nfs_server",
    "nfs_root",
    "gateway",
    "netmask",
    "broadcast",
    "hostname",
    "interface",
    "dhcp",
];

/// The inputs for working out the boot settings of one domain file.
pub struct Boot<'a> {
    pub file: &'a [Assignment],
    /// Tells whether a file exists on this host. `None`: the configuration is resolved already, so no file is checked.
    pub exists: Option<&'a dyn Fn(&Path) -> bool>,
    pub warnings: &'a mut Vec<SyntaxError>,
}

impl<'a> Boot<'a> {
    /// The settings for xl: some of `type`, `builder`, `bootloader`, `kernel`, `ramdisk` and `cmdline`.
    pub fn settings(&mut self) -> Result<Vec<(&'static str, String)>, SyntaxError> {
        let (kind, builder) = self.kind()?;
        let is_hvm = kind.or(builder) == Some("hvm");
        let loader = self.loader()?;
        let named = [("type", kind), ("builder", builder), ("bootloader", loader)];
        let mut settings = Vec::new();
        for (key, value) in named {
            if let Some(value) = value {
                settings.push((key, value.to_owned()));
            }
        }
        let files = self.kernel(is_hvm)?;
        settings.extend(files);
        let is_pvh = kind == Some("pvh");
        if let Some(line) = self.command_line(is_hvm, is_pvh)? {
            settings.push(("cmdline", line));
        }
        Ok(settings)
    }

    fn find(&self, key: &str) -> Option<&'a Assignment> {
        self.file.iter().find(|assignment| assignment.key == key)
    }

    fn text(&self, key: &str) -> Result<Option<&'a str>, SyntaxError> {
        self.find(key).map(text).transpose()
    }

    /// Whether this host is known to lack the file.
    fn lacks(&self, path: &str) -> bool {
        self.exists.is_some_and(|exists| !exists(Path::new(path)))
    }

    /// Finds the value of `key` among the allowed `words`. As in xl, the value may be abbreviated.
    fn word(&self, key: &str, words: &[&'static str]) -> Result<Option<&'static str>, SyntaxError> {
        let Some(assignment) = self.find(key) else { return Ok(None) };
        let given = text(assignment)?;
        let word = words.iter().copied().find(|word| word.starts_with(&given.to_ascii_lowercase()));
        let cause = || format!("`{given}' is not a {key} of a domain: there are {}", words.join(", "));
        match word {
            Some(word) => Ok(Some(word)),
            None => Err(SyntaxError::new(assignment.value_at, cause())),
        }
    }

    /// Returns the value of one of xm's network keys. A value that is not a string is ignored.
    fn network(&self, key: &str) -> Option<&'a str> {
        self.text(key).ok().flatten()
    }

    /// Whether `kernel` names hvmloader, as xm's files do for an HVM guest. xl always uses its own hvmloader.
    fn has_firmware_as_kernel(&self) -> bool {
        self.text("kernel").is_ok_and(|kernel| kernel.is_some_and(|path| path.rsplit('/').next() == Some("hvmloader")))
    }

    fn boots_pv_grub(&self) -> bool {
        self.text("kernel").is_ok_and(|kernel| kernel.is_some_and(is_pv_grub))
    }

    /// The values of `type` and `builder`.
    fn kind(&mut self) -> Result<(Option<&'a str>, Option<&'a str>), SyntaxError> {
        let builder = self.word("builder", &["hvm", "generic", "linux", "pv", "pvh"])?;
        let kind = self.word("type", &["hvm", "pv", "pvh"])?;
        match (kind, builder) {
            (kind, Some("linux")) => return Ok((kind.or(Some("pv")), None)),
            (Some("pv"), Some("generic")) => return Ok((kind, builder)),
            (Some(kind), Some(builder)) if kind != builder => {
                let at = self.find("builder").map_or(At { line: 1, column: 1 }, |builder| builder.value_at);
                return Err(SyntaxError::new(
                    at,
                    format!("builder `{builder}' contradicts type `{kind}': leave it out"),
                ));
            }
            // xl accepts `pv` and `pvh` only as `type`, not as `builder`.
            (_, kind @ Some("pv" | "pvh")) => return Ok((kind, None)),
            (None, None) if self.has_firmware_as_kernel() => return Ok((Some("hvm"), None)),
            (None, None) if self.boots_pv_grub() => return Ok((Some("pv"), None)),
            (None, None) => {}
            given => return Ok(given),
        }

        // The file names no type. That means PVH, unless the guest needs a device that PVH lacks.
        let is_on = |assignment: &&Assignment| match &assignment.value {
            Value::List(items) => !items.is_empty(),
            Value::Number(number) => *number != 0,
            Value::Text(text) => text != "0",
        };
        let Some(need) = ["pci", "vnc", "sdl"].into_iter().filter_map(|key| self.find(key)).find(is_on) else {
            return Ok((Some("pvh"), None));
        };
        let cause = format!("type pvh has no `{}', so this is type pv, which Debian's Xen cannot migrate", need.key);
        self.warnings.push(SyntaxError::new(need.at, cause));
        Ok((Some("pv"), None))
    }

    /// The boot loader. A missing path to pygrub becomes `pygrub`, because the path changes with each Xen version.
    fn loader(&self) -> Result<Option<&'a str>, SyntaxError> {
        let has_moved = |path: &str| path.ends_with("/pygrub") && self.lacks(path);
        Ok(self.text("bootloader")?.map(|path| if has_moved(path) { "pygrub" } else { path }))
    }

    /// The settings `kernel` and `ramdisk`, as far as the domain has them.
    fn kernel(&self, is_hvm: bool) -> Result<Vec<(&'static str, String)>, SyntaxError> {
        let has_loader = self.find("bootloader").is_some();
        let kernel = if is_hvm && self.has_firmware_as_kernel() { None } else { self.find("kernel") };
        let Some(kernel) = kernel else {
            let missing = SyntaxError::new(At { line: 1, column: 1 }, "a domain needs a `kernel'");
            return if is_hvm || has_loader { Ok(Vec::new()) } else { Err(missing) };
        };
        let mut files = vec![("kernel", text(kernel)?.to_owned())];
        if let Some(path) = self.text("ramdisk")? {
            files.push(("ramdisk", path.to_owned()));
        }
        // With a boot loader, the kernel and the ramdisk are on the guest's disk and need not exist here.
        if let Some((key, path)) = files.iter().find(|(_, path)| !has_loader && self.lacks(path)) {
            return Err(SyntaxError::new(self.find(key).unwrap_or(kernel).value_at, format!("{path}: no such {key}")));
        }
        if self.find("ramdisk").is_none()
            && let Some(paired) = paired_ramdisk(Path::new(text(kernel)?))
            && self.exists.is_some_and(|exists| exists(&paired))
        {
            files.push(("ramdisk", paired.display().to_string()));
        }
        Ok(files)
    }

    /// Builds the kernel's arguments as xend did: root, ip, nfsroot, extra.
    fn command_line(&mut self, is_hvm: bool, is_pvh: bool) -> Result<Option<String>, SyntaxError> {
        let mut line = if let Some(given) = self.text("cmdline")? {
            for unused in self.file.iter().filter(|assignment| ARGUMENTS.contains(&assignment.key.as_str())) {
                let cause = format!("`{}' is ignored in favour of `cmdline'", unused.key);
                self.warnings.push(SyntaxError::new(unused.at, cause));
            }
            given.to_owned()
        } else {
            let root = self.text("root")?.map(|root| format!("root={root}"));
            // The full `ip=` value is built only if xl loads the kernel, not for an HVM guest that boots firmware.
            let boots_firmware = is_hvm && (self.find("kernel").is_none() || self.has_firmware_as_kernel());
            let ip = self.address(boots_firmware)?;
            let server = self.network("nfs_server").map(|server| format!("{server}:")).unwrap_or_default();
            let nfs = self.network("nfs_root").map(|path| format!("nfsroot={server}{path}"));
            let extra = self.text("extra")?.map(str::to_owned);
            let parts = [root, ip.map(|ip| format!("ip={ip}")), nfs, extra];
            parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
        };

        // The kernel passes all arguments after `--` to init, so `console=` must come before that.
        let end = format!(" {line} ").find(" -- ").unwrap_or(line.len());
        let has_console = line[..end].split_ascii_whitespace().any(|word| word.starts_with("console="));
        // The old PV GRUB takes all of its arguments for the path of its menu.
        let has_kernel = !is_hvm && self.find("kernel").is_some() && !self.boots_pv_grub();
        // Linux chooses hvc0 by itself only as PV, so a menu for pygrub rarely names it. pygrub appends this line.
        if (has_kernel || is_pvh) && !has_console {
            let parts = [line[..end].trim_end(), "console=hvc0", &line[end..]];
            line = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
        }
        Ok(if line.is_empty() { None } else { Some(line) })
    }

    /// The value of the kernel's `ip=`: see Linux, `Documentation/admin-guide/nfs/nfsroot.rst`.
    fn address(&self, only_as_given: bool) -> Result<Option<String>, SyntaxError> {
        let ip = self.text("ip")?;
        let dhcp = self.network("dhcp").filter(|how| *how != "off");
        let keys = ["nfs_server", "gateway", "netmask", "hostname", "interface"];
        let mut fields = keys.map(|key| self.network(key).unwrap_or_default());
        // `ip` may be more than an address: a complete value for the kernel's `ip=`, such as `dhcp`.
        let is_complete = match ip {
            Some(ip) => ip.parse::<Ipv4Addr>().is_err() || (dhcp.is_none() && fields.concat().is_empty()),
            None => dhcp.is_none(),
        };
        if is_complete || only_as_given {
            return Ok(ip.map(str::to_owned));
        }
        let [.., interface] = &mut fields;
        if interface.is_empty() {
            *interface = "eth0";
        }
        Ok(Some(format!("{}:{}:{}", ip.unwrap_or_default(), fields.join(":"), dhcp.unwrap_or("off"))))
    }
}

/// Whether this kernel is a GRUB for PV guests, of Debian's grub-xen-host or of Xen itself. These have no entry for PVH.
#[must_use]
pub fn is_pv_grub(kernel: &str) -> bool {
    let name = kernel.rsplit('/').next().unwrap_or(kernel);
    matches!(name, "grub-x86_64-xen.bin" | "grub-i386-xen.bin") || name.starts_with("pv-grub-")
}

/// Debian's `/boot/initrd.img-SUFFIX` for `/boot/vmlinuz-SUFFIX`.
fn paired_ramdisk(kernel: &Path) -> Option<PathBuf> {
    let suffix = kernel.file_name()?.to_str()?.strip_prefix("vmlinuz-")?;
    Some(kernel.with_file_name(format!("initrd.img-{suffix}")))
}
