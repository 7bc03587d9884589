"""Each record becomes one row: after kills, lost responses and pauses, and beside other writers."""

import contextlib
import itertools
import json
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pytest
from lakes import SHORT_HISTORY, Lake, places
from marks import full, soak
from purlin_cluster import eventually
from pyarrow import parquet
from pyiceberg.types import StringType
from servers import Proxy, Request, Response, Rule


@contextlib.contextmanager
def intercepted(lake: Lake, rule: Rule, settings: str = SHORT_HISTORY) -> Iterator[None]:
    """Passes the pipeline's requests to the store and to the catalog through `rule`."""
    with contextlib.ExitStack() as stack:
        if lake.store:
            lake.environment["AWS_ENDPOINT_URL"] = stack.enter_context(Proxy(lake.store.url, rule)).url
        lake.configure(settings, stack.enter_context(Proxy(lake.catalog.uri, rule)).url if lake.catalog else "")
        yield


def is_commit(request: Request) -> bool:
    return b"purlin.pipeline." in request.body


@places("bucket", full("seaweed"), full("reference"))
@pytest.mark.parametrize("requests", [soak("writes"), full("all")])
def test_a_kill_at_each_request(lake: Lake, requests: str) -> None:
    left, lock, victim = 0, threading.Lock(), None

    def kill(request: Request) -> Response:
        nonlocal left
        with lock:
            response = request.forward()
            if requests == "all" or request.method not in ("GET", "HEAD"):
                left -= 1
                if left == 0:
                    victim.kill()
            return response

    with intercepted(lake, kill):
        for count in itertools.count(1):
            lake.send()
            with lock:
                left, victim = count, lake.spawn("--exit-at-end")
            with victim:
                if victim.wait(90) == 0:
                    break
            assert victim.returncode == -9, victim.output
            if requests == "all":
                lake.run()
                lake.assert_exact()
    assert count > 6
    lake.assert_exact()


@places("bucket")
def test_an_interrupted_claim_leaves_no_orphan(lake: Lake) -> None:
    with intercepted(lake, lambda it: Response(403) if is_commit(it) else it.forward()), lake.spawn() as pipeline:
        pipeline.wait_for("403")
    assert lake.audit()
    lake.run(**lake.store.environment)
    lake.assert_exact()


@places("bucket", soak("seaweed"), full("reference"))
def test_lost_responses(lake: Lake) -> None:
    seen, losses = set(), itertools.cycle([None, Response(503), Response(504)])

    def lose(request: Request) -> Response | None:
        response, key = request.forward(), (request.path, request.body)
        if request.method in ("GET", "HEAD") or key in seen:
            return response
        seen.add(key)
        return next(losses)

    with intercepted(lake, lose):
        for _ in range(2):
            lake.send(3)
            lake.run()
    assert len(seen) > 4
    lake.assert_exact()


@pytest.mark.parametrize(
    ("lake", "held", "versions"),
    [("bucket", "commit", 4), soak("bucket", "hint", 4), soak("seaweed", "commit", 1), full("reference", "commit", 1),
     full("bucket", "commit", 200), full("bucket", "hint", 200)],
    indirect=["lake"],
)
def test_an_instance_pauses_in_a_commit(lake: Lake, held: str, versions: int) -> None:
    armed, paused, resumed = threading.Event(), threading.Event(), threading.Event()

    def pause(request: Request) -> Response:
        is_hint = request.method == "PUT" and request.path.endswith("version-hint.text")
        if b'\\"offsets\\"' in request.body:
            armed.set()
        if armed.is_set() and (is_hint if held == "hint" else is_commit(request)):
            paused.set()
            resumed.wait(600)
        return request.forward()

    lake.send()
    with intercepted(lake, pause, SHORT_HISTORY if versions < 100 else ""), lake.spawn() as old:
        assert paused.wait(90), old.output
        lake.configure()
        with lake.spawn(**(lake.store.environment if lake.store else {})) as new:
            for _ in range(versions):
                lake.deliver(new)
            assert new.end() == 0
        resumed.set()
        assert old.wait(90) == 1
        assert "fenced" in old.output
        assert lake.ids() == list(range(lake.sent))
        lake.audit()
        lake.run()
    lake.assert_exact()


@places("seaweed")
def test_an_outage_does_not_undo_a_takeover(lake: Lake) -> None:
    with Proxy(lake.catalog.uri) as proxy:
        lake.configure(catalog_url=proxy.url)
        with lake.spawn() as old:
            lake.deliver(old)
            proxy.rule = lambda _: Response(503)
            lake.send()
            old.wait_for("503")
            lake.configure()
            lake.run()
            proxy.rule = Request.forward
            assert old.wait(90) == 1
            assert "fenced" in old.output
    assert lake.ids() == [0, 1]


