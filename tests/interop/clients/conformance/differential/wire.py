"""A Kafka client driven by the message schemas in Kafka's own jar. Messages are dicts."""

import gzip
import json
import re
import select
import socket
import struct
import zipfile
from typing import Any

Message = dict[str, Any]

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = bytes(16)
BATCH_HEADER = struct.Struct(">qiibIhiqqqhii")
GZIP, LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 1, 8, 16, 32


def within(versions: str, version: int) -> bool:
    """Whether a range such as `3+`, `0-2` or `none` holds the version."""
    if versions == "none":
        return False
    low, _, high = versions.replace("+", "-32767").partition("-")
    return int(low) <= version <= int(high or low)


def unsigned(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + unsigned(number >> 7)


def signed(number: int) -> bytes:
    return unsigned(number << 1 ^ number >> 63)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def encode_batch(batch: Message) -> bytes:
    """`Rows` holds (timestamp, key, value). The other keys override header fields."""
    rows, attributes = batch["Rows"], batch.get("Attributes", 0)
    first = rows[0][0] if rows else -1
    body = b""
    for delta, (timestamp, *texts) in enumerate(rows):
        record = b"\0" + signed(timestamp - first) + signed(delta)
        record += b"".join(signed(-1) if text is None else signed(len(text)) + text for text in texts) + b"\0"
        body += signed(len(record)) + record
    if attributes & 7 == GZIP:
        body = gzip.compress(body, mtime=0)
    latest = max((row[0] for row in rows), default=-1)
    producer = batch.get("ProducerId", -1), batch.get("ProducerEpoch", -1), batch.get("Sequence", -1)
    delta = batch.get("LastOffsetDelta", len(rows) - 1)
    covered = struct.pack(">hiqqqhii", attributes, delta, first, latest, *producer, len(rows)) + body
    crc = crc32c(covered) ^ batch.get("CrcError", 0)
    return struct.pack(">qiibI", batch.get("BaseOffset", 0), len(covered) + 9, -1, 2, crc) + covered


def decode_batches(data: bytes) -> list[Message]:
    """The whole batches, without the fields that a broker's clock or compressor decides."""
    batches = []
    while len(data) >= BATCH_HEADER.size:
        base, length, epoch, _, _, attributes, delta, _, latest, *producer, count = BATCH_HEADER.unpack_from(data)
        if len(data) < length + 12:
            break
        body, data = data[BATCH_HEADER.size : length + 12], data[length + 12 :]
        batches.append(
            {
                "BaseOffset": base,
                "LeaderEpoch": epoch,
                "Attributes": attributes,
                "LastOffsetDelta": delta,
                "MaxTimestamp": None if attributes & (LOG_APPEND_TIME | CONTROL) else latest,
                **dict(zip(("ProducerId", "ProducerEpoch", "Sequence"), producer)),
                "Count": count,
                "Body": gzip.decompress(body) if attributes & 7 == GZIP else None if attributes & 7 else body,
            }
        )
    return batches


class Codec:
    """Encodes or decodes one message in one version."""

    def __init__(self, schema: Message, version: int, data: bytes = b"") -> None:
        self.structs = {common["name"]: common["fields"] for common in schema.get("commonStructs", [])}
        self.version = version
        self.flexible = within(schema["flexibleVersions"], version)
        self.data, self.at = data, 0

    def present(self, fields: list[Message]) -> list[Message]:
        return [field for field in fields if within(field["versions"], self.version) and "tag" not in field]

    def length(self, length: int, form: str) -> bytes:
        return unsigned(length + 1) if self.flexible else struct.pack(form, length)

    def write_struct(self, fields: list[Message], message: Message) -> bytes:
        unknown = message.keys() - {field["name"] for field in fields}
        assert not unknown, f"unknown fields: {unknown}"
        parts = [self.write(field, field["type"], message.get(field["name"], ...)) for field in self.present(fields)]
        return b"".join(parts) + (b"\0" if self.flexible else b"")

    def write(self, field: Message, kind: str, value: Any) -> bytes:
        """`...` stands for the field's default."""
        default = str(field.get("default", "")).lower()
        if kind in NUMBERS:
            value = (default == "true" if kind == "bool" else int(default or "0", 0)) if value is ... else value
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return NO_ID if value is ... else bytes(value)
        form = ">h" if kind == "string" else ">i"
        is_struct = kind[0].isupper()
        if value is None or (value is ... and default == "null"):
            if within(field.get("nullableVersions", "none"), self.version):
                return b"\xff" if is_struct else self.length(-1, form)
            value = ...
        if is_struct:
            is_nullable = kind == field["type"] and within(field.get("nullableVersions", "none"), self.version)
            return b"\1" * is_nullable + self.write_struct(field.get("fields") or self.structs[kind], value)
        value = [] if value is ... else value
        if kind.startswith("[]"):
            return self.length(len(value), form) + b"".join(self.write(field, kind[2:], item) for item in value)
        data = b"".join(map(encode_batch, value)) if kind == "records" else value or b""
        data = data.encode() if isinstance(data, str) else data
        return self.length(len(data), form) + data

    def take(self, count: int) -> bytes:
        self.at += count
        return self.data[self.at - count : self.at]

    def number(self, form: str) -> Any:
        return struct.unpack(form, self.take(struct.calcsize(form)))[0]

    def varint(self) -> int:
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.varint() << 7

    def read_tags(self, fields: list[Message]) -> Message:
        tagged, message = {int(field["tag"]): field for field in fields if "tag" in field}, {}
        for _ in range(self.varint() if self.flexible else 0):
            tag, size = self.varint(), self.varint()
            end = self.at + size
            if tag in tagged:
                message[tagged[tag]["name"]] = self.read(tagged[tag], tagged[tag]["type"])
            self.at = end
        return message

    def read_struct(self, fields: list[Message]) -> Message:
        message = {field["name"]: self.read(field, field["type"]) for field in self.present(fields)}
        return message | self.read_tags(fields)

    def read(self, field: Message, kind: str) -> Any:
        if kind in NUMBERS:
            return self.number(">" + NUMBERS[kind])
        if kind == "uuid":
            return self.take(16)
        if kind[0].isupper():
            nullable = kind == field["type"] and within(field.get("nullableVersions", "none"), self.version)
            if nullable and self.number(">b") < 0:
                return None
            return self.read_struct(field.get("fields") or self.structs[kind])
        length = self.varint() - 1 if self.flexible else self.number(">h" if kind == "string" else ">i")
        if length < 0:
            return None
        if kind.startswith("[]"):
            return [self.read(field, kind[2:]) for _ in range(length)]
        data = self.take(length)
        return data.decode() if kind == "string" else decode_batches(data) if kind == "records" else data


def load_schemas(jar: str) -> dict[str, Message]:
    with zipfile.ZipFile(jar) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
        texts = (re.sub(r"(?m)^\s*//.*$", "", archive.read(name).decode()) for name in names)
        return {schema["name"]: schema for schema in map(json.loads, texts)}


class Client:
    """One connection, opened again after the broker closes it. `login` is a user and a password."""

    def __init__(
        self, address: str, schemas: dict[str, Message], client_id: str = "test", login: tuple[str, str] | None = None
    ) -> None:
        self.address, self.schemas, self.client_id, self.login = address, schemas, client_id, login
        self.socket: socket.socket | None = None

    def connect(self) -> socket.socket:
        if not self.socket:
            host, _, port = self.address.rpartition(":")
            self.socket = socket.create_connection((host, int(port)), timeout=60)
            if self.login:
                self.call("SaslHandshake", 1, {"Mechanism": "PLAIN"})
                response = self.call("SaslAuthenticate", 1, {"AuthBytes": "\0".join(["", *self.login])})
                assert response.get("ErrorCode") == 0, response
        return self.socket

    def close(self) -> None:
        if self.socket:
            self.socket.close()
        self.socket = None

    def send(self, api: str, version: int, request: Message) -> None:
        schema = self.schemas[api + "Request"]
        codec = Codec(schema, version)
        frame = struct.pack(">hhih", schema["apiKey"], version, 0, len(self.client_id)) + self.client_id.encode()
        frame += (b"\0" if codec.flexible else b"") + codec.write_struct(schema["fields"], request)
        self.connect().sendall(struct.pack(">i", len(frame)) + frame)

    def has_response(self) -> bool:
        return bool(select.select([self.connect()], [], [], 0)[0])

    def receive(self, api: str, version: int) -> Message:
        with self.connect().makefile("rb") as stream:
            size = stream.read(4)
            data = stream.read(int.from_bytes(size, "big"))
        if not size:
            self.close()
            return {"Closed": True}
        schema = self.schemas[api + "Response"]
        codec = Codec(schema, version, data[4:])
        if api != "ApiVersions":
            codec.read_tags([])
        return codec.read_struct(schema["fields"])

    def call(self, api: str, version: int, request: Message) -> Message:
        self.send(api, version, request)
        return self.receive(api, version)
