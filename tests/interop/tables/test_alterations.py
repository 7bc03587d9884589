"""After ALTER TABLE in the source, a copy equals it, or stops with advice that works."""

import contextlib
import json
import os
import re
import shutil

import pytest
from lakes import places
from marks import full, soak
from purlin_cluster import eventually
from shops import DECODE, STOCK, Shop, add_logs, assert_logged, interrupt_copy
from sinks import follow_page

COLUMNS = 'columns = { id = "int", item = "string", price = "decimal(8,2)", note = "string" }'
KEY = 'key = ["id"]'

# Each with what the stop of a copy with the old columns names.
ALTERATIONS = {
    "renamed": (
        "ALTER TABLE {t} RENAME price TO unit_price; UPDATE {t} SET item = 'tea' WHERE id = 1; INSERT INTO {t} VALUES (10, 'urn', 250)",
        "column price was renamed to unit_price",
    ),
    "widened": (
        """DELETE FROM {t} WHERE id = 9; ALTER TABLE {t} DROP CONSTRAINT {t}_pkey, ADD PRIMARY KEY (id, item);
        INSERT INTO {t} VALUES (1, 'other'); UPDATE {t} SET price = 0 WHERE id < 5; DELETE FROM {t} WHERE id = 2""",
        "the key is now (id, item)",
    ),
    "narrowed": (
        "ALTER TABLE {t} DROP id; INSERT INTO {t} VALUES ('keyless'); ALTER TABLE {t} ADD PRIMARY KEY (item); DELETE FROM {t} WHERE price > 9",
        "column id is gone",
    ),
    "tenanted": (
        """ALTER TABLE {t} ADD tenant text NOT NULL DEFAULT 'a', DROP CONSTRAINT {t}_pkey, ADD PRIMARY KEY (tenant, id);
        INSERT INTO {t} (id, tenant) VALUES (1, 'b'), (2, 'b'); DELETE FROM {t} WHERE id = 2 AND tenant = 'a'""",
        "the key is now (tenant, id)",
    ),
    "key_retyped": ("DELETE FROM {t} WHERE id > 5; ALTER TABLE {t} ALTER id TYPE text USING id + 4", "column id is now text"),
    "key_renamed": ("ALTER TABLE {t} RENAME id TO no; DELETE FROM {t} WHERE no = 3", "column id was renamed to no"),
    "dropped": ("ALTER TABLE {t} DROP note", "column note is gone"),
    "readded": ("ALTER TABLE {t} DROP note, ADD note text; UPDATE {t} SET note = 'new' WHERE id = 1", ""),
    "readded_finer": ("ALTER TABLE {t} DROP price, ADD price numeric(10,4) DEFAULT 0.1234", "column price is now numeric(10,4)"),
    "swapped": ("ALTER TABLE {t} RENAME item TO x; ALTER TABLE {t} RENAME note TO item; ALTER TABLE {t} RENAME x TO note", ""),
    "swapped_back": (
        "ALTER TABLE {t} RENAME item TO x; ALTER TABLE {t} RENAME note TO item; ALTER TABLE {t} RENAME x TO note; UPDATE {t} SET price = 1;"
        "ALTER TABLE {t} RENAME item TO x; ALTER TABLE {t} RENAME note TO item; ALTER TABLE {t} RENAME x TO note",
        "",
    ),
    "defaulted": ("ALTER TABLE {t} ADD stock int DEFAULT 7; ALTER TABLE {t} ALTER stock DROP DEFAULT", "new column stock"),
    "numbered": ("ALTER TABLE {t} ADD serial_no serial", "new column serial_no"),
    "rescaled": ("ALTER TABLE {t} ALTER price TYPE numeric(10,4); UPDATE {t} SET price = 0.1234 WHERE id = 1", "column price is now numeric(10,4)"),
    "retyped": ("ALTER TABLE {t} ALTER note TYPE int USING length(note) + id; INSERT INTO {t} VALUES (10, 'a', 1, 5)", "column note is now integer"),
    "recomputed": ("ALTER TABLE {t} ALTER price TYPE numeric(8,2) USING price * 2", ""),
    "replaced": (
        "DROP TABLE {t}; CREATE TABLE {t} (id int PRIMARY KEY, item varchar(10), cost int); INSERT INTO {t} VALUES (1, 'a', 2)",
        "column price is gone",
    ),
}


