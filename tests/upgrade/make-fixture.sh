#!/usr/bin/env bash
# Writes tests/upgrade/RELEASE.tar.gz with the newest release's binary: the data directories of three nodes, a backup,
# a tier, pipelines, and under expected/ what that binary read. A checked-in fixture is never regenerated; a new
# release adds its own, with ports of its own.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
packages kcat=kcat
python_with_venv
released_binary "${releases[-1]}"
binary=$released archive=$PWD/tests/upgrade/${releases[-1]}.tar.gz worker=$PWD/tests/upgrade/worker.py
drop_test_variables
enter_scratch
python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check confluent-kafka==2.16.2

# The addresses are stored in the metadata; fixture.rs uses the same.
base=$((10890 + 10 * ${#releases[@]}))
bootstrap=127.0.0.1:$((base + 3))
pids=()
serve() {
    local port=$((base + 3 * $1))
    # Nothing may expire, however old the fixture gets.
    start_node "$1" "$binary" node "${@:2}" --data-dir "node-$1" \
        --kafka "127.0.0.1:$port" --rpc "127.0.0.1:$((port + 1))" --admin "127.0.0.1:$((port + 2))" \
        --set log.retention.ms=-1 --set offsets.retention.minutes=2147483647 \
        --set offsets.topic.num.partitions=3 --set log.cleaner.backoff.ms=200 \
        --set transaction.state.log.num.partitions=3 --set log.flush.offset.checkpoint.interval.ms=3600000 \
        --set "purlin.remote.url=file://$PWD/bucket" --set purlin.remote.upload.interval.ms=500 \
        --set log.retention.check.interval.ms=500 --set share.coordinator.state.topic.num.partitions=3 \
        --schema-registry 127.0.0.1:0 \
        --set authorizer.class.name=standard --set super.users=User:ANONYMOUS --set broker.session.timeout.ms=6000
    pids[$1]=$!
}
purlin() { "$binary" "$@" -b "$bootstrap"; }
orders() { seq "$1" "$2" | sed 's/.*/&,order &/' | purlin produce orders -q -K , "${@:3}"; }
three_vote() { (($(purlin node list | grep -c voter) == 3)); }
is_compacted() { (($(purlin consume stock -e -q | wc -l) < 200)); }

has_record() { purlin consume ledger -e -q --isolation-level read_uncommitted | grep -qx "$1"; }

# begin ID leaves a transaction open in both partitions of the ledger. $! is its producer.
begin() {
    mkfifo "$1"
    # Open for writing too, so that the input never ends.
    "$binary" produce ledger -q -K , --transactional-id "$1" -b "$bootstrap" <>"$1" &
    seq 10 | sed "s/.*/&,$1 &/" >"$1"
    for number in $(seq 10); do eventually has_record "$1 $number"; done
}
commit() { seq "$1" "$2" | sed 's/.*/&,committed &/' | purlin produce ledger -q -K , --transactional-id committed; }

# pipeline NAME SOURCE SINK
pipeline() {
    printf 'name = "%s"\nsource = { %s }\nsink = { %s }\n' "$@" >"$1.toml"
    purlin connect run "$1.toml" --instance fixture --exit-at-end
}

events() { seq "$1" "$2" | sed 's/.*/&,event &/' | purlin produce events -q -K , "${@:3}"; }
is_only_remote() { ! grep -qr 'event 1' node-?/logs/events-0; }
is_uploaded() { purlin topic describe events -o json | grep "\"remote_end_offset\": $1"; }
has_dead_letters() { (($(purlin consume dlq.jobs --from-beginning -e -q | wc -l) == 2)); }

# register SUBJECT FORMAT SCHEMA
register() { purlin schema register "$1" - --type "$2" <<<"$3"; }
# encode SUBJECT RECORD
encode() { purlin produce "${1%-value}" -q --schema "$1" <<<"$2"; }

mkdir bucket
serve 1 init
serve 2 join --seed "127.0.0.1:$((base + 4))"
serve 3 join --seed "127.0.0.1:$((base + 4))"
eventually three_vote

purlin topic create orders -p 3 -r 3 -c min.insync.replicas=2
purlin topic create stock -r 3 -c cleanup.policy=compact -c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01
purlin topic create ledger -p 2 -r 3
purlin topic create recent -r 3
echo 'password of alice' | purlin user create alice --password-file -
purlin acl add --user alice --consumer --topic orders --group alice
purlin quota set --user alice producer_byte_rate=10M
# Enough entries for a metadata snapshot. The commands that follow are replayed from the log.
for round in $(seq 4100); do purlin topic alter orders -c "max.message.bytes=$((2000000 + round))" >/dev/null; done
echo 'password of bob' | purlin user create bob --password-file -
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

seq 50 | sed 's/^/line /' >app.log
pipeline collect 'type = "file", paths = ["app.log"]' 'type = "topic", topic = "lines"'
pipeline copy 'type = "topic", topic = "lines"' 'type = "topic", topic = "copied"'
pipeline archive 'type = "topic", topic = "copied"' 'type = "file", path = "archive.log"'

# The first 200 events are only in the bucket.
purlin topic create events -r 3 -c remote.storage.enable=true -c segment.ms=1000 -c local.retention.bytes=1
for first in 1 101 201; do
    events $first $((first + 99)) --compression none
    eventually is_uploaded $((first + 99))
    sleep 1.2
done
eventually is_only_remote

purlin topic create avro -r 3 -c confluent.value.schema.validation=true
purlin topic create protobuf json -r 3
register avro-value avro '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'
encode avro-value '{"id": 1}'
register avro-value avro '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"},
    {"name": "note", "type": "string", "default": ""}]}'
encode avro-value '{"id": 2, "note": "second version"}'
purlin schema compatibility avro-value --set full-transitive
register money.proto protobuf 'syntax = "proto3"; message Money { int32 cents = 1; }'
register protobuf-value protobuf 'syntax = "proto3"; import "money.proto"; message Refund { Money amount = 1; }'
encode protobuf-value '{"amount": {"cents": 3}}'
register json-value json '{"type": "object", "properties": {"page": {"type": "string"}}, "additionalProperties": false}'
encode json-value '{"page": "/"}'

# Of the first ten jobs, 3 and 7 are released, 5 and 9 rejected, and the others accepted. Ten more are untouched.
purlin topic create jobs -r 3
purlin topic create dlq.jobs -r 3 -c errors.deadletterqueue.group.enable=true
purlin group alter workers -c share.auto.offset.reset=earliest \
    -c errors.deadletterqueue.topic.name=dlq.jobs -c errors.deadletterqueue.copy.record.enable=true
seq -f 'job %g' 10 | purlin produce jobs -q
timeout 60 .venv/bin/python "$worker" "$bootstrap"
eventually has_dead_letters
seq -f 'job %g' 11 20 | purlin produce jobs -q

commit 1 10
begin aborted
kill -INT $!
wait $! || true
commit 11 20
mkdir expected
purlin cluster backup backup

# Node 3 stops uncleanly and misses the last records, which neither group has read.
kill -9 "${pids[3]}"
wait "${pids[3]}" 2>/dev/null || true
orders 501 600
# The second snapshot is an increment.
purlin cluster backup backup
purlin connect describe collect -o json >expected/collect.json
for noun in user acl; do purlin $noun list -o json >"expected/${noun}s.json"; done
purlin quota list -o json >expected/quotas.json
purlin consume orders --from-beginning -e -q -o jsonl >expected/orders.jsonl
purlin consume stock --from-beginning -e -q -o jsonl >expected/stock.jsonl
for topic in events dlq.jobs avro protobuf json; do
    purlin consume $topic --from-beginning -e -q --decode -o jsonl >"expected/$topic.jsonl"
done
purlin schema list -o json >expected/schemas.json
purlin group list -o json >expected/groups.json
purlin topic list -o json >expected/topics.json

# The last committed records lie behind an open transaction.
begin open
kill -9 $!
commit 21 30
seq 20 | sed 's/.*/&,recent &/' | purlin produce recent -q -K ,
purlin consume recent --from-beginning -e -q -o jsonl >expected/recent.jsonl
purlin txn list | grep '^open .*Ongoing'

# Power loss: segments lose their unsynced records, and only the write-ahead logs have those of `recent`.
kill -9 "${pids[@]:1:2}"
wait 2>/dev/null || true
truncate --size 0 node-[12]/logs/recent-0/*.log
for node in 1 2; do grep -qr 'recent 20' "node-$node/wal" || fail "node $node has no records in its write-ahead log"; done
! grep -rl 'PRIVATE KEY' . --devices=skip --exclude-dir=.venv || fail "the fixture would hold a private key"
tar --create --sort=name --owner=0 --group=0 --numeric-owner expected node-? backup bucket ./*.toml ./*.log .archive.log.* | gzip -9n >"$archive"
ls -l "$archive"
