# The filters with which domu-restore reads a backup's table of contents, see domu-backup(8).

def is_count: type == "number" and . == floor and . >= 0 and . < 1e15;

def is_sound:
    (.name | test("\\A[\\w.+-]+\\z")) and (.time | is_count) and (.file | type == "string") and (.volumes | length > 0)
    and all(.volumes[]; (.bytes | is_count and . > 0) and (.host | is_count) and (.copies | length > 0)
        and all(.copies[]; test("\\A[\\w.+-]+/[\\w.+][\\w.+-]*\\z")));

# The new name of the volume VG/LV, without a group.
def renamed($old; $new): split("/")[1] | if startswith($old) then $new + .[$old | length:] else "\($new)_\(.)" end;

# Prints shell assignments for `summary' and `volumes', which has a word BYTES:PLACE:COPY:COPY... for each volume. If
# $name is empty, the volumes keep their old names.
def variables($name):
    if is_sound then . else error("not sound") end | .name as $old
    | [.volumes[] | [.bytes, if .raid1 then "raid1" else .host end, (.copies[] | if $name == "" then . else renamed($old; $name) end)]
       | map(tostring) | join(":")] as $volumes
    | @sh "volumes=\($volumes | join(" ")) summary=\("\($old) of \(.time | todate), \([.volumes[].bytes] | add / 1048576 | ceil) MiB")";

# Each volume of the backup, and after it its new name in the group $vg.
def renames($name; $vg): .name as $old | [.volumes[].copies[] | ., "\($vg)/\(renamed($old; $name))"] | join(" ");
