#!/usr/bin/env bash
# Prints a node's time until it is ready on a fresh directory, and its anonymous memory when idle.
# Exits with 1 if either is over its bound. Mapped code has no bound, because the kernel can evict it.
#
#     tests/system/footprint.sh [BINARY]        without one, a release binary is built
#     tests/system/footprint.sh BINARY debug    leaves out the time, whose bound is for optimised code
#
# Time is the best of five starts: the bound is on the program, not on what else the machine does.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/support/scripts/lib.sh

idle_bytes_max=$((16 * 1000 * 1000))
ready_us_max=300000
starts=5
idle_s=3

# One start is enough for the memory.
[[ ${2:-} != debug ]] || starts=1
PURLIN_TEST_BINARY=${1:-}
optimised_binary
binary=$PURLIN_TEST_BINARY
drop_test_variables
enter_scratch

now_us() { echo "${EPOCHREALTIME/[^0-9]/}"; }

best_us=
for ((turn = 1; turn <= starts; turn++)); do
    began_us=$(now_us)
    start_node --ports 0 "$turn" "$binary" node init --data-dir "data-$turn"
    node=$!
    ready_us=$(($(now_us) - began_us))
    if [[ -z $best_us ]] || ((ready_us < best_us)); then best_us=$ready_us; fi
    if ((turn < starts)); then { kill -9 "$node" && wait "$node"; } 2>/dev/null || true; fi
done

sleep "$idle_s"
idle_kib=$(awk '/^(RssAnon|VmSwap):/ { sum += $2 } END { print sum }' "/proc/$node/status")
resident_kib=$(awk '/^VmRSS:/ { print $2 }' "/proc/$node/status")
threads=$(awk '/^Threads:/ { print $2 }' "/proc/$node/status")
descriptors=$(find "/proc/$node/fd" -mindepth 1 | wc -l)

# CI links the binary at a fixed address. The pages that any other build relocates count all the same.
unrelocated_bytes=$(LC_ALL=C readelf -lW "$binary" | awk '/type is EXEC/ { fixed = 1 } fixed && /GNU_RELRO/ { print $6 }')
idle_bytes=$((idle_kib * 1024 + ${unrelocated_bytes:-0}))
binary_bytes=$(stat -L -c %s "$binary")
over=0
row() { # name, shown value, shown bound, value, bound
    local verdict=ok
    if (($4 > $5)); then verdict=OVER over=1; fi
    printf '%-34s %12s %12s  %s\n' "$1" "$2" "$3" "$verdict"
}
mb() { awk -v bytes="$1" 'BEGIN { printf "%.1f MB", bytes / 1e6 }'; }
ms() { awk -v us="$1" 'BEGIN { printf "%.0f ms", us / 1e3 }'; }
printf '%-34s %12s %12s\n' what is bound
[[ ${2:-} == debug ]] ||
    row "ready on a fresh directory, best of $starts" "$(ms "$best_us")" "$(ms $ready_us_max)" "$best_us" $ready_us_max
row "anonymous after ${idle_s} s idle" "$(mb "$idle_bytes")" "$(mb $idle_bytes_max)" "$idle_bytes" $idle_bytes_max
printf '%-34s %12s\n' "resident, with mapped code" "$(mb $((resident_kib * 1024)))" "binary" "$(mb "$binary_bytes")" \
    "threads" "$threads" "open descriptors" "$descriptors"
exit $over
