# shellcheck shell=bash
# Stand-ins for `ssh` and `systemctl`. A machine is a loopback address, and a directory under /mnt/machines that
# holds its /etc/default and /var/lib. Only for a mount namespace with its own /mnt and /etc/hosts.

# add_machine NAME ADDRESS
add_machine() {
    mkdir -p "/mnt/machines/$1"/{default,lib/purlin}
    echo "$2" >"/mnt/machines/$1/address"
    echo "$2 $1" >>/etc/hosts
}

# ssh root@NAME COMMAND...
ssh() {
    local home=/mnt/machines/${1#root@}
    MACHINE=$home unshare --mount bash -ec "mount --bind $home/default /etc/default; mount --bind $home/lib /var/lib; ${*:2}"
}

# Runs the shipped unit's ExecStart with the machine's environment file.
start_unit() {
    local settings command
    # The machines share one network, so each binds only its own address.
    mapfile -t settings < <(sed "/^#/d; /^$/d; s/0\.0\.0\.0/$(<"$MACHINE/address")/g" /etc/default/purlin)
    command=$(sed -n 's|^ExecStart=/usr/bin/||p' /mnt/purlin.service)
    # Restart=on-failure: a join gives up if its seeds are slow to start.
    env "${settings[@]}" STATE_DIRECTORY=/var/lib/purlin setsid bash -c \
        "for _ in 1 2 3; do $command; ((\$? == 1)) || break; done" >>"$MACHINE/log" 2>&1 </dev/null &
}

# signal_unit SIGNAL also waits until the node has released its directory.
signal_unit() {
    kill "-$1" "$(cut -d' ' -f2 /var/lib/purlin/lock)"
    flock --wait 90 /var/lib/purlin/lock true
}

systemctl() {
    case $* in
    'enable --now purlin' | 'start purlin') start_unit ;;
    'stop purlin') signal_unit TERM ;;
    *) fail "there is no stand-in for: systemctl $*" ;;
    esac
}

export -f ssh start_unit signal_unit systemctl fail
