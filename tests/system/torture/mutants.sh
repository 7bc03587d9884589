#!/usr/bin/env bash
# Puts known bugs back, one after the other, and has `purlin torture` look for them. Prints a table, and
# fails if one is not found.
#
#     sudo tests/system/torture/mutants.sh [BINARY]     of a build that has the bugs: debug, or `--features mutants`
#
# PURLIN_TIME is how many seconds each run has under faults; one that finds nothing is tried again with
# another seed, PURLIN_TRIES times. PURLIN_ONLY is a pattern of names, PURLIN_AT_ONCE several side by side.
set -euo pipefail
cd "$(dirname "$0")/../../.."

binary=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/debug/purlin}")
time=${PURLIN_TIME:-30} tries=${PURLIN_TRIES:-4} at_once=${PURLIN_AT_ONCE:-1}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The bug, what clients do, what goes wrong, for whom, on how many nodes.
# `mirror` stands for `state` with a mirror. A routine run has its chore in place of the workload.
bugs='
AckBeforeFlush              queue      power                  all            3
FollowerCountedBeforeFlush  queue      power                  all            3
WalNotSynced                queue      power                  all            3
SyncErrorIgnored            queue      sync-error             all            3
AcksNotAwaited              queue      power                  all            3
DuplicateAppended           idempotent kill,pause             leader         3
ProducersNotRolledBack      idempotent partition,pause        leader         3
LeaderEpochNotRaised        queue      kill,pause,partition   leader         3
ReadBeyondHighWatermark     queue      partition              leader         3
UncleanReplicaElected       queue      pause,kill             minority,leader 5
DivergenceNotTold           queue      partition,pause        leader         3
MetadataAnsweredUnsynced    metadata   power                  all            3
NewestRecordCompacted       compact    kill                   one            3
GroupAnswersNotAwaited      groups     power                  all            3
GroupsServedUnread          groups     kill                   leader         3
HeldPartitionGiven          groups     pause,kill             one            3
StaleEpochCommits           groups     kill                   one            3
RestartedIsrTrusted         queue      outage-rollback        -              3
BadDiskKeepsLeading         queue      disk-hang              -              3
AbortMarkedAsCommit         txn        kill                   one            3
OpenTransactionsStable      txn        kill                   one            3
CommitTorn                  txn        kill                   one            3
AbortedOffsetsApplied       txn        kill                   one            3
FailoverAbortsSilently      txn        kill                   one,majority   3
FailoverForgetsPartitions   txn        kill                   one,majority   3
ShareAcceptNotStored        share      kill                   one            1
ShareLockIgnored            share      none                   -              1
ShareReleaseArchives        share      none                   -              1
ShareKeyOrderIgnored        share      none                   -              1
ShareRecoverySkipsHoles     share      kill                   one            1
DeadLetterSkipped           share      none                   -              1
DeadLetterRepeated          share      kill                   one            1
EvictedBeforeUpload         state      bucket                 -              1
RemoteAbortsDropped         state      bucket                 -              1
LiveObjectsSwept            state      bucket                 -              1
PausesIgnored               state      kill                   one            1
ProtectedCopyFollows        mirror     kill                   one            1
ChosenFactorGrows           configs    routine                -              3
ReachedTargetForgotten      shrink     routine                -              3
'

# Looks for one bug. Leaves its row of the table.
look_for() {
    local bug=$1 workload=$2 faults=$3 whom=$4 nodes=$5 try dir status found="" first=0 aim=()
    # Composed faults choose their own nodes.
    [[ $whom == - ]] || aim=(--target "$whom")
    [[ $faults != *bucket* ]] || aim+=(--tiered)
    local load=(--workload "$workload" --rate 2000)
    [[ $workload != mirror ]] || load=(--workload state --mirror --rate 2000)
    [[ $faults != routine ]] || load=(--chores "$workload" --rate 200)
    for ((try = 1; try <= tries; try++)); do
        dir=$work/$bug-$try status=0
        "$binary" torture --mutant "$bug" "${load[@]}" --faults "$faults" "${aim[@]}" \
            --time "$time" --interval 2 --nodes "$nodes" --seed "$try" --dir "$dir" \
            >"$dir.out" 2>"$dir.err" || status=$?
        if ((status == 1)); then
            found=$(sed -nE 's/^([A-Za-z0-9-]+): [0-9]+, first after .*/\1/p' "$dir.out" | paste -sd' ')
            first=$(sed -nE 's/^[A-Za-z0-9-]+: [0-9]+, first after ([0-9]+).*/\1/p' "$dir.out" | sort -n | head -n 1)
            break
        fi
        rm -rf "$dir"
    done
    echo "| $bug | $workload | $faults | ${found:-nothing} | $((first + (try - 1) * time)) s |" >"$work/$bug.row"
}

while read -r bug workload faults whom nodes; do
    if [[ -z $bug || ! $bug =~ ${PURLIN_ONLY:-.} ]]; then continue; fi
    while (($(jobs -rp | wc -l) >= at_once)); do wait -n || true; done
    look_for "$bug" "$workload" "$faults" "$whom" "$nodes" &
done <<<"$bugs"
wait

echo "| bug | workload | faults | found as | after |"
echo "|---|---|---|---|---|"
cat "$work"/*.row
! grep -q '| nothing |' "$work"/*.row
