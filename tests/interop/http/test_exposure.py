"""Every port without a login refuses foreign host names, and no port takes encoded bytes for a body."""

import gzip
import json
import socket
from collections.abc import Iterator

import httpx
import pytest
from purlin_cluster import Cluster, eventually

web = httpx.Client(timeout=60, trust_env=False)
POD = "purlin-0.purlin-nodes.shop.svc.k8s.example"


@pytest.fixture(scope="module")
def exposed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Its HTTP port is on all interfaces, and its other ports are on loopback."""
    settings = {"purlin.console.actions.enable": "true", "purlin.schema.registry.advertised.url": "https://schemas.example/api"}
    cluster = Cluster(tmp_path_factory.mktemp("exposed"), settings=settings)
    node = cluster.node(1)
    node.flags[node.flags.index(node.http)] = node.http.replace("127.0.0.1", "0.0.0.0")
    with cluster:
        yield cluster


def test_a_port_without_a_login_serves_only_known_host_names(exposed: Cluster, name: str) -> None:
    node = exposed.node(1)
    exposed.produce(exposed.create_topic(name), [{"value": "confidential"}])
    urls = [f"{node.url}/v1/topics/{name}/records?offset=earliest", f"{node.url}/topics", f"{node.registry_url}/subjects"]
    urls += [f"{node.admin_url}/", f"{node.admin_url}/api/v1/topics"]

    def statuses(host: str) -> set[int]:
        return {web.get(url, headers={"Host": host}).status_code for url in urls}

    eventually(lambda: statuses("localhost") == {200})
    for url in urls:
        refused = web.get(url, headers={"Host": "rebound.example:8082"})
        assert refused.status_code == 403 and "rebound.example" in refused.text and "purlin.http.allowed.hosts" in refused.text, url
    for host in ("10.1.2.3:80", "[::1]:80", "node1:8082", "a.localhost", "mac.local", "host.docker.internal", "purlin.shop.svc", "schemas.example"):
        assert statuses(host) == {200}, host
    for path in ("livez", "readyz", "healthz", "metrics"):
        assert web.get(f"{node.admin_url}/{path}", headers={"Host": "rebound.example"}).status_code != 403, path

    refused = exposed.run("cluster", "config", "set", "purlin.http.allowed.hosts=http://rebound.example:80", status=None)
    assert "without a scheme or a port" in refused.stderr
    exposed.run("cluster", "config", "set", "purlin.http.allowed.hosts=rebound.example,*.shop.example")
    assert [statuses(host) for host in ("Rebound.example:8082", "api.shop.example", "myshop.example")] == [{200}, {200}, {403}]


def test_the_services_of_a_pod_are_known_host_names(tmp_path) -> None:
    cluster = Cluster(tmp_path)
    node = cluster.node(1)
    node.flags += ["--advertise", f"{POD}:9092"]
    with cluster:
        for url in (f"{node.url}/v1/openapi.json", f"{node.admin_url}/api/v1/info"):
            for host in (POD, "purlin.shop", "purlin-nodes.shop:8082", "purlin.shop.svc.k8s.example", "other.shop"):
                assert web.get(url, headers={"Host": host}).status_code == (403 if host == "other.shop" else 200), host


def post(address: str, path: str, headers: str, body: bytes) -> bytes:
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), timeout=60) as link:
        head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nConnection: close\r\n{headers}\r\n\r\n"
        link.sendall(head.encode() + b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body))
        return link.makefile("rb").read()


def test_a_transfer_coding_other_than_chunks_is_refused(exposed: Cluster, name: str) -> None:
    node, records = exposed.node(1), f"/v1/topics/{exposed.create_topic(name)}/records"
    for address, path, document in (
        (node.http, records, "plain"),
        (node.registry, f"/subjects/{name}/versions", {"schema": '"string"'}),
        (node.admin, "/api/v1/actions/create-topic", {"topic": f"{name}-2"}),
    ):
        body = json.dumps(document).encode()
        for codings in ("gzip, chunked", "GZIP,chunked", "deflate, chunked", "chunked, chunked", "gzip\r\nTransfer-Encoding: chunked"):
            refused = post(address, path, f"Transfer-Encoding: {codings}", gzip.compress(body))
            assert refused.startswith(b"HTTP/1.1 400") and b"Transfer-Encoding is chunked" in refused, refused
        assert post(address, path, "Transfer-Encoding: Chunked", body).startswith(b"HTTP/1.1 200")
    advised = post(node.http, records, "Transfer-Encoding: chunked\r\nContent-Encoding: gzip", gzip.compress(b"zipped"))
    assert advised.startswith(b"HTTP/1.1 200")
    assert [record["value"] for record in exposed.consume(name)] == ['"plain"', "zipped"]
