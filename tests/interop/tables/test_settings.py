"""The settings of both sinks, and what `check` says."""

import re
from decimal import Decimal

import pytest
from marks import soak
from purlin_cluster import eventually
from sinks import ID, Sink


@pytest.mark.parametrize(("kind", "settings", "cause"), [
    ("parquet", 'mode = "upsert"', 'only with type = "iceberg"'),
    ("parquet", "maintain = false", "`maintain` in [sink] is unknown"),
    ("parquet", 'partition_by = ["week(_timestamp)"]', "hour, day, month or year"),
    ("iceberg", 'mode = "upsert"', "needs `key`"),
    ("iceberg", 'key = ["id"]', 'needs mode = "upsert"'),
    ("iceberg", "max_index_bytes = 4096", 'needs mode = "upsert"'),
    ("iceberg", 'mode = "upsert"\nkey = ["id", "id"]', "twice"),
    ("iceberg", 'mode = "upsert"\nkey = "_key"', "a column of your own"),
    ("iceberg", 'columns = { id = "lung" }', 'bad type for "id"'),
    ("iceberg", 'columns = { id = "int", ID = "int" }', "only in case"),
    ("iceberg", 'colums = { id = "int" }', "did you mean `columns`"),
    ("iceberg", "properties = { format-version = 3 }", "must be 2"),
    ("iceberg", 'properties = { history.expire.max-snapshot-age-ms = "7d" }', "whole number"),
    ("iceberg", 'properties = { history.expire.max-snapshot-age-ms = "auto" }', "whole number"),
    ("iceberg", 'properties = { history.expire.purlin-max-snapshots = "all" }', 'whole number or "auto"'),
    ("iceberg", 'properties = { "purlin.pipeline.a" = "" }', "reserved"),
])
def test_a_mistake_is_named_with_its_line(sink: Sink, kind: str, settings: str, cause: str) -> None:
    sink.configure(settings, kind)
    assert re.search(rf"pipeline.toml:\d+: .*{re.escape(cause)}", sink.check(status=2))


@pytest.mark.parametrize("kind", ["parquet", "iceberg"])
def test_the_proposed_columns_and_the_query_work(sink: Sink, kind: str) -> None:
    sink.create_topic()
    sink.send([{"zip": "10115", "price": 10}, {"zip": "80331", "price": 9.5}])
    sink.configure('partition_by = ["zip"]', kind)
    proposal = re.search(r'"zip" does not exist.*(columns = \{.*\})', sink.check(status=1))[1]

    sink.configure('columns = { price = "int" }\npartition_by = []', kind)
    assert re.search(r"not partitioned.*bad records among the first 2: 1;.*offset 1", sink.check(), re.DOTALL)

    sink.configure(f'partition_by = ["zip"]\n{proposal}', kind)
    said = sink.check()
    assert "column zip: string" in said and "columns =" not in said and not sink.path.exists()
    sink.run()
    rows = sink.readers.sql(re.search(r"query in DuckDB: (.*)", said)[1])
    assert {row["zip"]: row["price"] for row in rows} == {"10115": 10, "80331": 9.5}


def test_check_finds_bad_records_after_an_empty_topic_adds_a_column(sink: Sink) -> None:
    empty = Sink(sink.cluster, sink.readers, f"{sink.name}-empty", sink.file.parent)
    empty.create_topic()
    empty.register({"note": "string"})
    sink.create_topic()
    sink.send([{"id": 1}, {"id": 2**40}], *sink.register({"id": "long"}))
    sink.configure('columns = { id = "int" }\n[decode]')
    sink.file.write_text(sink.file.read_text().replace(f'topic = "{sink.name}"', f"topics = {[sink.name, empty.name]}"))
    assert re.search(r"column note: string.*bad records among the first 2: 1;", sink.check(), re.DOTALL)


def test_an_existing_table_keeps_its_partitions_and_properties(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(ID + 'partition_by = ["id"]\nproperties = { owner = "ann" }')
    assert "only to a new table" not in sink.run()
    sink.configure(ID + 'partition_by = []\nproperties = { owner = "bob" }')
    assert "this one is partitioned by id" in sink.run()
    before = sink.table()
    assert before.properties["owner"] == "ann"

    sink.configure('columns = { id = "string" }')
    assert '"id" is long in the table' in sink.run(status=1)
    assert sink.table().metadata_location == before.metadata_location, "it fences no instance"


def test_a_subject_types_the_results_of_jq(sink: Sink) -> None:
    sink.register({"total": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}})
    sink.create_topic()
    sink.configure("[decode]")
    assert re.search(r"column total: decimal\(9, ?2\)", sink.check()), "from the empty topic's subject"
    sink.send([{"sum": "9.50"}])
    sink.configure(f'subject = "{sink.name}-value"\n[transform]\njq = "{{total: .sum}}"')
    sink.run()
    assert sink.select("total") == [(Decimal("9.50"),)]


@pytest.mark.parametrize("kind", ["iceberg", soak("parquet")])
def test_a_running_pipeline_follows_its_subject(sink: Sink, kind: str) -> None:
    sink.create_topic()
    _, subject = sink.register({"id": "long"})
    sink.configure(f'subject = "{subject}"\n[dead_letter]\ntopic = "{sink.name}-bad"', kind, interval="100ms")
    sink.send_ids([1])
    with sink.spawn() as run:
        eventually(lambda: sink.ids() == [1])
        sink.register({"id": "long", "note": "string"})
        sink.send([{"id": 2, "note": "new"}, {"id": 3, "unknown": 1}, {"id": 4}])
        eventually(lambda: 4 in sink.ids())
        assert run.end() == 0, run.output
    assert len(sink.cluster.consume(f"{sink.name}-bad")) == 1
    assert sink.select("id, note") == [(1, None), (2, "new"), (4, None)]


def test_an_unusable_dead_letter_topic_leaves_the_table_alone(sink: Sink) -> None:
    sink.create_topic()
    sink.cluster.create_topic(f"{sink.name}-bad", 1, {"cleanup.policy": "compact"})
    sink.configure(f'columns = {{ id = "long" }}\n[dead_letter]\ntopic = "{sink.name}-bad"')
    assert "is compacted" in sink.run(status=1)
    assert not list(sink.path.glob("metadata/v*.metadata.json"))
