"""A PostgreSQL source with its pipelines and copies."""

import json
import re
import shutil
from pathlib import Path

import pytest
from postgres import Postgres
from purlin_cluster import Cluster

STOCK = """CREATE TABLE {t} (id int PRIMARY KEY, item varchar(10), price numeric(8,2), note text);
    INSERT INTO {t} SELECT n, 'item' || n, n * 1.25, 'note' || n FROM generate_series(1, 9) n;"""
DECODE = "[decode]"


class Shop:
    """A source database and a copy, with a pipeline that captures each table in a topic of three partitions."""

    def __init__(self, cluster: Cluster, readers, postgres: Postgres, name: str, folder: Path) -> None:
        self.cluster, self.readers, self.name, self.folder = cluster, readers, name, folder
        self.source, self.copy = (postgres.database(f"{name}_{role}") for role in ("source", "copy"))
        self.tables: list[str] = []

    def create(self, tables, settings: str = "", script: str = STOCK) -> None:
        self.tables = list(tables)
        self.source.sql("".join(f"{script.format(t=table)};" for table in self.tables))
        self.copy.sql("".join(f"{script.format(t=table)}; DELETE FROM {table};" for table in self.tables))
        self.configure(settings)
        self.run("capture")

    def configure(self, settings: str = "") -> None:
        self.write("capture", f'type = "postgres"\nurl = "{self.source.url}"\ntables = {self.tables}\n{settings}',
                   f'type = "topic"\ntopic = "{self.name}.{{table}}"\npartitions = 3')

    def write(self, role: str, source: str, sink: str) -> None:
        (self.folder / role).write_text(f'name = "{self.name}-{role}"\ncommit_interval = "100ms"\n[source]\n{source}\n[sink]\n{sink}\n')

    def topic(self, table: str) -> str:
        return f"{self.name}.public.{table}"

    def add_sink(self, role: str, sink: str, tables=()) -> None:
        self.write(role, f'type = "topic"\ntopics = {[self.topic(table) for table in tables or self.tables]}', sink)

    def add_mirror(self, more: str = "") -> None:
        self.add_sink("mirror", f'type = "postgres"\nurl = "{self.copy.url}"\ntables = {self.tables}\n{more}')

    def add_lake(self, more: str = DECODE, tables=(), role: str = "lake") -> None:
        self.add_sink(role, f'type = "iceberg"\nurl = "{self.folder.as_uri()}/tables/{{table}}"\nmode = "upsert"\n{more}', tables)

    def run(self, role: str, status: int | None = 0):
        return self.cluster.run("connect", "run", self.folder / role, "--exit-at-end", status=status)

    def spawn(self, role: str):
        return self.cluster.spawn("connect", "run", self.folder / role)

    def alter(self, script: str) -> str:
        self.source.sql("".join(f"{script.format(t=table)};" for table in self.tables))
        return self.run("capture").stderr

    def mirror_with_advice(self) -> str:
        """Runs the statements that the PostgreSQL sink asks for until it ends well, and returns its errors."""
        errors = ""
        while (done := self.run("mirror", None)).returncode:
            advice = re.search(r"once you run: (.*;)", done.stderr)
            assert advice and advice[1] not in errors, done.stderr
            errors += done.stderr
            self.copy.sql(advice[1])
        return errors

    def lake_with_advice(self, table: str, columns: dict[str, str], key: list[str], role: str = "lake") -> str:
        """Edits `columns` and `key` as the Iceberg sink asks until it ends well, and returns its errors."""
        errors = ""
        while True:
            declared = ", ".join(f'{name} = "{kind}"' for name, kind in columns.items())
            self.add_lake(f"key = {json.dumps(key)}\ncolumns = {{ {declared} }}", [table], role)
            if not (done := self.run(role, None)).returncode:
                return errors
            advice = re.search(r"the source table was altered: (.*)", done.stderr)
            assert advice and advice[1] not in errors, done.stderr
            errors += done.stderr
            for name in re.findall(r"column (\w+) (?:is gone|was renamed)", advice[1]):
                columns.pop(name, None)
            columns.update(re.findall(r'(\w+) = "(.*?)"', advice[1]))
            if new_key := re.search(r"set key = (\[.*?\])", advice[1]):
                key[:] = json.loads(new_key[1])
            if "new table" in advice[1]:
                shutil.rmtree(self.folder / "tables" / table)

    def rows(self, database: Postgres, table: str):
        return json.loads(database.sql(f"SELECT coalesce(json_agg({table}), '[]') FROM {table}"), parse_float=str)

    def assert_mirrored(self) -> None:
        found, expected = (self._contents(side) for side in (self.copy, self.source))
        for table in self.tables:
            assert found[table] == expected[table], table

    def _contents(self, database: Postgres) -> dict[str, list[str]]:
        """Reads all tables in one session, since a session costs more than its queries."""
        lines = database.sql("".join(f"SELECT coalesce(jsonb_agg({table}), '[]') FROM {table};" for table in self.tables)).splitlines()
        return {table: sorted(map(json.dumps, json.loads(line, parse_float=str))) for table, line in zip(self.tables, lines, strict=True)}

    def assert_in_lake(self, *tables: str, reader: str = "duckdb", only=None) -> None:
        """With `only`, just these columns are declared."""
        for table in tables or self.tables:
            # One version for all readers, since a running pipeline may change the columns meanwhile.
            path, rows = self.readers.load(self.folder / "tables" / table).metadata_location, self.rows(self.source, table)
            columns = [name for name in self.readers.load(path).schema().column_names if not name.startswith("_") and "." not in name]
            assert not rows or (sorted(columns) == sorted(only or rows[0]) and set(columns) <= set(rows[0])), table
            assert getattr(self.readers, reader)(path, columns=columns) == self.readers.normal(path, rows, columns), table

    def truncations(self, table: str) -> int:
        return sum("truncate" in str(record["key"]) for record in self.cluster.consume(self.topic(table))) // 3


