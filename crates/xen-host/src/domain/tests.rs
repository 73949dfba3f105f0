use super::*;
use crate::file::parse;

const PAPER: &str = include_str!("../../tests/blenke-web-00.cfg");

fn resolve(text: &str) -> Result<Domain, SyntaxError> {
    Domain::resolve(&parse(text.as_bytes()).unwrap(), |path| path != Path::new("/missing"))
}

#[test]
fn the_white_papers_domain_becomes_an_xl_configuration() {
    let domain =
        Domain::resolve(&parse(PAPER.as_bytes()).unwrap(), |path| path == Path::new("/boot/vmlinuz-2.6-xenU")).unwrap();
    assert_eq!(
        domain.to_xl(),
        r#"# Written by xen-domctl; the domain runs from this, do not edit.
name = "blenke-web-00"
type = "pvh"
kernel = "/boot/vmlinuz-2.6-xenU"
cmdline = "root=/dev/md0 ro ip=10.0.0.10 console=hvc0"
memory = 64
vcpus = 1
vif = [ "mac=aa:00:0a:00:00:0a, bridge=xenbr0", ]
disk = [ "phy:/dev/vg/blenke-web-00_mirror0,sda1,w", "phy:/dev/vg/blenke-web-00_mirror1,sda2,w", ]
"#
    );
    assert_eq!(domain.warnings, []);
}

#[test]
fn a_disk_shared_for_writing_stays_so_in_what_xl_is_given() {
    let once = resolve("name='g'\nkernel='/k'\ndisk=['phy:vg/x,xvda,w!','phy:vg/y,xvdb,w']").unwrap();
    let text = once.to_xl();
    assert!(text.contains("\"phy:/dev/vg/x,xvda,w\"") && text.contains("shared_disks = [ \"xvda\", ]\n"), "{text}");
    let mut twice = resolve(&text).unwrap();
    assert_eq!((&twice.disks[0].access, &twice.disks[1].access), (&Access::WriteShared, &Access::Write));
    assert_eq!((&twice.to_xl(), &twice.warnings), (&text, &once.warnings));
    twice.point_disk(1, "/dev/vg/z");
    assert!(twice.to_xl().contains("\"phy:/dev/vg/z,xvdb,w\""));
}

#[test]
fn what_was_resolved_resolves_to_itself() {
    let once = resolve(PAPER).unwrap();
    let twice = resolve(&once.to_xl()).unwrap();
    assert_eq!((&twice.to_xl(), &twice.disks, &twice.warnings), (&once.to_xl(), &once.disks, &once.warnings));
}

#[test]
fn what_was_resolved_owes_nothing_to_the_host_that_reads_it() {
    for lines in [
        "kernel='/boot/vmlinuz-6.1'",
        "kernel='/boot/vmlinuz-6.1'\ntype='hvm'",
        "kernel='/boot/vmlinuz-6.1'\nbootloader='/usr/lib/xen-4.17/bin/pygrub'",
    ] {
        let file = parse(format!("name='g'\n{lines}").as_bytes()).unwrap();
        let note = Domain::resolve(&file, |path| !path.ends_with("initrd.img-6.1")).unwrap().to_xl();
        assert_eq!(Domain::resolved(&parse(note.as_bytes()).unwrap()).unwrap().to_xl(), note);
    }
}

#[test]
fn the_ramdisk_beside_the_kernel_is_found_where_there_is_one() {
    let domain = resolve("name='g'\nkernel='/boot/vmlinuz-6.1'").unwrap();
    assert!(domain.to_xl().contains("ramdisk = \"/boot/initrd.img-6.1\"\n"));
    let alone = parse(b"name='g'\nkernel='/boot/vmlinuz-6.1'").unwrap();
    let domain = Domain::resolve(&alone, |path| path == Path::new("/boot/vmlinuz-6.1")).unwrap();
    assert!(!domain.to_xl().contains("ramdisk"));
    let error = resolve("name='g'\nkernel='/k'\nramdisk='/missing'").unwrap_err();
    assert_eq!(error.to_string(), "3:9: /missing: no such ramdisk");
}

#[test]
fn the_files_own_type_wins() {
    for (line, wanted) in [("type='pv'", "type = \"pv\"\n"), ("builder='generic'", "builder = \"generic\"\n")] {
        let xl = resolve(&format!("name='g'\nkernel='/k'\n{line}")).unwrap().to_xl();
        assert!(xl.contains(wanted) && !xl.contains("pvh") && !xl.contains("tsc_mode"), "{xl}");
    }
    let xl = resolve("name='g'\nkernel='/k'\ntsc_mode='default'").unwrap().to_xl();
    assert!(xl.contains("tsc_mode = \"default\""));
}

#[test]
fn cmdline_wins_over_its_parts_with_a_warning() {
    let domain = resolve("name='g'\nkernel='/k'\ncmdline='quiet console=tty0'\nroot='/dev/x'").unwrap();
    assert!(domain.to_xl().contains("cmdline = \"quiet console=tty0\""));
    assert_eq!(domain.warnings[0].to_string(), "4:1: `root' is ignored in favour of `cmdline'");
}

