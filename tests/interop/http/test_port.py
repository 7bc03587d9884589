"""The port itself: web pages, bodies, connections and stopping."""

import gzip
import json
import re
import signal
import socket
from collections.abc import Iterator
from http.client import HTTPConnection, HTTPResponse

import httpx
import pytest
from purlin_cluster import Cluster, Node, eventually

MIB = 1024 * 1024
EVENTS = {"Accept": "text/event-stream"}
web = httpx.Client(timeout=60, headers={"Connection": "close"})


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("small"), settings={"purlin.memory.bytes": 128 * MIB}) as cluster:
        yield cluster


def metric(node: Node, series: str) -> float:
    return float(re.search(rf"^{re.escape(series)} (\S+)", web.get(f"{node.admin_url}/metrics").text, re.M)[1])


def get(node: Node, path: str, headers: dict[str, str], source: str = "127.0.0.1") -> HTTPResponse:
    connection = HTTPConnection(node.http, timeout=60, source_address=(source, 0))
    connection.request("GET", path, headers=headers)
    return connection.getresponse()


def announce(node: Node, path: str, length: int) -> socket.socket:
    """Begins a post, and holds its body back."""
    connection = HTTPConnection(node.http, timeout=60)
    connection.request("POST", path, headers={"Content-Length": str(length), "Expect": "100-continue"})
    return connection.sock


def test_only_listed_pages_may_use_the_port(small: Cluster, name: str) -> None:
    url, page = f"{small.url}/v1/topics/{small.create_topic(name)}/records", {"Origin": "https://shop.example"}
    assert web.post(url, headers=page).status_code == 403
    for never_sent in ("shop.example", "https://shop.example/", "https://shop.example:443", "https://*.example", "null"):
        refused = small.run("cluster", "config", "set", f"purlin.http.allowed.origins={never_sent}", status=None)
        assert "as a browser sends it" in refused.stderr
    small.run("cluster", "config", "set", "purlin.http.allowed.origins=http://[::1]:3000, https://Shop.example")
    foreign = [{"Origin": it} for it in ("null", "", "http://shop.example", "https://shop.example.org")]
    for headers in [*foreign, {"Host": "rebound.example"}, {"Sec-Fetch-Site": "cross-site"}]:
        for method in ("POST", "GET", "OPTIONS"):
            refused = web.request(method, url, headers=headers)
            assert (refused.status_code, refused.json()["error"]["code"]) == (403, "cross_site")
            assert "Access-Control-Allow-Origin" not in refused.headers
    assert small.consume(name) == []

    asked = web.options(url, headers=page | {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "idempotency-key"})
    assert asked.headers["Access-Control-Allow-Headers"] == "idempotency-key"
    for response, status in ((asked, 204), (web.post(url, headers=page), 200), (web.post(f"{url}?kye=1", headers=page), 400)):
        assert (response.status_code, response.headers["Access-Control-Allow-Origin"]) == (status, page["Origin"])
    for headers in ({"Host": "localhost:1"}, {"Host": "shop.example"}, {"Sec-Fetch-Site": "none"}):
        assert web.get(url, headers=headers).status_code == 200


def test_a_body_has_at_most_8_mib_however_it_is_sent(small: Cluster, name: str) -> None:
    node, path = small.node(1), f"/v1/topics/{small.create_topic(name, configs={'max.message.bytes': 9 * MIB})}/records"
    url, zipped = node.url + path, {"Content-Encoding": "gzip"}
    for body, status in ((bytes(8 * MIB), 200), (bytes(8 * MIB + 1), 413)):
        for content, headers in ((body, {}), (iter([body]), {}), (gzip.compress(body), zipped)):
            response = web.post(url, content=content, headers=headers)
            assert response.status_code == status, response.text
    assert announce(node, path, 8 * MIB + 1).recv(12) == b"HTTP/1.1 413"
    assert web.post(url, content=gzip.compress(b"tea")[:-1], headers=zipped).status_code == 400
    assert web.post(url, content="tea", headers={"Content-Encoding": "br"}).status_code == 415
    with announce(node, path, MIB) as abandoned:
        abandoned.sendall(bytes(MIB - 1))
        eventually(lambda: metric(node, 'purlin_memory_held_bytes{pool="http_bodies"}') >= MIB)
    eventually(lambda: metric(node, 'purlin_memory_held_bytes{pool="http_bodies"}') == 0)
    assert web.post(url, content="tea").json()["offsets"][0]["offset"] == 3


