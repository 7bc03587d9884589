"""Tables of wall and CPU seconds: the committed one that the queue schedules by, and those of a run."""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

TABLE = Path(__file__).with_name("timings.tsv")
HEADER = """\
# Wall seconds, CPU seconds, and job. `tests/queue/main.py --record` updates this from the last run.
# A name that ends in * is an estimate for the jobs that start with it and have no row, and their least load.
"""


class Timing(NamedTuple):
    wall: float
    cpu: float


def totals(rows: Iterable[tuple[str, Timing]]) -> dict[str, Timing]:
    table: dict[str, Timing] = {}
    for name, timing in rows:
        wall, cpu = table.get(name, Timing(0, 0))
        table[name] = Timing(wall + timing.wall, cpu + timing.cpu)
    return table


def read(path: Path) -> dict[str, Timing]:
    lines = path.read_text().splitlines() if path.exists() else []
    rows = (line.split("\t") for line in lines if not line.startswith("#"))
    return totals((name, Timing(float(wall), float(cpu))) for wall, cpu, name in rows)


def write(path: Path, table: dict[str, Timing]) -> None:
    path.write_text(HEADER + "".join(f"{wall:.1f}\t{cpu:.1f}\t{name}\n" for name, (wall, cpu) in sorted(table.items())))


def rows_for(table: dict[str, Timing], name: str) -> list[Timing]:
    """The job's own row and its closest estimate, where those exist."""
    patterns = (f"{name[:length]}*" for length in range(len(name), -1, -1))
    closest = next((pattern for pattern in patterns if pattern in table), None)
    return [table[key] for key in (name, closest) if key is not None and key in table] or [Timing(30, 30)]


def expected(table: dict[str, Timing], name: str) -> Timing:
    return rows_for(table, name)[0]


def load(table: dict[str, Timing], name: str) -> float:
    """The cores that a job keeps busy. One that was measured on a busy machine looks lighter than it is."""
    return max(cpu / max(wall, 0.1) for wall, cpu in rows_for(table, name))
