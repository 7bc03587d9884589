"""One trial of a row on a system, and the warm-up that precedes a row's trials."""

import contextlib
import dataclasses
import functools
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from .. import clients, counts, disks, machine
from ..brokers.base import Cluster, addresses
from ..brokers.purlin import Purlin
from ..meter import CLIENT_COMPILING, Meter, device_reads_mb, memory_mb
from ..report import Outcome
from ..session import Session
from .rows import BRISK, Row, Shape
from .systems import System

RECORD_BYTES = 1024
#: Small fetches of a backlog warm a JVM up, as `BRISK` does for writes.
BRISK_FETCH_BYTES = 16_384
#: This much is written to a new node on the cloud volume before its trials.
FIRST_WRITES_MB = 200
#: So much follows a cold backlog unread, because Purlin's tail cache would serve it from memory.
CACHED_MB = 70
#: The length of the trial that counts system calls.
COUNTED_S = 0.5
CLIENTS: dict[str, Callable[[Session], clients.Client]] = {
    "franz-go": lambda session: clients.go(session, "keyed"), "Java": clients.Java, "librdkafka": clients.librdkafka,
}


@dataclasses.dataclass(frozen=True)
class Subject:
    """A system, and the running cluster that serves it."""

    system: System
    cluster: Cluster
    #: The cluster ends with this trial, so its topic need not be deleted.
    is_disposable: bool = False


def elections(cluster: Cluster) -> float:
    """A number that every election in a replicated Purlin raises."""
    return cluster.elections() if isinstance(cluster, Purlin) and cluster.setup.nodes > 1 else 0


def records_in(mb: int) -> int:
    return mb * 1_000_000 // RECORD_BYTES