@places("bucket")
@pytest.mark.parametrize("refused", [soak("data"), "commit"])
def test_a_merge_that_the_store_refuses_stops_no_rows(lake: Lake, refused: str) -> None:
    def refuse(request: Request) -> Response:
        if refused == "data":
            is_merged = request.path.endswith(".parquet") and request.body and parquet.read_metadata(pa.BufferReader(request.body)).num_rows > 1
        else:
            is_merged = is_commit(request) and json.loads(request.body)["snapshots"][-1]["summary"]["operation"] == "replace"
        return Response(413) if is_merged else request.forward()

    settings = 'properties = { "commit.manifest.min-count-to-merge" = "9" }' if refused == "commit" else ""
    with intercepted(lake, refuse, settings), lake.spawn() as run:
        for _ in range(10):
            lake.deliver(run)
        eventually(lambda: "413" in run.output)
        assert "a file stays unmerged" in run.output
        lake.deliver(run)
        assert run.end() == 0 and "retrying" not in run.output
    assert ("manifests stay unmerged" in run.output) == (refused == "commit")
    assert lake.ids() == list(range(11))


# CI has this in `no_row_is_lost_or_repeated` and `test_another_writer_commits_while_changes_are_pending`.
@pytest.mark.soak
@places("seaweed")
def test_a_merge_that_another_engine_overtakes_leaves_no_files(lake: Lake) -> None:
    has_deleted = threading.Event()

    def overtake(request: Request) -> Response:
        if is_commit(request) and b'"replace"' in request.body and not has_deleted.is_set():
            lake.table().delete("id = 1")
            has_deleted.set()
        return request.forward()

    with intercepted(lake, overtake, ""), lake.spawn() as run:
        for _ in range(10):
            lake.deliver(run)
        assert has_deleted.wait(60)
        lake.deliver(run)
        eventually(lambda: not lake.audit())
    assert lake.ids() == [0, *range(2, 11)]


@places("bucket")
def test_a_store_without_conditional_writes_is_refused(lake: Lake) -> None:
    def accept(request: Request) -> Response:
        response = request.forward()
        return Response(200, headers={"etag": '"1"'}) if response.status == 412 else response

    with intercepted(lake, accept):
        assert "no conditional writes" in lake.run(status=1)
    assert lake.store.urls(lake.url) == set()


@places("directory", full("reference"), full("seaweed"))
def test_the_work_of_another_engine_stays(lake: Lake) -> None:
    lake.configure('properties = { "write.avro.compression-codec" = "zstd" }')
    with lake.spawn() as pipeline:
        lake.deliver(pipeline, 4, days=2)
        lake.table().delete("id = 1")
        lake.deliver(pipeline)
        lake.table().overwrite(lake.table().scan().to_arrow())
        lake.table().update_schema().add_column("note", StringType()).commit()
        lake.table().update_spec().add_identity("note").commit()
        lake.deliver(pipeline)
        lake.table().append(pa.Table.from_pylist([{"id": -1, "note": "theirs"}], lake.table().schema().as_arrow()))
        table = lake.table()
        older = [it.snapshot_id for it in table.snapshots() if it != table.current_snapshot()]
        table.maintenance.expire_snapshots().by_ids(older).commit()
    theirs = {name for name in lake.stored() if name.startswith("00000-0-")}
    lake.send()
    lake.run()
    assert lake.ids() == [-1, 0, 2, 3, 4, 5, 6]
    assert lake.ids(row_filter="note = 'theirs'") == [-1]
    assert lake.table().current_snapshot().summary["total-records"] == "7"
    assert theirs and theirs <= lake.stored()
    assert not [name for name in lake.audit() if name.startswith(lake.sink.name)]


@places("seaweed", full("reference"))
def test_two_writers_give_one_id_to_different_columns(lake: Lake) -> None:
    def add_theirs(request: Request) -> Response:
        if b"add-schema" in request.body and "theirs" not in lake.table().schema().column_names:
            lake.table().update_schema().add_column("theirs", StringType()).commit()
        return request.forward()

    with intercepted(lake, add_theirs):
        lake.run()
        lake.sink.file.write_text(lake.sink.file.read_text().replace('id = "long"', 'id = "long", ours = "string"'))
        lake.sink.send([{"id": 0, "ours": "x"}])
        lake.run()
    assert lake.table().scan(selected_fields=("ours", "theirs")).to_arrow().to_pylist() == [{"ours": "x", "theirs": None}]


@places("directory", "seaweed", full("reference"))
def test_a_dropped_table_stops_the_run(lake: Lake) -> None:
    with lake.spawn() as pipeline:
        lake.deliver(pipeline)
        eventually(lambda: lake.sink.status()["counts"]["written"] == 1)
        if lake.catalog:
            lake.catalog.drop_table(lake.name)
        else:
            lake.sink.path.rename(lake.sink.path.with_name("trash"))
        lake.send()
        assert pipeline.wait(90) == 1
        assert "was dropped or replaced" in pipeline.output
    lake.run()
    assert lake.ids() == [0, 1]


