"""Reads by cursor, and server-sent events."""

import json
import os
import resource
import shutil
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx
import pytest
from confluent_kafka import Producer
from httpx_sse import ServerSentEvent, connect_sse
from purlin_cluster import Cluster, Node, eventually

HTTP = httpx.Client(timeout=90, trust_env=False)
EVENTS = {"Accept": "text/event-stream"}
Json = dict[str, Any]


def url(at: Cluster | Node, topic: str) -> str:
    return f"{at.url}/v1/topics/{topic}/records"


def get(at: Cluster | Node, topic: str, **params: Any) -> httpx.Response:
    """Repeats the request through an outage."""
    def attempt() -> httpx.Response:
        response = HTTP.get(url(at, topic), params=params)
        assert response.status_code != 503, response.text
        return response

    return eventually(attempt)


def page(at: Cluster | Node, topic: str, **params: Any) -> Json:
    response = get(at, topic, **params)
    if response.status_code != 200:
        pytest.fail(response.text)
    return response.json()


def values(body: Json) -> list[Any]:
    return [record["value"] for record in body["records"]]


def read_all(at: Cluster | Node, topic: str, **params: Any) -> list[Json]:
    records, body = [], page(at, topic, offset="earliest", **params)
    while body["records"]:
        records += body["records"]
        body = page(at, topic, after=body["after"], **params)
    return records


def cause(response: httpx.Response) -> str:
    assert response.status_code == 410, response.text
    return response.json()["cause"]


def numbered(count: int, partitions: int = 1) -> list[Json]:
    return [{"key": f"k{n % 2}", "value": str(n), "partition": n % partitions} for n in range(count)]


@contextmanager
def stream(address: str, last_id: str = "", client: httpx.Client = HTTP, **params: Any) -> Iterator[Iterator[ServerSentEvent]]:
    with connect_sse(client, "GET", address, params=params, headers={"Last-Event-ID": last_id}) as source:
        assert source.response.status_code == 200, source.response.read()
        assert source.response.headers["x-accel-buffering"] == "no"
        yield source.iter_sse()


def next_news(events: Iterator[ServerSentEvent]) -> ServerSentEvent:
    """The next record or error, which must come within a few positions."""
    return next(event for _, event in zip(range(6), events, strict=False) if event.event != "position")


