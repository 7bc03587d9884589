"""Runs every other command at a tiny size, to show that each part produces its figures; about a minute.

It judges no speed, and needs neither root nor a broker on a JVM. It ends with a list of what it left out.
"""

import concurrent.futures
import json
import math
import os
import sys
import time

from purlin_cluster import Process

from .. import commands, machine, main, options
from ..session import Session

RUN_S_MAX = 600


def check(session: Session, arguments: list[str]) -> str:
    """Runs one command. Returns what is wrong with it, if anything."""
    log = session.scratch / session.name(arguments[0])
    figures = log.with_suffix(".json")
    began = time.monotonic()
    command = [sys.executable, machine.ROOT / "tests/bench/peers/run", *arguments, "--smoke", "--binary", session.binary, "--json", figures]
    with Process(["timeout", "--foreground", RUN_S_MAX, "setpriv", "--pdeathsig", "TERM", *command], log) as process:
        _, waited, usage = os.wait4(process.pid, 0)
        status = process.returncode = os.waitstatus_to_exitcode(waited)
    if status:
        return f"exited with {status}:\n{process.output[-6000:]}"
    tables = json.loads(figures.read_text()) if figures.exists() else {}
    count = 0
    for part in commands.chosen_parts(main.parser().parse_args(arguments)):
        outcomes = [outcome for table in tables.get(part, {}).values() for trials in table.values() for outcome in trials or [{}]]
        if not outcomes or not all(outcome and all(map(math.isfinite, outcome.values())) for outcome in outcomes):
            return f"gave no figures, or not all, for {part}:\n{process.output[-6000:]}"
        count += sum(map(len, outcomes))
    cost = f"{time.monotonic() - began:4.1f} s and {usage.ru_utime + usage.ru_stime:4.1f} CPU s"
    print(f"{count:4} figures in {cost}: {' '.join(arguments)}\n", end="", flush=True)
    return ""


def run(session: Session) -> None:
    known = {name: command for name, (command, _) in commands.load().items() if command is not COMMAND}
    chosen = session.given.commands or known
    if unknown := set(chosen) - set(known):
        sys.exit(f"there is no command {unknown.pop()}")
    runs = [[name, *line.split()] for name in chosen for line in known[name].smoke]
    print(f"Running {session.binary}")
    with concurrent.futures.ThreadPoolExecutor(session.given.jobs) as pool:
        for arguments, fault in zip(runs, pool.map(lambda arguments: check(session, arguments), runs)):
            if fault:
                session.report.fail(f"`tests/bench/peers/run {' '.join(arguments)} --smoke` {fault}")
    print("\nLeft out: Apache Kafka and the other peers on a JVM")
    for name in chosen:
        smoked = {part for arguments in runs if arguments[0] == name for part in commands.chosen_parts(main.parser().parse_args(arguments))}
        if known[name].not_smoked:
            print(f"Left out of {name}: {known[name].not_smoked}")
        elif missing := set(known[name].parts) - smoked:
            session.report.fail(f"{name} has no smoke run of {', '.join(sorted(missing))}, and does not say why")


COMMAND = options.Command(
    {"smoke": run},
    [options.Option("commands", "only these", nargs="*", metavar="COMMAND"), options.whole("--jobs", 6, "the commands that run at once; most of them wait")],
    smoke=[],
)
