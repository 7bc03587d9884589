"""`Idempotency-Key`: one record and one offset, wherever and whenever the retry arrives."""

import itertools
import socket
import ssl
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest
from marks import soak
from confluent_kafka.admin import AdminClient, ConfigResource
from purlin_cluster import ADMIN_PASSWORD, Cluster, Node, eventually
from writing import places, post, refusal, register, stored, values

BUDGET = 128 << 20
OUT_OF_ORDER_SEQUENCE = 45
TOPIC_SOURCE = 1
SPREAD = "".join(f'{{"key":"k{n}","value":"{n}"}}\n' for n in range(12))
BACKFILL = '{"timestamp":1000,"value":"jam"}\n{"timestamp":2000,"value":"tea"}'


@pytest.fixture(scope="module")
def own_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"purlin.memory.bytes": BUDGET, "log.cleaner.backoff.ms": 200}
    with Cluster(tmp_path_factory.mktemp("keys"), settings=settings) as cluster:
        yield cluster


@pytest.fixture
def small(own_node: Cluster) -> Cluster:
    """A node with the least memory, which a test may restart, or give another lifetime of keys."""
    set_lifetime(own_node, 600)
    return own_node


def set_lifetime(cluster: Cluster, seconds: float) -> None:
    cluster.run("cluster", "config", "set", f"purlin.http.idempotency.ms={int(seconds * 1000)}")


def call_kafka(node: Node, request: bytes) -> bytes:
    with socket.create_connection(tuple(node.kafka.split(":")), 90) as link, link.makefile("rb") as responses:
        link.sendall(struct.pack(">i", len(request)) + request)
        return responses.read(*struct.unpack(">i", responses.read(4)))


def described_producers(cluster: Cluster, topic: str) -> int:
    """How many producers DescribeProducers lists for partition 0."""
    place = topic.encode() + struct.pack(">bi", 2, 0)
    response = call_kafka(cluster.node(1), struct.pack(">hhihbbb", 61, 0, 0, -1, 0, 2, len(topic) + 1) + place + b"\0\0")
    error, _, length = struct.unpack_from(">hbB", response.split(place)[1])
    assert error == 0
    return length - 1


def test_one_key_is_one_record_at_all_nodes_and_after_a_crash(three: Cluster, name: str) -> None:
    three.create_topic(name, 2)
    with ThreadPoolExecutor(6) as pool:
        (place,) = set(pool.map(lambda node: places(post(node, name, "tea", "k"))[0], three.nodes * 2))
    spread = places(post(three, name, SPREAD, "many", input="jsonl"))
    three.run("topic", "alter", name, "--partitions", 5)
    leader = three.leader(name, place[0])
    leader.kill()
    for node in sorted(three.nodes, key=lambda node: node is leader):
        if node is leader:
            three.heal()
        assert eventually(lambda node=node: places(post(node, name, "tea", '"k"'))) == [place]
        assert eventually(lambda node=node: places(post(node, name, SPREAD, "many", input="jsonl"))) == spread
        refusal(post(node, name, "tea", "k", partition=1 - place[0]), 422)
    assert sorted(values(three, name)) == sorted([place, *spread])


def test_a_key_with_another_request_is_refused(single: Cluster, name: str) -> None:
    single.create_topic(name, 3, {"compression.type": "zstd", "max.message.bytes": 500})
    first = places(post(single, name, "tea", "k", header="a:b", delay="1m"))
    for body, params in [("coffee", {"header": "a:b"}), ("tea", {"header": "a:c"}), (SPREAD, {"input": "jsonl"})]:
        assert "another body" in refusal(post(single, name, body, "k", delay="1m", **params), 422)
    assert places(post(single, name, "tea", "k", delay="1m", header="a:b")) == first
    several_batches = places(post(single, name, SPREAD * 9, "long", input="jsonl"))
    assert places(post(single, name, SPREAD * 9, "long", input="jsonl")) == several_batches
    assert sorted(values(single, name)) == sorted(first + several_batches)
    assert described_producers(single, name) == 0
    places(post(single, name, "without a key", partition=0))
    assert described_producers(single, name) == 1


