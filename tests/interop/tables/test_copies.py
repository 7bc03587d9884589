"""Whenever a pipeline exits with 0, both kinds of copy equal the database, whatever has happened before.

A seed decides the changes of rows, columns and keys, when topics grow and are compacted, and when pipelines are killed
or rebuilt. It does not decide their timing. A pipeline may stop only with advice, which the test then follows.
"""

import collections
import contextlib
import itertools
import json
import os
import random
import re
import shutil
import signal
import time

import pytest
from marks import soak
from purlin_cluster import Cluster, eventually
from shops import DECODE, Shop

TYPES = ("int", "bigint", "text", "numeric(9,2)", "numeric(12,4)")
# Few, so that a column often gets a name that another one has had.
NAMES = "abcdefg"
IDS = 40
ROLES = ("capture", "mirror", "lake")
COMPACTED = ("cleanup.policy=compact", "max.compaction.lag.ms=100", "min.cleanable.dirty.ratio=0")
# A killed pipeline can be deleted only once its session has expired.
SETTINGS = {"log.cleaner.backoff.ms": 50} | {
    f"group.consumer.{bound}{name}.ms": ms for bound in ("", "min.") for name, ms in (("session.timeout", 3000), ("heartbeat.interval", 300))
}


class Table:
    """Makes random statements for one table, and knows its columns."""

    def __init__(self, name, rng, may_compact):
        self.name, self.rng = name, rng
        self.columns = {"id": "int", "part": "int", "a": "text", "b": "numeric(9,2)"}
        self.id, self.part, self.is_wide = "id", "part", False
        # A compacted topic needs whole rows.
        self.identity = "FULL" if may_compact or rng.random() < 0.3 else "DEFAULT"

    @property
    def key(self):
        return f"{self.id}, {self.part}" if self.is_wide else self.id

    @property
    def others(self):
        return [name for name in self.columns if name not in (self.id, self.part)]

    def definition(self):
        columns = "".join(f"{name} {kind}, " for name, kind in self.columns.items())
        return f"CREATE TABLE {self.name} ({columns} CONSTRAINT {self.name}_pkey PRIMARY KEY ({self.key}));"

    def value(self, kind):
        number = self.rng.randrange(1000)
        if number < 100:
            return "NULL"
        if kind != "text":
            return f"{number / 7:.4f}::{kind}"
        # PostgreSQL stores a long one out of line, and leaves it out of updates that do not change it.
        return f"(SELECT string_agg(md5(n || '{number}'), '') FROM generate_series(1, 200) n)" if number > 950 else f"'t{number}'"

    def some(self):
        modulus = self.rng.choice((2, 3, 7, IDS))
        return f"{self.id} % {modulus} = {self.rng.randrange(modulus)}"

    def insert(self):
        def row():
            key = {self.id: self.rng.randrange(IDS), self.part: self.rng.randrange(2)}
            return ", ".join(str(key[name]) if name in key else self.value(kind) for name, kind in self.columns.items())

        rows = ", ".join(f"({row()})" for _ in range(self.rng.randint(1, 20)))
        return f"INSERT INTO {self.name} ({', '.join(self.columns)}) VALUES {rows} ON CONFLICT DO NOTHING"

    def update(self):
        name = self.rng.choice(self.others)
        return f"UPDATE {self.name} SET {name} = {self.value(self.columns[name])} WHERE {self.some()}"

    def move(self):
        old, new = self.rng.sample(range(IDS), 2)
        return f"DELETE FROM {self.name} WHERE {self.id} = {new}; UPDATE {self.name} SET {self.id} = {new} WHERE {self.id} = {old}"

    def delete(self):
        return f"DELETE FROM {self.name} WHERE {self.some()}"

    def truncate(self):
        return f"TRUNCATE {self.name}"

    def change_rows(self):
        changes = self.rng.choices((self.insert, self.update, self.move, self.delete, self.truncate), (30, 30, 15, 15, 1), k=self.rng.randint(1, 6))
        script = "".join(f"{change()};" for change in changes)
        return self.rng.choice((script, script, f"BEGIN; {script} COMMIT;", f"BEGIN; {script} ROLLBACK;"))

    def unused_name(self):
        return self.rng.choice([name for name in NAMES if name not in self.columns])

    def add(self):
        if len(self.others) > 3:
            return self.drop()
        name, kind = self.unused_name(), self.rng.choice(TYPES)
        self.columns[name] = kind
        return f"ALTER TABLE {self.name} ADD {name} {kind} {self.rng.choice(('', 'DEFAULT 7'))}"

    def drop(self):
        if len(self.others) == 1:
            return self.add()
        del self.columns[name := self.rng.choice(self.others)]
        return f"ALTER TABLE {self.name} DROP {name}"

    def rename(self):
        old, new = self.rng.choice(list(self.columns)), self.unused_name()
        self.columns[new] = self.columns.pop(old)
        self.id, self.part = (new if name == old else name for name in (self.id, self.part))
        return f"ALTER TABLE {self.name} RENAME {old} TO {new}"

    def retype(self):
        name, kind = self.rng.choice(self.others), self.rng.choice(TYPES)
        using = f"length({name}::text) + {self.id}" if self.columns[name] == "text" or self.rng.random() < 0.3 else name
        self.columns[name] = kind
        return f"ALTER TABLE {self.name} ALTER {name} DROP DEFAULT, ALTER {name} TYPE {kind} USING {using}"

    def rekey(self):
        self.is_wide = not self.is_wide
        doubles = f"DELETE FROM {self.name} x USING {self.name} y WHERE x.{self.id} = y.{self.id} AND x.{self.part} > y.{self.part}"
        return f"{doubles}; ALTER TABLE {self.name} DROP CONSTRAINT {self.name}_pkey, ADD PRIMARY KEY ({self.key})"

    def alter(self):
        return self.rng.choice((self.add, self.drop, self.rename, self.retype, self.rekey))() + ";"


