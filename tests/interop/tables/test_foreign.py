"""The sink respects what other engines have done to a table: its history, its dropped columns and its clocks."""

import json
import re
import time
from email.utils import formatdate

import pyarrow as pa
import pytest
from marks import soak
from lakes import Lake, places
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table.metadata import new_table_metadata
from pyiceberg.table.sorting import UNSORTED_SORT_ORDER
from pyiceberg.types import LongType, NestedField, StringType
from servers import Proxy, Request, Response
from sinks import DAY_MS, ID, OtherEngine, Sink
from test_commits import intercepted

AGE = "history.expire.max-snapshot-age-ms"


def create_foreign(sink: Sink, properties: dict[str, str]) -> None:
    schema = Schema(NestedField(1, "id", LongType()))
    metadata = new_table_metadata(schema, PartitionSpec(), UNSORTED_SORT_ORDER, sink.path.as_uri(), properties)
    (sink.path / "metadata").mkdir(parents=True)
    (sink.path / "metadata/v1.metadata.json").write_text(metadata.model_dump_json())
    sink.create_topic()


def shift(sink: Sink, days: int) -> None:
    """Moves every time in the table's metadata."""
    file = sink.path / f"metadata/v{OtherEngine.newest(sink.path)[0]}.metadata.json"
    times = r'("(?:timestamp|last-updated)-ms": ?)(\d+)'
    file.write_text(re.sub(times, lambda it: f"{it[1]}{int(it[2]) + days * DAY_MS}", file.read_text()))


@pytest.mark.filterwarnings("ignore:Delete operation did not match")
@pytest.mark.parametrize(("properties", "setting", "stays"), [
    ({}, "", True), soak({}, "expire_history = true", False), ({AGE: str(DAY_MS)}, "", False), ({AGE: str(DAY_MS)}, "expire_history = false", True),
], ids=["default", "asked", "limited", "overruled"])
def test_history_stays_unless_the_user_asks(sink: Sink, properties: dict[str, str], setting: str, stays: bool) -> None:
    create_foreign(sink, properties | {"write.metadata.previous-versions-max": "1"})
    for id in range(6):
        sink.table().overwrite(pa.table({"id": [-id]}))
    shift(sink, -30)
    history, versions = sink.table().snapshots(), set(sink.path.glob("metadata/v*.json"))
    theirs = set(sink.path.rglob("*.parquet"))
    sink.configure(ID + setting)
    said = sink.check()
    assert "expire 10 of them now, and delete 5 data files" in said and ("they stay" in said) == stays, said
    sink.send_ids([1])
    said = sink.run()
    assert ("keeps all snapshots" in said, "have expired" in said) == (stays, not stays), said
    assert sum(it.exists() for it in theirs) == (6 if stays else 1)
    assert sink.ids() == [-5, 1] and all(it.exists() for it in versions)
    if stays:
        shift(sink, -30)
        sink.run()
        then = sink.table().snapshot_as_of_timestamp(history[0].timestamp_ms - 30 * DAY_MS)
        assert sink.table().scan(snapshot_id=then.snapshot_id).to_arrow()["id"].to_pylist() == [0]
        assert len(set(sink.path.glob("metadata/v*.json")) - versions) == 2


@pytest.mark.filterwarnings("ignore:Delete operation did not match")
def test_check_does_not_need_the_files_of_old_snapshots(sink: Sink) -> None:
    create_foreign(sink, {})
    for id in range(3):
        sink.table().overwrite(pa.table({"id": [id]}))
    shift(sink, -30)
    sink.table().io.delete(sink.table().snapshots()[0].manifest_list)
    sink.configure()
    assert "cannot be counted" in sink.check()


def test_an_empty_table_of_another_engine_has_only_the_history_of_pipelines(sink: Sink) -> None:
    create_foreign(sink, {})
    other = Sink(sink.cluster, sink.readers, f"{sink.name}-b", sink.file.parent)
    other.create_topic()
    for each in (other, sink):
        each.configure()
        each.send_ids([1])
        each.run()
    shift(sink, -30)
    sink.run()
    shift(sink, -30)
    assert "other engines" not in sink.check() and "WARN" not in sink.run()
    assert len(sink.table().snapshots()) == 3