def test_a_key_is_refused_in_other_partitions_and_with_the_same_epoch(single: Cluster, name: str) -> None:
    single.create_topic(name, 3)
    (place,) = places(post(single, name, "8dcca1744e", "k"))
    others = [partition for partition in range(3) if partition != place[0]]
    # The digests of the two bodies share their top 15 bits.
    refusal(post(single, name, "ec5e6ed7bd", "k"), 422)
    refusal(post(single, name, "8dcca1744e", "k", partition=others[0]), 422)
    refusal(post(single, name, "".join(f'{{"partition":{it},"value":""}}\n' for it in others), "k", input="jsonl"), 422)
    assert list(values(single, name)) == [place]


def test_concurrent_keys_each_get_their_own_verdict(single: Cluster, name: str) -> None:
    single.create_topic(name)
    requests = [(f"{key} {body}", str(key)) for key in range(16) for body in "aba"]
    with ThreadPoolExecutor(16) as pool:
        responses = list(pool.map(lambda request: post(single, name, *request), requests))
    found = values(single, name)
    assert sorted(int(value.split()[0]) for value in found.values()) == list(range(16))
    for (body, _), response in zip(requests, responses, strict=True):
        own = [place for place, value in found.items() if value == body.encode()]
        assert places(response) == own if own else refusal(response, 422)


def test_a_repaired_replica_knows_the_key_of_the_damaged_batch(three: Cluster, name: str) -> None:
    three.create_topic(name)
    bodies = ["before", "the victim", "after"]
    first = [places(post(three, name, body, body)) for body in bodies]
    node = three.node(3)
    node.stop()
    (segment,) = node.data.glob(f"logs/{name}-0/*.log")
    data = segment.read_bytes()
    end = data.index(b"victim")
    # With the batch's header and the snapshots, the replica loses every trace of the key.
    segment.write_bytes(data[:end - 70] + b"\xff" * 70 + data[end:])
    for snapshot in segment.parent.glob("*.snapshot"):
        snapshot.unlink()
    three.heal()
    eventually(lambda: segment.read_bytes()[:end] == data[:end])
    three.run("partition", "reassign", name, "--to", "3,1,2")
    eventually(lambda: three.run("partition", "elect", "--all") and three.leader(name) is node)
    assert [places(post(node, name, body, body)) for body in bodies] == first
    assert list(values(three, name).values()) == [body.encode() for body in bodies]


def test_a_retry_after_a_mirrors_failover_is_stored_once(single: Cluster, small: Cluster, name: str) -> None:
    single.create_topic(name, 2)
    first = places(post(single, name, SPREAD, "k", input="jsonl"))
    small.run("mirror", "create", name, "--from", single.bootstrap, "-t", name, "--without-access", "--without-schemas")
    eventually(lambda: values(small, name) == values(single, name))
    origins = "purlin.http.allowed.origins"
    single.run("cluster", "config", "set", f"{origins}=https://shop.example")
    try:
        eventually(lambda: origins in small.run("mirror", "verify", name, status=1).stdout)
    finally:
        single.run("cluster", "config", "unset", origins)
    eventually(lambda: small.run("mirror", "verify", name))
    refusal(post(small, name, SPREAD, "k", input="jsonl"), 409)
    small.run("mirror", "failover", name, "--keep-source", "--yes")
    assert places(post(small, name, SPREAD, "k", input="jsonl")) == first
    refusal(post(small, name, "tea", "k"), 422)
    assert values(small, name) == values(single, name)


