"""Keyed sinks keep each key's order when a topic grows, and miss no deletion. Any pipeline can start late."""

import base64
import json
import sys
import time

import pytest
from marks import soak
from confluent_kafka import Producer
from purlin_cluster import ROOT, Cluster, Process, eventually, free_port
from sinks import Sink
from test_topics import sink_of_kind

COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": 100, "min.cleanable.dirty.ratio": 0, "delete.retention.ms": 100}


class Copy:
    """A keyed sink of the rows (id, v) in a topic."""

    def __init__(self, like, kind, postgres, label=""):
        self.sink, _ = sink_of_kind(like, kind, postgres, label)
        self.kind, self.postgres, self.run = kind, postgres, self.sink.run
        text = self.sink.file.read_text()
        if kind == "postgres":
            postgres.sql(f"ALTER TABLE {self.sink.name} ADD v int, ADD PRIMARY KEY (id)")
            text = text.replace('mode = "insert"\n', "")
        else:
            text = text.replace('columns = { id = "long" }', 'mode = "upsert"\nkey = ["id"]\ncolumns = { id = "long", v = "long" }')
        self.sink.file.write_text(text)

    def rows(self):
        if self.kind == "iceberg":
            return dict(self.sink.select("id, v"))
        return dict(tuple(map(int, row.split("|"))) for row in self.postgres.sql(f"SELECT id, v FROM {self.sink.name}").split())

    def reload(self):
        """As the error advises."""
        self.sink.cluster.run("connect", "delete", self.sink.file)
        if self.kind == "iceberg":
            self.sink.path.rename(self.sink.path.with_name(f"dropped-{time.time_ns()}"))
        else:
            self.postgres.sql(f"TRUNCATE {self.sink.name}")


def set_source(sink, line):
    sink.file.write_text(sink.file.read_text().replace("[source]\n", f"[source]\n{line}\n"))


class Table:
    """Rows, whose changes go to the topic of a sink."""

    def __init__(self, sink, has_events=False):
        self.sink, self.has_events, self.rows, self.sequence = sink, has_events, {}, 0

    def records(self, ids, v, **fields):
        """None deletes."""
        for number in ids:
            self.sequence += 1
            row = None if v is None else {"id": number, "v": v}
            values = [row]
            if self.has_events:
                source = {"schema": "public", "table": "t", "generation": "g", "sequence": json.dumps([str(self.sequence), "1"])}
                values = [{"op": "u", "source": source, "after": row}] if row else [{"op": "d", "source": source, "before": {"id": number}}, None]
            self.rows[number] = v
            if v is None:
                del self.rows[number]
            yield from ({"key": json.dumps({"id": number}), "value": value and json.dumps(value)} | fields for value in values)

    def write(self, ids, v, **fields):
        self.sink.cluster.produce(self.sink.name, self.records(ids, v, **fields))

    def grow(self, count):
        self.sink.cluster.run("topic", "alter", self.sink.name, "-p", count)

    def forget_growth(self):
        """As on Kafka."""
        self.sink.cluster.run("topic", "alter", self.sink.name, "-c", "purlin.former.ends=x", "-c", "purlin.former.partitions=x")

    def homes(self):
        """The partition of each id's latest record so far."""
        records = sorted(self.sink.cluster.consume(self.sink.name), key=lambda record: record["timestamp"])
        return {json.loads(record["key"])["id"]: record["partition"] for record in records}

    def write_to(self, homes, ids, v, **fields):
        """As a producer that has not noticed new partitions."""
        records = (record for number in ids for record in self.records([number], v, partition=homes[number], **fields))
        self.sink.cluster.produce(self.sink.name, records)


@pytest.fixture
def copies(sink, postgres):
    return [Copy(sink, kind, postgres) for kind in ("iceberg", "postgres")]


def assert_follow(copies, table):
    for copy in copies:
        assert "WARN" not in copy.run().replace("WARN purlin::development", "")
        assert copy.rows() == table.rows, copy.kind


