"""What this machine has: where builds go, and programs that can be installed."""

import contextlib
import functools
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile

#: Memory that is touched at most: a row takes no more, and a shared host may not have all that it promised.
TOUCHED_BYTES_MAX = 8_000_000_000

ROOT = pathlib.Path(__file__).resolve().parents[2]
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()


def need(program, package):
    """Installs a program from Debian's packages, if it is missing."""
    if not shutil.which(program):
        install(program, package)


def install(what: str, package: str) -> None:
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        sys.exit(f"{what} is missing: install it (Debian's package is {package})")
    command = ["apt-get", "install", "-y", "--no-install-recommends", package]
    if subprocess.run(command, check=False, stdout=subprocess.DEVNULL).returncode != 0:
        # A new machine does not know any packages yet.
        subprocess.run(["apt-get", "update"], check=True, stdout=subprocess.DEVNULL)
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def touch_memory():
    """The first use of a page is slow on a virtual machine: whoever is measured first would pay for it."""
    free = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    # A container may have less than its host, and is killed for taking more.
    with contextlib.suppress(OSError, ValueError):
        free = min(free, int(pathlib.Path("/sys/fs/cgroup/memory.max").read_text()))
    room = bytearray(min(free * 8 // 10, TOUCHED_BYTES_MAX))
    for place in range(0, len(room), os.sysconf("SC_PAGE_SIZE")):
        room[place] = 1


def end_well():
    """Has Ctrl-C, SIGTERM and a lost terminal end the script with its processes and files gone."""
    for one in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(one, lambda number, _: sys.exit(f"ended by {signal.Signals(number).name}"))


def scratch():
    """A folder for logs, gone in the end: beside the builds, unless TMPDIR says where, since /tmp may lie in memory."""
    TARGET.mkdir(parents=True, exist_ok=True)
    return tempfile.TemporaryDirectory(prefix="peers-", dir=os.environ.get("TMPDIR", TARGET))


def file_system(folder):
    """What the folder lies on."""
    here, best = os.path.realpath(folder) + "/", ("", "unknown")
    with open("/proc/self/mounts", encoding="utf-8") as mounts:
        for place, kind in (line.split()[1:3] for line in mounts):
            if here.startswith(place.rstrip("/") + "/"):
                best = max(best, (place, kind))
    return best[1]


def check_room(folder, needed):
    """A disk that fills up half-way would spoil hours, and one in memory would say nothing."""
    if file_system(folder) in ("tmpfs", "ramfs"):
        sys.exit(f"{folder} lies in memory, where nothing has to be synced; set TMPDIR to a folder on a disk")
    free = shutil.disk_usage(folder).free
    if free < needed:
        sys.exit(f"{folder} has {free / 1e9:.0f} GB free, and {needed / 1e9:.0f} GB may be written at a time;"
                 " set TMPDIR, or ask for less")


def purlin(binary):
    """The binary that was named, or else a fully optimised build of this checkout."""
    if not binary:
        subprocess.run(["cargo", "build", "--profile", "dist", "-p", "purlin"], cwd=ROOT, check=True)
        binary = TARGET / "dist/purlin"
    if not os.access(binary, os.X_OK):
        sys.exit(f"there is no program {binary}")
    return os.fspath(pathlib.Path(binary).resolve())


@functools.cache
def go_tool(name):
    """Compiles one of the Go programs in tools/."""
    need("go", "golang-go")
    program = TARGET / "peers" / name
    subprocess.run(["env", "CGO_ENABLED=0", "go", "build", "-o", program, f"./{name}"],
                   cwd=ROOT / "tests/peers/tools", check=True)
    return program


def java_tool(name: str, jars: str) -> list[str]:
    """Compiles one of the Java programs in tools/, and returns the command that runs it."""
    source, classes = ROOT / f"tests/peers/tools/{name}.java", TARGET / "peers/classes"
    compiled = classes / f"{name}.class"
    if not compiled.exists() or compiled.stat().st_mtime < source.stat().st_mtime:
        need("javac", "default-jdk-headless")
        subprocess.run(["javac", "-proc:none", "-cp", jars, "-d", classes, source], check=True)
    return ["java", "-cp", f"{classes}:{jars}", name]


@contextlib.contextmanager
def single_node(binary, *flags):
    """A new node on loopback. Yields its scratch directory, and the fields of its `ready` line with its `pid`."""
    with scratch() as folder:
        ports = (f"--{port}=127.0.0.1:0" for port in ("kafka", "rpc", "admin"))
        node = subprocess.Popen([binary, "node", "init", "--data-dir", f"{folder}/data", *ports, *flags],
                                stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        try:
            yield folder, dict(word.split("=") for word in node.stdout.readline().split()[1:]) | {"pid": node.pid}
        finally:
            node.kill()
            node.wait()
