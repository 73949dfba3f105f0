#!/bin/sh
# With 16 or 64 processors a guest's pause is within 1.5 times that with one. This needs no emulated hosts, but an idle machine.
RATIO=1.5 exec "$(dirname -- "$0")/../xen/migrate-processors.sh"
