#!/usr/bin/env bash
# Hours of `purlin torture` over the plans below, which must find nothing.
# Prints what was done as a table, keeps the results of runs that found something, and fails then.
#
#     sudo tests/system/torture/soak.sh [BINARY]
#
# PURLIN_HOURS is how long all runs take together, PURLIN_AT_ONCE how many go on side by side, PURLIN_TIME
# how many seconds each has under faults, PURLIN_RATE its records a second, PURLIN_TEST_SEED the first seed.
# PURLIN_ONLY is a pattern of plan names.
set -euo pipefail
cd "$(dirname "$0")/../../.."

binary=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/release/purlin}")
hours=${PURLIN_HOURS:-1} at_once=${PURLIN_AT_ONCE:-1} time=${PURLIN_TIME:-300} rate=${PURLIN_RATE:-500}
seed=${PURLIN_TEST_SEED:-$SRANDOM}

# A name, and its flags.
plans=(
    "everything|"
    "composed|--faults composed --nodes 3"
    "processes|--faults kill,stop,pause --nodes 3 --interval 3"
    "network|--faults partition,one-way,clients,slow,lossy"
    "disks|--faults disk-full,disk-slow,sync-error --nodes 3"
    "power|--faults power --nodes 3 --interval 2"
    "power of all|--faults power --target all --nodes 3 --interval 1"
    "power, ext4|--faults power --nodes 3 --interval 3 --file-system ext4"
    "power, XFS|--faults power --nodes 3 --interval 3 --file-system xfs"
    "clocks|--faults clock,kill,partition --nodes 3"
    "damage and moves|--faults corrupt,membership,moves,kill"
    "without root|--unprivileged --faults kill,pause,partition,one-way,clients,slow"
    "late replica|--workload queue,state --faults late-replica --nodes 3"
    "replaced voter|--workload queue,pipelined --faults replaced-voter --nodes 4"
    "boot clock|--workload queue,state --faults boot-clock --nodes 3"
    "node removal|--workload queue --faults node-removal --nodes 4"
    "pipelined|--workload pipelined --faults moves,drain,kill --nodes 4 --interval 1"
    "share|--workload share --nodes 3"
    "http|--http --workload txn,share --nodes 3"
    "http, HAProxy|--http --proxy haproxy --workload queue,share --nodes 3"
    "http, nginx|--http --proxy nginx --workload queue,share --nodes 3"
    "share, composed|--workload share --faults swarm --nodes 3"
    "state|--workload state --faults swarm --nodes 3"
    "state, composed|--workload state --faults composed --nodes 4"
    "state, secure|--workload state --faults swarm --nodes 3 --secure"
    "tiered|--tiered --workload state,share --faults swarm --nodes 3"
    "tiered, single faults|--tiered --faults all,bucket --nodes 3"
)
mapfile -t plans < <(printf '%s\n' "${plans[@]}" | grep -E "^[^|]*(${PURLIN_ONLY:-.*})[^|]*\|")
((${#plans[@]})) || { echo "no plan matches PURLIN_ONLY=${PURLIN_ONLY:-}" >&2 && exit 2; }

needed=(ip=iproute2 nft=nftables)
[[ ${plans[*]} != *"--file-system ext4"* ]] || needed+=(mkfs.ext4=e2fsprogs)
[[ ${plans[*]} != *"--file-system xfs"* ]] || needed+=(mkfs.xfs=xfsprogs)
[[ ${plans[*]} != *"--proxy haproxy"* ]] || needed+=(haproxy=haproxy)
[[ ${plans[*]} != *"--proxy nginx"* ]] || needed+=(nginx=nginx)
for program in "${needed[@]}"; do
    command -v "${program%%=*}" >/dev/null ||
        { echo "${program%%=*} is missing: apt-get install ${program##*=}" >&2 && exit 2; }
done
compgen -G "/usr/lib/*/faketime/libfaketime.so.1" >/dev/null ||
    { echo "libfaketime is missing: apt-get install libfaketime" >&2 && exit 2; }
work=$(mktemp -d)

# One run. Leaves a line: plan, seconds, operations, faults, acknowledged, findings, directory.
one() {
    local name=${plans[$1]%%|*} flags=${plans[$1]#*|} number=$2 status=0 began=$SECONDS dir
    dir=$work/$number
    # The flags are words.
    # shellcheck disable=SC2086
    "$binary" torture --time "$time" --rate "$rate" --seed "$number" --dir "$dir" $flags \
        >"$work/$number.out" 2>"$work/$number.err" || status=$?
    local ops faults acked
    read -r ops faults < <(sed -nE 's/^([0-9]+) operations, ([0-9]+) faults$/\1 \2/p' "$work/$number.out") || true
    acked=$(sed -nE 's/^([0-9]+) records acknowledged.*/\1/p' "$work/$number.out")
    sed -nE 's/^ *([0-9]+)  ([a-z].*)$/\2|\1/p' "$work/$number.out" >>"$work/rare"
    # What could not tell counts for nothing: mostly the machine had too much to do.
    if ((status == 3)); then
        echo "could not tell: $name, --seed $number: $(sed -n 's/^inconclusive: //p' "$work/$number.out")" |
            tee -a "$work/unjudged" >&2
    else
        echo "$name|$((SECONDS - began))|${ops:-0}|${faults:-0}|${acked:-0}|$status|$number" >>"$work/runs"
    fi
    if ((status == 0 || status == 3)); then
        rm -rf "$dir" "$work/$number.out" "$work/$number.err"
    else
        echo "exit $status: $binary torture --time $time --rate $rate --seed $number $flags" >&2
        tail -n 20 "$work/$number.out" "$work/$number.err" >&2
    fi
}

: >"$work/runs"
: >"$work/unjudged"
: >"$work/rare"
enough() { awk -F'|' -v want="$hours" '{ sum += $2 } END { exit !(sum >= want * 3600) }' "$work/runs"; }
# Runs that go on are counted when they end.
while ! enough; do
    while (($(jobs -rp | wc -l) >= at_once)); do wait -n || true; done
    # Used wrongly, or on a machine that cannot do it, nothing will ever be enough.
    if enough || grep -q '|2|[0-9]*$' "$work/runs"; then break; fi
    if (($(wc -l <"$work/unjudged") > 10 + $(wc -l <"$work/runs"))); then exit 3; fi
    one $((seed % ${#plans[@]})) "$seed" &
    seed=$((seed + 1))
done
wait

echo "| faults | runs | hours | operations | faults injected | records acknowledged | findings |"
echo "|---|---|---|---|---|---|---|"
awk -F'|' '
    { runs[$1]++; time[$1] += $2; ops[$1] += $3; faults[$1] += $4; acked[$1] += $5; bad[$1] += $6 != 0
      names[$1] = 1; names["all"] = 1
      runs["all"]++; time["all"] += $2; ops["all"] += $3; faults["all"] += $4; acked["all"] += $5
      bad["all"] += $6 != 0 }
    END { for (name in names)
        printf "%s| %s | %d | %.2f | %d | %d | %d | %d |\n", name == "all", name, runs[name], time[name] / 3600,
            ops[name], faults[name], acked[name], bad[name] }
' "$work/runs" | sort | cut -c2-
if [[ -s $work/rare ]]; then
    printf '\n| rare state | reached |\n|---|---|\n'
    awk -F'|' '{ sum[$1] += $2 } END { for (name in sum) print "| " name " | " sum[name] " |" }' "$work/rare" | sort
fi
if grep -qv '|0|[0-9]*$' "$work/runs"; then
    echo "results of runs that did not end well: $work" >&2
    exit 1
fi
rm -rf "$work"
