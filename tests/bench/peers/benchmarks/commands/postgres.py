"""The PostgreSQL source beside Debezium, and the PostgreSQL sink; up to ten minutes.

In each trial, a new connector copies a table of five columns to a topic with one partition, and then works off a
backlog of inserts in transactions of 100 rows. Both are exactly-once, write JSON without schemas, and use one Purlin
node. A snapshot is timed from its first record, so start-up does not count. Purlin's sink then copies the topic to an
empty table, and its start does count.

  comparison   Purlin, a baseline and Debezium take turns. One Connect worker serves all of Debezium's trials.
  larger       Purlin alone, with ten times the rows.
"""

import functools
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from purlin_cluster import Process, free_port

from .. import machine, options, pipelines
from ..brokers.purlin import Purlin
from ..meter import Meter, Usage
from ..report import Outcome
from ..session import Session

NOBODY = 65_534
TRANSACTION_ROWS = 100
ROWS = "SELECT n, md5(n::text), n % 1000 / 10.0, n % 2 = 0, now() FROM generate_series({}, {}) n"

#: Runs a connector for the table of this name.
Connector = Callable[[str], AbstractContextManager[Process]]


class Postgres:
    """A server with default settings, except for logical replication and room for the WAL."""

    def __init__(self, session: Session) -> None:
        machine.need("pg_lsclusters", "postgresql")
        self._programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        # The server's user may be unable to reach the scratch folder.
        folder = session.stack.enter_context(tempfile.TemporaryDirectory(prefix="purlin-postgres-"))
        user: dict[str, Any] = {"cwd": folder}
        if os.geteuid() == 0:
            os.chown(folder, NOBODY, NOBODY)
            user |= {"user": NOBODY, "group": NOBODY}
        machine.output([self._programs / "initdb", "-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"], **user)
        self.port = free_port()
        self.url = f"postgres://postgres@127.0.0.1:{self.port}/postgres"
        start = [self._programs / "postgres", "-D", "data", "-h", "127.0.0.1", "-p", self.port, "-k", "", "--wal_level=logical", "--max_wal_size=4GB"]
        server = Process(start, f"{folder}/postgres.log", **user)
        session.stack.callback(server.end, signal.SIGQUIT)

        def is_ready() -> bool:
            machine.check_alive(server)
            return subprocess.run([self._programs / "pg_isready", "-q", "-d", self.url]).returncode == 0

        machine.until("PostgreSQL", is_ready)

    def sql(self, statement: str) -> str:
        return machine.output([self._programs / "psql", "-XqAt", self.url, "-c", statement]).strip()

    def write_backlog(self, table: str, after: int, rows: int) -> None:
        """The slot's sender stands still meanwhile."""
        query = f"SELECT pid FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid WHERE slot_name = '{table}' AND state = 'streaming'"
        sender = int(machine.until("the stream", lambda: self.sql(query)))
        os.kill(sender, signal.SIGSTOP)
        try:
            insert = f"INSERT INTO {table} {ROWS.format('low', f'least(low + {TRANSACTION_ROWS - 1}, {after + rows})')}"
            self.sql(f"DO $$ BEGIN FOR low IN {after + 1}..{after + rows} BY {TRANSACTION_ROWS} LOOP "
                     f"SET LOCAL synchronous_commit = off; {insert}; COMMIT; END LOOP; END $$")
            self.sql("CHECKPOINT")
        finally:
            os.kill(sender, signal.SIGCONT)


