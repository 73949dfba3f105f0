//! The keys that xl 4.17 to 4.20 know, from xl.cfg(5) and its parser. Any other key in a domain file gets a warning.

/// Keys that go to xl unchanged, sorted.
#[rustfmt::skip]
const XL: [&str; 172] = [
    "acpi", "acpi_firmware", "acpi_laptop_slate", "acpi_s3", "acpi_s4", "altp2m", "altp2mhvm", "apic", "bios",
    "bios_path_override", "boot", "bootloader", "bootloader_args", "bootloader_restrict", "bootloader_user", "builder",
    "cap", "channel", "claim_mode", "cmdline", "cpu_weight", "cpuid", "cpus", "cpus_soft", "device_model",
    "device_model_args", "device_model_args_hvm", "device_model_args_pv", "device_model_override",
    "device_model_stubdomain_override", "device_model_stubdomain_seclabel", "device_model_user", "device_model_version",
    "device_tree", "disk", "display", "dm_restrict", "driver_domain", "dtdev", "e820_host", "event_channels", "extra",
    "extratime", "firmware", "firmware_override", "gfx_passthru", "gic_version", "hap", "hdtype", "hpet", "hvm_pirq",
    "init_seclabel", "iomem", "ioports", "irqs", "kernel", "keymap", "latency", "llc_colors", "localtime",
    "max_event_channels", "max_grant_frames", "max_grant_version", "max_maptrack_frames", "maxmem", "maxvcpus",
    "mca_caps", "memory", "mmio_hole", "ms_vm_genid", "msr_relaxed", "name", "nestedhvm", "nodes", "nographic",
    "nomigrate", "nr_spis", "nx", "on_crash", "on_poweroff", "on_reboot", "on_soft_reset", "on_watchdog", "oos",
    "opengl", "p9", "pae", "passthrough", "pci", "pci_msitranslate", "pci_permissive", "pci_power_mgmt", "pci_seize",
    "period", "pool", "pvcalls", "pvh", "pvshim", "pvshim_cmdline", "pvshim_extra", "pvshim_path", "ramdisk", "rdm",
    "rdm_mem_boundary", "root", "rtc_timeoffset", "sched", "sdl", "seclabel", "serial", "shadow_memory", "slice",
    "smbios", "smbios_firmware", "soundhw", "spice", "spice_clipboard_sharing", "spice_image_compression",
    "spice_streaming_video", "spiceagent_mouse", "spicedisable_ticketing", "spicehost", "spicepasswd", "spiceport",
    "spicetls_port", "spiceusbredirection", "spicevdagent", "stdvga", "stubdomain_cmdline", "stubdomain_kernel",
    "stubdomain_memory", "stubdomain_ramdisk", "suppress_spurious_page_faults", "sve", "tee", "timer_mode", "tsc_mode",
    "type", "usb", "usbctrl", "usbdev", "usbdevice", "usbversion", "uuid", "vcpus", "vdispl", "vendor_device", "vfb",
    "vga", "videoram", "vif", "vif2", "viridian", "virtio", "vkb", "vkb_device", "vmtrace_buf_kb", "vnc", "vncdisplay",
    "vnclisten", "vncpasswd", "vncunused", "vncviewer", "vnuma", "vpmu", "vpt_align", "vsnd", "vtpm", "vuart",
    "xauthority", "xen_platform_pci", "xend_suspend_evtchn_compat",
];

/// Whether xl knows this key.
pub fn known_to_xl(key: &str) -> bool {
    XL.binary_search(&key).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_for_its_search() {
        assert!(XL.is_sorted());
        assert!(known_to_xl("acpi") && known_to_xl("xen_platform_pci") && !known_to_xl("nics"));
    }
}
