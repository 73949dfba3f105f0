# Sourced by run: the only switch is off for 40 s, while node1 has all guests.
# shellcheck shell=sh disable=SC2016,SC2154 # commands for the hosts; variables of run and the libraries

have_all_written() {
    on node1 'cd /run/guests; grep -H . *' | tr : ' ' | awk -v back="$(cat "$tmp/switched")" -v all="$guests" '
        $2 > back && !seen[$1]++ { count++; if ($2 > last) last = $2 }
        END { print (last - back) / 1000; exit count < all }' >"$tmp/unsealed"
}

# The seconds of one cluster-stat on node1.
time_of_a_look() { on node1 'read a _ </proc/uptime; cluster-stat >/dev/null; read b _ </proc/uptime; echo $a $b' | awk '{ print $2 - $1 }'; }

# switch_reboots: $tmp/seal gets the seconds of the seal, and $tmp/unsealed those from the switch's return until the last guest
# has written again. No host may be reset.
switch_reboots() {
    on node1 'cd /etc/cluster; mv seal seal.real; cat >seal; chmod +x seal' <<'END'
#!/bin/sh
read -r began _ </proc/uptime
/etc/cluster/seal.real "$@" || exit
read -r ended _ </proc/uptime
echo "$1 $began $ended" >>/run/seals
END
    time_of_a_look >"$tmp/look.open"
    switch down
    # The length of the outage. Each guest begins a write in it.
    sleep 40 &
    sleep 25
    time_of_a_look >"$tmp/look.waiting"
    wait $!
    mark switched
    switch up
    wait_for 120 have_all_written
    on node1 'mv /etc/cluster/seal.real /etc/cluster/seal; cat /run/seals; rm /run/seals' | tee "$tmp/seals"
    awk '$1 == "seal" { print $3 - $2; exit }' "$tmp/seals" >"$tmp/seal"
    equal 'the hosts that are on' "$("$LAB" status | grep -cw on)" 3
    wait_for 600 is_in_sync
}
