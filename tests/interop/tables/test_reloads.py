"""Copies of PostgreSQL tables are whole after expired records, a lost slot or an interrupted copy, or a pipeline stops."""

import json
import re

import pytest
from marks import soak
from purlin_cluster import eventually
from shops import Shop, add_logs, assert_logged, interrupt_copy

LAKE = 'key = ["id"]\ncolumns = { id = "int", item = "string", price = "decimal(8,2)", note = "string" }'


def expire(shop: Shop, topic: str = "") -> None:
    """Deletes all records, as retention does after a week."""
    shop.cluster.run("topic", "delete-records", topic or shop.topic("stock"), "--before", "latest", "--yes")


def recopy_as_advised(shop: Shop, error: str) -> None:
    shop.cluster.run(*re.search(r"`purlin (connect recopy .*?)`", error)[1].split())


def add_every_sink(shop: Shop) -> tuple[str, ...]:
    shop.add_mirror()
    shop.add_lake(LAKE)
    add_logs(shop)
    shop.add_sink("file", f'type = "file"\npath = "{shop.folder}/events"')
    shop.add_sink("relay", f'type = "topic"\ntopic = "{shop.name}-relayed"')
    return "mirror", "lake", "log", "appended", "file", "relay"


def ids(events) -> list[int]:
    return sorted(event["after"]["id"] for event in map(json.loads, filter(None, events)) if event["after"])


def test_a_sink_that_starts_after_the_first_copy_has_expired_gets_a_new_one(shop):
    shop.create(["stock"])
    shop.add_sink("early", f'type = "parquet"\nurl = "{shop.folder.as_uri()}/rows"\ncolumns = {{ id = "int" }}\n[transform]\njq = ".after // empty | {{id}}"')
    shop.run("early")
    roles = add_every_sink(shop)
    shop.add_sink("hook", f'type = "http"\nurl = "http://127.0.0.1:1/"\nsecret = "whsec_{"A" * 32}"')
    expire(shop)
    assert "connect recopy" in shop.cluster.run("connect", "check", shop.folder / "mirror", status=1).stdout
    assert "connect recopy" in shop.run("hook", 1).stderr
    shop.alter("UPDATE {t} SET note = 'new' WHERE id < 4")
    errors = [shop.run(role, 1).stderr for role in roles]
    assert all("no longer has the first records of table public.stock" in error for error in errors)

    with shop.spawn("capture") as capture:
        capture.wait_for("ready")
        recopy_as_advised(shop, errors[0])
        eventually(lambda: shop.truncations("stock") == 1)
        assert capture.end() == 0
    shop.alter("INSERT INTO {t} VALUES (10)")
    for role in (*roles, "early"):
        shop.run(role)
    shop.assert_mirrored()
    shop.assert_in_lake()
    assert ids((shop.folder / "events").read_text().splitlines()) == [*range(1, 11)]
    assert ids(record["value"] for record in shop.cluster.consume(f"{shop.name}-relayed")) == [*range(1, 11)]
    # The sink that began in time has the first copy and the four changes.
    assert shop.readers.sql(f"select count(*) n from '{shop.folder}/rows/**/*.parquet'") == [{"n": 13}]
    # The next copy repeats the one that has filled the sinks.
    shop.alter("ALTER TABLE {t} ADD stock int DEFAULT 7")
    assert_logged(shop, range(1, 11))


def test_a_paused_sink_whose_records_have_expired_gets_a_new_copy(shop):
    shop.create(["stock"])
    shop.add_mirror()
    shop.add_lake(LAKE)
    add_logs(shop)
    roles = ("mirror", "lake", "log")
    for role in roles:
        shop.run(role)
    # Records that a sink has read may expire.
    expire(shop)
    assert "WARN" not in shop.run("mirror").stderr
    shop.alter("DELETE FROM {t} WHERE id > 5")
    expire(shop)
    errors = [shop.run(role, 1).stderr for role in roles]
    assert all("purlin connect delete FILE" in error for error in errors)
    recopy_as_advised(shop, errors[0])
    shop.run("capture")
    shop.copy.sql("TRUNCATE stock_log")
    for role in roles:
        shop.cluster.run("connect", "delete", shop.folder / role)
        shop.run(role)
    shop.assert_mirrored()
    shop.assert_in_lake()
    assert_logged(shop, range(1, 6))


def test_a_late_sink_needs_a_new_copy_of_each_table_in_a_shared_topic(shop):
    shop.create(["stock", "spare"])
    capture = shop.folder / "capture"
    # The tables are copied to their new topic.
    capture.write_text(capture.read_text().replace("{table}", "all"))
    shop.run("capture")
    topic = f"{shop.name}.all"
    assert len(ids(record["value"] for record in shop.cluster.consume(topic))) == 18
    expire(shop, topic)
    shop.write("mirror", f'type = "topic"\ntopic = "{topic}"', f'type = "postgres"\nurl = "{shop.copy.url}"\ntables = {shop.tables}\nmode = "insert"')
    shop.cluster.run("connect", "recopy", capture, "--table", "stock")
    shop.alter("UPDATE spare SET note = 'new'")
    error = shop.run("mirror", 1).stderr
    assert "--table public.spare`" in error and "public.stock" not in error
    recopy_as_advised(shop, error)
    shop.run("capture")
    shop.run("mirror")
    shop.assert_mirrored()
    assert "its tables are" in shop.cluster.run("connect", "recopy", capture, "--table", "other", status=1).stderr


