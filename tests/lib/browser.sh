# Sourced: Debian's Chromium, without a network.
# shellcheck shell=sh disable=SC2154 # variables of base.sh

# photographs FILE WIDTH [HEIGHT]: writes WIDTH.png beside the page, and fails if the page is wider. A window cannot be as narrow as a
# phone, so the page is in a frame.
photographs() {
    cat >"$tmp/frame.html" <<END
<body style="margin: 0; overflow: hidden"><iframe src="file://$1" style="border: 0; width: $2px; height: 3000px"
    onload="document.title = this.contentDocument.documentElement.scrollWidth + ' ' + this.contentDocument.body.offsetHeight"></iframe>
END
    size=$(browser --dump-dom | sed -n 's/.*<title>\([0-9 ]*\)<.*/\1/p')
    equal 'the width of the page' "${size% *}" "$2"
    browser --window-size="$2,${3:-${size#* }}" --screenshot="${1%/*}/$2.png"
}
browser() {
    timeout 120 unshare --net chromium --headless --no-sandbox --disable-gpu --hide-scrollbars --allow-file-access-from-files \
        --user-data-dir="$tmp/browser" "$@" "file://$tmp/frame.html" 2>"$tmp/browser.log"
}