#[test]
fn keys_xl_knows_pass_and_others_warn() {
    let domain = resolve("name='g'\nkernel='/k'\nmaxmem=128\nlater='x'\ncpu=2").unwrap();
    assert!(domain.to_xl().contains("maxmem = 128\n") && domain.to_xl().contains("cpus = \"2\"\n"));
    assert_eq!(domain.warnings.len(), 1);
    assert_eq!(domain.warnings[0].to_string(), "4:1: xl 4.20 does not know `later'; passed on");
    assert!(domain.to_xl().contains("later = \"x\"\n"));
    let capitals = resolve("name='g'\nkernel='/k'\nMaxmem=1\ncpu_cap=50\nllc_colors=['1']").unwrap();
    assert_eq!((capitals.get("Maxmem"), capitals.number("cap"), capitals.warnings.len()), (None, Some(50), 1));
}

#[test]
fn the_type_is_what_the_file_needs() {
    for (lines, wanted) in [
        ("kernel='/k'\nvnc=0\npci=[]", "pvh"),
        ("kernel='/k'\nvnc=1", "pv"),
        ("kernel='/k'\npci=['03:00.0']", "pv"),
        ("kernel='/k'\nbuilder='linux'", "pv"),
        ("kernel='/k'\nbuilder='pv'", "pv"),
        ("kernel='/k'\nbuilder='pvh'\ntype='pvh'", "pvh"),
        ("kernel='/k'\ntype='PVH'", "pvh"),
        ("type='h'", "hvm"),
        ("kernel='/k'\nvnc=1\ntype='pvh'", "pvh"),
        ("kernel='/usr/lib/xen/boot/hvmloader'", "hvm"),
    ] {
        let domain = resolve(&format!("name='g'\n{lines}")).unwrap();
        assert_eq!((domain.text("type"), domain.get("builder")), (Some(wanted), None), "{lines}");
        assert_eq!(domain.get("kernel").is_none(), wanted == "hvm");
    }
}

#[test]
fn only_an_emulated_host_changes_a_guests_clock() {
    let mut domain = resolve(PAPER).unwrap();
    assert_eq!(domain.text("tsc_mode"), None);
    domain.adapt_to_emulated_host();
    assert_eq!(domain.text("tsc_mode"), Some("native"));
}

#[test]
fn a_boot_loader_takes_its_files_from_the_guest() {
    let file = parse(b"name='g'\nbootloader='/usr/lib/xen-4.1/bin/pygrub'\nkernel='/vmlinuz'\nramdisk='/r'").unwrap();
    let domain = Domain::resolve(&file, |_| false).unwrap();
    assert_eq!(["bootloader", "kernel", "ramdisk"].map(|key| domain.text(key).unwrap()), ["pygrub", "/vmlinuz", "/r"]);
}

#[test]
fn the_console_is_an_argument_of_the_kernel_and_not_of_init() {
    for (extra, wanted) in [
        ("ro -- single", "ro console=hvc0 -- single"),
        ("-- console=x", "console=hvc0 -- console=x"),
        ("console=tty0 --", "console=tty0 --"),
        ("", "console=hvc0"),
    ] {
        let domain = resolve(&format!("name='g'\nkernel='/k'\nextra='{extra}'")).unwrap();
        assert_eq!(domain.text("cmdline"), Some(wanted));
    }
}

#[test]
fn a_guest_of_pygrub_keeps_its_console_as_pvh() {
    for (lines, wanted) in [
        ("", Some("console=hvc0")),
        ("root='/dev/xvda2 ro'", Some("root=/dev/xvda2 ro console=hvc0")),
        ("type='pvh'\ncmdline='quiet'", Some("quiet console=hvc0")),
        ("extra='console=hvc1'", Some("console=hvc1")),
        ("type='pv'", None),
        ("type='hvm'", None),
    ] {
        let domain = resolve(&format!("name='g'\nbootloader='pygrub'\n{lines}")).unwrap();
        assert_eq!(domain.text("cmdline"), wanted, "{lines}");
    }
}

#[test]
fn xms_keys_for_the_network_become_arguments_of_the_kernel() {
    for (lines, wanted) in [
        ("ip='10.0.0.2'", "ip=10.0.0.2"),
        ("ip='10.0.0.2'\nnetmask='255.0.0.0'\ngateway='10.0.0.1'", "ip=10.0.0.2::10.0.0.1:255.0.0.0::eth0:off"),
        ("dhcp='dhcp'\nhostname='g'\ninterface='eth1'", "ip=::::g:eth1:dhcp"),
        ("ip='1::2'\nnfs_server='s'\nnfs_root='/r'\nroot='/dev/nfs'", "root=/dev/nfs ip=1::2 nfsroot=s:/r"),
        ("ip='dhcp'\nhostname='g'\nnetmask=24\ndhcp=1", "ip=dhcp"),
        ("hostname='g'\ndhcp='off'\nextra='ro'", "ro"),
    ] {
        let domain = resolve(&format!("name='g'\nkernel='/k'\n{lines}")).unwrap();
        assert_eq!((domain.text("cmdline").unwrap(), domain.warnings.len()), (&*format!("{wanted} console=hvc0"), 0));
    }
}

