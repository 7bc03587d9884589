"""Copies of a partitioned PostgreSQL table follow the changes that its WAL omits, or stop."""

import contextlib
import itertools
import random
import re

import pytest
from marks import full, soak
from purlin_cluster import eventually
from shops import Shop, add_logs, assert_logged, interrupt_copy

PARTITIONED = """CREATE TABLE {t} (id int PRIMARY KEY, note text) PARTITION BY RANGE (id);
    CREATE TABLE units PARTITION OF {t} FOR VALUES FROM (0) TO (10); INSERT INTO {t} VALUES (1);"""
PARTITION = "CREATE TABLE loaded PARTITION OF {t} FOR VALUES FROM (20) TO (30);"
KEYLESS = PARTITIONED.replace("PRIMARY KEY", "") + "ALTER TABLE {t} REPLICA IDENTITY FULL; ALTER TABLE units REPLICA IDENTITY FULL;"
KEEP = 'detached_rows = "keep"'
TEENS = "CREATE TABLE teens PARTITION OF {t} FOR VALUES FROM (10) TO (20); INSERT INTO {t} VALUES (11)"


def saved(script: str) -> str:
    return f"SAVEPOINT s; {script}; RELEASE s;"


def create_partitioned(shop: Shop, settings: str = KEEP) -> None:
    shop.create(["stock"], settings, PARTITIONED)
    shop.copy.sql("CREATE TABLE others PARTITION OF stock DEFAULT")
    shop.add_mirror()
    add_logs(shop)


def test_routine_partitioning_copies_nothing(shop):
    create_partitioned(shop, 'on_alter = "stop"')
    for script in (
        f"BEGIN; {TEENS}; COMMIT; ALTER TABLE units RENAME TO digits",
        "BEGIN; CREATE TABLE spare (LIKE {t} INCLUDING ALL); ALTER TABLE {t} ATTACH PARTITION spare FOR VALUES FROM (20) TO (30); COMMIT",
        "CREATE TABLE owned PARTITION OF {t} FOR VALUES FROM (30) TO (40); ALTER TABLE owned OWNER TO pg_monitor; INSERT INTO {t} VALUES (31)",
        "CREATE TABLE ahead (LIKE {t} INCLUDING ALL); ALTER TABLE {t} ATTACH PARTITION ahead FOR VALUES FROM (40) TO (50)",
        "TRUNCATE ahead",
        "CREATE TABLE mid PARTITION OF {t} FOR VALUES FROM (50) TO (60) PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF mid DEFAULT;"
        + "BEGIN;" + "".join(f"INSERT INTO {{t}} VALUES ({id});" for id in range(50, 55)) + "COMMIT",
        "VACUUM FULL {t}",
        "CLUSTER teens USING teens_pkey; INSERT INTO {t} VALUES (12)",
        "TRUNCATE {t}; INSERT INTO {t} VALUES (2); TRUNCATE {t}; INSERT INTO {t} VALUES (3), (13)",
        "BEGIN; TRUNCATE {t}; INSERT INTO {t} VALUES (2), (12); ANALYZE {t}; INSERT INTO {t} VALUES (3); UPDATE {t} SET note = 'a';"
        "GRANT SELECT ON digits TO pg_monitor; COMMIT",
        "BEGIN; TRUNCATE {t}; INSERT INTO {t} VALUES (8), (7); CLUSTER digits USING units_pkey; COMMIT",
        "BEGIN; CREATE TABLE made (LIKE {t} INCLUDING ALL); ALTER TABLE {t} ATTACH PARTITION made FOR VALUES FROM (80) TO (90); COMMIT;"
        "BEGIN;" + "".join(saved(f"INSERT INTO {{t}} VALUES ({id})") for id in range(80, 90)) + "COMMIT",
        f"BEGIN; TRUNCATE {{t}}; {saved('INSERT INTO {t} VALUES (2)')} COMMIT; INSERT INTO {{t}} VALUES (3); UPDATE {{t}} SET note = 'b'",
        f"BEGIN; {saved('CREATE TABLE late PARTITION OF {t} FOR VALUES FROM (60) TO (70)')} INSERT INTO {{t}} VALUES (61); COMMIT;"
        f"BEGIN; INSERT INTO {{t}} VALUES (62); {saved('INSERT INTO {t} VALUES (63)')} COMMIT; DELETE FROM {{t}} WHERE id = 61",
        "CREATE TABLE blank (LIKE {t} INCLUDING ALL); ALTER TABLE {t} ATTACH PARTITION blank FOR VALUES FROM (70) TO (80);"
        "INSERT INTO {t} VALUES (71); BEGIN; INSERT INTO {t} VALUES (72); INSERT INTO {t} VALUES (73); COMMIT",
        "BEGIN; CREATE TABLE busy (LIKE {t} INCLUDING ALL); ALTER TABLE {t} ATTACH PARTITION busy FOR VALUES FROM (100) TO (9999); COMMIT;"
        + "".join(f"BEGIN; INSERT INTO {{t}} VALUES ({id}); INSERT INTO {{t}} VALUES ({id + 5000}); COMMIT;" for id in range(100, 1200)),
    ):
        assert "WARN" not in shop.alter(script), script
    shop.run("mirror")
    shop.assert_mirrored()
    shop.configure(f'on_alter = "stop"\n{KEEP}')
    assert "its rows stay in the table's copies" in shop.alter("ALTER TABLE {t} DETACH PARTITION digits CONCURRENTLY")
    assert shop.truncations("stock") == 5


