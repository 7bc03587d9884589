"""Logins, ACLs, quotas and the audit log apply on the HTTP port as on the Kafka port."""

import base64
import json
import re
import socket
import ssl
import struct
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import httpx
import pytest
from purlin_cluster import ADMIN_PASSWORD, Cluster, Node, eventually, free_port

EVENTS = {"Accept": "text/event-stream"}
PASSWORD = "the-password-of-a-user"
HOME, AWAY = "127.0.0.21", "127.0.0.22"


def client(node: Node, user: str | None = None, address: str = HOME, certificate: Path | None = None) -> httpx.Client:
    tls = ssl.create_default_context(cafile=node.cluster.ca_file)
    if certificate:
        tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return httpx.Client(
        base_url=f"https://{node.http}", transport=httpx.HTTPTransport(verify=tls, local_address=address), timeout=60,
        auth=(user, ADMIN_PASSWORD if user == "admin" else PASSWORD) if user else None,
    )


def tenant(cluster: Cluster, name: str) -> tuple[Node, Node, str]:
    """A user who may use its topic from HOME. Returns the topic's leader, the other node, and the path."""
    cluster.run("user", "create", name, "--password-file", "-", input=PASSWORD)
    cluster.run("acl", "add", "--user", name, "--host", HOME, "--operation", "read,write", "--topic", name)
    leader, path = cluster.leader(cluster.create_topic(name, replicas=1)), f"/v1/topics/{name}/records"
    for node in cluster.nodes:
        eventually(lambda node=node: client(node, name).get(path).is_success)
    return leader, cluster.node(3 - leader.id), path


def audited(node: Node, *words: str) -> None:
    def lines():
        return node.process.output.splitlines()
    eventually(lambda: any(all(word in line for word in words) for line in lines()), f"an audit line with {words}")


def test_a_password_and_a_host_acl_apply_at_every_node(secure: Cluster, name: str) -> None:
    leader, other, path = tenant(secure, name)
    for node in (leader, other):
        assert client(node, name).post(path, content="allowed").status_code == 200
        claims = {"X-Forwarded-For": HOME, "Forwarded": f"for={HOME}", "X-Forwarded-User": "admin"}
        assert client(node, name, AWAY).post(path, content="denied", headers=claims).status_code == 403
        assert client(node, name, AWAY).get(path, headers=EVENTS).status_code == 403
        audited(node, "access denied", f"User:{name}", AWAY, '"http"')
    assert [it["value"] for it in secure.consume(name)] == ["allowed"] * 2

    anonymous = client(other).post(path)
    assert (anonymous.status_code, anonymous.json()["error"]["code"]) == (401, "unauthenticated")
    assert anonymous.headers["WWW-Authenticate"].startswith("Basic")
    assert client(other).get("/topics", auth=(name, "wrong")).json()["error_code"] == 40101
    audited(other, "login failed", name, HOME, '"http"')
    assert "requires TLS" in httpx.post(f"http://{other.http}{path}").json()["error"]["message"]

    # The ACL does not allow the node's own address, so the console too must pass on the browser's.
    shown = client(other, name).get(f"{other.admin_url}/api/v1/topics/{name}/records")
    assert shown.status_code == 200 and "allowed" in shown.text, shown.text


def test_an_outdated_password_does_not_throttle_the_current_one_but_guesses_do(secure: Cluster, name: str) -> None:
    path = f"/v1/topics/{secure.create_topic(name)}/records"
    with client(secure.node(1), "admin", "127.0.0.23") as shared:
        assert {shared.get(path, auth=("admin", "outdated")).status_code for _ in range(60)} == {401}
        assert shared.get(path).status_code == 200
        assert any(shared.get(path, auth=("admin", f"guess {number}")).status_code == 429 for number in range(1000))