def grow_twice(table, configs=None):
    """The timestamps run backwards, so only the ends or the sequences tell the order."""
    table.sink.create_topic(3, configs)
    table.write(range(900), 1, timestamp=3_000)
    table.grow(4)
    table.write(range(800), 2, timestamp=2_000)
    table.write(range(800, 850), None, timestamp=2_000)
    table.grow(6)
    table.write(range(400), 3, timestamp=1_000)
    table.write(range(820, 830), 3, timestamp=1_000)


# CI has this in `test_backups_and_mirrors_keep_the_ends` and `test_a_table_for_each_topic_keeps_the_order`.
@pytest.mark.soak
def test_a_table_is_made_from_a_topic_that_has_grown(sink, copies):
    table = Table(sink)
    grow_twice(table)
    assert_follow(copies, table)


def test_a_table_for_each_topic_keeps_the_order(sink, postgres):
    table, copy = Table(sink), Copy(sink, "iceberg", postgres)
    grow_twice(table)
    copy.sink.file.write_text(copy.sink.file.read_text().replace('/table"', '/{topic}"'))
    copy.sink.path = copy.sink.path.with_name(sink.name)
    assert_follow([copy], table)


def test_backups_and_mirrors_keep_the_ends(sink, postgres, tmp_path):
    table, main = Table(sink), sink.cluster
    with Cluster(tmp_path / "standby", http=False) as standby:
        grow_twice(table)
        main.run("cluster", "backup", tmp_path / "backup", "-t", sink.name, "--without-schemas")
        standby.run("mirror", "create", "m", "--from", main.bootstrap, "--topic", sink.name, "--without-access", "--without-schemas")
        table.grow(7)
        restored_rows = dict(table.rows)
        table.write(range(100), 4, timestamp=500)
        eventually(lambda: len(standby.consume(sink.name)) == len(main.consume(sink.name)), "the mirror")
        standby.run("mirror", "failover", "m", "--keep-source", "--yes")
        mirrored = Copy(sink, "postgres", postgres)
        mirrored.sink.cluster = standby
        assert_follow([mirrored], table)

    main.run("topic", "delete", sink.name, "--yes")
    main.run("cluster", "restore", tmp_path / "backup", "-t", sink.name, "--without-groups")
    table.rows = restored_rows
    assert_follow([Copy(sink, "iceberg", postgres)], table)


@pytest.mark.full
def test_three_leaders_tell_their_ends_and_the_bucket_keeps_them(sink, postgres, tmp_path):
    table, bucket = Table(sink), (tmp_path / "bucket").as_uri()
    settings = {"purlin.remote.url": bucket, "purlin.remote.upload.interval.ms": 1000}
    with Cluster(tmp_path / "lost", 3, settings, http=False) as lost, Cluster(tmp_path / "new", 1, settings, http=False) as new:
        sink.cluster = lost
        grow_twice(table, {"remote.storage.enable": "true"})
        assert_follow([Copy(sink, "iceberg", postgres)], table)

        def is_uploaded():
            partitions = lost.json("topic", "describe", sink.name)[0]["partitions"]
            return sum(partition["remote_end_offset"] or 0 for partition in partitions) == table.sequence

        eventually(is_uploaded, "the upload")
        for node in lost.nodes:
            node.kill()
        new.run("cluster", "restore", bucket, "-t", sink.name, "--without-groups")
        sink.cluster = new
        assert_follow([Copy(sink, "postgres", postgres)], table)


@pytest.mark.full
def test_a_pipeline_takes_up_the_added_partitions_of_its_sink(sink):
    target = sink.cluster.create_topic(f"{sink.name}_out")
    sink.create_topic()
    sink.file.write_text(f'name = "{sink.name}"\nsource = {{ type = "topic", topic = "{sink.name}" }}\nsink = {{ type = "topic", topic = "{target}" }}\n')

    def partitions_in_use():
        Table(sink).write(range(20), 1)
        return {record["partition"] for record in sink.cluster.consume(target)}

    with sink.spawn():
        eventually(partitions_in_use)
        sink.cluster.run("topic", "alter", target, "-p", 2)
        eventually(lambda: partitions_in_use() == {0, 1})


