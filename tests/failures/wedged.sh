# An endless loop takes the processor of domain 0, while the guest has its own. The host is fenced.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
on "$here" 'echo -1 >/proc/sys/kernel/sched_rt_runtime_us'
# Linux 6.12 reserves time for ordinary tasks in another way.
# shellcheck disable=SC2016 # for the host's shell
on "$here" 'fair=/sys/kernel/debug/sched/fair_server/cpu0/runtime; [ ! -e $fair ] || echo 0 >$fair'
start wedge "$LAB" exec -n "$here" chrt --fifo 99 sh -c 'while :; do :; done'
if has_switch; then
    is_off_before_the_start
else
    # Its filters close before its watchdog resets it. Until then its kernel answers.
    wait_for 30 stands "up: on $other"
    ! "$LAB" net ping -c 1 -W 2 "192.168.100.${here#node}" >/dev/null || fail 'the domain runs twice'
fi
comes_back "$other"
"$LAB" wait "$here" off --timeout 30
boots "$here"
