#!/usr/bin/env bash
# Installs and runs the output of deploy/package. It uses namespaces of its own, so the host's files, packages and
# ports stay untouched.
#
#   tests/system/install/packages.sh DIRECTORY [PART...]      the parts are tarball, old_glibc, deb and image
set -euo pipefail
dist=$(realpath -e "${1:?usage: packages.sh DIRECTORY [PART...]}")
cd "$(dirname "$0")/../../.."
source tests/support/scripts/lib.sh
root=$PWD machine=$(uname -m)

# Sets `unpacked` to the tarball's directory.
unpack() {
    tar -xzf "$dist"/purlin-*-linux.tar.gz
    unpacked=$(realpath -e purlin-*-linux)
}

# round_trip COMMAND... writes the log file to a new topic, with that command as the client.
round_trip() {
    "$@" produce logs --create <"$log"
    is_intact "$@"
}

is_intact() {
    "$@" consume logs --from-beginning --exit-at-end | cmp - "$log"
}

stop_node() {
    kill -TERM $!
    wait $! || fail "exit $? after SIGTERM"
}

check_tarball() {
    unpack
    ls "$unpacked"/share/{zsh/site-functions/_purlin,fish/vendor_completions.d/purlin.fish,doc/purlin/{LICENSE,purlin.service}}
    grep -q '^==== aws-lc-sys ' "$unpacked/share/doc/purlin/THIRD-PARTY-LICENSES" || fail "third-party licences are missing"
    bash -ec 'source "$0"; complete -p purlin' "$unpacked/share/bash-completion/completions/purlin"
    "$root/tests/system/install/tour.sh" "$unpacked/bin/purlin" "$log"
}

# The unchanged binary, with the loader and the libraries of the oldest glibc that the .deb accepts.
check_old_glibc() {
    unpack
    local libraries=$OLD_SYSTEM/$machine-conda-linux-gnu/sysroot/lib64 loader
    loader=("$libraries"/ld-linux*.so.? --inhibit-cache --library-path "$libraries:$OLD_SYSTEM/lib")
    "${loader[@]}" --list "$unpacked/bin/purlin" | tee loaded
    ! grep ' => ' loaded | grep -qvF "$OLD_SYSTEM" || fail "a library of the host was loaded"
    printf '#!/bin/bash\nexec %s "$@"\n' "$(printf '%q ' "${loader[@]}" "$unpacked/bin/purlin")" >purlin
    chmod +x purlin
    "$root/tests/system/install/tour.sh" purlin "$log"
}

# Installs into overlays of the system's directories, and runs the unit's command as systemd would.
check_deb() {
    mount -t tmpfs tmpfs /run
    for directory in /etc /usr /var; do
        mkdir -p "/run/overlay$directory"/{upper,work}
        mount -t overlay overlay -o "lowerdir=$directory,upperdir=/run/overlay$directory/upper,workdir=/run/overlay$directory/work" "$directory"
    done
    # Minimal images tell dpkg to leave out documentation.
    local install=(dpkg --log /dev/null --path-include '/usr/share/*' --install "$dist"/purlin_*.deb) command
    "${install[@]}"
    [[ -z $(dpkg --verify purlin) ]] || fail "installed files differ from their checksums"
    systemd-analyze verify purlin.service
    ls "$(sed -n 's#^Documentation=file://##p' /usr/lib/systemd/system/purlin.service)" /usr/share/bash-completion/completions/purlin
    [[ $(systemctl is-enabled purlin) == disabled ]] || fail "installing enabled the service"

    # A unit's variables are not expanded by a shell: $NAME is split into words, and the file has no quotes.
    command=$(sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/purlin.service)
    local variables
    mapfile -t variables < <(grep '^[A-Z]' /etc/default/purlin)
    local service=(setpriv --reuid 65534 --regid 65534 --clear-groups --no-new-privs
        env -i STATE_DIRECTORY=/var/lib/purlin "${variables[@]}" /bin/sh -c "exec $command")
    install -d -o 65534 -m 750 /var/lib/purlin
    start_node deb "${service[@]}"
    round_trip /usr/bin/purlin

    echo '# edited' >>/etc/default/purlin
    "${install[@]}"
    grep -q '^# edited' /etc/default/purlin || fail "an upgrade replaced the settings"
    stop_node
    start_node deb "${service[@]}"
    is_intact /usr/bin/purlin
    stop_node

    systemctl enable purlin
    dpkg --log /dev/null --purge purlin
    [[ -z $(find /etc/systemd /etc/default /usr/bin -name 'purlin*') ]] || fail "a purge left files behind"
    [[ -s /var/lib/purlin/meta.properties ]] || fail "a purge deleted the data"
}

# Runs the entry point and the health check in the image's files, as the image's user.
check_image() {
    mkdir archive files
    tar -xzf "$dist"/purlin-*-image.tar.gz -C archive
    local config layer entry arguments health variables
    config=archive/$(jq -r '.[0].Config' archive/manifest.json)
    for layer in $(jq -r '.[0].Layers[]' archive/manifest.json); do tar --numeric-owner -xf "archive/$layer" -C files; done
    mapfile -t entry < <(jq -r '.config.Entrypoint[]' "$config")
    mapfile -t arguments < <(jq -r '.config.Cmd[]' "$config")
    mapfile -t health < <(jq -r '.config.Healthcheck.Test[1:][]' "$config")
    mapfile -t variables < <(jq -r '.config.Env[]' "$config")
    grep -q 'BEGIN CERTIFICATE' files/etc/ssl/certs/ca-certificates.crt || fail "the image has no trusted roots"

    # What a container runtime provides. The volume is the only writable directory.
    mkdir -p files/{proc,dev}
    echo '127.0.0.1 localhost' >files/etc/hosts
    touch files/dev/{null,urandom}
    cp -a files/var/lib/purlin volume
    mount --bind -o ro files files
    mount --bind volume files/var/lib/purlin
    mount -t proc proc files/proc
    for device in null urandom; do mount --bind "/dev/$device" "files/dev/$device"; done
    local inside=(env -i "${variables[@]}" "$(command -v chroot)" --userspec "$(jq -r .config.User "$config")" files)

    start_node image "${inside[@]}" "${entry[@]}" "${arguments[@]}"
    "${inside[@]}" "${health[@]}"
    round_trip "${inside[@]}" purlin
    stop_node
    start_node image "${inside[@]}" "${entry[@]}" "${arguments[@]}"
    is_intact "${inside[@]}" purlin
    stop_node
    umount --recursive files
}

if [[ ${2:-} == --inside ]]; then
    ip link set lo up
    drop_test_variables
    enter_scratch
    log=$PWD/app.log
    cp /var/log/dpkg.log "$log"
    "check_$3"
    exit
fi

(cd "$dist" && sha256sum --check --strict SHA256SUMS)
parts=("${@:2}")
((${#parts[@]})) || parts=(tarball old_glibc deb image)
for part in "${parts[@]}"; do
    declare -F "check_$part" >/dev/null || usage tests/system/install/packages.sh
    prefix=
    if [[ $part == old_glibc ]]; then
        oldest=$(dpkg-deb --field "$dist"/purlin_*.deb Depends | sed 's/libc6 (>= \([0-9.]*\)).*/\1/')
        conda_packages "sysroot_linux-${machine#x86_}=$oldest" libgcc
    fi
    as_root env "OLD_SYSTEM=$prefix" unshare --mount --net --pid --fork --kill-child --mount-proc "$root/tests/system/install/packages.sh" "$dist" --inside "$part"
    echo "$part: passed"
done
