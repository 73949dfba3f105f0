#!/bin/sh
# The programs are separate: they share libraries, never each other, and only the protocol crate names the cluster's keys.
# In vg-tool, vg-keeper and xen-domctl no import leads upwards.
# shellcheck disable=SC2016 # a line to look for
. "$(dirname -- "$0")/../lib/base.sh"
cd "$top"

# uses CRATE: those of our crates that it depends on, directly or not.
uses() {
    sed -n '/^\[dependencies\]/,/^\[/s/^\(nines-\)\{0,1\}\([a-z0-9-]*\)[. ].*/\2/p' "crates/$1/Cargo.toml" |
        while read -r name; do
            [ ! -d "crates/$name" ] || { echo "$name" && uses "$name"; }
        done | sort -u
}
is_program() { [ -e "crates/$1/src/main.rs" ] || [ -d "crates/$1/src/bin" ]; }

uses xen-keeper | grep -qx proto || fail "the manifests are not understood"
for folder in crates/*/; do
    crate=$(basename "$folder")
    for used in $(uses "$crate"); do
        ! is_program "$used" || fail "$crate depends on the program $used"
        case $crate:$used in
            aoe-*:xen-plan | nvme-*:xen-plan | lvm2-*:xen-plan | vg-*:xen-plan | replica:xen-plan | md-format:xen-plan)
                fail "$crate is storage, and depends on xen-plan"
                ;;
        esac
    done
done

equal 'uses of a transport past the seam' \
    "$(grep -rlE 'aoe_driver|proto::aoe|transport::nvme|new\("aoe-' crates/vg-* crates/xen-* crates/replica crates/cluster-dlm)" ''

# has_layers CRATE FLOORS...: its folders are these layers, from the bottom up. A path that leaves its layer begins with crate.
has_layers() {
    crate=$1 layers=
    shift
    for layer; do
        layers=${layers:+$layers|}$layer
        equal "imports upwards from $layer in $crate" "$(find "crates/$crate/src/$layer"* -name '*.rs' -exec awk -v layers="$layers" '
            /^ *\/\// { next }
            { gsub("crate::(" layers ")(::|;)", "") }
            /crate::|super::super/ || /super::/ && FILENAME ~ /src\/[a-z]+\/mod.rs$/ { print FILENAME ":" FNR }' {} +)" ''
    done
    for file in "crates/$crate"/src/*; do
        basename "$file" .rs | grep -qxE "lib|main|$layers" || fail "$file is on no layer"
    done
}
has_layers vg-tool args disks cluster devices changes reports commands
has_layers vg-keeper log_once decide cluster watch act daemon
equal "clocks, files, threads and kernel calls in vg-keeper's decisions" \
    "$(grep -rnE '\b(fs|thread|process|nines_sys)(::|[;,}])|\b(Instant|SystemTime|Client)\b' crates/vg-keeper/src/decide)" ''

# xen-domctl's layers are named in its lib.rs. imports_of MODULES: the files of other modules that use them.
imports_of() {
    (cd crates/xen-domctl/src && grep -rlPz "(?m)^(?! *//).*crate::(\{[^}]*)?\b($1)\b" . | grep -vE "^./($1)[./]")
}
[ -n "$(imports_of context)" ] || fail "the imports of xen-domctl are not understood"
equal 'imports upwards in xen-domctl' "$(imports_of 'args|cmd|help')$(imports_of 'args|cmd|help|backup')" ''

# Tests may spell a key out, and comments may name it.
find crates -path '*/src/*' -name '*.rs' ! -name tests.rs ! -path crates/proto/src/records/keys.rs -exec awk '
    FNR == 1 { in_tests = 0 }
    /^mod tests \{/ { in_tests = 1 }
    !in_tests && !/^ *\/\// && /"(xen|xen-domctl|dlm|cluster\/hosts-down)\// { print FILENAME ":" FNR }' {} + >"$tmp/spelled"
# The seal reads one key as an admin's script would: every command that evaluates it would wait for the silent disks.
grep -rnE '(^|[^/[:alnum:]])(xen|xen-domctl|dlm|cluster/hosts-down)/' scripts/sbin scripts/dist |
    grep -vF -e /usr/lib/grub-xen/ -e 'reports=$(cluster-stat keys xen/reach/' >>"$tmp/spelled" || :
equal 'key names outside records/keys.rs' "$(cat "$tmp/spelled")" ''

sed -n 's/^pub const [A-Z_]*: &str = "\(.*\)";$/\1/p' crates/proto/src/records/keys.rs >"$tmp/keys"
while read -r key; do
    grep -q "^\.It Sy $key" man/fivenines-keys.5 || fail "fivenines-keys(5) does not list $key"
done <"$tmp/keys"
