#!/bin/sh
# A new enrolment gets two copies if another host has room for them, unless its volumes are shared or the guest's halves.
. "$(dirname -- "$0")/../lib/base.sh"
. "$top/tests/lib/xen-hosts.sh"
mkdir -p "$tmp/vg"
m0=vg/${domain}_mirror0 m1=vg/${domain}_mirror1
truncate -s 1M "$tmp/vg/data-spare" "$tmp/vg/data-template"
data "$m0" 1.2-0
data "$m1" 1.2-1

# All volumes have 1 MiB, on the disk of host a. The disk of host b has $FREE bytes free.
cat >"$tmp/vg-tool" <<END
#!/bin/sh
case "\$*" in
    pvs*json*) rows='["$(address a)", "9999999"], ["$(address b)", env.FREE] | {pv_name: "/dev/\(.[0])", pv_host: .[0], pv_free: .[1],
        pv_uuid: .[0], pv_attr: "a--", pv_size: "9999999", vg_name: "vg", vg_attr: "wz--nc", vg_uuid: "vg-id"}' ;;
    lvs*json*) rows='"spare", "template", "${m0#vg/}", "${m1#vg/}" | {vg_name: "vg", lv_name: ., lv_full_name: "vg/\(.)",
        lv_attr: "-wi-------", lv_size: "1048576", devices: "/dev/$(address a)(0)"}' ;;
    *) exec '$top/tests/lib/mocks/vg-tool' "\$@" ;;
esac
jq -n "{report: [{rows: [\$rows]}]}"
END
chmod +x "$tmp/vg-tool"
ask a "$(jq -nc --arg host "$(address b)" '{id: 1, op: "put", key: "lvm/groups/vgid",
    value: {name: "vg", committed: 1, begun: 1, hosts: {($host): {size: 9999999, free: 0}}} | tojson}')" | grep -q '"ok"'

# copies FREE [OPTION...]: enrolls web, and prints the number of copies that it is to have.
copies() {
    free=$1
    shift
    at a env VG_TOOL="$tmp/vg-tool" FREE="$free" xen-domctl enroll --best-effort "$tmp/web.cfg" "$@" >&2
    at a cluster-stat keys xen/domain/web --json | jq '.value | fromjson | .copies'
}
# gets COPIES FREE DISK...
gets() {
    wanted=$1 free=$2
    shift 2
    guest web '' "$@"
    equal "the copies of $* with $free bytes free" "$(copies "$free")" "$wanted"
    at a xen-domctl unenroll web
}
plain=phy:/dev/vg/spare,xvda,w
gets 2 2000000 $plain
gets null 1000000 $plain
gets null 2000000 $plain phy:/dev/vg/template,xvdb,w
gets null 9999999 $plain 'phy:/dev/vg/template,xvdb,w!'
gets null 9999999 "phy:/dev/$m0,xvdb,w" "phy:/dev/$m1,xvdc,w"
gets 2 2000000 $plain "phy:/dev/$m0,xvdb,w" "phy:/dev/$m1,xvdc,w"

echo 'the option decides, and an enrolled guest stays as it is'
guest web '' $plain
equal 'with the option' "$(copies 9999999 --copies 1)" 1
equal 'enrolled again' "$(copies 9999999)" 1
equal 'as a release without this default has left it' "$(copies 9999999 --reset copies)" null
guest web 'vcpus = 2' $plain
equal 'enrolled again from a changed file' "$(copies 9999999)" null
