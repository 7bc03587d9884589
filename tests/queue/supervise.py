#!/usr/bin/env python3
"""Runs a command, kills what it leaves behind, and measures it with all of its descendants.

    supervise.py job REPORT LIMIT normal|idle COMMAND...
    supervise.py runner BINARY ARGUMENT...

A job also ends after LIMIT seconds, or when stdin closes. Unlike a signal, that works through sudo, and when the
queue is killed. The second form is Cargo's runner, and appends to the report that TEST_RUNNER_REPORT names.
"""

import contextlib
import ctypes
import os
import resource
import select
import signal
import sys
import time

PR_SET_CHILD_SUBREAPER = 36
TIMED_OUT = 124
INTERRUPTED = 130
# A process in a hung file system cannot be killed.
KILL_SECONDS = 20


def descendants() -> list[int]:
    children: dict[int, list[int]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as stat:
            children.setdefault(int(stat.read().rsplit(b") ", 1)[1].split()[1]), []).append(int(pid))
    found = [os.getpid()]
    for parent in found:
        found.extend(children.pop(parent, []))
    return found[1:]


def reap(codes: dict[int, int]) -> bool:
    """Collects the exit codes of children, and returns whether any child is left."""
    try:
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                return True
            code = os.waitstatus_to_exitcode(status)
            codes[pid] = code if code >= 0 else 128 - code
    except ChildProcessError:
        return False


def kill_descendants() -> None:
    deadline = time.monotonic() + KILL_SECONDS
    while reap({}) and time.monotonic() < deadline:
        for pid in descendants():
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)


def spawn(command: list[str], is_idle: bool) -> int:
    if child := os.fork():
        return child
    try:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for ignored_by_python in (signal.SIGPIPE, signal.SIGXFSZ):
            signal.signal(ignored_by_python, signal.SIG_DFL)
        if is_idle:
            # Jobs must stay in one session: with autogroups, a priority counts only within its session.
            os.nice(19)
            with contextlib.suppress(OSError):
                os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        os.execvp(command[0], command)
    except OSError as error:
        print(f"cannot run {command[0]}: {error}", file=sys.stderr, flush=True)
    os._exit(127)


def run(command: list[str], limit: float | None, is_idle: bool) -> int:
    signals, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wakeup)
    for number in (signal.SIGCHLD, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    began, child = time.monotonic(), spawn(command, is_idle)
    codes: dict[int, int] = {}
    while reap(codes) and child not in codes:
        if limit is not None and time.monotonic() - began > limit:
            print(f"\nkilled at the time limit of {limit:g} s", file=sys.stderr)
            return TIMED_OUT
        ready = select.select([signals] if limit is None else [signals, 0], [], [], 0.5)[0]
        if 0 in ready or (ready and set(os.read(signals, 4096)) != {signal.SIGCHLD}):
            return INTERRUPTED
    return codes[child]


def measure(name: str, path: str, command: list[str], limit: float | None = None, is_idle: bool = False) -> int:
    # Orphans and daemons become children of this process, so that their CPU time counts.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    with open(path, "a") as report:
        began = time.monotonic()
        try:
            return run(command, limit, is_idle)
        finally:
            kill_descendants()
            usage = resource.getrusage(resource.RUSAGE_CHILDREN)
            report.write(f"{time.monotonic() - began:.2f}\t{usage.ru_utime + usage.ru_stime:.2f}\t{name}\n")


def main(mode: str, *words: str) -> int:
    if mode == "runner":
        name, has_hash, _ = os.path.basename(words[0]).rpartition("-")
        return measure(name if has_hash else "doctests", os.environ["TEST_RUNNER_REPORT"], list(words))
    report, limit, priority, *command = words
    return measure("job", report, command, float(limit), priority == "idle")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
