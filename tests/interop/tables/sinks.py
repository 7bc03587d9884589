"""A pipeline from one topic into a local directory, and pyiceberg as another writer there."""

import json
import os
import re
import subprocess
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from pages import section
from purlin_cluster import BINARY, Cluster, Process, eventually
from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.exceptions import CommitFailedException
from pyiceberg.table import CommitTableResponse, StaticTable, Table
from pyiceberg.table.update import update_table_metadata
from readers import Readers

DAY_MS = 86_400_000
ID = 'columns = { id = "long" }\n'
METRICS = ("--metrics", "127.0.0.1:0")


def metrics(pipeline: Process) -> dict[str, int]:
    address = pipeline.wait_until_ready()["metrics"]
    with urllib.request.urlopen(f"http://{address}/metrics") as response:
        return {name: int(value) for name, value in re.findall(r"purlin_connect_(\w+)\{.*\} (\d+)", response.read().decode())}


def avro_record(name: str, fields: dict[str, Any]) -> dict[str, Any]:
    optional = [{"name": field, "type": ["null", kind], "default": None} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": optional}


class Sink:
    """The pipeline and its topic have one name."""

    def __init__(self, cluster: Cluster, readers: Readers, name: str, folder: Path) -> None:
        self.cluster, self.readers, self.name = cluster, readers, name
        self.file, self.path, self.kind = folder / "pipeline.toml", folder / "table", "iceberg"

    def configure(self, settings: str = ID, kind: str = "iceberg", interval: str = "1m", url: str = "") -> None:
        """`settings` continues [sink], and may open further sections."""
        self.kind = kind
        self.file.write_text(
            f'name = "{self.name}"\ncommit_interval = "{interval}"\n[source]\ntype = "topic"\ntopic = "{self.name}"\n'
            f'[sink]\ntype = "{kind}"\nurl = "{url or self.path.as_uri()}"\n{settings}\n'
        )

    def create_topic(self, partitions: int = 1, configs: dict[str, Any] | None = None) -> None:
        self.cluster.create_topic(self.name, partitions, {"retention.ms": -1} | (configs or {}))

    def register(self, fields: dict[str, Any]) -> tuple[str, str]:
        """Adds an Avro version to the topic's subject, and returns the flags that produce with it."""
        file, subject = self.file.with_name("value.avsc"), f"{self.name}-value"
        file.write_text(json.dumps(avro_record("Value", fields)))
        self.cluster.run("schema", "register", subject, file)
        return "--schema", subject

    def send(self, values: Iterable[Any], *flags: str, **fields: Any) -> None:
        """None is a tombstone."""
        records = ({"value": it and json.dumps(it)} | fields for it in values)
        self.cluster.produce(self.name, records, *flags)

    def send_ids(self, ids: Iterable[int], days: int = 1, **fields: Any) -> None:
        records = ({"value": json.dumps({"id": it}), "timestamp": it % days * DAY_MS} | fields for it in ids)
        self.cluster.produce(self.name, records)

    def run(self, status: int = 0, **options: Any) -> str:
        return self.cluster.run("connect", "run", self.file, "--exit-at-end", status=status, **options).stderr

    def spawn(self, *flags: str, **options: Any) -> Process:
        return self.cluster.spawn("connect", "run", self.file, *flags, **options)

    def check(self, status: int = 0) -> str:
        done = self.cluster.run("connect", "check", self.file, status=status)
        return done.stdout + done.stderr

    def status(self) -> dict[str, Any]:
        return self.cluster.json("connect", "describe", self.name)["statuses"][0]

    def wait_for_commit(self, records: int) -> None:
        """Until the table's offsets add up to `records`. That is much cheaper than repeating a query."""

        def committed() -> int:
            hint = self.path / "metadata/version-hint.text"
            assert hint.exists()
            properties = json.loads(hint.with_name(f"v{hint.read_text()}.metadata.json").read_text())["properties"]
            topics = json.loads(properties.get(f"purlin.pipeline.{self.name}", "{}")).get("topics", {})
            return sum(sum(topic["offsets"].values()) for topic in topics.values())

        eventually(lambda: committed() == records, "a commit")

    def select(self, columns: str) -> list[tuple[Any, ...]]:
        if not any(self.path.rglob("*.parquet")):
            return []
        source = {
            "iceberg": f"iceberg_scan('{self.path}')",
            "parquet": f"read_parquet('{self.path}/**/*.parquet', union_by_name = true)",
        }
        return self.readers.database.execute(f"select {columns} from {source[self.kind]} order by all").fetchall()

    def ids(self) -> list[int]:
        return [it for (it,) in self.select("id")]

    def table(self) -> Table:
        """For pyiceberg, which may also write."""
        newest = OtherEngine.newest(self.path)[1]
        return Table(("lake", "table"), newest.metadata, newest.metadata_location, newest.io, OtherEngine("other"))

    def files(self, content: int = 0) -> list[Any]:
        """The live data files, or with 1 the position deletes."""
        table = self.table()
        manifests = table.current_snapshot().manifests(table.io)
        files = (entry.data_file for it in manifests for entry in it.fetch_manifest_entry(table.io))
        return [it for it in files if it.content == content]


class OtherEngine(NoopCatalog):
    """Commits by creating the next numbered metadata file."""

    @staticmethod
    def newest(path: Path) -> tuple[int, StaticTable]:
        number = max(int(it.name[1:].split(".")[0]) for it in path.glob("metadata/v*.metadata.json"))
        return number, StaticTable.from_metadata(f"file://{path}/metadata/v{number}.metadata.json")

    def commit_table(self, table: Table, requirements: Any, updates: Any) -> CommitTableResponse:
        path = Path(table.location().removeprefix("file://"))
        number, base = self.newest(path)
        for requirement in requirements:
            requirement.validate(base.metadata)
        metadata = update_table_metadata(base.metadata, updates)
        draft, target = path / "draft", path / f"metadata/v{number + 1}.metadata.json"
        draft.write_text(metadata.model_dump_json())
        try:
            os.link(draft, target)
        except FileExistsError as error:
            raise CommitFailedException from error
        finally:
            draft.unlink()
        draft.write_text(str(number + 1))
        draft.rename(path / "metadata/version-hint.text")
        return CommitTableResponse(metadata=metadata, metadata_location=target.as_uri())


def follow_page(page: str, sink: Sink, **variables: str) -> str:
    """Runs the page's script in the working directory, and returns its output. Checks the result below the page's query."""
    blocks = ".*?".join(f"```{kind}\n(.*?)```" for kind in ("sh", "sql", "text"))
    commands, query, result = re.search(blocks, section(page), re.DOTALL).groups()
    script = f'purlin() {{ "{BINARY}" "$@"; }}\n{commands}'
    printed = subprocess.check_output(["bash", "-ec", script], env=sink.cluster.environment | variables, text=True, timeout=300)
    assert [",".join(map(str, row.values())) for row in sink.readers.sql(query)] == result.splitlines()
    return printed


@pytest.fixture
def sink(single: Cluster, readers: Readers, name: str, tmp_path: Path) -> Sink:
    return Sink(single, readers, name, tmp_path)
