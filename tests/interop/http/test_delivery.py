"""Records count as delivered only when the last byte of their response has left the node."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse

import pytest
from marks import soak
from proxies import Proxy
from purlin_cluster import Cluster, Node, eventually
from test_confluent_reading import Instance
from test_queues import Queue
from writing import CLIENT, places, post

# A response of about 800 kB, which a socket's send buffer can take whole.
COUNT, VALUE = 79, json.dumps("x" * 10_000)


def begin(address: str, request: str, version: str = "1.1") -> socket.socket:
    """Sends a request from a client that takes little of a response before it reads."""
    link = socket.socket()
    link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    link.settimeout(90)
    host, port = address.split(":")
    link.connect((host, int(port)))
    link.sendall(f"{request} HTTP/{version}\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n".encode())
    return link


def head(link: socket.socket) -> HTTPResponse:
    response = HTTPResponse(link)
    response.begin()
    return response


def fill(cluster: Cluster, topic: str) -> None:
    eventually(lambda: places(post(cluster, topic, f"{VALUE}\n" * COUNT, once=topic, input="lines")))


def reader(cluster: Cluster, name: str, is_forwarded: bool = False) -> tuple[Instance, Node]:
    """A consumer of a new topic, and the node to poll it through."""
    cluster.create_topic(name)
    cluster.run("group", "seek", name, "--to", "earliest", "--topic", name)
    home = cluster.node(cluster.json("group", "describe", name)[0]["coordinator"])
    consumer = Instance([home], name)
    consumer.call("POST", "assignments", {"partitions": [{"topic": name, "partition": 0}]})
    return consumer, next(node for node in cluster.nodes if (node is not home) == is_forwarded)


def offsets(consumer: Instance) -> list[int]:
    return [it["offset"] for it in eventually(lambda: consumer.call("GET", "records"))]


def test_behind_haproxy_the_successor_of_a_killed_consumer_gets_the_next_record(single: Cluster, name: str) -> None:
    consumer, _ = reader(single, name)
    poll = f"GET {consumer.path}/records?timeout=30000"
    with Proxy("haproxy", single, defaults=True) as proxy:
        with begin(proxy.address, poll) as killed:
            killed.settimeout(0.5)
            pytest.raises(TimeoutError, killed.recv, 1)
        with begin(proxy.address, poll) as successor:
            successor.settimeout(0.5)
            pytest.raises(TimeoutError, successor.recv, 1)
            successor.settimeout(90)
            post(single, name, "7")
            assert [it["value"] for it in json.load(head(successor))] == [7]
    consumer.call("DELETE", "")
    assert single.consume(name, "--group", name) == []


def test_two_threads_that_poll_one_instance_get_each_record_once(single: Cluster, name: str) -> None:
    consumer, _ = reader(single, name)
    post(single, name, "\n".join(map(str, range(6))), input="lines")
    seen: list[int] = []

    def work() -> None:
        eventually(lambda: seen.extend(it["value"] for it in consumer.call("GET", "records?max_bytes=1&timeout=200")) or len(seen) >= 6)

    with ThreadPoolExecutor() as pool:
        for thread in [pool.submit(work), pool.submit(work)]:
            thread.result()
    assert sorted(seen) == list(range(6))
    consumer.call("DELETE", "")


@pytest.mark.parametrize("is_forwarded", [soak(False), True])
def test_the_records_of_a_cut_response_come_again(three: Cluster, name: str, is_forwarded: bool) -> None:
    consumer, node = reader(three, name, is_forwarded)
    fill(three, name)
    poll = f"GET {consumer.path}/records?timeout=30000"

    def cut() -> None:
        with begin(node.http, poll) as link, head(link) as response:
            assert int(response.headers["Content-Length"]) > 700_000 and response.read(1000)

    cut()
    assert consumer.call("POST", "offsets")[0]["offset"] == 0
    # The ordinary day: a client that closes after it has read everything. HTTP/1.0 is what nginx speaks.
    with begin(node.http, poll, "1.0") as link:
        assert [it["offset"] for it in json.load(head(link))] == list(range(COUNT))
    assert consumer.call("GET", "records?timeout=0") == []
    consumer.call("POST", "positions/beginning", {"partitions": [{"topic": name, "partition": 0}]})
    cut()
    consumer.call("DELETE", "")
    assert len(three.consume(name, "--group", name)) == COUNT


def test_a_response_that_is_not_read_is_not_committed(single: Cluster, name: str) -> None:
    consumer, node = reader(single, name)
    fill(single, name)
    with begin(node.http, f"GET {consumer.path}/records?timeout=30000") as stalled:
        assert head(stalled).status == 200
        assert offsets(consumer) == list(range(COUNT))
    consumer.call("DELETE", "")


def test_a_commit_during_a_slow_response_neither_takes_nor_repeats_its_records(single: Cluster, name: str) -> None:
    consumer, node = reader(single, name)
    fill(single, name)
    with begin(node.http, f"GET {consumer.path}/records?timeout=30000") as slow:
        response = head(slow)
        assert consumer.call("POST", "offsets")[0]["offset"] == 0
        assert len(json.load(response)) == COUNT
    assert consumer.call("POST", "offsets")[0]["offset"] == COUNT
    assert consumer.call("GET", "records?timeout=0") == []
    consumer.call("DELETE", "")


@pytest.mark.parametrize("program", ["nginx", soak("haproxy")])
def test_complete_responses_count_behind_a_proxy(single: Cluster, name: str, program: str) -> None:
    consumer, _ = reader(single, name)
    for _ in range(3):
        post(single, name, f"{VALUE}\n" * COUNT, input="lines")
    seen: list[int] = []
    with Proxy(program, single, defaults=True) as proxy:
        while len(seen) < 3 * COUNT:
            seen += [it["offset"] for it in CLIENT.get(f"{proxy.url}{consumer.path}/records").json()]
    assert seen == list(range(3 * COUNT))
    consumer.call("DELETE", "")


@pytest.mark.parametrize("named", [soak(""), "&consumer=worker"])
def test_the_jobs_of_a_cut_response_come_again_uncounted(three: Cluster, name: str, named: str) -> None:
    queue = Queue(three, name)
    fill(three, name)
    receive = f"POST /v1/queues/{name}/receive?topic={name}&limit={COUNT}&wait=30s{named}"
    # With a name, two of the nodes forward.
    for node in three.nodes:
        with begin(node.http, receive) as link, head(link) as response:
            assert response.status == 200 and int(response.headers["Content-Length"]) > 700_000
    with begin(three.node(1).http, receive) as link:
        jobs = json.load(head(link))["records"]
    assert [(it["offset"], it["deliveries"]) for it in jobs] == [(offset, 1) for offset in range(COUNT)]
    assert queue.receive(wait="200ms") == [] and queue.ack(accept=jobs) == []


def test_a_newer_receive_of_a_worker_ends_its_waiting_one_at_any_node(three: Cluster, name: str) -> None:
    queue = Queue(three, name)
    assert queue.receive(consumer="one") == []
    receive = f"POST /v1/queues/{name}/receive?topic={name}&wait=30s&consumer="
    with begin(three.node(1).http, receive + "one") as older, begin(three.node(2).http, receive + "two") as other:
        older.settimeout(1)
        pytest.raises(TimeoutError, older.recv, 1)
        older.settimeout(90)
        with begin(three.node(3).http, receive + "one") as newer:
            ended = head(older)
            assert (ended.status, json.load(ended)["error"]["code"]) == (409, "conflict")
            queue.add("a", "b")
            assert sorted(json.load(head(link))["records"][0]["value"] for link in (other, newer)) == ["a", "b"]


def test_head_takes_no_records(single: Cluster, name: str) -> None:
    consumer, _ = reader(single, name)
    post(single, name, "7")
    for path in (f"/v1/topics/{name}/records?offset=earliest", "/v1/openapi.json", "/topics/missing", f"{consumer.path}/assignments"):
        whole, brief = CLIENT.get(single.url + path), CLIENT.head(single.url + path)
        assert (brief.status_code, brief.content) == (whole.status_code, b"")
        assert all(brief.headers[it] == whole.headers[it] for it in ("Content-Type", "Content-Length"))
    events = CLIENT.head(f"{single.url}/v1/topics/{name}/records", headers={"Accept": "text/event-stream"})
    assert (events.status_code, events.headers["Content-Type"]) == (200, "text/event-stream")
    assert CLIENT.head(f"{single.url}/v1/queues/{name}/receive?topic={name}").status_code == 405
    probe = consumer.send("HEAD", "records")
    assert probe.status_code == 200 and "Content-Length" not in probe.headers
    assert offsets(consumer) == [0]
    consumer.call("DELETE", "")