@places("seaweed")
def test_a_404_without_a_type_is_no_dropped_table(lake: Lake) -> None:
    is_down, vague = False, Response.of(404, {"error": {"code": 404, "message": "no route"}})

    def gateway(request: Request) -> Response:
        response = vague if is_down and "/tables/" in request.path else request.forward()
        return vague if response.status == 404 else response

    with Proxy(lake.catalog.uri, gateway) as proxy:
        lake.configure(catalog_url=proxy.url)
        with lake.spawn() as pipeline:
            lake.deliver(pipeline)
            is_down = True
            lake.send()
            pipeline.wait_for("no route")
            eventually(lambda: pipeline.output.count("retrying") >= 2, "the sink to be opened again")
            is_down = False
            lake.deliver(pipeline)
    assert lake.ids() == [0, 1, 2]


@places("directory", full("reference"))
def test_rolled_back_rows_stay_out(lake: Lake) -> None:
    with lake.spawn() as pipeline:
        lake.deliver(pipeline)
        first = lake.table().current_snapshot().snapshot_id
        lake.table().append(pa.Table.from_pylist([{"id": -1}], lake.table().schema().as_arrow()))
        lake.deliver(pipeline)
        assert "rolled back" not in pipeline.output
        lake.table().manage_snapshots().rollback_to_snapshot(first).commit()
        lake.deliver(pipeline)
        assert pipeline.output.count("was rolled back") == 1
        assert lake.ids() == [0, 2]
    lake.table().manage_snapshots().rollback_to_snapshot(first).commit()
    assert "was rolled back" in lake.run()
    assert lake.ids() == [0]
    assert lake.audit() == set()


@places("directory")
def test_a_start_mends_the_hint_and_deletes_only_its_own_orphans(lake: Lake) -> None:
    lake.send()
    lake.run()
    (file,) = lake.sink.path.glob("data/*")
    kept = {"notes.txt", f"other{file.name}", file.name.replace("-1-", "-9-")}
    for name in [*kept, f"{file.stem}0.parquet", f"{file.stem}1.parquet#1"]:
        file.with_name(name).write_text("")
    (lake.sink.path / "metadata/version-hint.text").write_text("1\n")
    lake.run()
    assert lake.audit() == kept


@places("directory")
def test_tables_that_cannot_be_written_safely_are_refused(lake: Lake, tmp_path: Path) -> None:
    lake.run()
    file = lake.sink.path / "metadata/v3.metadata.json"
    text, stored = file.read_text(), lake.stored()
    for change, cause in [
        ({"format-version": 3}, "format version 3"),
        (json.loads(text.replace('"day"', '"week"')), "unknown transform"),
        ({"properties": {f"purlin.pipeline.{lake.sink.name}": "{}"}}, "needs a newer Purlin"),
    ]:
        file.write_text(json.dumps(json.loads(text) | change))
        assert cause in lake.run(status=1)
    file.write_text(text)

    copy = shutil.copytree(lake.sink.path, tmp_path / "copy")
    lake.sink.configure(url=copy.as_uri())
    assert "was copied or moved" in lake.run(status=1)
    for version in copy.glob("metadata/v*.json"):
        version.rename(version.with_name(f"00000-{version.name}"))
    assert "set `catalog` and `table`" in lake.run(status=1)
    assert lake.stored() == stored


@places(full("reference"))
def test_a_table_moves_into_a_catalog_with_its_position(lake: Lake) -> None:
    lake.sink.configure()
    lake.send()
    lake.run()
    lake.catalog.create_namespace_if_not_exists("shop")
    lake.catalog.register_table(lake.name, lake.sink.table().metadata_location.removeprefix("file://"))
    lake.configure()
    lake.send()
    lake.run()
    lake.assert_exact()


@places(full("reference"))
def test_manifests_of_format_version_1_are_carried_over(lake: Lake) -> None:
    rows = pa.table({"id": [-1]})
    lake.catalog.create_namespace_if_not_exists("shop")
    lake.catalog.create_table(lake.name, rows.schema, properties={"format-version": "1"}).append(rows)
    assert "format version 1" in lake.run(status=1)
    lake.table().transaction().upgrade_table_version(2).commit_transaction()
    lake.send()
    lake.run()
    assert lake.ids() == [-1, 0]


@places("directory")
def test_a_manifest_of_several_uuid_partitions_hides_no_row(lake: Lake) -> None:
    rows = [{"id": f"{digit}0000000-0000-0000-0000-000000000000"} for digit in "1f"]
    lake.sink.configure('columns = { id = "uuid" }\npartition_by = ["id"]')
    lake.sink.send(rows)
    lake.run()
    assert lake.sink.readers.duckdb(lake.url, columns=["id"]) == rows
    for row in rows:
        assert lake.sink.readers.java(lake.url, ("id", "=", row["id"]), ["id"]) == [row]


@places("directory")
def test_an_old_pipeline_file_spares_a_table_that_has_moved_into_a_catalog(lake: Lake) -> None:
    lake.send()
    lake.run()
    metadata = lake.sink.path / "metadata"
    (metadata / "backup.metadata.json").write_text("{}")
    theirs = metadata / "00000-5d6b1c1e-3f0a-4b7e-9c55-0e2f6a8d4b11.metadata.json"
    shutil.copy(metadata / "v3.metadata.json", theirs)
    stored = lake.stored()
    assert theirs.name in lake.run(status=1)
    assert lake.stored() == stored
    theirs.unlink()
    lake.run()