# A sink that stops with advice needs a run for each alteration, so CI divides them between the two such sinks.
FOR_POSTGRES = ["renamed", "widened", "key_retyped", "dropped", "swapped", "defaulted", "rescaled", "replaced"]
FOR_DECLARED = [table for table in ALTERATIONS if table not in FOR_POSTGRES]


def alter_each(shop: Shop) -> None:
    shop.source.sql("".join(f"{ALTERATIONS[table][0].format(t=table)};" for table in shop.tables))
    shop.run("capture")


@pytest.mark.parametrize("tables", [FOR_POSTGRES, soak(FOR_DECLARED)])
def test_a_postgresql_copy_follows_every_alteration_with_its_own_advice(shop, tables):
    shop.create(tables)
    shop.add_mirror()
    shop.run("mirror")
    alter_each(shop)
    errors = shop.mirror_with_advice()
    shop.assert_mirrored()
    for table in tables:
        _, cause = ALTERATIONS[table]
        assert not cause or re.search(rf"table public\.{table} was altered: .*{re.escape(cause)}", errors), table

    # A new copy has only the present columns, although the topics begin with the old ones.
    shop.cluster.run("connect", "delete", shop.folder / "mirror")
    shop.copy.sql(f"TRUNCATE {', '.join(shop.tables)}")
    shop.run("mirror")
    shop.assert_mirrored()


def test_described_tables_follow_every_alteration_unaided(shop):
    shop.create(ALTERATIONS, "schemas = true")
    shop.add_lake()
    assert "column price: decimal(8,2)" in shop.cluster.run("connect", "check", shop.folder / "lake").stdout
    shop.run("lake")
    shop.assert_in_lake("renamed")
    alter_each(shop)
    shop.run("lake")
    shop.assert_in_lake()
    shop.assert_in_lake("renamed", "widened", "retyped", reader="all")
    schema = shop.readers.load(shop.folder / "tables/widened").schema()
    assert schema.identifier_field_names() == {"id", "item"}
    shop.cluster.run("connect", "check", shop.folder / "lake")

    # A name that was gone returns, and later changes find their rows by the new keys.
    shop.source.sql("ALTER TABLE dropped ADD note int; UPDATE dropped SET note = 1 WHERE id = 1; UPDATE widened SET note = 'x'; DELETE FROM narrowed WHERE price < 3")
    shop.run("capture")
    shop.run("lake")
    shop.assert_in_lake("dropped", "widened", "narrowed")
    shutil.rmtree(shop.folder / "tables")
    shop.run("lake")
    shop.assert_in_lake()


@pytest.mark.parametrize("tables", [FOR_DECLARED, soak(FOR_POSTGRES)])
def test_declared_columns_follow_every_alteration_with_their_own_advice(shop, tables):
    shop.create(tables)
    shop.add_lake(f"{KEY}\n{COLUMNS}")
    shop.run("lake")
    alter_each(shop)
    for table in tables:
        _, cause = ALTERATIONS[table]
        columns = dict(re.findall(r'(\w+) = "(.*?)"', COLUMNS))
        errors = shop.lake_with_advice(table, columns, ["id"])
        # An undeclared column goes to `_rest`.
        assert cause in errors if cause and "new column" not in cause else not errors, table
        assert ("new table" in errors) == (table in ("tenanted", "key_retyped", "key_renamed", "readded_finer", "rescaled", "retyped")), table
        shop.assert_in_lake(table, only=columns)


def test_a_pipeline_under_a_new_name_follows_alterations(shop):
    shop.create(["tenanted", "key_renamed", "retyped"], "schemas = true")
    for role in ("former", "lake"):
        shop.add_lake(f'{DECODE}\n[dead_letter]\ntopic = "{shop.name}-bad"', role=role)
        shop.run(role)
    alter_each(shop)
    shop.run("lake")
    shop.assert_in_lake()


