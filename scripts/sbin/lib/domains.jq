# Reads vg-tool's reports for the domu programs. The input is an array of all answers.

def rows($field): [.[] | .report[0][]?[] | select(has($field))];

# All volumes, each with the size of its device. A snapshot gets its origin's size, because the report has only the size
# of its copy-on-write space.
def volumes:
    rows("lv_size") | . as $all
    | map(if .lv_attr | test("^[sS]") then "\(.lv_full_name | split("/")[0])/\(.origin)" as $origin
          | .lv_size = first($all[] | select(.lv_full_name == $origin)).lv_size else . end);
