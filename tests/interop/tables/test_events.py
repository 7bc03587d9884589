"""Both kinds of keyed sink follow the records of other producers, and delete only their own rows."""

import json
import re
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from marks import soak
from postgres import Postgres
from pyiceberg.manifest import DataFile
from pyiceberg.typedef import Record
from sinks import ID, Sink

SQL_TYPES = {"long": "bigint", "string": "text"}
FLATTEN = """jq = 'if .op == "d" or .op == "t" then . else .after end'"""
REKEY = "key = '.id'"


class Keyed:
    """A pipeline into an Iceberg table or into PostgreSQL, with the key `id`."""

    def __init__(self, sink: Sink, postgres: Postgres, kind: str) -> None:
        self.sink, self.postgres, self.kind = sink, postgres, kind
        self.table, self.columns = sink.name, {}

    def create(self, partitions: int = 1, **columns: str) -> None:
        self.columns = columns
        self.sink.create_topic(partitions)
        if self.kind == "postgres":
            declared = ", ".join(f"{name} {SQL_TYPES.get(kind, kind)}" for name, kind in columns.items())
            self.postgres.sql(f"CREATE TABLE IF NOT EXISTS {self.table} ({declared}, PRIMARY KEY (id))")
        self.configure()

    def configure(self, more: str = "") -> None:
        if self.kind == "postgres":
            self.sink.configure(f'table = "{self.table}"\n{more}', "postgres", "100ms", self.postgres.url)
        else:
            declared = ", ".join(f'{name} = "{kind}"' for name, kind in self.columns.items())
            self.sink.configure(f'mode = "upsert"\nkey = ["id"]\ncolumns = {{ {declared} }}\n{more}')

    def neighbour(self, topic: str | None = None, more: str = "") -> "Keyed":
        """Another pipeline into this table, by default from a topic of its own."""
        sink = Sink(self.sink.cluster, self.sink.readers, f"{self.sink.name}_b", self.sink.file.parent)
        sink.file = sink.file.with_name("neighbour.toml")
        other = Keyed(sink, self.postgres, self.kind)
        other.table = self.table
        other.create(**self.columns)
        other.configure(more)
        sink.file.write_text(sink.file.read_text().replace(f'topic = "{sink.name}"', f'topic = "{topic or sink.name}"'))
        return other

    def send(self, *records: tuple[Any, Any], partition: int = 0) -> None:
        def text(part: Any) -> str | None:
            return part if part is None or isinstance(part, str) else json.dumps(part)

        self.sink.cluster.produce(self.sink.name, ({"key": text(key), "value": text(value), "partition": partition} for key, value in records))

    def rows(self, columns: str = "id") -> list[str]:
        if self.kind == "postgres":
            return self.postgres.sql(f"SELECT {columns} FROM {self.table} ORDER BY id").splitlines()
        return ["|".join("" if cell is None else str(cell) for cell in row) for row in self.sink.select(columns)]


@pytest.fixture(params=["iceberg", "postgres"])
def keyed(sink: Sink, postgres: Postgres, request: pytest.FixtureRequest) -> Keyed:
    return Keyed(sink, postgres, request.param)


def change(op: str, table: str = "t", source: dict[str, Any] | None = None, **row: Any) -> dict[str, Any]:
    """An event of Debezium."""
    return {"op": op, "source": {"schema": "public", "table": table} | (source or {}), "before" if op == "d" else "after": row}


def proposed(output: str, name: str) -> str:
    return re.search(rf"add to \[sink\]: ({name} = true)", output)[1]


