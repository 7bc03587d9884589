"""The clients of `run`. Each prints a line when its measurement starts, one when it ends, and then JSON."""

import contextlib
import pathlib
import subprocess
from collections.abc import Iterator
from typing import IO

import machine
import method
from brokers import kafka


class Native:
    """A program that starts anew for each trial."""

    jvm_pids: tuple[int, ...] = ()

    def __init__(self, program: pathlib.Path) -> None:
        self._program = program

    @contextlib.contextmanager
    def output(self, flags: list[str]) -> Iterator[IO[str]]:
        with subprocess.Popen([self._program, *flags], stdout=subprocess.PIPE, text=True) as process:
            try:
                yield process.stdout
            finally:
                process.kill()

    def close(self) -> None:
        """Nothing runs between trials."""


class Java:
    """tools/Keyed.java, which keeps running between trials so that it stays warm."""

    def __init__(self) -> None:
        java, *words = machine.java_tool("Keyed", kafka.jars())
        self._command = [java, method.KEEP_COMPILERS, *words]
        self._process: subprocess.Popen[str] | None = None

    @property
    def jvm_pids(self) -> tuple[int, ...]:
        return (self._process.pid,)

    @contextlib.contextmanager
    def output(self, flags: list[str]) -> Iterator[IO[str]]:
        if not self._process or self._process.poll() is not None:
            self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        print(*flags, file=self._process.stdin, flush=True)
        try:
            yield self._process.stdout
        except BaseException:
            # The next trial would read the rest of this one's answer.
            self.close()
            raise

    def close(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()


def librdkafka() -> Native:
    machine.need("cc", "gcc")
    if not pathlib.Path("/usr/include/librdkafka").exists():
        machine.install("librdkafka", "librdkafka-dev")
    program = machine.TARGET / "peers/rdkafka"
    program.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cc", "-O2", "-o", program, machine.ROOT / "tests/peers/tools/rdkafka.c", "-lrdkafka"], check=True)
    return Native(program)


#: Builds a client by its name.
BUILD = {"franz-go": lambda: Native(machine.go_tool("keyed")), "Java": Java, "librdkafka": librdkafka}
