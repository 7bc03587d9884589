"""A PostgreSQL server on loopback, with logical replication."""

import contextlib
import copy
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from purlin_cluster import ROOT, Process, free_port

# The server refuses to run as root.
NOBODY = 65_534


class Postgres:
    def __init__(self) -> None:
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        self.port = free_port()
        self.url = f"postgres://postgres@127.0.0.1:{self.port}/postgres"

    def database(self, name: str) -> "Postgres":
        """Creates another database in this server."""
        self.sql(f'CREATE DATABASE "{name}" STRATEGY file_copy')
        other = copy.copy(self)
        other.url = f"{self.url.rpartition('/')[0]}/{name}"
        return other

    def _psql(self) -> list:
        return [self.programs / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url]

    def sql(self, script: str) -> str:
        return subprocess.check_output(self._psql(), input=script, text=True, timeout=300)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[Callable[[str], None]]:
        """A transaction that has its id from the start, and commits at the end. Yields what runs a script in it."""
        with subprocess.Popen(self._psql(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:

            def run(script: str) -> None:
                print(f"{script}; SELECT 'done';", file=psql.stdin, flush=True)
                assert "done\n" in psql.stdout, script

            run("BEGIN; SET LOCAL statement_timeout = '60s'; SELECT pg_current_xact_id()")
            yield run
            run("COMMIT")


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    server = Postgres()
    template = subprocess.check_output([ROOT / "tests/interop/clients/install", "postgres", server.programs / "initdb"], text=True)
    user = {"user": NOBODY, "group": NOBODY} if os.geteuid() == 0 else {}
    # In the system's temporary directory, which that user can reach.
    with tempfile.TemporaryDirectory(prefix="purlin-postgres-") as folder:
        if user:
            os.chown(folder, NOBODY, NOBODY)
        subprocess.run(["cp", "-a", template.strip(), f"{folder}/data"], check=True)
        Path(folder, "data/postgresql.conf").write_text(
            f"port = {server.port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n"
            "wal_level = logical\nfsync = off\nshared_buffers = 16MB\ndynamic_shared_memory_type = mmap\n"
            # Both only cost time here: one would visit the databases of finished tests, and the other compile catalog queries.
            "autovacuum = off\njit = off\n"
        )
        with Process([server.programs / "postgres", "-D", "data"], f"{folder}/log", cwd=folder, **user) as process:
            process.wait_for("ready to accept connections")
            yield server
            process.end(signal.SIGQUIT)