def test_a_new_key_stops_a_table_that_has_rows_of_another_source(shop):
    def ids():
        return [row["id"] for row in shop.readers.sql(f"select id from iceberg_scan('{shop.folder}/both') order by id")]

    shop.create(["east", "west"], "schemas = true")
    shop.source.sql("UPDATE west SET id = id + 9")
    shop.run("capture")
    for table in ("west", "east"):
        sink = f'type = "iceberg"\nurl = "{shop.folder.as_uri()}/both"\nmode = "upsert"\n{DECODE}\n[dead_letter]\ntopic = "{shop.name}-bad"'
        shop.add_sink(table, sink, [table])
        shop.run(table)
    shop.source.sql(ALTERATIONS["tenanted"][0].format(t="east"))
    shop.run("capture")
    assert "the key is now (tenant, id)" in shop.run("east", 1).stderr
    # The rows of a deleted pipeline stay, and have no tenant.
    shop.cluster.run("connect", "delete", shop.folder / "west")
    assert 'altered column "tenant"' in shop.run("east", 1).stderr
    assert ids() == list(range(1, 19))


# CI has this in `test_a_transform_does_not_hide_a_renamed_column` and
# `test_declared_columns_follow_every_alteration_with_their_own_advice`.
@pytest.mark.soak
def test_a_renamed_column_stops_a_table_with_declared_columns(shop):
    shop.create(["stock"])
    shop.add_sink("lake", f'type = "iceberg"\nurl = "{shop.folder.as_uri()}/stock"\nmode = "upsert"\n{KEY}\n{COLUMNS}')
    shop.run("lake")
    shop.alter(ALTERATIONS["renamed"][0])
    assert 'column price was renamed to unit_price, so replace it in `columns` with unit_price = "decimal(8,2)"' in shop.run("lake", 1).stderr
    assert shop.readers.sql(f"select count(price) as n from iceberg_scan('{shop.folder}/stock')") == [{"n": 9}]


def test_a_name_that_returns_with_another_type_is_not_rounded(shop):
    shop.create(["stock"])
    shop.add_mirror()
    shop.run("mirror")
    shop.alter("ALTER TABLE {t} DROP price")
    shop.alter("ALTER TABLE {t} ADD price numeric(10,4); UPDATE {t} SET price = 0.1234")
    assert "column price is now numeric(10,4)" in shop.mirror_with_advice()
    shop.assert_mirrored()


def test_a_new_copy_between_two_alterations_is_told_of_the_second(shop):
    shop.create(["stock"])
    shop.alter(ALTERATIONS["renamed"][0])
    shop.alter(ALTERATIONS["dropped"][0])
    shop.copy.sql("ALTER TABLE stock RENAME price TO unit_price")
    shop.add_mirror()
    assert "column note is gone" in shop.mirror_with_advice()
    shop.assert_mirrored()


# CI has this in `test_described_tables_follow_every_alteration_unaided` and `test_copies_equal_their_source`.
@pytest.mark.soak
def test_running_pipelines_follow_alterations(shop):
    shop.create(["stock"], "schemas = true")
    shop.add_lake()
    shop.add_mirror(DECODE)
    shop.run("lake")
    with shop.spawn("capture") as capture, shop.spawn("lake") as lake:
        capture.wait_for("ready")
        for table in ("retyped", "recomputed", "renamed"):
            shop.source.sql(ALTERATIONS[table][0].format(t="stock").replace("(10, 'a'", "(11, 'a'"))
            eventually(lambda: shop.assert_in_lake() or True, seconds=30)
        assert capture.end() == 0 and lake.end() == 0, capture.output + lake.output
    assert shop.truncations("stock") == 3
    shop.mirror_with_advice()
    shop.assert_mirrored()


