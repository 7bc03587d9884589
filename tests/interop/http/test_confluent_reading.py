"""The topics, brokers and consumer instances of Confluent's v2 API."""

import asyncio
import base64
import io
import itertools
import json
import signal
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

import fastavro
import httpx
import pytest
from kafka_bridge_client import KafkaBridgeConsumer, KafkaBridgeProducer, exceptions
from purlin_cluster import ADMIN_PASSWORD, Cluster, Node, eventually

HTTP = httpx.Client(timeout=90, trust_env=False)
Json = dict[str, Any]


class Instance:
    """A consumer that sends each request to the next node."""

    def __init__(self, nodes: list[Node], group: str, client: httpx.Client = HTTP, **settings: str) -> None:
        self.nodes, self.client, self.path = itertools.cycle(nodes), client, f"/consumers/{group}"
        body = {"format": "json", "auto.offset.reset": "earliest"} | {key.replace("_", "."): it for key, it in settings.items()}
        created = self.call("POST", "", body)
        self.path += f"/instances/{created['instance_id']}"
        assert created["base_uri"] == nodes[0].url + self.path

    def send(self, method: str, resource: str, body: Json | None = None, **options: Any) -> httpx.Response:
        return self.client.request(method, f"{next(self.nodes).url}{self.path}/{resource}", json=body, **options)

    def call(self, method: str, resource: str, body: Json | None = None) -> Any:
        response = self.send(method, resource, body)
        if not response.is_success:
            pytest.fail(response.text)
        return response.json() if response.content else None

    def code(self, method: str, resource: str, body: Json | None = None, **options: Any) -> int | None:
        response = self.send(method, resource, body, **options)
        return None if response.is_success else response.json()["error_code"]

    def subscribe(self, topic: str) -> "Instance":
        self.call("POST", "subscription", {"topics": [topic]})
        return self

    def take(self, count: int) -> list[Any]:
        return [eventually(lambda: self.call("GET", "records?max_bytes=1"))[0]["value"] for _ in range(count)]


def fill(cluster: Cluster, topic: str, count: int, partitions: int = 1) -> None:
    cluster.create_topic(topic, partitions)
    cluster.produce(topic, [{"value": str(n), "partition": n % partitions} for n in range(count)])


def test_topics_and_brokers(single: Cluster, name: str) -> None:
    def get(path: str) -> Any:
        return HTTP.get(f"{single.url}/{path}").json()

    fill(single, name, 3, 2)
    assert (get("brokers"), name in get("topics")) == ({"brokers": [1]}, True)
    rows = [{"partition": n, "leader": 1, "replicas": [{"broker": 1, "leader": True, "in_sync": True}]} for n in range(2)]
    topic = get(f"topics/{name}")
    assert (topic["name"], topic["configs"]["cleanup.policy"], topic["partitions"]) == (name, "delete", rows)
    assert (get(f"topics/{name}/partitions"), get(f"topics/{name}/partitions/1")) == (rows, rows[1])
    assert get(f"topics/{name}/partitions/0/offsets") == {"beginning_offset": 0, "end_offset": 2}
    assert [get(path)["error_code"] for path in ("topics/missing", f"topics/{name}/partitions/2")] == [40401, 40402]


def test_scenario_09_a_client_through_alternating_nodes(three: Cluster, name: str) -> None:
    three.create_topic(name, 3)
    sent, nodes = [f"record {n}".encode() for n in range(10)], itertools.cycle(three.nodes)
    KafkaBridgeProducer(three.url, 90).sends(name, [{"key": it.decode(), "value": it} for it in sent], binary=True)

    class Balanced(KafkaBridgeConsumer):
        async def _request(self, *words: Any, **options: Any) -> Any:
            self._bootstrap_server = next(nodes).url
            return await super()._request(*words, **options)

    async def work(count: int, proxy: str = "confluent") -> list[bytes]:
        consumer = Balanced(
            name, bootstrap_server="", group_id=name, consumer_name="worker", proxy=proxy,
            auto_offset_reset="earliest", enable_auto_commit=False, sleep_interval_seconds=0, client_timeout_seconds=90,
        )
        async with asyncio.timeout(90), consumer:
            records = consumer.get_records(max_bytes=50)
            taken = [base64.b64decode((await anext(records))["value"]) for _ in range(count)]
            await consumer.commit()
            return taken

    assert sorted(asyncio.run(work(4)) + asyncio.run(work(6))) == sent
    with pytest.raises(exceptions.KafkaBridgeError, match=r"42204.*auto\.commit\.enable"):
        asyncio.run(work(1, "strimzi"))