# CI has this in `test_routine_partitioning_copies_nothing`.
@pytest.mark.soak
def test_many_partitions_are_attached_and_reloaded_without_a_copy(shop):
    create_partitioned(shop, 'on_alter = "stop"')
    attach = "CREATE TABLE p{0} (LIKE stock INCLUDING ALL); ALTER TABLE stock ATTACH PARTITION p{0} FOR VALUES FROM ({0}) TO ({0} + 10);"
    load = "INSERT INTO stock SELECT generate_series({}, 999, 3);"
    for script in ("".join(map(attach.format, range(10, 1000, 10))) + "".join(map(load.format, (10, 11, 12))), f"TRUNCATE stock; {load.format(0)}"):
        assert "WARN" not in shop.alter(script)


def test_a_partition_whose_rows_were_copied_by_hand_is_followed_afterwards(shop):
    create_partitioned(shop, 'on_alter = "ignore"')
    assert "was attached" in shop.alter(CREATE + LOAD + ATTACH)
    shop.configure('on_alter = "stop"')
    shop.alter("VACUUM FULL loaded")
    shop.source.sql("TRUNCATE loaded")
    assert "partition loaded was truncated" in shop.run("capture", 1).stderr


# CI has this in `test_routine_partitioning_copies_nothing` and `test_a_running_source_follows_truncated_partitions`.
@pytest.mark.soak
def test_a_running_source_copies_nothing_for_new_partitions_under_asynchronous_commits(shop):
    create_partitioned(shop, 'on_alter = "stop"')
    with shop.spawn("capture") as capture, shop.source.transaction():
        capture.wait_for("ready")
        shop.source.sql(f"""SET synchronous_commit = off; BEGIN; {PARTITION.format(t="stock")} {saved("INSERT INTO stock VALUES (23)")} COMMIT;
            CREATE TABLE busy (LIKE stock INCLUDING ALL); ALTER TABLE stock ATTACH PARTITION busy FOR VALUES FROM (100) TO (9999);
            DO $$ BEGIN FOR id IN 100..2000 LOOP INSERT INTO stock VALUES (id); COMMIT; PERFORM pg_sleep(0.001); END LOOP; END $$""")
        assert capture.end() == 0, capture.output
    assert "WARN" not in shop.run("capture").stderr


