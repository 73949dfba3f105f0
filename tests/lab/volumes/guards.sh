#!/bin/sh
# Guards that need a device-mapper: test mode, old signatures, thin_check, and volumes that are not to be activated.
. "$(dirname -- "$0")/lib.sh"
new_group 4M
vg-tool lvcreate -q -y -n x -L 8M v
put x kept
for words in 'lvremove -y v/x' 'lvchange -an v/x' 'vgchange -an v' 'lvreduce -f -L 4M v/x' 'lvrename v x y' \
    'lvcreate -s -L 4M v/x'; do
    # shellcheck disable=SC2086 # a command line
    vg-tool $words -q -t 2>/dev/null
done
refused 'test mode' lvchange -t --gate v/x
equal 'after test mode' "$(devices) $(got x) $(blockdev --getsize64 /dev/v/x)" "v-x kept $((8 << 20))"

# What a removed snapshot or a rare program leaves is no reason for a question. A common file system is one.
vg-tool lvcreate -q -s -n s -L 4M v/x
vg-tool lvremove -q -y v/s
vg-tool lvcreate -q -n y -L 4M v </dev/null
printf 'bluestore block device' | dd of=/dev/v/y conv=fsync status=none
vg-tool lvremove -q -y v/y
vg-tool lvcreate -q -n y -L 4M v </dev/null
printf XFSB | dd of=/dev/v/y conv=fsync status=none
vg-tool lvremove -q -y v/y
refused 'xfs signature detected' lvcreate -n y -L 4M v
vg-tool lvcreate -q -n y -L 4M --config allocation/wipe_signatures_when_zeroing_new_lvs=0 v </dev/null
vg-tool lvremove -q -y v
vg-tool lvcreate -q -k y -L 4M v 2>/dev/null
vg-tool lvcreate -q -aay --setautoactivation n -L 4M v 2>/dev/null
equal 'volumes that are not to be activated' "$(devices)" 'No devices found'

# A new pool is not checked. The program gets the device of the metadata, on which the kernel has written its number.
cat >check <<'END'
#!/bin/sh
[ "$1 $(od -An -tu4 -j32 -N4 "$2" | xargs)" = '-q 27022010' ]
END
fails='global/thin_check_executable="/bin/false"'
vg-tool lvcreate -q -T -L 16M --config "$fails" v/p
vg-tool lvcreate -q -T -V 8M -n t v/p
put t thin
vg-tool vgchange -q -an v
refused 'Check of pool v/p failed' lvchange -ay --config "$fails" v/t
equal 'after a failed check' "$(devices)" 'No devices found'
vg-tool lvchange -ay --config 'global { thin_check_executable = "/bin/sh" thin_check_options = [ "/run/check", "-q" ] }' v/t
equal 'after a check' "$(got t)" thin

# The parts of an inactive pool can be read. The pool does not start on them, whichever program has activated them.
refused 'prohibited while logical volume v/p is active' lvchange -y -ay v/p_tmeta
refused 'in use' lvchange -an v/p_tmeta
vg-tool vgchange -q -an v
refused 'hidden LV' lvchange -ay v/p_tmeta
table() { dmsetup table v-p_tmeta && dmsetup info -c --noheadings -o uuid,attr v-p_tmeta && od -An -tu4 -j32 -N4 /dev/v/p_tmeta; }
lvm2 lvchange -q -y -ay v/p_tmeta
theirs=$(table)
refused 'lvchange -an v/p_tmeta' lvchange -ay v/t
vg-tool lvchange -an v/p_tmeta
for off in 'lvchange -an v/p_tmeta v/p_tdata' 'vgchange -q -an v'; do
    for part in tmeta tdata; do vg-tool lvchange -q -y -ay v/p_$part; done
    equal 'the metadata' "$(table)" "$theirs"
    refused 'prohibited while' lvchange -ay v/t
    refused 'prohibited while' lvcreate -T -V 8M -n u v/p
    # shellcheck disable=SC2086 # a command line
    vg-tool $off
    equal "after $off" "$(devices)$(ls /dev/v 2>/dev/null)" 'No devices found'
done
vg-tool vgchange -q -cy v
is_locked() { cluster-stat locks | grep -q v/p; }
vg-tool lvchange -q -y -ay v/p_tmeta
is_locked || fail 'another host could start the pool'
vg-tool lvchange -an v/p_tmeta
! is_locked || fail 'the pool stays locked'
vg-tool lvchange -ay v/t
equal 'afterwards' "$(got t)" thin
vg-tool vgchange -q -an v
vg-tool lvchange -q -y -ay v/p_tmeta
vg-tool vgremove -q -y v
equal 'after the removal' "$(devices)" 'No devices found'
