#!/usr/bin/env bash
# Runs torture for a minute, and saves the top of its report as docs/using/torture.png. Uses sudo.
#
#   tests/system/torture/screenshot.sh
#
# PURLIN_TEST_BINARY names the binary; by default it is a release build.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
(($# == 0)) || usage tests/system/torture/screenshot.sh

packages chromium-headless-shell=chromium-headless-shell ip=iproute2 nft=nftables
optimised_binary
binary=$PURLIN_TEST_BINARY
picture=$PWD/docs/using/torture.png
drop_test_variables
enter_scratch

# The report shows the command as it was typed, so the binary gets its usual name.
ln -s "$binary" purlin
as_root env PATH="$PWD:$PATH" purlin torture --nodes 3 --faults kill,pause,partition,power --rate 300 --seed 4 --dir run
as_root chown -R "$UID" run
chromium-headless-shell --no-sandbox --disable-gpu --hide-scrollbars --window-size=1360,800 \
    --screenshot="$picture" "file://$PWD/run/report.html"