def test_ordinary_maintenance_copies_nothing(shop):
    shop.create(["stock"], "schemas = true", "CREATE TYPE size AS ENUM ('s');" + STOCK + "ALTER TABLE {t} ADD size size DEFAULT 's';")
    shop.add_lake()
    shop.add_mirror(DECODE)
    for script in (
        "ALTER TABLE {t} ADD extra text; UPDATE {t} SET extra = 'x' WHERE id = 1; ALTER TYPE size ADD VALUE 'xs' BEFORE 's'",
        "VACUUM FULL {t}; REINDEX TABLE CONCURRENTLY {t}; CREATE INDEX ON {t} (item); ANALYZE {t}; UPDATE {t} SET note = 'y'",
        "ALTER TABLE {t} ALTER item TYPE varchar(20), ALTER price TYPE numeric(12,2), ALTER note SET NOT NULL, ALTER extra SET DEFAULT 'e', REPLICA IDENTITY FULL;"
        "UPDATE {t} SET item = repeat('i', 15), price = 123456789 WHERE id = 2",
    ):
        assert "WARN" not in shop.alter(script)
    assert shop.truncations("stock") == 0
    assert all(len(record["headers"]) == 1 for record in shop.cluster.consume(shop.topic("stock")))
    shop.run("lake")
    shop.assert_in_lake()
    for cause, remedy in (("no column extra", "ADD extra text"), ("widened column item", "ALTER item TYPE text"), ("widened column price", "ALTER price TYPE numeric(12,2)")):
        assert cause in shop.run("mirror", 1).stderr
        shop.copy.sql(f"ALTER TABLE stock {remedy}")
    shop.run("mirror")
    shop.assert_mirrored()

    assert "a value of column size was renamed" in shop.alter("ALTER TYPE size RENAME VALUE 's' TO 'small'")
    shop.run("lake")
    shop.assert_in_lake()


def test_a_source_that_makes_no_copies_stops_until_it_is_told_what_to_do(shop):
    shop.create(["stock"])
    shop.add_mirror()
    shop.configure("snapshot = false")
    for table, remedy in (("recomputed", "ignore"), ("swapped", "copy")):
        shop.run("mirror")
        script = ALTERATIONS[table][0].format(t="stock")
        shop.source.sql(script)
        error = shop.run("capture", 1).stderr
        assert re.search("column (price|item)", error) and f'on_alter = "{remedy}"' in error
        if remedy == "ignore":
            shop.copy.sql(script)
        shop.configure(f'snapshot = false\non_alter = "{remedy}"')
        shop.run("capture")
        shop.configure("snapshot = false")
        shop.run("capture")
        shop.mirror_with_advice()
        shop.assert_mirrored()
    assert shop.truncations("stock") == 1


def test_a_position_without_definitions_resumes_and_finds_an_alteration(shop):
    shop.create(["calm", "stock"])
    shop.add_lake(f"{KEY}\n{COLUMNS}")
    shop.run("lake")
    # What release c8bc0fc has stored.
    stored = {record["key"]: record for record in shop.cluster.consume("_purlin_connect") if record["key"].startswith(f"{shop.name}-capture/position/")}
    for key, record in stored.items():
        position = json.loads(record["value"]) if key.endswith("/replication") else None
        with contextlib.suppress(TypeError):
            del position["checks_columns"]
        shop.cluster.produce("_purlin_connect", [{"key": key, "partition": record["partition"], "value": position and json.dumps(position)}])
    assert len(stored) == 3
    shop.source.sql(ALTERATIONS["renamed"][0].format(t="stock") + "; UPDATE calm SET price = 1")
    shop.run("capture")
    assert [shop.truncations(table) for table in shop.tables] == [0, 1]
    assert "column price is gone" in shop.run("lake", 1).stderr


def test_an_old_source_without_initial_copies_stops_at_an_alteration_too(shop):
    shop.create(["stock"], "snapshot = false")
    key = f"{shop.name}-capture/position/replication"
    *_, stored = (record for record in shop.cluster.consume("_purlin_connect") if record["key"] == key)
    # Release c8bc0fc did not store this field.
    position = json.loads(stored["value"])
    del position["checks_columns"]
    shop.cluster.produce("_purlin_connect", [{"key": key, "partition": stored["partition"], "value": json.dumps(position)}])
    shop.source.sql(ALTERATIONS["renamed"][0].format(t="stock"))
    assert 'on_alter = "copy"' in shop.run("capture", 1).stderr