CREATE, LOAD = "CREATE TABLE loaded (id int PRIMARY KEY, note text);", "INSERT INTO loaded VALUES (21), (22);"
ATTACH = "ALTER TABLE {t} ATTACH PARTITION loaded FOR VALUES FROM (20) TO (30);"
LATER = "INSERT INTO {t} VALUES (23);"
ATTACHMENTS = {
    "apart": f"{CREATE} {LOAD} {ATTACH} {LATER}",
    "together": f"BEGIN; {CREATE} {LOAD} {ATTACH} {LATER} COMMIT;",
    "renamed": f"{CREATE} {LOAD} ALTER TABLE loaded RENAME TO staged; BEGIN; ALTER TABLE staged RENAME TO loaded; {ATTACH} COMMIT; {LATER}",
    "in_savepoint": f"BEGIN; {CREATE} {saved(LOAD + 'INSERT INTO loaded VALUES (23)')} {ATTACH} COMMIT;",
    "logged_later": f"BEGIN; {PARTITION.replace('CREATE', 'CREATE UNLOGGED')} {LOAD} ALTER TABLE loaded SET LOGGED; COMMIT; {LATER}",
    "savepoint_and_write": f"BEGIN; {CREATE} {saved(LOAD)} {ATTACH} COMMIT; {LATER}",
}


def for_table(table: str, script: str) -> str:
    """Gives the script's partitions names of their own, so that one database holds a table for each case."""
    return re.sub(r"\b(?=(units|loaded|staged|teens|other)(_pkey)?\b)", f"{table}_", script).format(t=table) + ";"


def create_each(shop: Shop, tables) -> None:
    shop.tables = list(tables)
    shop.source.sql("".join(for_table(table, PARTITIONED) for table in tables))
    shop.copy.sql("".join(f"CREATE TABLE {table} (id int PRIMARY KEY, note text);" for table in tables))
    shop.configure(KEEP)
    shop.run("capture")
    shop.add_mirror()


def add_shared_logs(shop: Shop, source: str = "") -> None:
    """They get the rows of all tables, with the table's name as the note."""
    add_logs(shop, source, shop.tables, "{id: .after.id, note: .source.table}")


def ids_by_table(rows) -> dict[str, list[int]]:
    return {table: sorted(row["id"] for row in rows if row["note"] == table) for table in {row["note"] for row in rows}}


def test_the_rows_of_an_attached_partition_reach_every_sink_once(shop):
    create_each(shop, ATTACHMENTS)
    shop.source.sql("".join(for_table(table, script + TEENS) for table, script in ATTACHMENTS.items()))
    assert shop.run("capture").stderr.count("copied again") == len(ATTACHMENTS)
    add_shared_logs(shop)
    for role in ("mirror", "log", "appended"):
        shop.run(role)
    shop.assert_mirrored()
    for rows in (shop.rows(shop.copy, "stock_log"), appended(shop)):
        assert ids_by_table(rows) == dict.fromkeys(ATTACHMENTS, [1, 11, 21, 22, 23])


# CI has this in `test_the_rows_of_an_attached_partition_reach_every_sink_once` and
# `test_a_writer_that_began_before_the_load_stops_sinks_that_only_add_rows`.
@pytest.mark.soak
def test_the_rows_of_a_loader_that_began_after_the_attachment_reach_every_sink_once(shop):
    create_partitioned(shop)
    with shop.source.transaction() as attaching:
        shop.source.sql(CREATE + LOAD)
        attaching(ATTACH.format(t="stock"))
    shop.alter(LATER)
    assert_logged(shop, [1, 21, 22, 23])


def choose_for_doubts(shop: Shop, configure=add_logs) -> None:
    """The keyed copy is right. The other sinks stop, until one is told to skip the doubtful rows and one to write them."""
    shop.run("mirror")
    shop.assert_mirrored()
    for role, choice in (("log", "skip"), ("appended", "write")):
        configure(shop)
        assert f'doubtful_rows = "{choice}"' in shop.run(role, 1).stderr
        configure(shop, f'doubtful_rows = "{choice}"')
        shop.run(role)


def assert_doubted(shop: Shop, sent: list[int], doubtful: list[int]) -> None:
    choose_for_doubts(shop)
    assert sorted(row["id"] for row in shop.rows(shop.copy, "stock_log")) == sorted(sent)
    assert sorted(row["id"] for row in appended(shop)) == sorted(sent + doubtful)


def appended(shop: Shop) -> list:
    return shop.readers.load(shop.folder / "tables/log").scan().to_arrow().to_pylist()