def test_an_instance_ends_when_its_coordinator_moves(three: Cluster, name: str) -> None:
    fill(three, name, 4)
    first = Instance(three.nodes, name).subscribe(name)
    assert first.take(3) == [0, 1, 2]
    coordinator = three.node(three.json("group", "describe", name)[0]["coordinator"])
    coordinator.stop()
    others = [node for node in three.nodes if node is not coordinator]
    first.nodes = itertools.cycle(others)
    eventually(lambda: all(first.code("GET", "records") == 40403 for _ in others))
    second = Instance(others, name).subscribe(name)
    assert second.take(2) == [2, 3], "the last response may not have been processed"
    three.heal()
    three.run("partition", "elect", "--all", status=None)
    eventually(lambda: all(second.code("GET", "assignments") == 40403 for _ in others))
    third = Instance(others, name).subscribe(name)
    assert third.take(1) == [3], "the unreachable instance has left the group"
    third.call("DELETE", "")


def test_members_share_partitions_without_duplicates(single: Cluster, name: str) -> None:
    fill(single, name, 4, 2)
    first, second = Instance(single.nodes, name).subscribe(name), Instance(single.nodes, name)
    assert sorted(first.take(4)) == [0, 1, 2, 3]
    second.call("POST", "subscription", {"topic_pattern": f"{name}x?"})
    assert first.call("GET", "records?timeout=0") == []
    eventually(lambda: second.call("GET", "assignments")["partitions"])
    assert second.call("GET", "subscription") == {"topics": [name]}
    with pytest.raises(httpx.ReadTimeout):
        first.send("GET", "records?timeout=30000", timeout=httpx.Timeout(90, read=0.2))
    assert len(first.call("GET", "assignments")["partitions"]) == 1
    single.produce(name, [{"value": str(4 + n), "partition": n} for n in range(2)])
    assert sorted(first.take(1) + second.take(1)) == [4, 5]
    for member in (first, second):
        member.call("DELETE", "")
    assert single.consume(name, "--group", name) == []


def test_assignments_positions_and_offsets(single: Cluster, name: str) -> None:
    fill(single, name, 5)
    place = {"topic": name, "partition": 0}
    places = {"partitions": [place]}
    consumer = Instance(single.nodes, name, name="one", auto_commit_enable="false")
    assert HTTP.post(f"{single.url}/consumers/{name}", json={"name": "one"}).json()["error_code"] == 40902
    assert consumer.code("POST", "positions/end", places) == 40903
    assert consumer.code("POST", "subscription", {"topics": ["missing"]}) == 40401
    consumer.call("POST", "assignments", places)
    assert (consumer.call("GET", "assignments"), consumer.take(2)) == (places, [0, 1])
    assert consumer.call("GET", "offsets", places) == {"offsets": []}
    for body, offset, metadata in [(None, 2, ""), ({"offsets": [place | {"offset": 0, "metadata": "m"}]}, 1, "m")]:
        consumer.call("POST", "offsets", body)
        assert consumer.call("GET", "offsets", places) == {"offsets": [place | {"offset": offset, "metadata": metadata}]}
    for resource, body, expected in [("", {"offsets": [place | {"offset": 3}]}, [3, 4]), ("beginning", places, [0, 1, 2, 3, 4]), ("end", places, [])]:
        consumer.call("POST", f"positions/{resource}", body)
        assert [it["value"] for it in consumer.call("GET", "records?timeout=0")] == expected
    assert consumer.code("POST", "subscription", {"topics": [name]}) == 40903
    assert consumer.code("POST", "offsets", {"ofsets": []}) == 422
    assert consumer.code("GET", "records", headers={"Accept": "application/vnd.kafka.avro.v2+json"}) == 40601

    single.produce(name, [{"value": "no JSON"}, {"key": "plain", "value": "6", "headers": [{"key": "h", "value": "x"}]}])
    assert [consumer.code("GET", "records") for _ in range(2)] == [40601, 40601]
    consumer.call("POST", "positions", {"offsets": [place | {"offset": 6}]})
    [record] = consumer.call("GET", "records")
    assert (record["key"], record["value"], record["headers"]) == ("plain", 6, [{"key": "h", "value": "eA=="}])

    single.run("topic", "delete-records", name, "--before", 3, "--yes")
    strict = Instance(single.nodes, name, auto_offset_reset="none")
    strict.call("POST", "assignments", places)
    assert strict.code("GET", "records") == 410
    strict.call("DELETE", "")
    consumer.call("DELETE", "subscription")
    assert consumer.subscribe(name).take(1) == [3]
    consumer.call("DELETE", "")
    assert consumer.code("GET", "records") == 40403