def test_a_keyed_sink_of_another_connectors_expired_events_stops(shop):
    shop.tables = ["stock"]
    shop.copy.sql("CREATE TABLE stock (id int PRIMARY KEY)")
    topic = shop.cluster.create_topic(shop.topic("stock"))
    events = ({"op": "c", "after": {"id": id}, "source": {"table": "stock", "lsn": id, "ts_ms": id}} for id in (1, 2))
    shop.cluster.produce(topic, ({"value": json.dumps(event)} for event in events))
    shop.cluster.run("topic", "delete-records", f"{topic}:0", "--before", 1, "--yes")
    shop.add_mirror()
    assert "send a new snapshot" in shop.run("mirror", 1).stderr


@pytest.mark.parametrize("way", ["advice", soak("delete"), "rename", "delete_topic"])
def test_rows_that_are_deleted_while_the_slot_is_lost_leave_the_copies(shop, way):
    shop.create(["stock"])
    shop.add_mirror()
    shop.add_lake(LAKE)
    add_logs(shop)
    for role in ("mirror", "lake", "log"):
        shop.run(role)
    slots = "FROM pg_replication_slots WHERE database = current_database()"
    eventually(lambda: shop.source.sql(f"SELECT count(*) {slots} AND active").strip() == "0")
    shop.source.sql(f"SELECT pg_drop_replication_slot(slot_name) {slots}; DELETE FROM stock WHERE id > 5; INSERT INTO stock VALUES (10)")
    error = shop.run("capture", 1).stderr
    capture = shop.folder / "capture"
    if way == "advice":
        recopy_as_advised(shop, error)
    elif way == "rename":
        capture.write_text(capture.read_text().replace("-capture", "-successor"))
        assert 'earlier_rows = "replace"' in shop.run("capture", 1).stderr
        capture.write_text(capture.read_text().replace("[sink]", 'earlier_rows = "replace"\n[sink]'))
    else:
        shop.cluster.run("connect", "delete", capture)
    if way == "delete_topic":
        shop.cluster.run("topic", "delete", shop.topic("stock"), "--yes")
    shop.run("capture")
    shop.alter("UPDATE {t} SET note = 'later' WHERE id = 1")
    for role in ("mirror", "lake"):
        shop.run(role)
    shop.assert_mirrored()
    shop.assert_in_lake()
    if way == "delete_topic":
        shop.run("appended")
    else:
        assert "doubtful_rows" in shop.run("log", 1).stderr


# CI has this in `test_a_running_source_fills_a_topic_that_was_created_again` and
# `test_rows_that_are_deleted_while_the_slot_is_lost_leave_the_copies`.
@pytest.mark.soak
def test_a_table_is_copied_again_after_its_topic_was_deleted(shop):
    shop.create(["stock"])
    shop.cluster.run("topic", "delete", shop.topic("stock"), "--yes")
    shop.alter("INSERT INTO {t} VALUES (10)")
    assert "WARN" not in shop.run("capture").stderr
    shop.add_mirror()
    shop.run("mirror")
    shop.assert_mirrored()


def test_a_running_source_fills_a_topic_that_was_created_again(shop):
    shop.create(["stock"])
    with shop.spawn("capture") as capture:
        capture.wait_for("ready")
        shop.cluster.run("topic", "delete", shop.topic("stock"), "--yes")
        shop.cluster.create_topic(shop.topic("stock"), 3)
        shop.source.sql("INSERT INTO stock VALUES (10)")
        eventually(lambda: shop.truncations("stock") == 1)
        assert capture.end() == 0
    shop.run("capture")
    shop.add_mirror()
    shop.run("mirror")
    shop.assert_mirrored()


def test_a_restored_topic_gets_no_new_copy(shop):
    shop.create(["stock"])
    shop.cluster.run("cluster", "backup", shop.folder / "backup", "-t", shop.topic("stock"))
    shop.cluster.run("topic", "delete", shop.topic("stock"), "--yes")
    shop.cluster.run("cluster", "restore", shop.folder / "backup", "-t", shop.topic("stock"))
    shop.run("capture")
    assert shop.truncations("stock") == 0


def test_two_databases_share_a_topic_if_they_keep_each_others_rows(shop):
    shop.create(["stock"])
    shop.copy.sql("INSERT INTO stock VALUES (10)")
    shop.write("shard", f'type = "postgres"\nurl = "{shop.copy.url}"\ntable = "stock"\nearlier_rows = "keep"', f'type = "topic"\ntopic = "{shop.topic("stock")}"')
    for role in ("shard", "capture"):
        shop.run(role)
    shop.cluster.run("connect", "delete", shop.folder / "shard")
    assert [json.loads(record["value"])["op"] for record in shop.cluster.consume(shop.topic("stock"))] == ["r"] * 10