def test_a_transform_does_not_hide_a_renamed_column(shop):
    shop.create(["stock"])
    flatten = """[transform]\njq = 'if .op == "d" or .op == "t" then . else .after{} end'"""
    shop.add_lake(f"{KEY}\n{COLUMNS}\n{flatten.format('')}")
    shop.run("lake")
    shop.alter(ALTERATIONS["renamed"][0])
    assert "column price was renamed to unit_price" in shop.run("lake", 1).stderr
    shop.add_lake(f"{KEY}\n{COLUMNS}\n{flatten.format(' | .price = .unit_price')}")
    shop.run("lake")
    assert shop.readers.sql(f"select count(price) as n from iceberg_scan('{shop.folder}/tables/stock')") == [{"n": 10}]


def test_every_type_is_described(shop):
    shop.create(["kinds"], "schemas = true", """CREATE DOMAIN money2 AS numeric(6,2);
        CREATE TABLE {t} ("Order No" bigint, region text, a smallint, b real, c float8, d numeric, e money2, f bool, g date, h time, i timestamp,
            j timestamptz, k uuid, l int[], m text, PRIMARY KEY (region, "Order No"));
        ALTER TABLE {t} ALTER l SET STORAGE EXTERNAL, ALTER m SET STORAGE EXTERNAL;
        INSERT INTO {t} VALUES (9007199254740993, 'eu', 1, 0.5, 'NaN', 1.000000000000000000001, 2.5, true, '2026-01-31', '13:45', '2026-01-31 13:45', now(),
            gen_random_uuid(), array_fill(7, ARRAY[2000]), repeat('é', 3000)); INSERT INTO {t} VALUES (2, 'us');""")
    shop.add_lake()
    shop.run("lake")
    shop.alter("UPDATE {t} SET a = 2; DELETE FROM {t} WHERE region = 'us'")
    shop.run("lake")
    shop.assert_in_lake(reader="all")
    fields = shop.readers.load(shop.folder / "tables/kinds").schema().fields
    assert "; ".join(str(field.field_type) for field in fields[:15]) == (
        "long; string; int; float; double; string; decimal(6, 2); boolean; date; time; timestamp; timestamptz; string; list<int>; string"
    )
    # The events are valid under their schema, and the snapshot and the stream share it.
    subject = f"{shop.topic('kinds')}-value"
    assert len(shop.cluster.json("schema", "list", subject)) == 1
    events = [record for record in shop.cluster.consume(shop.topic("kinds"), "--decode") if record["value"]]
    shop.cluster.produce(shop.cluster.create_topic(f"{shop.name}-again"), [{"value": event["value"]} for event in events], "--schema", subject)


def test_a_subject_that_refuses_the_columns_stops_the_source(shop):
    shop.create(["stock"], "schemas = true")
    shop.cluster.run("schema", "compatibility", f"{shop.topic('stock')}-value", "--set", "backward")
    shop.alter("ALTER TABLE {t} ADD extra int; UPDATE {t} SET extra = 1")
    shop.source.sql("ALTER TABLE stock DROP note")
    shop.cluster.run(*re.search(r"run: purlin (.*)", shop.run("capture", 1).stderr)[1].split())
    shop.run("capture")
    shop.add_lake()
    shop.run("lake")
    shop.assert_in_lake()


@pytest.mark.parametrize("kind", ["iceberg", soak("parquet")])
def test_a_bad_record_for_one_table_repeats_no_row_in_another(shop, kind):
    def rows(table: str):
        path = shop.folder / f"{shop.name}_public_{table}"
        scan = f"iceberg_scan('{path}')" if kind == "iceberg" else f"'{path}/**/*.parquet'"
        return [row["id"] for row in shop.readers.sql(f"select id from {scan} order by id")]

    shop.tables = ["a", "b", "c"]
    for table in shop.tables:
        topic = shop.cluster.create_topic(shop.topic(table))
        shop.cluster.produce(topic, ({"value": json.dumps({"id": "bad" if (table, id) == ("b", 1) else id})} for id in range(3)))
    sink = f'type = "{kind}"\nurl = "{shop.folder.as_uri()}/{{topic}}"\ncolumns = {{ id = "long" }}\n'
    shop.add_sink("lake", sink)
    assert f"{shop.topic('b')}-0 at offset 1" in shop.run("lake", 1).stderr
    shop.add_sink("lake", f'{sink}[dead_letter]\ntopic = "{shop.name}-bad"')
    shop.run("lake")
    assert [rows(table) for table in shop.tables] == [[0, 1, 2], [0, 2], [0, 1, 2]]
    assert len(shop.cluster.consume(f"{shop.name}-bad")) == 1


