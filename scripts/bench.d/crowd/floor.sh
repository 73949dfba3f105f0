# Runs on a host: only the kernel's part of a failover of COUNT / 2 volumes, and of the return of COUNT legs, on a loop device.
# Prints the seconds of each.
# shellcheck shell=sh
export DM_DISABLE_UDEV=1
modprobe loop
truncate -s $(($1 * 24))M /run/floor
disk=$(losetup -f)
losetup "$disk" /run/floor
now() { cut -d ' ' -f 1 /proc/uptime; }

# leg VOLUME NUMBER: the four devices, for dmsetup create --concise.
leg() {
    start=$((($1 - 1) * 49152 + $2 * 24576))
    for part in "meta 8192 $start" "image 16384 $((start + 8192))"; do
        name=floor$1-${part%% *}$2 place=${part#* }
        printf '%s;' "$name-path,,,,0 ${place% *} linear $disk ${place#* }" \
            "$name,,,,0 ${place% *} multipath 3 queue_if_no_path queue_mode bio 0 1 1 round-robin 0 1 1 /dev/mapper/$name-path 1"
    done
}
raid() { echo "0 16384 raid raid1 3 0 region_size 4096 2 /dev/mapper/floor$1-meta0 /dev/mapper/floor$1-image0 $2"; }
second() { echo "/dev/mapper/floor$1-meta1 /dev/mapper/floor$1-image1"; }
# creates DEVICES: a table can name only a device whose node exists.
creates() {
    for kind in linear multipath; do dmsetup create --concise "$(echo "$1" | tr ';' '\n' | grep " $kind " | paste -sd ';')"; done
}
all=$(seq "$1")
creates "$(for n in $all; do leg "$n" 0 && leg "$n" 1; done)"
dmsetup create --concise "$(for n in $all; do echo "floor$n-real,,,,$(raid "$n" "$(second "$n")")"; done | paste -sd ';')"
removes() { dmsetup ls | awk -v name="^floor[0-9]+$1\$" '$1 ~ name { print $1 }' | xargs -r dmsetup remove --retry; }
until [ "$(dmsetup status | grep -c '^floor.* AA .* idle')" = "$1" ]; do sleep 1; done
for kind in -real '-(meta|image).' '-.*-path'; do removes "$kind"; done

starts() {
    creates "$(for n; do leg "$n" 0; done)"
    dmsetup create --concise "$(for n; do echo "floor$n-real,,,,$(raid "$n" '- -')"; done | paste -sd ';')"
    dmsetup create --concise "$(for n; do echo "floor$n,,,,0 16384 linear /dev/mapper/floor$n-real 0"; done | paste -sd ';')"
}
began=$(now)
# shellcheck disable=SC2046 # numbers
starts $(seq 2 2 "$1")
started=$(now)
# shellcheck disable=SC2046 # numbers
starts $(seq 1 2 "$1")
returned=$(now)
creates "$(for n in $all; do leg "$n" 1; done)"
for n in $all; do
    dmsetup suspend --noflush --nolockfs "floor$n-real"
    dmsetup load "floor$n-real" --table "$(raid "$n" "$(second "$n")")"
    dmsetup resume "floor$n-real"
done
awk "BEGIN { print $started - $began, $(now) - $returned }"
for kind in '' -real '-(meta|image).' '-.*-path'; do removes "$kind"; done
losetup -d "$disk"
rm /run/floor