#[test]
fn a_file_from_an_editor_or_a_web_page_means_the_same() {
    let pasted = format!("\u{feff}{}", PAPER.replace(" = ", "\u{a0}=\u{a0}").replace('\n', "\r\n"));
    assert_eq!(resolve(&pasted).unwrap().to_xl(), resolve(PAPER).unwrap().to_xl());
    let text = format!("{pasted}\r\n# Büro\r\nvncpasswd\t=\t'grün'");
    let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1: Vec<u8> = text.chars().filter_map(|c| u8::try_from(c).ok()).collect();
    for bytes in [wide, latin1] {
        let domain = Domain::resolve(&parse(&bytes).unwrap(), |_| true).unwrap();
        assert_eq!(domain.to_xl(), resolve(PAPER).unwrap().to_xl() + "vncpasswd = \"grün\"\n");
    }
}

#[test]
fn what_cannot_be_meant_is_refused_where_it_stands() {
    for (text, wanted) in [
        ("kernel='/k'", "1:1: a domain needs a `name'"),
        ("name='g'\ntype='kvm'", "2:6: `kvm' is not a type of a domain: there are hvm, pv, pvh"),
        (
            "name='g'\nbuilder='netbsd'",
            "2:9: `netbsd' is not a builder of a domain: there are hvm, generic, linux, pv, pvh",
        ),
        ("name='g'\ntype='pvh'\nbuilder='hvm'", "3:9: builder `hvm' contradicts type `pvh': leave it out"),
        ("name='g'", "1:1: a domain needs a `kernel'"),
        ("name=3", "1:6: `name' must be a string"),
        ("name='g'\nkernel='/missing'", "2:8: /missing: no such kernel"),
        ("name='g'\nuuid='1-2'", "2:6: `1-2' is not a UUID: leave it out, and the domain gets a permanent one"),
        ("name='g'\nkernel='/k'\nmemory='much'", "3:8: `memory' must be a number greater than 0"),
        ("name='g'\nkernel='/k'\nvcpus=0", "3:7: `vcpus' must be a number greater than 0"),
        ("name='g'\nkernel='/k'\nvif='mac=x'", "3:5: `vif' must be a list of strings"),
        ("name='g'\nkernel='/k'\ndisk=['phy:,a,w']", "3:7: `phy:,a,w' names no device"),
        (
            "name='g'\nkernel='/k'\non_crash='rename-restart'",
            "3:10: `on_crash': rename-restart is not supported: the old domain would keep the disks",
        ),
    ] {
        assert_eq!(resolve(text).unwrap_err().to_string(), wanted);
    }
    for name in ["", "a/b", "../x", "-f", ".x", "a b", "a\nb", "7", "Domain-0", "g--incoming", &"x".repeat(101)] {
        assert!(check_name(name).is_err(), "{name:?}");
    }
}

#[test]
fn only_a_disk_that_the_domain_has_to_itself_gets_a_timeout() {
    let disks = "name='g'\nkernel='/k'\ndisk=['phy:vg/x,sdb1,w','phy:vg/y,xvdc,w!']";
    let with = |timeout: &str| resolve(&format!("{disks}\ndisk_timeouts=['{timeout}']"));
    let domain = with("sdb1 = 60").unwrap();
    assert_eq!((domain.timeouts["sdb1"], domain.warnings.len()), (60, 0));
    for (timeout, cause) in [("sdb1=1m", "not DISK=SECONDS"), ("xvdc=5", "other domains"), ("xvdd=5", "not one of")] {
        assert!(with(timeout).unwrap_err().to_string().contains(cause), "{timeout}");
    }
}

#[test]
fn a_guest_counts_as_linux_unless_its_file_names_another_system() {
    let is_linux = |line| {
        let file = parse(format!("name = 'g'; type = 'hvm'; {line}").as_bytes()).unwrap();
        Domain::resolved(&file).ok().map(|domain| domain.may_be_linux())
    };
    let lines = ["viridian = 1", "guest_os = 'Linux'", "guest_os = 'Windows'", "guest_os = 'debian'"];
    assert_eq!(lines.map(is_linux), [Some(true), Some(true), Some(false), None]);
}

#[test]
fn a_file_without_a_type_is_pv_only_with_a_grub_for_pv() {
    let with =
        |kernel: &str| resolve(&format!("name='g'\nkernel='/usr/lib/{kernel}'\nextra='(hd0)/menu.lst'")).unwrap();
    for kernel in ["grub-xen/grub-x86_64-xen.bin", "grub-xen/grub-i386-xen.bin", "xen/boot/pv-grub-x86_64.gz"] {
        assert!(with(kernel).is_pv(), "{kernel}");
        assert_eq!(with(kernel).text("cmdline"), Some("(hd0)/menu.lst"));
    }
    for kernel in ["grub-xen/grub-i386-xen_pvh.bin", "pv-grub-files/vmlinuz"] {
        assert_eq!(with(kernel).text("type"), Some("pvh"), "{kernel}");
    }
}
