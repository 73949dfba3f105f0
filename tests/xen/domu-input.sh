#!/bin/sh
# The domu programs refuse wrong arguments before they do anything, and take no damaged backup for a whole one.
. "$(dirname -- "$0")/../lib/base.sh"
requires jq flock setsid
. "$top/tests/lib/domu.sh"
# Nothing here may get as far as a cluster.
export CLUSTER_SOCKET="$tmp/none" TMPDIR="$tmp/work"
mkdir "$TMPDIR"
# refused STATUS TEXT COMMAND...
refused() {
    wanted_status=$1 text=$2
    shift 2
    fails "$wanted_status" "$@"
    grep -qF -- "$text" "$tmp/err" || fail "$*: $(cat "$tmp/err")"
}

refused 2 usage: domu-new
refused 2 '--sise: no such option' domu-new web --sise 1G
refused 2 '--raid1=y: no such option' domu-new web --raid1=y
refused 2 '--lib= lib : no such option' domu-new web '--lib= lib '
refused 2 '--raid1 no-enroll: no such option' domu-new web '--raid1 no-enroll'
refused 2 '--size needs a value' domu-new web --size
refused 2 '--size 1.5G: not a size' domu-new web --size=1.5G
refused 2 "\`it's \$(x)' is not a valid domain name" domu-new "it's \$(x)"
refused 2 "\`-web' is not a valid domain name" domu-new -- -web
refused 2 'not an IPv4 address' domu-new web --ip 192.0.2.256
refused 2 '1 to 32 bits' domu-new web --ip 192.0.2.1/33
refused 2 'take plain text' domu-new web --extra 'a" ; disk = "b'
refused 2 'leave out --fs' domu-new web --from vg/virgin --suite sid
refused 2 "$tmp/vmlinuz: no such kernel" domu-new web --kernel "$tmp/vmlinuz"
refused 2 '--guest-mirror does not go with --raid1' domu-new web --guest-mirror --raid1
refused 2 '--image does not go with --run' domu-new web --image a --run true
refused 2 '--iso does not go with --ssh-key' domu-new web --iso a --ssh-key b
refused 2 '--cloud-init needs --image' domu-new web --cloud-init a
refused 2 'not a list of public keys' domu-new web --ssh-key "$0"
refused 2 'not the image of a CD' domu-new web --iso "$0"
refused 2 'not the name of a domain' domu-backup ../web -
refused 2 "$tmp/none: no such file" domu-restore --check "$tmp/none"
refused 2 "$tmp: is a directory" domu-restore --check "$tmp"

echo 'a backup of the first version, cut at every length and with each part changed'
golden=$top/tests/golden/domu/backup-1
equal 'the answer' "$(domu-restore --check - <"$golden")" 'standard input: is whole: a of 1970-01-01T00:00:00Z, 1 MiB'
for length in $(seq 0 $(($(wc -c <"$golden") - 1))); do
    head -c "$length" "$golden" >"$tmp/damaged"
    refused 1 'is not' domu-restore --check "$tmp/damaged"
done
# shellcheck disable=SC2016 # for sed
for change in 's/backup 1  /backup 1 9/' 's/"time":0/"time":1/' s/data/dada/ '$s/.$/x/'; do
    sed "$change" "$golden" >"$tmp/damaged"
    refused 1 'is not whole' domu-restore --check "$tmp/damaged"
done
sed 's/backup 1/backup 2/' "$golden" | refused 2 'a later version' domu-restore --check -
gzip <"$golden" | refused 1 'if it is compressed' domu-restore --check -

echo 'a table of contents with the right checksum is not trusted either'
for change in 's,g/a,g/a b,' 's,g/a,g/--all,' 's/"bytes":4/"bytes":-4/' 's/"a"/"\\u001b"/' 's/\[{.*}\]/[]/' 's/.*//' 's/}$//'; do
    sed -n "2{$change;p}" "$golden" >"$tmp/contents"
    # shellcheck disable=SC2046,SC2183 # two numbers
    { printf 'domu-backup 1 %10d %10d\n' $(cksum <"$tmp/contents" | awk '{ print $2, $1 }') && cat "$tmp/contents" && tail -n 1 "$golden"; } |
        refused 1 'its table of contents' domu-restore --check -
done
equal 'what is left' "$(ls "$TMPDIR")" ''