@pytest.mark.parametrize(("keyed", "transform"), [("iceberg", ""), ("postgres", REKEY), soak("iceberg", REKEY), soak("postgres", "")], indirect=["keyed"])
def test_a_tombstone_under_another_key_is_bad_until_that_is_mapped(keyed: Keyed, transform: str) -> None:
    keyed.create(id="string", v="long")
    keyed.configure(transform and f"[transform]\n{transform}")
    keyed.send(*((f"user-{it}", {"id": str(it), "v": 0}) for it in (1, 2, 3)))
    keyed.sink.run()
    keyed.send(("user-1", None))
    assert "cannot name a row" in keyed.sink.check()
    refusal = keyed.sink.run(status=1)
    assert 'key "user-1"' in refusal and "offset 3" in refusal
    mapping, ignoring = re.findall(r"tombstone_key = '.*?'", refusal)[:2]
    keyed.configure(f"[transform]\n{transform}\n{mapping}")
    keyed.sink.run()
    keyed.send(("user-2", None), ("user-4", {"id": "4"}))
    keyed.configure(f"[transform]\n{transform}\n{ignoring}")
    keyed.sink.run()
    assert keyed.rows() == ["2", "3", "4"]


def test_a_tombstone_does_not_delete_the_row_of_another_key(keyed: Keyed) -> None:
    keyed.create(id="long")
    keyed.configure(f'[dead_letter]\ntopic = "{keyed.sink.name}-bad"')
    # Orders under their customers' keys. A delete event names its row, so its tombstone is not missed.
    keyed.send(({"id": 2}, {"id": 1}), ({"id": 1}, {"id": 2}), ({"id": 7}, {"id": 3}), ({"id": 1}, None))
    keyed.send(({"id": 7}, change("d", id=3)), ({"id": 7}, None))
    keyed.sink.run()
    assert keyed.rows() == ["1", "2"]
    assert [it["key"] for it in keyed.sink.cluster.consume(f"{keyed.sink.name}-bad")] == ['{"id": 1}']


def test_keys_in_another_spelling_keep_their_tombstones(keyed: Keyed) -> None:
    keyed.create(id="uuid")
    ids = [f"{it}abcdef0-0000-0000-0000-000000000000" for it in range(4)]
    keys = [ids[0].upper(), json.dumps(ids[1]), {"id": ids[2].upper(), "tenant": 1}]
    keyed.send(*((key, {"id": it}) for key, it in zip([*keys, None], ids, strict=True)), *((key, None) for key in keys))
    keyed.sink.run()
    assert keyed.rows() == ids[3:]


def test_each_column_of_a_key_is_compared(sink: Sink, postgres: Postgres) -> None:
    postgres.sql(f"CREATE TABLE {sink.name} (shop text, id numeric, PRIMARY KEY (shop, id))")
    keyed = Keyed(sink, postgres, "postgres")
    sink.create_topic()
    keyed.configure()
    keyed.send(*(({"shop": "a", "id": f"{it}.0"}, {"shop": "a", "id": it}) for it in (1, 2)), ({"shop": "a", "id": "1.0"}, None))
    sink.run()
    keyed.send(({"shop": "a", "id": 2}, {"shop": "b", "id": 2}), ({"shop": "a", "id": 2}, None))
    assert "cannot name a row" in sink.run(status=1)
    assert keyed.rows("shop, id") == ["a|2", "b|2"]


def test_kafka_connects_json_is_followed(keyed: Keyed) -> None:
    def field(name: str, kind: str, logical: str | None = None, **more: Any) -> dict[str, Any]:
        return {"type": kind, "optional": True, "field": name} | ({"name": logical} if logical else {}) | more

    columns = [
        field("id", "int32", "io.debezium.time.Date"),
        field("price", "bytes", "org.apache.kafka.connect.data.Decimal", parameters={"scale": "2"}),
        field("seen", "int64", "io.debezium.time.MicroTimestamp"),
    ]
    envelope = {"type": "struct", "fields": [field(it, "struct", fields=columns) for it in ("before", "after")]}

    def wrapped(day: int, value: Any) -> tuple[Any, Any]:
        key = {"schema": {"type": "struct", "fields": columns[:1]}, "payload": {"id": day}}
        return key, value and {"schema": envelope, "payload": value}

    keyed.create(id="date", price="decimal(8,2)", seen="timestamp")
    keyed.send(*(wrapped(it, change("c", id=it, price="BM4=", seen=1_500_000)) for it in range(4)))
    keyed.send(wrapped(0, change("d", id=0)), wrapped(0, None), wrapped(1, None), (wrapped(2, None)[0], {"schema": None, "payload": None}))
    setting = proposed(keyed.sink.check(status=1), "connect_json")
    assert proposed(keyed.sink.run(status=1), "connect_json") == setting
    keyed.configure(setting)
    assert "connect_json" not in keyed.sink.check() + keyed.sink.run()
    assert keyed.rows("id, price, seen::text") == ["1970-01-04|12.30|1970-01-01 00:00:01.5"]


