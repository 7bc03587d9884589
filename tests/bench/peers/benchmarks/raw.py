"""Plain Kafka requests, for measurements that a client's retries and back-offs would blur."""

import dataclasses
import socket
import struct
import time
from collections.abc import Iterable, Sequence
from typing import Any

TIMEOUT_S = 300
#: A topic and the index of one of its partitions.
Partition = tuple[str, int]


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def varint(number: int) -> bytes:
    number = (number << 1) ^ (number >> 63)
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def record_batch(values: Sequence[bytes] = (b"x",), producer: int = -1) -> bytes:
    """Encodes records without keys. With a producer id, they are the first of that idempotent producer."""
    first = min(producer, 0)
    now = int(time.time() * 1000)
    records = (b"\0\0" + varint(at) + varint(-1) + varint(len(value)) + value + b"\0" for at, value in enumerate(values))
    checked = struct.pack(">hiqqqhii", 0, len(values) - 1, now, now, producer, first, first, len(values))
    checked += b"".join(varint(len(record)) + record for record in records)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


@dataclasses.dataclass(frozen=True)
class Placement:
    leader: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]


class Response:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def take(self, layout: str) -> tuple[Any, ...]:
        values = struct.unpack_from(">" + layout, self._data, self._at)
        self._at += struct.calcsize(">" + layout)
        return values

    def string(self) -> str:
        return str(self.take(f"{max(self.take('h')[0], 0)}s")[0].decode())

    def items(self) -> range:
        return range(self.take("i")[0])

    def numbers(self) -> tuple[int, ...]:
        return self.take(f"{self.take('i')[0]}i")


class Connection:
    """A connection to one node on loopback. Its writes send `batch` to each partition, with acks=all."""

    def __init__(self, port: int, batch: bytes = b"") -> None:
        self.batch = batch or record_batch()
        self._socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self._socket.makefile("rb")

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self._reader.close()
        self._socket.close()

    def _send(self, key: int, version: int, body: bytes) -> None:
        header = struct.pack(">hhi", key, version, 0) + string("peers")
        self._socket.sendall(struct.pack(">i", len(header) + len(body)) + header + body)

    def _receive(self) -> Response:
        if len(header := self._reader.read(8)) < 8:
            raise RuntimeError("the node has closed the connection")
        return Response(self._reader.read(int.from_bytes(header[:4], "big") - 4))

    def call(self, key: int, version: int, body: bytes) -> Response:
        self._send(key, version, body)
        return self._receive()

    def _create(self, topics: Iterable[bytes]) -> None:
        response = self.call(19, 4, array(topics) + struct.pack(">i?", 1000 * TIMEOUT_S, False))
        response.take("i")
        for _ in response.items():
            name, (error,), message = response.string(), response.take("h"), response.string()
            if error:
                raise RuntimeError(f"topic {name}: error {error}: {message}")

    def create(self, names: Iterable[str], partitions: int, replicas: int) -> None:
        self._create(string(name) + struct.pack(">ihii", partitions, replicas, 0, 0) for name in names)

    def create_placed(self, name: str, replicas: Iterable[Sequence[int]]) -> None:
        """Creates a topic with these replicas for each partition. The first one leads."""
        placed = (struct.pack(f">ii{len(nodes)}i", index, len(nodes), *nodes) for index, nodes in enumerate(replicas))
        self._create([string(name) + struct.pack(">ih", -1, -1) + array(placed) + array([])])

    def describe(self, names: Iterable[str]) -> dict[Partition, Placement]:
        response = self.call(3, 4, array(map(string, names)) + b"\0")
        response.take("i")
        for _ in response.items():
            response.take("i"), response.string(), response.take("i"), response.string()
        response.string(), response.take("i")
        found = {}
        for _ in response.items():
            _, name, _ = response.take("h"), response.string(), response.take("?")
            for _ in response.items():
                _, index, leader = response.take("hii")
                found[name, index] = Placement(leader, response.numbers(), response.numbers())
        return found

    def send_produce(self, partitions: Iterable[Partition]) -> None:
        topics: dict[str, list[bytes]] = {}
        for name, index in partitions:
            topics.setdefault(name, []).append(struct.pack(">ii", index, len(self.batch)) + self.batch)
        self._send(0, 3, struct.pack(">hhi", -1, -1, 30_000) + array(string(name) + array(rows) for name, rows in topics.items()))

    def receive_produce(self) -> set[Partition]:
        """Returns the partitions that acknowledged the oldest write in flight."""
        response = self._receive()
        written: set[Partition] = set()
        for _ in response.items():
            name = response.string()
            rows = [response.take("ihqq") for _ in response.items()]
            written.update((name, index) for index, error, _, _ in rows if not error)
        return written

    def produce(self, partitions: Iterable[Partition]) -> set[Partition]:
        self.send_produce(partitions)
        return self.receive_produce()
