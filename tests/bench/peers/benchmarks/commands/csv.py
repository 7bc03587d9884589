"""Loading a 1 GB CSV file, beside the same records as JSON Lines; about five minutes.

The rows are orders of about 200 bytes, with one quoted cell. Memory is the command's peak of anonymous memory, for a
tenth of the file and for all of it. Fails if CSV loads at less than half the rate, or if its memory grows.
"""

import functools
import json
import time
from pathlib import Path

from .. import machine, options
from ..brokers.purlin import Purlin
from ..meter import Peak
from ..session import Session

FIELDS = {"id": "long", "customer": "string", "total": "double", "gift": "boolean", "note": "string"}
NOTE = "leave it at the door, or with the neighbour at number 12 if nobody is in; " * 2 + "thank you"
CSV_ROW = f'%d,customer-%d,%d.25,FALSE,"{NOTE}"\r\n'
JSON_ROW = f'{{"id":%d,"customer":"customer-%d","total":%d.25,"gift":false,"note":"{NOTE}"}}\n'
#: The producer's buffer fills to its bound only in a longer run.
GROWTH_MB_MAX = 48


def write(path: Path, header: str, row: str, count: int) -> Path:
    with path.open("w") as file:
        file.write(header)
        file.writelines(row % (n, n % 99991, n % 2000) for n in range(count))
    return path


def load(session: Session, cluster: Purlin, *words: object) -> tuple[float, float]:
    """Returns the seconds, and the peak memory in MB."""
    with cluster.topic(session.name("orders"), 6) as topic:
        began = time.monotonic()
        with cluster.spawn("produce", topic, "-q", *words) as process, Peak(process.pid) as peak:
            machine.finish(process)
        return time.monotonic() - began, peak.mb


def run(session: Session) -> None:
    records = session.given.records
    session.need_disk(1000 * records)
    cluster = session.start(functools.partial(Purlin, has_registry=True))
    fields = [{"name": name, "type": kind} for name, kind in FIELDS.items()]
    cluster.run("schema", "register", "order", "-", input=json.dumps({"type": "record", "name": "Order", "fields": fields}))
    tenth, whole = (write(session.scratch / f"{part}.csv", ",".join(FIELDS) + "\r\n", CSV_ROW, records // part) for part in (10, 1))
    lines = write(session.scratch / "all.jsonl", "", JSON_ROW, records)
    outcomes = {}
    for title, flags in (("stored as JSON", []), ("stored as Avro", ["--schema", "order"])):
        _, tenth_mb = load(session, cluster, "-i", "csv", tenth, *flags)
        json_s, _ = load(session, cluster, lines, *flags)
        csv_s, whole_mb = load(session, cluster, "-i", "csv", whole, *flags)
        outcomes[title] = {"JSON Lines, s": json_s, "CSV, s": csv_s, "MB for a tenth": tenth_mb, "MB for all": whole_mb}
        session.require(csv_s <= 2 * json_s, f"CSV {title} loads at less than half the rate of JSON Lines")
        session.require(whole_mb - tenth_mb <= GROWTH_MB_MAX, f"the memory for CSV {title} grows with the file")
    session.report.figures(f"Loading {records:,} records", outcomes)


COMMAND = options.Command({"csv": run}, [options.whole("--records", 5_100_000, "the rows of the file", least=10)], smoke=["--records 100"])
