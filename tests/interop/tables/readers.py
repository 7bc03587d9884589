"""Reads a local Iceberg table with pyiceberg, DuckDB and Iceberg for Java.

A table is its directory or a metadata file, as a path or a file URL. Every reader returns a list of dicts in one
order, with Python's own types. Maps are dicts, UUIDs are strings, and NaN is "NaN", so that it equals itself.
"""

import functools
import importlib.resources
import json
import subprocess
import uuid
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pytest
from purlin_cluster import ROOT, Process
from pyiceberg import expressions
from pyiceberg.table import StaticTable
from pyiceberg.types import IcebergType, ListType, MapType, StructType

Rows = list[dict[str, Any]]
# A column, one of OPERATORS, and a value unless the operator takes none.
Where = tuple[Any, ...] | None
Columns = Sequence[str] | None

# SQL's spelling, with pyiceberg's and Java's.
OPERATORS = {
    "=": (expressions.EqualTo, "eq"),
    "<": (expressions.LessThan, "lt"),
    "<=": (expressions.LessThanOrEqual, "lt-eq"),
    ">": (expressions.GreaterThan, "gt"),
    ">=": (expressions.GreaterThanOrEqual, "gt-eq"),
    "is null": (expressions.IsNull, "is-null"),
    "is not null": (expressions.NotNull, "not-null"),
    "is nan": (expressions.IsNaN, "is-nan"),
}

FROM_TEXT: dict[str, Callable[[str], Any]] = {
    "boolean": json.loads, "int": int, "long": int, "float": float, "double": float, "decimal": Decimal,
    "date": date.fromisoformat, "time": time.fromisoformat,
    "timestamp": datetime.fromisoformat, "timestamptz": datetime.fromisoformat,
    "string": str, "uuid": str, "fixed": bytes.fromhex, "binary": bytes.fromhex,
}


def _path(table: Path | str) -> str:
    return str(table).removeprefix("file://")


def _normal(kind: IcebergType, value: Any, fills_lists: bool = False) -> Any:
    if value is None:
        return [] if fills_lists and isinstance(kind, ListType) and not kind.element_type.is_primitive else None
    if not kind.is_primitive:
        if isinstance(kind, StructType):
            return {it.name: _normal(it.field_type, value[it.name], fills_lists) for it in kind.fields}
        if isinstance(kind, MapType):
            pairs = dict(value).items()
            return dict(sorted((_normal(kind.key_type, k), _normal(kind.value_type, v, fills_lists)) for k, v in pairs))
        return [_normal(kind.element_type, item, fills_lists) for item in value]
    if isinstance(value, str):
        value = FROM_TEXT[str(kind).rstrip("0123456789()[], ")](value)
    if isinstance(value, datetime) and value.tzinfo:
        return value.astimezone(UTC)
    return str(value) if isinstance(value, uuid.UUID) else "NaN" if value != value else value


def _to_json(value: Any) -> str:
    return value.hex() if isinstance(value, bytes) else f"{value:f}" if isinstance(value, Decimal) else value.isoformat()


class Readers:
    """DuckDB and the JVM start at their first use."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.jvm: Process | None = None

    def load(self, table: Path | str) -> StaticTable:
        return StaticTable.from_metadata(_path(table))

    def normal(self, table: Path | str, rows: Rows, columns: Columns = None, fills_lists: bool = False) -> Rows:
        """Gives rows the readers' form and order. Primitive values may be text, with bytes in hexadecimal."""
        kind = StructType(*(it for it in self.load(table).schema().fields if not columns or it.name in columns))
        return sorted((_normal(kind, row, fills_lists) for row in rows), key=repr)

    def all(self, table: Path | str, where: Where = None, columns: Columns = None) -> Rows:
        """The rows on which all three readers agree."""
        rows = self.java(table, where, columns)
        assert self.duckdb(table, where, columns) == rows, f"DuckDB and Java differ where {where}"
        found = self.pyiceberg(table, where, columns)
        if found != rows:
            # pyiceberg turns a null list of structs into an empty one.
            filled = [self.normal(table, it, columns, fills_lists=True) for it in (found, rows)]
            assert filled[0] == filled[1], f"pyiceberg and Java differ where {where}"
        return rows

    def pyiceberg(self, table: Path | str, where: Where = None, columns: Columns = None) -> Rows:
        condition = OPERATORS[where[1]][0](where[0], *where[2:]) if where else expressions.AlwaysTrue()
        scan = self.load(table).scan(condition, tuple(columns or "*"))
        return self.normal(table, scan.to_arrow().to_pylist(), columns)

    def duckdb(self, table: Path | str, where: Where = None, columns: Columns = None) -> Rows:
        names = ", ".join(f'"{name}"' for name in columns) if columns else "*"
        query, values = f"select {names} from iceberg_scan('{_path(table)}')", where[2:] if where else ()
        if where:
            column = ".".join(f'"{part}"' for part in where[0].split("."))
            test = f"isnan({column})" if where[1] == "is nan" else f"{column} {where[1]} {'?' * len(values)}"
            query += f" where {test}"
        return self.normal(table, self.sql(query, *values), columns)

    def java(self, table: Path | str, where: Where = None, columns: Columns = None) -> Rows:
        condition = where and {"term": where[0], "type": OPERATORS[where[1]][1]} | {"value": it for it in where[2:]}
        if where and where[1] in ("<", "<="):
            # Java's generic reader takes null for the least value.
            condition = {"type": "and", "left": condition, "right": {"term": where[0], "type": "not-null"}}
        return self.normal(table, self.ask_java(table, where=condition, columns=columns), columns)

    def sql(self, query: str, *values: Any) -> Rows:
        """Any query in DuckDB, with its own order and types."""
        result = self.database.execute(query, values)
        names = [column[0] for column in result.description]
        return [dict(zip(names, row, strict=True)) for row in result.fetchall()]

    def ask_java(self, table: Path | str, **request: Any) -> Rows:
        """java/Scan.java has the requests."""
        if not self.jvm:
            jars = subprocess.check_output([ROOT / "tests/interop/clients/install", "maven", "interop/tables/java"], text=True).strip()
            self.jvm = Process(
                ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xlog:disable", "-cp", jars, "Scan"],
                self.folder / "java.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8",
            )
        print(json.dumps(request | {"table": f"file://{_path(table)}"}, default=_to_json), file=self.jvm.stdin, flush=True)
        response = json.loads(self.jvm.stdout.readline() or "{}")
        assert "rows" in response, response.get("error", self.jvm.output)
        return response["rows"]

    @functools.cached_property
    def database(self) -> "duckdb.DuckDBPyConnection":
        database = duckdb.connect(
            config={"autoinstall_known_extensions": False, "autoload_known_extensions": False, "threads": 1}
        )
        for name in ("avro", "iceberg"):
            package = Path(str(importlib.resources.files(f"duckdb_extension_{name}")))
            database.load_extension(str(next(package.rglob("*.duckdb_extension"))))
        # Tests create tables again at the same paths.
        database.execute("set timezone = 'UTC'; set enable_external_file_cache = false")
        return database


@pytest.fixture(scope="session")
def readers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Readers]:
    shared = Readers(tmp_path_factory.mktemp("readers"))
    yield shared
    if shared.jvm:
        shared.jvm.end()
