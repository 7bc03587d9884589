"""Measures Purlin, alone and beside its peers. Tables go to stdout, and progress to stderr.

A cell has the median of its trials, and their range. Systems take turns, and a ratio pairs the trials of one turn.
"""

import argparse
import contextlib
import resource
import traceback
from pathlib import Path

from . import commands, machine, options
from .report import Report
from .session import FAILURES, Session


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(prog="tests/bench/peers/run", description=__doc__)
    subcommands = top.add_subparsers(dest="command", required=True, metavar="COMMAND")
    for name, (command, text) in commands.load().items():
        own = subcommands.add_parser(name, help=text.splitlines()[0], description=text, formatter_class=argparse.RawDescriptionHelpFormatter)
        own.set_defaults(run=command, baseline=None, no_peer=False, jvm_warm_up=0)
        own.add_argument("--binary", help="the purlin to measure; by default a dist build of this checkout")
        own.add_argument("--json", type=Path, metavar="FILE", help="also write every trial there")
        own.add_argument("--smoke", action="store_true", help="only show that it works: no warm-ups, rests or bounds")
        if len(command.parts) > 1:
            options.only(command.parts, [part for part in command.parts if part not in command.on_request]).add_to(own)
        for option in command.options:
            option.add_to(own)
    return top


def main() -> int:
    given = parser().parse_args()
    machine.exit_on_signals()
    # Some loads open thousands of connections.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    report = Report(given.json)
    for name in commands.chosen_parts(given):
        report.begin(name)
        try:
            with contextlib.ExitStack() as stack:
                given.run.parts[name](Session(given, report, stack))
        except FAILURES as error:
            traceback.print_exc()
            report.fail(str(error))
    report.end()
    return 1 if report.failures else 0