def test_inherited_rows_and_generated_columns_need_a_choice(shop):
    shop.create(["stock"])
    shop.add_mirror()
    child = "CREATE TABLE older (PRIMARY KEY (id)) INHERITS (stock);"
    with shop.spawn("capture") as capture:
        capture.wait_for("ready")
        shop.source.sql(f"{child} INSERT INTO older VALUES (10)")
        capture.wait_for("tables that inherit from it")
    assert 'inherited_rows = "skip"' in shop.run("capture", 1).stderr
    shop.configure('inherited_rows = "skip"')
    shop.run("capture")

    shop.tables.append("older")
    generated = "ALTER TABLE stock ADD twice numeric GENERATED ALWAYS AS (price * 2) STORED"
    shop.copy.sql(child + generated)
    shop.configure()
    shop.run("capture")
    shop.source.sql(generated)
    for command in ("check", "run"):
        error = shop.cluster.run("connect", command, shop.folder / "capture", status=1).stderr
        assert "generated columns (twice)" in error and 'generated_columns = "skip"' in error
    shop.configure('generated_columns = "skip"')
    shop.run("capture")
    shop.add_mirror()
    shop.run("mirror")
    shop.assert_mirrored()


# Each row is there three times, and one stops `interrupt_copy`.
HEAP = """CREATE TABLE stock (id int, note text); ALTER TABLE stock REPLICA IDENTITY FULL;"""
HEAP_ROWS = """INSERT INTO stock SELECT n % 500, CASE WHEN n % 500 > 9 THEN repeat('n', 2000) END FROM generate_series(1, 1500) n;
    INSERT INTO stock VALUES (500, repeat('n', 20000))"""


def interrupt_first_copy(shop: Shop) -> None:
    shop.tables = ["stock"]
    shop.source.sql(HEAP + HEAP_ROWS)
    shop.copy.sql(HEAP)
    shop.configure()
    interrupt_copy(shop)
    assert 0 < len(shop.cluster.consume(shop.topic("stock"))) < 1500
    shop.add_mirror()
    add_logs(shop)


def test_an_interrupted_copy_of_a_table_without_a_key_adds_no_row_twice(shop):
    interrupt_first_copy(shop)
    shop.run("log")
    shop.alter("INSERT INTO {t} SELECT DISTINCT * FROM {t}")
    assert_logged(shop, [row["id"] for row in shop.rows(shop.source, "stock")])
    assert shop.truncations("stock") == 0


@pytest.mark.parametrize("is_repeat", [soak(False), True], ids=["first", "later"])
def test_a_table_without_a_key_changes_while_its_copy_is_interrupted(shop, is_repeat):
    interrupt_first_copy(shop)
    if is_repeat:
        shop.run("capture")
        shop.cluster.run("connect", "recopy", shop.folder / "capture")
        interrupt_copy(shop)
    one_of_each = "ctid IN (SELECT min(ctid) FROM {t} GROUP BY id)"
    shop.alter(f"DELETE FROM {{t}} WHERE {one_of_each}; UPDATE {{t}} SET id = id + 1000 WHERE {one_of_each}")
    shop.run("mirror")
    shop.assert_mirrored()
    if is_repeat:
        assert_logged(shop, [*range(500)] * 3 + [500, *range(1000, 1500)])


def test_a_first_copy_that_cannot_resume_stops_sinks_that_only_add_rows(shop):
    interrupt_first_copy(shop)
    shop.alter("ALTER TABLE {t} ALTER note TYPE text USING upper(note)")
    assert "doubtful_rows" in shop.run("log", 1).stderr
    shop.run("mirror")
    shop.assert_mirrored()


def test_a_new_attribute_of_a_composite_type_reaches_the_copies(shop):
    shop.create(["stock"], script="CREATE TYPE size AS (width int); CREATE TABLE {t} (id int PRIMARY KEY, size size); INSERT INTO {t} VALUES (1, ROW(2));")
    assert "WARN" not in shop.alter("ALTER TYPE size RENAME ATTRIBUTE width TO wide")
    assert "copied again" in shop.alter("ALTER TYPE size ADD ATTRIBUTE height int")
    assert '"(2,)"' in "".join(record["value"] for record in shop.cluster.consume(shop.topic("stock")))


def test_tables_share_a_compacted_topic_only_on_request(shop):
    shop.create(["stock", "spare"])
    capture = shop.folder / "capture"
    capture.write_text(capture.read_text().replace("{table}", "all"))
    shop.cluster.create_topic(f"{shop.name}.all", 1, {"cleanup.policy": "compact"})
    advice = re.search(r"set (key = .*) in \[transform\]", shop.run("capture", 1).stderr)[1]
    capture.write_text(f"{capture.read_text()}[transform]\n{advice}\n")
    shop.run("capture")
    assert {record["key"] for record in shop.cluster.consume(f"{shop.name}.all")} >= {'{"id":1}', '{"id":9}'}
