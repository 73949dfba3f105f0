# Sourced by base.sh: the commands of the README and the manual, for tests that type them as they are printed.
# shellcheck shell=sh disable=SC2154,SC2030,SC2031 # top is base.sh's; --on holds for one example

# lacks_example MESSAGE: fails the test, also from a pipe or a $(...). Otherwise it would type nothing, and pass.
lacks_example() {
    kill -TERM $$
    fail "$1"
}

# readme_block WORD: the lines of the README's block of commands that has this word.
readme_block() {
    awk -v word="$1" '/^    / { text = text substr($0, 5) "\n"; next } index(text, word) { printf "%s", text; exit } { text = "" }' \
        "$top/README.md" | grep . || lacks_example "the README has no commands with: $1"
}

# For all examples of a test: the host on which they are typed, a sed script that fits them to the test's names and sizes, and
# commands that are typed first.
example_host='' example_edits='' example_first=''

# example [--on HOST | --print] PAGE NAME [SED-SCRIPT]: types that example of a man page, up to the first line that fails.
# Without a host it is typed on this machine. Lines for a guest begin with "guest# ", and go to the function `guest'.
# examples.awk says how examples get their names.
example() (
    is_printed=false
    case $1 in
        --on) example_host=$2 && shift 2 ;;
        --print) is_printed=true && shift ;;
    esac
    commands=$(awk -f "$top/tests/lib/examples.awk" "$top/man/$1" |
        awk -F '\t' -v name="$2" '$2 == name { print ($3 == "guest" ? "guest# " : "") $4 }' | sed -e "${3-}" -e "$example_edits")
    [ -n "$commands" ] || lacks_example "$1 has no example $2"
    if $is_printed; then
        printf '%s\n' "$commands"
    elif printf '%s\n' "$commands" | grep -q '^guest# '; then
        printf '%s\n' "$commands" | while read -r line; do
            case $line in 'guest# '*) guest "${line#* }" ;; *) types_example "$line" ;; esac </dev/null || exit
        done
    else
        types_example "$commands"
    fi
)

# The shell's -e overlooks a failure before &&.
types_example() {
    script="set -e; ${example_first:-:}; set -x
$(printf '%s\n' "$1" | sed '/ && /s/$/ || exit/')"
    if [ -n "$example_host" ]; then on "$example_host" "cd /root; $script"; else sh -c "$script"; fi
}