def test_each_user_has_keys_of_their_own(secure: Cluster, name: str, tmp_path: Path) -> None:
    secure.create_topic(name)
    (tmp_path / "password").write_text(ADMIN_PASSWORD)
    secure.run("user", "create", name, "--password-file", tmp_path / "password")
    secure.run("acl", "add", "--user", name, "--operation", "write", "--topic", name)
    with httpx.Client(verify=ssl.create_default_context(cafile=secure.ca_file), timeout=90, trust_env=False) as client:
        def write(user: str, url: str, topic: str = name) -> httpx.Response:
            return client.post(f"{url}/v1/topics/{topic}/records", content="tea", auth=(user, ADMIN_PASSWORD),
                               headers={"Idempotency-Key": "k"})

        for url in (node.url for node in secure.nodes):
            assert places(write("admin", url)) == [(0, 0)]
            assert eventually(lambda url=url: places(write(name, url))) == [(0, 1)]
        assert "Write" in refusal(write(name, secure.url, "absent"), 403)


def write_old_value(cluster: Cluster, name: str) -> None:
    cluster.create_topic(name, 1, {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0})
    places(post(cluster, name, "first", key="other"))
    assert places(post(cluster, name, "old", "k", key="ann")) == [(0, 1)]


def compact_old_value(cluster: Cluster, name: str) -> None:
    eventually(lambda: places(post(cluster, name, "new", key="ann")) and (0, 1) not in values(cluster, name))


def assert_knows_old_value(cluster: Cluster, name: str) -> None:
    assert eventually(lambda: places(post(cluster, name, "old", "k", key="ann"))) == [(0, 1)]
    refusal(post(cluster, name, "other", "k", key="ann"), 422)


def test_a_key_outlives_its_compacted_record_and_a_restore(small: Cluster, name: str, tmp_path: Path) -> None:
    write_old_value(small, name)
    small.run("cluster", "backup", tmp_path / "before")
    compact_old_value(small, name)
    node = small.node(1)
    for loses_snapshots in (False, True):
        node.kill()
        for snapshot in node.data.glob(f"logs/{name}-0/*.snapshot") if loses_snapshots else ():
            snapshot.unlink()
        node.start()
        assert_knows_old_value(small, name)
    small.run("cluster", "backup", tmp_path / "after")
    for backup, last in (("before", b"old"), ("after", b"new")):
        small.run("topic", "delete", name, "--yes")
        small.run("cluster", "restore", tmp_path / backup, "--topic", name)
        assert_knows_old_value(small, name)
        assert max(values(small, name).items())[1] == last


def test_a_mirror_learns_a_key_whose_record_is_compacted(single: Cluster, small: Cluster, name: str) -> None:
    write_old_value(small, name)
    compact_old_value(small, name)
    single.run("mirror", "create", name, "--from", small.bootstrap, "-t", name, "--without-access", "--without-schemas")
    eventually(lambda: single.run("mirror", "verify", name, "--waive", "setting:*"))
    single.run("mirror", "failover", name, "--keep-source", "--yes")
    assert_knows_old_value(single, name)
    assert set(values(single, name).values()) == {b"first", b"new"}


def write_an_hour_ago(cluster: Cluster, name: str) -> int:
    """Returns the offset of a key that has expired, or would have if its replica had not just seen it."""
    ((error, offset),) = produce_raw(cluster.node(1), name, [(1 << 40, 1, 1 << 30)], age_ms=3_600_000)
    assert error == 0
    return offset


