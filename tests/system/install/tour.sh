#!/usr/bin/env bash
# Runs the getting-started tutorial and the README's commands outside the checkout, on their ports,
# with a real log file. Fails if a page has a `$ ` command that this script did not run.
#
#   tests/system/install/tour.sh BINARY [LOG FILE]      the default is /var/log/dpkg.log
set -euo pipefail
binary=$(realpath -e "${1:?usage: tour.sh BINARY [LOG FILE]}")
log=$(realpath -e "${2:-/var/log/dpkg.log}")
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
root=$PWD
drop_test_variables
enter_scratch
[[ -s $log ]] || fail "$log is empty; name another log file"
cp "$log" app.log
mkdir bin
ln -s "$binary" bin/purlin
PATH=$PWD/bin:$PATH

documented() {
    grep -qxF -- "\$ $1" "$root/$page" || fail "$page does not say \`$1\`"
    printf '$ %s\n' "$1" >>"$scratch/ran-${page##*/}"
}

# Runs a command line of the page, as it stands there, but on the copy of the chosen log file.
run() {
    documented "$1"
    bash -o pipefail -c "${1//\/var\/log\/dpkg.log/app.log}"
}

# prints PATTERN LINE runs a command line of the page, whose output must match the regular expression.
prints() {
    local output
    output=$(run "$2")
    [[ $output =~ $1 ]] || fail "\`$2\` printed: $output"
}

# node_line NUMBER SUBCOMMAND ARGUMENT... prints a node's command as the pages write it. A restart appends to the log.
node_line() {
    local redirect='2>'
    [[ $2 != start ]] || redirect='2>>'
    echo "purlin node ${*:2} ${redirect}node$1.log &"
}

serve() {
    documented "$(node_line "$@")"
    start_node "node-$1" purlin node "${@:2}"
}

# As `serve`, for a command in the page's prose.
serve_inline() {
    local line
    line=$(node_line "$@")
    grep -qF "\`$line\`" "$root/$page" || fail "$page does not say \`$line\`"
    start_node "node-$1" purlin node "${@:2}"
}

# stop PID DIRECTORY [SIGNAL] runs the page's kill command, and waits for the node.
stop() {
    run "kill ${3:+$3 }\$(cut -d' ' -f2 $2/lock)"
    wait "$1" 2>/dev/null || [[ -n ${3:-} ]] || fail "the node in $2 did not stop cleanly"
}

finish_page() {
    local missed
    missed=$(grep '^\$ ' "$root/$page" | grep -vxFf "$scratch/ran-${page##*/}" || true)
    [[ -z $missed ]] || fail "commands of $page that were not run:"$'\n'"$missed"
}

# Whether the output matches a regular expression.
health_says() {
    local output
    output=$(run 'purlin cluster health') || true
    echo "$output"
    [[ $output =~ $1 ]]
}

has_rebalanced() {
    purlin topic describe visits -o json | grep '"leader": 3'
}

three_vote() {
    (($(page=$tutorial run 'purlin node list' | grep -c voter) == 3))
}

is_compacted() {
    local count
    count=$(run 'purlin consume stock -e -q | wc -l') && ((count >= 100 && count < 300000))
}

log_is_intact='purlin consume logs --from-beginning --exit-at-end | cmp - app.log'

tutorial=docs/using/GETTING_STARTED.md
page=$tutorial
serve 1 init --data-dir ./data
run 'purlin topic create logs'
run 'purlin produce logs < app.log'
run "$log_is_intact"
prints '"topic":"logs"' 'purlin consume logs --offset -1 -n 1 -o jsonl'
prints '^logs/0@[0-9]+' "purlin consume logs --offset -1 -n 1 -f '%t/%p@%o  %s\\n'"
stop $! data -9
serve 1 start --data-dir ./data
run "$log_is_intact"
prints 'batch base_offset 0 ' 'purlin log dump data/logs/logs-0/00000000000000000000.log'

run 'purlin topic create visits -p 6'
run "seq 1200 | sed 's/.*/&,visit &/' | purlin produce visits -K , -q"
prints '^1200$' 'purlin consume visits --group report --exit-at-end -q | wc -l'
run "seq 30 | sed 's/.*/&,late &/' | purlin produce visits -K , -q"
prints 'report .* 30' 'purlin group list'
prints '^30$' 'purlin consume visits --group report --exit-at-end -q | wc -l'
run 'purlin group describe report --members'
run 'purlin group seek report --to earliest --topic visits:0,1'

run 'purlin topic create stock -c cleanup.policy=compact -c segment.bytes=1048576 -c min.cleanable.dirty.ratio=0.1'
run "seq 300000 | awk '{print \"item-\" \$1%100 \",\" \$1}' | purlin produce stock -K ,"
eventually is_compacted
prints '^item-0 300000$' "purlin consume stock -e -q -K ' ' | tail -1"
run 'purlin bench --rate 1000 --linger 0 --warm-up 1 --time 3'
stop $! data

# Whether the topics from before the joins have grown, and their new replicas are in sync.
has_three_replicas() {
    local topics
    topics=$(purlin topic list -o jsonl)
    ! grep -Ev '"replication_factor":3,.*"under_replicated":0,' <<<"$topics"
}

# The README's tour, with the first node as the latest background job, and the log file in the topic `logs`.
# The arguments are a command to run after the joins.
three_nodes() {
    local first=$! second third
    serve 2 join --seed 127.0.0.1:9192 --data-dir ./data2 --kafka 127.0.0.1:9093 --rpc 127.0.0.1:9193 --admin 127.0.0.1:9645
    second=$!
    serve 3 join --seed 127.0.0.1:9192 --data-dir ./data3 --kafka 127.0.0.1:9094 --rpc 127.0.0.1:9194 --admin 127.0.0.1:9646
    third=$!
    "$@"
    run 'purlin topic create events -p 12 -r 3'
    run 'purlin produce events < /var/log/dpkg.log'
    eventually three_vote
    eventually health_says '^healthy: 3 nodes'
    eventually has_three_replicas

    stop "$third" data3 -9
    prints '^intact$' 'purlin consume events -b 127.0.0.1:9093 --exit-at-end -q | sort | cmp - <(sort /var/log/dpkg.log) && echo intact'
    eventually health_says '^degraded: 3 nodes.*node 3 is down'
    serve_inline 3 start --data-dir ./data3
    third=$!
    eventually purlin cluster health

    # With three replicas, the log outlives the node that it was written to.
    kill -9 "$first"
    wait "$first" 2>/dev/null || true
    PURLIN_BOOTSTRAP=127.0.0.1:9093 eventually health_says '^degraded: 3 nodes.*node 1 is down'
    PURLIN_BOOTSTRAP=127.0.0.1:9093 bash -o pipefail -c "$log_is_intact"
    kill -9 "$second" "$third"
    wait "$second" "$third" 2>/dev/null || true
    rm -r data data2 data3
}

# After the tutorial, and slowly enough that the rebalance has ended.
serve_inline 1 start --data-dir ./data
page=README.md
three_nodes eventually has_rebalanced
page=$tutorial finish_page

# On a new node, without a pause.
serve 1 init --data-dir ./data
# The first screen's commands need only the default port. `.ci/step first-node` runs them against `dev`.
documented "export PATH=\"\$PWD/target/debug:\$PATH\""
run 'echo hello | purlin produce demo --create -q'
prints '^hello$' 'purlin consume demo --exit-at-end -q'
purlin topic create logs
purlin produce logs <app.log
three_nodes true
finish_page
echo "the tour passed with $(wc -l <app.log) lines of $log"
