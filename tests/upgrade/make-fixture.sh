#!/usr/bin/env bash
# Writes tests/upgrade/RELEASE.tar.gz with the released binary: the data directories of three nodes, and
# under expected/ what that binary read from them. A checked-in fixture is never regenerated; a new
# release adds its own.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
packages kcat=kcat
released_binary
binary=$PURLIN_TEST_RELEASED archive=$PWD/tests/upgrade/$released.tar.gz
drop_test_variables
enter_scratch

# The addresses are stored in the metadata; fixture.rs uses the same.
bootstrap=127.0.0.1:10903
pids=()
serve() {
    local port=$((10900 + 3 * $1))
    # Nothing may expire, however old the fixture gets.
    start_node "$1" "$binary" node "${@:2}" --data-dir "node-$1" \
        --kafka "127.0.0.1:$port" --rpc "127.0.0.1:$((port + 1))" --admin "127.0.0.1:$((port + 2))" \
        --set log.retention.ms=-1 --set offsets.retention.minutes=2147483647 \
        --set offsets.topic.num.partitions=3 --set log.cleaner.backoff.ms=200
    pids[$1]=$!
}
purlin() { "$binary" "$@" -b "$bootstrap"; }
orders() { seq "$1" "$2" | sed 's/.*/&,order &/' | purlin produce orders -q -K , "${@:3}"; }
three_vote() { (($(purlin node list | grep -c voter) == 3)); }
is_compacted() { (($(purlin consume stock -e -q | wc -l) < 200)); }

serve 1 init
serve 2 join --seed 127.0.0.1:10904
serve 3 join --seed 127.0.0.1:10904
eventually three_vote

purlin topic create orders -p 3 -r 3 -c min.insync.replicas=2
purlin topic create stock -r 3 -c cleanup.policy=compact -c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01
# Enough entries for a metadata snapshot. The commands that follow are replayed from the log.
for round in $(seq 4100); do purlin topic alter orders -c "max.message.bytes=$((2000000 + round))" >/dev/null; done
purlin topic create deleted -r 3
echo gone | purlin produce deleted -q
purlin topic delete deleted
purlin topic alter orders -c max.message.bytes=1234567

first=1
for codec in none gzip snappy lz4 zstd; do
    orders $first $((first + 99)) --compression $codec
    first=$((first + 100))
done
for round in 1 2 3 4; do
    seq 100 | awk -v round=$round '{ print "item-" $1 % (25 - round) "," round "." $1 }' | purlin produce stock -q -K ,
    sleep 1.2
done
eventually is_compacted
purlin consume orders --group modern -e -q >/dev/null
kcat -b "$bootstrap" -G classic -X auto.offset.reset=earliest -e -q orders >/dev/null

# Node 3 stops uncleanly and misses the last records, which neither group has read.
kill -9 "${pids[3]}"
wait "${pids[3]}" 2>/dev/null || true
orders 501 600

mkdir expected
purlin consume orders --from-beginning -e -q -o jsonl >expected/orders.jsonl
purlin consume stock --from-beginning -e -q -o jsonl >expected/stock.jsonl
purlin group list -o json >expected/groups.json
purlin topic list -o json >expected/topics.json
for node in 2 1; do
    kill -TERM "${pids[node]}"
    wait "${pids[node]}"
done
tar --create --sort=name --owner=0 --group=0 --numeric-owner expected node-? | gzip -9n >"$archive"
ls -l "$archive"
