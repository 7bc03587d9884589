#!/usr/bin/env bash
# Runs the commands of the operators' runbooks as the pages give them, and compares their output. This script
# adds only the events that the pages describe in prose. Needs root or sudo, for namespaces of its own.
#
#   tests/system/manual/runbooks.sh BINARY
set -euo pipefail
binary=$(realpath -e "${1:?usage: runbooks.sh BINARY}")
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh

# As the first process of a PID namespace, the script takes every node with it when it ends.
if [[ ${2:-} != --inside ]]; then
    packages ip=iproute2 unshare=util-linux mount=mount curl=curl openssl=openssl
    as_root unshare --mount --net --pid --fork --kill-child --mount-proc tests/system/manual/runbooks.sh "$binary" --inside
    exit
fi
(($$ == 1)) || usage tests/system/manual/runbooks.sh
source tests/system/manual/page.sh
source tests/system/manual/machines.sh

# The pages' paths lie under /mnt. The mount may hide the checkout and the binary, so these are reached through
# the working directory and a descriptor.
exec 4<"$binary"
mount -t tmpfs -o size=8g runbooks /mnt
mkdir -p /mnt/{bin,ops,tmp,backups,bucket}
touch /mnt/bin/purlin
mount --no-canonicalize --bind /proc/self/fd/4 /mnt/bin/purlin
cp docs/operating/{INSTALL,MIRRORS,BACKUP}.md deploy/purlin.service /mnt
echo "127.0.0.1 localhost $HOSTNAME" >/mnt/hosts
mount --bind /mnt/hosts /etc/hosts
ip link set lo up
cd /mnt/ops
drop_test_variables
export PATH=/mnt/bin:$PATH XDG_CONFIG_HOME=/mnt/config TMPDIR=/mnt/tmp no_proxy='*'
trap '(($? == 0)) || tail -n 8 /mnt/machines/*/log >&2' EXIT

# stage COMMANDS runs what happens between the steps of a page.
stage() { check "$1" …; }

# on_site NAME COMMAND...
on_site() {
    local number
    # shellcheck disable=SC2029
    for number in 1 2 3; do ssh "root@$1$number" "${@:2}"; done
}

for number in 1 2 3; do
    add_machine "node$number" "127.0.1.$number"
    add_machine "standby$number" "127.0.2.$number"
done

open_page /mnt/INSTALL.md 'Size the cluster'
follow 'On Kubernetes'

# The standby is set up by the same page, with other names.
sed -E 's/node([123])/standby\1/g; s/\bmain\b/standby/g' /mnt/INSTALL.md >/mnt/STANDBY.md
open_page /mnt/STANDBY.md 'Size the cluster'
follow '6. Add a topic and an application'

open_page /mnt/MIRRORS.md
follow 'Fail over'
# The standby is down for the main site's last ten records, so that it cannot copy them whatever the timing.
on_site standby signal_unit KILL
stage 'seq 1101 1110 | purlin produce orders --context main'
on_site node signal_unit KILL
on_site standby systemctl start purlin
check 'purlin cluster health --context standby | grep "writes with" || true' '  writes with acks=all: 51 of 51 partitions'
follow 'Return to the main site'
on_site node systemctl start purlin
follow 'Without a standby'
on_site node signal_unit KILL
on_site standby signal_unit KILL
start_node new purlin node init --secure --data-dir new
stage 'purlin context add new --command-config new/admin.properties'
follow 'Practise a failover'
{ kill -9 $! && wait $!; } 2>/dev/null || true

start_node undo purlin node init --data-dir undo --set purlin.remote.url=file:///mnt/bucket/prod \
    --set purlin.remote.upload.interval.ms=1000
stage 'purlin context use --none'
open_page /mnt/BACKUP.md 'Undo a mistake'
follow
echo "the runbooks passed in $SECONDS s"