@pytest.mark.parametrize(("way", "doubtful"), [(CREATE + LOAD + ATTACH, [21, 22, 23]), soak(f"BEGIN; {CREATE} {saved(LOAD)} {ATTACH} COMMIT;", [21, 22])], ids=["apart", "savepoint"])
def test_a_writer_that_began_before_the_load_stops_sinks_that_only_add_rows(shop, way, doubtful):
    create_partitioned(shop)
    with shop.source.transaction() as older:
        shop.source.sql(way.format(t="stock"))
        older(LATER.format(t="stock"))
    shop.run("capture")
    assert_doubted(shop, [1, 23], doubtful)


DETACH = "ALTER TABLE {t} DETACH PARTITION loaded;"
RELOG = f"ALTER TABLE loaded SET UNLOGGED; {LOAD} ALTER TABLE loaded SET LOGGED;"
# The source runs after each script. Row 23 is published, and rows 21 and 22 are not.
ABSENCES = {
    "unseen": ([PARTITION + LATER, DETACH + LOAD + ATTACH], [21, 22]),
    "seen": ([PARTITION + LATER, DETACH, LOAD + ATTACH], [21, 22]),
    "fresh": ([PARTITION + LATER + DETACH + LOAD + ATTACH], [21, 22, 23]),
    "gone_when_new": ([PARTITION + LATER + DETACH, "CREATE TABLE other PARTITION OF {t} DEFAULT", LOAD + ATTACH], [21, 22, 23]),
    "relogged": ([PARTITION + LATER, RELOG], [21, 22, 23]),
    "unlogged_and_altered": ([PARTITION + LATER, RELOG + "ALTER TABLE loaded SET (fillfactor = 90)"], [21, 22, 23]),
    "unlogged_and_new_default": ([PARTITION + LATER, RELOG + "VACUUM FULL units; ALTER TABLE {t} ALTER note SET DEFAULT 'a'"], [21, 22, 23]),
    "unlogged_during_a_rewrite": ([PARTITION + LATER, RELOG.replace(LOAD, LOAD + "ALTER TABLE {t} ALTER note TYPE text USING 'a';")], [21, 22, 23]),
    "unlogged_and_clustered": ([PARTITION + LATER, RELOG + "CLUSTER loaded USING loaded_pkey"], [21, 22, 23]),
    "unlogged_in_a_reload": ([PARTITION, f"BEGIN; TRUNCATE {{t}}; {LATER} {RELOG} COMMIT"], [21, 22, 23]),
    "altered_in_a_reload": ([PARTITION, f"BEGIN; TRUNCATE {{t}}; {LATER} {RELOG} ALTER TABLE loaded SET (fillfactor = 90); COMMIT"], [21, 22, 23]),
}


def test_rows_that_a_partition_got_while_it_was_not_published_stop_sinks_that_only_add_rows(shop):
    create_each(shop, ABSENCES)
    for step in itertools.zip_longest(*(scripts for scripts, _ in ABSENCES.values()), fillvalue=""):
        shop.source.sql("".join(map(for_table, ABSENCES, step)))
        shop.run("capture")
    choose_for_doubts(shop, add_shared_logs)
    assert ids_by_table(shop.rows(shop.copy, "stock_log")) == dict.fromkeys(ABSENCES, [1, 23])
    assert ids_by_table(appended(shop)) == {table: sorted([1, 23, *doubtful]) for table, (_, doubtful) in ABSENCES.items()}


def test_any_index_tells_that_a_partition_was_unlogged(shop):
    # Such short values need no TOAST table, which would tell too.
    shop.create(["stock"], script=KEYLESS.replace("note text", "note varchar(9)") + "CREATE INDEX ON {t} (id);")
    shop.copy.sql("CREATE TABLE others PARTITION OF stock DEFAULT; ALTER TABLE others REPLICA IDENTITY FULL")
    shop.add_mirror()
    add_logs(shop)
    shop.alter(PARTITION + "ALTER TABLE loaded REPLICA IDENTITY FULL")
    shop.alter("BEGIN; TRUNCATE units; INSERT INTO {t} VALUES (2); CREATE INDEX ON units (note); COMMIT;" + LATER)
    assert_logged(shop, [1, 2, 23])
    shop.alter(RELOG + "GRANT SELECT ON loaded TO pg_monitor")
    assert_doubted(shop, [1, 2, 23], [21, 22, 23])


