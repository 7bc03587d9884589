# shellcheck shell=bash
# Shared by the test scripts, which source it from the repository root.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Outside the checkout, so that a fresh clone finds it. Nodes would complain of a name that starts with PURLIN_.
TEST_CACHE_DIR=$(realpath -m "${TEST_CACHE_DIR:-${XDG_CACHE_HOME:-${HOME:-$target}/.cache}/purlin}")
export TEST_CACHE_DIR
tools=$TEST_CACHE_DIR/tools
export PATH=$PATH:/usr/sbin:/sbin

# The git revisions of the releases that stored data and rolling upgrades stay compatible with.
# shellcheck disable=SC2034
releases=(4cae6ba 1691147 eddd999 497593f c8bc0fc 25835bc8)

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the comment at the top of a script, and exits as misused.
usage() {
    sed -n '2,/^[^#]/s/^# \?//p' "$1" >&2
    exit 2
}

as_root() {
    if ((EUID == 0)); then "$@"; else sudo --preserve-env "$@"; fi
}

apt_install() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=240)
    echo "installing $*" >&2
    as_root "${apt[@]}" update >/dev/null || true
    as_root "${apt[@]}" install -y --no-install-recommends "$@" >/dev/null ||
        fail "install these Debian packages, or their equivalents: $*"
}