@pytest.mark.parametrize("commit", ["automatic", "all", "posted"])
def test_offsets_of_a_deleted_topic_skip_nothing_in_its_successor(single: Cluster, name: str, commit: str) -> None:
    fill(single, name, 2)
    first = Instance(single.nodes, name).subscribe(name)
    assert first.take(2) == [0, 1]
    single.run("topic", "delete", name, "--yes")
    if commit == "all":
        assert first.call("POST", "offsets") == []
    fill(single, name, 3)
    if commit == "posted":
        assert first.code("POST", "offsets", {"offsets": [{"topic": name, "partition": 0, "offset": 1}]}) == 40903
    assert first.take(1) == [0]
    if commit == "posted":
        late, fresh = ({"offsets": [{"topic": name, "partition": 0, "offset": offset}]} for offset in (1, 0))
        assert [first.code("POST", "offsets", it) for it in (late, fresh)] == [40903, None]
    first.call("DELETE", "")


def test_an_outage_stops_no_other_partition_and_a_delayed_commit_skips_nothing(three: Cluster, name: str) -> None:
    places = [{"topic": name, "partition": n} for n in range(3)]
    three.create_topic(name, 3, replicas=1)
    three.produce(name, [{"value": str(n), "partition": n} for n in range(3)])
    three.run("group", "seek", name, "--to", "earliest", "--topic", three.create_topic(f"{name}-other"))
    home = three.node(three.json("group", "describe", name)[0]["coordinator"])
    missing = next(n for n in range(3) if three.leader(name, n) is not home)
    three.leader(name, missing).stop()
    consumer = Instance([home], name, auto_commit_enable="false")
    consumer.call("POST", "assignments", {"partitions": places})
    assert {*consumer.take(2), missing} == {0, 1, 2}

    # Without enough replicas, the commit is retried until its topic has a successor.
    three.run("topic", "alter", "__consumer_offsets", "-c", "min.insync.replicas=3")
    with ThreadPoolExecutor() as pool:
        try:
            eventually(lambda: HTTP.get(f"{home.url}/topics/__consumer_offsets").json()["configs"]["min.insync.replicas"] == "3")
            commit = pool.submit(consumer.send, "POST", "offsets")
            three.run("topic", "delete", name, "--yes")
            three.create_topic(name, 3, replicas=1)
        finally:
            three.run("topic", "alter", "__consumer_offsets", "-c", "min.insync.replicas=2")
        response = commit.result()
    assert consumer.call("GET", "offsets", {"partitions": places}) == {"offsets": []}
    assert response.json() == []
    consumer.call("DELETE", "")


def test_records_come_again_if_the_forwarding_node_hangs(three: Cluster, name: str) -> None:
    three.create_topic(name)
    three.run("group", "seek", name, "--to", "earliest", "--topic", name)
    home = three.node(three.json("group", "describe", name)[0]["coordinator"])
    three.run("partition", "reassign", name, "--to", home.id)
    other = next(node for node in three.nodes if node is not home)
    consumer, url = Instance([home], name), f"{home.url}/v1/topics/{name}/records"
    consumer.call("POST", "assignments", {"partitions": [{"topic": name, "partition": 0}]})
    HTTP.post(url, content="0")
    assert [it["value"] for it in eventually(lambda: HTTP.get(f"{other.url}{consumer.path}/records").json())] == [0]
    with socket.create_connection(tuple(other.http.split(":")), 90) as link:
        link.sendall(f"GET {consumer.path}/records?timeout=30000 HTTP/1.1\r\nHost: {other.http}\r\n\r\n".encode())
        # The poll has arrived once it has committed the record before.
        eventually(lambda: three.json("group", "describe", name)[0]["lag"] == 0)
        other.process.send_signal(signal.SIGSTOP)
        try:
            assert HTTP.post(url, content="1").is_success
            # The waiting poll is to take the record, before the next one ends it.
            time.sleep(0.5)
            assert [it["value"] for it in consumer.call("GET", "records?timeout=10000")] == [1]
        finally:
            other.kill()
    consumer.call("DELETE", "")