def comparable(rows):
    """A copy learns of a new column only from a row, so a missing column counts as null."""
    cells = ({name: str(value) for name, value in row.items() if value is not None and name[0] != "_"} for row in rows)
    return sorted(json.dumps(row, sort_keys=True) for row in cells)


class Life:
    """One seed's database, with its three pipelines."""

    def __init__(self, shop, seed, counts):
        self.shop, self.rng, self.counts, self.history = shop, random.Random(seed), counts, []
        self.may_compact = self.rng.random() < 0.6
        self.tables = {name: Table(name, self.rng, self.may_compact) for name in ("left_side", "right_side")}
        self.running, self.partitions = {}, {}
        shop.tables = list(self.tables)

    def note(self, kind, detail=""):
        self.counts[kind] += 1
        self.history.append(f"{kind} {detail}"[-400:])

    def sql(self, kind, script):
        self.note(kind, script)
        self.shop.source.sql(script)

    def begin(self):
        for table in self.tables.values():
            self.sql("rows", f"{table.definition()} ALTER TABLE {table.name} REPLICA IDENTITY {table.identity}; {table.insert()}")
        self.open_topics()

    def open_topics(self):
        self.shop.configure("schemas = true")
        self.partitions = {self.shop.cluster.create_topic(self.shop.topic(table), 3): 3 for table in self.tables}
        self.shop.run("capture")
        self.shop.add_mirror(DECODE)
        self.shop.add_lake()
        self.empty("mirror")
        self.empty("lake")

    def close_topics(self):
        for role in ROLES:
            self.delete(role)
        for topic in self.partitions:
            self.shop.cluster.run("topic", "delete", topic, "--yes")

    def delete(self, role):
        self.kill(role)
        eventually(lambda: self.shop.cluster.run("connect", "delete", self.shop.folder / role, "--force"))

    def empty(self, role):
        if role == "lake":
            shutil.rmtree(self.shop.folder / "tables", ignore_errors=True)
        else:
            self.shop.copy.sql("".join(f"SET client_min_messages = error; DROP TABLE IF EXISTS {name}; {table.definition()}" for name, table in self.tables.items()))

    def kill(self, role, how=signal.SIGKILL):
        if process := self.running.pop(role, None):
            self.note("kills", f"{role} {how.name}")
            process.end(how)

    def start_or_kill(self):
        role = self.rng.choice(ROLES)
        if role in self.running:
            return self.kill(role, self.rng.choice((signal.SIGKILL, signal.SIGKILL, signal.SIGTERM)))
        self.note("starts", role)
        self.running[role] = self.shop.spawn(role)

    def capture(self):
        self.kill("capture")
        self.shop.run("capture")

    def pause(self):
        time.sleep(self.rng.random() * 0.5)

    def change_rows(self):
        self.sql("rows", self.rng.choice(list(self.tables.values())).change_rows())

    def alter(self):
        table = self.rng.choice(list(self.tables.values()))
        self.sql("alterations", "".join(table.alter() for _ in range(self.rng.choice((1, 1, 2, 3)))))

    def grow(self):
        topic = self.rng.choice(list(self.partitions))
        self.partitions[topic] += self.rng.randint(1, 2)
        self.note("growths", f"{topic} {self.partitions[topic]}")
        self.shop.cluster.run("topic", "alter", topic, "-p", self.partitions[topic], "--yes")

    def compact(self):
        if self.may_compact:
            topic, retention = self.rng.choice(list(self.partitions)), self.rng.choice((100, 3_600_000))
            self.note("compactions", f"{topic} {retention}")
            settings = (*COMPACTED, f"delete.retention.ms={retention}")
            self.shop.cluster.run("topic", "alter", topic, *(word for setting in settings for word in ("-c", setting)), "--yes")

    def rebuild(self, role=None):
        role = role or self.rng.choice(ROLES[1:])
        self.note("rebuilds", role)
        self.delete(role)
        if role == "mirror":
            # The sink takes a type that the source has never seen for the user's choice.
            self.capture()
        self.empty(role)

    def follow_advice(self, role, error):
        self.note("stops", f"{role}: {error[-500:]}")
        if statements := re.search(r"once you run: (.*;)", error):
            self.shop.copy.sql(statements[1])
        elif missing := re.search(r"table public\.(\w+) has no column (\w+)", error):
            kind = self.tables[missing[1]].columns[missing[2]]
            self.shop.copy.sql(f"ALTER TABLE {missing[1]} ADD {missing[2]} {kind}")
        elif "write the source's rows to a new topic" in error:
            self.close_topics()
            self.shop.name += "x"
            self.open_topics()
        else:
            assert "compaction has removed tombstones" in error and self.may_compact, error
            self.rebuild(role)

    def copied(self, role, table):
        if role == "mirror":
            return self.shop.rows(self.shop.copy, table)
        path = self.shop.folder / "tables" / table
        return self.shop.readers.duckdb(path) if (path / "metadata").exists() else []

    def compare(self, role=None):
        role = role or self.rng.choice(ROLES[1:])
        self.kill(role)
        self.capture()
        for _ in range(12):
            if not (done := self.shop.run(role, None)).returncode:
                break
            self.follow_advice(role, done.stderr)
        assert done.returncode == 0, "the advice does not end the stops"
        self.note("comparisons", role)
        for table in self.tables:
            assert comparable(self.copied(role, table)) == comparable(self.shop.rows(self.shop.source, table)), f"{role} of {table}"

    def run(self, steps):
        weights = {self.change_rows: 40, self.alter: 8, self.grow: 4, self.compact: 4, self.start_or_kill: 16, self.pause: 10, self.rebuild: 3, self.compare: 8}
        self.begin()
        for step in self.rng.choices(list(weights), list(weights.values()), k=steps):
            step()
        self.compare("mirror")
        self.compare("lake")