# CI has this in `test_instances_wait_for_each_other` and `recorded_ends_outrank_time_which_orders_a_stale_producer`.
@pytest.mark.soak
def test_a_producer_goes_on_with_the_former_count(sink, copies):
    table = Table(sink)
    sink.create_topic(3)
    table.write(range(300), 1)
    former = table.homes()
    table.grow(4)
    table.write_to(former, range(300), 2)
    table.write(range(200), 3)
    table.write(range(200, 250), None)
    # Another producer notices even later.
    table.write_to(former, range(50), 4)
    assert_follow(copies, table)


def test_without_the_ends_events_are_ordered_by_their_sequence(sink, copies):
    table = Table(sink, has_events=True)
    grow_twice(table)
    table.forget_growth()
    assert_follow(copies, table)


# CI has this in `without_recorded_ends_only_events_are_ordered` and `test_without_the_ends_events_are_ordered_by_their_sequence`.
@pytest.mark.soak
def test_an_event_that_arrives_after_a_later_one_is_dropped(sink, copies):
    table = Table(sink, has_events=True)
    sink.create_topic(2)
    table.write([1], 1, timestamp=1_000)
    elsewhere = 1 - table.homes()[1]
    late = list(table.records([1], 2, timestamp=2_000, partition=elsewhere))
    table.write([1], 3, timestamp=3_000)
    assert_follow(copies, table)
    sink.cluster.produce(sink.name, late)
    assert_follow(copies, table)


def test_without_the_ends_only_a_key_in_two_partitions_stops_a_sink(sink, postgres, copies):
    table = Table(sink)
    sink.create_topic(3)
    # Another partitioner is no evidence.
    table.write_to({number: number % 3 for number in range(90)}, range(90), 1)
    assert_follow(copies, table)
    table.grow(4)
    table.forget_growth()
    table.write(range(60), 2)
    table.write(range(60, 70), None)
    assert_follow(copies, table)

    for new in (Copy(sink, kind, postgres, "new") for kind in ("iceberg", "postgres")):
        for _ in range(2):
            assert "one key is in two partitions" in (error := new.run(status=1)) and not new.rows()
        assert 'moved_keys = "continue"' in error
        set_source(new.sink, 'moved_keys = "continue"')
        assert_follow([new], table)
    unchecked = Copy(sink, "postgres", postgres, "unchecked")
    set_source(unchecked.sink, 'moved_keys = "ignore"')
    unchecked.run()


def test_an_open_transaction_keeps_its_place(sink, copies):
    table = Table(sink)
    sink.create_topic(3)
    producer = Producer({"bootstrap.servers": sink.cluster.bootstrap, "transactional.id": sink.name, "partitioner": "murmur2"})
    producer.init_transactions(90)
    producer.begin_transaction()
    for record in table.records(range(100), 1):
        producer.produce(sink.name, record["value"], record["key"])
    assert producer.flush(90) == 0
    table.grow(4)
    table.write(range(80), 2)
    with copies[0].sink.spawn("--exit-at-end") as first, copies[1].sink.spawn("--exit-at-end") as second:
        for running in (first, second):
            running.wait_for("ready pipeline=")
        time.sleep(0.5)
        producer.commit_transaction(90)
        assert (first.wait(90), second.wait(90)) == (0, 0)
    assert [copy.rows() for copy in copies] == [table.rows] * 2


