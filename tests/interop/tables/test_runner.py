"""When a pipeline commits to a table, what it reports, and the example of docs/using/TABLES.md."""

import os
import re
import resource
import time
from pathlib import Path
from typing import Any

import pytest
from marks import soak
from purlin_cluster import ROOT, eventually
from sinks import DAY_MS, ID, METRICS, Sink, follow_page, metrics


def describe(sink: Sink) -> dict[str, Any]:
    return sink.cluster.json("connect", "describe", sink.name)


def test_from_a_csv_file_to_sql(sink: Sink, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    page = "docs/using/TABLES.md"
    printed = follow_page(page, sink)
    instance = re.search(r"instance=(\S+)", printed)[1]

    def words(output: str) -> list[list[str]]:
        """Of each line, with the page's directory and host, and without times."""
        output = output.replace(str(tmp_path), "/srv").replace(instance, "web-1")
        # Whether that topic exists depends on earlier tests.
        output = re.sub(r"\d{4}-\S+Z|(?<=_purlin_connect) .*", "", output)
        return [line.split() for line in output.splitlines()]

    check, _, description, *_ = re.findall(r"```text\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert words(printed.partition("ready pipeline=")[0]) == words(check)
    assert words(sink.cluster.run("connect", "describe", "sales-lake").stdout) == words(description)


# CI has this in `test_csv_gets_its_types` and `an_empty_cell_is_null_unless_its_column_has_an_empty_value`.
@pytest.mark.soak
def test_the_cells_of_a_csv_file_get_their_types(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('columns = { id = "long", total = "decimal(20,2)", paid = "boolean", day = "date", note = "string" }')
    sink.cluster.run("produce", sink.name, "-i", "csv", input="id,total,paid,day,note\n1,9.50,TRUE,2026-01-31,a\n2,,,,\n")
    sink.run()
    assert sink.select("id, total::text, paid, day::text, note") == [(1, "9.50", True, "2026-01-31", "a"), (2, None, None, None, "")]


def test_rows_wait_for_the_interval_but_not_at_sigterm(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(interval="1h")
    sink.send_ids(range(3), days=3)
    began_ms = time.time() * 1000
    with sink.spawn(*METRICS) as pipeline:
        eventually(lambda: metrics(pipeline)["uncommitted_records"] == 3)
        sink.send_ids([3])
        eventually(lambda: describe(sink)["uncommitted"] == 4)
        waiting = describe(sink)
        assert (waiting["lag"], waiting["records"], waiting["last_commit_ms"], sink.ids()) == (4, 0, None, [])
        assert pipeline.end() == 0
    assert (sink.ids(), sink.status()["commits"]) == ([0, 1, 2, 3], 1)

    # A run without records keeps the times of the one before.
    assert "0 records read" in sink.run()
    done = describe(sink)
    assert (done["lag"], done["uncommitted"], done["newest_record_ms"]) == (0, 0, 2 * DAY_MS)
    assert done["last_commit_ms"] >= began_ms
    assert "newest record:      1970-01-03T00:00:00Z" in sink.cluster.run("connect", "describe", sink.name).stdout


def test_a_takeover_commits_soon_and_stays_visible(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(interval="1h")
    sink.send_ids([0])
    with sink.spawn("--instance", "a", *METRICS) as first:
        eventually(lambda: metrics(first)["uncommitted_records"] and describe(sink)["state"] == "running")
        with sink.spawn("--instance", "b", *METRICS) as second:
            eventually(lambda: sink.ids() == [0], "the first commit", seconds=20)
            sink.send_ids([1])
            eventually(lambda: metrics(second)["uncommitted_records"] == 1)
            assert second.end() == 0
        assert first.end() == 1
    assert (describe(sink)["state"], sink.status()["instance"], sink.status()["commits"]) == ("stopped", "b", 2)
    snapshots = len(sink.table().snapshots())
    sink.cluster.run("connect", "run", sink.file, "--exit-at-end", "--instance", "a")
    assert "taken over" in describe(sink)["last_error"]
    assert len(sink.table().snapshots()) == snapshots + 1, "only the claim"


def test_waiting_rows_outlive_their_topic(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(interval="1h")
    sink.send_ids([1])
    with sink.spawn(*METRICS) as pipeline:
        eventually(lambda: metrics(pipeline)["uncommitted_records"])
        sink.cluster.run("topic", "delete", sink.name)
        sink.create_topic()
        eventually(lambda: sink.ids() == [1])


@pytest.mark.parametrize("kind", ["iceberg", soak("file")])
def test_an_outage_repeats_no_dead_letter(sink: Sink, kind: str) -> None:
    sink.create_topic()
    settings = ID if kind == "iceberg" else "[transform]\njq = '.id |= tonumber'\n"
    sink.configure(f'{settings}[dead_letter]\ntopic = "{sink.name}-bad"', kind, interval="200ms")
    if kind == "file":
        sink.file.write_text(sink.file.read_text().replace('url = "file://', 'path = "'))
    # The process inherits that Python ignores SIGXFSZ. So the sink opens, but cannot write a large row.
    with sink.spawn(*METRICS, restore_signals=False) as pipeline:
        pipeline.wait_for("ready")
        unlimited = resource.prlimit(pipeline.pid, resource.RLIMIT_FSIZE, (50_000, resource.RLIM_INFINITY))
        sink.send([{"id": 1, "padding": os.urandom(60_000).hex()}, {"id": "two"}], timestamp=DAY_MS)
        eventually(lambda: metrics(pipeline)["retries_total"] >= 3)
        failing = metrics(pipeline)
        resource.prlimit(pipeline.pid, resource.RLIMIT_FSIZE, unlimited)
        eventually(lambda: metrics(pipeline)["records_written_total"] == 1)
        assert len(sink.cluster.consume(f"{sink.name}-bad")) == metrics(pipeline)["dead_letters_total"] == 1
        assert (failing["sink_failing"], failing["records_written_total"]) == (1, 0)
        eventually(lambda: not metrics(pipeline)["sink_failing"])
        assert metrics(pipeline)["newest_record_timestamp_seconds"] == DAY_MS // 1000
        assert pipeline.end() == 0
    assert "File too large" in describe(sink)["last_error"]


def test_a_bad_record_commits_the_rows_before_it(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(interval="1h")
    sink.send([{"id": 1}, {"id": 9.5}, {"id": 3}])
    assert "at offset 1" in sink.run(status=1)
    assert (sink.ids(), describe(sink)["lag"]) == ([1], 2)


@pytest.mark.parametrize("interval", ["99ms", "61m"])
def test_a_table_has_its_own_range_of_intervals(sink: Sink, interval: str) -> None:
    sink.configure(interval=interval)
    assert "`commit_interval` must be from 100ms to 3600000ms" in sink.check(status=2)