def test_a_restore_from_a_tier_learns_the_keys_that_are_not_expired(name: str, tmp_path: Path) -> None:
    def site(number: int) -> Cluster:
        bucket = (tmp_path / f"bucket-{number}").as_uri()
        return Cluster(tmp_path / str(number), settings={"purlin.remote.url": bucket, "purlin.remote.upload.interval.ms": 200})

    def upload(cluster: Cluster) -> None:
        def is_uploaded() -> bool:
            ends = [it["remote_end_offset"] or 0 for it in cluster.json("topic", "describe", name)[0]["partitions"]]
            return all(ends[partition] > offset for partition, offset in values(cluster, name))

        eventually(is_uploaded)

    def write(cluster: Cluster) -> list[tuple[int, int | None]]:
        return [it for body in (BACKFILL, SPREAD) for it in places(post(cluster, name, body, body[:8], input="jsonl", allow_expired=True))]

    with site(0) as lost:
        lost.create_topic(name, 1, {"remote.storage.enable": "true", "retention.ms": -1})
        assert write_an_hour_ago(lost, name) == 0
        upload(lost)
        places(post(lost, name, "without a key"))
        first = write(lost)
        lost.run("topic", "alter", name, "--partitions", 3)
        for partition in range(3):
            places(post(lost, name, "without a key", partition=partition))
        upload(lost)
        before = values(lost, name)
    # The restored cluster is lost in its turn.
    for number in (1, 2):
        with site(number) as cluster:
            cluster.run("cluster", "restore", (tmp_path / f"bucket-{number - 1}").as_uri())
            for crashes in (False, True):
                if crashes:
                    cluster.node(1).kill()
                    cluster.node(1).start()
                assert eventually(lambda cluster=cluster: write(cluster)) == first
                refusal(post(cluster, name, "coffee", SPREAD[:8]), 422)
            assert values(cluster, name) == before
            if number == 1:
                # Its block was not downloaded.
                assert write_an_hour_ago(cluster, name) > 0
                upload(cluster)
                before = values(cluster, name)


def test_a_crowded_replica_keeps_the_key_of_a_backfill(small: Cluster, name: str) -> None:
    small.create_topic(name, 1, {"retention.ms": -1, "compression.type": "zstd"})
    assert write_an_hour_ago(small, name) == 0
    first = places(post(small, name, BACKFILL, "k", input="jsonl", allow_expired=True))
    assert [it.timestamp()[1] for it in stored(small, name).values()][1:] == [1000, 2000]
    flood(small.node(1), name, 34_000)
    small.node(1).kill()
    small.node(1).start()
    eventually(lambda: write_an_hour_ago(small, name) > 0)
    assert places(post(small, name, BACKFILL, "k", input="jsonl", allow_expired=True)) == first
    small.run("topic", "delete", name, "--yes")


def test_a_retry_under_a_new_key_schema_is_refused(single: Cluster, name: str) -> None:
    single.create_topic(name, 8)
    schema = '{"type":"record","name":"Key","fields":[{"name":"id","type":"long"}%s]}'
    register(single, f"{name}-key", schema % "")
    lines = [f'{{"key":{{"id":{number}}},"value":"tea"}}' for number in range(4)]

    def attempt(line: str) -> httpx.Response:
        return post(single, name, line, line, input="jsonl", key_schema=f"{name}-key")

    first = [places(attempt(line)) for line in lines]
    assert [places(attempt(line)) for line in lines] == first
    register(single, f"{name}-key", schema % ',{"name":"site","type":"long","default":0}')
    assert all("key schema" in refusal(attempt(line), 422) for line in lines)
    assert len(values(single, name)) == len(lines)


def replace_configs(cluster: Cluster, name: str) -> None:
    """Writes back the configs that a client sees, as Terraform does."""
    admin, topic = AdminClient({"bootstrap.servers": cluster.bootstrap}), ConfigResource("topic", name)
    seen = admin.describe_configs([topic])[topic].result(90)
    assert not [key for key in seen if "partitions" in key]
    topic = ConfigResource("topic", name, {key: it.value for key, it in seen.items() if it.source == TOPIC_SOURCE})
    with pytest.deprecated_call():
        admin.alter_configs([topic])[topic].result(90)