def test_instances_wait_for_each_other(sink, postgres):
    table, copy = Table(sink), Copy(sink, "postgres", postgres)
    sink.create_topic(3)
    table.write(range(200), 1)
    former = table.homes()
    name = copy.sink.name
    # Makes the instance that has partition 0 lag, and counts the rows that go back in time.
    slow = ",".join(str(number) for number, home in former.items() if home == 0)
    postgres.sql(f"""CREATE TABLE {name}_back (id int);
        CREATE FUNCTION {name}_watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF NEW.id IN ({slow}) AND NEW.v IN (2, 3) THEN PERFORM pg_sleep(0.01); END IF;
            IF NEW.v < OLD.v THEN INSERT INTO {name}_back VALUES (NEW.id); END IF;
            RETURN NEW; END $$;
        CREATE TRIGGER watch BEFORE UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION {name}_watch();""")

    def owners():
        members = sink.cluster.json("group", "describe", f"purlin-connect-{name}")
        return sum(f"@{instance}" in json.dumps(members) for instance in "ab")

    with copy.sink.spawn("--instance", "a") as first, copy.sink.spawn("--instance", "b") as second:
        eventually(lambda: copy.rows() == table.rows and owners() == 2)
        table.write(range(200), 2)
        table.grow(5)
        table.write_to(former, range(200), 3)
        table.write(range(200), 4)
        table.write([200], 4)
        eventually(lambda: copy.rows() == table.rows and sink.cluster.json("connect", "describe", name)["lag"] == 0)
        assert (first.end(), second.end()) == (0, 0)
    assert (copy.rows(), postgres.sql(f"SELECT count(*) FROM {name}_back").strip()) == (table.rows, "0")


# CI has this in `neither_retention_nor_a_short_copy_makes_a_sink_wait` and `test_a_table_for_each_topic_keeps_the_order`.
@pytest.mark.soak
def test_retention_has_passed_the_ends(sink, copies):
    table = Table(sink)
    sink.create_topic(2)
    table.write(range(50), 1)
    table.grow(3)
    table.write(range(50), 2)
    sink.cluster.run("topic", "delete-records", f"{sink.name}:0", "--before", "latest", "--yes")
    table.write(range(50), 3)
    assert_follow(copies, table)