@pytest.fixture
def shop(single, readers, postgres, name, tmp_path):
    shop = Shop(single, readers, postgres, name, tmp_path)
    yield shop
    if (tmp_path / "capture").exists():
        single.run("connect", "delete", tmp_path / "capture", "--force")


def add_logs(shop: Shop, source: str = "", tables=("stock",), row: str = ".after | {id, note}") -> None:
    """Two sinks that only add rows."""
    shop.copy.sql("SET client_min_messages = warning; CREATE TABLE IF NOT EXISTS stock_log (id int, note text)")
    source = f'type = "topic"\ntopics = {[shop.topic(table) for table in tables]}\n{source}'
    transform = f'[transform]\njq = "select(.after) | {row}"'
    shop.write("log", source, f'type = "postgres"\nurl = "{shop.copy.url}"\ntable = "stock_log"\nmode = "insert"\n{transform}')
    shop.write("appended", source, f'type = "iceberg"\nurl = "{shop.folder.as_uri()}/tables/log"\ncolumns = {{ id = "int", note = "string" }}\n{transform}')


def assert_logged(shop: Shop, ids) -> None:
    for role in ("log", "appended"):
        shop.run(role)
    assert sorted(row["id"] for row in shop.rows(shop.copy, "stock_log")) == sorted(ids)
    assert sorted(shop.readers.load(shop.folder / "tables/log").scan().to_arrow()["id"].to_pylist()) == sorted(ids)


def interrupt_copy(shop: Shop) -> None:
    """A row of over 10,000 bytes stops the copy. Each batch before it is committed, however fast the machine is."""
    capture = shop.folder / "capture"
    capture.write_text("max_record_bytes = 10000\n" + capture.read_text().replace("100ms", "1ms"))
    shop.run("capture", 1)
    shop.configure()
