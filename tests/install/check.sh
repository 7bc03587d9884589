#!/usr/bin/env bash
# Installs the committed tree as users do, from a git URL and from the output of `cargo package`,
# and runs the README's tour with each. Both builds reuse the dependencies in the target directory.
#
#   tests/install/check.sh [--debug]      --debug takes the dev profile, and does not check the commit in --version
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
[[ $* == '' || $* == --debug ]] || usage tests/install/check.sh
root=$PWD commit=$(git rev-parse HEAD) flags=("$@")
unset PURLIN_COMMIT

# install_and_run DIRECTORY SOURCE...
install_and_run() {
    cargo install --locked --target-dir "$target" --root "$1" "${flags[@]}" "${@:2}" 2>&1 | tee "$1.log"
    local version
    version=$("$1/bin/purlin" --version)
    ((${#flags[@]})) || [[ $version == *"(${commit::7}"* ]] || fail "\`$version\` lacks the commit ${commit::7}"
    "$root/tests/install/tour.sh" "$1/bin/purlin"
}

grep -qE '^cargo install --locked --git .* purlin$' README.md || fail "README.md lacks the install command"
enter_scratch
install_and_run from-git --git "file://$root" purlin

git clone --quiet "$root" clone
# The install below is the verification.
cargo package --locked --no-verify --manifest-path clone/Cargo.toml --target-dir packaged
tar -xmf packaged/package/purlin-*.crate
install_and_run from-package --path purlin-*/
echo "both installs passed; the second compiled $(grep -c Compiling from-package.log) crate(s)"