@places("seaweed")
def test_a_catalog_takes_the_tables_and_their_new_keys(shop, lake):
    shop.create(["widened", "renamed"], "schemas = true")
    shop.add_sink("lake", f'type = "iceberg"\ncatalog = "{lake.catalog.uri}"\nprefix = "lake"\ntable = "altered.{{table}}"\nmode = "upsert"\n{DECODE}')
    run = ("connect", "run", shop.folder / "lake", "--exit-at-end")
    shop.cluster.run(*run, env=lake.environment)
    alter_each(shop)
    shop.cluster.run(*run, env=lake.environment)
    for table in shop.tables:
        rows = shop.rows(shop.source, table)
        found = lake.catalog.load_table(f"altered.{table}").scan(selected_fields=tuple(rows[0])).to_arrow().to_pylist()
        assert sorted(json.dumps(row, default=str) for row in found) == sorted(json.dumps(row) for row in rows)


@places("seaweed", full("reference"))
def test_a_table_in_a_catalog_returns_to_earlier_columns(shop, lake):
    shop.create(["stock"], "schemas = true")
    prefix = 'prefix = "lake"' if lake.store else ""
    shop.add_sink("lake", f'type = "iceberg"\ncatalog = "{lake.catalog.uri}"\n{prefix}\ntable = "{lake.name}"\nmode = "upsert"\n{DECODE}')
    for change, extra in [("", None), ("ADD extra int DEFAULT 1", 1), ("DROP extra", None), ("ADD extra int DEFAULT 2", 2)]:
        if change:
            shop.alter(f"ALTER TABLE stock {change}")
        shop.cluster.run("connect", "run", shop.folder / "lake", "--exit-at-end", env=lake.environment)
        table = lake.table()
        assert table.current_snapshot().schema_id == table.schema().schema_id
        assert [row.get("extra") for row in table.scan().to_arrow().to_pylist()] == [extra] * 9


@pytest.mark.parametrize(("source", "sink", "cause"), [
    ('type = "topic"\ntopics = ["a.t", "b.t"]', 'type = "iceberg"\nurl = "file:///lake/{table}"', "topics a.t and b.t the same table"),
    ('type = "topic"\ntopics = ["a", "b"]', 'type = "iceberg"\ncatalog = "http://127.0.0.1:1"\ntable = "s.{table}"\nlocation = "file:///lake"', "the same directory"),
    ('type = "topic"\ntopic = "t"', 'type = "iceberg"\nurl = "file:///lake/{table}"\ncolums = {}', "did you mean `columns`"),
    ('type = "postgres"\nurl = "postgres://u@127.0.0.1/d"\ntable = "t"\nschemas = true', 'type = "topic"\ntopic = "t"\n[transform]\njq = ".after"', "cannot be used with [transform]"),
])
def test_settings_that_contradict_each_other_are_refused(single, tmp_path, source, sink, cause):
    (tmp_path / "file").write_text(f'name = "refused"\n[source]\n{source}\n[sink]\n{sink}\n')
    assert cause in single.run("connect", "run", tmp_path / "file", status=2).stderr


