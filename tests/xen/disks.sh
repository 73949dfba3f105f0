#!/bin/sh
# A disk on a volume is recognised in every notation of xl and by every name of the volume. The volume belongs to one
# domain of the cluster, unless all its domains agree to share it.
# Slow.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"

# told NAME HOST: the disks in the configuration that xl got.
told() { sed -n 's/^disk = \[ \(.*\), \]$/\1/p' "$tmp/$2/run/$1.cfg"; }

echo 'every notation is activated'
ln -s /dev/vg/spare "$tmp/link"
while IFS='|' read -r disk volume given; do
    guest notation '' "$disk"
    at a xen-domctl create "$tmp/notation.cfg"
    equal "$disk" "$(volumes a)" "$volume"
    equal "$disk" "$(told notation a)" "\"${given:-$disk}\""
    at a xen-domctl destroy notation
    equal "$disk, ended" "$(volumes a)" ""
done <<END
tap:aio:/dev/vg/spare,xvda,w|spare EX
phy: /dev/vg/spare,xvda,w|spare EX
phy:/dev/xen/guest,xvda,w|guest EX
phy:xen/guest,xvda,w|guest EX|phy:/dev/xen/guest,xvda,w
vdev=xvda,access=rw,target=/dev/vg/spare|spare EX
/dev/mapper/vg-spare,,xvda|spare EX
/dev//vg/./spare,raw,xvda|spare EX|/dev/vg/spare,raw,xvda
phy:$tmp/link,xvda,w|spare EX|phy:/dev/vg/spare,xvda,w
phy:/dev/disk/by-id/dm-name-vg-spare,xvda,w|spare EX|phy:/dev/vg/spare,xvda,w
phy:/dev/vg/template,xvda,r|template CR
phy:/dev/vg/template,xvda,w!|template CR|phy:/dev/vg/template,xvda,w
END
guest notation '' 'phy:/dev/vg/spare,XVDA=w'
fails 2 at a xen-domctl create "$tmp/notation.cfg"
says "notation.cfg:5:10: .XVDA=' is not a parameter of a disk"

echo 'a volume that a domain writes to is given to no other, on no host'
guest web '' 'phy:/dev/vg/spare,xvda,w'
guest www '' 'phy:/dev/xen/guest,xvda,w' 'tap:aio:/dev/mapper/vg-spare,xvdb,w'
guest reader '' '/dev/vg/spare,raw,xvda,r'
at a xen-domctl create "$tmp/web.cfg"
refused() {
    for host in a b; do
        for other in www reader; do
            fails 1 at $host xen-domctl create "$tmp/$other.cfg"
            says "$other: its volume vg/spare belongs to web, which is on $1 since 2"
        done
    done
    equal "volumes" "$(volumes a) $(volumes b)" "$2"
    equal "locks" "$(at a xen-domctl list --cluster | awk 'NR > 1 { print $1 }')" web
}
refused 10.77.0.1 'spare EX '

echo 'nor while its domain moves, nor after that'
start_receive b
: >"$tmp/a/xl/hold-stream"
start migrate.out at a xen-domctl migrate web 10.77.0.2
moving=$pid
wait_for 30 test -e "$tmp/a/xl/at-stream"
refused 10.77.0.1 'spare CR spare CR'
rm "$tmp/a/xl/hold-stream"
wait "$moving" || fail "$(cat "$tmp/migrate.out" "$tmp"/receive-b-*.log)"
moved() { [ "$(volumes a) $(volumes b)" = ' spare EX' ]; }
wait_for 30 moved
refused 10.77.0.2 ' spare EX'

echo 'a volume that lvm.conf leaves to other hosts is reported before xl needs it'
: >"$tmp/vg/left-out-a"
guest guest '' 'phy:/dev/xen/guest,xvda,w'
fails 2 at a xen-domctl create "$tmp/guest.cfg"
says 'xen/guest: not active on this host after lvchange: see activation/volume_list'
start_receive a
fails 2 at b xen-domctl migrate web 10.77.0.1
says 'web: not moved: .*vg/spare: not active on this host after lvchange'
rm "$tmp/vg/left-out-a"
moved
refused 10.77.0.2 ' spare EX'

echo 'a domain that was started before domains had entries is known by the note of its host'
ask b '{"id":1,"op":"delete","key":"xen-domctl/web"}' | grep -q revision || fail 'no such key'
fails 1 at b xen-domctl create "$tmp/www.cfg"
says 'www: its volume vg/spare belongs to web'
fails 2 at a xen-domctl create "$tmp/www.cfg"
says 'vg/spare: active on b EX'
at b xen-domctl destroy web
at a xen-domctl create "$tmp/www.cfg"
at a xen-domctl destroy www
equal "volumes" "$(volumes a)$(volumes b)" ''

echo 'domains that only read a volume, or say that they share it, have it together'
for mode in r w!; do
    for name in one two three; do
        guest $name '' "phy:/dev/vg/template,xvda,$mode"
    done
    at a xen-domctl create "$tmp/one.cfg"
    at a xen-domctl create "$tmp/two.cfg"
    at b xen-domctl create "$tmp/three.cfg"
    guest www '' 'phy:/dev/vg/template,xvda,w'
    fails 1 at b xen-domctl create "$tmp/www.cfg"
    says 'its volume vg/template belongs to'
    at a xen-domctl destroy one
    equal "the other one's" "$(volumes a) $(volumes b)" 'template CR template CR'
    at a xen-domctl destroy two
    equal "nobody's" "$(volumes a) $(volumes b)" ' template CR'
    at b xen-domctl destroy three
done
equal "volumes" "$(volumes a)$(volumes b)" ''
