#!/bin/sh
# Programs and scripts read our files as editors save them. Each parser has its own cases beside its code.
. "$(dirname -- "$0")/../lib/base.sh"
requires_root
requires iconv jq ping vg-tool cluster-conf
mkdir "$tmp/bin"
for program in modprobe aoe-discover cluster-stat; do ln -s /bin/true "$tmp/bin/$program"; done
ln -s /bin/echo "$tmp/bin/aoe-interfaces"
: >"$tmp/key"
printf '# 0 0 eth9 /dev/b\303\274ro\n0\t1\teth1\t/dev/md3\n0 2 eth2 /dev/md4\n' >"$tmp/exports"
cat >"$tmp/cluster.conf" <<END
<cluster name="lab" config_version="1"><!-- $(printf 'B\303\274ro') --><cman
	keyfile="$tmp/key"/><clusternodes><clusternode name="127.0.0.1" nodeid="1"/></clusternodes></cluster>
END
cp "$top/tests/golden/lvm/15-two-pv-all.text" "$tmp/backup"

marked() { printf '\357\273\277' && cat; }
dos() { sed 's/$/\r/'; }
mac() { tr '\n' '\r'; }
unended() { head -c -1; }
latin1() { iconv -f utf-8 -t latin1; }
notepad() { dos | iconv -f utf-8 -t utf-16; }
big_endian() { iconv -f utf-8 -t utf-16be; }

for editor in marked dos mac unended latin1 notepad big_endian; do
    echo "$editor"
    for file in exports cluster.conf backup; do tr -d '\0' <"$tmp/$file" | "$editor" >"$tmp/$file.saved"; done
    equal 'the interfaces' "$(PATH=$tmp/bin:$PATH "$top/scripts/sbin/aoe-boot" --config "$tmp/exports.saved")" 'eth1 eth2'
    cluster-conf check --no-lookup "$tmp/cluster.conf.saved"
    PATH=$tmp/bin:$PATH CLUSTER_CONF=$tmp/cluster.conf.saved "$top/scripts/sbin/node-setup" --check >"$tmp/out" 2>&1 || :
    grep -q "^ok    the key $tmp/key" "$tmp/out" || fail "$(cat "$tmp/out")"
    [ "$editor" = mac ] || LVM_SYSTEM_DIR=$tmp vg-tool vgcfgrestore --list -f "$tmp/backup.saved" | grep 'VG name'
done