def test_a_partition_that_returns_after_too_many_others_have_left_is_doubted(shop):
    create_partitioned(shop)
    others = range(100, 100 + 1024)
    create = "CREATE TABLE p{0} PARTITION OF stock FOR VALUES FROM ({0}) TO ({0} + 1) PARTITION BY RANGE (id);"
    for script in (PARTITION + LATER + "".join(map(create.format, others)), "VACUUM FULL loaded;" + DETACH, "".join(f"DROP TABLE p{n};" for n in others)):
        shop.alter(script)
    shop.alter("CREATE TABLE teens (LIKE {t} INCLUDING ALL); INSERT INTO teens VALUES (11); ALTER TABLE {t} ATTACH PARTITION teens FOR VALUES FROM (10) TO (20)")
    assert_logged(shop, [1, 11, 23])
    shop.alter(LOAD + ATTACH)
    assert_doubted(shop, [1, 11, 23], [21, 22, 23])


def test_an_empty_partition_that_is_loaded_while_detached_reaches_every_sink_once(shop):
    create_partitioned(shop)
    for script in (PARTITION, DETACH, LOAD + ATTACH):
        shop.alter(script)
    assert_logged(shop, [1, 21, 22])
    shop.add_sink("mirror", f'type = "postgres"\nurl = "{shop.copy.url}"\ntable = "stock"')
    (shop.folder / "mirror").write_text((shop.folder / "mirror").read_text().replace("[sink]", 'doubtful_rows = "skip"\n[sink]'))
    assert "writes repeated rows" in shop.run("mirror", None).stderr


@pytest.mark.parametrize("is_abandoned", [False, soak(True)])
def test_an_interrupted_copy_of_an_attached_partition_adds_its_rows_once_or_stops(shop, is_abandoned):
    shop.create(["stock"], script=KEYLESS)
    shop.source.sql("""CREATE TABLE loaded (LIKE stock); ALTER TABLE loaded REPLICA IDENTITY FULL;
        INSERT INTO loaded SELECT n, repeat('n', CASE n WHEN 1500 THEN 20003 ELSE 2000 END) FROM generate_series(10, 1500) n;
        ALTER TABLE stock ATTACH PARTITION loaded DEFAULT""")
    # The large row's size gives it a digest that sorts late.
    interrupt_copy(shop)
    assert shop.truncations("stock") == 1
    shop.alter("ALTER TABLE {t} ADD stock int DEFAULT 7" if is_abandoned else "")
    add_logs(shop)
    if not is_abandoned:
        return assert_logged(shop, [1, *range(10, 1501)])
    assert "doubtful_rows" in shop.run("log", 1).stderr
    add_logs(shop, 'doubtful_rows = "write"')
    shop.run("log")
    assert {row["id"] for row in shop.rows(shop.copy, "stock_log")} == {1, *range(10, 1501)}


def test_the_rows_of_a_partition_that_has_left_can_leave_the_copies(shop):
    create_partitioned(shop, 'detached_rows = "delete"')
    for script, is_copied in (
        (PARTITION, False),
        ("DROP TABLE loaded", False),
        ("CREATE TABLE blank PARTITION OF {t} FOR VALUES FROM (30) TO (40) PARTITION BY RANGE (id)", False),
        (PARTITION + LATER + "DROP TABLE loaded", True),
        ("DROP TABLE blank", False),
        ("CREATE TABLE mid PARTITION OF {t} DEFAULT PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF mid DEFAULT; INSERT INTO {t} VALUES (50)", False),
        ("ALTER TABLE {t} DETACH PARTITION mid", True),
        ("DROP TABLE units", True),
    ):
        assert ("copied again" in shop.alter(script)) == is_copied, script
        shop.run("mirror")
        shop.assert_mirrored()
    assert_logged(shop, [1, 23, 50])


