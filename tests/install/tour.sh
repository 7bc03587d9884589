#!/usr/bin/env bash
# Runs the README's three-node tour outside the checkout, on the README's ports, with a real log file.
#
#   tests/install/tour.sh BINARY [LOG FILE]      the default is /var/log/dpkg.log
set -euo pipefail
binary=$(realpath -e "${1:?usage: tour.sh BINARY [LOG FILE]}")
log=$(realpath -e "${2:-/var/log/dpkg.log}")
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
readme=$PWD/README.md
drop_test_variables
enter_scratch
[[ -s $log ]] || fail "$log is empty; name another log file"
cp "$log" input.log

documented() {
    grep -qF -- "$*" "$readme" || fail "README.md does not say \`$*\`"
}

purlin() {
    documented purlin "$@"
    "$binary" "$@"
}

serve() {
    documented node "${@:2}"
    start_node "node-$1" "$binary" node "${@:2}"
}

health_says() {
    [[ $(purlin cluster health) == *"$1"* ]]
}

three_vote() {
    (($(purlin node list | grep -c voter) == 3))
}

log_is_intact() {
    purlin consume dpkg --from-beginning --exit-at-end | cmp - input.log
}

serve 1 init --data-dir ./data
purlin topic create dpkg
purlin produce dpkg <input.log
log_is_intact
kill -9 $!
wait $! 2>/dev/null || true
serve 1 start --data-dir ./data
first=$!
log_is_intact

serve 2 join --seed 127.0.0.1:9192 --data-dir ./data2 --kafka 127.0.0.1:9093 --rpc 127.0.0.1:9193 --admin 127.0.0.1:9645
serve 3 join --seed 127.0.0.1:9192 --data-dir ./data3 --kafka 127.0.0.1:9094 --rpc 127.0.0.1:9194 --admin 127.0.0.1:9646
third=$!
purlin topic create orders -p 12 -r 3
purlin produce orders -b 127.0.0.1:9092 <input.log
purlin consume orders -b 127.0.0.1:9094 --from-beginning --exit-at-end -q | sort | cmp - <(sort input.log)
eventually three_vote
eventually purlin cluster health

kill -9 "$third"
wait "$third" 2>/dev/null || true
eventually health_says "node 3 is down"
eventually health_says "writes with acks=all: 13 of 13"
serve 3 start --data-dir ./data3
eventually purlin cluster health

# With three replicas, the log outlives the node that it was written to.
purlin topic alter --all --replication-factor 3
kill -9 "$first"
wait "$first" 2>/dev/null || true
export PURLIN_BOOTSTRAP=127.0.0.1:9093
eventually health_says "writes with acks=all: 13 of 13"
log_is_intact
echo "the tour passed with $(wc -l <input.log) lines of $log"