@pytest.fixture(scope="module")
def cleaning(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cleaning"), http=False, settings={"log.cleaner.backoff.ms": 50}) as cluster:
        yield cluster


@pytest.fixture
def compacted(cleaning, readers, name, tmp_path):
    return Sink(cleaning, readers, name, tmp_path)


def remove_tombstones(table):
    """Compaction needs new records."""

    def are_gone():
        table.write(range(1000, 1010), 1)
        return all(record["value"] for record in table.sink.cluster.consume(table.sink.name))

    eventually(are_gone, "compaction")


def restart(cluster):
    cluster.node(1).kill()
    cluster.heal()


def test_compaction_has_removed_unread_tombstones(compacted, postgres):
    table = Table(compacted)
    copies = [Copy(compacted, kind, postgres) for kind in ("iceberg", "postgres")]
    keeping, skipping = (Copy(compacted, "postgres", postgres, label) for label in ("keeping", "skipping"))
    keeping.sink.file.write_text(keeping.sink.file.read_text() + "deletes = false\n")
    set_source(skipping.sink, 'deleted_records = "skip"')
    compacted.create_topic(2, COMPACTED)
    table.write(range(20), 1)
    assert_follow([*copies, keeping, skipping], table)
    table.write(range(5), None)
    remove_tombstones(table)

    assert "compaction has removed tombstones" in copies[0].run(status=1)
    restart(compacted.cluster)
    for copy in copies:
        assert "to reload it, run `purlin connect delete FILE`, delete this pipeline's rows" in copy.run(status=1)
        copy.reload()
    assert_follow(copies, table)
    assert "tombstones" not in keeping.run()
    assert "deleted rows may stay" in skipping.run()
    assert skipping.rows() == table.rows | dict.fromkeys(range(5), 1)


def test_a_long_pause_alone_stops_nothing(compacted, postgres):
    table = Table(compacted)
    copies = [Copy(compacted, kind, postgres) for kind in ("iceberg", "postgres")]
    compacted.create_topic(1, COMPACTED)
    table.write(range(20), 1)
    table.write([0], None)
    remove_tombstones(table)
    assert_follow(copies, table)
    producer = Producer({"bootstrap.servers": compacted.cluster.bootstrap, "transactional.id": compacted.name})
    producer.init_transactions(90)

    commits = []

    def has_removed_a_marker():
        producer.begin_transaction()
        for record in table.records([1], table.sequence):
            producer.produce(compacted.name, record["value"], record["key"])
        producer.commit_transaction(90)
        commits.append(True)
        segments = compacted.cluster.node(1).data.rglob(f"{compacted.name}-0/*.log")
        return 0 < compacted.cluster.run("log", "dump", "--deep", *segments).stdout.upper().count("COMMIT") < len(commits) - 1

    eventually(has_removed_a_marker, "the expiry of a marker")
    restart(compacted.cluster)
    assert_follow(copies, table)


def test_a_topic_that_has_grown_cannot_rebuild_a_table_once_tombstones_are_gone(compacted, postgres):
    table, copy = Table(compacted), Copy(compacted, "postgres", postgres)
    compacted.create_topic(1, COMPACTED | {"cleanup.policy": "delete"})
    table.write(range(20), 1)
    table.grow(2)
    table.write(range(10), None)
    assert_follow([copy], table)
    compacted.cluster.run("topic", "alter", compacted.name, "-c", "cleanup.policy=compact", "--yes")
    remove_tombstones(table)
    assert_follow([copy], table)

    copy.reload()
    assert "write the source's rows to a new topic" in copy.run(status=1)
    compacted.cluster.create_topic(f"{compacted.name}_2", 2, COMPACTED)
    compacted.cluster.produce(f"{compacted.name}_2", table.records(list(table.rows), 1))
    copy.sink.file.write_text(copy.sink.file.read_text().replace(f'"{compacted.name}"', f'"{compacted.name}_2"'))
    copy.reload()
    assert_follow([copy], table)


@pytest.mark.parametrize("start", [soak("latest"), "2001-01-01T00:00:00Z"])
def test_every_sink_can_start_late(sink, postgres, tmp_path, start):
    sinks = [sink_of_kind(sink, kind, postgres) for kind in ("iceberg", "parquet", "postgres", "file")]
    port, secret = free_port(), {"HOOK_SECRET": f"whsec_{base64.b64encode(bytes(32)).decode()}"}

    def other(kind, settings, ids):
        each = Sink(sink.cluster, sink.readers, f"{sink.name}_{kind}", tmp_path)
        each.file = tmp_path / f"{kind}.toml"
        each.file.write_text(f'name = "{each.name}"\n[source]\ntype = "topic"\ntopic = "{sink.name}"\n[sink]\ntype = "{kind}"\n{settings}\n')
        return each, lambda: sorted(json.loads(value)["id"] for value in ids())

    sink.create_topic(2)
    sink.send_ids([0], partition=0)
    sink.send([{"id": 1}], partition=1, timestamp=1_500_000_000_000)
    with Process([sys.executable, ROOT / "tests/system/upgrade/receiver.py", port], tmp_path / "received") as receiver:
        target = f"{sink.name}_out"
        sinks.append(other("topic", f'topic = "{target}"', lambda: [it["value"] for it in sink.cluster.consume(target)]))
        sinks.append(other("http", f'url = "http://127.0.0.1:{port}/"\nsecret = {{ env = "HOOK_SECRET" }}', lambda: receiver.output.splitlines()))
        for each, _ in sinks:
            set_source(each, f'start = "{start}"')
            each.run(env=secret)
        sink.send([{"id": 2}], partition=0)
        sink.cluster.run("topic", "alter", sink.name, "-p", 3)
        sink.send([{"id": 3}], partition=2)
        for each, ids in sinks:
            each.run(env=secret)
            assert ids() == ([2, 3] if start == "latest" else [1, 2, 3]), each.name


def test_the_start_outlasts_a_run_that_creates_no_table(sink):
    sink.create_topic()
    sink.configure("")
    set_source(sink, 'start = "latest"')
    flags = sink.register({"id": "long"})
    sink.file.write_text(sink.file.read_text() + "[decode]\n")
    sink.send([{"id": 0}], *flags)
    sink.run()
    sink.send([{"id": 1}], *flags)
    sink.run()
    assert sink.ids() == [1]


@pytest.mark.parametrize(("start", "cause"), [("end", '"latest"'), ("2999-01-01", "in the future"), ("1700000000", "seconds")])
def test_a_wrong_start_is_refused(sink, start, cause):
    sink.configure()
    set_source(sink, f'start = "{start}"')
    assert cause in sink.run(status=2)
