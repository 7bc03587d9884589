#!/usr/bin/env bash
# Compares the public Rust API with the recorded facts of each release, in tests/api/RELEASE.xz.
# Also fails on a rustdoc warning, an undocumented export, and a new export that tests/api/added.txt does not list.
#
#   tests/api/check.sh [CARGO FLAG...]
#   tests/api/check.sh --after-clippy [FLAG...] reuses the crates that `cargo clippy -- -D warnings` has checked
#   tests/api/check.sh --record RELEASE...      writes those files from the git history
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
source tests/api/describe.sh
packages python3=python3

# record RELEASE FACTS
record() {
    released_tree "$1"
    describe "$tree" "$target" "$target/api-$1" --cap-lints=allow --locked
    python3 tests/api/compare.py record "$target/api-$1" "$2"
}

if [[ ${1:-} == --record ]]; then
    for release in "${@:2}"; do record "$release" "tests/api/$release.xz"; done
    exit
fi

tests/api/self-test.sh
(
    if [[ ${1:-} == --after-clippy ]]; then
        shift
        # Cargo takes a crate for fresh only if these are exactly as `cargo clippy` sets them.
        RUSTC_WORKSPACE_WRAPPER=$(realpath -e "$(rustc --print sysroot)/bin/clippy-driver")
        export RUSTC_WORKSPACE_WRAPPER CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__
    fi
    describe "$PWD" "$target" "$target/api" -Dwarnings --locked "$@"
)
broken=()
for release in "${releases[@]}"; do
    facts=tests/api/$release.xz status=0
    python3 tests/api/compare.py check "$target/api" "$facts" || status=$?
    if ((status == 3)); then
        facts=$target/api-$release.xz status=0
        record "$release" "$facts"
        python3 tests/api/compare.py check "$target/api" "$facts" || status=$?
    fi
    ((status == 0)) || broken+=("$release")
done
leaked=0
python3 tests/api/compare.py leaks "$target/api" "$facts" tests/api/added.txt || leaked=1
((${#broken[@]} == 0)) || fail "the API breaks programs written against: ${broken[*]}"
((leaked == 0)) || fail "make the leaked items private or #[doc(hidden)], or export them from purlin and list them in tests/api/added.txt"
python3 tests/api/compare.py undocumented "$target/api" || fail "every exported item needs a doc comment"
