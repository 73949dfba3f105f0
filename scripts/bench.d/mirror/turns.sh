# Sourced after pair.sh: fio on the devices of $devices in turns.
# shellcheck shell=sh disable=SC2016,SC2154 # commands for the hosts; variables of run and the libraries

# turns HOST RAMP SECONDS OPTION...: prints a line for each turn: the device, the round, and the requests a second.
turns() {
    host=$1 ramp=$2 seconds=$3
    shift 3
    {
        printf '%s\n' '[global]' thread ioengine=libaio direct=1 size=63g norandommap time_based disk_util=0 \
            allow_file_create=0 "ramp_time=$ramp" "runtime=$seconds" "$@"
        # A later gtod_reduce=0 would not take all of it back.
        case $* in *gtod_reduce*) ;; *) echo gtod_reduce=1 ;; esac
        order=$devices
        for round in $(seq "$rounds"); do
            for device in $order; do
                printf '%s\n' "[$device $round]" "filename=/dev/$device" "randseed=$(shuf -i 1-999999999 -n 1)" stonewall
                # DRBD needs no more to fill its activity log.
                [ "$device" != drbd0 ] || [ "$ramp" = 0 ] || echo ramp_time=4
            done
            order="${order#* } ${order%% *}"
        done
    } | run_jobs "$host"
}
# run_jobs HOST <JOBS
run_jobs() {
    on "$1" 'cat >/run/jobs && fio --output-format=json --output=/run/turns /run/jobs >&2 && sed -n "/^{/,\$p" /run/turns' >"$tmp/json"
    are_whole "$1" || fail 'a mirror is degraded'
    jq -r '.jobs[] | "\(.jobname) \(.read.iops + .write.iops)"' "$tmp/json"
}

median() { sort -g | awk '{ value[NR] = $1 } END { print (value[int((NR + 1) / 2)] + value[int(NR / 2) + 1]) / 2 }'; }
of() { awk -v device="$1" '$1 == device { print $3 }' "$tmp/turns"; }

# rates CASE LIMIT GOAL DEVICE: the ratio is the median of the rounds' ratios, since a busy machine disturbs a round's turns alike.
rates() {
    of drbd0 >"$tmp/peer"
    ratio=$(of "$4" | paste - "$tmp/peer" | awk '{ print $1 / $2 }' | median)
    printf '%s\t%.0f/s\t%.0f/s\t%.2f\t%s\t%s\n' "$1" "$(of "$4" | median)" "$(median <"$tmp/peer")" "$ratio" "$2" "$3"
}

# measure CASE LIMITS GOAL HOST RAMP SECONDS OPTION...: the limits are raid1's and md's, with a comma between them.
measure() {
    name=$1 limits=$2 goal=$3 devices='drbd0 vg/m md0'
    shift 3
    turns "$@" >"$tmp/turns"
    rates "raid1 volume, $name" "${limits%,*}" "$goal" vg/m
    rates "guest's md, $name" "${limits#*,}" "$goal" md0
}
