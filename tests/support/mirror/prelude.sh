# shellcheck shell=bash disable=SC2154
# For scripts about a mirror from cluster $A to cluster $B. The mirror and its topics begin with $T.
set -Eo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
trap 'status=$?; jobs -p | xargs -r kill -9 || true; ((status == 0)) || b mirror describe "$T" --partitions >&2; exit $status' EXIT

# Kafka lists a new topic only a moment later.
a() { purlin "$@" -b "$A" && if [[ "$1 $2" == 'topic create' ]]; then soon a topic describe "$3"; fi; }
b() { purlin "$@" -b "$B"; }
m() { b mirror "$1" "$T" "${@:2}"; }
mirror() { m create --from "$A" --topic "$T*" "$@"; }

# soon COMMAND... repeats it until it succeeds. On a busy machine, a mirror's rounds are 30 s apart.
soon() {
    local began=$SECONDS
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < began + 90)) || { "$@"; return; }
        if ((SECONDS < began + 2)); then sleep 0.3; elif ((SECONDS < began + 8)); then sleep 0.6; else sleep 1; fi
    done
}

# says PATTERN COMMAND... ignores the exit code, and `fails` expects 1.
says() {
    said=$("${@:2}" 2>&1) && code=0 || code=$?
    grep -Eq -- "$1" <<<"$said" || { echo "${*:2} lacks '$1': $said" >&2; false; }
}
fails() { says "$@" && is 1 echo "$code"; }

# is TEXT COMMAND... compares the output, with spaces for line ends.
is() {
    local got
    got=$("${@:2}" | xargs) || return
    [[ $got == "$1" ]] || { echo "${*:2} gave '$got', not '$1'" >&2; false; }
}

# The first argument of these is `a` or `b`.
put() { printf '%s\n' "${@:2}" | "$1" produce "$T" -q -K: -Z; }
values() { "$1" consume "$T" --from-beginning -eq "${@:2}"; }
records() { values "$@" -f '%p %o %T %k %S %s %h\n' | sort; }
state() { values "$1" -f '%k %s\n' | awk '{ last[$1] = $2 } END { for (key in last) if (last[key] != "") print key "=" last[key] }' | sort; }
position() { "$1" group describe "$2" -o json | grep -Eo '"(committed|start_offset|start)": *[0-9]+' | grep -Eo '[0-9]+'; }

# Compares by `verify`, and by what consumers read.
same() {
    m verify
    for level in read_committed read_uncommitted; do
        records a --isolation-level $level >a.out
        records b --isolation-level $level >b.out
        cmp a.out b.out
    done
}

# open_transaction CLUSTER ID VALUE leaves a transaction without its producer.
open_transaction() {
    local address=${1^^}
    mkfifo "$2.in"
    purlin produce "$T" -q --transactional-id "$T$2" --transaction-timeout 300 -b "${!address}" <>"$2.in" &
    echo "$3" >"$2.in"
    soon says "$3" values "$1" --read-uncommitted
    kill -9 $!
    wait $! || true
}
abort() { "$1" produce "$T" -q --transactional-id "$T$2" </dev/null; }
commit() { printf '%s\n' "${@:2}" | "$1" produce "$T" -q --transactional-id "$T"; }

# register CLUSTER SUBJECT [FIELD]
register() { echo "{\"type\":\"record\",\"name\":\"$2\",\"fields\":[{\"name\":\"${3:-$2}\",\"type\":\"int\"}]}" | "$1" schema register "$2" -; }
add_user() { echo long-password | "$1" user create "${@:2}" --password-file -; }
