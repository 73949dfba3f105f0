#!/bin/sh
# The scripts of leftovers.d never call a host clean that they could not look at.
. "$(dirname -- "$0")/../lib/base.sh"
scripts=${SCRIPTS:-$top/scripts/dist}/leftovers.d
mkdir "$tmp/bin"
for program in xl vg-tool; do
    printf '#!/bin/sh\ncat "%s"\n' "$tmp/$program.says" >"$tmp/bin/$program"
    chmod +x "$tmp/bin/$program"
done
export PATH="$tmp/bin:$PATH" XL="$tmp/bin/xl" sysfs_dir="$tmp/sys"
for script in domains volumes; do fails 2 "$scripts/$script"; done

echo "xl's table has at least the host itself"
echo 'Name ID Mem VCPUs State Time(s)' >"$tmp/xl.says"
fails 2 "$scripts/domains"
echo 'Domain-0 0 512 1 r----- 9.5' >>"$tmp/xl.says"
fails 0 "$scripts/domains"
echo 'web 3 64 1 -b---- 1.0' >>"$tmp/xl.says"
fails 1 "$scripts/domains"
equal 'what is left' "$(cat "$tmp/out")" 'the domain web'

echo 'a volume stays active when its AoE disk is taken away'
group=abcdef-0123-4567-89ab-cdef-0123-456789
dm="$tmp/sys/block/etherd!e0.1/holders/dm-3/dm"
mkdir -p "$dm"
echo vg-web >"$dm/name"
echo "LVM-$(echo "$group$group" | tr -d -)" >"$dm/uuid"
: >"$tmp/vg-tool.says"
fails 1 "$scripts/volumes"
equal 'what is left' "$(cat "$tmp/out")" 'the active volume vg-web, whose group cannot be read'
echo "  wz--nc -wi-a----- vg web $group" >"$tmp/vg-tool.says"
fails 1 "$scripts/volumes"
equal 'what is left' "$(cat "$tmp/out")" 'the active volume vg/web'
echo "  wz--n- -wi-a----- vg web $group" >"$tmp/vg-tool.says"
fails 0 "$scripts/volumes"

echo "nor does the package's guard"
sed 's/@SCRIPT@/prerm/; s|/run/xen-domctl|'"$tmp/run"'|' "${scripts%/*}/maintainer-script" >"$tmp/prerm"
for statuses in 1:0 0:1 127:1; do
    printf '#!/bin/sh\nexit %s\n' "${statuses%:*}" >"$tmp/bin/pidof"
    chmod +x "$tmp/bin/pidof"
    fails "${statuses#*:}" sh "$tmp/prerm" remove
done

echo 'a downgrade waits for as long as cluster-join keeps its filters'
mkdir "$tmp/cluster" "$tmp/waiting"
sed 's/@SCRIPT@/prerm/; s/@PART@/cluster/; s|/run/cluster|'"$tmp/cluster"'|g' "${scripts%/*}/maintainer-script" >"$tmp/prerm"
echo 2 >"$tmp/cluster/cluster-join.filters"
printf '#!/bin/sh\nexit 0\n' >"$tmp/waiting/pidof"
printf '#!/bin/sh\nexit 1\n' | tee "$tmp/waiting/tc" >"$tmp/waiting/dpkg"
cat >"$tmp/waiting/sleep" <<END
#!/bin/sh
echo >>"$tmp/seconds"
[ "\$(wc -l <"$tmp/seconds")" -lt 35 ] || rm "$tmp/cluster/cluster-join.filters"
END
chmod +x "$tmp"/waiting/*
fails 0 env PATH="$tmp/waiting:$PATH" sh "$tmp/prerm" upgrade 0.6.0
equal 'the seconds of the wait' "$(wc -l <"$tmp/seconds")" 35
grep -q 'waiting until cluster-join' "$tmp/err" || fail 'it does not say for what it waits'
