"""Tables of wall and CPU seconds: the committed one that the queue schedules by, and those of a run."""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

TABLE = Path(__file__).with_name("timings.tsv")
HEADER = """\
# Wall seconds, CPU seconds, and job. `tests/queue/main.py --record` updates this from the last run.
# A name that ends in * is an estimate for the jobs that start with it and have no row.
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


def expected(table: dict[str, Timing], name: str) -> Timing:
    keys = [name, *(f"{name[:length]}*" for length in range(len(name), -1, -1))]
    return next((table[key] for key in keys if key in table), Timing(30, 30))
