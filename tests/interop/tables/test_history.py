"""A table stays small and quick however many commits it takes."""

import json
import os
import resource
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer
from lakes import SHORT_HISTORY, Lake, places
from marks import full, soak
from purlin_cluster import eventually
from sinks import DAY_MS, METRICS, metrics


def commit_often(lake: Lake, count: int, days: int) -> None:
    """Trickles rows in until the pipeline has made `count` commits."""
    producer = Producer({"bootstrap.servers": lake.sink.cluster.bootstrap, "enable.idempotence": True, "linger.ms": 0})
    with lake.spawn(*METRICS) as pipeline:
        lake.deliver(pipeline)
        deadline = time.monotonic() + 90 + count
        while (commits := metrics(pipeline)["commits_total"]) < count:
            assert time.monotonic() < deadline, pipeline.output
            producer.produce(lake.sink.name, json.dumps({"id": lake.sent}), timestamp=1 + commits % days * DAY_MS)
            lake.sent += 1
            assert producer.flush(90) == 0
            time.sleep(0.08)
        # No later record pushes this one out.
        lake.deliver(pipeline)
        assert pipeline.end() == 0
        assert "WARN" not in pipeline.output


def tag_first_row(lake: Lake) -> int:
    lake.send()
    lake.run()
    snapshot = lake.table().current_snapshot().snapshot_id
    lake.table().manage_snapshots().create_tag(snapshot, "first").commit()
    return snapshot


@pytest.mark.parametrize(
    ("lake", "limit"),
    [("directory", 10), full("directory", 100), full("reference", 100), full("seaweed", 100)],
    indirect=["lake"],
)
def test_manifests_are_merged_and_a_tag_stays(lake: Lake, limit: int) -> None:
    lower = f'"commit.manifest.min-count-to-merge" = {limit}\n"write.metadata.previous-versions-max" = {limit}'
    lake.configure(f'[sink.properties]\n"history.expire.purlin-max-snapshots" = 3\n{lower if limit < 100 else ""}')
    tagged = tag_first_row(lake)
    # Files of different days are not merged, so that each commit leaves a manifest.
    commit_often(lake, limit + 3, days=1000)
    assert len(lake.table().snapshots()) < 60
    lake.run()
    table = lake.table()
    manifests = table.current_snapshot().manifests(table.io)
    assert (len(table.snapshots()), len(manifests) <= limit) == (4, True)
    assert len({entry.sequence_number for it in manifests for entry in it.fetch_manifest_entry(table.io)}) > limit
    assert sum(name.endswith(".metadata.json") for name in lake.stored()) <= limit + 1
    assert lake.ids(snapshot_id=tagged) == [0]
    lake.assert_exact()
    if not lake.store:
        assert lake.sink.readers.all(table.metadata_location, ("id", "=", 5), ["id"]) == [{"id": 5}]


@pytest.mark.full
@places("directory")
def test_ten_thousand_commits(lake: Lake) -> None:
    """`tests/bench/peers/run tables --only commits` judges their time."""
    tagged = tag_first_row(lake)
    commit_often(lake, 10_000, days=1)
    print(f"{len(lake.stored())} files, {len(lake.sink.files())} live; {len(lake.table().snapshots())} snapshots")
    assert len(lake.table().snapshots()) < 2100 and len(lake.stored()) < 7000 and len(lake.sink.files()) < 30
    assert lake.ids(snapshot_id=tagged) == [0]
    lake.run()
    lake.assert_exact()


@places("directory")
@pytest.mark.parametrize(
    ("settings", "snapshots"),
    [soak("", 4), (SHORT_HISTORY.replace('"2"', '"auto"', 1), 4), (SHORT_HISTORY, 2),
     (SHORT_HISTORY + "maintain = false", 4), (SHORT_HISTORY.replace("{", '{ "gc.enabled" = "false",'), 4)],
    ids=["default", "auto", "short", "unmaintained", "no-gc"],
)
def test_only_settings_shorten_the_history(lake: Lake, settings: str, snapshots: int) -> None:
    lake.configure(settings)
    for _ in range(2):
        lake.send()
        lake.run()
    assert len(lake.table().snapshots()) == snapshots
    lake.assert_exact()


def backdate(lake: Lake, count: int, age_ms: int) -> int:
    """Replaces the history with `count` copies of the current snapshot, and returns its id."""
    file = Path(lake.table().metadata_location.removeprefix("file://"))
    metadata = json.loads(file.read_text())
    head = metadata["snapshots"][-1]
    head["timestamp-ms"] -= age_ms
    ids = range(head["snapshot-id"] - count + 1, head["snapshot-id"] + 1)
    snapshots = [head | {"snapshot-id": it, "parent-snapshot-id": it - 1} for it in ids]
    file.write_text(json.dumps(metadata | {"snapshots": snapshots, "snapshot-log": []}))
    return ids[-1]


@places("directory")
def test_a_quiet_table_keeps_the_snapshot_that_readers_have(lake: Lake) -> None:
    lake.send()
    lake.run()
    head = backdate(lake, 3, 2 * DAY_MS)
    reader = lake.table()
    lake.run()
    assert reader.scan().to_arrow().num_rows == 1
    assert [it.snapshot_id for it in lake.table().snapshots()[:-1]] == [head]


@places("directory")
def test_an_age_that_is_raised_later_is_not_cut_short(lake: Lake) -> None:
    lake.run()
    backdate(lake, 2000, 0)
    lake.run()
    assert len(lake.table().snapshots()) == 2000
    lake.table().transaction().set_properties({"history.expire.max-snapshot-age-ms": str(7 * DAY_MS)}).commit_transaction()
    lake.run()
    assert len(lake.table().snapshots()) == 2001


@places("directory")
def test_waiting_for_a_topic_adds_no_snapshots(lake: Lake) -> None:
    lake.run()
    assert len(lake.table().snapshots()) == 2, "the claim, and the start of the topic"
    lake.sink.file.write_text(lake.sink.file.read_text().replace('topic = "', 'topic = "absent-'))
    with lake.spawn() as pipeline:
        eventually(lambda: pipeline.output.count("retrying") >= 2)
    assert len(lake.table().snapshots()) == 2


@places("directory")
def test_retries_add_no_snapshots_and_leave_no_files(lake: Lake) -> None:
    # The process inherits that Python ignores SIGXFSZ. So small files are stored, and the large row is not.
    with lake.sink.spawn(restore_signals=False) as pipeline:
        lake.deliver(pipeline)
        before = len(lake.table().snapshots())
        unlimited = resource.prlimit(pipeline.pid, resource.RLIMIT_FSIZE, (50_000, resource.RLIM_INFINITY))
        rows = [{"id": 1}, {"id": 2, "padding": os.urandom(60_000).hex()}]
        lake.sink.cluster.produce(lake.sink.name, [{"value": json.dumps(it), "timestamp": it["id"] * DAY_MS} for it in rows])
        lake.sent += 2
        eventually(lambda: pipeline.output.count("retrying") >= 3)
        assert len(lake.table().snapshots()) == before
        resource.prlimit(pipeline.pid, resource.RLIMIT_FSIZE, unlimited)
        eventually(lambda: lake.offset() == 3 and not lake.audit())
        assert len(lake.table().snapshots()) == before + 2
    lake.assert_exact()
