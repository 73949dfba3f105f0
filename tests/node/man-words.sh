#!/bin/sh
# The manual is found by the words that admins search for, and has a section for each failure that the lab tries.
# Its prose has one pair of words for the states of a copy, and the trade's words for hardware.
. "$(dirname -- "$0")/../lib/base.sh"
cd "$top"
# apropos searches the line after a page's name.
for word in 'high availability' failover degraded resync 'split brain' quorum fencing VM 'virtual machine'; do
    grep -q "^\.Nd .*$word" man/*.[1-8] || fail "apropos does not find $word"
done
for word in Failover Crash-loop N+1 anti-affinity 'Split brain' 'Live migration'; do
    grep -q "^\.Ss .*$word" man/*.[1-8] || fail "no heading has $word"
done
equal 'failures in fivenines-trouble(7)' "$(sed -n 's/^\.\\" failure: //p' man/fivenines-trouble.7 | sort)" \
    "$(for file in tests/failures/*.sh; do basename "$file" .sh; done | sort)"

# output_words PAGE...: the prose that calls a copy "current" or "old", as a pipe gets it, and not "in sync" or "stale".
# Displays and the arguments of macros quote the programs.
output_words() {
    awk '/^\.Bd .*-(literal|unfilled)/, /^\.Ed/ { next }
        /^\./ && !/^\.(Nd|Sh|Ss|It [A-Z][a-z]* [a-z])/ { next }
        { text = " " tolower($0) " " }
        text ~ /[^a-z](current|old) (\((in sync|stale)\)|(mirror )?(copy|copies|legs?|half|halves)[^a-z])/ ||
            text ~ /[^a-z](as|(copy|leg|half) is|(copies|legs|halves) are) (current|old)[^a-z]/ { print FILENAME ": " $0 }' "$@"
}
cat >"$tmp/new.8" <<'END'
Only one is current (in sync).
It starts from an old copy.
.Ql old copy
The leg is recorded as old.
.Bd -literal
  old copy  for  resync
.Ed
A stale copy has the old key.
END
equal 'in a new page' "$(output_words "$tmp/new.8" | cut -d ' ' -f 2-)" 'Only one is current (in sync).
It starts from an old copy.
The leg is recorded as old.'
equal 'prose that should say "in sync" or "stale"' "$(output_words man/*.[1-8])" ''

# homely_words PAGE...: the prose and the arguments that avoid NIC, CPU, MAC address or directory.
homely_words() {
    awk '/^\.Bd .*-(literal|unfilled)/, /^\.Ed/ { next }
        /^\./ && !/^\.(Nd|S[hsx]|[DQ]q|It [A-Za-z][a-z]* [a-z]|It [a-z])|[. ]Ar / { next }
        { text = " " tolower($0) " "; gsub(/(pci|graphics) card| (cm|li|ql|pa) [^ ]*/, "", text) }
        text ~ /[^a-z_-]((card|processor|folder)s?[^a-z_-]|ethernet address)/ { print FILENAME ": " $0 }' "$@"
}
cat >"$tmp/new.8" <<'END'
Cards have names.
A PCI card discards it.
.Li card
.It Fl -network Ar card
.Ss Different processors
Its Ethernet addresses.
In that folder.
END
equal 'in a new page' "$(homely_words "$tmp/new.8" | cut -d ' ' -f 2-)" "$(sed 2,3d "$tmp/new.8")"
equal 'prose that should say NIC, CPU, MAC address or directory' "$(homely_words man/*.[1-8])" ''