# Installs the Debian package of each PROGRAM=PACKAGE whose program is missing.
packages() {
    local missing=() pair
    for pair in "$@"; do
        command -v "${pair%%=*}" >/dev/null || missing+=("${pair##*=}")
    done
    if ((${#missing[@]})); then apt_install "${missing[@]}"; fi
}

# toolchains PROGRAM... fails unless each is recent enough. They are not installed, because Debian's are too old.
toolchains() {
    local -A required=([go]=1.27 [javac]=25 [mvn]=3.10 [node]=26)
    local program found
    for program in "$@"; do
        found=$("$program" --version 2>/dev/null || "$program" version 2>/dev/null || echo 0)
        [[ $found =~ [0-9][0-9.]* ]]
        printf '%s\n' "${required[$program]}" "${BASH_REMATCH[0]}" | sort -CV ||
            fail "the tests need \`$program\` ${required[$program]} or later on the PATH"
    done
}

# cached NAME RECIPE COMMAND... sets `prefix` to a directory in the cache, which the command fills once for each recipe.
# Do not call it in a condition, where bash would ignore failures inside the command.
cached() {
    local digest
    digest=$(sha256sum <<<"$2")
    prefix=$tools/$1-${digest::12}
    mkdir -p "$tools"
    (
        set -e
        flock --wait 1200 9 || fail "another process is still installing $prefix"
        if [[ ! -e $prefix/.complete ]]; then
            rm -rf "$prefix"
            "${@:3}" >&2 9>&-
        fi
        touch "$prefix/.complete"
    ) 9>"$prefix.lock"
}

# Removes the tools that nothing has used for two weeks. Each use truncates the lock file, which sets its time.
prune_tools() {
    local lock
    [[ -d $tools ]] || return 0
    find "$tools" -maxdepth 1 -name '*.lock' -mtime +14 | while read -r lock; do
        rm -rf "${lock%.lock}/.complete" "${lock%.lock}" "$lock"
    done
}

install_venv() {
    "$2" -m venv "$prefix"
    "$prefix/bin/pip" install --quiet --disable-pip-version-check -r "$1"
}

# python_packages REQUIREMENTS_FILE sets `prefix` to a virtual environment. Its Python is that of .python-version, unless
# the file has a line such as "# Python 3.13". One that is missing comes from conda-forge.
python_packages() {
    local version python
    version=$(sed -n 's/^# Python \([0-9.]*\)$/\1/p' "$1")
    : "${version:=$(<.python-version)}"
    if ! python=$("python$version" -c 'import ensurepip, sys; print(sys.executable)' 2>/dev/null); then
        conda_packages "python=$version"
        python=$prefix/bin/python
    fi
    cached venv "$python $("$python" -VV && cat "$1")" install_venv "$1" "$python"
}

install_node_modules() {
    install -D -m 644 "$1" "$prefix/package.json"
    npm install --prefix "$prefix" --no-audit --no-fund --ignore-scripts --loglevel=error
}

# node_packages PACKAGE_JSON sets `prefix` to the directory that holds node_modules.
node_packages() {
    cached node "$(<"$1")" install_node_modules "$1"
}

unpack_debian() {
    local needed program
    as_root apt-get -qq -o DPkg::Lock::Timeout=240 update >/dev/null || true
    # All that they need, whatever this machine has, except the C library.
    mapfile -t needed < <(apt-get -s -o Dir::State::status=/dev/null install --no-install-recommends "$@" |
        awk '$1 == "Inst" && $2 ~ /^z?lib/ && $2 !~ /^libc6|perl/ { print $2 }')
    mkdir -p "$prefix"/{bin,debs,root}
    (cd "$prefix/debs" && apt-get -qq -o APT::Sandbox::User=root download "$@" "${needed[@]}") ||
        fail "cannot download these Debian packages: $*"
    find "$prefix/debs" -name '*.deb' -exec dpkg-deb --extract {} "$prefix/root" ';' -delete
    for program in "$@"; do
        printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' \
            "$(printf '%s:' "$prefix"/root/{,usr/}lib/*-linux-*/)$prefix/root/lib" "$prefix/root/usr/sbin/$program" >"$prefix/bin/$program"
        chmod +x "$prefix/bin/$program"
    done
}

# debian_servers PACKAGE... puts the program of each on the PATH. Installing them would start their services, so they are only unpacked.
debian_servers() {
    local prefix
    cached servers "$* $(</etc/os-release)" unpack_debian "$@"
    PATH=$prefix/bin:$PATH
}

install_conda() {
    command -v micromamba >/dev/null || fail "install micromamba, to fetch $*"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
}

# conda_packages PACKAGE=VERSION... sets `prefix` to an environment with these packages from conda-forge.
conda_packages() {
    cached "${1%%=*}" "$*" install_conda "$@"
}

# conda_tool PROGRAM PACKAGE=VERSION puts a missing program on the PATH.
conda_tool() {
    local prefix
    ! command -v "$1" >/dev/null || return 0
    conda_packages "$2"
    PATH=$PATH:$prefix/bin
}

install_cargo_tool() {
    { command -v micromamba >/dev/null && install_conda "$1=$2"; } ||
        CARGO_PROFILE_DEV_DEBUG=false cargo install "$1" --debug --locked --quiet --version "$2" --root "$prefix"
}

# cargo_tool NAME VERSION puts a Cargo subcommand on the PATH: prebuilt if micromamba is there, or else compiled.
cargo_tool() {
    local prefix
    cached "$1" "$2" install_cargo_tool "$@"
    PATH=$PATH:$prefix/bin
}

# librdkafka's build ignores Cargo's profile, and CFLAGS would rebuild the other C libraries. These variables of its
# makefiles leave out the C++ library, debug info and the costly optimisations.
cheap_librdkafka() { export GNUMAKEFLAGS='LIBSUBDIRS=src CPPFLAGS=-Og\ -fPIC\ -I.'; }

# released_tree RELEASE sets `tree` to a copy of that release's source.
released_tree() {
    tree=$target/released-$1
    mkdir -p "$tree"
    git archive "$1" | tar -x -C "$tree"
    # Cargo refuses a package that lies below a workspace and is no member of it.
    grep -qxF '[workspace]' "$tree/Cargo.toml" || printf '\n[workspace]\n' >>"$tree/Cargo.toml"
}

# released_binary RELEASE sets `released` to its binary: purlin-RELEASE in the directory PURLIN_TEST_RELEASES,
# which is built from git if it is missing.
released_binary() {
    released=$(realpath -m "${PURLIN_TEST_RELEASES:-$TEST_CACHE_DIR/releases}/purlin-$1")
    [[ ! -x $released ]] || return 0
    released_tree "$1"
    cargo build --locked --manifest-path "$tree/Cargo.toml" --target-dir "$tree/target"
    install -D "$tree/target/debug/purlin" "$released.$$"
    mv "$released.$$" "$released"
}

# Sets PURLIN_TEST_BINARY to a release build, unless the variable names a binary.
optimised_binary() {
    [[ -n ${PURLIN_TEST_BINARY:-} ]] || cargo build --locked --release -p purlin
    PURLIN_TEST_BINARY=$(realpath -e "${PURLIN_TEST_BINARY:-$target/release/purlin}")
    export PURLIN_TEST_BINARY
}

# A node rejects unknown PURLIN_ variables, so a script that starts one drops those of the tests.
drop_test_variables() {
    unset "${!PURLIN_@}"
}

# Polls a command for up to a minute, and shows its output if it never succeeds.
eventually() {
    local deadline=$((SECONDS + 60)) output
    until output=$("$@" 2>&1); do
        ((SECONDS < deadline)) || fail "timed out: $*"$'\n'"$output"
        sleep 0.2
    done
}

# Moves to a temporary directory. At exit, background jobs are killed and it is removed.
enter_scratch() {
    scratch=$(mktemp -d)
    trap '{ jobs -p | xargs -r kill -9 || true; wait; } 2>/dev/null; rm -rf "$scratch"' EXIT
    cd "$scratch" || exit
    # Commands without an address must not reach the developer's current context.
    export XDG_CONFIG_HOME=$scratch/config
}

# start_node [OPTION]... NAME COMMAND... runs a node in the background, and returns as soon as it is ready.
# Its output is in NAME.out and NAME.err, and $! is its process id.
#   --ports FIRST   adds three loopback addresses, on the ports from FIRST; with 0 the kernel chooses them
#   --no-wait       returns at once, for nodes that need each other to become ready
start_node() {
    local addresses=() waits=1 flag port
    while [[ $1 == --* ]]; do
        case $1 in
        --ports)
            port=$2
            for flag in --kafka --rpc --admin; do
                addresses+=("$flag" "127.0.0.1:$port")
                port=$((port ? port + 1 : 0))
            done
            shift
            ;;
        --no-wait) waits=0 ;;
        *) fail "start_node has no option $1" ;;
        esac
        shift
    done
    : >"$1.out"
    "${@:2}" "${addresses[@]}" >"$1.out" 2>>"$1.err" &
    ((waits)) || return 0
    { timeout 60 tail --lines +1 --follow --pid $! "$1.out" || true; } | grep -q '^ready ' ||
        fail "no ready line from ${*:2}"$'\n'"$(<"$1.err")"
}

