"""A PostgreSQL server on loopback, with logical replication."""

import copy
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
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
        self.sql(f'CREATE DATABASE "{name}"')
        other = copy.copy(self)
        other.url = f"{self.url.rpartition('/')[0]}/{name}"
        return other

    def sql(self, script: str) -> str:
        command = [self.programs / "psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url]
        return subprocess.check_output(command, input=script, text=True, timeout=300)


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    server = Postgres()
    template = subprocess.check_output([ROOT / "tests/clients/install", "postgres", server.programs / "initdb"], text=True)
    user = {"user": NOBODY, "group": NOBODY} if os.geteuid() == 0 else {}
    # In the system's temporary directory, which that user can reach.
    with tempfile.TemporaryDirectory(prefix="purlin-postgres-") as folder:
        if user:
            os.chown(folder, NOBODY, NOBODY)
        subprocess.run(["cp", "-a", template.strip(), f"{folder}/data"], check=True)
        Path(folder, "data/postgresql.conf").write_text(
            f"port = {server.port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n"
            "wal_level = logical\nfsync = off\nshared_buffers = 16MB\ndynamic_shared_memory_type = mmap\n"
        )
        with Process([server.programs / "postgres", "-D", "data"], f"{folder}/log", cwd=folder, **user) as process:
            process.wait_for("ready to accept connections")
            yield server
            process.end(signal.SIGQUIT)