@pytest.mark.parametrize(("choice", "ids"), [soak("delete", [1]), ("keep", [1, 11])])
def test_a_dropped_partition_with_rows_stops_the_source_until_the_user_chooses(shop, choice, ids):
    create_partitioned(shop, "")
    for script in (PARTITION, "DROP TABLE loaded", TEENS):
        assert "WARN" not in shop.alter(script)
    shop.source.sql("DROP TABLE teens")
    assert f'detached_rows = "{choice}"' in shop.run("capture", 1).stderr
    shop.configure(f'detached_rows = "{choice}"')
    shop.run("capture")
    shop.run("mirror")
    assert sorted(row["id"] for row in shop.rows(shop.copy, "stock")) == ids


# CI has this in `test_an_unlogged_partition_stops_the_source_until_its_rows_can_follow` and
# `test_a_running_source_follows_truncated_partitions`.
@pytest.mark.soak
def test_a_running_source_stops_at_a_new_unlogged_partition(shop):
    create_partitioned(shop)
    with shop.spawn("capture") as capture:
        capture.wait_for("ready")
        shop.source.sql(PARTITION.format(t="stock").replace("CREATE", "CREATE UNLOGGED"))
        capture.wait_for("SET LOGGED")


def test_a_partition_that_returns_is_copied_but_not_added_twice(shop):
    create_partitioned(shop)
    shop.alter("INSERT INTO {t} VALUES (2), (3)")
    detach, attach = "ALTER TABLE {t} DETACH PARTITION units;", "ALTER TABLE {t} ATTACH PARTITION units FOR VALUES FROM (0) TO (10)"
    assert "attached again" in shop.alter(f"{detach} DELETE FROM units WHERE id = 2; {attach}")
    shop.alter(f"{detach} DELETE FROM units WHERE id = 3")
    assert "attached again" in shop.alter(attach)
    assert "attached again" in shop.alter(f"""{detach} CREATE TABLE mid (LIKE {{t}} INCLUDING ALL) PARTITION BY RANGE (id);
        ALTER TABLE mid ATTACH PARTITION units DEFAULT; {attach.replace("units", "mid")}""")
    shop.run("mirror")
    shop.assert_mirrored()
    assert_logged(shop, [1, 2, 3])


def test_an_unlogged_partition_stops_the_source_until_its_rows_can_follow(shop):
    create_partitioned(shop)
    shop.alter("CREATE TABLE teens PARTITION OF {t} FOR VALUES FROM (10) TO (20)")
    shop.source.sql("ALTER TABLE teens SET UNLOGGED; INSERT INTO stock VALUES (11)")
    shop.alter(re.search("run: (.*)", shop.run("capture", 1).stderr)[1])
    shop.run("mirror")
    shop.assert_mirrored()
    assert_logged(shop, [1, 11])


def test_a_partition_that_is_attached_during_an_interrupted_copy_is_added_once(shop):
    count, shop.tables = 1500, ["stock"]
    shop.source.sql(f"""CREATE TABLE stock (id int PRIMARY KEY, note text) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF stock FOR VALUES FROM (0) TO (2000);
        INSERT INTO stock SELECT n, repeat('n', CASE n WHEN {count} THEN 20000 ELSE 2000 END) FROM generate_series(1, {count}) n;""")
    shop.configure()
    interrupt_copy(shop)
    assert shop.cluster.consume(shop.topic("stock"))
    shop.alter("CREATE TABLE high (LIKE {t} INCLUDING ALL); INSERT INTO high VALUES (2001); ALTER TABLE {t} ATTACH PARTITION high DEFAULT")
    add_logs(shop)
    assert_logged(shop, [*range(1, count + 1), 2001])