def test_a_stream_ends_with_its_rights_or_its_user(secure: Cluster, name: str) -> None:
    _, other, path = tenant(secure, name)
    deny = ["--user", name, "--deny", "--operation", "read", "--topic", name]
    for revoke, status in ((["acl", "add", *deny], 403), (["user", "delete", name], 401)):
        eventually(lambda: client(other, name).get(path).is_success)
        with client(other, name).stream("GET", path, headers=EVENTS) as stream:
            lines = stream.iter_lines()
            next(lines)
            secure.run("user", "create", f"{name}-{status}")
            secure.run("user", "set-password", name, "--password-file", "-", input=PASSWORD)
            client(other, name).post(path, content="still here").raise_for_status()
            assert any("still here" in line for line in lines)
            secure.run(*revoke)
            assert all(count < 12 for count, _ in enumerate(lines)), "the stream goes on"
        eventually(lambda status=status: client(other, name).get(path, headers=EVENTS).status_code == status)
        secure.run("acl", "remove", *deny, status=None)


def test_a_deleted_user_gets_no_newer_record_by_any_route_or_node(secure: Cluster, name: str) -> None:
    _, other, path = tenant(secure, name)
    secure.run("acl", "add", "--user", name, "--consumer", "--topic", name, "--group", name, "--prefix")
    secure.run("group", "alter", f"{name}-queue", "-c", "share.auto.offset.reset=earliest")
    secure.produce(name, [{"value": "allowed"}])
    requests = []
    # One node of each pair is not the group's coordinator, and forwards the request.
    for node in secure.nodes:
        own, instance = client(node, name), f"/consumers/{name}/instances/{node.id}"
        eventually(lambda own=own, node=node: own.post(f"/consumers/{name}", json={"name": str(node.id), "auto.offset.reset": "earliest"}).is_success)
        own.post(f"{instance}/assignments", json={"partitions": [{"topic": name, "partition": 0}]}).raise_for_status()
        eventually(lambda own=own, instance=instance: own.get(f"{instance}/records").json())
        receive = f"/v1/queues/{name}-queue/receive?topic={name}&consumer={node.id}"
        requests += [(node, "GET", f"{instance}/records?timeout=30000"), (node, "POST", f"{receive}&wait=30s"), (node, "GET", f"{path}?offset=1&wait=30s")]
    [job] = eventually(lambda: own.post(receive).json()["records"])
    own.post(f"/v1/queues/{name}-queue/ack", json={"accept": [job["receipt"]]}).raise_for_status()

    with ThreadPoolExecutor(len(requests)) as pool:
        waiting = [pool.submit(client(node, name).request, method, url) for node, method, url in requests]
        assert not wait(waiting, timeout=2).done
        secure.run("user", "delete", name)
        secure.run("user", "create", name)
        client(other, "admin").post(path, content="confidential").raise_for_status()
        assert [request.result().status_code for request in waiting] == [401] * len(requests)


def test_quotas_are_charged_to_the_caller(secure: Cluster, name: str) -> None:
    leader, other, path = tenant(secure, name)
    secure.run("quota", "set", "--user", name, "producer_byte_rate=50000")
    secure.run("quota", "set", "--ip", "127.0.0.23", "connection_creation_rate=1")

    def throttled(node: Node, quota: str) -> list[str]:
        return re.findall(rf'.*"{quota}".* (?!0$|0\.0$).+', client(node, "admin").get(f"{node.admin_url}/metrics").text, re.M)

    before = throttled(leader, "producer_byte_rate")
    client(other, "admin").post(path, content=bytes(900_000)).raise_for_status()
    assert throttled(leader, "producer_byte_rate") == before
    eventually(lambda: client(other, name).post(path, content=bytes(900_000)) and throttled(leader, "producer_byte_rate") != before)

    assert not throttled(other, "connection_creation_rate")
    for _ in range(30):
        connect(other.http, "127.0.0.23").close()
    eventually(lambda: throttled(other, "connection_creation_rate"))


def test_a_repeat_spends_no_quota_on_stored_batches(secure: Cluster, name: str) -> None:
    leader, _, path = tenant(secure, name)
    body = (json.dumps({"value": "x" * 900_000}) + "\n") * 3
    request = {"content": body, "params": {"input": "jsonl"}, "headers": {"Idempotency-Key": "once"}}
    first = client(leader, name).post(path, **request).raise_for_status().json()
    secure.run("quota", "set", "--user", name, "producer_byte_rate=10000")
    client(leader, name).post(path, content="within the quota").raise_for_status()
    assert client(leader, name).post(path, **request).json() == first


