# shellcheck shell=bash
# Shared by check.sh and self-test.sh, which source it from the repository root.

json_rustdoc=$PWD/tests/api/rustdoc

# describe TREE TARGET DOCS LINT_FLAG [CARGO FLAG...] fills the directory DOCS with the rustdoc JSON of a tree's crates.
describe() {
    # All trees write the same files, so they must never count as fresh.
    rm -rf "$3" "$2"/doc/purlin*.json "$2"/debug/build/purlin*/*/fingerprint/doc-lib-*
    RUSTDOC=$json_rustdoc RUSTDOCFLAGS="-Z unstable-options --output-format json $4" \
        cargo doc --quiet --workspace --lib --no-deps --keep-going --manifest-path "$1/Cargo.toml" --target-dir "$2" "${@:5}" &&
        mkdir "$3" && mv "$2"/doc/purlin*.json "$3"
}
