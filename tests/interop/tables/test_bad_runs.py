"""Every sink warns of a run of bad records, and a keyed copy stops before one that is long."""

import json

import pytest
from marks import soak
from postgres import Postgres
from sinks import Sink

COLUMNS = 'columns = { id = "long", n = "long" }\n'
UPSERT = f'mode = "upsert"\nkey = ["id"]\n{COLUMNS}'


def letters(sink: Sink, more: str = "") -> str:
    return f'[dead_letter]\ntopic = "{sink.name}-bad"\n{more}'


def rows(ids: range, n: object) -> list[dict[str, object]]:
    return [{"id": number, "n": n} for number in ids]


def dead(sink: Sink) -> int:
    return len(sink.cluster.consume(f"{sink.name}-bad"))


def configure(sink: Sink, end: str, more: str) -> None:
    sink.file.write_text(f'name = "{sink.name}"\ncommit_interval = "1s"\n[source]\ntype = "topic"\ntopic = "{sink.name}"\n[sink]\n{end}\n{more}')


@pytest.mark.parametrize("kind", [soak("iceberg"), "postgres"])
def test_a_keyed_copy_stops_before_a_long_run_and_delivers_it_once_corrected(sink: Sink, postgres: Postgres, kind: str) -> None:
    if kind == "postgres":
        postgres.sql(f"CREATE TABLE {sink.name} (id bigint PRIMARY KEY, n bigint)")
        end = f'type = "postgres"\nurl = "{postgres.url}"\ntable = "{sink.name}"'
    else:
        end = f'type = "iceberg"\nurl = "{sink.path.as_uri()}"\n{UPSERT}'

    def total() -> int:
        return int(postgres.sql(f"SELECT sum(n) FROM {sink.name}")) if kind == "postgres" else sum(n for (n,) in sink.select("n"))

    sink.create_topic()
    configure(sink, end, letters(sink))
    sink.send(rows(range(200, 203), "one") + rows(range(101), 1) + rows(range(101), "two"))
    for _ in range(2):
        said = sink.run(status=1)
        assert f"more than 100 records of {sink.name} in a row are bad; stopped before {sink.name}-0 at offset 104" in said
        assert (total(), dead(sink)) == (101, 3)
    configure(sink, end, f"[transform]\njq = '.n = 2'\n{letters(sink)}")
    sink.run()
    assert (total(), dead(sink)) == (202, 3)


def test_a_keyed_copy_counts_a_run_across_restarts_and_takes_a_higher_limit(sink: Sink) -> None:
    sink.create_topic()
    sink.configure(UPSERT + letters(sink))
    sink.send(rows(range(1), 1) + rows(range(100), "two"))
    assert "100 records of" in sink.run()
    sink.send(rows(range(1), "two"))
    assert "raise max_consecutive" in sink.run(status=1)
    sink.configure(UPSERT + letters(sink, "max_consecutive = 101"))
    sink.run()
    assert dead(sink) == 101


@pytest.mark.parametrize("kind", ["parquet", soak("file"), soak("topic")])
def test_other_sinks_warn_and_stop_only_at_a_limit_that_is_set(sink: Sink, kind: str) -> None:
    end = {
        "parquet": f'type = "parquet"\nurl = "{sink.path.as_uri()}"\n{COLUMNS}',
        "file": f'type = "file"\npath = "{sink.path}"\n[transform]\njq = ".n |= tonumber"',
        "topic": f'type = "topic"\ntopic = "{sink.name}-out"\n[transform]\njq = ".n |= tonumber"',
    }[kind]
    sink.create_topic()
    configure(sink, end, letters(sink))
    sink.send(rows(range(1), 1) + rows(range(120), "two"))
    assert f"120 records of {sink.name} in a row became dead letters" in sink.run()
    assert f"120 in a row, of {sink.name}" in sink.cluster.run("connect", "describe", sink.name).stdout
    configure(sink, end, letters(sink, "max_consecutive = 5"))
    sink.send(rows(range(1), 1) + rows(range(6), "two"))
    assert "at offset 122" in sink.run(status=1)
    assert dead(sink) == 120 and "bad records:" not in sink.cluster.run("connect", "describe", sink.name).stdout


def test_bad_lines_among_those_that_a_filter_drops_are_no_run(sink: Sink) -> None:
    log = sink.file.with_name("app.log")
    log.write_text((json.dumps({"level": "info"}) + "\nnot JSON\nnot JSON\n") * 20)
    sink.file.write_text(
        f'name = "{sink.name}"\n[source]\ntype = "file"\npaths = ["{log}"]\n[transform]\njq = \'select(.level == "error")\'\n'
        f'[sink]\ntype = "topic"\ntopic = "{sink.name}"\n{letters(sink, "max_consecutive = 10")}'
    )
    assert "in a row" not in sink.run() and dead(sink) == 40
    with log.open("a") as file:
        file.write("not JSON\n" * 9)
    assert "more than 10 records of the files in a row are bad" in sink.run(status=1)
