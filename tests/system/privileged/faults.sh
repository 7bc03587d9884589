#!/usr/bin/env bash
# The longer runs of the fault tests, with a release build: the power of three nodes cut at once (20
# rounds), a leader that is stopped for 10 s (20 rounds), and networks that fall apart (each way 3
# times). Needs root. Takes about 20 minutes.
#
#   tests/system/privileged/faults.sh [power_loss|pause|namespaces]...
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
optimised_binary
export PURLIN_POWER_ROUNDS=${PURLIN_POWER_ROUNDS:-20}
export PURLIN_PAUSE_ROUNDS=${PURLIN_PAUSE_ROUNDS:-20} PURLIN_PAUSE_MS=${PURLIN_PAUSE_MS:-10000}
export PURLIN_SPLIT_ROUNDS=${PURLIN_SPLIT_ROUNDS:-3} PURLIN_SPLIT_MS=${PURLIN_SPLIT_MS:-5000}
export PURLIN_EVERY_COMBINATION=1
(($#)) || set -- power_loss pause namespaces
for name in "$@"; do
    if [[ $name == pause ]]; then tier=clients; else tier=privileged; fi
    tests/tier "$tier" "$name::" --profile soak --no-capture
done
