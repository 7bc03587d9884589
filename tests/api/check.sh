#!/usr/bin/env bash
# Compares the public Rust API with the recorded facts of each release, in tests/api/RELEASE.xz.
#
#   tests/api/check.sh [CARGO FLAG...]
#   tests/api/check.sh --record RELEASE...      writes those files from the git history
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
packages python3=python3

# describe TREE JSON [CARGO FLAG...] writes the rustdoc JSON of a source tree.
describe() {
    # All trees write the same file, so it must never count as fresh.
    rm -f "$target/doc/purlin.json" "$target"/debug/.fingerprint/purlin-*/doc-lib-purlin
    RUSTDOC=$PWD/tests/api/rustdoc cargo rustdoc --locked --quiet --lib --manifest-path "$1/Cargo.toml" \
        --target-dir "$target" "${@:3}" -- -Z unstable-options --output-format json --cap-lints allow
    mv "$target/doc/purlin.json" "$2"
}

# record RELEASE FACTS
record() {
    released_tree "$1"
    describe "$tree" "$target/api-$1.json"
    python3 tests/api/compare.py record "$target/api-$1.json" "$2"
}

if [[ ${1:-} == --record ]]; then
    for release in "${@:2}"; do record "$release" "tests/api/$release.xz"; done
    exit
fi

describe "$PWD" "$target/api.json" "$@"
broken=()
for release in "${releases[@]}"; do
    status=0
    python3 tests/api/compare.py check "$target/api.json" "tests/api/$release.xz" || status=$?
    if ((status == 3)); then
        record "$release" "$target/api-$release.xz"
        status=0
        python3 tests/api/compare.py check "$target/api.json" "$target/api-$release.xz" || status=$?
    fi
    ((status == 0)) || broken+=("$release")
done
((${#broken[@]} == 0)) || fail "the API breaks programs written against: ${broken[*]}"
