# What the domu programs read: vg-tool's reports, the cluster's keys, and domain files.

# These take all answers as one array.
def rows($field): [.[] | .report[0][]?[] | select(has($field))];
def key($name): first(.[] | select(.key == $name) | .value | fromjson) // null;

# Each volume once, with the size of its device. For a snapshot the report has only its room for changes.
def volumes:
    rows("lv_size") | unique_by(.lv_full_name) | . as $all
    | map(if .lv_attr | test("^[sS]") then "\(.lv_full_name | split("/")[0])/\(.origin)" as $origin
          | .lv_size = first($all[] | select(.lv_full_name == $origin)).lv_size else . end);

# The host that has this disk, as vg-keeper finds it. $targets has lines of an AoE disk and its target's Ethernet address.
# Without a report of the host's xen-keeper, the address stands for the host.
def host_of($disk; $targets):
    ($disk | sub("p[0-9]+$"; "")) as $whole
    | (first($targets | split("\n")[] | split(" ") | select(.[0] == $whole)[1]) // null) as $mac
    | if $mac then first(.[] | select(.key // "" | startswith("xen/host/")) | select(.value | fromjson | .macs | index([$mac])).key) // $mac
      else "here" end;

# A domain file in pieces, each with the key that it is assigned to. Joined, they are the file again.
def pieces:
    [foreach scan("#[^\n]*|\"(?:[^\"\\\\\n]|\\\\.)*\"|'(?:[^'\\\\\n]|\\\\.)*'|\\w+[ \t]*\\+?=|\\w+|[^#\"'\\w]+|[\"']") as $text ({};
        {key, text: $text, is_string: ($text | test("^[\"'].")), replaces: false}
        + (($text | capture("^(?<key>\\w+)[ \t]*(?<plus>\\+?)=$") | {key, replaces: (.plus == "")}) // {}))];

# The disks of a domain file.
def disks: reduce (pieces[] | select(.key == "disk")) as $piece ([];
    if $piece.replaces then [] elif $piece.is_string then . + [$piece.text[1:-1]] else . end);

# Changes the strings of a domain file. The filter gets a piece without its quotes, and returns the new text.
def change_strings(change):
    pieces | map(if .is_string then .text[:1] + (.text |= .[1:-1] | change) + .text[:1] else .text end) | join("");

# What may stand before the path in a parameter of a disk.
def prefixes: "^\\s*(target=|([a-z0-9]+:)*)";

# Whether this parameter of a disk is a name of the volume VG/LV.
def names($volume):
    .[match(prefixes).length:] as $path
    | [$volume, "/dev/\($volume)", "/dev/mapper/\($volume | split("-") | join("--") | split("/") | join("-"))"] | index([$path]) != null;

# Whether the domain writes to this disk, and no other domain does.
def is_own: any(split(",")[]; test("^\\s*((access=)?(r|ro|w!)|(devtype=|\\w+:)?cdrom)\\s*$")) | not;
