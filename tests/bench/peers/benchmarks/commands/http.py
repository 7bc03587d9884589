"""The cost of writes and of open streams on the HTTP port; about two minutes.

  writes    Each connection has one write of 1 KiB records in flight, with acks=all, to one partition of one node. The
            same client speaks Kafka's protocol for the comparison, without a producer id.
  streams   The node's resident memory with many open streams, each of which gets ten records.

With --baseline, each row is also measured with that binary, in turns.
"""

import contextlib
import functools
import itertools
import socket

from .. import clients, options
from ..brokers.purlin import Purlin, port_of
from ..meter import Meter, memory_mb
from ..report import Outcome, against_first
from ..session import Session

#: The values of the client's -protocol, by their titles.
ROUTES = {"Kafka port": "kafka", "HTTP port": "v1", "with Idempotency-Key": "keyed", "Confluent's v2": "v2"}


def start(session: Session, build: str) -> Purlin:
    return session.start(functools.partial(Purlin, binary=session.binaries[build], title=build, has_http=True))


def trial(session: Session, cluster: Purlin, protocol: str, flags: list[str]) -> Outcome:
    port = cluster.ports[0] if protocol == "kafka" else port_of(cluster.nodes[0].http)
    meter = Meter(cluster.pids)
    with cluster.topic(session.name("posts"), 1) as topic:
        flags = [f"-port={port}", f"-protocol={protocol}", f"-topic={topic}", f"-time={session.given.time}s", *flags]
        records = clients.go(session, "posts").run(flags, meter)["records"]
    session.settle(cluster)
    usage = meter.read()
    return {"records/s": records / usage.seconds, "CPU per record, µs": usage.cpu_s * 1e6 / records, **usage.conditions}


def writes(session: Session) -> None:
    given = session.given
    session.need_disk((given.time + 1) * 1e9)
    own, *baselines = (start(session, build) for build in session.builds)
    for title, flags, routes in (
        (f"Single records, {given.connections} connections", [f"-connections={given.connections}"], list(ROUTES)),
        (f"Batches of {given.batch}, 8 connections", ["-connections=8", f"-records={given.batch}"], list(ROUTES)[:2]),
    ):
        trials = {route: functools.partial(trial, session, own, ROUTES[route], flags) for route in routes}
        pairs = against_first(trials)
        for baseline, route in itertools.product(baselines, routes[1:]):
            trials[f"{route}, baseline"] = functools.partial(trial, session, baseline, ROUTES[route], flags)
            pairs.append((route, f"{route}, baseline"))
        session.compare(title, trials, pairs)


def read_until(stream: socket.socket, wanted: bytes) -> None:
    seen = b""
    while wanted not in seen:
        if not (more := stream.recv(65536)):
            raise RuntimeError(f"a stream has ended: {seen!r}")
        seen += more


def stream_memory(session: Session, cluster: Purlin, stack: contextlib.ExitStack) -> Outcome:
    def send(request: str, wanted: bytes) -> socket.socket:
        connection = stack.enter_context(socket.create_connection(("127.0.0.1", port_of(address)), 300))
        connection.sendall(request.encode())
        read_until(connection, wanted)
        return connection

    cluster.create("streams", 6)
    address = cluster.nodes[0].http
    head = f"/v1/topics/streams/records HTTP/1.1\r\nHost: {address}\r\n"
    before_mb = memory_mb(cluster.pids, "VmRSS")
    opened = [send(f"GET {head}Accept: text/event-stream\r\n\r\n", b"position") for _ in range(session.given.streams)]
    for number in range(10):
        send(f"POST {head}Content-Length: 1024\r\n\r\n{f'record {number}':>1024}", b"offsets")
        for stream in opened:
            read_until(stream, b"record %d" % number)
    return {"MB before": before_mb, "MB with them": memory_mb(cluster.pids, "VmRSS")}


def streams(session: Session) -> None:
    figures = {}
    for build in session.builds:
        with contextlib.ExitStack() as stack:
            figures[build] = stream_memory(session, start(session, build), stack)
    session.report.figures(f"{session.given.streams:,} open streams", figures)


COMMAND = options.Command(
    {"writes": writes, "streams": streams},
    [options.repeat(3), options.time(2), options.whole("--connections", 64, "the connections that write single records"),
     options.whole("--batch", 512, "the records of a batch"), options.whole("--streams", 5000, "the open streams"), options.BASELINE],
    smoke=["--repeat 1 --time 0.05 --connections 2 --batch 2 --streams 3"],
)
