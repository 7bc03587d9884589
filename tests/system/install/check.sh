#!/usr/bin/env bash
# Installs the committed tree as users do, from a git URL and from the archives of `cargo package --workspace`,
# and runs the README's tour with each. Both builds reuse the dependencies in the target directory.
#
#   tests/system/install/check.sh [--debug]      --debug takes the dev profile, and does not check the commit in --version
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
[[ $* == '' || $* == --debug ]] || usage tests/system/install/check.sh
root=$PWD commit=$(git rev-parse HEAD) flags=("$@")
unset PURLIN_COMMIT

# install_and_run DIRECTORY COMMAND...
install_and_run() {
    "${@:2}" --target-dir "$target" --root "$1" "${flags[@]}" 2>&1 | tee "$1.log"
    local version
    version=$("$1/bin/purlin" --version)
    ((${#flags[@]})) || [[ $version == *"(${commit::7}"* ]] || fail "\`$version\` lacks the commit ${commit::7}"
    "$root/tests/system/install/tour.sh" "$1/bin/purlin"
}

grep -qE '^cargo install --locked --git .* purlin$' README.md || fail "README.md lacks the install command"
# Cargo takes the members of an earlier build for those of a git checkout, whatever the commit.
((${#flags[@]})) && profile=dev || profile=release
mapfile -t members < <(sed -n 's/^name = "\(purlin.*\)"/--package=\1/p' Cargo.lock)
cargo clean --locked --profile "$profile" "${members[@]}"
enter_scratch
install_and_run from-git cargo install --locked --git "file://$root" purlin

git clone --quiet "$root" clone
# The install below is the verification.
cargo package --workspace --locked --no-verify --manifest-path clone/Cargo.toml --target-dir packaged
rm -rf clone
tar -xf packaged/package/purlin-[0-9]*.crate --strip-components 2 --wildcards '*/deploy/install-crates'
install_and_run from-package ./install-crates packaged/package
echo "both installs passed; the second compiled $(grep -c Compiling from-package.log) crate(s)"
