"""The programs in tools/ that make the loads. Each prints "start" and "end" around its measurement, and then JSON."""

import contextlib
import json
import subprocess
from collections.abc import Iterable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from purlin_cluster import Process

from . import machine
from .brokers import kafka
from .meter import CLIENT_COMPILING, COMPILING, KEEP_COMPILERS, Meter
from .session import Session


class Client(Protocol):
    def run(self, flags: Iterable[str], *meters: AbstractContextManager[object]) -> dict[str, float]:
        """Runs one trial, with the meters entered for the time of its measurement. Returns the program's figures."""


def follow(process: Process, meters: Iterable[AbstractContextManager[object]]) -> dict[str, float]:
    def next_line() -> bytes:
        assert process.stdout
        if not (line := process.stdout.readline()):
            raise RuntimeError(f"the client {process.log.stem} failed:\n{process.output[-3000:]}")
        return line

    next_line()
    with contextlib.ExitStack() as stack:
        for meter in meters:
            stack.enter_context(meter)
        next_line()
    return dict(json.loads(next_line()))


class Native:
    """A program that starts anew for each trial."""

    def __init__(self, session: Session, program: Path) -> None:
        self._program = program
        self._log = session.scratch / f"{program.name}.log"

    def run(self, flags: Iterable[str], *meters: AbstractContextManager[object]) -> dict[str, float]:
        with Process([self._program, *flags], self._log, stdout=subprocess.PIPE) as process:
            figures = follow(process, meters)
            machine.finish(process)
        return figures


def go(session: Session, name: str) -> Native:
    return Native(session, machine.go_tool(name))


def librdkafka(session: Session) -> Native:
    source = machine.TOOLS / "rdkafka.c"

    def build(folder: Path) -> None:
        machine.need("cc", "gcc")
        machine.output(["cc", "-std=gnu23", "-O2", "-o", folder / "rdkafka", source, "-lrdkafka"])

    if not Path("/usr/include/librdkafka").exists():
        machine.install("librdkafka-dev")
    return Native(session, machine.cached("rdkafka", [source], build) / "rdkafka")


class Java:
    """Runs tools/Keyed.java, and keeps it between trials so that it stays warm."""

    def __init__(self, session: Session) -> None:
        source = machine.TOOLS / "Keyed.java"

        def build(folder: Path) -> None:
            machine.toolchains("javac")
            machine.output(["javac", "--release", "25", "-proc:none", "-cp", kafka.jars(), "-d", folder, source])

        # The optimising compiler would take most of a smoke run's CPU.
        flags = ["-XX:TieredStopAtLevel=1"] if session.given.smoke else []
        self._command = ["java", KEEP_COMPILERS, *flags, "-cp", f"{machine.cached('java', [source], build)}:{kafka.jars()}", "Keyed"]
        self._session = session
        self._process: Process | None = None

    def run(self, flags: Iterable[str], *meters: AbstractContextManager[object]) -> dict[str, float]:
        if not self._process or self._process.poll() is not None:
            log = self._session.scratch / "java.log"
            self._process = Process(self._command, log, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            self._session.stack.enter_context(self._process)
            assert self._process.stdout
            # Once it has said that it is ready, its compiler threads exist.
            self._process.stdout.readline()
        assert self._process.stdin
        own = Meter([self._process.pid])
        self._process.stdin.write(("\t".join(flags) + "\n").encode())
        try:
            figures = follow(self._process, [own, *meters])
        except BaseException:
            # The next trial would read the rest of this one's output.
            self._process.kill()
            self._process.wait()
            raise
        return figures | {CLIENT_COMPILING: own.read().conditions.get(COMPILING, 0)}
