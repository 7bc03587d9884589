# shellcheck shell=bash
# Shared by the test scripts, which source it from the repository root.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$target/tools
export PATH=$PATH:/usr/sbin:/sbin

# The git revisions of the releases that stored data, rolling upgrades and the Rust API stay compatible with.
# shellcheck disable=SC2034
releases=(4cae6ba 1691147 eddd999 497593f)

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

python_with_venv() {
    python3 -c 'import ensurepip' 2>/dev/null || apt_install python3 python3-venv
}

# conda_packages PACKAGE=VERSION... sets `prefix` to an environment with these packages from conda-forge.
conda_packages() {
    prefix=$tools/${1/=/-}
    [[ ! -e $prefix/.complete ]] || return 0
    command -v micromamba >/dev/null || fail "install micromamba, to fetch $*"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$@"
    touch "$prefix/.complete"
}

# conda_tool PROGRAM PACKAGE=VERSION puts a missing program on the PATH.
conda_tool() {
    local prefix
    ! command -v "$1" >/dev/null || return 0
    conda_packages "$2"
    PATH=$PATH:$prefix/bin
}

# cargo_tool NAME VERSION puts a Cargo subcommand on the PATH: prebuilt if micromamba is there, or else compiled.
cargo_tool() {
    local prefix=$tools/$1-$2
    if [[ ! -x $prefix/bin/$1 ]]; then
        { command -v micromamba >/dev/null &&
            micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$1=$2"; } ||
            CARGO_PROFILE_DEV_DEBUG=false cargo install "$1" --debug --locked --quiet --version "$2" --root "$prefix"
    fi
    PATH=$PATH:$prefix/bin
}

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
    released=$(realpath -m "${PURLIN_TEST_RELEASES:-$target/releases}/purlin-$1")
    [[ ! -x $released ]] || return 0
    released_tree "$1"
    cargo build --locked --manifest-path "$tree/Cargo.toml" --target-dir "$tree/target"
    install -D "$tree/target/debug/purlin" "$released"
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

# start_node NAME COMMAND... runs a node in the background until it is ready. $! is its process id.
start_node() {
    local name=$1 deadline=$((SECONDS + 60))
    shift
    : >"$name.out"
    "$@" >"$name.out" 2>>"$name.err" &
    until grep -q '^ready ' "$name.out"; do
        if ! kill -0 $! 2>/dev/null || ((SECONDS > deadline)); then fail "no ready line from $*"$'\n'"$(<"$name.err")"; fi
        sleep 0.1
    done
}