@pytest.fixture
def live(tmp_path, readers, postgres):
    """Runs the lives of some seeds, and returns what happened in them."""

    def live(seeds, steps):
        counts = collections.Counter()
        for seed in seeds:
            folder = tmp_path / str(seed)
            with Cluster(folder, http=False, settings=SETTINGS) as cluster, contextlib.ExitStack() as stack:
                life = Life(Shop(cluster, readers, postgres, f"life{seed}", folder), seed, counts)
                stack.callback(life.close_topics)
                try:
                    life.run(steps)
                except Exception as error:
                    error.add_note("\n".join([*life.history, f"to repeat it: PURLIN_TEST_SEED={seed} tests/interop/tables/run -m full -k copies_equal"]))
                    raise
            shutil.rmtree(folder)
            counts["seeds"] += 1
        return counts

    return live


@pytest.mark.parametrize("seed", [1, soak(2)])
def test_copies_equal_their_source(live, seed):
    counts = live([seed], steps=60)
    assert all(counts[kind] for kind in ("alterations", "growths", "compactions", "kills", "rebuilds", "stops")), counts


@pytest.mark.full
def test_copies_equal_their_source_for_long(live):
    deadline = time.monotonic() + float(os.environ.get("PURLIN_TEST_TABLES_SECONDS", 1200))
    seeds = itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(random.randrange(10**9)))
    print(dict(live([int(os.environ["PURLIN_TEST_SEED"])] if "PURLIN_TEST_SEED" in os.environ else seeds, steps=60)))
