#!/usr/bin/env bash
# Checks deploy/: each file by its linter, then by running what it would run.
#
#   tests/system/deploy/check.sh [PURLIN [PART...]]
#   tests/system/deploy/check.sh --install      only installs the tools of all parts
#
# PURLIN defaults to target/release/purlin. The parts are containers, helm, workflow and monitoring; by default all run,
# side by side.
#
# The linters come from PyPI, systemd and Prometheus from Debian, and Helm and actionlint from conda-forge.
set -euo pipefail
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh

python_packages tests/system/deploy/requirements.txt
linters=$prefix

tools_containers() { packages systemd-analyze=systemd; }

tools_helm() {
    packages curl=curl openssl=openssl
    conda_tool helm kubernetes-helm=4.2.0
}

tools_workflow() { conda_tool actionlint actionlint=1.7.12; }

tools_monitoring() {
    packages prometheus=prometheus unshare=util-linux mount=mount
    # Debian 13 split it off.
    packages promtool=promtool
}

check_containers() {
    "$linters/bin/hadolint" deploy/Dockerfile
    echo "Dockerfile: hadolint has no complaint"
    "$linters/bin/check-jsonschema" --builtin-schema vendor.compose-spec deploy/compose*.yaml
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    # The unit is checked with the binary where it is: systemd looks whether it can be run.
    sed "s#/usr/bin/purlin#$purlin#" deploy/purlin.service >"$work/purlin.service"
    systemd-analyze verify "$work/purlin.service"
    echo "purlin.service: systemd-analyze has no complaint"
    "$linters/bin/python" tests/system/deploy/run.py
}

check_helm() {
    "$linters/bin/python" tests/system/deploy/helm.py
}

check_workflow() {
    actionlint .github/workflows/*.yaml
    echo "workflows: actionlint has no complaint"
}

check_monitoring() {
    promtool check rules deploy/monitoring/alerts.yaml
    promtool test rules tests/system/deploy/alerts.yaml
    "$linters/bin/python" tests/system/deploy/monitoring.py
}

parts=("${@:2}")
((${#parts[@]})) || parts=(containers helm workflow monitoring)
for part in "${parts[@]}"; do
    declare -F "check_$part" >/dev/null || usage tests/system/deploy/check.sh
    "tools_$part"
done
[[ ${1:-} != --install ]] || exit 0

purlin=$(realpath "${1:-$target/release/purlin}")
drop_test_variables
export PURLIN_TEST_BINARY=$purlin PYTHONPATH=$PWD/tests/support/scripts PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
check() { "check_$1"; }
side_by_side check "${parts[@]}"
