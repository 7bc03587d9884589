"""This machine: the tools that are installed or built on it, scratch space, and waiting for processes."""

import fcntl
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, TypeVar

from purlin_cluster import Process

ROOT = Path(__file__).resolve().parents[4]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
TOOLS = ROOT / "tests/bench/peers/tools"
#: A program or an event that takes this long is given up.
HUNG_S = 1_200

T = TypeVar("T")


def until(what: str, probe: Callable[[], T | None], pause_s: float = 0.05, limit_s: float = HUNG_S) -> T:
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + limit_s
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise RuntimeError(f"waited {limit_s} s for {what}")
        time.sleep(pause_s)
    return result


def output(command: Iterable[object], **options: Any) -> str:
    """Runs a command that has to succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=HUNG_S, **options)
    if done.returncode:
        raise RuntimeError(f"`{' '.join(words)[:500]}` exited with {done.returncode}:\n{done.stderr[-3000:]}")
    return str(done.stdout)


def check_alive(process: Process) -> None:
    if process.poll() is not None:
        raise RuntimeError(f"{process.log.stem} exited with {process.returncode}:\n{process.output[-3000:]}")


def finish(process: Process) -> None:
    """Waits for a program that has to succeed."""
    if process.wait(HUNG_S):
        check_alive(process)


def exit_on_signals() -> None:
    """Makes Ctrl-C, SIGTERM and a lost terminal unwind the program, which removes its processes and files."""
    for one in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(one, lambda number, _: sys.exit(f"ended by {signal.Signals(number).name}"))


def scratch() -> tempfile.TemporaryDirectory[str]:
    """A temporary folder. It is beside the builds unless TMPDIR is set, because /tmp may be in memory."""
    TARGET.mkdir(parents=True, exist_ok=True)
    return tempfile.TemporaryDirectory(prefix="peers-", dir=os.environ.get("TMPDIR", TARGET))


def need(program: str, package: str) -> None:
    if not shutil.which(program):
        install(package)


def toolchains(*programs: str) -> None:
    """Exits unless these are recent enough."""
    check = ["bash", "-c", 'source tests/support/scripts/lib.sh && toolchains "$@"', "-", *programs]
    if subprocess.run(check, cwd=ROOT).returncode:
        sys.exit(1)


def install(package: str) -> None:
    if os.geteuid() != 0 or not shutil.which("apt-get"):
        sys.exit(f"install Debian's package {package}, or its equivalent")
    command = ["apt-get", "install", "-y", "--no-install-recommends", package]
    if subprocess.run(command, stdout=subprocess.DEVNULL).returncode:
        # A new machine does not know any packages yet.
        output(["apt-get", "update"])
        output(command)


def purlin(binary: str | None) -> str:
    """Returns the binary that was named, or else a fully optimised build of this checkout."""
    if not binary:
        subprocess.run(["cargo", "build", "--profile", "dist", "-p", "purlin"], cwd=ROOT, check=True)
        binary = str(TARGET / "dist/purlin")
    if not os.access(binary, os.X_OK):
        sys.exit(f"there is no program {binary}")
    return str(Path(binary).resolve())


def cached(name: str, sources: Iterable[Path], build: Callable[[Path], object]) -> Path:
    """Returns a folder that `build` fills once for these sources. It is laid out as by `cached` in tests/support/scripts/lib.sh."""
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    folder = Path(os.environ.get("TEST_CACHE_DIR", TARGET / "peers"), "tools", f"peers-{name}-{digest[:12]}")
    folder.mkdir(parents=True, exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / ".complete").exists():
            build(folder)
            (folder / ".complete").touch()
    return folder


def go_tool(name: str) -> Path:
    """Compiles one of the Go programs in tools/."""

    def build(folder: Path) -> None:
        toolchains("go")
        output(["env", "CGO_ENABLED=0", "go", "build", "-o", folder / name, f"./{name}"], cwd=TOOLS)

    return cached(name, [TOOLS / name / "main.go", TOOLS / "go.mod"], build) / name


def jars(name: str, pom_file: Path, *flags: str) -> str:
    """Returns the class path of a Maven project's dependencies, which are fetched once."""
    pom = pom_file.read_text()
    folder = TARGET / "peers" / name
    stamp = folder / "installed"
    if not stamp.exists() or stamp.read_text() != pom:
        toolchains("javac", "mvn")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "pom.xml").write_text(pom)
        copy = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={folder}/jars", *flags]
        subprocess.run(copy, cwd=folder, check=True, stdout=sys.stderr)
        stamp.write_text(pom)
    return f"{folder}/jars/*"
