"""A backlog takes bounded memory, whatever its days and columns."""

import base64
import json
import random
import time
from contextlib import suppress

import pytest
from marks import soak
from sinks import DAY_MS, Sink

MIB = 2**20


def peak_of_run(sink: Sink) -> int:
    peak, deadline = 0, time.monotonic() + 1800
    with sink.spawn("--exit-at-end") as run:
        while run.poll() is None and time.monotonic() < deadline:
            # A process that has just ended shows no memory.
            with suppress(IndexError):
                peak = run.memory("VmHWM")
            time.sleep(0.05)
        assert run.returncode == 0, run.output
    print(f"peak: {peak // MIB} MiB")
    return peak


@pytest.mark.parametrize(("days", "columns", "rows", "padding"), [
    (100, 1, 2000, 0),
    soak(2, 500, 50, 0),
    pytest.param(1000, 1, 100_000, 6000, marks=pytest.mark.full),
    pytest.param(1, 1, 100_000, 6000, marks=pytest.mark.full),
    pytest.param(1000, 500, 30_000, 0, marks=pytest.mark.full),
])
def test_a_backlog_stays_under_512_mib(sink: Sink, days: int, columns: int, rows: int, padding: int) -> None:
    def record(number: int) -> dict[str, object]:
        value = dict.fromkeys(names, number) | {"text": base64.b64encode(random.randbytes(padding)).decode()}
        return {"value": json.dumps(value), "timestamp": number % days * DAY_MS}

    names = [f"c{it}" for it in range(columns)]
    sink.create_topic()
    sink.configure('[sink.columns]\ntext = "string"\n' + "".join(f'{it} = "long"\n' for it in names))
    for start in range(0, rows, 10_000):
        sink.cluster.produce(sink.name, map(record, range(start, min(rows, start + 10_000))))
    assert peak_of_run(sink) < 512 * MIB
    assert sink.select(f"count(*), sum({names[-1]})") == [(rows, sum(range(rows)))]
    if days == 1:
        files = f"read_parquet('{sink.path}/data/*.parquet', filename = true, file_row_number = true)"
        shifts = sink.readers.sql(f"select count(distinct _offset - file_row_number) n from {files} group by filename")
        assert {it["n"] for it in shifts} == {1}, "row groups keep their order"
    sizes = [it.stat().st_size for it in sink.path.rglob("*.parquet")]
    assert max(sizes) < (128 + 16) * MIB, "a file ends with the row group that passes 128 MiB"
    if rows <= 2000:
        assert len(sizes) == days
    sink.cluster.run("topic", "delete", sink.name, "--yes")


@pytest.mark.full
def test_memory_is_flat_at_ten_times_a_backlog_of_500_columns_and_1000_days(sink: Sink) -> None:
    # The smaller backlog must already commit while its open files are full, since the peak is the sum of both.
    names, rows, peaks = [f"c{it}" for it in range(500)], 50_000, []
    values = [json.dumps({it: random.randrange(100) for it in names}, separators=(",", ":")) for _ in range(1000)]
    for count in (rows, 10 * rows):
        sink.create_topic()
        sink.path = sink.path.with_name(f"table-{count}")
        sink.configure("[sink.columns]\n" + "".join(f'{it} = "long"\n' for it in names))
        for start in range(0, count, 10_000):
            numbers = range(start, start + 10_000)
            sink.cluster.produce(sink.name, ({"value": values[it % 1000], "timestamp": it * 1000 // count * DAY_MS} for it in numbers))
        peaks.append(peak_of_run(sink))
        summary = sink.table().current_snapshot().summary
        assert int(summary["total-records"]) == count
        assert int(summary["total-data-files"]) < 1100, "days that come in order get about one file each"
        sink.cluster.run("topic", "delete", sink.name, "--yes")
    assert max(peaks) < 512 * MIB and peaks[1] < 1.25 * peaks[0]


@pytest.mark.full
def test_upserts_of_five_million_keys_stay_under_512_mib(sink: Sink) -> None:
    keys = 5_500_000
    sink.create_topic()
    sink.configure('mode = "upsert"\nkey = ["id"]\ncolumns = { id = "long", step = "int" }')
    for step in (1, 10):
        sink.cluster.run("produce", sink.name, input="".join(f'{{"id":{it},"step":{step}}}\n' for it in range(0, keys, step)))
    assert peak_of_run(sink) < 512 * MIB
    assert sink.select("count(*), count(*) filter (step = 10)") == [(keys, keys // 10)]