def test_a_retry_keeps_its_partitions_in_every_copy_of_a_grown_topic(
    small: Cluster, single: Cluster, name: str, tmp_path: Path,
) -> None:
    def write(cluster: Cluster, keys: tuple[int, ...] = (2, 3, 5)) -> list[list[tuple[int, int | None]]]:
        return [places(post(cluster, name, SPREAD, str(key), input="jsonl")) for key in keys]

    small.create_topic(name, 2)
    first = write(small, (2,))
    for count in (3, 5):
        small.run("topic", "alter", name, "--partitions", count)
        first += write(small, (count,))
    assert [max(it)[0] for it in first] == [1, 2, 4]
    replace_configs(small, name)
    assert write(small) == first

    single.run("mirror", "create", name, "--from", small.bootstrap, "-t", name, "--without-access", "--without-schemas")
    eventually(lambda: single.run("mirror", "verify", name, "--waive", "setting:*"))
    replace_configs(single, name)
    small.run("topic", "alter", name, "--partitions", 6)
    first += write(small, (6,))
    # The copy must not have a key of the new count without that count.
    eventually(lambda: any(place in values(single, name) for place in first[-1]))
    assert len(single.json("topic", "describe", name)[0]["partitions"]) == 6
    eventually(lambda: single.run("mirror", "verify", name, "--waive", "setting:*"))
    single.run("mirror", "failover", name, "--keep-source", "--yes")
    small.run("cluster", "backup", tmp_path / "backup", "--topic", name)
    small.run("topic", "delete", name, "--yes")
    small.run("cluster", "restore", tmp_path / "backup", "--topic", name)
    for cluster in (small, single):
        assert write(cluster, (2, 3, 5, 6)) == first
        assert len(values(cluster, name)) == sum(map(len, first))


# CI has this in `test_a_retry_keeps_its_partitions_in_every_copy_of_a_grown_topic` and
# `test_a_retry_after_a_mirrors_failover_is_stored_once`.
@pytest.mark.soak
def test_a_failover_just_after_added_partitions_repeats_nothing(name: str, tmp_path: Path) -> None:
    with Cluster(tmp_path / "source") as source, Cluster(tmp_path / "copy") as copy:
        source.create_topic(name, 2)
        copy.run("mirror", "create", name, "--from", source.bootstrap, "-t", name, "--without-access", "--without-schemas")
        eventually(lambda: copy.run("mirror", "verify", name))
        source.run("topic", "alter", name, "--partitions", 5)
        places(post(source, name, SPREAD, "k", input="jsonl"))
        # The copy grows in the mirror's next round, which is usually later.
        eventually(lambda: values(copy, name) or "were added" in copy.run("mirror", "describe", name, status=None).stdout)
        source.node(1).kill()
        report = copy.run("mirror", "failover", name, "--keep-source", "--yes").stdout
        assert values(copy, name) or "lag was 0 records" not in report
        acknowledged = places(post(copy, name, SPREAD, "k", input="jsonl"))
        assert sorted(values(copy, name)) == sorted(acknowledged)


def test_an_attempt_from_before_added_partitions_finds_its_retry(small: Cluster, name: str) -> None:
    small.create_topic(name, 2)
    head = f"POST /v1/topics/{name}/records?input=jsonl HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: k\r\n"
    with socket.create_connection(tuple(small.node(1).http.split(":")), 90) as link, link.makefile("rb") as lines:
        link.sendall(f"{head}Content-Length: {len(SPREAD)}\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n".encode())
        assert b" 100 " in lines.readline()
        small.run("topic", "alter", name, "--partitions", 5)
        retry = post(small, name, SPREAD, "k", input="jsonl")
        assert max(places(retry))[0] == 4
        link.sendall(SPREAD.encode())
        assert lines.read().endswith(retry.content)
    assert sorted(values(small, name)) == sorted(places(retry))


# CI has this in `test_an_attempt_from_before_added_partitions_finds_its_retry` and
# `test_one_key_is_one_record_at_all_nodes_and_after_a_crash`.
@pytest.mark.soak
def test_attempts_at_all_nodes_agree_while_partitions_are_added(three: Cluster, name: str) -> None:
    def attempt(node, key):
        # A node that has yet to learn of the new partitions answers 503, and a client repeats the request.
        for _ in range(20):
            response = post(node, name, SPREAD, key, input="jsonl")
            if response.status_code != 503 or "partitions were added" not in response.text:
                break
        return response

    three.create_topic(name, 1)
    with ThreadPoolExecutor(4) as pool:
        growth = pool.submit(lambda: [three.run("topic", "alter", name, "--partitions", it) for it in range(2, 8)])
        acknowledged = []
        while not growth.done():
            key = str(len(acknowledged))
            attempts = pool.map(lambda node, key=key: attempt(node, key), three.nodes)
            (agreed,) = {tuple(places(it)) for it in attempts}
            acknowledged += agreed
        growth.result()
    assert sorted(values(three, name)) == sorted(acknowledged)