def test_flattened_deletes_are_followed(keyed: Keyed) -> None:
    keyed.create(id="long", v="string")
    keyed.send(*(({"id": it}, {"id": it, "v": "old", "__deleted": "false"}) for it in (1, 2, 3)))
    keyed.configure(f'[dead_letter]\ntopic = "{keyed.sink.name}-bad"')
    setting = proposed(keyed.sink.check(status=1), "flattened_deletes")
    assert proposed(keyed.sink.run(status=1), "flattened_deletes") == setting
    keyed.send(({"id": 1}, {"id": 1, "v": "", "__deleted": "true"}), (None, {"id": 3, "__deleted": True}))
    keyed.send(({"id": 2}, {"id": 2, "v": "__debezium_unavailable_value", "__deleted": "false"}))
    keyed.configure(setting)
    assert "__deleted" not in keyed.sink.check() + keyed.sink.run()
    assert keyed.rows("id, v") == ["2|old"]


@pytest.mark.parametrize("kind", ["iceberg", soak("parquet")])
def test_a_table_that_adds_rows_stops_at_a_wrapper(sink: Sink, kind: str) -> None:
    sink.create_topic()
    sink.send([{"schema": {"type": "struct", "fields": []}, "payload": {"id": 1}}])
    sink.configure(kind=kind)
    setting = proposed(sink.run(status=1), "connect_json")
    sink.configure(f"{ID}{setting}", kind)
    sink.run()
    assert sink.ids() == [1]


@pytest.mark.parametrize(("kind", "choice", "ids"), [("iceberg", "write", [1, 2, 3]), ("parquet", "reject", [1, 3])])
def test_a_table_that_adds_rows_stops_at_an_unchanged_value(sink: Sink, kind: str, choice: str, ids: list[int]) -> None:
    rest = f'[transform]\n{FLATTEN}\n[dead_letter]\ntopic = "{sink.name}-bad"'
    sink.create_topic()
    sink.configure(ID + rest, kind)
    sink.send([change("c", id=1, note="a text about __debezium_unavailable_value")])
    sink.run()
    sink.send([change("u", id=2, note="__debezium_unavailable_value"), change("c", id=3)])
    for said in (sink.check(status=1), sink.run(status=1)):
        assert "offset 1" in said and f'"{choice}"' in said and "unchanged_values" in said
    assert sink.ids() == [1]
    sink.configure(f'{ID}unchanged_values = "{choice}"\n{rest}', kind)
    sink.run()
    assert sink.ids() == ids


def test_a_table_that_adds_rows_stops_at_an_event_for_its_columns(sink: Sink) -> None:
    sink.create_topic()
    sink.send([change("c", id=1)])
    sink.configure()
    transform = re.search(r"jq = '.*?'", sink.run(status=1))[0]
    sink.configure(f"{ID}[transform]\n{transform}")
    sink.run()
    assert sink.ids() == [1]


