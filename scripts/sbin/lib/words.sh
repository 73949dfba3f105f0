# Sourced by the shell scripts: option parsing and messages.
# shellcheck shell=sh
export LC_ALL=C
# The PATH of cron lacks these.
case :$PATH: in *:/usr/sbin:*) ;; *) export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin" ;; esac
program=${0##*/}

say() { printf '%s: %s\n' "$program" "$*" >&2; }
# die MESSAGE: exits with status 2, for an error. refuse MESSAGE: exits with status 1, for a refused request.
die() { say "$@" && exit 2; }
refuse() {
    say "$@"
    failure=1
    exit 1
}
# If a command fails, exit with $failure instead of that command's status, which may mean something else.
failure=2
trap '[ $? = 0 ] || exit "$failure"' EXIT

# quote WORD...: sets $quoted to the words, quoted so that `eval' reads them back unchanged.
quote() {
    quoted=
    for rest in "$@"; do
        quoted="$quoted '"
        while [ "${rest#*\'}" != "$rest" ]; do
            quoted="$quoted${rest%%\'*}'\\''" rest=${rest#*\'}
        done
        quoted="$quoted$rest'"
    done
}

letters() { echo "$1" | fold -w 1 | sort; }
# no_such_option WORD: exits with an error. Suggests options with the same first two letters, or with the same letters
# in another order.
no_such_option() {
    near=
    for known in $with_value $without help; do
        case $known in "${option%"${option#??}"}"*) ;; *) [ "$(letters "$known")" = "$(letters "$option")" ] || continue ;; esac
        near="${near:+$near or }--$known"
    done
    case $option in ??*) [ -z "$near" ] || die "$1: no such option: did you mean $near?" ;; esac
    die "$1: no such option: see $program --help"
}

# read_options WITH-VALUE WITHOUT ARGUMENT...: parses the arguments. WITH-VALUE and WITHOUT list the long options that
# take a value and those that take none. Each option sets a variable: --no-enroll sets $no_enroll. The other arguments
# are left in $operands, for `eval set'. --help prints the comment at the top of the script. The option $repeatable also
# collects all its values in $repeated, in the same form.
read_options() {
    with_value=" $1 " without=" $2 " operands='' repeated='' given=' '
    shift 2
    [ "$*" != help ] || set -- --help
    while [ $# -gt 0 ]; do
        option=${1%%=*}
        option=${option#--}
        case $1 in
            --version)
                version=$(aoe-vblade --version) && echo "$program ${version#* }"
                exit
                ;;
            -h | --help)
                sed -n '2,/^set/s/^# \{0,1\}//p' "$0"
                exit
                ;;
            --)
                shift
                quote "$@"
                operands=$operands$quoted
                return
                ;;
            - | [!-]* | '')
                quote "$1"
                operands=$operands$quoted
                shift
                continue
                ;;
        esac
        case $option in *[!a-z0-9-]* | '') option='?' ;; esac
        case $with_value in
            *" $option "*) case $1 in --*=*) value=${1#*=} ;; *) value=${2-} && shift $(($# > 1)) ;; esac ;;
            *) case $1:$without in "--$option:"*" $option "*) value=1 ;; *) no_such_option "$1" ;; esac ;;
        esac
        [ -n "$value" ] || die "--$option needs a value"
        if [ "$option" = "${repeatable-}" ]; then
            quote "$value"
            repeated=$repeated$quoted
        else
            case $given in *" $option "*) say "--$option is given twice, and only the last one counts" ;; esac
        fi
        given="$given$option "
        until [ "$option" = "${option#*-}" ]; do option=${option%%-*}_${option#*-}; done
        eval "$option=\$value"
        shift
    done
}

# megabytes OPTION SIZE: prints the size in MiB. As for lvcreate, a number without a unit is MiB.
megabytes() {
    number=${2%[mMgGtT]}
    case $number in
        '' | 0* | *[!0-9]* | ????????*) die "$1 $2: not a size, such as 512M, 4G or 1T" ;;
    esac
    case $2 in
        *[gG]) echo $((number << 10)) ;;
        *[tT]) echo $((number << 20)) ;;
        *) echo "$number" ;;
    esac
}

# text FILE: prints the file as UTF-8 with Unix line ends, even if it was saved as UTF-16 or Latin-1, or with CRLF.
text() {
    case $(od -An -N4 -tx1 "$1") in
        ' ff fe'* | ' fe ff'*) iconv -f utf-16 -t utf-8 "$1" ;;
        ' '??' 00 '??' 00') iconv -f utf-16le -t utf-8 "$1" ;;
        ' 00 '??' 00 '??) iconv -f utf-16be -t utf-8 "$1" ;;
        *)
            if ! grep -q '[^[:print:][:space:]]' "$1" || iconv -f utf-8 -t utf-8 "$1" >/dev/null 2>&1; then
                cat "$1"
            else
                iconv -f latin1 -t utf-8 "$1"
            fi
            ;;
    esac | sed "1s/^$(printf '\357\273\277')//; s/\r\$//" | tr '\r' '\n'
}

# exports FILE: prints the shelf, slot and interfaces of each export in aoe-vblade's table. Each line of the table ends
# with these three fields and a file name.
exports() { text "$1" | sed 's/"[^"]*"/word/g; s/\(^\|[[:space:]]\)#.*//' | awk 'NF >= 4 { print $(NF - 3), $(NF - 2), $(NF - 1) }'; }

# quietly COMMAND...: runs the command, and shows its output only if it fails.
quietly() { said=$("$@" 2>&1) || die "$1: $said"; }

# needs PROGRAM PACKAGE
needs() { command -v "$1" >/dev/null || die "$1 is missing: apt-get install $2"; }
needs_root() { [ "$(id -u)" = 0 ] || die 'only root can do that'; }
