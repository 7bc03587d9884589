"""The cost of schema validation, and the time to load a registry; under three minutes.

  validation   One connection sends the same uncompressed batch of Avro records again and again, so that the client
               costs almost nothing.
  loading      Restarts of one node, until its registry responds.
"""

import functools
import hashlib
import json
import signal
import struct
import time
import uuid
from collections.abc import Iterator

from .. import machine, options, raw
from ..brokers.base import http
from ..brokers.purlin import Purlin
from ..report import Outcome, against_first
from ..session import Session

VALIDATED = "confluent.value.schema.validation=true"
MODES = {"none": [], "ids": [VALIDATED], "ids and payloads": [VALIDATED, "purlin.schema.validation.mode=full"]}
FIELDS = [{"name": "id", "type": "long"}, {"name": "paid", "type": "boolean"}, {"name": "note", "type": "string"}]
BATCH_BYTES = 128 * 1024
IN_FLIGHT = 8
PAGE_VERSIONS = 500
WITH_REGISTRY = functools.partial(Purlin, has_registry=True)


@functools.cache
def batch(schema_id: int, record_bytes: int) -> bytes:
    note = b"x" * (record_bytes - 14)
    value = struct.pack(">bi", 0, schema_id) + raw.varint(1 << 40) + b"\x01" + raw.varint(len(note)) + note
    return raw.record_batch([value] * (BATCH_BYTES // record_bytes))


def produce(session: Session, cluster: Purlin, configs: list[str], record_bytes: int) -> Outcome:
    schema = {"schema": json.dumps({"type": "record", "name": "Order", "fields": FIELDS})}
    with cluster.topic(session.name("orders"), 1, *configs) as topic:
        registered = json.loads(http(f"{cluster.nodes[0].registry_url}/subjects/{topic}-value/versions", schema))
        with raw.Connection(cluster.ports[0], batch(registered["id"], record_bytes)) as connection:
            partitions = {(topic, 0)}
            count = max(IN_FLIGHT, session.given.mb * 10**6 // len(connection.batch))
            machine.until("the first write", lambda: connection.produce(partitions), limit_s=raw.TIMEOUT_S)
            began = time.monotonic()
            for number in range(count + IN_FLIGHT):
                if number >= IN_FLIGHT and not connection.receive_produce():
                    raise RuntimeError(f"{topic} refused a write")
                if number < count:
                    connection.send_produce(partitions)
            return {"MB/s": count * len(connection.batch) / 1e6 / (time.monotonic() - began)}


def validation(session: Session) -> None:
    cluster = session.start(WITH_REGISTRY)
    for record_bytes in (100, 1000):
        trials = {mode: functools.partial(produce, session, cluster, configs, record_bytes) for mode, configs in MODES.items()}
        session.compare(f"Validation of {record_bytes:,}-byte records", trials, against_first(trials), warm=False)
    if not cluster.metric('purlin_schema_validation_batches_total{outcome="accepted"'):
        raise RuntimeError("nothing was validated")


def entries(number: int) -> Iterator[object]:
    """Yields a distinct schema and its version, as a backup holds them. A subject has ten versions."""
    text = json.dumps({"type": "record", "name": "Order", "doc": str(number), "fields": FIELDS}, separators=(",", ":"))
    guid = str(uuid.UUID(bytes=hashlib.md5(text.encode(), usedforsecurity=False).digest()))
    content = {"schemaType": "AVRO", "schema": text, "references": []}
    yield {"schema": {"context": "", "id": number + 1, "guid": guid, "content": content}}
    yield {"version": {"subject": f"topic-{number // 10}-value", "version": number % 10 + 1, "id": number + 1, "deleted": False}}


def restart(cluster: Purlin, versions: int) -> Outcome:
    cluster.kill(1, signal.SIGTERM)
    began = time.monotonic()
    cluster.launch(1)
    cluster.wait(1)
    http(f"{cluster.nodes[0].registry_url}/schemas/ids/{versions}")
    outcome = {"start to first response, s": time.monotonic() - began, "of which replay, s": cluster.metric("purlin_registry_load_seconds")}
    if (loaded := cluster.metric("purlin_registry_versions")) != versions:
        raise RuntimeError(f"{loaded} of {versions} versions were loaded")
    return outcome


def loading(session: Session) -> None:
    trials = {}
    for versions in (session.given.versions, 10 * session.given.versions):
        cluster = session.start(WITH_REGISTRY)
        for first in range(0, versions, PAGE_VERSIONS):
            page = [entry for number in range(first, min(first + PAGE_VERSIONS, versions)) for entry in entries(number)]
            http(f"{cluster.nodes[0].registry_url}/purlin/v1/import", {"entries": page})
        trials[f"{versions:,} versions"] = functools.partial(restart, cluster, versions)
    session.compare("Loading a registry", trials, against_first(trials), warm=False)


COMMAND = options.Command(
    {"validation": validation, "loading": loading},
    [options.repeat(9), options.whole("--mb", 256, "what a trial writes"),
     options.whole("--versions", 10_000, "the size of the smaller registry; the larger has ten times as many")],
    smoke=["--repeat 1 --mb 1 --versions 2"],
)
