"""The `parquet` sink shows each row once, wherever it is interrupted."""

import shutil
import signal
from pathlib import Path

import pytest
from purlin_cluster import eventually
from sinks import ID, Sink, follow_page


def test_the_example_of_the_manual(sink: Sink, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    follow_page("docs/using/TABLE_UPKEEP.md", sink)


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
    assert not list(sink.path.rglob("*.staged*"))


def test_a_second_instance_fences_the_first(sink: Sink) -> None:
    sink.create_topic()
    sink.configure("[decode]", "parquet", interval="1h")
    sink.send([{"id": 1}], *sink.register({"id": "int"}))
    with sink.spawn() as first:
        eventually(lambda: sink.status()["uncommitted"] == 1)
        sink.run()
        assert first.end() == 1 and "fenced" in first.output
    assert list(sink.path.rglob("*.staged")) and sink.ids() == [1]

    sink.send([{"id": 2**40, "note": "new"}], *sink.register({"id": "long", "note": "string"}))
    sink.run()
    assert sink.select("id, note") == [(1, None), (2**40, "new")]
    assert not list(sink.path.rglob("*.staged"))
    sink.configure('columns = { id = "string" }', "parquet")
    assert '"id" is long' in sink.run(status=1)


def test_any_text_can_name_a_partition_unless_it_is_too_long(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('columns = { city = "string" }\npartition_by = ["city"]', "parquet")
    cities = ["../up", "São Paulo 100%", "x" * 250, None]
    sink.send({"city": it} for it in [*cities, "x" * 251])
    assert "too long for a directory" in sink.run(status=1)
    assert sink.select("city") == [(it,) for it in cities]
    assert len(list(sink.path.glob("city=*/*.parquet"))) == len(cities)