@pytest.mark.parametrize(("before", "after"), [soak(500, 300), soak(500, 900), (500, 100_000), (100_000, 500)])
def test_a_retry_may_divide_its_records_differently(single: Cluster, name: str, before: int, after: int) -> None:
    single.create_topic(name, 1, {"max.message.bytes": before})
    lines = [f"{number:050}" for number in range(40)]
    first = places(post(single, name, "\n".join(lines), "k", input="lines"))
    single.run("topic", "alter", name, "-c", f"max.message.bytes={after}")
    assert places(post(single, name, "\n".join(lines), "k", input="lines")) == first
    assert [value.decode() for value in values(single, name).values()] == lines


def crc_table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [it >> 1 ^ 0x82F63B78 * (it & 1) for it in table]
    return table


def produce_raw(node: Node, topic: str, stamps: list[tuple[int, int, int]], age_ms: int = 0, partitions: int = 1) -> list[tuple[int, int]]:
    """Sends a batch for each id of the keys' range, epoch and sequence to the first partitions. Returns errors and offsets."""
    table, now = crc_table(), int(time.time() * 1000) - age_ms

    def row(number: int, epoch: int, sequence: int) -> bytes:
        rest = struct.pack(">hiqqqhii", 0, 0, now, now, 3 << 61 | number, epoch, sequence, 1) + b"\x0c\0\0\0\1\0\0"
        crc = 0xFFFFFFFF
        for byte in rest:
            crc = table[(crc ^ byte) & 255] ^ crc >> 8
        return struct.pack(">iqiibI", len(rest) + 21, 0, len(rest) + 9, -1, 2, crc ^ 0xFFFFFFFF) + rest

    place = topic.encode() + struct.pack(">i", len(stamps) * partitions)
    rows = (struct.pack(">i", index) + batch for batch in itertools.starmap(row, stamps) for index in range(partitions))
    head = struct.pack(">hhihhhiih", 0, 3, 0, -1, -1, -1, 30_000, 1, len(topic))
    response = call_kafka(node, head + place + b"".join(rows))
    return list(struct.iter_unpack(">4xhq8x", response.split(place)[1][:-4]))


def flood(node: Node, topic: str, count: int) -> None:
    """Uses `count` keys in partition 0, which is far cheaper than posts."""
    for first in range(0, count, 1000):
        produce_raw(node, topic, [(number, 1, 1 << 30) for number in range(first, first + 1000)])


def test_a_kafka_client_with_an_id_among_the_keys_is_an_ordinary_producer(single: Cluster, name: str) -> None:
    single.create_topic(name)
    stamps = [(7, 0, 0), (7, 0, 2), (7, 0, 1), (7, 1, 0), (7, 1, 0)]
    assert produce_raw(single.node(1), name, stamps) == [(0, 0), (OUT_OF_ORDER_SEQUENCE, -1), (0, 1), (0, 2), (0, 2)]


@pytest.mark.parametrize("later_keys", [0, pytest.param(110_000, marks=pytest.mark.full)])
def test_a_new_replica_learns_the_keys_of_records_in_the_bucket(name: str, tmp_path: Path, later_keys: int) -> None:
    settings = {"purlin.remote.url": (tmp_path / "bucket").as_uri(), "purlin.remote.upload.interval.ms": 200,
                "log.retention.check.interval.ms": 200, "purlin.memory.bytes": 2 << 30}
    with Cluster(tmp_path, nodes=2, settings=settings) as cluster:
        cluster.create_topic(name, 1, {"remote.storage.enable": "true", "local.retention.ms": 1}, replicas=1)
        old = cluster.leader(name)
        new = cluster.node(3 - old.id)
        assert places(post(old, name, "tea", "k")) == [(0, 0)]
        flood(old, name, later_keys)
        cluster.run("topic", "alter", name, "-c", "segment.ms=1")
        first_segment = f"logs/{name}-0/{0:020}.log"
        eventually(lambda: places(post(old, name, "later")) and not (old.data / first_segment).exists())
        cluster.run("partition", "reassign", name, "--to", new.id)
        assert not (new.data / first_segment).exists()
        for crashes in (False, True):
            if crashes:
                new.kill()
                new.start()
            assert eventually(lambda: places(post(new, name, "tea", "k"))) == [(0, 0)]
            refusal(post(new, name, "coffee", "k"), 422)
        assert [place for place, value in values(cluster, name).items() if value == b"tea"] == [(0, 0)]


