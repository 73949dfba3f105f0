#!/bin/sh
# clone against dd, for a volume whose first half has data.
. "$(dirname -- "$0")/lib.sh"
new_group 4M
vg-tool lvcreate -q -y -n o -L 512M v
dd if=/dev/urandom of=noise bs=1M count=4 iflag=fullblock status=none
for _ in $(seq 64); do cat noise; done | dd of=/dev/v/o bs=4M iflag=fullblock oflag=direct status=none
vg-tool lvcreate -q -T -L 600M v/p

# timed COMMAND...: prints the hundredths of a second that it takes.
timed() {
    read -r began _ </proc/uptime
    "$@" >/dev/null
    awk -v began="$began" '{ printf "%d", ($1 - began) * 100 }' /proc/uptime
}
vg-tool lvcreate -q -y -n plain -L 512M v
theirs=$(timed dd if=/dev/v/o of=/dev/v/plain bs=4M iflag=direct oflag=direct conv=fsync status=none)
thick=$(timed vg-tool clone v/o v/thick)
thin=$(timed vg-tool clone --thinpool p v/o v/thin)
echo "512 MiB: dd ${theirs}0 ms, clone ${thick}0 ms, thin clone ${thin}0 ms"
cmp /dev/v/o /dev/v/thick
[ "$thick" -le $((2 * theirs)) ] || fail 'clone takes more than twice as long as dd'
vg-tool vgremove -q -y v
