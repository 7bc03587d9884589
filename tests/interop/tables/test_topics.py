"""Topics that are widened, recreated, restored, mirrored, compacted, tiered or transactional; security and failover."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from marks import soak
from confluent_kafka import Producer
from postgres import Postgres
from purlin_cluster import Cluster, eventually
from sinks import METRICS, Sink, metrics


def sink_of_kind(like: Sink, kind: str, postgres: Postgres, label: str = "") -> tuple[Sink, Callable[[], list[int]]]:
    """Another pipeline from the topic of `like`, and a function that gives its sorted ids."""
    folder, name = like.file.with_name(kind + label), f"{like.name}_{kind}{label}"
    folder.mkdir()
    sink = Sink(like.cluster, like.readers, name, folder)
    sink.configure(kind=kind, interval="100ms")
    text = sink.file.read_text().replace(f'topic = "{name}"', f'topic = "{like.name}"')
    head = text.partition("url = ")[0]
    if kind == "file":
        sink.file.write_text(f'{head}path = "{sink.path}"\n')
        return sink, lambda: sorted(json.loads(line)["id"] for line in sink.path.read_text().splitlines())
    if kind == "postgres":
        postgres.sql(f"CREATE TABLE {name} (id int)")
        sink.file.write_text(f'{head}url = "{postgres.url}"\ntable = "{name}"\nmode = "insert"\n')
        return sink, lambda: [int(it) for it in postgres.sql(f"SELECT id FROM {name} ORDER BY id").split()]
    sink.file.write_text(text)
    return sink, sink.ids


def drop_bases(file_sink: Sink) -> None:
    """Leaves the offsets as release 0.1.2 stores them."""
    file = file_sink.path.with_name(".table.purlin-offsets")
    file.write_text(json.dumps({key: value for key, value in json.loads(file.read_text()).items() if key != "bases"}))


def test_sinks_that_are_ahead_of_a_mirror_continue_at_the_fork(sink: Sink, postgres: Postgres, tmp_path: Path) -> None:
    sinks = {kind: sink_of_kind(sink, kind, postgres) for kind in ("iceberg", "postgres", "file")}
    staying, staying_ids = sink_of_kind(sink, "parquet", postgres)
    (old, old_ids), (late, _) = (sink_of_kind(sink, "file", postgres, it) for it in ("old", "late"))
    with Cluster(tmp_path / "main", http=False) as main, Cluster(tmp_path / "standby", http=False) as standby:
        for each in (sink, staying, old, late, *(it for it, _ in sinks.values())):
            each.cluster = main
        sink.create_topic()
        sink.send_ids([0, 1])
        standby.run("mirror", "create", "m", "--from", main.bootstrap, "--topic", sink.name, "--without-access", "--without-schemas")
        standby.run("mirror", "verify", "m")
        standby.run("mirror", "failover", "m", "--keep-source", "--yes")
        sink.send_ids([2, 3])
        for each in (old, late, *(it for it, _ in sinks.values())):
            each.run()
            each.cluster = standby
        sink.cluster, expected = standby, [0, 1, 2, 3, 10, 11, 12]

        drop_bases(old)
        assert "continuing at 2" in old.run()
        sink.send_ids([10, 11, 12])
        assert "WARN" not in old.run() and old_ids() == expected
        drop_bases(old)
        assert "WARN" not in old.run() and old_ids() == expected, "an upgrade after the failover"
        drop_bases(late)
        assert 'unproven_offsets = "continue"' in late.run(status=1)
        late.file.write_text(late.file.read_text().replace("[sink]", 'unproven_offsets = "continue"\n[sink]'))
        assert "from 2 up to 4 are skipped" in late.run()
        for each, ids in sinks.values():
            assert "continuing at 2" in each.run() and ids() == expected

        with staying.spawn() as running:
            eventually(lambda: staying_ids() == [0, 1, 2, 3])
            standby.run("mirror", "failback", "m", "--yes", "--save", tmp_path / "saved")
            eventually(lambda: staying_ids() == expected)
            assert running.end() == 0 and "continuing at 2" in running.output
        returning, ids = sinks["iceberg"]
        returning.cluster = main
        assert "WARN" not in returning.run() and ids() == expected


def test_a_leader_without_enough_replicas_holds_up_no_other_partition(sink: Sink, postgres: Postgres, tmp_path: Path) -> None:
    def has(number: int) -> bool:
        return target.path.exists() and f"{number}}}" in target.path.read_text()

    target, _ = sink_of_kind(sink, "file", postgres)
    with Cluster(tmp_path / "three", nodes=3, http=False) as cluster:
        target.cluster = sink.cluster = cluster
        cluster.create_topic(sink.name, 2, {"min.insync.replicas": 3, "retention.ms": -1})
        cluster.run("partition", "reassign", f"{sink.name}:1", "--to", "1,2")
        with target.spawn():
            sink.send_ids([0], partition=0)
            eventually(lambda: has(0))
            cluster.node(3).stop()
            # This record stays above the high watermark, so the next leader cannot tell the latest offset.
            cluster.produce(sink.name, [{"value": "{}", "partition": 0}], "--acks", 1)
            successor = cluster.node(3 - cluster.leader(sink.name).id)
            cluster.run("node", "drain", 3 - successor.id, "--force")
            eventually(lambda: cluster.leader(sink.name) is successor)
            rows = cluster.json("topic", "describe", sink.name)[0]["partitions"]
            assert [row["log_end_offset"] for row in rows] == [None, 0]
            for number in (1, 2):
                sink.send_ids([number], partition=1)
                eventually(lambda number=number: has(number))


@pytest.mark.parametrize(("kind", "first_rows"), [("iceberg", 1), ("postgres", 0)])
def test_records_that_are_deleted_before_a_partition_is_first_read(sink: Sink, postgres: Postgres, kind: str, first_rows: int) -> None:
    def lose(partition: int, count: int) -> None:
        sink.send_ids([10 * partition, 10 * partition + 1], partition=partition)
        sink.cluster.run("topic", "delete-records", f"{sink.name}:{partition}", "--before", count, "--yes")
        target.file.write_text(stops)
        assert f"offset 0 of {sink.name}-{partition}" in target.run(status=1)
        target.file.write_text(stops.replace("[sink]", 'deleted_records = "skip"\n[sink]'))
        target.run()

    target, ids = sink_of_kind(sink, kind, postgres)
    stops = target.file.read_text()
    sink.create_topic(2)
    sink.send_ids(range(first_rows), partition=0)
    target.run()
    lose(1, 1)
    sink.cluster.run("topic", "alter", sink.name, "-p", 3)
    lose(2, 2)
    assert ids() == [*range(first_rows), 11]


def test_older_deletions_stop_neither_a_new_nor_an_upgraded_sink(sink: Sink, postgres: Postgres) -> None:
    target, ids = sink_of_kind(sink, "file", postgres)
    sink.create_topic(2)
    sink.send_ids([0], partition=0)
    sink.send_ids([1], partition=1)
    sink.cluster.run("topic", "delete-records", f"{sink.name}:1", "--before", 1, "--yes")
    assert "WARN" not in target.run()
    drop_bases(target)
    file = target.path.with_name(".table.purlin-offsets")
    state = json.loads(file.read_text())
    file.write_text(json.dumps(state | {"offsets": {key: at for key, at in state["offsets"].items() if key.endswith("/0")}}))
    sink.send_ids([2], partition=1)
    assert "WARN" not in target.run() and ids() == [0, 2]


def test_the_offsets_of_an_earlier_postgres_sink_continue(sink: Sink, postgres: Postgres) -> None:
    target, ids = sink_of_kind(sink, "postgres", postgres)
    sink.create_topic()
    sink.send_ids([0])
    target.run()
    postgres.sql("ALTER TABLE purlin_offsets DROP basis; CREATE ROLE guest LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO guest")
    as_owner = target.file.read_text()
    as_guest = as_owner.replace("postgres@", "guest@")
    sink.send_ids([1])
    target.file.write_text(as_guest)
    assert "ALTER TABLE purlin_offsets ADD basis text" in target.run(status=1) and ids() == [0]
    for number, text in enumerate([as_owner, as_guest], 2):
        target.file.write_text(text)
        sink.send_ids([number])
        target.run()
    assert ids() == [0, 1, 2, 3] and "leader_epoch" in postgres.sql("TABLE purlin_offsets")


@pytest.mark.parametrize("kind", [soak("parquet"), "iceberg"])
def test_offsets_follow_the_topic(sink: Sink, kind: str, tmp_path: Path) -> None:
    cluster, backup = sink.cluster, tmp_path / "backup"
    sink.create_topic()
    sink.configure(kind=kind)
    sink.send_ids([0, 1])
    sink.run()
    cluster.run("topic", "alter", sink.name, "-p", 2)
    sink.send_ids([2], partition=1)
    cluster.run("cluster", "backup", backup, "-t", sink.name, "--without-schemas")
    sink.send_ids([3], partition=1)
    sink.run()

    cluster.run("topic", "delete", sink.name, "--yes")
    cluster.run("cluster", "restore", backup, "-t", sink.name, "--without-groups")
    sink.send_ids([4], partition=1)
    assert "was restored up to offset 1" in sink.run()
    assert sink.ids() == [0, 1, 2, 3, 4]

    cluster.run("topic", "delete", sink.name, "--yes")
    sink.create_topic()
    sink.send_ids([5])
    assert "from its start" in sink.run()
    cluster.run("connect", "delete", sink.file)
    assert sink.ids() == [0, 1, 2, 3, 4, 5]
    sink.run()
    assert sink.ids() == [0, 1, 2, 3, 4, 5, 5]


# CI has this in `test_sinks_that_are_ahead_of_a_mirror_continue_at_the_fork` and `test_a_long_pause_alone_stops_nothing`.
@pytest.mark.soak
def test_a_pipeline_moves_to_a_mirror_where_the_topic_is_compacted(sink: Sink, tmp_path: Path) -> None:
    sink.create_topic()
    sink.configure()
    sink.send_ids([0, 1], key="a")
    sink.run()
    sink.send_ids([2], key="b")
    with Cluster(tmp_path / "standby", http=False, settings={"log.cleaner.backoff.ms": 100}) as standby:
        standby.run(
            "mirror", "create", sink.name, "--from", sink.cluster.bootstrap, "--topic", sink.name,
            "--without-access", "--without-schemas",
        )
        standby.run("mirror", "verify", sink.name)
        standby.run("mirror", "failover", sink.name, "--keep-source", "--yes")
        sink.cluster = standby
        sink.run()
        assert sink.ids() == [0, 1, 2]

        sink.send_ids([3, 4, 5], key="a")
        sink.send([None], key="b")
        standby.run("topic", "alter", sink.name, "-c", "cleanup.policy=compact", "-c", "max.compaction.lag.ms=100")
        eventually(lambda: [it["offset"] for it in standby.consume(sink.name)] == [5, 6], "compaction")
        sink.run()
        assert sink.ids() == [0, 1, 2, 5]


def test_aborted_transactions_give_no_rows(sink: Sink) -> None:
    sink.create_topic()
    sink.configure()
    producer = Producer({"bootstrap.servers": sink.cluster.bootstrap, "transactional.id": sink.name})
    producer.init_transactions(90)
    for number in range(5):
        producer.begin_transaction()
        producer.produce(sink.name, json.dumps({"id": number}))
        assert producer.flush(90) == 0
        (producer.commit_transaction if number % 2 else producer.abort_transaction)(90)
    sink.run()
    assert sink.ids() == [1, 3]


def test_a_table_waits_for_its_first_row(sink: Sink) -> None:
    sink.create_topic(2)
    sink.configure(f'partition_by = ["id"]\n[decode]\n[dead_letter]\ntopic = "{sink.name}-bad"', interval="100ms")
    sink.send([None], key="a", partition=0)
    sink.cluster.produce(sink.name, [{"value": "no JSON", "partition": 1}])
    with sink.spawn() as run:
        eventually(lambda: sink.status()["counts"]["dead_letters"] == 1)
        sink.send([{"id": 1}], *sink.register({"id": "long"}), partition=0)
        sink.wait_for_commit(3)
        assert run.end() == 0
    sink.run()
    assert sink.ids() == [1] and "_rest" not in sink.table().schema().column_names
    assert len(sink.cluster.consume(f"{sink.name}-bad")) == 1


def test_a_user_with_few_rights_reads_a_tiered_topic(sink: Sink, tmp_path: Path) -> None:
    settings = {
        "purlin.remote.url": (tmp_path / "tier").as_uri(), "purlin.remote.upload.interval.ms": 100,
        "log.retention.check.interval.ms": 100,
    }
    with Cluster(tmp_path / "secure", settings=settings, secure=True, http=False) as cluster:
        sink.cluster, login, own = cluster, tmp_path / "lake.properties", f"purlin-connect-{sink.name}"
        sink.create_topic(configs={"remote.storage.enable": "true", "local.retention.ms": 1, "segment.ms": 1})
        sink.configure("[decode]")
        schema = sink.register({"id": "long"})
        for number in range(2):
            sink.send([{"id": number}], *schema)
        eventually(lambda: cluster.json("topic", "describe", sink.name)[0]["partitions"][0]["local_start_offset"])

        def allow(operations: str, *resources: str) -> None:
            cluster.run("acl", "add", "--user", "lake", "--operation", operations, *resources)

        # The permissions that docs/reference/RIGHTS.md lists.
        cluster.run("user", "create", "lake", "--client-file", login)
        allow("read,write,describe-configs,create", "--topic", "_purlin_connect")
        allow("read", "--group", own)
        allow("write", "--transactional-id", own, "--prefix")
        as_user = {"PURLIN_COMMAND_CONFIG": str(login)}
        assert "authoriz" in sink.run(status=1, env=as_user).lower()
        assert sink.ids() == []
        allow("read", "--topic", sink.name, "--subject", f"{sink.name}-value")
        sink.run(env=as_user)
        assert sink.ids() == [0, 1]

        # Only the topic's settings tell whether a repeated row may be the last one of its key.
        sink.send([{"id": 1}], *schema, "-H", "purlin.repeated=true")
        assert "needs DescribeConfigs" in sink.run(status=1, env=as_user)
        allow("describe-configs", "--topic", sink.name)
        sink.run(env=as_user)
        assert sink.ids() == [0, 1]


# CI has this in `an_election_is_checked_but_only_a_cut_over_is_stored`,
# `tables_end_identical_through_kills_of_pipelines_brokers_and_databases` and `test_rows_wait_for_the_interval_but_not_at_sigterm`.
@pytest.mark.soak
def test_a_broker_dies_while_rows_wait_for_their_commit(sink: Sink, tmp_path: Path) -> None:
    with Cluster(tmp_path / "three", nodes=3, http=False) as cluster:
        sink.cluster = cluster
        sink.create_topic()
        sink.configure(interval="1h")
        sink.send_ids([0, 1])
        with sink.spawn(*METRICS) as run:

            def has_read(count: int) -> bool:
                now = metrics(run)
                return now["uncommitted_records"] + now["records_written_total"] == count

            eventually(lambda: has_read(2))
            cluster.leader(sink.name).kill()
            sink.send_ids([2, 3])
            eventually(lambda: has_read(4))
            assert run.end() == 0 and "other records" not in run.output, run.output
        assert sink.ids() == [0, 1, 2, 3]
        assert "0 records read" in sink.run()