def test_a_truncated_partition_leaves_the_copies(shop):
    create_partitioned(shop)
    for script in (
        "TRUNCATE units; INSERT INTO {t} VALUES (2); ANALYZE {t}",
        f"{TEENS}; TRUNCATE teens; ANALYZE teens",
        "TRUNCATE {t}; INSERT INTO {t} VALUES (3), (13); TRUNCATE teens",
        "TRUNCATE units, teens",
    ):
        assert re.search(r"partition \S+ was truncated", shop.alter(script)), script
        shop.run("mirror")
        shop.assert_mirrored()
    assert_logged(shop, [1, 2, 11, 3, 13])

    shop.configure('on_alter = "stop"')
    shop.source.sql("INSERT INTO stock VALUES (4); TRUNCATE units")
    assert "partition units was truncated" in shop.run("capture", 1).stderr
    for setting in ("ignore", "stop"):
        shop.configure(f'on_alter = "{setting}"')
        shop.run("capture")


def test_a_partition_that_is_truncated_in_place_leaves_the_copies(shop):
    create_partitioned(shop)
    shop.alter(TEENS)
    reload = "BEGIN; TRUNCATE {t}; INSERT INTO {t} VALUES (2), (3), (12); TRUNCATE units;"
    for script in (
        f"{reload} COMMIT",
        f"{reload} COMMIT; INSERT INTO {{t}} VALUES (2); UPDATE {{t}} SET note = 'a'",
        f"{reload} INSERT INTO {{t}} VALUES (2); COMMIT",
        f"{reload} INSERT INTO {{t}} VALUES (4), (2); COMMIT; UPDATE {{t}} SET note = 'a'",
        f"BEGIN; {PARTITION} {LOAD} TRUNCATE loaded; {LATER} COMMIT",
    ):
        assert re.search(r"partition \S+ was truncated", shop.alter(script)), script
        shop.run("mirror")
        shop.assert_mirrored()


def test_a_table_without_a_key_or_an_index_is_copied_only_after_a_truncation_in_place(shop):
    shop.create(["stock"], script=KEYLESS)
    shop.add_mirror()
    for script, is_copied in (("UPDATE {t} SET note = 'é%s'", False), ("TRUNCATE units; INSERT INTO {t} VALUES (2)", True)):
        assert ("copied again" in shop.alter(f"BEGIN; TRUNCATE {{t}}; INSERT INTO {{t}} VALUES (2), (3); {script}; COMMIT")) == is_copied
        shop.run("mirror")
        shop.assert_mirrored()


@pytest.mark.parametrize("note", ["text", soak("varchar(9)")], ids=["toast", "short"])
def test_a_change_of_type_puts_no_row_of_a_partition_in_doubt(shop, note):
    shop.create(["stock"], script=f"CREATE TABLE {{t}} (id int PRIMARY KEY, note {note}) PARTITION BY RANGE (id);")
    add_logs(shop)
    retype, grant = f"ALTER TABLE {{t}} ALTER note TYPE {note} USING 'a'", "GRANT SELECT ON ALL TABLES IN SCHEMA public TO pg_monitor"
    for script in (
        f"{PARTITION} {LATER} {retype}",
        "CREATE TABLE mid PARTITION OF {t} FOR VALUES FROM (50) TO (60) PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF mid DEFAULT",
        f"{TEENS}; {retype}; ALTER TABLE {{t}} ALTER note SET NOT NULL; GRANT SELECT ON loaded TO pg_monitor;"
        "CREATE TABLE late PARTITION OF {t} FOR VALUES FROM (60) TO (70)",
        f"BEGIN; {saved(retype)} {grant}; COMMIT",
    ):
        shop.alter(script)
    assert_logged(shop, [11, 23])


def test_rebuilt_indexes_put_no_row_of_a_partition_in_doubt(shop):
    create_partitioned(shop)
    shop.alter(PARTITION)
    reload = "BEGIN; TRUNCATE {}; INSERT INTO loaded VALUES ({}); REINDEX TABLE loaded; GRANT SELECT ON loaded TO pg_monitor; COMMIT"
    assert "copied again" not in shop.alter(reload.format("stock", 21))
    assert "copied again" in shop.alter(reload.format("loaded", 22))
    assert_logged(shop, [1, 21, 22])