def test_history_outlasts_a_clock_that_jumps_ahead_in_a_local_directory(sink: Sink) -> None:
    sink.create_topic()
    sink.configure()
    sink.send_ids([1])
    sink.run()
    history = {it.snapshot_id for it in sink.table().snapshots()}
    shift(sink, -400)
    for _ in range(2):
        sink.run()
        assert history < {it.snapshot_id for it in sink.table().snapshots()}
    # After an ordinary pause, the old history expires once the new one is complete.
    sink.table().transaction().set_properties({AGE: "1"}).commit_transaction()
    sink.run()
    assert not history & {it.snapshot_id for it in sink.table().snapshots()}


@pytest.mark.parametrize("has_schema", [soak(False), True])
def test_a_dropped_column_stays_dropped(sink: Sink, has_schema: bool) -> None:
    def run(id: int) -> str:
        sink.send([{"id": id, "mail": "secret", "place": {"city": "c", "street": "secret"}}], *flags)
        return sink.run()

    sink.create_topic()
    place = {"type": "record", "name": "Place", "fields": [{"name": it, "type": "string"} for it in ("city", "street")]}
    flags = sink.register({"id": "long", "mail": "string", "place": place}) if has_schema else ()
    sink.configure("[decode]" if has_schema else 'columns = { id = "long", mail = "string", place = "struct<city: string, street: string>" }')
    assert "WARN" not in run(1)
    sink.table().update_schema().delete_column("mail").delete_column("place.street").commit()
    for said in (sink.check(), run(2)):
        assert '["mail", "place.street"]' in said, said
    assert sink.select("id, place") == [(id, {"city": "c"}) for id in (1, 2)] and "secret" not in str(sink.select("*"))
    sink.table().update_schema().add_column("mail", StringType()).commit()
    run(3)
    assert sink.select("id, mail") == [(1, None), (2, None), (3, "secret")]


def test_snapshots_expire_after_a_run_whose_clock_was_ahead(sink: Sink) -> None:
    def run(age_ms: int) -> int:
        sink.table().transaction().set_properties({AGE: str(age_ms)}).commit_transaction()
        sink.send_ids([1])
        assert "dated 400 days ahead" in sink.run()
        return len(sink.table().snapshots())

    sink.create_topic()
    sink.configure()
    sink.run()
    shift(sink, 400)
    assert "dated 400 days ahead" in sink.check()
    assert run(DAY_MS) == 4
    time.sleep(0.01)
    assert run(1) <= 2
    assert len(sink.readers.all(sink.path, columns=["id"])) == 2


@places("seaweed")
def test_a_clock_that_is_ahead_of_the_catalog_expires_nothing(lake: Lake) -> None:
    lead_ms = 400 * DAY_MS

    def set_back(request: Request) -> Response:
        """The catalog and the table's history are moved, and so the pipeline is ahead."""
        response = request.forward()
        response.headers["date"] = formatdate(time.time() - lead_ms / 1000, usegmt=True)
        if b'"snapshots"' in response.body:
            table = json.loads(response.body)
            for snapshot in table["metadata"]["snapshots"][:2]:
                snapshot["timestamp-ms"] -= lead_ms
            response.body = json.dumps(table).encode()
            response.headers.pop("content-length", None)
        return response

    lake.send()
    assert "WARN" not in lake.run()
    with Proxy(lake.catalog.uri, set_back) as proxy:
        lake.configure(catalog_url=proxy.url)
        assert "400 days ahead of the catalog" in lake.run()
    assert len(lake.table().snapshots()) == 3


@places("bucket")
def test_a_clock_that_is_ahead_of_the_store_expires_nothing(lake: Lake) -> None:
    lead_ms = 400 * DAY_MS

    def set_back(request: Request) -> Response:
        response = request.forward()
        if "last-modified" in response.headers:
            response.headers["last-modified"] = formatdate(time.time() - lead_ms / 1000, usegmt=True)
        return response

    lake.send()
    # By the pipeline's own clock, the snapshots of the first run are too old in the second.
    with intercepted(lake, set_back, f'properties = {{ "{AGE}" = "3600000" }}'):
        assert "400 days ahead of the store" in lake.run()
        with lake.spawn() as pipeline:
            lake.deliver(pipeline)
            snapshots = lake.table().snapshots()
            assert len(snapshots) == 4 and snapshots[-1].timestamp_ms < time.time() * 1000 - 399 * DAY_MS
            lead_ms = 0
            for _ in range(2):
                lake.deliver(pipeline)
            assert lake.table().current_snapshot().timestamp_ms > time.time() * 1000 - DAY_MS
