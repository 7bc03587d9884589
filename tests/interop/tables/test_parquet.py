"""The `parquet` sink shows each row once, wherever it is interrupted."""

import itertools
import shutil
from pathlib import Path

import pytest
from marks import soak
from purlin_cluster import eventually
from pyarrow import BufferReader, parquet
from servers import Proxy, Request, Response, Seaweed
from sinks import Sink, follow_page


def test_the_example_of_the_manual(sink: Sink, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    follow_page("docs/using/TABLES.md#plain-parquet-files", sink)


@pytest.mark.parametrize("successor", ["run", "delete"])
def test_a_kill_between_the_commit_and_the_copy(sink: Sink, successor: str) -> None:
    sink.create_topic()
    sink.configure(kind="parquet")
    sink.send_ids(range(40), days=20)
    obstacle = sink.path / "day=1970-01-19"
    sink.path.mkdir()
    obstacle.touch()
    with sink.spawn("--exit-at-end") as run:
        run.wait_for("cannot write")
    assert 0 < len(sink.ids()) < 40
    obstacle.unlink()
    shutil.rmtree(sink.path / "day=1970-01-01")
    if successor == "run":
        sink.run()
    else:
        sink.cluster.run("connect", "delete", sink.file, "--force")
    assert sink.ids() == [it for it in range(40) if it % 20], "a deleted file stays deleted"
    assert not list(sink.path.parent.rglob("*.staged*"))


def test_a_second_instance_fences_the_first(sink: Sink) -> None:
    sink.create_topic()
    sink.configure("[decode]", "parquet", interval="1h")
    sink.send([{"id": 1}], *sink.register({"id": "int"}))
    with sink.spawn() as first:
        eventually(lambda: sink.status()["uncommitted"] == 1)
        sink.run()
        assert first.end() == 1 and "fenced" in first.output
    assert list(sink.path.parent.rglob("*.staged")) and sink.ids() == [1]

    sink.send([{"id": 2**40, "note": "new"}], *sink.register({"id": "long", "note": "string"}))
    sink.run()
    assert sink.select("id, note") == [(1, None), (2**40, "new")]
    assert not list(sink.path.parent.rglob("*.staged"))
    sink.configure('columns = { id = "string" }', "parquet")
    assert '"id" is long' in sink.run(status=1)


def test_any_text_can_name_a_partition_unless_it_is_too_long(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('columns = { city = "string" }\npartition_by = ["city"]', "parquet")
    cities = ["../up", "São Paulo 100%", "x" * 244, None]
    sink.send({"city": it} for it in [*cities, "x" * 245])
    assert "too long for a directory" in sink.run(status=1)
    assert sink.select("city") == [(it,) for it in cities]
    assert len(list(sink.path.glob("city_value=*/*.parquet"))) == len(cities)


def test_pyarrow_reads_the_directory(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('columns = { zip = "string", day = "date" }\npartition_by = ["_topic", "day(_timestamp)", "zip"]', "parquet")
    sink.send([{"zip": "007"}])
    sink.run()
    assert parquet.read_table(sink.path)["zip"].to_pylist() == ["007"]
    assert sink.select("zip") == [("007",)]


@pytest.mark.parametrize("has_schema", [soak(False), True])
def test_a_new_column_can_name_the_partitions(sink: Sink, has_schema: bool) -> None:
    def run(fields: dict[str, str], by: str, status: int = 0) -> str:
        columns = "[decode]" if has_schema else "[sink.columns]\n" + "".join(f'{name} = "{kind}"\n' for name, kind in fields.items())
        sink.configure(f'partition_by = ["{by}"]\n{columns}', "parquet")
        sink.send([dict.fromkeys(fields, 1)], *(sink.register(fields) if has_schema else ()))
        return sink.run(status)

    sink.create_topic()
    run({"id": "long"}, "id")
    assert '"shop" does not exist' in run({"id": "long"}, "shop", status=1)
    run({"id": "long", "shop": "int"}, "shop")
    assert len(list(sink.path.glob("shop_value=*/*.parquet"))) == 2


# CI has this in `no_row_is_lost_or_repeated`, `test_a_kill_between_the_commit_and_the_copy` and
# `test_the_offsets_go_inside_if_the_rights_end_at_the_folder`.
@pytest.mark.soak
def test_a_kill_after_each_write_to_a_bucket(sink: Sink, seaweed: Seaweed) -> None:
    def ids() -> list[int]:
        files = (parquet.ParquetFile(BufferReader(seaweed.read(it))) for it in seaweed.urls(url) if it.endswith(".parquet"))
        return sorted(number for file in files for number in file.read()["id"].to_pylist())

    def kill(request: Request) -> Response | None:
        response = request.forward()
        # Counts from the first upload: an earlier kill leaves only a claim.
        is_upload = request.method == "PUT" and request.path.endswith(".staged")
        if is_upload or (writes and request.method not in ("GET", "HEAD")):
            writes.append(request.path)
            if len(writes) == count:
                run.kill()
                return None
        return response

    url = f"s3://plain/{sink.name}"
    sink.create_topic()
    sink.configure(kind="parquet", url=url)
    with Proxy(seaweed.url, kill) as proxy:
        for count in itertools.count(1):
            writes: list[str] = []
            sink.send_ids([2 * count - 2, 2 * count - 1], days=2)
            with sink.spawn("--exit-at-end", env={"AWS_ENDPOINT_URL": proxy.url}) as run:
                assert run.wait(90) <= 0, run.output
            found = ids()
            assert len(found) == len(set(found))
            if run.returncode == 0:
                break
    assert count > 6, "two uploads, the commit, two copies and a deletion"
    assert found == list(range(2 * count))
    assert not seaweed.urls(f"{url}.purlin/{sink.name}/staged")


def test_settings_that_do_not_fit_fence_no_working_instance(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(kind="parquet", interval="100ms")
    sink.send_ids([1])
    with sink.spawn() as first:
        eventually(lambda: sink.ids() == [1])
        sink.configure('columns = { id = "string" }', "parquet")
        assert '"id" is long' in sink.run(status=1)
        sink.send_ids([2])
        eventually(lambda: first.poll() is not None or sink.ids() == [1, 2])
        assert first.end() == 0, first.output