class Trials:
    def __init__(self, session: Session) -> None:
        self._session = session
        self._given = session.given
        self._client = functools.cache(lambda name: CLIENTS[name](session))
        self._certificate = session.scratch / "certificate.pem"

    @functools.cached_property
    def tls_settings(self) -> dict[str, object]:
        """Makes a self-signed certificate for 127.0.0.1, which every broker gets."""
        machine.need("openssl", "openssl")
        words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=broker -addext subjectAltName=IP:127.0.0.1"
        key = machine.output(["openssl", *words.split(), "-out", self._certificate, "-keyout", "/dev/stdout"])
        keystore = self._certificate.with_name("keystore.pem")
        keystore.write_text(key + self._certificate.read_text())
        return {"ssl.keystore.location": keystore}

    @contextlib.contextmanager
    def _prepared(self, subject: Subject, row: Row, mb: int = 0) -> Iterator[list[str]]:
        """Creates a topic with the row's backlog, and yields the client's flags for a trial on it."""
        cluster = subject.cluster
        name, configs = self._session.name("keyed"), subject.system.topic_configs
        if subject.is_disposable:
            cluster.create(name, row.partitions, *configs)
        with contextlib.nullcontext(name) if subject.is_disposable else cluster.topic(name, row.partitions, *configs) as topic:
            plain = [f"-topic={topic}", f"-warm-up={self._given.warm_up}s", f"-time={self._given.time}s", *row.flags]
            flags = [*plain, f"-bootstrap={cluster.address}"]
            if row.shape in (Shape.BACKLOG, Shape.COLD):
                backlog = records_in(self._given.backlog_mb)
                unread = min(records_in(CACHED_MB), backlog) if row.shape is Shape.COLD else 0
                self._client(row.client).run([*flags, "-rate=0", f"-write={backlog + unread}"])
                plain.append(f"-read={backlog}")
            elif row.shape is Shape.SUSTAINED:
                plain.append(f"-write={records_in(mb or self._given.cloud_mb)}")
            if row.has_tls:
                yield [*plain, f"-bootstrap={addresses(cluster.second_ports)}", f"-ca={self._certificate}"]
            else:
                yield [*plain, f"-bootstrap={cluster.address}"]
        if not self._given.smoke:
            cluster.wait_for_deletions()

    def _run(self, subject: Subject, row: Row, flags: list[str], *meters: AbstractContextManager[object]) -> dict[str, float]:
        if row.shape is Shape.COLD:
            disks.evict(subject.cluster.folder)
        # Otherwise the device would stand idle while a broker that never syncs fills the page cache.
        needs_writeback = row.shape is Shape.SUSTAINED and not subject.system.syncs
        with disks.writing_back(subject.cluster.folder) if needs_writeback else contextlib.nullcontext():
            return self._client(row.client).run(flags, *meters)

    def measure(self, subject: Subject, row: Row) -> Outcome:
        cluster = subject.cluster
        if row.shape is Shape.SUSTAINED and isinstance(cluster, Purlin):
            # A node keeps its route for minutes, and each trial must show that it finds the better one.
            cluster.kill(1, signal.SIGTERM)
            cluster.launch(1)
            cluster.wait(1)
        with self._prepared(subject, row) as flags:
            self._session.settle(cluster)
            elected = elections(cluster)
            meter = Meter(cluster.pids)
            schedulings = counts.Schedulings(cluster.pids)
            device = counts.DeviceWrites(cluster.folder)
            read_before_mb = device_reads_mb(cluster.pids)
            done = self._run(subject, row, flags, device, schedulings, meter)
            # What a broker left for later counts too: Purlin's lazy segment syncs, and all of Kafka's writeback.
            if not self._given.smoke:
                disks.sync(cluster.folder)
            device.finish()
            usage = meter.read()
            records = done["records"] + (records_in(self._given.backlog_mb) if row.shape is Shape.COLD else 0)
            requests = max(done["requests"], 1)
            outcome = {"MB/s": records * RECORD_BYTES / 1e6 / done["seconds"], "CPU per record, µs": usage.cpu_s * 1e6 / records}
            if row.shape is Shape.SUSTAINED:
                outcome["sustained MB/s"] = records * RECORD_BYTES / 1e6 / device.seconds
                outcome["share of the bandwidth"] = outcome["sustained MB/s"] * 1e6 / disks.CLOUD_BYTES_PER_S
            if row.shape in (Shape.BACKLOG, Shape.COLD):
                outcome["MB from the device"] = device_reads_mb(cluster.pids) - read_before_mb
            if row.shape is Shape.COLD:
                is_cold = outcome["MB from the device"] >= self._given.backlog_mb * 0.9
                self._session.require(is_cold, f"{subject.system.title} had part of the cold backlog in memory; raise --backlog-mb")
            outcome |= self._latencies(subject, row, done)
            outcome["memory, MB"] = memory_mb(cluster.pids)
            self._session.require(elections(cluster) == elected, f"{row.title}, {subject.system.title}: the load cost an election")
        outcome["records per request"] = done["records"] / requests
        outcome["schedulings per request"] = schedulings.total / requests
        if device.is_known:
            outcome["device writes per request"] = device.total / requests
            if done["sent"]:
                outcome["device bytes per byte"] = device.all_bytes / (done["sent"] * RECORD_BYTES)
        return outcome | usage.conditions | {key: done[key] for key in (CLIENT_COMPILING,) if key in done}

    def _latencies(self, subject: Subject, row: Row, done: dict[str, float]) -> dict[str, float]:
        if "end_to_end_ms" in done:
            # The time before the ack is not the consumer's lag.
            has_kept_up = done["end_to_end_ms"] - done["p99_ms"] < 1000 * (self._given.warm_up + self._given.time)
            self._session.require(has_kept_up, f"{row.title}, {subject.system.title}: a consumer fell behind, so its reads are missing from the cost")
        titles = {"p99_ms": "ack p99, ms", "end_to_end_p50_ms": "end-to-end p50, ms", "end_to_end_ms": "end-to-end p99, ms"}
        return {title: done[key] for key, title in titles.items() if key in done and row.has_latency}

    def count_system_calls(self, subject: Subject, row: Row) -> Outcome:
        with self._prepared(subject, row, FIRST_WRITES_MB) as flags, contextlib.closing(counts.SystemCalls(subject.cluster.pids)) as calls:
            done = self._run(subject, row, [*flags, f"-time={min(self._given.time, COUNTED_S)}s"], calls)
        return {"system calls per request": calls.total / max(done["requests"], 1)}

    def _conditions(self, subject: Subject, row: Row, flags: list[str]) -> Outcome:
        meter = Meter(subject.cluster.pids)
        return self._run(subject, row, flags, meter) | meter.read().conditions

    def warm_up(self, subject: Subject, row: Row, limit_s: float) -> None:
        """Runs the row at least once, and then until the compilers have settled or the time is up."""
        if self._given.smoke:
            return
        what = f"{subject.system.title}, {row.title}"
        deadline = time.monotonic() + limit_s
        if row.shape in (Shape.BACKLOG, Shape.COLD):
            with self._prepared(subject, row) as flags:
                if row.shape is Shape.BACKLOG and subject.cluster.is_jvm and limit_s:
                    brisk = [*flags, f"-fetch-bytes={BRISK_FETCH_BYTES}", f"-read={records_in(self._given.backlog_mb) // 2}"]
                    self._session.warm_up(f"{what}, small fetches", lambda: self._conditions(subject, row, brisk), limit_s / 2)
                self._session.warm_up(what, lambda: self._conditions(subject, row, flags), deadline - time.monotonic())
            return

        def trial() -> Outcome:
            with self._prepared(subject, row, FIRST_WRITES_MB) as flags:
                return self._conditions(subject, row, flags)

        self._session.warm_up(what, trial, limit_s)

    def warm_up_new_jvm(self, subject: Subject, limit_s: float) -> None:
        self.warm_up(subject, BRISK, limit_s)
