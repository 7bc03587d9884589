#!/usr/bin/env bash
# Writes tests/system/upgrade/RELEASE.tar.gz with the newest release's binary: the data directories of three nodes, a backup,
# a tier, pipelines, and under expected/ what that binary read. Nodes 4 and 5 are a secure cluster, node 7 mirrors
# node 6, and node 9 has what HTTP and tables store.
# A checked-in fixture is never regenerated; a new release adds its own, with ports of its own.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
toolchains javac mvn
packages curl=curl kcat=kcat
released_binary "${releases[-1]}"
binary=$released archive=$PWD/tests/system/upgrade/${releases[-1]}.tar.gz worker=$PWD/tests/system/upgrade/worker.py
streams=$PWD/tests/interop/clients/streams receiver=$PWD/tests/system/upgrade/receiver.py
python=$(tests/interop/clients/install python)
drop_test_variables
enter_scratch
cp "$streams/pom.xml" .
mvn -q -B dependency:copy-dependencies -DoutputDirectory=jars
javac -proc:none -cp 'jars/*' -d classes "$streams/App.java"

# The addresses are stored in the metadata; fixture.rs uses the same.
base=$((10500 + 30 * ${#releases[@]}))
bootstrap=127.0.0.1:$((base + 3))
pids=()
launch() {
    # Nothing may expire, however old the fixture gets.
    start_node --ports $((base + 3 * $1)) "$1" "$binary" node "${@:2}" --data-dir "node-$1" \
        --set log.retention.ms=-1 --set offsets.retention.minutes=2147483647
    pids[$1]=$!
}
serve() {
    # The bucket's URL is stored too, so it is relative to the node's working directory.
    launch "$@" \
        --set offsets.topic.num.partitions=3 --set log.cleaner.backoff.ms=200 \
        --set transaction.state.log.num.partitions=3 --set log.flush.offset.checkpoint.interval.ms=3600000 \
        --set purlin.remote.url=file:///proc/self/cwd/bucket --set purlin.remote.upload.interval.ms=500 \
        --set log.retention.check.interval.ms=500 --set share.coordinator.state.topic.num.partitions=3 \
        --schema-registry 127.0.0.1:0 --set purlin.remote.delete.grace.ms=$((1000 * 365 * 86400000)) \
        --set group.streams.max.session.timeout.ms=3600000 --set group.streams.session.timeout.ms=3600000 \
        --set authorizer.class.name=standard --set super.users=User:ANONYMOUS --set broker.session.timeout.ms=6000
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
is_uploaded() { purlin topic describe "$1" -o json | grep "\"remote_end_offset\": $2"; }
has_dead_letters() { (($(purlin consume dlq.jobs --from-beginning -e -q | wc -l) == 2)); }

# register SUBJECT FORMAT SCHEMA
register() { purlin schema register "$1" - --type "$2" <<<"$3"; }
# encode SUBJECT RECORD
encode() { purlin produce "${1%-value}" -q --schema "$1" <<<"$2"; }

# has_committed CLUSTER GROUP SUM
has_committed() { "$1" group describe "$2" -o json | awk -v want="$3" '/"committed"/ { sum += $2 } END { exit sum != want }'; }
has_point_after() {
    # The dry run fails for the topics that are not in the bucket, but prints its report first.
    { "$binary" cluster restore "$PWD/bucket" --dry-run -o json -b "127.0.0.1:$((base + 24))" || true; } |
        awk -v after="$1" '/"point_ms"/ { point = $2 + 0 } END { exit point <= after }'
}

secure() { "$binary" "$@" --command-config node-4/admin.properties; }
origin() { "$binary" "$@" -b "127.0.0.1:$((base + 18))" --command-config origin.properties; }
standby() { "$binary" "$@" -b "127.0.0.1:$((base + 21))"; }
trades() { seq "$1" "$2" | sed 's/.*/&,trade &/' | origin produce trades -q -K , "${@:3}"; }

mkdir bucket expected spare
serve 1 init
serve 2 join --seed "127.0.0.1:$((base + 4))"
serve 3 join --seed "127.0.0.1:$((base + 4))"
eventually three_vote

purlin topic create orders -p 3 -r 3 -c min.insync.replicas=2
purlin topic create stock -r 3 -c cleanup.policy=compact -c segment.ms=1000 -c min.cleanable.dirty.ratio=0.01 \
    -c purlin.remote.snapshot.enable=true
purlin topic create ledger -p 2 -r 3 -c remote.storage.enable=true
purlin topic create recent -r 3 -c purlin.deletion.protection=true
purlin topic alter recent --pin
# A manual assignment sets a soft pin.
purlin partition reassign orders:0 --to 1,2,3
echo 'password of alice' | purlin user create alice --password-file -
purlin acl add --user alice --consumer --topic orders --group alice
purlin quota set --user alice producer_byte_rate=10M
# Enough entries for a metadata snapshot. The commands that follow are replayed from the log.
"$python" - "$bootstrap" <<'EOF'
import sys
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

admin = AdminClient({"bootstrap.servers": sys.argv[1], "socket.nagle.disable": True})
for size in range(2000000, 2004100):
    entry = ConfigEntry("max.message.bytes", str(size), incremental_operation=AlterConfigOpType.SET)
    topic = ConfigResource("topic", "orders", incremental_configs=[entry])
    admin.incremental_alter_configs([topic])[topic].result(60)
EOF
echo 'password of bob' | purlin user create bob --password-file -
purlin topic create deleted ticks -r 3 -c remote.storage.enable=true
echo gone | purlin produce deleted -q
eventually is_uploaded deleted 1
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
    eventually is_uploaded events $((first + 99))
    sleep 1.2
done
eventually is_only_remote
purlin consume events --group billing --from-beginning -n 120 -q >/dev/null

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
timeout 60 "$python" "$worker" "$bootstrap"
eventually has_dead_letters
seq -f 'job %g' 11 20 | purlin produce jobs -q

# Finished jobs lie between the waiting ones. One of those is due by the time of any test, and two are not.
purlin topic create reminders -r 3 -c remote.storage.enable=true
purlin group alter mailers -c share.auto.offset.reset=earliest -c purlin.share.delay.enable=true
purlin produce reminders -q --at 2200-01-01 <<<'distant 1'
purlin produce reminders -q <<<'done 1'
purlin produce reminders -q --delay 30s <<<'due'
purlin produce reminders -q --at 2200-01-01 <<<'distant 2'
purlin produce reminders -q <<<'done 2'
[[ $(timeout 60 "$binary" consume reminders --share mailers -n 2 -q -b "$bootstrap") == $'done 1\ndone 2' ]] ||
    fail "the wrong reminders were delivered"

# Kafka Streams counts 20 of 30 words, and is killed. Its session outlasts a test, so the group keeps the member.
purlin topic create words -p 2 -r 3 -c remote.storage.enable=true
purlin group alter words -c streams.initial.rebalance.delay.ms=0
seq 20 | sed 's/.*/&,word &/' | purlin produce words -q -K ,
mkfifo application
A=$bootstrap java -XX:TieredStopAtLevel=1 -cp 'jars/*:classes' App words <>application 2>application.err &
# Each word passes through the input and the repartition topic.
eventually has_committed purlin words 40
kill -9 $!
seq 21 30 | sed 's/.*/&,word &/' | purlin produce words -q -K ,

commit 1 10
begin aborted
kill -INT $!
wait $! || true
commit 11 20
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
purlin group describe words --members -o json >expected/words.json
purlin group list -o json >expected/groups.json
purlin topic list -o json >expected/topics.json

# The last committed records lie behind an open transaction.
begin open
kill -9 $!
commit 21 30
written_ms=$(date +%s%3N)
# An idle cluster takes no restore point.
purlin produce ticks -q <<<tick
# Node 8 is only the target of dry runs, which show when the restore point has all of the above.
launch 8 init --set "purlin.remote.url=file://$PWD/spare" --schema-registry 127.0.0.1:0 \
    --set authorizer.class.name=standard --set super.users=User:ANONYMOUS
eventually has_point_after "$written_ms"
seq 20 | sed 's/.*/&,recent &/' | purlin produce recent -q -K ,
purlin consume recent --from-beginning -e -q -o jsonl >expected/recent.jsonl
purlin txn list | grep '^open .*Ongoing'

# Power loss: segments lose their unsynced records, and only the write-ahead logs have those of `recent`.
kill -9 "${pids[@]:1:2}" "${pids[8]}"
wait 2>/dev/null || true
truncate --size 0 node-[12]/logs/recent-0/*.log
for node in 1 2; do grep -qr 'recent 20' "node-$node/wal" || fail "node $node has no records in its write-ahead log"; done

# The secure cluster has rotated its CA once.
PURLIN_ADMIN_PASSWORD='password of admin' launch 4 init --secure --set purlin.acl.groups.enable=true
launch 5 join --seed "127.0.0.1:$((base + 13))" --token "$(secure node token)" --set purlin.acl.groups.enable=true
secure node ca rotate
secure node ca rotate --finish
secure topic create payroll -p 1 -r 2
seq -f 'salary %g' 10 | secure produce payroll -q
for user in alice bob; do echo "password of $user" | secure user create $user --password-file -; done
secure acl add --user '*' --operation read --topic pay --prefix
secure acl add --user bob --deny --operation read --topic payroll
secure user group add clerks cy
kill "${pids[5]}"
wait "${pids[5]}"
kill "${pids[4]}"
wait "${pids[4]}"
# No key may be checked in, and a CA expires. The test puts a new pair in the place of these two words.
sed -i -E 's/("certificate":")[^"]*/\1CERTIFICATE/; s/("key":")[^"]*/\1KEY/' node-[45]/trust/ca.json
rm node-[45]/tls/node.pem
sed -i "s|$PWD/||" node-4/admin.properties

# The mirror has a stored login. It is killed after 40 of 60 trades, when a group has read 20.
small=(--set offsets.topic.num.partitions=1 --set transaction.state.log.num.partitions=1)
launch 6 init "${small[@]}"
: >origin.properties
echo 'password of mirror' | origin user create mirror --password-file -
kill "${pids[6]}"
wait "${pids[6]}"
launch 6 start --set purlin.security.protocol=SASL_PLAINTEXT
printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanism=SCRAM-SHA-512 sasl.username=mirror \
    'sasl.password=password of mirror' >origin.properties
launch 7 init "${small[@]}"
origin topic create trades -p 2
trades 1 20 --compression zstd
origin consume trades --group settlement --from-beginning -e -q >/dev/null
trades 21 40 --transactional-id trader
standby mirror create standby --from "127.0.0.1:$((base + 18))" --from-config origin.properties
eventually standby mirror verify standby
eventually has_committed standby settlement 20
standby consume trades --from-beginning -e -q -o jsonl >expected/trades.jsonl
kill -9 "${pids[7]}"
trades 41 60 --transactional-id trader
kill "${pids[6]}"
wait 2>/dev/null || true

# Each request's key outlives the fixture. The first is in a producer snapshot, and from before the topic grew.
web=(--http "127.0.0.1:$((base + 30))" --set purlin.http.idempotency.ms=$((100 * 365 * 86400000)))
shop() { "$binary" "$@" -b "127.0.0.1:$((base + 27))"; }
# post KEY FIRST LAST
post() {
    seq "$2" "$3" | sed 's/.*/{"key": "&", "value": "post &"}/' >"expected/$1.request"
    curl --silent --show-error --fail "127.0.0.1:$((base + 30))/v1/topics/posts/records?input=jsonl" \
        -H "Idempotency-Key: $1" --data-binary "@expected/$1.request" >"expected/$1.response"
}
# prices ID=PRICE... writes rows, or a tombstone for an empty price.
prices() {
    printf '%s\n' "$@" | sed -E 's/(.*)=$/{"key": "\1", "value": null}/
        s/(.*)=(.*)/{"key": "\1", "value": {"id": \1, "price": \2}}/' | shop produce prices -q -i jsonl
}
launch 9 init "${small[@]}" "${web[@]}"
shop topic create posts prices -p 2
post before-growth 1 12
kill "${pids[9]}"
wait "${pids[9]}"
launch 9 start "${web[@]}"
shop topic alter posts --partitions 3
post after-growth 13 24

# The webhook has delivered those 24 posts, and not the next 12.
python3 "$receiver" $((base + 31)) >expected/delivered &
eventually curl --silent -X OPTIONS "127.0.0.1:$((base + 31))"
cat >hook.toml <<EOF
name = "hook"
source = { type = "topic", topic = "posts" }
sink = { type = "http", url = "http://127.0.0.1:$((base + 31))", secret = { env = "HOOK_SECRET" } }
EOF
HOOK_SECRET=whsec_$(head -c 32 /dev/urandom | base64) shop connect run hook.toml --exit-at-end
kill $!
post undelivered 25 36

# The table has position deletes, and lacks the last four changes. Its files name their place, so that is relative too.
cat >prices.toml <<'EOF'
name = "prices"
source = { type = "topic", topic = "prices" }
[sink]
type = "iceberg"
url = "file:///proc/self/cwd/lake/prices"
mode = "upsert"
key = ["id"]
columns = { id = "long", price = "long" }
EOF
prices 1=10 2=20 3=30 4=40 5=50
shop connect run prices.toml --exit-at-end
prices 2=21 3= 4=41
shop connect run prices.toml --exit-at-end
prices 2=22 4= 5=51 6=60
kill -9 "${pids[9]}"
wait 2>/dev/null || true

files=(expected node-[1-7] node-9 backup bucket lake origin.properties ./*.toml ./*.log .archive.log.*)
! grep -rl 'PRIVATE KEY' "${files[@]}" || fail "the fixture would hold a private key"
! grep -rlF "$PWD" "${files[@]}" || fail "the fixture would hold a path of this machine"
tar --create --sort=name --owner=0 --group=0 --numeric-owner "${files[@]}" | gzip -9n >"$archive"
ls -l "$archive"
