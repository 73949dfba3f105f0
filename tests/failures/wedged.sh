# An endless loop takes the processor of domain 0, while the guest has its own. The host is fenced.
# shellcheck shell=sh disable=SC2154,SC2034 # see tests/lib/failures.sh
on "$here" 'echo -1 >/proc/sys/kernel/sched_rt_runtime_us'
start wedge "$LAB" exec -n "$here" chrt --fifo 99 sh -c 'while :; do :; done'
is_off_before_the_start
comes_back "$other"
boots "$here"
