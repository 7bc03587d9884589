"""Clients that send or read slowly, stop, or close their sending side."""

import base64
import gzip
import json
import random
import re
import socket
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse

import pytest
from marks import soak
from purlin_cgroup import MemoryGroup
from purlin_cluster import ADMIN_PASSWORD, Cluster, Node, eventually
from writing import CLIENT, places, post, values

MIB = 1024 * 1024
LARGE = {"max.message.bytes": 9 * MIB}
HELD = 'purlin_memory_held_bytes{pool="http_bodies"}'
TROUBLE = ["purlin_http_evictions_total", *(f'purlin_http_memory_refusals_total{{pool="http_{it}"}}' for it in ("bodies", "responses"))]


@pytest.fixture(scope="module")
def medium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("medium"), settings={"purlin.memory.bytes": 768 * MIB}) as cluster:
        yield cluster


def metric(cluster: Cluster, series: str) -> float:
    return float(re.search(rf"^{re.escape(series)} (\S+)", CLIENT.get(f"{cluster.node(1).admin_url}/metrics").text, re.M)[1])


def connect(node: Node) -> HTTPConnection:
    """With a network's packets and a small window. Loopback's buffers would swallow a whole response."""
    connection = HTTPConnection(node.http)
    connection.sock = socket.socket()
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * 1024)
    connection.sock.settimeout(90)
    connection.sock.connect((connection.host, connection.port))
    return connection


