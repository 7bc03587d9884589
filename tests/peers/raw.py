"""The Kafka requests that `scale` and `churn` share, without a client's retries and back-offs."""

import socket
import struct
import time

from cluster import START_S_MAX


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def array(items):
    items = list(items)
    return struct.pack(">i", len(items)) + b"".join(items)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def record_batch(producer=-1):
    """One record with the value "x", as the first of an idempotent producer if one is given."""
    first = min(producer, 0)
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, producer, first, first, 1) + b"\x0e\0\0\0\x01\x02x\0"
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


class Response:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, layout):
        values = struct.unpack_from(">" + layout, self.data, self.at)
        self.at += struct.calcsize(">" + layout)
        return values

    def string(self):
        return self.take(f"{max(self.take('h')[0], 0)}s")[0].decode()

    def items(self):
        return range(self.take("i")[0])

    def numbers(self):
        return self.take(f"{self.take('i')[0]}i")


class Connection:
    """A connection to one node on loopback."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 2 * START_S_MAX)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")
        self.batch = record_batch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.reader.close()
        self.socket.close()

    def call(self, key, version, body):
        frame = struct.pack(">hhi", key, version, 0) + string("scale") + body
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        length, _ = struct.unpack(">ii", self.reader.read(8))
        return Response(self.reader.read(length - 4))

    def create(self, names, partitions, replicas):
        topics = array(string(name) + struct.pack(">ihii", partitions, replicas, 0, 0) for name in names)
        response = self.call(19, 4, topics + struct.pack(">i?", 1000 * START_S_MAX, False))
        response.take("i")
        for _ in response.items():
            name, (error,), message = response.string(), response.take("h"), response.string()
            if error:
                raise RuntimeError(f"topic {name}: error {error}: {message}")

    def describe(self, names):
        """Leader, replicas and ISR by topic and partition."""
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
                found[name, index] = leader, response.numbers(), response.numbers()
        return found

    def produce(self, partitions):
        """Writes a record to each with acks=all, and returns those that acknowledged it."""
        topics = {}
        for name, index in partitions:
            topics.setdefault(name, []).append(struct.pack(">ii", index, len(self.batch)) + self.batch)
        body = array(string(name) + array(rows) for name, rows in topics.items())
        response = self.call(0, 3, struct.pack(">hhi", -1, -1, 30_000) + body)
        written = set()
        for _ in response.items():
            name = response.string()
            rows = [response.take("ihqq") for _ in response.items()]
            written.update((name, index) for index, error, _, _ in rows if not error)
        return written
