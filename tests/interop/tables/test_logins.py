"""The logins of a REST catalog. A proxy plays the parts that the real catalogs here lack."""

import hashlib
import hmac
import json
import random
import re
import ssl
import subprocess
import time
from pathlib import Path
from urllib.parse import parse_qsl, quote

import pytest
from lakes import Lake, places
from marks import full
from purlin_cluster import eventually
from servers import Proxy, Request, Response


def refusal(status: int, message: str) -> Response:
    return Response.of(status, {"error": {"message": message, "type": "Refused", "code": status}})


@places("seaweed")
@pytest.mark.parametrize("outage_seconds", [0, full(3600)])
def test_expired_tokens_refusals_and_outages(lake: Lake, outage_seconds: int) -> None:
    tokens, fault = [], None

    def guard(request: Request) -> Response:
        if request.path == "/login":
            form = {"grant_type": "client_credentials", "client_id": "me", "client_secret": "a:b&c", "scope": "all"}
            assert dict(parse_qsl(request.body.decode())) == form
            tokens.append(f"hunter{len(tokens)}")
            return Response.of(200, {"access_token": tokens[-1], "expires_in": 3600})
        if (login := request.headers.pop("authorization")) != f"Bearer {tokens[-1]}":
            return refusal(401, "expired")
        return refusal(403, f"{login} may not write") if fault == 403 else Response(fault) if fault else request.forward()

    dead = lake.sink.cluster.create_topic(f"{lake.sink.name}-dead")
    with Proxy(lake.catalog.uri, guard) as proxy:
        login = f'credential = "me:a:b&c"\ntoken_url = "{proxy.url}/login"\nscope = "all"\n'
        lake.configure(f'{login}[dead_letter]\ntopic = "{dead}"', proxy.url)
        with lake.spawn() as pipeline:
            lake.deliver(pipeline)
            tokens.append("revokes the others")
            lake.deliver(pipeline)
            assert "HTTP 401" not in pipeline.output
            # A gateway's 404 is no dropped table.
            for status, cause in [(404, "HTTP 404"), (403, "may not write"), (503, "HTTP 503")]:
                fault = status
                lake.send()
                eventually(lambda it=cause: it in lake.sink.cluster.run("connect", "describe", lake.sink.name).stdout)
            time.sleep(outage_seconds)
            fault = None
            lake.deliver(pipeline)
            assert "hunter" not in pipeline.output
    assert lake.ids() == list(range(lake.sent))
    assert lake.sink.cluster.consume(dead) == []


@places("seaweed", full("reference"))
def test_a_token_a_private_ca_and_the_prefix_of_a_warehouse(lake: Lake, tmp_path: Path) -> None:
    def guard(request: Request) -> Response:
        if request.headers.pop("authorization", None) != "Bearer hunter2":
            return refusal(401, "who are you?")
        if request.path == "/api/v1/config?warehouse=a%20b":
            request.path = "/v1/config"
            # They include the separator of namespaces, which the reference catalog needs.
            overrides = json.loads(request.forward().body)["overrides"] | {"prefix": "x/y%3Az"}
            return Response.of(200, {"defaults": {"prefix": "default"}, "overrides": overrides})
        request.path = request.path.replace("/api/v1/x/y%3Az/", "/v1/lake/" if lake.store else "/v1/")
        return request.forward()

    def check(status: int) -> str:
        return lake.sink.cluster.run("connect", "check", lake.sink.file, status=status, env=lake.environment).stdout

    certificate, key = tmp_path / "ca.pem", tmp_path / "key.pem"
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=catalog -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*command.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    lake.name = f"new.{lake.sink.name if lake.store else lake.name}"
    settings = 'warehouse = "a b"\n'
    with Proxy(lake.catalog.uri, guard, tls) as proxy:
        for advice, line in [("certificate", f'ca_file = "{certificate}"\n'), ("check `token`", 'token = "hunter2"')]:
            lake.configure(settings, f"{proxy.url}/api/")
            assert advice in check(status=1)
            settings += line
        lake.configure(settings, f"{proxy.url}/api/")
        assert "hunter2" not in check(status=0)
        assert not lake.catalog.namespace_exists("new")
        lake.send()
        lake.run()
    lake.assert_exact()


@places("seaweed", full("reference"))
def test_sigv4(lake: Lake) -> None:
    def verify(request: Request) -> Response:
        pattern = r"AWS4-HMAC-SHA256 Credential=test/(\d+/us-east-1/glue/aws4_request), SignedHeaders=(\S+), Signature=(\w+)"
        scope, names, signature = re.fullmatch(pattern, request.headers.pop("authorization")).groups()
        path, _, query = request.path.partition("?")
        headers = "".join(f"{name}:{request.headers[name]}\n" for name in names.split(";"))
        canonical = "\n".join([request.method, quote(path), query, headers, names, hashlib.sha256(request.body).hexdigest()])
        text = f"AWS4-HMAC-SHA256\n{request.headers['x-amz-date']}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        digest = b"AWS4test-secret"
        for part in [*scope.split("/"), text]:
            digest = hmac.digest(digest, part.encode(), "sha256")
        return request.forward() if digest.hex() == signature else refusal(403, "a wrong signature")

    lake.name = f"signed.{lake.sink.name if lake.store else lake.name}"
    with Proxy(lake.catalog.uri, verify) as proxy:
        lake.configure('sigv4 = "glue"\nwarehouse = "s3://lake"', proxy.url)
        with lake.spawn(AWS_SESSION_TOKEN="" if lake.store else "a-session") as pipeline:
            lake.deliver(pipeline)
    assert lake.ids() == [0]


@places("seaweed")
def test_vended_credentials_are_renewed_during_an_upload(lake: Lake) -> None:
    """Each grant has its own region, which shows in the signatures, and which SeaweedFS ignores."""
    grants, used_for_parts = [], []

    def vend(request: Request) -> Response:
        response = request.forward()
        if request.method != "GET" or "/tables/" not in request.path or response.status != 200:
            return response
        assert request.headers["x-iceberg-access-delegation"] == "vended-credentials"
        grants.append(f"grant-{len(grants)}")
        config = lake.store.properties | {
            "s3.endpoint": store.url, "s3.region": grants[-1],
            "s3.session-token-expires-at-ms": str(int(time.time() * 1000) + 1000),
        }
        vended = {"storage-credentials": [{"prefix": "s3://lake/", "config": config}]}
        return Response.of(200, json.loads(response.body) | vended)

    def outlast(request: Request) -> Response:
        if "partNumber" in request.path:
            used_for_parts.append(request.headers["authorization"].split("/")[2])
            time.sleep(0.6)
        return request.forward()

    values = [{"id": it, "noise": random.Random(it).randbytes(400_000).hex()} for it in range(15)]
    lake.sink.send(values)
    with Proxy(lake.catalog.uri, vend) as catalog, Proxy(lake.store.url, outlast) as store:
        lake.configure(catalog_url=catalog.url, interval="1h")
        # The operator's endpoint wins, and the catalog's keys do.
        lake.run(AWS_ENDPOINT_URL=store.url, AWS_SECRET_ACCESS_KEY="wrong", AWS_SESSION_TOKEN="wrong")
    assert len(set(used_for_parts)) == 2
    rows = lake.table().scan().to_arrow().to_pylist()
    assert [{"id": row["id"]} | json.loads(row["_rest"]) for row in rows] == values