# CI has this in `only_a_truncation_of_the_whole_table_explains_a_new_file` and `test_a_truncated_partition_leaves_the_copies`.
@pytest.mark.soak
def test_an_older_transaction_truncates_a_partition_after_the_whole_table(shop):
    create_partitioned(shop)
    with shop.source.transaction() as older:
        shop.source.sql("TRUNCATE stock; INSERT INTO stock VALUES (2)")
        older("TRUNCATE units")
    shop.run("capture")
    shop.run("mirror")
    shop.assert_mirrored()


def test_a_running_source_follows_truncated_partitions(shop):
    def is_mirrored() -> bool:
        shop.assert_mirrored()
        return True

    create_partitioned(shop)
    with shop.spawn("capture") as capture, shop.spawn("mirror"):
        for script in (TEENS, "TRUNCATE units", "TRUNCATE {t}; INSERT INTO {t} VALUES (2)"):
            shop.source.sql(script.format(t="stock"))
            eventually(is_mirrored, seconds=30)
        assert capture.end() == 0
    shop.run("capture")
    assert shop.truncations("stock") == 2


@pytest.mark.parametrize("seed", [soak(1), *map(full, range(2, 13))])
def test_copies_follow_random_changes_of_partitions(shop, seed):
    """Each write has its own note. A sink that skips doubtful rows gets none twice, and one that writes them misses none."""
    rng, history = random.Random(seed), []
    starts = {"units": 0}

    def bounds(name):
        return f"FOR VALUES FROM ({starts[name]}) TO ({starts[name] + 10})"

    def insert(table, name):
        return f"INSERT INTO {table} VALUES ({starts[name] + rng.randrange(10)}, '{rng.random()}') ON CONFLICT (id) DO UPDATE SET note = excluded.note;"

    def add():
        starts[name := f"p{len(starts)}"] = 10 * len(starts)
        load = [f"CREATE TABLE {name} (LIKE stock INCLUDING ALL);", *(insert(name, name) for _ in range(rng.randrange(3)))]
        return rng.choice(([f"CREATE TABLE {name} PARTITION OF stock {bounds(name)};"], [*load, f"ALTER TABLE stock ATTACH PARTITION {name} {bounds(name)};"]))

    def change():
        name = rng.choice(list(starts)[-2:])
        again = [f"ALTER TABLE stock DETACH PARTITION {name};", insert(name, name), f"ALTER TABLE stock ATTACH PARTITION {name} {bounds(name)};"]
        steps = ([insert("stock", name)], [f"DELETE FROM {name} WHERE id % 3 = 0;"], [f"TRUNCATE {name};"], ["TRUNCATE stock;"], again)
        return add() if rng.random() < 0.15 else rng.choices(steps, (14, 2, 2, 2, 1))[0]

    def script():
        steps = [step for _ in range(rng.randint(1, 4)) for step in change()]
        if rng.random() < 0.4:
            return "".join(steps) + (f"VACUUM FULL {rng.choice(list(starts))};" if rng.random() < 0.3 else "")
        return f"BEGIN; {''.join(saved(step) if rng.random() < 0.2 else step for step in steps)} COMMIT;"

    create_partitioned(shop, "tombstones = false")
    for _ in range(8):
        with shop.spawn("capture") if rng.random() < 0.4 else contextlib.nullcontext() as capture:
            if capture:
                capture.wait_for("ready")
            for _ in range(rng.randint(1, 2)):
                with shop.source.transaction() if rng.random() < 0.3 else contextlib.nullcontext() as older:
                    history.append(script())
                    shop.source.sql(history[-1])
                    if older:
                        history.append("/* older */ " + "".join(change()))
                        older(history[-1])
        history.append("-- The source catches up.")
        shop.run("capture")
        for role, choice in (("mirror", "write"), ("log", "skip"), ("appended", "write")):
            add_logs(shop, f'doubtful_rows = "{choice}"')
            shop.run(role)
        rows, story = shop.rows(shop.source, "stock"), "\n".join(history)
        assert sorted(map(str, shop.rows(shop.copy, "stock"))) == sorted(map(str, rows)), story
        notes = [row["note"] for row in shop.rows(shop.copy, "stock_log")]
        assert len(notes) == len(set(notes)), story
        assert {row["note"] for row in rows} <= {row["note"] for row in appended(shop)}, story
