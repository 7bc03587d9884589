"""The idempotency keys, the webhook and the upsert table of a release go on. tests/system/upgrade/make-fixture.sh wrote them."""

import base64
import json
import re
import sys
import urllib.request
from pathlib import Path

import pytest
from purlin_cluster import ROOT, Cluster, Process, eventually, free_port
from readers import Readers

KEY_LIFETIME_MS = 100 * 365 * 86_400_000


def assert_retries_store_nothing(cluster: Cluster) -> None:
    for key in ("before-growth", "after-growth", "undelivered"):
        stored = cluster.folder / "expected" / key
        url = f"{cluster.url}/v1/topics/posts/records?input=jsonl"
        request = urllib.request.Request(url, stored.with_suffix(".request").read_bytes(), {"Idempotency-Key": key})
        with urllib.request.urlopen(request, timeout=60) as response:
            assert json.load(response) == json.loads(stored.with_suffix(".response").read_text()), key
    assert len(cluster.consume("posts")) == 36


def assert_webhook_resumes(cluster: Cluster) -> None:
    port, pipeline = free_port(), cluster.folder / "hook.toml"
    pipeline.write_text(re.sub(r":\d+", f":{port}", pipeline.read_text()))
    secret = {"HOOK_SECRET": f"whsec_{base64.b64encode(bytes(range(32))).decode()}"}
    with Process([sys.executable, ROOT / "tests/system/upgrade/receiver.py", port], cluster.folder / "received") as receiver:
        eventually(lambda: cluster.run("connect", "check", pipeline, env=secret))
        cluster.run("connect", "run", pipeline, "--exit-at-end", env=secret)
        delivered = (cluster.folder / "expected/delivered").read_text() + receiver.output
    assert sorted(int(number) for number in re.findall(r"post (\d+)", delivered)) == list(range(1, 37))


@pytest.mark.parametrize("release", ["c8bc0fc", "25835bc8"])
def test_what_a_release_stored_goes_on(release: str, tmp_path: Path, readers: Readers, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {"purlin.http.idempotency.ms": KEY_LIFETIME_MS, "log.retention.ms": -1, "offsets.retention.minutes": 2**31 - 1}
    cluster = Cluster.of_release(tmp_path, release, "node-9", "expected", "lake", "./hook.toml", "./prices.toml", settings=settings)
    # The table's files name their place relative to the working directory.
    monkeypatch.chdir(tmp_path)

    def prices() -> dict[int, int]:
        rows = readers.sql("select id, price from iceberg_scan('lake/prices')")
        assert len({row["id"] for row in rows}) == len(rows), rows
        return {row["id"]: row["price"] for row in rows}

    def changes(price: int) -> list[dict[str, object]]:
        return [{"key": str(number), "value": {"id": number, "price": price}} for number in range(1, 21)]

    def grow(partitions: int, price: int) -> None:
        cluster.run("topic", "alter", "prices", "-p", partitions)
        cluster.produce("prices", changes(price))
        cluster.run("connect", "run", "prices.toml", "--exit-at-end")
        assert prices() == dict.fromkeys(range(1, 21), price)

    assert prices() == {1: 10, 2: 21, 4: 41, 5: 50}
    with cluster:
        assert_retries_store_nothing(cluster)
        cluster.run("connect", "run", "prices.toml", "--exit-at-end")
        assert prices() == {1: 10, 2: 22, 5: 51, 6: 60}
        grow(3, 70)
        # The older release's node has migrated as it started.
        if release == "25835bc8":
            cluster.run("cluster", "upgrade", "finalize")
    with cluster:
        assert_retries_store_nothing(cluster)
        assert_webhook_resumes(cluster)
        cluster.produce("prices", changes(75))
        grow(5, 80)