def test_a_repeat_under_other_limits_writes_just_the_missing_records(secure: Cluster, name: str) -> None:
    leader, _, path = tenant(secure, name)
    lines = [f"{number:090000}" for number in range(9)]
    request = {"content": "\n".join(lines), "params": {"input": "lines"}, "headers": {"Idempotency-Key": "once"}}
    secure.run("topic", "alter", name, "-c", "max.message.bytes=400000")
    secure.run("quota", "set", "--user", name, "producer_byte_rate=1000")
    eventually(lambda: client(leader, name).post(path, content=" " * 400_000).status_code == 413)
    partial = client(leader, name).post(path, **request)
    assert (partial.status_code, [it["offset"] for it in partial.json()["offsets"]]) == (429, [0, 1, 2, 3] + [None] * 5)
    secure.run("topic", "alter", name, "-c", "max.message.bytes=1000000")
    secure.run("quota", "set", "--user", name, "producer_byte_rate=100000000")
    whole = eventually(lambda: (it := client(secure.node(3 - leader.id), name).post(path, **request)).is_success and it)
    assert [it["offset"] for it in whole.json()["offsets"]] == list(range(9))
    assert [record["value"] for record in secure.consume(name)] == lines


def connect(address: str, source: str = HOME) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), 60, (source, 0))


def state_a_principal(connection: socket.socket, cluster: Cluster, node_id: int | None) -> bool:
    """Opens a tunnel as docs/contributing/FORMAT.md describes. Returns whether a request of `admin` got a response."""
    def text(value):
        return struct.pack("<Q", len(value)) + value
    def frame(kind, body):
        return struct.pack(">BQI", kind, 1, len(body)) + body
    cluster_id = base64.urlsafe_b64decode(cluster.node(1).process.ready["cluster"] + "==")
    node = b"\1" + struct.pack("<i", node_id) if node_id else b"\0"
    hello = b"\1\1" + cluster_id + node + bytes(16) + text(b"127.0.0.1:%d" % free_port()) + text(b"test") + b"\2\0\2\0\0"
    opening = b"\1\1" + text(b"admin") + bytes(4) + socket.inet_aton(HOME) + text(b"http")
    api_versions = struct.pack(">IHH4sh", 10, 18, 0, b"MARK", -1)
    received = b""
    with connection:
        try:
            connection.sendall(b"PRLN\1\4" + struct.pack(">H", len(hello)) + hello + frame(1, opening) + frame(2, api_versions))
            while b"MARK" not in received and (more := connection.recv(65536)):
                received += more
        except (ConnectionError, ssl.SSLError):
            pass
    return b"MARK" in received


def test_only_a_node_may_state_a_principal(single: Cluster, secure: Cluster) -> None:
    # An rpc port without security believes any node id, which shows that these bytes are right.
    assert state_a_principal(connect(single.node(1).rpc), single, 99)
    assert not state_a_principal(connect(single.node(1).rpc), single, None)
    assert not state_a_principal(connect(single.node(1).kafka), single, 99)
    node, tls = secure.node(1), ssl.create_default_context(cafile=secure.ca_file)
    tls.check_hostname = False
    assert not state_a_principal(connect(node.rpc), secure, 99)
    for address in (node.rpc, node.kafka, node.http):
        assert not state_a_principal(tls.wrap_socket(connect(address)), secure, 99)


def openssl(folder: Path, words: str, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *words.split()], cwd=folder, input=given, capture_output=True, check=True).stdout


def encoded(value: bytes) -> str:
    return base64.urlsafe_b64encode(value).decode().rstrip("=")


def bearer(folder: Path, user: str, seconds: int) -> dict[str, str]:
    parts = [{"alg": "RS256", "kid": "one"}, {"sub": user, "iss": "tests", "aud": "purlin", "exp": int(time.time()) + seconds}]
    signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
    return {"Authorization": f"Bearer {signed}.{encoded(openssl(folder, 'dgst -sha256 -sign tokens.key', signed.encode()))}"}


