"""Small files are merged, unless they are another writer's, have other columns, or cannot be read."""

from collections import Counter
from pathlib import Path

from sinks import ID, Sink


def test_ten_small_files_become_one(sink: Sink) -> None:
    def files_by_day() -> dict[int, int]:
        return Counter(it.partition[0] for it in sink.files())

    sink.create_topic()
    sink.configure(ID + "maintain = false", interval="100ms")
    with sink.spawn() as run:
        for end in range(2, 22, 2):
            sink.send_ids([end - 2, end - 1], days=2)
            sink.wait_for_commit(end)
        assert run.end() == 0
    assert files_by_day() == {0: 10, 1: 10}
    lost = next(Path(it.file_path.removeprefix("file://")) for it in sink.files() if it.partition[0] == 1)
    table = sink.table()
    table.append(table.scan("id = 0").to_arrow())

    hidden = lost.rename(sink.file.with_name("hidden"))
    sink.configure('columns = { id = "long", note = "string" }')
    sink.send([{"id": 20, "note": "new"}], timestamp=0)
    assert "a file stays unmerged" in sink.run()
    assert lost.name in sink.status()["last_error"]
    assert files_by_day() == {0: 3, 1: 10}, "the merged one, the other writer's, and the one with a new column"

    hidden.rename(lost)
    assert "unmerged" not in sink.run()
    assert files_by_day() == {0: 3, 1: 1}
    assert sink.table().current_snapshot().summary.operation.value == "replace"
    assert sorted(row["id"] for row in sink.readers.all(sink.path)) == [0, *range(21)]
    assert sink.readers.all(sink.path, ("id", "=", 19), ["id", "_offset"]) == [{"id": 19, "_offset": 19}]


def test_old_metadata_files_go_without_upkeep(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(ID + 'maintain = false\nproperties = { "write.metadata.previous-versions-max" = "1" }')
    sink.send_ids([1])
    sink.run()
    assert len(list(sink.path.glob("metadata/v*.metadata.json"))) == 2
    assert sink.ids() == [1]
