#!/usr/bin/env bash
# Writes tests/system/upgrade/raised-to-VERSION.tar.gz: the cluster of release 4cae6ba, after release 25835bc8 has finalised
# each metadata version up to VERSION. At each one it created a topic, changed a config and wrote records, so the
# metadata log has entries under the rules of every version. The nodes were then killed.
#
#   tests/system/upgrade/make-raised-fixture.sh VERSION
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
[[ ${1:-} =~ ^[0-9]+$ ]] || usage tests/system/upgrade/make-raised-fixture.sh
last=$1 fixtures=$PWD/tests/system/upgrade
released_binary 25835bc8
drop_test_variables
enter_scratch
tar -xzf "$fixtures/4cae6ba.tar.gz"

purlin() { "$released" "$@" -b 127.0.0.1:10903; }

# No node is ready without a quorum, so all start at once.
pids=()
for node in 1 2 3; do
    start_node --no-wait "$node" "$released" node start --data-dir "node-$node" --set transaction.state.log.num.partitions=3
    pids+=($!)
done
eventually purlin cluster health

for version in $(seq "$last"); do
    topic=at-$version
    purlin cluster upgrade finalize --to "$version"
    purlin topic create "$topic" "deleted-$topic" -p 2 -r 3
    purlin topic delete "deleted-$topic"
    purlin topic alter "$topic" --partitions 3 -c "max.message.bytes=$((2000000 + version))"
    # Transactions came with version 5.
    transaction=()
    ((version < 5)) || transaction=(--transactional-id "$topic")
    seq 20 | sed 's/.*/&,record &/' | purlin produce "$topic" -q -K , "${transaction[@]}"
done
eventually purlin cluster health
purlin topic list -o json >expected/topics.json
kill -9 "${pids[@]}"
wait 2>/dev/null || true

! grep -rlF "$PWD" expected node-? || fail "the fixture would hold a path of this machine"
tar --create --sort=name --owner=0 --group=0 --numeric-owner expected node-? | gzip -9n >"$fixtures/raised-to-$last.tar.gz"