def test_rows_that_resemble_those_forms_stay_as_they_are(sink: Sink) -> None:
    sink.create_topic()
    sink.send([{"schema": "v1", "payload": "__deleted"}, {"payload": "b", "schema": {}, "id": 1}])
    sink.configure('mode = "upsert"\nkey = ["payload"]\ncolumns = { payload = "string" }\nspark_compatible = false')
    assert "add to [sink]" not in sink.check() + sink.run()
    sink.send([{"payload": "c", "__deleted": "true"}])
    sink.file.write_text(sink.file.read_text() + "flattened_deletes = false")
    assert "add to [sink]" not in sink.check() + sink.run()
    assert sink.select("payload") == [("__deleted",), ("b",), ("c",)]


@pytest.mark.parametrize(("keyed", "lagging"), [("iceberg", 1), ("postgres", 0), soak("iceberg", 0), soak("postgres", 1)], indirect=["keyed"])
def test_a_truncation_that_debezium_repeats_is_followed(keyed: Keyed, lagging: int) -> None:
    def sent(time: int, op: str, position: int, **row: Any) -> tuple[Any, Any]:
        source = {"file": "mysql-bin.000003", "pos": position, "ts_ms": 1000}
        return row or None, change(op, source=source, **row) | {"ts_ms": 5000 + time}

    keyed.create(2, id="long")
    keyed.configure(f"[transform]\n{FLATTEN}" if lagging else "")
    keyed.send(sent(1, "c", 10, id=1), partition=1)
    keyed.send(sent(2, "t", 20))
    keyed.sink.run()
    # The connector crashes after the row 2, and starts again with the row 1.
    rest = {0: [sent(5, "t", 20)], 1: [sent(3, "c", 30, id=2), sent(4, "c", 10, id=1), sent(6, "c", 30, id=2), sent(7, "c", 40, id=3)]}
    for partition in (1 - lagging, lagging):
        keyed.send(*rest[partition], partition=partition)
        keyed.sink.run()
    assert keyed.rows() == ["2", "3"]
    keyed.send(sent(8, "t", 50))
    keyed.sink.run()
    assert keyed.rows() == []


def test_a_truncation_spares_the_rows_of_another_pipeline(keyed: Keyed) -> None:
    keyed.create(id="long")
    other = keyed.neighbour()
    keyed.send(*((None, change("c", id=it)) for it in range(3)))
    other.send(*((None, {"id": it}) for it in range(10, 13)))
    keyed.sink.run()
    other.sink.run()
    if keyed.kind == "iceberg":
        table = keyed.sink.table()
        table.overwrite(table.scan().to_arrow())
    keyed.send((None, change("t")), (None, change("c", id=1)), (None, change("c", id=12)))
    if keyed.kind == "postgres":
        assert re.search(f"pipeline {other.sink.name} .* truncate_where", keyed.sink.run(status=1))
        keyed.configure('truncate_where = "nothing"')
        assert "truncate_where" in keyed.sink.check(status=1)
        keyed.configure('truncate_where = "id < 10"')
    keyed.sink.run()
    assert keyed.rows() == ["1", "10", "11", "12"]


def test_pipelines_that_share_a_topic_and_a_table_truncate_their_own_files(sink: Sink, postgres: Postgres) -> None:
    keyed, only = Keyed(sink, postgres, "iceberg"), """[transform]\njq = 'select(.source.table == "{}")'"""
    keyed.create(id="long")
    keyed.configure(only.format("a"))
    other = keyed.neighbour(sink.name, only.format("b"))
    keyed.send((None, change("c", "a", id=1)), (None, change("c", "b", id=2)))
    sink.run()
    other.sink.run()
    keyed.send((None, change("t", "a")), (None, change("c", "a", id=3)))
    sink.run()
    assert keyed.rows() == ["2", "3"]

    table = sink.table()
    table.overwrite(table.scan().to_arrow())
    keyed.send((None, change("t", "a")))
    assert f"those of pipeline {other.sink.name}" in sink.run(status=1)
    sink.cluster.run("connect", "delete", other.sink.file)
    sink.run()
    assert keyed.rows() == []


