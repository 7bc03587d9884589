"""The manual's recipes, each against a stand-in with its catalog's published habits, and catalogs that refuse a commit."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import pytest
from lakes import Lake, places
from marks import soak
from pages import section
from purlin_cluster import eventually
from servers import Proxy, Request, Response
from test_logins import refusal

pytestmark = places("seaweed")
AGE, DELEGATION = "history.expire.max-snapshot-age-ms", "x-iceberg-access-delegation"
SECRETS = {"CATALOG_TOKEN": "a-token", "CATALOG_CREDENTIAL": "me:secret"}
Habit = Callable[[Request], Response | None]


def creates_table(request: Request) -> bool:
    return request.method == "POST" and request.path.endswith("/tables")


def with_table(response: Response, change: Callable[[dict[str, Any]], Any]) -> Response:
    if response.status != 200 or "metadata" not in (table := json.loads(response.body or "{}")):
        return response
    change(table)
    return Response.of(200, table)


def bearer(request: Request, token: str = "a-token") -> Response | None:
    return None if request.headers.get("authorization") == f"Bearer {token}" else refusal(401, "who are you?")


def signed(request: Request, service: str) -> Response | None:
    return None if f"/us-east-1/{service}/aws4_request" in request.headers["authorization"] else refusal(403, "a wrong scope")


def forward(request: Request) -> Response:
    request.headers.pop("authorization", None)
    return request.forward()


def vend(lake: Lake, request: Request) -> Response:
    return with_table(forward(request), lambda it: it.update(config=lake.store.properties if DELEGATION in request.headers else {}))


@contextmanager
def recipe(lake: Lake, name: str, root: str, warehouse: str | None, prefix: str, habit: Habit) -> Iterator[None]:
    """Writes the pipeline from the manual. The stand-in serves below `root`, and passes on what `habit` does not answer."""

    def serve(request: Request) -> Response:
        if not request.path.startswith(f"{root}/v1/"):
            return refusal(404, "no such path")
        path, _, query = request.path.removeprefix(root).partition("?")
        request.path = path.replace(f"/v1/{prefix}/", "/v1/lake/")
        response = habit(request) or forward(request)
        if path != "/v1/config" or response.status != 200:
            return response
        if dict(parse_qsl(query)).get("warehouse") != warehouse:
            return refusal(404, "no such warehouse")
        return Response.of(200, {"defaults": {}, "overrides": {"prefix": prefix} if warehouse else {}})

    settings = re.search(r"```toml\n(.*?)```", section(f"docs/reference/CATALOGS.md#{name}"), re.DOTALL)[1]
    with Proxy(lake.catalog.uri, serve) as proxy:
        settings = re.sub(r"https://[^/]+", proxy.url, settings).replace("orders", lake.sink.name)
        lake.sink.file.write_text(f'{lake.sink.file.read_text().partition("[sink]")[0]}{settings}columns = {{ id = "long" }}\n')
        lake.environment |= SECRETS
        yield


def edit(lake: Lake, pattern: str, text: str) -> None:
    lake.sink.file.write_text(re.sub(pattern, text, lake.sink.file.read_text()))


def check(lake: Lake, status: int = 0) -> str:
    return lake.sink.cluster.run("connect", "check", lake.sink.file, env=lake.environment, status=status).stdout


def assert_works(lake: Lake) -> None:
    check(lake)
    for _ in range(2):
        lake.send()
        assert "WARN" not in (said := lake.run()), said
    lake.assert_exact()


@pytest.mark.parametrize("place", ["setting", "database"])
def test_glue(lake: Lake, place: str) -> None:
    database, locations = {}, []

    def glue(request: Request) -> Response | None:
        if creates_table(request):
            locations.append(json.loads(request.body).get("location"))
            if not locations[-1]:
                return refusal(400, "Location information cannot be null while creating an iceberg table")
        if request.path.endswith("/namespaces/shop") and database:
            return Response.of(200, {"namespace": ["shop"], "properties": database})
        return signed(request, "glue")

    with recipe(lake, "glue", "/iceberg", "123456789012", "catalogs/123456789012", glue):
        if place == "database":
            edit(lake, "location = .*", "")
            assert "set `location`" in lake.run(status=1)
            database["location"] = "s3://lake/shop/"
        assert_works(lake)
        assert locations[-1] == f"s3://lake/shop/{lake.sink.name}"
        edit(lake, "(location = .*\n)?sigv4", 'location = "s3://lake/elsewhere"\nsigv4')
        assert "`location` applies only to a new table" in check(lake)


@pytest.mark.parametrize("creator", ["this", "0.1.3"])
def test_s3_tables(lake: Lake, creator: str) -> None:
    if creator == "0.1.3":
        lake.run()
        assert AGE in lake.table().properties
    arn = "arn:aws:s3tables:us-east-1:123456789012:bucket/lake"
    with recipe(lake, "s3-tables", "/iceberg", arn, "arn%3Aaws%3As3tables", lambda it: signed(it, "s3tables")):
        if creator == "0.1.3":
            assert "which a run removes" in check(lake) and "removed the property" in lake.run()
        assert_works(lake)
        assert not [it for it in lake.table().properties if it.startswith("history.")]
        lake.table().transaction().set_properties({AGE: "1000"}).commit_transaction()
        assert "S3 Tables expires no snapshots" in lake.run() and AGE in lake.table().properties


@pytest.mark.parametrize("sts", ["present", "absent", soak("absent and known")])
def test_polaris(lake: Lake, sts: str) -> None:
    def polaris(request: Request) -> Response | None:
        if request.headers.get("polaris-realm") != "POLARIS":
            return refusal(404, "Missing or invalid realm")
        if request.path == "/v1/oauth/tokens":
            is_right = dict(parse_qsl(request.body.decode()))["scope"] == "PRINCIPAL_ROLE:ALL"
            return Response.of(200, {"access_token": "a-token"}) if is_right else refusal(400, "invalid_scope")
        response = bearer(request) or vend(lake, request)
        if sts != "present" and DELEGATION in request.headers and response.status == 200:
            return refusal(400, "Credential vending was requested, but no credentials are available")
        return response

    with recipe(lake, "polaris", "/api/catalog", "lake", "lake", polaris):
        if sts == "present":
            lake.environment["AWS_SECRET_ACCESS_KEY"] = "wrong"
        elif sts == "absent":
            lake.send()
            assert "set `vended_credentials = false`" in lake.run()
        if sts != "present":
            edit(lake, "scope", "vended_credentials = false\nscope")
        assert_works(lake)


def test_lakekeeper(lake: Lake, tmp_path: Path) -> None:
    file, token = tmp_path / "token", "first"
    file.write_text(token)
    with recipe(lake, "lakekeeper", "/catalog", "lake", "0197-a", lambda it: bearer(it, token) or vend(lake, it)):
        edit(lake, '/var/run/[^"]*', str(file))
        with lake.spawn(AWS_SECRET_ACCESS_KEY="wrong") as pipeline:
            lake.deliver(pipeline)
            file.write_text("")
            lake.deliver(pipeline)
            assert "WARN" not in pipeline.output
            file.write_text("second\n")
            token = "second"
            lake.deliver(pipeline)
            assert pipeline.end() == 0
    assert lake.ids() == [0, 1, 2]


def test_nessie(lake: Lake) -> None:
    def show_one(table: dict[str, Any]) -> None:
        metadata = table["metadata"]
        metadata["properties"]["gc.enabled"] = "false"
        current = [it for it in metadata.get("snapshots") or [] if it["snapshot-id"] == metadata["current-snapshot-id"]]
        metadata["snapshots"] = [{key: value for key, value in it.items() if key != "parent-snapshot-id"} for it in current]
        table["config"] = {"s3.remote-signing-enabled": "true", "s3.access-key-id": "not", "s3.secret-access-key": "these"}

    with recipe(lake, "nessie", "/iceberg", None, "main", lambda it: bearer(it) or with_table(forward(it), show_one)):
        assert_works(lake)


def test_unity(lake: Lake) -> None:
    def unity(request: Request) -> Response | None:
        if creates_table(request) and b"write.parquet." in request.body:
            return refusal(400, "Table properties contain prohibited keys")
        return bearer(request) or vend(lake, request)

    lake.environment["AWS_SECRET_ACCESS_KEY"] = "wrong"
    with recipe(lake, "unity", "/api/2.1/unity-catalog/iceberg-rest", "lake", "catalogs/lake", unity):
        assert_works(lake)
    assert AGE not in lake.table().properties


def test_r2(lake: Lake) -> None:
    lake.environment = dict.fromkeys(lake.environment, "")
    with recipe(lake, "r2", "/ACCOUNT/lake", "ACCOUNT_lake", "0197-b", lambda it: bearer(it) or vend(lake, it)):
        assert_works(lake)


def test_headers_reach_no_other_server_and_no_message(lake: Lake) -> None:
    def login(request: Request) -> Response:
        return Response.of(200, {"access_token": "a-token"}) if "x-key" not in request.headers else refusal(400, "a leak")

    with Proxy("", login) as issuer, Proxy("", lambda it: refusal(403, f"{it.headers['x-key']} is barred")) as catalog:
        lake.configure(f'credential = "a:b"\ntoken_url = "{issuer.url}"\nheaders = {{ X-Key = "hunter2-key" }}', catalog.url)
        assert "[redacted] is barred" in check(lake, status=1)


@pytest.mark.parametrize("refused", ["claim", soak("rows"), "upserts"])
def test_a_refused_commit_stops_the_run_and_leaves_no_files(lake: Lake, refused: str) -> None:
    def refuse(request: Request) -> Response:
        is_refused = (b"add-snapshot" if refused == "claim" else b"added-records") in request.body
        return refusal(400, "no such commits") if is_refused else request.forward()

    settings = 'mode = "upsert"\nkey = ["id"]' if refused == "upserts" else ""
    lake.configure(settings)
    lake.send(5)
    lake.run()
    lake.sink.send_ids([0 if settings else 5])
    with Proxy(lake.catalog.uri, refuse) as proxy:
        lake.configure(settings, proxy.url)
        with lake.spawn() as pipeline:
            assert pipeline.wait(20) == 1 and "no such commits; its files were deleted" in pipeline.output
    assert not lake.audit()
    lake.configure(settings)
    lake.run()
    assert lake.ids() == list(range(5 if settings else 6))


@pytest.mark.parametrize("status", [403, soak(429)])
def test_a_denied_commit_is_retried_and_leaves_no_files(lake: Lake, status: int) -> None:
    is_denied = True

    def deny(request: Request) -> Response:
        return refusal(status, "not now") if is_denied and b"added-records" in request.body else request.forward()

    lake.send()
    with Proxy(lake.catalog.uri, deny) as proxy:
        # Upkeep would delete them too, once commits work again.
        lake.configure("maintain = false", proxy.url)
        with lake.spawn() as pipeline:
            eventually(lambda: pipeline.output.count("retrying") >= 2)
            is_denied = False
            eventually(lambda: lake.offset() == 1 and not lake.audit())
    assert lake.ids() == [0]


@pytest.mark.parametrize("status", [409, soak(429), soak(504), "late"])
def test_a_commit_keeps_only_the_files_of_the_attempt_that_won(lake: Lake, status: int | str) -> None:
    commits = []

    def fail_once(request: Request) -> Response:
        if b"added-records" not in request.body:
            return request.forward()
        commits.append(request)
        if len(commits) == 1:
            return refusal(504 if status == "late" else status, "not now")
        if status == "late":
            assert commits[0].forward().status == 200
        return request.forward()

    lake.send()
    with Proxy(lake.catalog.uri, fail_once) as proxy:
        lake.configure("maintain = false", proxy.url)
        lake.run()
    assert len(commits) == 2
    lake.assert_exact()


@pytest.mark.parametrize("case", [soak("once"), "throttled", soak("denied"), "committed", "late"])
def test_a_refusal_that_proves_nothing_deletes_nothing(lake: Lake, case: str) -> None:
    commits = []

    def refuse(request: Request) -> Response:
        if b"added-records" not in request.body:
            return request.forward()
        commits.append(request)
        if case == "late":
            return Response(504) if len(commits) == 1 else refusal(400, "busy")
        if case == "throttled":
            return refusal(400, "Rate exceeded") if len(commits) < 5 else request.forward()
        if case == "denied":
            return refusal(403 if len(commits) == 1 else 400, "not now") if len(commits) < 4 else request.forward()
        if case == "once":
            return refusal(400, "busy") if len(commits) == 1 else request.forward()
        if len(commits) == 3:
            request.forward()
        return refusal(400, "the snapshot exists")

    lake.send()
    with Proxy(lake.catalog.uri, refuse) as proxy:
        lake.configure(catalog_url=proxy.url)
        said = lake.run(status=int(case == "late"))
    if case == "late":
        assert "in doubt" in said and commits[0].forward().status == 200
    assert lake.ids() == [0]
    lake.configure()
    lake.run()
    lake.assert_exact()
