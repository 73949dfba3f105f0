# Prints the commands in the displays of man pages, a line each: PAGE, NAME, PROMPT and COMMAND, separated by tabs.
# A comment `.\" run: NAME' in front of a display names it; others have the name "-". If a display has prompts, such
# as "guest# ", its other lines are output.

function flush(   i, prompt, text) {
    for (i = 1; i <= count; i++) {
        text = lines[i]
        prompt = match(text, /^[a-z0-9]*[#$] +/) ? substr(text, 1, RLENGTH) : ""
        if (has_prompt && prompt == "") continue
        text = substr(text, length(prompt) + 1)
        sub(/[#$] +$/, "", prompt)
        printf "%s\t%s\t%s\t%s\n", page, name == "" ? "-" : name, prompt == "" ? "-" : prompt, text
    }
    count = has_prompt = is_open = 0
    name = ""
}

function take(text) {
    gsub(/\\&/, "", text)
    gsub(/\\-/, "-", text)
    if (goes_on) {
        sub(/^ +/, "", text)
        lines[count] = lines[count] text
    } else {
        lines[++count] = text
        if (text ~ /^[a-z0-9]*[#$] /) has_prompt = 1
    }
    goes_on = sub(/\\e$/, "", lines[count])
}

FNR == 1 { page = FILENAME; sub(/.*\//, "", page) }
/^\.\\" run: / { name = $3; next }
/^\.Bd .*-literal/ { is_open = 1; next }
/^\.Ed/ { flush(); next }
is_open { take($0); next }
/^\.Dl / { take(substr($0, 5)); flush() }