@pytest.mark.parametrize("count", [70_000, pytest.param(1_000_000, marks=pytest.mark.full)])
def test_a_flood_of_keys_costs_only_new_keys_of_its_partition(small: Cluster, name: str, count: int) -> None:
    small.create_topic(name, 2)
    began = time.monotonic()
    first = places(post(small, name, "tea", "k", partition=0))
    assert "idempotency keys" not in small.run("cluster", "health").stdout
    flood(small.node(1), name, count)
    eventually(lambda: f"idempotency keys: {name}-0" in small.run("cluster", "health").stdout)
    full = post(small, name, "tea", "new", partition=0)
    assert "purlin.http.idempotency.ms" in refusal(full, 429)
    assert 0 < int(full.headers["Retry-After"]) - (began + 600 - time.monotonic()) < 5
    assert places(post(small, name, "tea", "k", partition=0)) == first
    assert places(post(small, name, "tea", "elsewhere", partition=1)) == [(1, 0)]
    places(post(small, name, "without a key", partition=0))
    small.produce(name, [{"partition": 0, "value": "of an idempotent Kafka producer"}])
    assert described_producers(small, name) == 2
    assert small.node(1).process.memory() < BUDGET

    set_lifetime(small, 1)
    eventually(lambda: places(post(small, name, "tea", "k", partition=0)) != first)
    eventually(lambda: "idempotency keys" not in small.run("cluster", "health").stdout)


@pytest.mark.parametrize("posted", [soak(5), pytest.param(3_500, marks=pytest.mark.full)])
def test_thousands_of_requests_to_60_partitions_fit_the_least_budget(tmp_path: Path, posted: int) -> None:
    body = "".join(f'{{"key":"k{n}","value":"{n}"}}\n' for n in range(400))
    with Cluster(tmp_path, settings={"purlin.memory.bytes": BUDGET}) as cluster:
        node, topic = cluster.node(1), cluster.create_topic("wide", 60)
        first = places(post(node, topic, body, "first", input="jsonl"))
        assert len({partition for partition, _ in first}) == 60
        for start in range(posted, 3_500, 20):
            stamps = [(number, 1, 1 << 30) for number in range(start, min(start + 20, 3_500))]
            assert not any(error for error, _ in produce_raw(node, topic, stamps, partitions=60))
        for number in range(posted):
            places(post(node, topic, body, str(number), input="jsonl"))
        assert places(post(node, topic, body, "first", input="jsonl")) == first

        numbers = itertools.count(10_000)
        eventually(lambda: produce_raw(node, topic, [(next(numbers), 1, 1 << 30) for _ in range(20)], partitions=60)[-1][0])
        refused = post(node, topic, body, "one more", input="jsonl")
        assert refused.status_code == 429 and 60 < int(refused.headers["Retry-After"]) <= 602
        assert node.process.memory() < BUDGET


@pytest.mark.full
def test_a_new_key_has_room_after_retry_after_and_not_long_before(small: Cluster, name: str) -> None:
    small.create_topic(name)
    began = time.monotonic()
    flood(small.node(1), name, 66_000)
    lifetime = time.monotonic() - began + 4
    set_lifetime(small, lifetime)
    refused = post(small, name, "tea", "new")
    wait = int(refused.headers["Retry-After"])
    assert 0 < wait - (began + lifetime - time.monotonic()) < 5
    time.sleep(wait)
    places(post(small, name, "tea", "new"))