def send_slowly(node: Node, path: str, body: bytes, seconds: float, headers: dict[str, str]) -> tuple[int, bytes]:
    """Sends chunks, unless the headers have a length."""
    def pieces():
        step = -(-len(body) // 40)
        for start in range(0, len(body), step):
            yield body[start:start + step]
            time.sleep(seconds / 40)

    with closing(HTTPConnection(node.http, timeout=90)) as connection:
        connection.request("POST", path, pieces(), headers)
        response = connection.getresponse()
        return response.status, response.read()


def read_slowly(node: Node, topic: str, count: int, is_stream: bool, seconds: float) -> list[int]:
    """Reads at 50 kB/s for `seconds`, and then at full speed. Returns the offsets."""
    until, offsets, start = time.monotonic() + seconds, [], "offset=earliest"
    with closing(connect(node)) as connection:
        while len(offsets) < count:
            accept = "text/event-stream" if is_stream else "application/json"
            connection.request("GET", f"/v1/topics/{topic}/records?{start}&limit={count}", headers={"Accept": accept})
            response, text = connection.getresponse(), bytearray()
            while more := response.read(5000 if time.monotonic() < until else MIB):
                text += more
                time.sleep(len(more) / 50_000 if time.monotonic() < until else 0)
            assert (response.status, response.length or 0) == (200, 0), text[:200]
            found = [int(offset) for offset in re.findall(rb'"offset":(\d+)', text)]
            assert found, text
            offsets += found
            if is_stream:
                break
            start = f"after={json.loads(text)['after']}"
    return offsets


def fill(cluster: Cluster, topic: str, count: int, size: int) -> None:
    cluster.create_topic(topic)
    places(post(cluster, topic, "\n".join(["x" * size] * count), input="lines"))


def test_a_slow_reader_of_a_huge_record_holds_up_no_other(single: Cluster, name: str) -> None:
    single.create_topic(name)
    single.run("produce", name, "-z", "zstd", input="y" * 9_000_000 + "\n")
    path = f"/v1/topics/{name}/records?offset=earliest"
    with closing(connect(single.node(1))) as slow, ThreadPoolExecutor(1) as pool:
        slow.request("GET", path)
        response = slow.getresponse()
        other = pool.submit(CLIENT.get, single.url + path)
        read = 0
        while not other.done():
            read += len(response.read(10_000))
            time.sleep(0.1)
        assert other.result().status_code == 200
        assert read + len(response.read()) > 9_000_000


# CI has this in `test_200_slow_clients_finish_in_a_cgroup_of_256_mib` and
# `test_compressed_uploads_of_modest_size_do_not_displace_each_other`.
@pytest.mark.soak
def test_three_compressed_uploads_over_8_s_all_succeed(medium: Cluster, name: str) -> None:
    path = f"/v1/topics/{medium.create_topic(name, configs=LARGE)}/records"
    bodies = [random.Random(seed).randbytes(2_000_000) for seed in range(3)]
    with ThreadPoolExecutor(3) as pool:
        sent = [pool.submit(send_slowly, medium.node(1), path, gzip.compress(body), 8, {"Content-Encoding": "gzip"}) for body in bodies]
        assert eventually(lambda: metric(medium, HELD)) < 6_000_000, "the bodies are charged before they arrive"
        assert [it.result()[0] for it in sent] == [200] * 3
    assert sorted(values(medium, name).values()) == sorted(bodies)


@pytest.mark.parametrize(("count", "size", "seconds"), [
    soak(100, 10_000, 5), pytest.param(100, 10_000, 60, marks=pytest.mark.full), pytest.param(1, 900_000, 60, marks=pytest.mark.full),
])
def test_60_readers_at_50_kb_a_second_all_finish(medium: Cluster, name: str, count: int, size: int, seconds: int) -> None:
    fill(medium, name, count, size)
    with ThreadPoolExecutor(60) as pool:
        read = pool.map(lambda number: read_slowly(medium.node(1), name, count, number % 6 == 0, seconds), range(60))
        assert list(read) == [list(range(count))] * 60
    assert [metric(medium, series) for series in TROUBLE] == [0, 0, 0]


def test_a_large_write_does_not_wait_for_a_slow_reader(tmp_path) -> None:
    with Cluster(tmp_path, settings={"purlin.memory.bytes": 128 * MIB}) as cluster:
        fill(cluster, "t", 100, 10_000)
        with closing(connect(cluster.node(1))) as reader:
            reader.request("GET", "/v1/topics/t/records?offset=earliest")
            page = reader.getresponse()
            # These records count as more than the whole pool of responses.
            assert len(places(post(cluster, "t", "a\n" * 30_000, input="lines"))) == 30_000
            assert [metric(cluster, series) for series in TROUBLE] == [0, 0, 0]
            assert len(json.load(page)["records"]) == 100


@pytest.mark.parametrize("seconds", [4, pytest.param(30, marks=pytest.mark.full)])
def test_200_slow_clients_finish_in_a_cgroup_of_256_mib(tmp_path, seconds: int) -> None:
    with MemoryGroup(256 * MIB) as group, Cluster(tmp_path, wrapper=group.wrapper) as cluster, ThreadPoolExecutor(200) as pool:
        node, body = cluster.node(1), random.Random(1).randbytes(1_000_000)
        assert metric(cluster, "purlin_memory_budget_bytes") == 192 * MIB
        fill(cluster, "backlog", 100, 10_000)
        path = f"/v1/topics/{cluster.create_topic('uploads')}/records"
        forms = [(body, {"Content-Length": str(len(body))}), (body, {}), (gzip.compress(body), {"Content-Encoding": "gzip"})]
        senders = [pool.submit(send_slowly, node, path, forms[n % 3][0], seconds, forms[n % 3][1]) for n in range(100)]
        readers = [pool.submit(read_slowly, node, "backlog", 100, n % 4 == 0, seconds) for n in range(100)]
        peak = 0
        while wait(senders + readers, 0.05).not_done:
            peak = max(peak, group.pinned_bytes())
        print(f"heap and sockets: at most {peak / MIB:.0f} MiB")
        assert [it.result()[0] for it in senders] == [200] * 100
        assert sorted(json.loads(it.result()[1])["offsets"][0]["offset"] for it in senders) == list(range(100))
        assert [it.result() for it in readers] == [list(range(100))] * 100
        assert (group.kills(), 0 < peak < 256 * MIB) == (0, True)
        assert [metric(cluster, series) for series in TROUBLE] == [0, 0, 0]


@pytest.mark.full
def test_a_stopped_upload_yields_and_a_slow_stream_of_v3_does_not(tmp_path) -> None:
    with Cluster(tmp_path, settings={"purlin.memory.bytes": 128 * MIB}) as cluster, ThreadPoolExecutor(2) as pool:
        node, path = cluster.node(1), f"/v1/topics/{cluster.create_topic('t', configs=LARGE)}/records"
        with closing(HTTPConnection(node.http, timeout=90)) as stopped:
            stopped.request("POST", path, bytes(4 * MIB), {"Content-Length": str(5 * MIB)})
            eventually(lambda: metric(cluster, HELD))
            assert places(post(cluster, "t", bytes(4 * MIB))) == [(0, 0)]
            response = stopped.getresponse()
            assert (response.status, response.headers["Retry-After"], metric(cluster, TROUBLE[0])) == (408, "1", 1)

        cluster_id = CLIENT.get(f"{node.url}/v3/clusters").json()["data"][0]["cluster_id"]
        record = json.dumps({"value": {"type": "STRING", "data": "x" * 2_000_000}}).encode()
        sent = pool.map(lambda _: send_slowly(node, f"/v3/clusters/{cluster_id}/topics/t/records", record, 15, {}), range(2))
        assert [json.loads(report)["error_code"] for _, report in sent] == [200, 200]


@pytest.mark.full
def test_a_read_that_finds_no_memory_is_counted_and_told_when_to_retry(tmp_path) -> None:
    with Cluster(tmp_path, settings={"purlin.memory.bytes": 128 * MIB}) as cluster, ThreadPoolExecutor(2) as pool:
        places(post(cluster, cluster.create_topic("t", configs=LARGE), "x" * 4_000_000))
        slow = pool.submit(read_slowly, cluster.node(1), "t", 1, False, 35)
        eventually(lambda: 0 < metric(cluster, 'purlin_memory_held_bytes{pool="http_responses"}') < 4_100_000)
        stream = pool.submit(read_slowly, cluster.node(1), "t", 1, True, 0)
        refused = CLIENT.get(f"{cluster.url}/v1/topics/t/records?offset=0")
        assert (refused.status_code, refused.headers["Retry-After"]) == (429, "1")
        assert (slow.result(), stream.result()) == ([0], [0])
        assert (metric(cluster, TROUBLE[0]), metric(cluster, TROUBLE[2]) >= 1) == (0, True)


def half_closed(node: Node, request: str, link: socket.socket | None = None) -> bytes:
    """All that the node sends to a client that closes its sending side after the request."""
    with link or socket.create_connection(tuple(node.http.split(":")), 20) as own:
        own.sendall(request.encode())
        # A TLS socket's own method would end the decryption too.
        socket.socket.shutdown(own, socket.SHUT_WR)
        return b"".join(iter(lambda: own.recv(65536), b""))


def statuses(responses: bytes) -> list[int]:
    return [int(status) for status in re.findall(rb"HTTP/1\.[01] (\d+)", responses)]


def test_a_whole_write_is_answered_after_a_half_close(single: Cluster, name: str) -> None:
    node, line = single.node(1), f"POST /v1/topics/{single.create_topic(name)}/records HTTP/1."
    v2 = '{"records":[{"value":"djI="}]}'
    for request, expected in [
        (f"{line}0\r\nContent-Length: 4\r\n\r\n21.5", [200]),
        (f"{line}1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nch\r\n0\r\n\r\n", [200]),
        (f"{line}1\r\nContent-Length: 1\r\n\r\na{line}1\r\nContent-Length: 1\r\n\r\nb", [200, 200]),
        (f"POST /topics/{name} HTTP/1.1\r\nContent-Type: application/vnd.kafka.binary.v2+json\r\nContent-Length: {len(v2)}\r\n\r\n{v2}", [200]),
        (f"{line}1\r\nContent-Length: 5\r\n\r\npart", [400]),
        (f"{line}1\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n", [400]),
        ("GET /topics HTTP/1.1\r\n\r\n", [200]),
    ]:
        assert statuses(half_closed(node, request)) == expected, request
    assert list(values(single, name).values()) == [b"21.5", b"ch", b"a", b"b", b"v2"]

    many = f"{line.replace(' HTTP', '?input=lines HTTP')}1\r\nContent-Length: 100000\r\n\r\n" + "a\n" * 50_000
    assert len(json.loads(half_closed(node, many, connect(node).sock).partition(b"\r\n\r\n")[2])["offsets"]) == 50_000


def test_a_half_close_works_with_tls(secure: Cluster, name: str) -> None:
    node, login = secure.node(1), base64.b64encode(f"admin:{ADMIN_PASSWORD}".encode()).decode()
    trust = ssl.create_default_context(cafile=secure.ca_file)
    request = f"POST /v1/topics/{secure.create_topic(name)}/records HTTP/1.1\r\nAuthorization: Basic {login}\r\nContent-Length: 1\r\n\r\na"
    link = trust.wrap_socket(socket.create_connection(tuple(node.http.split(":")), 20), server_hostname="127.0.0.1")
    assert statuses(half_closed(node, request, link)) == [200]


def test_a_poll_ends_at_a_half_close_also_after_a_write(single: Cluster, name: str) -> None:
    node, path = single.node(1), f"/v1/topics/{single.create_topic(name)}/records"
    for poll in (f"GET {path}?wait=30s", f"POST /v1/queues/{name}/receive?topic={name}&wait=30s"):
        link = socket.create_connection(tuple(node.http.split(":")), 20)
        link.sendall(f"POST {path} HTTP/1.1\r\nContent-Length: 1\r\n\r\na".encode())
        with closing(HTTPResponse(link)) as response:
            response.begin()
            assert b"offsets" in response.read()
        assert half_closed(node, f"{poll} HTTP/1.1\r\nContent-Length: 0\r\n\r\n", link) == b""
