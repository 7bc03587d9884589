"""`purlin connect check` fails for a pipeline that would write no row, and its proposals work."""

import re
from datetime import date
from decimal import Decimal

import pytest
from marks import soak
from postgres import Postgres
from sinks import ID, Sink


@pytest.mark.parametrize("kind", ["iceberg", soak("parquet"), "postgres"])
def test_a_sample_without_a_good_row_fails(sink: Sink, postgres: Postgres, kind: str) -> None:
    def configure(more: str = "") -> None:
        more += f'\n[dead_letter]\ntopic = "{sink.name}-bad"'
        if kind == "postgres":
            sink.configure(f'table = "{sink.name}"\n{more}', kind, "100ms", postgres.url)
        else:
            sink.configure(ID + more, kind)

    postgres.sql(f"CREATE TABLE {sink.name} (id bigint PRIMARY KEY)")
    sink.create_topic()
    configure()
    sink.check()
    sink.send([{"id": "one"}, {"id": "two"}, None], key="1")
    assert re.search(r"sink +no +no row is good.*offset 0", sink.check(status=1))
    configure("[decode]")
    assert re.search(r"source +no +no row is good.*no schema id", sink.check(status=1))
    configure()
    sink.send_ids([3])
    assert "bad records among the first 4: 2" in sink.check()


def test_bad_records_that_a_pipeline_is_long_past_fail_no_check(sink: Sink) -> None:
    sink.create_topic()
    sink.send([{"id": "old"}] * 1000)
    sink.send_ids(range(600))
    sink.configure(ID + """[transform]\njq = 'select(.id != "old")'""")
    sink.run()
    sink.configure()
    assert "bad records" not in sink.check()


def test_the_sample_begins_where_the_pipeline_will(sink: Sink) -> None:
    sink.create_topic()
    sink.send([{"id": "old"}] * 1000, timestamp=0)
    sink.send([{"id": 1, "fresh": True}])
    sink.configure()
    sink.check(status=1)
    plain = sink.file.read_text()
    sink.file.write_text(plain.replace("[sink]", 'start = "2020-01-01T00:00:00Z"\n[sink]'))
    assert "bad records" not in sink.check()
    sink.file.write_text(plain.replace("[sink]", 'start = "latest"\n[sink]'))
    assert 'fresh = "boolean"' in sink.check()


def test_csv_gets_its_types(sink: Sink) -> None:
    rows = "id,zip,total,lat,paid,day,note\n1,01067,9.50,48.137154,true,2026-01-31,\n2,80331,10,11.5,FALSE,,\n,10115,,,,,\n"
    sink.create_topic()
    sink.cluster.run("produce", sink.name, "-q", "-i", "csv", input=rows)
    sink.configure("")
    proposal = re.search(r"columns = \{.*\}", sink.check())[0]
    assert re.findall(r'"(.*?)"', proposal) == ["long", "string", "decimal(20,2)", "double", "boolean", "date", "string"]
    sink.configure(proposal)
    sink.run()
    assert sink.select("id, zip, total, lat, paid, day")[0] == (1, "01067", Decimal("9.50"), 48.137154, True, date(2026, 1, 31))


def test_the_setting_for_spark_is_proposed_while_a_table_needs_it(sink: Sink) -> None:
    sink.create_topic()
    sink.send_ids([1])
    sink.configure(kind="parquet")
    assert "Spark" not in sink.check()
    sink.configure()
    sink.configure(ID + re.search(r"Spark cannot .*: (spark_compatible = true)", sink.check())[1])
    sink.run()
    sink.configure()
    assert "Spark" not in sink.check() and sink.select("_topic_partition") == [(0,)]
