"""A pipeline into an Iceberg table in each kind of place, and an audit of that table's files."""

import json
from pathlib import Path
from typing import Any

import pytest
from purlin_cluster import Process, eventually
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.table import StaticTable, Table
from sinks import ID, Sink

SHORT_HISTORY = 'properties = { "history.expire.purlin-max-snapshots" = "2", "write.metadata.previous-versions-max" = "2" }\n'


class Lake:
    """`place` is "directory" or "bucket" without a catalog, and "seaweed" or "reference" with one."""

    def __init__(self, place: str, request: pytest.FixtureRequest) -> None:
        self.sink: Sink = request.getfixturevalue("sink")
        self.store = request.getfixturevalue("seaweed") if place in ("bucket", "seaweed") else None
        self.catalog = request.getfixturevalue(place) if place == "reference" else None
        if place == "seaweed":
            self.catalog = self.store.catalog()
        self.environment = dict(self.store.environment) if self.store else {}
        self.url = f"s3://plain/{self.sink.name}" if self.store else self.sink.path.as_uri()
        self.name, self.sent = f"shop.{self.sink.name}", 0
        self.sink.create_topic()
        self.configure()

    def configure(self, settings: str = "", catalog_url: str = "", interval: str = "100ms") -> None:
        self.sink.configure(ID + settings, interval=interval, url=self.url)
        if self.catalog:
            place = f'catalog = "{catalog_url or self.catalog.uri}"\ntable = "{self.name}"'
            place += '\nprefix = "lake"' if self.store else ""
            self.sink.file.write_text(self.sink.file.read_text().replace(f'url = "{self.url}"', place))

    def send(self, count: int = 1, days: int = 1) -> None:
        """The ids count from 0, as the offsets do."""
        self.sink.send_ids(range(self.sent, self.sent + count), days)
        self.sent += count

    def run(self, status: int = 0, **variables: str) -> str:
        return self.sink.run(status, env=self.environment | variables)

    def spawn(self, *flags: str, **variables: str) -> Process:
        return self.sink.spawn(*flags, env=self.environment | variables)

    def table(self) -> Table:
        if self.catalog:
            return self.catalog.load_table(self.name)
        return StaticTable.from_metadata(self.url, self.store.properties) if self.store else self.sink.table()

    def ids(self, **scan: Any) -> list[int]:
        return sorted(self.table().scan(selected_fields=("id",), **scan).to_arrow()["id"].to_pylist())

    def offset(self) -> int:
        try:
            position = json.loads(self.table().properties[f"purlin.pipeline.{self.sink.name}"])
        except (NoSuchTableError, FileNotFoundError, KeyError, ValueError):
            return 0
        return sum(topic["offsets"]["0"] for topic in position["topics"].values())

    def deliver(self, pipeline: Process, count: int = 1, days: int = 1) -> None:
        """Sends rows, and waits until they are committed."""
        self.send(count, days)

        def has_arrived() -> bool:
            assert pipeline.poll() is not None or self.offset() == self.sent, pipeline.output
            return True

        eventually(has_arrived)
        assert pipeline.poll() is None, pipeline.output

    def stored(self) -> set[str]:
        """The names of all files."""
        location = self.table().location()
        if self.store:
            return {Path(url).name for url in self.store.urls(location)}
        return {it.name for it in Path(location.removeprefix("file://")).rglob("*") if it.is_file()}

    def audit(self) -> set[str]:
        """Checks that every snapshot is whole, and the hint right. Returns the names of the unreferenced files."""
        table, stored = self.table(), self.stored()
        manifests = {it.manifest_path: it for snapshot in table.snapshots() for it in snapshot.manifests(table.io)}
        files = [entry.data_file.file_path for it in manifests.values() for entry in it.fetch_manifest_entry(table.io)]
        live = {Path(url).name for url in [*manifests, *files, *(it.manifest_list for it in table.snapshots())]}
        assert live <= stored, live - stored
        versions = {name for name in stored if name.endswith(".metadata.json")}
        if not self.catalog:
            with table.io.new_input(f"{self.url}/metadata/version-hint.text").open() as hint:
                assert hint.read().decode() == str(max(int(name[1:].split(".")[0]) for name in versions))
        return stored - live - versions - {"version-hint.text"}

    def assert_exact(self) -> None:
        assert self.ids() == list(range(self.sent)), self.ids()
        assert not self.audit(), self.audit()


@pytest.fixture
def lake(request: pytest.FixtureRequest) -> Lake:
    return Lake(request.param, request)


def places(*names: Any) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("lake", names, indirect=True)