@pytest.fixture(scope="module")
def eager(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A node with the least memory, which deletes, compacts and uploads at once."""
    folder = tmp_path_factory.mktemp("eager")
    settings = {
        "log.retention.check.interval.ms": 200, "log.cleaner.backoff.ms": 200, "purlin.memory.bytes": 128 << 20,
        "purlin.remote.url": f"file://{folder}/bucket", "purlin.remote.upload.interval.ms": 100,
    }
    with Cluster(folder, settings=settings) as cluster:
        yield cluster


def test_parameters(single: Cluster, name: str) -> None:
    single.create_topic(name, 2, {"retention.ms": -1})
    single.produce(name, [record | {"timestamp": 1700000000000 + n} for n, record in enumerate(numbered(6, 2))])
    for params, expected in [
        ({}, ""), ({"offset": "earliest"}, "024135"), ({"offset": 2}, "45"), ({"offset": -2, "partition": 1}, "35"),
        ({"offset": "@1700000000003"}, "435"), ({"offset": "@-1h"}, ""), ({"offset": 0, "key": "k1"}, "135"),
        ({"offset": 0, "partition": "1,0", "limit": 4}, "0241"), ({"wait": "50ms"}, ""),
    ]:
        assert values(page(single, name, **params)) == list(expected), params
    cursor = page(single, name, partition=0)["after"]
    for params, status, words in [
        ({"offest": 0}, 400, "offest"), ({"offset": "first"}, 400, "offset"), ({"offset": 4}, 400, "0 to 3"),
        ({"limit": 0}, 400, "limit"), ({"wait": "31s"}, 400, "wait"), ({"partition": "x"}, 400, "partition"),
        ({"partition": 2}, 404, "no partition 2"), ({"after": cursor[:-2]}, 400, "not a cursor"),
        ({"after": cursor, "offset": 0}, 400, "not both"), ({"after": cursor, "partition": 1}, 400, "partition 1"),
    ]:
        response = get(single, name, **params)
        assert (response.status_code, words in response.text) == (status, True), response.text
    assert get(single, "missing").status_code == 404


def test_records_are_those_of_consume(single: Cluster, name: str, tmp_path: Path) -> None:
    single.create_topic(name)
    (tmp_path / "text.avsc").write_text('"string"')
    for part in ("key", "value"):
        single.run("schema", "register", f"{name}-{part}", tmp_path / "text.avsc")
    single.produce(name, [{"key": "ann", "value": "tea"}], "--schema", f"{name}-value", "--key-schema", f"{name}-key")
    unknown_schema = {"value": "AH////8B", "value_encoding": "base64"}
    single.produce(name, [unknown_schema, {"value": None, "headers": [{"key": "h", "value": "a\nb"}]}])
    assert read_all(single, name) == single.consume(name)
    assert read_all(single, name, decode=True) == single.consume(name, "--decode")
    assert values(page(single, name, offset=0, decode=True, key="ann")) == ["tea"]


def test_partitions_take_turns(three: Cluster, name: str) -> None:
    three.create_topic(name, 6)
    three.produce(name, numbered(40, 4))
    start, served = {"offset": "earliest"}, []
    for turn in range(8):
        body = page(three.nodes[turn % 3], name, limit=1, **start)
        start, served = {"after": body["after"]}, served + values(body)
    assert served == list("01234567")


def test_new_partitions_are_read_from_their_beginning(single: Cluster, name: str) -> None:
    single.create_topic(name)
    whole, named = page(single, name)["after"], page(single, name, partition=0)["after"]
    with stream(url(single, name)) as events:
        single.run("topic", "alter", name, "--partitions", 2)
        single.produce(name, [{"value": "new", "partition": 1}])
        assert next_news(events).json()["value"] == "new"
    assert (values(page(single, name, after=whole)), values(page(single, name, after=named))) == (["new"], [])
    single.run("topic", "alter", name, "--partitions", 129)
    assert all("partition=" in get(single, name, **start).json()["error"]["next"] for start in ({}, {"after": whole}))
    assert values(page(single, name, after=whole, partition="1,128")) == ["new"]
    single.run("topic", "delete", name, "--yes")


def test_only_committed_records_end_a_wait(single: Cluster, name: str) -> None:
    single.create_topic(name)
    producer = Producer({"bootstrap.servers": single.bootstrap, "transactional.id": name})
    producer.init_transactions()
    producer.list_topics(name)
    with ThreadPoolExecutor() as pool, stream(url(single, name)) as events:
        waiting = pool.submit(page, single, name, offset=0, wait="30s", limit=1)
        for value in ("aborted", "first", "aborted", "second"):
            producer.begin_transaction()
            producer.produce(name, value)
            producer.flush()
            assert value not in values(page(single, name, offset=0))
            (producer.abort_transaction if value == "aborted" else producer.commit_transaction)()
        assert values(waiting.result()) == ["first"]
        first, second = next_news(events), next_news(events)
    assert [first.json(), second.json()] == read_all(single, name, limit=1) == single.consume(name)
    single.run("topic", "delete-records", name, "--before", 8, "--yes")
    assert values(page(single, name, after=second.id)) == [], "a deleted marker is no missed record"


def test_large_and_compressed_batches(eager: Cluster, name: str) -> None:
    eager.create_topic(name, 2, {"max.message.bytes": 8 << 20})
    sizes = {"none": 2_500_000, "zstd": 600_000, "gzip": 200_000, "lz4": 10, "snappy": 10}
    with stream(url(eager, name)) as events:
        for codec, size in sizes.items():
            eager.produce(name, [{"value": "x" * size, "partition": 1}, {"value": "", "partition": 0}], "--compression", codec)
            assert sorted(len(next_news(events).json()["value"]) for _ in range(2)) == [0, size]
    assert [len(it["value"]) for it in read_all(eager, name) if it["partition"] == 1] == list(sizes.values())


def test_compacted_and_tiered_offsets_are_not_gone(eager: Cluster, name: str) -> None:
    compacted = eager.create_topic(f"{name}-c", 1, {"cleanup.policy": "compact", "segment.bytes": 4096, "min.cleanable.dirty.ratio": 0})
    eager.create_topic(name, 1, {"remote.storage.enable": "true", "segment.bytes": 4096, "local.retention.bytes": 1})
    cursors = {topic: page(eager, topic)["after"] for topic in (compacted, name)}
    for topic in [*cursors] * 4:
        HTTP.post(url(eager, topic), params={"key": "k"}, content=os.urandom(3000)).raise_for_status()

    def offsets(topic: str) -> list[int]:
        return [record["offset"] for record in page(eager, topic, after=cursors[topic])["records"]]

    eventually(lambda: offsets(compacted) in ([2, 3], [3]))
    [folder] = eager.node(1).data.rglob(f"{name}-0")
    eventually(lambda: not (folder / f"{0:020}.log").exists())
    assert offsets(name)[0] == 0
    assert [record["offset"] for record in read_all(eager, name)] == [0, 1, 2, 3]
    assert page(eager, name, offset="@-1h", wait="30s")["records"][0]["offset"] == 0
    for topic, expected in [(compacted, ([2, 3], [3])), (name, ([0, 1, 2, 3],))]:
        seen, last_id = [], cursors[topic]
        while 3 not in seen:
            with stream(url(eager, topic), last_id) as events:
                event = next_news(events)
            seen, last_id = [*seen, event.json()["offset"]], event.id
        assert seen in expected


def test_scenario_05_a_stream_resumes_elsewhere_after_any_event(three: Cluster, name: str) -> None:
    three.create_topic(name, 3)
    three.produce(name, [{"value": "before"}])
    with stream(url(three, name)) as events:
        last = next(events)
    assert (last.event, last.data) == ("position", "{}")
    three.produce(name, numbered(9, 3), "--transactional-id", name)
    seen = []
    for turn in range(18):
        with stream(url(three.nodes[turn % 3], name), last.id, offset="earliest") as events:
            last = next_news(events) if turn % 2 else next(events)
        seen += [last.json()["value"]] if turn % 2 else []
    assert sorted(seen) == list("012345678")
    three.produce(name, [{"value": "two\n\nlines"}])
    curl = ["curl", "-sSN", "--noproxy", "*", "-m", "90", "-H", "Accept: text/event-stream", "-H", f"Last-Event-ID: {last.id}"]
    text = subprocess.run([*curl, f"{url(three, name)}?limit=1"], capture_output=True, text=True, check=True).stdout
    assert json.loads(text.split("\n")[-4].removeprefix("data: "))["value"] == "two\n\nlines"


def test_a_failover_or_a_lagging_node_gives_no_410(three: Cluster, name: str) -> None:
    three.create_topic(name)
    leader = three.leader(name)
    one, other = (node for node in three.nodes if node is not leader)
    alone = three.create_topic(f"{name}-alone", 3, replicas=1)
    eventually(lambda: page(one, alone))
    interrupted = connect(one, f"{alone}/records?wait=8s", "*/*")
    # Nothing shows when it has looked up its start.
    time.sleep(2)
    cursors = [page(one, name)["after"]]
    three.produce(name, [{"value": "old"}])
    cursors.append(page(other, name, after=cursors[0])["after"])
    with stream(url(leader, name)) as events:
        leader.stop()
        assert {event.event for event in events} == {"position"}
    three.produce(name, [{"value": "new"}])
    assert [values(page(one, name, after=it)) for it in cursors] == [["old", "new"], ["new"]]
    with ThreadPoolExecutor() as pool:
        plain, streamed = pool.map(lambda headers: HTTP.get(url(one, alone), headers=headers), [{}, EVENTS])
    assert (plain.status_code, streamed.status_code, "data:" in streamed.text) == (503, 200, False)
    with interrupted:
        assert interrupted.recv(12) == b"HTTP/1.1 200", "without a cursor, its retry would begin at a later end"
    three.heal()

    # A node that has just returned is no controller, so the others go on without it.
    leader.process.send_signal(signal.SIGSTOP)
    try:
        late = f"{name}-late"
        three.run("topic", "create", late, "-p", 3, "-r", 1, "-b", one.kafka)
        partitions = HTTP.get(f"{one.url}/topics/{late}/partitions").json()
        cursor = page(one, late, partition=next(it["partition"] for it in partitions if it["leader"] == one.id))["after"]
        waiting = connect(leader, f"{late}/records?after={cursor}", "*/*")
    finally:
        leader.process.send_signal(signal.SIGCONT)
    with waiting:
        assert waiting.recv(12) in (b"HTTP/1.1 200", b"HTTP/1.1 503")
    assert values(page(leader, late, after=cursor)) == []


def test_a_read_from_a_time_skips_no_record_that_arrives_during_the_lookup(single: Cluster, name: str) -> None:
    single.create_topic(name, 1, {"retention.ms": -1})
    with ThreadPoolExecutor(6) as pool:
        for ms in range(1700000000000, 1700000000010):
            reads = [pool.submit(page, single, name, offset=f"@{ms}") for _ in range(6)]
            HTTP.post(url(single, name), params={"input": "jsonl"}, json={"timestamp": ms, "value": str(ms)}).raise_for_status()
            for body in (read.result() for read in reads):
                assert (values(body) or values(page(single, name, after=body["after"]))) == [str(ms)]


def test_a_read_begins_while_a_partition_is_down(three: Cluster, name: str) -> None:
    three.create_topic(name, 3, {"retention.ms": -1}, replicas=1)
    three.produce(name, [record | {"timestamp": 1700000000000 + n} for n, record in enumerate(numbered(9, 3))])
    three.run("topic", "delete-records", name, "--before", 1, "--yes")
    down, one, other = (three.leader(name, partition) for partition in range(3))
    page(one, name)
    down.stop()
    starts = {"earliest": ("4578", "36"), "2": ("78", "6"), "@1700000000005": ("578", "6")}
    cursors = {}
    for start, (available, _) in starts.items():
        body = page(one, name, offset=start, limit=1)
        seen = values(body)
        while len(seen) < len(available):
            body = page(other, name, after=body["after"])
            seen += values(body)
        assert sorted(seen) == list(available)
        cursors[start] = body["after"]
    with stream(url(one, name), offset=2, limit=2) as events:
        *_, last = events
    three.heal()
    for start, (_, missed) in starts.items():
        body = page(other, name, after=cursors[start])
        assert (values(body), values(page(down, name, after=body["after"]))) == (list(missed), [])
    with stream(url(one, name), last.id) as events:
        assert next_news(events).json()["value"] == "6"


def test_scenario_06_retention_recreation_and_restore(eager: Cluster, name: str, tmp_path: Path) -> None:
    eager.create_topic(name)
    behind = page(eager, name)["after"]
    eager.produce(name, numbered(3))
    level = page(eager, name)["after"]
    eager.run("cluster", "backup", tmp_path / "backup", "--topic", name)
    eager.run("topic", "alter", name, "-c", "retention.ms=1")
    assert eventually(lambda: cause(get(eager, name, after=behind))) == cause(get(eager, name, offset=0)) == "records_deleted"
    assert cause(HTTP.get(url(eager, name), headers=EVENTS | {"Last-Event-ID": behind})) == "records_deleted"
    assert values(page(eager, name, after=level)) == values(page(eager, name, offset="earliest")) == []
    with stream(url(eager, name)) as events:
        eager.run("topic", "delete", name, "--yes")
        assert (next_news(events).json()["code"], list(events)) == ("gone", [])
    assert cause(get(eager, name, after=level)) == "topic_deleted"
    eager.create_topic(name)
    assert cause(get(eager, name, after=behind)) == "topic_replaced"
    eager.run("topic", "delete", name, "--yes")
    eager.run("cluster", "restore", tmp_path / "backup", "--topic", name)
    assert cause(get(eager, name, after=level)) == "topic_replaced"
    assert values(page(eager, name, offset="earliest")) == list("012")


def test_scenario_06_an_older_copy_of_the_disk(tmp_path: Path, name: str) -> None:
    with Cluster(tmp_path) as cluster:
        node, cursors = cluster.node(1), []
        cluster.create_topic(name)

        def write() -> None:
            cluster.produce(name, numbered(2))
            cursors.append(page(node, name)["after"])

        write()
        node.process.send_signal(signal.SIGSTOP)
        subprocess.run(["cp", "-a", node.data, tmp_path / "copy"], check=True)
        node.process.send_signal(signal.SIGCONT)
        write()
        for _ in range(2):
            node.stop()
            node.start()
        write()
        node.kill()
        shutil.rmtree(node.data)
        (tmp_path / "copy").rename(node.data)
        node.start()
        cluster.produce(name, numbered(9))
        assert values(page(node, name, after=cursors[0])) == list("012345678")
        assert [cause(get(node, name, after=it)) for it in cursors[1:]] == ["truncated", "rolled_back"]


# CI has this in `test_a_stream_ends_with_its_rights_or_its_user` and
# `test_a_ticket_ends_with_the_password_and_its_stream_with_the_user`.
@pytest.mark.soak
def test_a_stream_ends_with_its_rights_or_login(secure: Cluster, name: str) -> None:
    secure.create_topic(name, 2)
    secure.run("user", "create", name, "--password-file", "-", input="the-password-of-a-reader")
    acl = ["--user", name, "--operation", "read", "--topic", name]
    trust, address = ssl.create_default_context(cafile=secure.ca_file), url(secure, name)
    with httpx.Client(auth=(name, "the-password-of-a-reader"), verify=trust, timeout=90, trust_env=False) as client:
        eventually(lambda: client.get(url(secure, "missing")).status_code == 403)
        for command, code, status in [(["acl", "remove", *acl, "--yes"], "forbidden", 403), (["user", "delete", name], "unauthenticated", 401)]:
            secure.run("acl", "add", *acl)
            eventually(lambda: client.get(address).status_code == 200)
            with stream(address, client=client) as events:
                secure.produce(name, [{"value": "allowed"}])
                assert next_news(events).json()["value"] == "allowed"
                secure.run(*command)
                last = next_news(events)
                assert (last.event, last.json()["code"], list(events)) == ("error", code, [])
            assert client.get(address, headers=EVENTS).status_code == status


# CI has this in `test_counting_the_last_records_is_a_read_like_any_other` and `test_quotas_are_charged_to_the_caller`.
@pytest.mark.soak
def test_a_quota_holds_back_pages(secure: Cluster, name: str) -> None:
    secure.produce(secure.create_topic(name), [{"value": "x" * 100_000}], "--compression", "none")
    secure.run("user", "create", name, "--password-file", "-", input="the-password-of-a-reader")
    secure.run("quota", "set", "--user", name, "consumer_byte_rate=1000")
    secure.run("acl", "add", "--user", name, "--operation", "read", "--topic", name)
    trust, address = ssl.create_default_context(cafile=secure.ca_file), f"{url(secure, name)}?offset=0"
    with httpx.Client(auth=(name, "the-password-of-a-reader"), verify=trust, timeout=90, trust_env=False) as client:
        eventually(lambda: client.get(address).status_code == 200)
        refused = client.get(address)
        assert (refused.status_code, "retry-after" in refused.headers) == (429, True), refused.text


def connect(node: Node, path: str, accept: str = "text/event-stream", source: str = "127.0.0.1") -> socket.socket:
    """Sends a request, with a receive buffer that is soon full."""
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    client.settimeout(90)
    client.bind((source, 0))
    client.connect(("127.0.0.1", httpx.URL(node.url).port))
    client.sendall(f"GET /v1/topics/{path} HTTP/1.1\r\nHost: {node.http}\r\nAccept: {accept}\r\n\r\n".encode())
    return client


def receive(client: socket.socket, wanted: bytes) -> bool:
    """Returns false if the connection ends first."""
    text, deadline = b"", time.monotonic() + 90
    while wanted not in text:
        assert time.monotonic() < deadline
        try:
            more = client.recv(65536)
        except ConnectionResetError:
            return False
        if not more:
            return False
        text = text[-len(wanted):] + more
    return True


@pytest.mark.parametrize(("count", "addresses"), [
    (100, 100), pytest.param(5000, 1, marks=pytest.mark.full), pytest.param(5000, 5000, marks=pytest.mark.full),
])
def test_scenario_11_many_streams_some_frozen(tmp_path: Path, count: int, addresses: int) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Cluster(tmp_path) as cluster, ExitStack() as stack:
        node = cluster.node(1)
        cluster.produce(cluster.create_topic("backlog"), [{"value": "x" * 4000}] * 500)
        cluster.produce(cluster.create_topic("live", 3), numbered(3, 3))
        read_all(cluster, "backlog")
        memory, files, live = node.process.memory(), len(os.listdir(f"/proc/{node.process.pid}/fd")), []
        opening: list[socket.socket] = []
        for n in range(count):
            source = f"127.0.{n % addresses // 250}.{n % addresses % 250 + 1}"
            client = stack.enter_context(connect(node, "live/records" if n % 20 else "backlog/records?offset=0", source=source))
            opening.append(client)
            if len(opening) == 100:
                assert all(receive(opening.pop(), b"event: position") for _ in range(100))
            live += [client] if n % 20 else []
        for partition in range(3):
            cluster.produce("live", [{"value": f"news-{partition}", "partition": partition}])
            assert all(receive(client, f"news-{partition}".encode()) for client in live)
        grown = node.process.memory() - memory
        print(f"{count} streams from {addresses} addresses: {grown / 1e6:.0f} MB")
        assert grown < 20e6 + count * 36e3
        assert len(os.listdir(f"/proc/{node.process.pid}/fd")) < files + count + 20
        assert len(cluster.consume("backlog")) == 500


def test_frozen_readers_yield_only_when_others_need_their_memory(eager: Cluster, name: str) -> None:
    eager.create_topic(name)
    eager.produce(name, [{"value": "x" * 900_000 + "end"}], "--compression", "none")
    with ExitStack() as stack:
        def freeze() -> socket.socket:
            client = stack.enter_context(connect(eager.node(1), f"{name}/records?offset=0"))
            assert receive(client, b"xxx")
            return client

        alone = freeze()
        time.sleep(3)
        assert receive(alone, b"xend")
        frozen = [freeze() for _ in range(8)]
        assert read_all(eager, name) == eager.consume(name)
        # Each connection has its own timer, and the evictions end once nobody waits.
        assert not all(receive(client, b"xend") for client in frozen)


def test_a_short_stream_moves_its_id_past_other_keys(single: Cluster, name: str) -> None:
    single.produce(name, numbered(3), "--create")
    with stream(url(single, name), offset="earliest", key="rare", wait="0s") as events:
        *_, last = events
    assert values(page(single, name, after=last.id)) == []


def test_counting_the_last_records_is_a_read_like_any_other(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.produce(cluster.create_topic("t"), [{"value": "x" * 100_000}] * 3, "--compression", "none")
        cluster.run("quota", "set", "--client-id", "purlin-http", "consumer_byte_rate=1000")
        eventually(lambda: get(cluster, "t", offset=0).status_code == 429)
        refused = HTTP.get(url(cluster, "t"), params={"offset": -2})
        assert (refused.status_code, int(refused.headers["Retry-After"]) > 5) == (429, True)


@pytest.mark.full
def test_counting_the_last_records_may_take_longer_than_a_look_up(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.create_topic("t")
        for _ in range(300):
            assert HTTP.post(url(cluster, "t"), content="x\n" * 10_000, params={"input": "lines"}).status_code == 200
        cluster.run("quota", "set", "--client-id", "purlin-http", "consumer_byte_rate=900000")
        began = time.monotonic()
        response = HTTP.get(url(cluster, "t"), params={"offset": -2_999_990, "limit": 1})
        assert (response.status_code, time.monotonic() - began > 15) == (200, True), response.text
        assert response.json()["records"][0]["offset"] == 10