def test_the_example_of_many_tables(sink, postgres, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    follow_page("docs/using/POSTGRES.md#follow-many-tables-into-iceberg", sink, SHOP_URL=postgres.database("many").url)


def test_check_passes_over_a_sample_that_a_new_copy_replaces(shop):
    shop.create(["stock"], script=STOCK.replace("(1, 9)", "(1, 3300)"))
    shop.add_mirror()
    shop.copy.sql("ALTER TABLE stock RENAME price TO cost")
    assert "no row is good" in shop.cluster.run("connect", "check", shop.folder / "mirror", status=1).stdout
    shop.alter("ALTER TABLE {t} RENAME price TO cost")
    shop.cluster.run("connect", "check", shop.folder / "mirror")


def test_an_empty_table_holds_up_no_other(shop):
    shop.create(["stock", "empty"], "schemas = true", "CREATE TABLE {t} (id int PRIMARY KEY);")
    shop.add_lake()
    for table in shop.tables:
        shop.source.sql(f"INSERT INTO {table} VALUES (1)")
        shop.run("capture")
        shop.run("lake")
        shop.assert_in_lake(table)


def encoded_events(shop: Shop) -> str:
    """Registers an Avro schema for the events of STOCK, and returns the section that encodes them."""
    def record(name: str, /, **types):
        return {"type": "record", "name": name, "fields": [{"name": key, "type": ["null", kind], "default": None} for key, kind in types.items()]}

    texts = dict.fromkeys(("version", "connector", "name", "generation", "db", "schema", "table", "sequence", "snapshot"), "string")
    row, source = record("Row", id="int", item="string", price="string", note="string"), record("Source", **texts, ts_ms="long", lsn="long", txId="long")
    (shop.folder / "event.avsc").write_text(json.dumps(record("Event", before=row, after="Row", source=source, transaction="string", op="string", ts_ms="long")))
    shop.cluster.run("schema", "register", f"{shop.name}-event", shop.folder / "event.avsc")
    return f'[encode]\nsubject = "{shop.name}-event"'


@pytest.mark.parametrize("settings", [soak(""), soak("schemas = true"), "encoded"])
def test_rows_in_an_added_partition_wait_for_an_earlier_truncation(shop, settings):
    settings = encoded_events(shop) if settings == "encoded" else settings
    shop.create(["stock"], settings)
    shop.alter("TRUNCATE {t}; INSERT INTO {t} SELECT n, 'a', 1, repeat('n', 999) FROM generate_series(1, 3000) n")
    shop.alter("TRUNCATE {t}")
    shop.cluster.run("topic", "alter", shop.topic("stock"), "-p", 4)
    # As on Kafka.
    shop.cluster.run("topic", "alter", shop.topic("stock"), "-c", "purlin.former.ends=x", "-c", "purlin.former.partitions=x")
    shop.alter("INSERT INTO {t} SELECT generate_series(5001, 5040)")
    shop.add_mirror(DECODE if settings else "")
    shop.add_lake(DECODE if "schemas" in settings else f"{KEY}\n{COLUMNS}\n{DECODE if settings else ''}")
    shop.run("mirror")
    shop.assert_mirrored()
    shop.run("lake")
    shop.assert_in_lake()


@pytest.mark.parametrize(("setting", "kept"), [("deletes = false", "1,99"), ('truncate_where = "id < 99"', "99"), ("", "99")])
def test_advice_deletes_only_what_the_truncation_would(shop, setting, kept):
    shop.create(["stock"])
    topic = shop.cluster.create_topic(f"{shop.name}.other.stock")
    shop.cluster.produce(topic, [{"value": '{"id":99}'}])
    shop.write("other", f'type = "topic"\ntopic = "{topic}"', f'type = "postgres"\nurl = "{shop.copy.url}"\ntable = "stock"')
    shop.add_mirror(setting)
    shop.run("other")
    shop.run("mirror")
    shop.alter("DELETE FROM {t} WHERE id = 1; ALTER TABLE {t} ALTER price TYPE numeric(10,4)")
    shop.copy.sql(re.search(r"once you run: (.*;)", shop.run("mirror", 1).stderr)[1])
    shop.add_mirror(setting or 'truncate_where = "id < 99"')
    shop.run("mirror")
    assert shop.copy.sql("SELECT string_agg(id::text, ',' ORDER BY id) FROM stock WHERE id IN (1, 99)").strip() == kept


def test_a_table_that_stops_the_pipeline_loses_no_dead_letter_of_another(shop):
    shop.tables = ["a", "b"]
    first, second = (shop.cluster.create_topic(shop.topic(table)) for table in shop.tables)
    # The bad record of the first topic needs a later fetch, so it follows the run in the second.
    shop.cluster.produce(first, ({"key": os.urandom(200_000).hex(), "value": json.dumps({"id": id})} for id in [*range(8), "bad"]))
    shop.cluster.produce(second, [{"value": '{"id":"bad"}'}] * 3)
    sink = f'type = "iceberg"\nurl = "{shop.folder.as_uri()}/tables/{{table}}"\ncolumns = {{ id = "long" }}\n[dead_letter]\ntopic = "{shop.name}-bad"\n'
    for limit, status in ((2, 1), (9, 0)):
        shop.add_sink("lake", f"{sink}max_consecutive = {limit}")
        (shop.folder / "lake").write_text((shop.folder / "lake").read_text().replace("100ms", "60s"))
        shop.run("lake", status)
    assert len(shop.cluster.consume(f"{shop.name}-bad")) == 4


def test_a_sink_that_only_adds_rows_gets_no_row_twice(shop):
    shop.create(["stock"])
    add_logs(shop)
    shop.write("events", f'type = "topic"\ntopic = "{shop.topic("stock")}"', f'type = "postgres"\nurl = "{shop.copy.url}"\ntable = "stock"\nmode = "insert"')
    shop.run("events")
    assert_logged(shop, range(1, 10))
    assert "copied again" in shop.alter("ALTER TABLE {t} ALTER price TYPE numeric(8,2) USING price * 2; INSERT INTO {t} VALUES (10)")
    assert_logged(shop, range(1, 11))
    shop.run("events")
    assert len(shop.rows(shop.copy, "stock")) == 10

    add_logs(shop, 'repeated_rows = "write"')
    shop.alter("ALTER TABLE {t} ADD stock int DEFAULT 7")
    assert_logged(shop, [*range(1, 11)] * 2)


def test_repeated_rows_in_a_compacted_topic_need_a_decision(shop):
    shop.create(["stock"])
    shop.cluster.run("topic", "alter", shop.topic("stock"), "-c", "cleanup.policy=compact")
    add_logs(shop)
    assert_logged(shop, range(1, 10))
    shop.alter("ALTER TABLE {t} ADD stock int DEFAULT 7; INSERT INTO {t} VALUES (10)")
    assert 'set repeated_rows = "skip"' in shop.run("log", 1).stderr
    add_logs(shop, 'repeated_rows = "skip"')
    assert_logged(shop, range(1, 11))


@pytest.mark.parametrize("key", ["PRIMARY KEY", soak("")])
def test_an_interrupted_new_copy_hides_no_change_from_a_sink_that_only_adds_rows(shop, key):
    count = 1500
    shop.create(["stock"], script=f"""CREATE TABLE {{t}} (id int {key}, note text); ALTER TABLE {{t}} REPLICA IDENTITY FULL;
        INSERT INTO {{t}} SELECT n, repeat('n', CASE n WHEN {count} THEN 20000 ELSE 2000 END) FROM generate_series(1, {count}) n;""")
    shop.source.sql("ALTER TABLE stock ALTER note TYPE text USING upper(note)")
    interrupt_copy(shop)
    assert shop.truncations("stock") == 1
    shop.alter(f"INSERT INTO {{t}} VALUES (0, 'first'), ({count + 1}, 'last')")
    add_logs(shop)
    assert_logged(shop, range(count + 2))
    shop.add_mirror()
    shop.run("mirror")
    shop.assert_mirrored()


def test_a_sink_that_began_after_the_first_copy_expired_needs_a_decision(shop):
    shop.create(["stock"])
    for partition in range(3):
        shop.cluster.run("topic", "delete-records", f"{shop.topic('stock')}:{partition}", "--before", "latest", "--yes")
    add_logs(shop, 'deleted_records = "skip"')
    shop.run("log")
    shop.alter("INSERT INTO {t} VALUES (10); ALTER TABLE {t} ADD stock int DEFAULT 7")
    # This one has had every change since it began.
    shop.run("log")
    assert [row["id"] for row in shop.rows(shop.copy, "stock_log")] == [10]
    for _ in range(2):
        assert "were gone before this pipeline began" in shop.run("appended", 1).stderr
    add_logs(shop, 'deleted_records = "skip"\nrepeated_rows = "write"')
    shop.run("appended")
    assert set(shop.readers.load(shop.folder / "tables/log").scan().to_arrow()["id"].to_pylist()) == set(range(1, 11))
