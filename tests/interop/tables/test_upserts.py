"""With upserts, the table equals its source."""

import json
import random
from pathlib import Path
from typing import Any

import pytest
from lakes import SHORT_HISTORY, Lake, places
from marks import full, soak
from postgres import Postgres
from purlin_cluster import eventually
from sinks import Sink, avro_record, follow_page

UPSERT = 'mode = "upsert"\nkey = ["id"]\n'
NOTES = UPSERT + 'columns = { id = "long", note = "string" }\n'
UNCHANGED = "__debezium_unavailable_value"


def event(op: str, sequence: int, table: str = "t", **row: Any) -> dict[str, Any]:
    """As the PostgreSQL source writes it."""
    source = {
        "schema": "public", "table": table, "generation": "g", "sequence": json.dumps([str(sequence), "1"]),
        "unchanged": [name for name, value in row.items() if value == UNCHANGED],
    }
    return {"op": op, "source": source, "before" if op == "d" else "after": row}


def compact(sink: Sink) -> None:
    """Another engine moves every row to another file and position."""
    table = sink.table()
    rows = table.scan().to_arrow().sort_by([("id", "descending")])
    table.overwrite(rows)


def test_the_example_of_the_manual(sink: Sink, postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    follow_page("docs/using/TABLES.md#keep-one-row-for-each-key", sink, SHOP_URL=postgres.url)


def test_the_table_equals_the_database(sink: Sink, postgres: Postgres, tmp_path: Path) -> None:
    columns = {
        "id": "int", "shop": "string", "price": "decimal(8,2)", "seen": "timestamptz", "day": "date",
        "tags": "list<int>", "body": "string", "image": "binary",
    }
    capture = tmp_path / "capture.toml"
    capture.write_text(
        f'name = "{sink.name}-capture"\n[source]\ntype = "postgres"\nurl = "{postgres.url}"\ntable = "items"\n'
        f'[sink]\ntype = "topic"\ntopic = "{sink.name}"\n'
    )
    sink.create_topic(3)
    declared = "".join(f'{name} = "{kind}"\n' for name, kind in columns.items())
    sink.configure(f'mode = "upsert"\nkey = ["shop", "id"]\n[sink.columns]\n{declared}')

    def insert(first: int, last: int) -> str:
        return f"""INSERT INTO items SELECT n, 's' || n % 2, n / 4.0, now(), current_date - n, ARRAY[n, NULL],
            repeat(n || 'é"', 900), repeat(n || 'x', 1500)::bytea, repeat(n || 'y', 1500) FROM generate_series({first}, {last}) n;"""

    def follow(script: str) -> None:
        postgres.sql(script)
        sink.cluster.run("connect", "run", capture, "--exit-at-end")
        assert "unmerged" not in sink.run()
        rows = json.loads(postgres.sql("SELECT json_agg(items ORDER BY id) FROM items"), parse_float=str)
        expected = sink.readers.normal(sink.path, [row | {"image": row["image"][2:]} for row in rows], list(columns))
        assert sink.readers.all(sink.path, columns=list(columns)) == expected
        assert sink.select("id, _rest ->> 'extra'") == [(row["id"], row["extra"]) for row in rows]

    follow(f"""CREATE TABLE items (id int, shop text, price numeric(8,2), seen timestamptz, day date, tags int[],
            body text, image bytea, extra text, PRIMARY KEY (id, shop));
        ALTER TABLE items ALTER body SET STORAGE EXTERNAL, ALTER image SET STORAGE EXTERNAL, ALTER extra SET STORAGE EXTERNAL;
        {insert(1, 30)}""")
    follow(f"""{insert(31, 33)} UPDATE items SET price = -price WHERE id IN (1, 2, 31); UPDATE items SET body = NULL WHERE id = 2;
        DELETE FROM items WHERE id IN (3, 32); UPDATE items SET id = id + 100 WHERE id IN (4, 5); UPDATE items SET id = 4 WHERE id = 104""")
    assert sink.files(1) and UNCHANGED in str(sink.cluster.consume(sink.name))
    compact(sink)
    follow("UPDATE items SET tags = '{}' WHERE id % 2 = 0")
    assert not sink.files(1), "the other engine's file is rewritten too"
    follow(f"UPDATE items SET price = 0; TRUNCATE items; {insert(25, 35)} DELETE FROM items WHERE id = 26")
    sink.cluster.run("connect", "delete", capture)


@pytest.mark.parametrize("partitions", [soak(3), 2])
def test_a_truncation_keeps_its_order_through_a_pipeline_between_topics(sink: Sink, postgres: Postgres, tmp_path: Path, partitions: int) -> None:
    raw, table = sink.cluster.create_topic(f"{sink.name}-raw", partitions), f"relayed{partitions}"
    sources = {"capture": (f'type = "postgres"\nurl = "{postgres.url}"\ntable = "{table}"', raw), "relay": (f'type = "topic"\ntopic = "{raw}"', sink.name)}
    for role, (source, topic) in sources.items():
        (tmp_path / role).write_text(f'name = "{role}{partitions}"\n[source]\n{source}\n[sink]\ntype = "topic"\ntopic = "{topic}"\n')
    sink.create_topic(3)
    sink.configure(NOTES)
    for first, step in ((0, f"CREATE TABLE {table} (id int PRIMARY KEY, note text)"), (100, f"TRUNCATE {table}")):
        postgres.sql(f"{step}; INSERT INTO {table} SELECT generate_series({first}, {first + 29})")
        for role in sources:
            sink.cluster.run("connect", "run", tmp_path / role, "--exit-at-end")
    sink.run()
    assert sink.ids() == list(range(100, 130))
    sink.cluster.run("connect", "delete", tmp_path / "capture")


@places("directory")
def test_another_writer_commits_while_changes_are_pending(lake: Lake) -> None:
    sink = lake.sink
    sink.configure(NOTES, interval="1h")
    sink.send({"id": it, "note": "old"} for it in range(12))
    sink.run()
    sink.send([{"id": 0, "note": "new"}, {"id": 12, "note": "new"}])
    sink.send([None], key="1")
    with sink.spawn() as run:
        eventually(lambda: sink.status()["uncommitted"] == 3)
        compact(sink)
        table = sink.table()
        table.append(table.scan("id = 0").to_arrow())
        assert run.end() == 0, run.output
    assert sink.select("id, note") == [(0, "new"), *((it, "old") for it in range(2, 12)), (12, "new")]
    # The conflict leaves no file, and costs no further claim.
    assert not lake.audit() and json.loads(sink.table().properties[f"purlin.pipeline.{sink.name}"])["epoch"] == 2


def test_columns_that_another_engine_renames_still_get_their_values(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(UPSERT + 'columns = { id = "long", note = "string", size = "int" }')
    sink.send(event("c", 1, id=it, note="old", size=it) for it in range(3))
    sink.run()
    sink.table().update_schema().rename_column("id", "no").rename_column("note", "text").rename_column("size", "n").commit()
    # The type of `size` now comes from the table.
    sink.configure(NOTES)
    sink.send([event("u", 2, id=0, note="new", size=5), event("u", 3, id=1, note=UNCHANGED, size=6)])
    sink.send([None], key='{"id":2}')
    sink.run()
    assert sink.select('"no", text, n, _rest') == [(0, "new", 5, None), (1, "old", 6, None)]
    assert "note" not in sink.table().schema().column_names
    sink.send([{"no": 3, "text": "new", "note": "old"}, {"id": 4, "text": "new", "note": None}, {"id": 5, "note": "old", "text": None}])
    sink.send([None], key='{"no":1}')
    sink.run()
    assert sink.select('"no", text') == [(0, "new"), (3, "new"), (4, "new"), (5, "old")]


def test_a_row_that_a_rollback_brings_back_is_replaced(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(NOTES, interval="100ms")
    sink.send_ids(range(9))
    sink.run()
    whole = sink.table().current_snapshot().snapshot_id
    sink.send([None], key="0")
    sink.run()
    sink.send_ids([9])
    with sink.spawn() as run:
        sink.wait_for_commit(11)
        sink.table().manage_snapshots().rollback_to_snapshot(whole).commit()
        sink.send([{"id": 0, "note": "new"}])
        sink.wait_for_commit(12)
        assert run.end() == 0
    assert sink.select("id, note") == [(0, "new"), *((it, None) for it in range(1, 9))]


@pytest.mark.parametrize("rounds", [16, full(300)])
def test_random_changes_and_kills_leave_few_files(sink: Sink, rounds: int) -> None:
    rng, model, sent = random.Random(rounds), {}, []

    def change(round: int) -> None:
        records = []
        for key in [*rng.choices(range(8 * round + 1), k=6), *range(8 * round, 8 * round + 8)]:
            model[key] = rng.choice([None, "a", "a", "a", "b"])
            records.append({"key": str(key), "value": model[key] and json.dumps({"note": model[key]})})
        sink.cluster.produce(sink.name, records)
        sent.extend(records)

    def is_equal() -> bool:
        return sink.select("id, note") == sorted(it for it in model.items() if it[1])

    sink.create_topic(2)
    sink.configure(NOTES + 'partition_by = ["note"]', interval="100ms")
    for first in range(0, rounds, 8):
        with sink.spawn():
            for round in range(first, first + 8):
                change(round)
                sink.wait_for_commit(len(sent))
            assert is_equal()
            change(round)
    sink.run()
    assert is_equal() and len(sink.readers.all(sink.path)) == len(sink.ids())
    data, deletes = sink.files(), sink.files(1)
    assert len(deletes) <= len(data) <= 18
    assert 3 * sum(it.record_count for it in deletes) < sum(it.record_count for it in data)


# CI has this in `test_truncated_rows_stay_out_whichever_partition_lags` and `only_what_precedes_a_truncation_is_dropped`.
@pytest.mark.soak
def test_a_truncation_applies_once_and_drops_earlier_events(sink: Sink) -> None:
    sink.create_topic(2)
    sink.configure(NOTES)
    sink.send([event("c", 1, id=1), event("t", 5), event("c", 6, id=3)], partition=0)
    sink.run()
    sink.send([event("c", 2, id=2), event("t", 5), event("c", 7, id=4)], partition=1)
    sink.run()
    assert sink.ids() == [3, 4]


@pytest.mark.parametrize(("kind", "database"), [("iceberg", "postgresql"), ("postgres", "mysql"), soak("iceberg", "mysql"), soak("postgres", "postgresql")])
def test_truncated_rows_stay_out_whichever_partition_lags(sink: Sink, postgres: Postgres, kind: str, database: str) -> None:
    def deliver(partition: int, *events: tuple[int, dict[str, Any]], status: int = 0) -> str:
        records = [{"partition": partition, "timestamp": time, "value": json.dumps(value)} for time, value in events]
        sink.cluster.produce(sink.name, records)
        return sink.run(status)

    def ids() -> list[int]:
        return sink.ids() if kind == "iceberg" else [int(it) for it in postgres.sql(f"SELECT id FROM {sink.name} ORDER BY id").split()]

    def debezium(op: str, lsn: int, **row: Any) -> tuple[int, dict[str, Any]]:
        source = {"schema": "public", "table": "t", "ts_ms": 1000, "lsn" if database == "postgresql" else "pos": lsn}
        return 9, {"op": op, "after": row, "source": source, "ts_ms": 1800, "ts_us": 1_800_000 + lsn}

    flatten = """[transform]\njq = 'if .op == "d" or .op == "t" then . else .after end'"""
    sink.create_topic(2)
    sink.configure(NOTES + flatten, interval="100ms")
    if kind == "postgres":
        postgres.sql(f"CREATE TABLE {sink.name} (id int PRIMARY KEY)")
        head = sink.file.read_text().partition("[sink]")[0]
        sink.file.write_text(f'{head}[sink]\ntype = "postgres"\nurl = "{postgres.url}"\ntable = "{sink.name}"\n{flatten}')
    of_earlier_capture = event("c", 8, id=1)
    of_earlier_capture["source"]["generation"] = "earlier"
    deliver(0, (5, event("t", 5)), (6, event("c", 6, id=3)))
    deliver(1, (1, of_earlier_capture), (5, event("c", 4, id=2)), (5, event("t", 5)), (5, event("c", 7, id=4)))
    assert ids() == [3, 4]

    deliver(0, debezium("t", 20))
    deliver(1, debezium("c", 19, id=5), debezium("c", 21, id=6), debezium("c", 31, id=7))
    assert "would delete later rows" in deliver(0, debezium("t", 30), status=1)
    assert ids() == [6, 7]


def test_doubtful_records_are_bad_and_change_nothing(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(
        UPSERT + f'columns = {{ id = "long", note = "string", at = "timestamp" }}\n[dead_letter]\ntopic = "{sink.name}-bad"'
    )
    sink.send([event("c", 1, id=1, note="one"), event("c", 2, id=2, note="two")])
    sink.run()
    debezium = {"op": "c", "source": {"schema": "public", "table": "t"}}
    bad = {
        "no row to keep": event("u", 3, id=9, note=UNCHANGED),
        "copy of public.t": event("t", 4, table="other"),
        "has no value": {"note": "no key"},
        "not a JSON object": [1],
        "no header": {"id": 1, "note": UNCHANGED},
        "unit of the time": debezium | {"after": {"id": 1, "at": 1_700_000_000_000}},
    }
    rekeyed = [event("d", 5, id=2), event("c", 5, id=3, note=UNCHANGED)]
    sink.send([*bad.values(), *rekeyed, debezium | {"after": {"id": 4, "at": "2030-01-01T00:00:00Z"}}])
    sink.send([event("d", 6, id=1)], key='{"id":1,"shop":2}')
    sink.send([None], "-H", "purlin.table=public.other", key='{"id":1}')
    sink.run()
    assert sink.select("id, note") == [(1, "one"), (3, "two"), (4, None)]
    for cause, letter in zip([*bad, "key is (id, shop)"], sink.cluster.consume(f"{sink.name}-bad"), strict=True):
        assert cause in str(letter["headers"])


def test_events_with_a_schema_evolve_the_table(sink: Sink) -> None:
    def send(fields: dict[str, str], *rows: dict[str, Any]) -> None:
        envelope = {"after": avro_record("Row", fields), "source": avro_record("Source", {"table": "string"}), "op": "string"}
        sink.send(({"op": "u", "source": {"table": "t"}, "after": row} for row in rows), *sink.register(envelope))

    sink.create_topic()
    sink.configure(UPSERT + "[decode]")
    send({"id": "int"}, *({"id": it} for it in range(8)))
    sink.run()
    send({"id": "long", "note": "string"}, {"id": 7, "note": "new"})
    sink.send([None], key="0")
    sink.run()
    assert sink.select("id, note") == [*((it, None) for it in range(1, 7)), (7, "new")]


def test_a_full_index_stops_the_pipeline_until_it_is_raised(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(NOTES + "max_index_bytes = 4800")
    for _ in range(2):
        sink.send_ids(range(100))
        sink.run()
    sink.send_ids([100])
    assert "101 keys needs 4848 bytes" in sink.run(status=1)
    sink.configure(NOTES + "max_index_bytes = 4848")
    sink.run()
    assert sink.ids() == list(range(101))


@places("seaweed", full("reference"))
def test_upserts_through_a_catalog(lake: Lake) -> None:
    def rows() -> list[tuple[Any, ...]]:
        return sorted((it["id"], it["shop"], it["note"]) for it in lake.table().scan().to_arrow().to_pylist())

    def declare(columns: str) -> None:
        lake.configure(UPSERT + SHORT_HISTORY + 'partition_by = ["shop"]', interval="1h")
        sink.file.write_text(sink.file.read_text().replace('id = "long"', columns))

    sink = lake.sink
    declare('id = "int", shop = "int"')
    sink.send(event("c", 1, id=it, shop=1) for it in range(12))
    lake.run()
    # One commit widens the key and the partition, adds a column, and deletes from the old file.
    declare('id = "long", shop = "long", note = "string"')
    sink.send([event("u", 2, id=0, shop=2**40, note="kept"), event("d", 3, id=1)])
    lake.run()
    assert rows() == [(0, 2**40, "kept"), *((it, 1, None) for it in range(2, 12))]
    sink.send([event("u", 4, id=0, shop=1, note=UNCHANGED), *(event("d", 5, id=it) for it in range(2, 11))])
    assert "unmerged" not in lake.run()
    assert rows() == [(0, 1, "kept"), (11, 1, None)]
    assert lake.table().current_snapshot().summary["total-delete-files"] == "0"
    sink.send([event("t", 6), event("c", 7, id=5)])
    lake.run()
    assert rows() == [(5, None, None)] and not lake.audit()


def test_a_tombstone_whose_key_has_a_schema_is_not_lost(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(UPSERT + "[decode]\n")
    flag, subject = sink.register({"id": "string"})
    records = [{"key": json.dumps({"id": it}), "value": json.dumps({"id": it})} for it in "ab"]
    sink.cluster.produce(sink.name, [*records, records[0] | {"value": None}], flag, subject, "--key-schema", subject)
    refusal = sink.run(status=1)
    assert "offset 2" in refusal and "set key = true" in refusal
    sink.configure(UPSERT + "[decode]\nkey = true")
    sink.run()
    assert sink.select("id") == [("b",)]


def test_a_tombstone_whose_key_has_its_schema_in_a_header_is_not_lost(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(UPSERT + 'columns = { id = "string" }')
    sink.send([{"id": "a"}, None], key="\x02a", headers=[{"key": "__key_schema_id", "value": "\x01" + "g" * 16}])
    refusal = sink.run(status=1)
    assert "offset 1" in refusal and "set key = true" in refusal


def test_a_deletion_stops_the_pipeline_if_its_key_may_have_another_spelling(sink: Sink) -> None:
    def send(*changes: tuple[str, int, str]) -> None:
        records = ({"key": json.dumps({"id": key}), "value": json.dumps(event(op, at, id=key))} for op, at, key in changes)
        sink.cluster.produce(sink.name, records)

    columns = UPSERT + 'columns = { id = "decimal(10,2)" }\n'
    sink.create_topic(3)
    sink.configure(columns)
    send(("c", 1, "1"), ("c", 2, "2.5"), ("d", 3, "1"))
    sink.run()
    # The insertion of the new spelling overtakes the deletion of the old one.
    send(("c", 4, "2.50"))
    sink.run()
    send(("d", 4, "2.5"))
    assert "respelled_keys" in sink.run(1)
    assert sink.ids() == [2.5]
    sink.configure(columns + 'respelled_keys = "continue"')
    sink.run()
    assert sink.ids() == []
