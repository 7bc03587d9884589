# shellcheck shell=bash
# Runs the commands of a manual page, section by section. Needs tests/support/scripts/lib.sh.
#
# An `sh` block must succeed. In a `console` block, each `$ ` command must print the lines below it, on stdout
# and stderr together. A line of `…` stands for any number of lines.

# Commands that change nothing, and so may be repeated until the cluster has caught up with the page.
observes='^purlin (cluster health|mirror verify|[a-z]+ (list|describe))|^purlin consume .*--from-beginning|^curl '

# Masks what differs between two runs: ids, measurements, the release, which node is the controller or a
# group's coordinator, and the type of an empty group.
normalise() {
    sed -E -e 's/ +/ /g; s/ $//' \
        -e 's/ [A-Za-z0-9_-]{22}([ :)]|$)/ ID\1/g' \
        -e 's/\b[0-9][0-9.]* (ms|s|min|records\/s|[kMG]?B)\b/AMOUNT/g' \
        -e 's/ [0-9]+\.[0-9]+$/ SECONDS/' \
        -e 's/ (yes|no) voter [0-9.]+ / voter /' \
        -e 's/ (classic|consumer) Empty [0-9]+ / Empty /'
}

# matches EXPECTED OUTPUT
matches() {
    local pattern
    pattern=$(normalise <<<"$1" | sed 's/[][\\*?(]/\\&/g')$'\n'
    # shellcheck disable=SC2053
    [[ $(normalise <<<"$2")$'\n' == ${pattern//…$'\n'/*} ]]
}

# check COMMAND EXPECTED. The command must exit with 1 if the page shows a failure, and otherwise with 0.
check() {
    local deadline=$((SECONDS + 60)) output status wanted=0
    ! grep -qE '^(error|degraded|impaired):' <<<"$2" || wanted=1
    while true; do
        status=0
        output=$(timeout 120 bash -eo pipefail -c "$1" 2>&1 </dev/null) || status=$?
        if ((status == wanted)) && matches "$2" "$output"; then return; fi
        if [[ ! $1 =~ $observes ]] || ((SECONDS > deadline)); then
            fail "$page shows"$'\n'"\$ $1"$'\n'"$2"$'\n'"but the command exited with $status, and printed"$'\n'"$output"
        fi
        sleep 0.5
    done
}

run_console() {
    local rest=${1#'$ '}'$ ' step
    rest=${rest//\\$'\n'/}
    while [[ -n $rest ]]; do
        step=${rest%%$'\n$ '*}$'\n'
        rest=${rest#*$'\n$ '}
        check "${step%%$'\n'*}" "${step#*$'\n'}"
    done
}

# open_page FILE [HEADING] starts at the top of the page, or below that heading.
open_page() {
    local line
    page=$1
    exec 3<"$page"
    (($# > 1)) || return 0
    while IFS= read -r line <&3; do
        [[ $line != "## $2" ]] || return 0
    done
    fail "$page has no heading \"$2\""
}

# follow [HEADING] runs the page up to that heading, or to its end. The next call continues there, so no
# block is left out.
follow() {
    local line kind='' block=''
    while IFS= read -r line <&3; do
        if [[ -n $kind && $line != '```' ]]; then
            block+=$line$'\n'
        elif [[ -n $kind ]]; then
            case $kind in
            '```sh') check "$block" … ;;
            '```console') run_console "$block" ;;
            *) fail "$page has a block that cannot be run: $kind" ;;
            esac
            kind='' block=''
        elif [[ $line == *'```'* ]]; then
            kind=$line
        elif [[ $line == '#'* ]]; then
            echo "${SECONDS}s $line"
            [[ ${line#* } != "${1:-}" ]] || return 0
        fi
    done
    [[ -z $kind ]] || fail "$page has a block that is indented or not closed"
    (($# == 0)) || fail "$page has no further heading \"$1\""
}