class Trials:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._postgres = Postgres(session)
        self._cluster = session.start(Purlin)

    def purlin(self, binary: str, rows: int) -> Outcome:
        def source(name: str) -> Process:
            toml = (f"[source]\ntype = 'postgres'\nurl = '{self._postgres.url}'\ntable = '{name}'\nslot = '{name}'\n"
                    "[sink]\ntype = 'topic'\ntopic = 'bench.{table}'\n")
            return pipelines.run(self._cluster, name, toml, binary=binary)

        return self._trial(source, rows, binary)

    def debezium(self, rows: int) -> Callable[[], Outcome]:
        worker = pipelines.Worker(self._cluster, machine.jars("debezium", machine.TOOLS / "debezium/pom.xml"), "json.JsonConverter")
        return lambda: self._trial(lambda name: worker.connector(name, {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1", "database.port": self._postgres.port, "database.user": "postgres",
            "database.dbname": "postgres", "table.include.list": f"public.{name}", "topic.prefix": "bench",
            "slot.name": name, "publication.name": name, "publication.autocreate.mode": "filtered",
            "decimal.handling.mode": "string", "max.batch.size": 8192, "max.queue.size": 32768, "poll.interval.ms": 10,
        }), rows)

    def _sink_rate(self, binary: str, name: str, topic: str, total: int) -> float:
        copy = f"{name}_copy"
        self._postgres.sql(f"CREATE TABLE {copy} (LIKE {name} INCLUDING ALL)")
        toml = f"[source]\ntype = 'topic'\ntopic = '{topic}'\n[sink]\ntype = 'postgres'\nurl = '{self._postgres.url}'\ntable = '{copy}'\n"
        began = time.monotonic()
        with pipelines.run(self._cluster, copy, toml, "--exit-at-end", binary=binary) as process:
            machine.finish(process)
        rate = total / (time.monotonic() - began)
        if (found := int(self._postgres.sql(f"SELECT count(*) FROM {copy}"))) != total:
            raise RuntimeError(f"the sink copied {found} rows instead of {total}")
        self._postgres.sql(f"DROP TABLE {copy}")
        return rate

    def _trial(self, connector: Connector, rows: int, sink_binary: str = "") -> Outcome:
        def last_id(*isolation: str) -> int:
            machine.check_alive(process)
            keys = self._cluster.run("consume", topic, "--offset", "-5", "-e", "-f", "%k", *isolation)
            return max(map(int, re.findall(r"\d+", keys)), default=0)

        def copied(first: int, last: int) -> Usage:
            meter = Meter([process.pid])
            pipelines.follow(f"row {last} of {name}", last_id, first, last)
            return meter.read()

        name = self._session.name("orders")
        sql = self._postgres.sql
        sql(f"CREATE TABLE {name} (id bigint PRIMARY KEY, name text, price numeric, sold boolean, at timestamptz);"
            f"INSERT INTO {name} {ROWS.format(1, rows)}")
        sql(f"VACUUM ANALYZE {name}")
        with self._cluster.topic(f"bench.public.{name}", 1) as topic:
            with connector(name) as process:
                untimed = machine.until("the first record", lambda: last_id("--read-uncommitted"))
                self._session.require(untimed < rows, "the snapshot was too short to time; raise --rows")
                snapshot = copied(untimed, rows)
                self._postgres.write_backlog(name, rows, rows)
                stream = copied(rows, 2 * rows)
                outcome = {"snapshot, records/s": (rows - untimed) / snapshot.seconds, "stream, records/s": rows / stream.seconds,
                           **pipelines.costs(process, snapshot + stream, 2 * rows - untimed)}
            if (found := len(self._cluster.run("consume", topic, "-e", "-f", "."))) != 2 * rows:
                raise RuntimeError(f"{topic} has {found} records instead of {2 * rows}")
            if sink_binary:
                outcome["sink, records/s"] = self._sink_rate(sink_binary, name, topic, 2 * rows)
        machine.until("a free slot", lambda: sql("SELECT count(active_pid) FROM pg_replication_slots") == "0")
        sql(f"SELECT pg_drop_replication_slot('{name}'); DROP TABLE {name}")
        return outcome


def comparison(session: Session) -> None:
    rows = session.given.rows
    session.need_disk(rows * 4000)
    run = Trials(session)
    trials: dict[str, Callable[[], Outcome]] = {title: functools.partial(run.purlin, binary, rows) for title, binary in session.binaries.items()}
    if not session.given.no_peer:
        trials["Debezium"] = run.debezium(rows)
    session.compare(f"A table of {rows:,} rows", trials)


def larger(session: Session) -> None:
    rows = 10 * session.given.rows
    session.need_disk(rows * 4000)
    session.report.figures(f"A table of {rows:,} rows", {"Purlin": Trials(session).purlin(session.binary, rows)})


COMMAND = options.Command(
    {"comparison": comparison, "larger": larger},
    [options.BASELINE, *options.PEERS, options.repeat(3), options.whole("--rows", 300_000, "the rows of the snapshot, and of the backlog")],
    smoke=["--only comparison --no-peer --repeat 1 --rows 100"],
    not_smoked="larger runs the same trial on another server",
)