@pytest.fixture
def own_listeners(tmp_path: Path) -> Iterator[Cluster]:
    """Two nodes without --secure, whose listeners take certificates and tokens. Only the first has the port."""
    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={0} -keyout {0}.key -out {0}.pem"
    openssl(tmp_path, new.format("ca") + " -addext keyUsage=keyCertSign")
    for who in ("admin", "ann"):
        openssl(tmp_path, new.format(who) + " -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1")
    openssl(tmp_path, "genrsa -out tokens.key 2048")
    modulus = bytes.fromhex(openssl(tmp_path, "rsa -in tokens.key -noout -modulus").decode().split("=")[1])
    (tmp_path / "jwks").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "one", "n": encoded(modulus), "e": "AQAB"}]}))
    cluster = Cluster(tmp_path, nodes=2, http=False, settings={
        "ssl.keystore.location": tmp_path / "admin.pem", "ssl.key.location": tmp_path / "admin.key",
        "ssl.truststore.location": tmp_path / "ca.pem", "listener.name.ssl.ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": f"file://{tmp_path}/jwks",
        "sasl.oauthbearer.expected.issuer": "tests", "sasl.oauthbearer.expected.audience": "purlin",
        "sasl.oauthbearer.clock.skew.seconds": 0, "authorizer.class.name": "standard", "super.users": "User:CN=admin",
        "purlin.http.allowed.origins": "*",
    })
    for node in cluster.nodes:
        at = node.flags.index("--kafka")
        node.flags[at:at + 2] = ["--set", f"listeners=SSL://{node.kafka},SASL_SSL://127.0.0.1:{free_port()}"]
    cluster.node(1).flags += ["--http", cluster.node(1).http]
    cluster.ca_file, settings = tmp_path / "ca.pem", tmp_path / "client.properties"
    settings.write_text("security.protocol=SSL\nssl.ca.location=ca.pem\nssl.certificate.location=admin.pem\nssl.key.location=admin.key\n")
    cluster.environment["PURLIN_COMMAND_CONFIG"] = str(settings)
    with cluster:
        yield cluster


def test_certificates_and_tokens_reach_a_node_without_the_port(own_listeners: Cluster) -> None:
    cluster, node, folder, path = own_listeners, own_listeners.node(1), own_listeners.folder, "/v1/topics/t/records"
    cluster.run("acl", "add", "--user", "CN=ann", "--user", "bob", "--host", HOME, "--operation", "read,write", "--topic", "t")
    cluster.create_topic("t", partitions=2, replicas=1)
    assert cluster.leader("t", 0) is not cluster.leader("t", 1)
    ann, plain, bob = client(node, certificate=folder / "ann.pem"), client(node), bearer(folder, "bob", 600)
    for partition in (0, 1):
        assert ann.post(f"{path}?partition={partition}", content="ann").status_code == 200
        assert plain.post(f"{path}?partition={partition}", content="bob", headers=bob).status_code == 200
    assert client(node, address=AWAY, certificate=folder / "ann.pem").post(path).status_code == 403
    assert ann.post(path, headers=bearer(folder, "eve", 600)).status_code == 403
    assert [plain.post(path, headers=it).status_code for it in ({}, bearer(folder, "bob", -5))] == [401, 401]

    page = {"Origin": "https://any.example"}
    assert ann.post(path, headers=page).json()["error"]["code"] == "cross_site"
    granted = plain.get(path, headers=page | bob).raise_for_status().headers
    assert (granted["Access-Control-Allow-Origin"], granted.get("Access-Control-Allow-Credentials")) == ("*", None)
    assert sorted(it["value"] for it in cluster.consume("t")) == ["ann", "ann", "bob", "bob"]

    def expires_while_streaming() -> bool:
        with plain.stream("GET", path, headers=EVENTS | bearer(folder, "bob", 2)) as stream:
            return stream.is_success and all(count < 12 for count, _ in enumerate(stream.iter_lines()))

    eventually(expires_while_streaming)
    assert "needs a login" in httpx.get(f"{node.admin_url}/api/v1/topics").text
    assert "purlin_http" not in httpx.get(f"{cluster.node(2).admin_url}/metrics").text
