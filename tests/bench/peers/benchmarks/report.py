"""The output: a Markdown table for each load, with medians, ranges, and the ratios that the rules allow."""

import json
import statistics
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from .meter import CLIENT_COMPILING, COMPILING, IDLE

#: The figures of one trial, by their titles. The title of a latency ends in ", ms".
Outcome = Mapping[str, float]
#: Each system's outcomes, in the order of the turns.
Results = Mapping[str, Sequence[Outcome]]
#: The systems above and below the line of a ratio.
Pair = tuple[str, str]

CONDITIONS = (COMPILING, CLIENT_COMPILING, IDLE)
COMPILING_PERCENT_MAX = 5
#: On a busier machine, latency is mostly the wait for a core.
IDLE_PERCENT_MIN = 30
#: A larger difference is more often a fault of the measurement than a lead.
RATIO_MAX = 5
BUSY, COLD, LARGE = "too busy", "not warm", "(!)"
MARKS = {
    BUSY: f"latencies are compared only where both systems leave {IDLE_PERCENT_MIN} % of the machine idle",
    COLD: f"a JVM's compilers took at least {COMPILING_PERCENT_MAX} % of its CPU in every trial; raise --jvm-warm-up",
    LARGE: f"a factor of more than {RATIO_MAX}; find its cause before you quote it",
}


def progress(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def number(value: float) -> str:
    """Formats a value with about three significant digits."""
    return f"{value:,.{0 if abs(value) >= 100 else 1 if abs(value) >= 10 else 2 if abs(value) >= 0.1 else 3}f}"


def summary(values: Sequence[float]) -> str:
    spread = f" ({number(min(values))} to {number(max(values))})" if len(values) > 1 else ""
    return number(statistics.median(values)) + spread if values else ""


def median(outcomes: Iterable[Outcome], figure: str) -> float:
    return statistics.median(outcome[figure] for outcome in outcomes)


def compiling_percent(outcome: Outcome) -> float:
    """Of the colder JVM. A cold client would pull every ratio towards 1."""
    return max(outcome.get(COMPILING, 0), outcome.get(CLIENT_COMPILING, 0))


def ratio(figure: str, above: Sequence[Outcome], below: Sequence[Outcome]) -> str:
    """Summarises the ratios between the trials of each turn, without those that were not a fair comparison."""
    turns = [(one, other) for one, other in zip(above, below) if figure in one and other.get(figure, 0) > 0]
    if not turns or figure in CONDITIONS:
        return ""
    turns = [turn for turn in turns if all(compiling_percent(trial) < COMPILING_PERCENT_MAX for trial in turn)]
    if not turns:
        return COLD
    if figure.endswith(", ms"):
        turns = [turn for turn in turns if all(trial.get(IDLE, 100) >= IDLE_PERCENT_MIN for trial in turn)]
    if not turns:
        return BUSY
    ratios = [one[figure] / other[figure] for one, other in turns]
    return summary(ratios) + ("" if 1 / RATIO_MAX <= statistics.median(ratios) <= RATIO_MAX else f" {LARGE}")


def against_first(systems: Iterable[str]) -> list[Pair]:
    first, *others = systems
    return [(other, first) for other in others]


def markdown(rows: list[list[str]]) -> str:
    widths = [max(3, *map(len, column)) for column in zip(*rows)]
    rows = [rows[0], ["-" * width for width in widths], *rows[1:]]
    return "\n".join("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths)) + " |" for row in rows)


class Report:
    """Prints each table at once, and keeps its trials in a JSON file, so that an interrupted run loses nothing."""

    def __init__(self, json_file: Path | None) -> None:
        self.failures: list[str] = []
        self._json_file = json_file
        self._tables: dict[str, dict[str, Results]] = {}
        self._part = ""
        self._marks: set[str] = set()

    def begin(self, part: str) -> None:
        self._part = part

    def table(self, title: str, results: Results, pairs: Iterable[Pair] | None = None) -> None:
        """By default, the first system is compared with each of the others."""
        first, *others = results
        pairs = [(first, other) for other in others] if pairs is None else pairs
        found = dict.fromkeys(figure for outcomes in results.values() for outcome in outcomes for figure in outcome)
        figures = [figure for figure in found if figure not in CONDITIONS] + [one for one in CONDITIONS if one in found]
        rows = [["", *figures]]
        for system, outcomes in results.items():
            rows.append([system, *(summary([one[figure] for one in outcomes if figure in one]) for figure in figures)])
        for above, below in pairs:
            rows.append([f"{above} / {below}", *(ratio(figure, results[above], results[below]) for figure in figures)])
        text = markdown(rows)
        print(f"## {title}\n\n{text}\n", flush=True)
        self._marks.update(mark for mark in MARKS if mark in text)
        self._tables.setdefault(self._part, {})[title] = results
        if self._json_file:
            self._json_file.write_text(json.dumps(self._tables, indent=1))

    def figures(self, title: str, outcomes: Mapping[str, Outcome]) -> None:
        """Prints a table of single trials, without ratios."""
        self.table(title, {name: [outcome] for name, outcome in outcomes.items()}, [])

    def fail(self, why: str) -> None:
        self.failures.append(f"{self._part}: {why}")
        progress(f"FAILED: {self.failures[-1]}")

    def end(self) -> None:
        for mark in sorted(self._marks):
            print(f"- {mark}: {MARKS[mark]}")
        for failure in self.failures:
            print(f"- FAILED: {failure.splitlines()[0]}")