def test_a_merge_takes_over_no_row_of_another_pipeline(sink: Sink, postgres: Postgres) -> None:
    keyed, only = Keyed(sink, postgres, "iceberg"), """[transform]\njq = 'select(.source.table == "{}")'"""
    keyed.create(id="long")
    keyed.configure(only.format("a"))
    other = keyed.neighbour(sink.name, only.format("b"))
    keyed.send((None, change("c", "a", id=1)), (None, change("c", "b", id=2)))
    sink.run()
    other.sink.run()
    table = sink.table()
    table.overwrite(table.scan().to_arrow())
    # Half of the compacted file goes, which asks for its rewrite.
    keyed.send((None, change("d", "a", id=1)))
    sink.run()
    keyed.send((None, change("t", "a")))
    assert f"those of pipeline {other.sink.name}" in sink.run(status=1)
    assert keyed.rows() == ["2"]


def test_a_truncation_deletes_what_the_pipeline_wrote_under_a_former_name(keyed: Keyed) -> None:
    keyed.create(id="long")
    keyed.send((None, change("c", id=1)))
    keyed.sink.run()
    keyed.send((None, change("t")), (None, change("c", id=2)))
    keyed.neighbour(keyed.sink.name).sink.run()
    assert keyed.rows() == ["2"]
    # The other one is ahead now, so its row stays.
    keyed.configure("""[transform]\njq = 'select(.after.id != 2)'""")
    keyed.sink.run(status=int(keyed.kind == "postgres"))
    assert keyed.rows() == ["2"]


def import_file(sink: Sink, names: dict[str, str], partition: Record, **columns: Any) -> None:
    """Adds a file without field ids, in which the table's columns have these names."""
    path, table, rows = sink.file.with_name("imported.parquet"), sink.table(), pa.table(columns)
    pq.write_table(rows, path)
    mapping = [{"field-id": it.field_id, "names": [names.get(it.name, it.name)]} for it in table.schema().fields]
    sizes = {"record_count": len(rows), "file_size_in_bytes": path.stat().st_size}
    file = DataFile.from_args(content=0, file_path=path.as_uri(), file_format="PARQUET", partition=partition, **sizes)
    file.spec_id = table.spec().spec_id
    with table.transaction() as transaction:
        transaction.set_properties({"schema.name-mapping.default": json.dumps(mapping)})
        with transaction.update_snapshot().fast_append() as append:
            append.append_data_file(file)


def test_rows_of_imported_files_are_replaced(sink: Sink) -> None:
    at = datetime(2030, 1, 1, tzinfo=UTC)
    sink.create_topic()
    sink.configure('mode = "upsert"\nkey = ["id", "at"]\ncolumns = { id = "long", at = "timestamptz", note = "string" }')
    sink.run()
    times = pa.array([at] * 9, pa.timestamp("ms", "UTC"))
    import_file(sink, {"id": "number", "note": "text"}, Record(), number=range(9), at=times, text=["old"] * 9)
    key = {"at": at.isoformat()}
    sink.send([{"id": 0, "note": "new"} | key, change("u", id=1, note="__debezium_unavailable_value", **key)])
    sink.send([None], key=json.dumps({"id": 2} | key))
    sink.run()
    rows = sink.table().scan().to_arrow().to_pylist()
    assert sorted((it["id"], it["note"]) for it in rows) == [(0, "new"), (1, "old"), *((it, "old") for it in range(3, 9))]


def test_an_imported_file_may_have_a_key_column_only_in_its_partition(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('mode = "upsert"\nkey = ["shop", "id"]\npartition_by = ["shop"]\ncolumns = { shop = "int", id = "long", note = "string" }')
    sink.run()
    import_file(sink, {}, Record(7), id=[1, 2], note=["old"] * 2)
    sink.send([{"shop": 7, "id": 1, "note": "new"}, {"shop": 8, "id": 2, "note": "new"}])
    sink.run()
    rows = sink.table().scan().to_arrow().to_pylist()
    assert sorted((it["shop"], it["id"], it["note"]) for it in rows) == [(7, 1, "new"), (7, 2, "old"), (8, 2, "new")]
