"""Spark keeps the name `_partition` for itself, so the sink can give that column another."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from marks import soak
from servers import installed
from sinks import ID, Sink

FOR_SPARK = "spark_compatible = true\n"
UPSERT = 'mode = "upsert"\nkey = ["id"]\n'


def rename_between_two_runs(sink: Sink, settings: str) -> str:
    """Writes the ids 1 and 2, and then 2 again. Returns the metadata file from before the renaming."""
    sink.create_topic(2)
    sink.configure(ID + settings)
    sink.send_ids([1, 2], partition=1)
    sink.run()
    before = sink.table().metadata_location
    sink.configure(ID + settings + FOR_SPARK)
    sink.send_ids([2], partition=0)
    sink.run()
    return before


def test_a_new_table_keeps_the_other_name(sink: Sink) -> None:
    sink.create_topic(2)
    for number, settings in enumerate([FOR_SPARK, ""]):
        sink.configure(f'{ID}{settings}partition_by = ["_topic_partition"]')
        sink.send_ids([number], partition=number)
        sink.run()
    assert "_partition" not in sink.table().schema().column_names
    assert sink.select("id, _topic_partition") == [(0, 0), (1, 1)]


@pytest.mark.parametrize(
    ("settings", "rows"), [('partition_by = ["_partition"]\n', [(1, 1), (2, 0), (2, 1)]), soak(UPSERT, [(1, 1), (2, 0)])],
    ids=["append", "upsert"],
)
def test_a_renamed_column_keeps_its_values(sink: Sink, settings: str, rows: list[tuple[int, int]]) -> None:
    rename_between_two_runs(sink, settings)
    assert "_partition" not in sink.table().schema().column_names
    assert [tuple(row.values()) for row in sink.readers.all(sink.path, columns=["id", "_topic_partition"])] == rows


@pytest.mark.full
def test_spark_reads_all_columns(sink: Sink, tmp_path: Path) -> None:
    before = rename_between_two_runs(sink, UPSERT)
    opens = [f"--add-opens=java.base/{it}=ALL-UNNAMED" for it in ("java.nio", "java.lang.invoke", "sun.nio.ch")]
    java = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Djava.io.tmpdir={tmp_path}", *opens]
    printed = subprocess.check_output(
        [*java, "-cp", installed("maven", "interop/tables/spark"), "Query", before, sink.path],
        env=os.environ | {"SPARK_LOCAL_IP": "127.0.0.1"}, cwd=tmp_path, text=True, timeout=600,
    )
    assert "reserved for Iceberg metadata columns: [_partition]" in printed
    (rows,) = re.findall(r"^rows: (.*)", printed, re.MULTILINE)
    assert sorted((row["id"], row["_topic_partition"]) for row in json.loads(rows)) == [(1, 1), (2, 0)]