def test_compressed_uploads_of_modest_size_do_not_displace_each_other(small: Cluster, name: str) -> None:
    node, path = small.node(1), f"/v1/topics/{small.create_topic(name)}/records"
    def held():
        return metric(node, 'purlin_memory_held_bytes{pool="http_bodies"}')
    body, zipped, slow = gzip.compress(bytes(50_000)), {"Content-Encoding": "gzip"}, HTTPConnection(node.http, timeout=60)
    slow.request("POST", path, body[:-1], zipped | {"Content-Length": str(len(body))})
    eventually(lambda: held() >= 50_000)
    assert web.post(node.url + path, content=body, headers=zipped).status_code == 200
    slow.send(body[-1:])
    assert slow.getresponse().status == 200
    slow.close()
    eventually(lambda: held() == 0)


def test_unknown_routes_are_explained_and_share_one_label(small: Cluster) -> None:
    assert web.get(f"{small.url}/v1/no-such-route").json()["error"]["code"] == "not_found"
    assert web.get(f"{small.url}/v3/no-such-route").json()["error_code"] == 404
    wrong = web.put(f"{small.url}/v1/topics/t/records")
    assert (wrong.status_code, wrong.headers["Allow"]) == (405, "POST, GET, HEAD")
    assert web.get(f"{small.url}/v1/topics/%ff/records").status_code == 400
    assert web.get(f"{small.url}/v1/openapi.json", headers={"Long": "x" * 60_000}).status_code == 431
    assert metric(small.node(1), 'purlin_http_requests_total{route="other",status="404"}') == 2


@pytest.mark.full
def test_more_addresses_than_sessions_are_all_served(small: Cluster) -> None:
    for number in range(600):
        with get(small.node(1), "/brokers", {}, f"127.1.{number // 200}.{number % 200 + 1}") as response:
            assert json.load(response) == {"brokers": [1]}
    assert 400 < metric(small.node(1), "purlin_http_sessions") <= 512


def test_a_full_port_keeps_its_streams_and_says_so(small: Cluster, name: str) -> None:
    node, path = small.node(1), f"/v1/topics/{small.create_topic(name)}/records"
    def health():
        return small.run("cluster", "health", "-o", "json", status=None).stdout
    small.run("cluster", "config", "set", "purlin.http.max.connections=3")
    streams = [get(node, path, EVENTS) for _ in range(2)]
    idle = HTTPConnection(node.http, timeout=60)
    idle.connect()
    streams.append(get(node, path, EVENTS))
    assert idle.sock.recv(1) == b"" and "http_refusing" not in health()

    refused = web.post(node.url + path)
    assert (refused.status_code, refused.headers["Retry-After"]) == (429, "1")
    later = web.get(node.url + path, headers=EVENTS)
    assert later.status_code == 200 and later.text.startswith(":"), "EventSource would not come back after an error"
    eventually(lambda: "http_refusing" in health())

    small.run("cluster", "config", "set", "purlin.http.max.connections=100")
    assert web.post(node.url + path, content="for all").status_code == 200
    for stream in streams:
        with stream:
            assert any(b"for all" in line for line in stream)


def test_a_stop_ends_streams_and_finishes_requests(small: Cluster, name: str) -> None:
    node, path = small.node(1), f"/v1/topics/{small.create_topic(name)}/records"
    stream, post = get(node, path, EVENTS), announce(node, path, 4)
    assert post.recv(100).startswith(b"HTTP/1.1 100")
    node.process.send_signal(signal.SIGTERM)
    assert b"position" in stream.read()
    post.sendall(b"last")
    assert post.recv(12) == b"HTTP/1.1 200"
    assert node.process.wait(90) == 0
    node.start()
    assert [it["value"] for it in small.consume(name)] == ["last"]


def test_dev_tells_its_command_the_url(small: Cluster) -> None:
    done = small.run("dev", "-n", 1, "--topic", "t:1", "--", "sh", "-c", 'curl -sS "$PURLIN_HTTP_URL/v1/topics/t/records" -d tea')
    assert json.loads(done.stdout) == {"offsets": [{"partition": 0, "offset": 0}]}
