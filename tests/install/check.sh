#!/usr/bin/env bash
# Installs the committed tree as users do, from a git URL and from the output of `cargo package`,
# and runs the README's tour with each. Both builds reuse the dependencies in the target directory.
set -euo pipefail
cd "$(dirname "$0")/../.."
source tests/common/lib.sh
root=$PWD
export CARGO_TARGET_DIR=$target

grep -qE '^cargo install --locked --git .* purlin$' README.md || fail "README.md lacks the install command"
enter_scratch

cargo install --locked --git "file://$root" --root from-git purlin
"$root/tests/install/tour.sh" from-git/bin/purlin

git clone --quiet "$root" clone
# The install below is the verification.
cargo package --locked --no-verify --manifest-path clone/Cargo.toml --target-dir packaged
tar -xmf packaged/package/purlin-*.crate
cargo install --locked --path purlin-*/ --root from-package
"$root/tests/install/tour.sh" from-package/bin/purlin
