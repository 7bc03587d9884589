#!/usr/bin/env bash
# Checks other platforms from Linux on x86-64. Without an argument, it runs all three parts.
#
#   tests/tier portability mac         type-checks the binary for Apple silicon
#   tests/tier portability fallbacks   runs the tour with the fallbacks that other systems use
#   tests/tier portability arm         builds for Linux on Arm, and runs the tour under qemu-user
#
# For `fallbacks`, PURLIN_TEST_BINARY may name a development build.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh

mac=aarch64-apple-darwin
arm=aarch64-unknown-linux-gnu

# rust_for TARGET installs that standard library.
rust_for() {
    [[ ! -d $(rustc --print target-libdir --target "$1") ]] || return 0
    timeout 60 rustup target add "$1" || fail "install Rust's standard library for $1"
}

# tour_through COMMAND... runs the tour with a `purlin` that is this command.
tour_through() {
    mkdir -p "$target/portability"
    printf '#!/usr/bin/env bash\nexec %s"$@"\n' "$(printf '%q ' "$@")" >"$target/portability/purlin"
    chmod +x "$target/portability/purlin"
    tests/system/install/tour.sh "$target/portability/purlin"
}

part_mac() {
    local aws_lc
    packages jq=jq
    rust_for $mac
    aws_lc=$(cargo metadata --locked --format-version 1 --filter-platform $mac |
        jq -r '.packages[] | select(.name == "aws-lc-sys").links')
    # These settings replace the build scripts that compile C, which would need Apple's SDK.
    cargo check --locked -p purlin --bin purlin --target $mac --target-dir "$target/portability" \
        --config "target.$mac.zstd.rustc-cfg=[]" \
        --config "target.$mac.$aws_lc.rustc-cfg=['universal', 'aws_lc_has_native_private_seed']" \
        --config "target.$mac.$aws_lc.include=''"
    echo "the binary type-checks for $mac"
}

part_fallbacks() {
    local binary
    packages ps=procps lsof=lsof
    [[ -n ${PURLIN_TEST_BINARY:-} ]] || cargo build --locked
    binary=$(realpath -e "${PURLIN_TEST_BINARY:-$target/debug/purlin}")
    # Any other build would ignore the variable in commands, and refuse it in a node.
    tour_through env PURLIN_PORTABLE=1 "$binary"
}

part_arm() {
    packages qemu-aarch64=qemu-user aarch64-linux-gnu-gcc=gcc-aarch64-linux-gnu
    [[ -e /usr/aarch64-linux-gnu/include/stdio.h ]] || apt_install libc6-dev-arm64-cross
    rust_for $arm
    cargo build --locked -p purlin --bin purlin --target $arm --target-dir "$target/portability" \
        --config "target.$arm.linker='aarch64-linux-gnu-gcc'"
    tour_through qemu-aarch64 -L /usr/aarch64-linux-gnu "$target/portability/$arm/debug/purlin"
}

(($#)) || set -- mac fallbacks arm
for part in "$@"; do
    declare -F "part_$part" >/dev/null || usage tests/system/install/portability.sh
    "part_$part"
done
