#!/bin/sh
# Ansible's modules lvg and lvol work unchanged on a clustered group, with vg-tool under LVM2's names. Each step runs twice.
. "$(dirname -- "$0")/../lib/base.sh"
private_mounts
. "$top/tests/lib/lab.sh"
. "$top/tests/lib/guests.sh"
requires ansible-playbook
modules=$("$top/tests/lab/image/ansible-modules")
hosts_up 2 --no-xen --disk 64M --disk 128M --disk 64M
a_group
give_lvm_names node1

also_exports node2 1 0 /dev/vdb
also_exports node2 1 1 /dev/vdd
await node1 30 'aoe-discover && aoe-stat e1.0 && aoe-stat e1.1'
# The hosts have no Python. So the modules run here, where they only check that the disks have a name, and their commands go to node1.
mount_point /dev/etherd
mount -t tmpfs none /dev/etherd
cleanup 'umount /dev/etherd'
touch /dev/etherd/e1.0 /dev/etherd/e1.1
mkdir "$tmp/bin"
for name in "$tmp/root$lvm_names"/*; do
    printf '#!/bin/sh\nexec "%s" exec -n node1 %s "$@"\n' "$LAB" "$lvm_names/${name##*/}" >"$tmp/bin/${name##*/}"
    chmod +x "$tmp/bin/${name##*/}"
done
echo '- { hosts: all, gather_facts: false, tasks: [' >"$tmp/play.yml"
# step MODULE ARGUMENTS: it changes something the first time, and nothing the second time.
step() {
    for wrong in 'not it.changed' it.changed; do
        echo "{ name: '$*', community.general.$1: { vg: data, $2 }, register: it, failed_when: it.failed or $wrong },"
    done >>"$tmp/play.yml"
}
step lvg 'pvs: /dev/etherd/e1.0, pesize: 1, pv_options: --setphysicalvolumesize 32m'
step lvg 'pvs: /dev/etherd/e1.0, pvresize: true'
step lvg 'pvs: [/dev/etherd/e1.0, /dev/etherd/e1.1]'
step lvol 'lv: one, size: 8m, opts: --addtag web'
step lvol 'lv: one, size: 50%VG'
step lvol 'lv: one, size: 12m, force: true'
step lvol 'lv: one, active: false'
step lvol 'lv: one, active: true'
step lvol 'lv: one, snapshot: then, size: 4m'
step lvol 'thinpool: pool, size: 8m'
step lvol 'thinpool: pool, lv: thin, size: 16m'
step lvol 'lv: one, state: absent, force: true'
step lvg 'pvs: /dev/etherd/e1.0'
step lvg 'state: absent, force: true'
echo ']}' >>"$tmp/play.yml"
PATH=$tmp/bin:$PATH ANSIBLE_HOME=$tmp ANSIBLE_REMOTE_TMP=$tmp ANSIBLE_COLLECTIONS_PATH=$modules ANSIBLE_PIPELINING=1 LC_ALL=C.UTF-8 \
    ansible-playbook -c local -i node1, -e ansible_python_interpreter=/usr/bin/python3 "$tmp/play.yml" </dev/null 2>&1 | tee "$tmp/played"
grep -q 'ok=28  *changed=14 .* failed=0 ' "$tmp/played" || fail 'the play'
equal 'groups' "$(on node1 'vg-tool vgs --noheadings -o vg_name' | xargs)" vg
