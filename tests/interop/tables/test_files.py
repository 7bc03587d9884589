"""Older readers open every file, and `connect rewrite` repairs those of release 0.1.3."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from marks import soak
from purlin_cluster import Process, eventually
from pyarrow import parquet
from servers import Proxy, Response
from sinks import ID, Sink
from test_types import COLUMNS

DOUBLES = 'columns = { id = "long", x = "double" }\n'
UPSERTS = DOUBLES + 'mode = "upsert"\nkey = ["id"]\n'


class OlderReaders:
    def __init__(self, processes: list[Process]) -> None:
        self.processes = processes

    def read(self, path: Path, above: float | None = None, only: str | None = None) -> dict[str, list[int] | str]:
        """Each reader's ids, or its error. With `above`, of the rows whose `x` is greater."""
        found = {}
        for number, process in enumerate(self.processes):
            print(json.dumps({"path": str(path), "above": above, "only": only}), file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line, process.output
            found |= {f"{name} {number}": ids for name, ids in json.loads(line).items()}
        return found

    def ids(self, path: Path, **options) -> list[int]:
        first, *others = (found := self.read(path, **options)).values()
        assert isinstance(first, list) and others and all(it == first for it in others), found
        return first


@pytest.fixture(scope="module")
def older(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OlderReaders]:
    assert "OLDER_READERS" in os.environ, "start the tests with tests/interop/tables/run, which installs the older readers"
    script, logs = Path(__file__).parent / "older/read.py", tmp_path_factory.mktemp("older")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with ExitStack() as stack:
        homes = map(Path, os.environ["OLDER_READERS"].split(":"))
        yield OlderReaders([stack.enter_context(Process([it / "bin/python", script], logs / it.name, **pipes)) for it in homes])


def live(sink: Sink) -> list[Path]:
    if sink.kind == "parquet":
        return sorted(sink.path.rglob("*.parquet"))
    return [Path(it.file_path.removeprefix("file://")) for it in sink.files()]


def beside(sink: Sink) -> Path:
    return sink.path.with_name(f"_{sink.path.name}.purlin")


def outdate(sink: Sink) -> None:
    """Gives `x`, the second leaf, the order that release 0.1.3 wrote. The orders end the footer, with three bytes each."""
    for path in live(sink):
        content = bytearray(path.read_bytes())
        content[-9 - 3 * (parquet.read_metadata(path).num_columns - 1)] = 0x2C
        path.write_bytes(content)


@pytest.mark.parametrize("kind", ["iceberg", "parquet"])
def test_older_readers_open_every_type(sink: Sink, older: OlderReaders, kind: str) -> None:
    columns = {f"c{number}": it for number, it in enumerate([*COLUMNS["declared"], ("list<float>", "", [[1.5, "NaN"]])])}
    declared = ", ".join(f"{name} = {json.dumps(kind)}" for name, (kind, _, _) in columns.items())
    sink.create_topic()
    sink.configure(f'columns = {{ id = "long", x = "double", {declared} }}', kind)
    sent = {name: values[-1][0] if isinstance(values[-1], tuple) else values[-1] for name, (_, _, values) in columns.items()}
    sink.send([{"id": 0, "x": -1} | sent, {"id": 1, "x": 2}, {"id": 2, "x": None}])
    sink.run()
    [file] = live(sink)
    assert (older.ids(file), older.ids(file, above=0.0)) == ([0, 1, 2], [1])


def test_bounds_follow_the_rules_of_the_older_order(sink: Sink, older: OlderReaders) -> None:
    sink.create_topic()
    sink.configure(DOUBLES + 'partition_by = ["id"]')
    sink.send({"id": id, "x": x} for id, x in [(0, 1.5), (0, "NaN"), (1, 0.0), (2, -0.0)])
    sink.run()
    files = {it.partition[0]: it for it in sink.files()}
    bounds = {id: parquet.read_metadata(it.file_path).row_group(0).column(1).statistics for id, it in files.items()}
    assert not bounds[0].has_min_max and files[0].nan_value_counts[2] == 1 and 2 in files[0].upper_bounds
    assert [(str(bounds[id].min), str(bounds[id].max)) for id in (1, 2)] == [("-0.0", "0.0")] * 2
    assert older.ids(Path(files[0].file_path.removeprefix("file://")), above=2.0, only="polars") == [0], "NaN is its greatest"


@pytest.mark.parametrize(("asked", "codec"), [("snappy", "SNAPPY"), soak("GZIP", "GZIP"), ("lz4", "LZ4"), soak("uncompressed", "UNCOMPRESSED")])
def test_the_codec_of_the_table_is_obeyed(sink: Sink, older: OlderReaders, asked: str, codec: str) -> None:
    sink.create_topic()
    sink.configure(UPSERTS + f'properties = {{ "write.parquet.compression-codec" = "{asked}", "write.parquet.compression-level" = 3 }}')
    for ids in (range(6), [0], [1]):
        sink.send({"id": id, "x": 1} for id in ids)
        assert "WARN" not in sink.run()
    files = list(sink.path.rglob("*.parquet"))
    assert any("deletes" in it.name for it in files) and not sink.files(1), "deletes, and then a merge"
    assert {parquet.read_metadata(it).row_group(0).column(0).compression.removesuffix("_RAW") for it in files} == {codec}
    assert sorted(id for file in live(sink) for id in older.ids(file)) == sink.ids() == list(range(6))
    assert len(sink.readers.all(sink.path, columns=["id"])) == 6


def test_a_codec_that_is_not_written_is_reported_and_stops_nothing(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(ID + 'properties = { "write.parquet.compression-codec" = "brotli" }')
    sink.send_ids([1])
    assert "must be zstd, snappy" in sink.run() and sink.ids() == [1]


def test_properties_that_are_not_obeyed_are_reported(sink: Sink) -> None:
    sink.create_topic()
    sink.configure()
    assert "WARN" not in sink.run()
    sink.configure(ID + 'properties = { "write.parquet.compression-codec" = "snappy" }')
    theirs = {"write.parquet.compression-codec": "brotli", "write.format.default": "orc"}
    sink.table().transaction().set_properties(theirs).commit_transaction()
    sink.send_ids([1])
    for said in (sink.check(), sink.run()):
        assert all(it in said for it in ("applies only when the table is created", "the files get zstd", "write.format.default")), said
    assert sink.ids() == [1]


@pytest.mark.parametrize(("kind", "settings"), [("iceberg", UPSERTS), ("parquet", DOUBLES)], ids=["iceberg", "parquet"])
def test_one_command_rewrites_the_files_of_the_last_release(sink: Sink, older: OlderReaders, kind: str, settings: str) -> None:
    def rewrite(*flags: str) -> tuple[int, int]:
        done = sink.cluster.json("connect", "rewrite", sink.file, *flags)
        return done["files"], done["examined"]

    sink.create_topic()
    sink.configure(settings, kind)
    for rows in ([{"id": id, "x": id or "NaN"} for id in range(9)], [{"id": 1, "x": 0.5}]):
        sink.send(rows)
        sink.run()
    outdate(sink)
    sink.send([{"id": 20, "x": 1}])
    sink.run()
    before, old = sink.select("id, x::text, _offset"), {it: it.read_bytes() for it in live(sink)}
    assert sum(isinstance(older.read(it)["datafusion 1"], str) for it in old) == 2
    assert rewrite("--dry-run") == (2, 3) and old == {it: it.read_bytes() for it in live(sink)}
    with sink.spawn() as run:
        eventually(lambda: sink.cluster.json("connect", "describe", sink.name)["state"] == "running")
        assert "still running" in sink.cluster.run("connect", "rewrite", sink.file, status=1).stderr
        assert run.end() == 0

    assert (rewrite(), rewrite()) == ((2, 3), (0, 3))
    assert sink.select("id, x::text, _offset") == before
    assert sorted(id for file in live(sink) for id in older.ids(file)) == sink.ids()
    sink.send([{"id": 2, "x": 7}])
    sink.run()
    assert len(sink.ids()) == len(before) + (kind == "parquet")


def test_a_pipeline_rewrites_only_its_own_files_of_a_table(sink: Sink) -> None:
    other = Sink(sink.cluster, sink.readers, f"{sink.name}-b", sink.file.parent)
    other.file = sink.file.with_name("other.toml")
    for id, each in enumerate((sink, other)):
        each.create_topic()
        each.configure(DOUBLES)
        each.send([{"id": id, "x": 1}])
        each.run()
    outdate(sink)
    said = sink.cluster.run("connect", "rewrite", sink.file, status=1).stderr
    assert "1 file cannot be rewritten" in said and f"pipeline {other.name} wrote" in said
    assert "rewrote 1 of 2 files" in sink.cluster.run("connect", "rewrite", other.file).stdout
    assert sink.ids() == [0, 1]


def test_a_damaged_file_keeps_no_other_from_its_rewrite(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(DOUBLES, "parquet")
    sink.send([{"id": 1, "x": 1}])
    sink.run()
    outdate(sink)
    (sink.path / "cut.parquet").write_text("PAR1")
    done = sink.cluster.run("connect", "rewrite", sink.file, status=1)
    assert "rewrote 1 of 2 files" in done.stdout and "cut.parquet" in done.stderr


@pytest.mark.parametrize("kind", ["iceberg", "parquet"])
def test_one_command_rewrites_all_tables_of_a_pipeline(sink: Sink, kind: str) -> None:
    topics, root = [f"{sink.name}.{it}" for it in "abc"], sink.path
    for topic in topics:
        sink.cluster.create_topic(topic, 1)
    sink.configure(DOUBLES, kind, url=f"{root.as_uri()}/{{table}}")
    sink.file.write_text(sink.file.read_text().replace(f'topic = "{sink.name}"', f"topics = {topics}"))
    assert "rewrote 0 of 0 files" in sink.cluster.run("connect", "rewrite", sink.file).stdout
    for topic in topics[1:]:
        sink.cluster.produce(topic, [{"value": '{"id": 1, "x": 2}'}])
    sink.run()
    for table in "bc":
        sink.path = root / table
        outdate(sink)
    for count in (2, 0):
        assert f"rewrote {count} of 2 files" in sink.cluster.run("connect", "rewrite", sink.file).stdout


def test_polars_opens_a_new_folder_also_while_files_are_staged(sink: Sink, older: OlderReaders) -> None:
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids(range(4), days=2)
    assert "WARN" not in sink.run()
    assert older.ids(sink.path, only="polars") == [0, 1, 2, 3]
    (sink.path / "day=1970-01-03").touch()
    sink.send_ids([5], days=3)
    with sink.spawn() as run:
        eventually(lambda: sink.status()["uncommitted"] == 1)
        run.terminate()
        eventually(lambda: list(sink.path.parent.rglob("*.staged")))
    assert older.ids(sink.path, only="polars") == [0, 1, 2, 3]


def test_the_offsets_beside_a_folder_share_its_fate(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(kind="parquet", interval="100ms")
    sink.send_ids([1])
    with sink.spawn() as run:
        eventually(lambda: sink.ids() == [1])
        shutil.rmtree(sink.path)
        sink.send_ids([2])
        assert run.wait(90) == 1 and "was dropped or replaced" in run.output
    sink.run()
    assert sink.ids() == [1, 2], "a deleted folder is filled again"

    offsets = beside(sink)
    sink.path = sink.path.rename(sink.path.with_name("moved"))
    sink.configure(kind="parquet")
    assert "move that too" in sink.run(status=1)
    offsets.rename(beside(sink))
    sink.send_ids([3])
    sink.run()
    assert sink.ids() == [1, 2, 3]


@pytest.mark.parametrize(("restored", "cause", "waived"), [("folder", "older", [1, 3]), ("offsets", "newer", [1, 2, 2, 3])])
def test_a_folder_and_its_offsets_from_different_times_stop_the_sink(sink: Sink, tmp_path: Path, restored: str, cause: str, waived) -> None:
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids([1])
    sink.run()
    places = {"folder": sink.path, "offsets": beside(sink)}
    for name, path in places.items():
        shutil.copytree(path, tmp_path / "backup" / name)

    def restore(name: str) -> None:
        shutil.rmtree(places[name])
        shutil.copytree(tmp_path / "backup" / name, places[name])

    sink.send_ids([2])
    sink.run()
    restore(restored)
    sink.send_ids([3])
    error = sink.run(status=1)
    assert f"is {cause} than its offsets" in error and f"is {cause} than its offsets" in sink.check(status=1)
    *old, new = (Path(url) for url in re.findall(r"file://(\S+)", error.split("regardless")[-1]))
    old[0].rename(new) if old else new.touch()
    sink.run()
    assert sink.ids() == waived

    for name in places:
        restore(name)
    sink.check()
    sink.run()
    assert sink.ids() == [1, 2, 3]
    restore(restored)
    sink.cluster.run("connect", "delete", sink.file, "--force")


def test_readers_of_the_parent_folder_skip_the_offsets(sink: Sink) -> None:
    sink.path /= "region=eu"
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids([1])
    sink.run()
    assert parquet.read_table(sink.path.parent)["region"].to_pylist() == ["eu"]


def test_a_folder_that_has_lost_its_empty_file_repeats_no_row(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids([1])
    sink.run()
    empty = [it for it in sink.path.rglob("*") if it.is_file() and not it.stat().st_size]
    for file in empty:
        file.unlink()
    sink.send_ids([2])
    error = sink.run(status=1)
    assert "v1.json is missing" in error
    for file in empty:
        assert str(file) in error
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    sink.run()
    assert sink.ids() == [1, 2]


def test_a_folder_with_its_offsets_inside_goes_on(sink: Sink) -> None:
    """That is the layout of release 0.1.3."""
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids([1])
    sink.run()
    shutil.rmtree(sink.path / "_purlin")
    beside(sink).rename(sink.path / "_purlin")
    sink.send_ids([2])
    assert "WARN" not in sink.run()
    assert sink.ids() == [1, 2] and not beside(sink).exists()


def test_the_offsets_go_inside_if_the_rights_end_at_the_folder(sink: Sink, seaweed) -> None:
    url = f"s3://plain/{sink.name}"
    sink.create_topic()
    sink.configure(kind="parquet", url=url)
    with Proxy(seaweed.url, lambda it: Response(403) if f"{sink.name}.purlin" in it.path else it.forward()) as proxy:
        for id in range(2):
            sink.send_ids([id])
            assert ("give Polars" in sink.run(env={"AWS_ENDPOINT_URL": proxy.url})) == (id == 0)
    assert sum(it.endswith(".parquet") for it in seaweed.urls(url)) == 2
