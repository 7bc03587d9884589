# For a tag such as v0.1.2: builds and tests the packages, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: write

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
      - name: Check the tag and the changelog
        run: |
          version=$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "purlin") | .version')
          test "$GITHUB_REF_NAME" = "v$version"
          awk -v version="$version" '/^## / { inside = $2 == version; next } inside' docs/CHANGELOG.md >"$RUNNER_TEMP/notes.md"
          test -s "$RUNNER_TEMP/notes.md"
      - name: Build and test
        run: |
          sudo apt-get update
          # Ubuntu restricts the user namespaces that buildah needs, so this runs as root.
          sudo env "PATH=$PATH:$RUNNER_TEMP/bin" "HOME=$HOME" "PURLIN_COMMIT=${GITHUB_SHA::7}" \
            "SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)" tests/tier packages
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "$RUNNER_TEMP/notes.md" target/packages/*