def test_a_failed_poll_keeps_the_latest_offset_of_a_partition_that_returned(three: Cluster, name: str) -> None:
    three.create_topic(name, 3, replicas=1)
    three.run("group", "seek", name, "--to", "earliest", "--topic", three.create_topic(f"{name}-other"))
    home = three.node(three.json("group", "describe", name)[0]["coordinator"])
    missing = next(n for n in range(3) if three.leader(name, n) is not home)
    down = three.leader(name, missing)
    down.stop()
    consumer = Instance([home], name, auto_offset_reset="latest")
    consumer.call("POST", "assignments", {"partitions": [{"topic": name, "partition": missing}]})
    with ThreadPoolExecutor() as pool:
        poll = pool.submit(consumer.send, "GET", "records?timeout=30000")
        # The poll's first lookup is to fail.
        wait([poll], 2)
        down.start()
        while not wait([poll], 0.2).done:
            three.produce(name, [{"value": "no JSON", "partition": missing}])
    assert "is not json" in poll.result().text
    assert consumer.send("GET", "records").text == poll.result().text
    consumer.call("DELETE", "")


AVRO = {"type": "record", "name": "shop.Order", "fields": [
    {"name": "note", "type": ["null", "string"]},
    {"name": "next", "type": ["null", "Order"], "default": None},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}},
]}
ORDER = {"note": None, "next": None, "day": 19000, "total": "\u0004\u00d2"}


@pytest.mark.parametrize(("kind", "schema", "value", "wrong"), [
    ("binary", None, "/wA=", "!"),
    ("json", None, {"a b": [12345678901234567890123, 'x\\" y']}, None),
    ("avro", json.dumps(AVRO), ORDER | {"note": {"string": "é"}, "next": {"shop.Order": ORDER}}, ORDER | {"note": "bare"}),
    ("protobuf", 'syntax = "proto3"; message Order { string item = 1; }', {"item": "tea"}, {"other": 1}),
    ("jsonschema", '{"type":"object"}', {"item": "tea"}, 7),
], ids=lambda value: str(value)[:10])
def test_embedded_formats(single: Cluster, name: str, kind: str, schema: str | None, value: Any, wrong: Any) -> None:
    def post(data: Any) -> httpx.Response:
        body = {"key_schema": schema, "value_schema": schema, "records": [{"key": data, "value": data}, {"value": None}]}
        return HTTP.post(f"{single.url}/topics/{name}", json=body, headers={"Content-Type": f"application/vnd.kafka.{kind}.v2+json"})

    single.create_topic(name)
    assert wrong is None or post(wrong).json()["error_code"] == 42203
    post(value).raise_for_status()
    consumer = Instance(single.nodes, name, format=kind).subscribe(name)
    records = eventually(lambda: consumer.call("GET", "records"))
    assert [(it["key"], it["value"]) for it in records] == [(value, value), (None, None)]
    consumer.call("DELETE", "")
    if kind == "avro":
        datum = io.BytesIO(base64.b64decode(single.consume(name)[0]["value"])[5:])
        order = fastavro.schemaless_reader(datum, AVRO)
        assert (order["note"], str(order["next"]["day"]), str(order["total"])) == ("é", "2022-01-08", "12.34")


def test_an_instance_belongs_to_its_user(secure: Cluster, name: str) -> None:
    fill(secure, name, 3)
    secure.run("user", "create", name, "--password-file", "-", input=ADMIN_PASSWORD)
    secure.run("acl", "add", "--user", name, "--consumer", "--topic", name, "--group", name)
    trust = ssl.create_default_context(cafile=secure.ca_file)
    with httpx.Client(auth=(name, ADMIN_PASSWORD), verify=trust, timeout=90, trust_env=False) as client:
        eventually(lambda: all(client.get(f"{node.url}/topics").json() == [name] for node in secure.nodes))
        assert client.get(f"{secure.url}/topics/{name}").json()["configs"] is None
        assert client.post(f"{secure.url}/consumers/foreign").json()["error_code"] == 40301
        consumer = Instance(secure.nodes, name, client).subscribe(name)
        assert consumer.take(2) == [0, 1]
        for _ in secure.nodes:
            assert consumer.code("GET", "records", auth=("admin", ADMIN_PASSWORD)) == 40403
            assert consumer.code("POST", "subscription", {"topics": ["foreign"]}) == 40301
        consumer.call("DELETE", "")