# side_by_side COMMAND ARGUMENT... runs the command once for each argument, all at the same time, and then prints each
# output in one piece. Do not call it in a condition, where bash would ignore failures inside the command.
side_by_side() {
    local outputs argument failed=()
    local -A runs
    outputs=$(mktemp -d)
    for argument in "${@:2}"; do
        # A background job would ignore Ctrl-C.
        (
            trap - INT
            "$1" "$argument"
        ) &>"$outputs/$argument" &
        runs[$argument]=$!
    done
    for argument in "${@:2}"; do
        wait "${runs[$argument]}" || failed+=("$argument")
        cat "$outputs/$argument"
    done
    rm -r "$outputs"
    ((${#failed[@]} == 0)) || fail "these parts failed: ${failed[*]}"
}

# pytest_suite DIRECTORY ARGUMENT... installs the suite's requirements, and runs it unless the argument is `install`.
# Most tests wait for processes, so a run without arguments has four workers.
pytest_suite() {
    python_packages "$1/requirements.txt"
    [[ ${2:-} != install ]] || return 0
    PURLIN_TEST_BINARY=$(realpath -e "${PURLIN_TEST_BINARY:-$target/debug/purlin}") || fail "run \`cargo build\` first"
    export PURLIN_TEST_BINARY PYTHONPATH=$PWD/tests/support/scripts PYTHONDONTWRITEBYTECODE=1 PYTEST_DISABLE_PLUGIN_AUTOLOAD=1
    (($# > 1)) || set -- "$1" -n 4
    PATH=$prefix/bin:$PATH exec python -m pytest -c tests/support/scripts/pytest.ini --rootdir . "$@"
}
