# Decides what goes into the backup of a domain. The input is the survey of domains.sh. $given, $found and $note are the
# texts of the file that the person names, of the one in /etc/xen, and of the one that the domain was started with here.
# The output sets these variables of the shell, or else only `refusal':
#
#   state      xl's state if the domain runs here
#   sources    the volumes to read, as VG/LV:BYTES
#   copies     what the cluster's record says of those that are copies of a mirror
#   inactive   the volumes to activate; open: those that are in use
#   left_out   the other disks
#   leftovers  snapshots of an earlier backup
#   contents   the table of contents, see domu-backup(8)
include "domains";

def refuse: {refusal: .} | error;

# The domain's volumes, by their first segment.
def volumes_of($volumes):
    [disks[] | select(is_own) | . as $disk
     | first($volumes[] | select(.lv_full_name as $volume | any($disk | split(",")[]; names($volume))))
       // ("its disk \($disk) is no volume, and cannot be backed up" | refuse)];

# A running domain may have more disks than its file, and fewer than its record of copies.
def with_disks($more; $volumes):
    reduce ($more[] | select(is_own)) as $disk (.;
        ("disk += [ \($disk | tojson) ]\n") as $line
        | if ($line | volumes_of($volumes)) - volumes_of($volumes) == [] then . else rtrimstr("\n") + "\n" + $line end);

# Stand-ins for the old copies whose volumes were removed, so that a restore makes the whole mirror.
def removed_halves($record):
    map(.lv_full_name) as $names
    | [$record[] | select((.current | not) and (.volume | IN($names[]) | not))
       | {lv_full_name: .volume, lv_uuid: .id, lv_attr: "-wi-----p-", segtype: "linear", devices: "", lv_tags: ""}];

def is_readable: .lv_attr[8:9] != "p" or .segtype == "raid1";

# The copies of a mirror, or one volume. The one to read comes first: a current one, on this host if possible.
def source_first:
    sort_by([(.copy.current == false or (is_readable | not)), .host != "here"])
    | if .[0] | .copy.current != false and is_readable then .
      else "no current copy of \(map(.lv_full_name) | join(" and ")) can be read here: see xen-domctl copies" | refuse end;

def plan($name; $targets; $given; $found; $note):
    . as $all
    | (first(.[] | select(.name == $name)) // {}) as $domain
    | if ($domain.host // "") != "" and $domain.running == null then "is on \($domain.host): make the backup there" | refuse
      elif $domain.offered_to or ($domain.running and $domain.state == null) then "moves or reboots: try again" | refuse
      else . end
    | (key("xen/copies/" + $name).copies // []) as $record
    | (volumes | . + removed_halves($record)) as $volumes
    | (first($given, key("xen/domain/" + $name).file, $found, $note | select(. != null and . != ""))
       // ("no such domain: name its file with --file" | refuse)
       | if $domain.running then with_disks(($note | disks) + ($record | map(.disk)); $volumes) else . end) as $file
    | ($file | volumes_of($volumes) | unique_by(.lv_full_name) | map(
        (.devices | sub("\\(.*"; "")) as $disk | (.lv_uuid | split("-") | join("")) as $id
        | .lv_full_name as $volume | .host = ($all | host_of($disk; $targets))
        # A new volume with the name of a removed copy stands for that copy until its resync.
        | .copy = (first(($record[] | select(.id | endswith($id))), ($record[] | select(.volume == $volume and (.current | not)))) // null))) as $own
    | ($own | group_by(.copy.array // .lv_full_name) | map(source_first)) as $parts
    | ($own | map(.host) | unique) as $hosts
    | if $parts == [] then "has no volume of its own" | refuse else . end
    | (first($parts[][0] | select($domain.running and (.lv_attr[0:1] | ascii_downcase) == "s")
             | "its disk \(.lv_full_name) is a snapshot, and cannot have one: shut the domain down first" | refuse) // .)
    | {
        state: ($domain.state // ""),
        sources: [$parts[][0] | "\(.lv_full_name):\(.lv_size)"],
        copies: [$parts[][0].copy // empty | {id, current, since}] | tojson,
        inactive: [if $domain.running then $parts[][0] else $own[] end | select(.lv_attr[4:5] != "a" and is_readable).lv_full_name],
        open: [$own[] | select(.lv_attr[5:6] == "o").lv_full_name],
        left_out: [$file | disks[] | select(is_own | not)],
        leftovers: [$volumes[] | select(.lv_tags | split(",") | index(["domu-backup." + $name])).lv_full_name],
        contents: {
            name: $name, time: (now | floor), file: $file,
            volumes: [$parts[] | {copies: map(.lv_full_name), bytes: (.[0].lv_size | tonumber), raid1: (.[0].segtype == "raid1"),
                                  host: (.[0].host as $host | $hosts | index([$host]))}],
        } | tojson,
      };

def variables($name; $targets; $given; $found; $note):
    try plan($name; $targets; $given; $found; $note) catch (if type == "object" then . else error end)
    | to_entries[] | "\(.key)=\(.value | if type == "array" then join(" ") else . end | @sh)";
