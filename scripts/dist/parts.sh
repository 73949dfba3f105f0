# Sourced by scripts/install and scripts/package: the four parts, each of which is a Debian package.
# shellcheck shell=sh disable=SC2034 # for those scripts

# describe PART: sets what it consists of. $names are other names, as NAME:PROGRAM.
describe() {
    recommends=
    case $1 in
        aoe)
            about='export and use disks with ATA over Ethernet' needs='kmod iproute2'
            programs='aoe-cfg aoe-discover aoe-flush aoe-interfaces aoe-mkdevs aoe-mkshelf aoe-ping aoe-revalidate aoe-sancheck
                aoe-stat aoe-vblade aoe-version aoe-warm fence_aoemask'
            scripts='aoe-boot vbladed' libraries='guard.sh words.sh' pages='fivenines.7'
            names='aoecfg:aoe-cfg aoeping:aoe-ping vblade:aoe-vblade'
            units='fivenines.target aoe-boot.service aoe-guard.service aoe-vblade.service'
            ;;
        cluster)
            about='membership, quorum, fencing and locks of a small cluster' needs='fivenines-aoe jq iproute2 iputils-ping'
            recommends='bsd-mailx | mailx, cron | cron-daemon, curl, openssh-client, openssh-server, systemd-timesyncd | time-daemon'
            programs='ccs_tool clustat cluster-conf cluster-dlm cluster-fence cluster-join cluster-leave cluster-setup cluster-stat
                clvm-lock cman_tool fence_tool'
            scripts='aoe-fenced node-setup' libraries='trials.sh' pages='cluster.conf.5 cluster-ctl.5' names=''
            units='cluster-join.service cluster-dlm.service'
            ;;
        vg)
            about="volume groups in LVM2's format, shared by the hosts of a cluster" needs='fivenines-cluster dmsetup'
            programs='nvme-disks vg-extender vg-keeper vg-tool'
            scripts='' libraries='' pages='vg-tool-reports.7' names=''
            units='nvme-disks.service vg-extender.service vg-keeper.service'
            ;;
        xen)
            about='Xen domains that move live, and start again when their host is lost' needs='fivenines-vg mdadm debootstrap'
            recommends='busybox, fuse3, genisoimage, grub-common, grub-xen-host, nftables, python3-yaml, qemu-utils, seabios, smartmontools, xfsprogs'
            programs='xen-domctl xen-keeper xen-standby'
            scripts='domu-new fire-drill node-layout rolling-upgrade'
            libraries='boot-guard boot.sh cards.sh copy debian.sh disks.sh domains.sh drill-guest extract guest-setup
                guest.sh image.sh seed.sh steps.sh undo.sh'
            pages='fivenines-guide.7 fivenines-keys.5 fivenines-migration.7 fivenines-paper.7 fivenines-speed.7 fivenines-trouble.7
                domu-backup.8 domu-restore.8 node-drain.8 xen-domain.cfg.5 xend.8'
            names='domu-backup:xen-domctl domu-restore:xen-domctl node-drain:xen-domctl xm:xen-domctl xend:xen-domctl'
            units='domu-backup.service domu-backup.timer node-drain.service xen-keeper.service xen-receive.service xen-scrub.service xen-scrub.timer xen-standby.service'
            ;;
        *) echo "$1: no such part: there are aoe, cluster, vg and xen" >&2 && exit 2 ;;
    esac
}

# build_programs PARTS [TARGET]: builds their programs, and sets $BUILT to their folder. Those for tests would take as long again.
build_programs() {
    wanted=$1 triple=${2-}
    set -- ${triple:+--target "$triple"}
    for part in $wanted; do
        describe "$part"
        for name in $programs; do set -- "$@" --bin "$name"; done
    done
    cargo build --release --locked --workspace --exclude nines-lab "$@"
    BUILT=$(realpath "${CARGO_TARGET_DIR:-target}/$triple/release")
}
