#!/usr/bin/env bash
# Ten million updates over 100,000 keys of a compacted topic, on a release build, with 50 times kill -9
# while the cleaner is at work. Fails unless the last value of every key is there, where it was
# acknowledged, and nothing else. Prints what it measured.
#
#     tests/interop/clients/compaction.sh [BINARY]        without one, a release binary is built
#
# PURLIN_UPDATES, PURLIN_KEYS, PURLIN_KILLS and PURLIN_TEST_SEED change it.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh

PURLIN_TEST_BINARY=${1:-${PURLIN_TEST_BINARY:-}}
optimised_binary
export PURLIN_UPDATES=${PURLIN_UPDATES:-10000000} PURLIN_KEYS=${PURLIN_KEYS:-100000}
export PURLIN_KILLS=${PURLIN_KILLS:-50}
tests/tier clients compaction:: --profile soak --no-capture
