"""The edges of every type, from every kind of schema, as three engines read and filter them."""

import base64
import json
import operator
import re
import struct
from decimal import Decimal
from typing import Any

import pytest
from marks import soak
from sinks import Sink

# Each list has values as they are sent. A pair also has the value that is read, with bytes in hexadecimal.
UUIDS = ["00000000-0000-0000-0000-000000000001", "f79c3e09-677c-4bbd-a479-3f349cb785e7"]
INTS, LONGS = [-(2**31), 2**31 - 1, 0], [-(2**63), 2**63 - 1, 2**53 + 1]
DOUBLES = [-1.7976931348623157e308, 5e-324, 9.5, 10]
FLOATS = ["NaN", "-Infinity", -0.0, (0.1, struct.unpack("f", struct.pack("f", 0.1))[0])]
STRINGS = ["", 'a"\\\n\0', "\uffff", "😀" * 15 + "\U0010ffff" * 9]
DATES, TIMES = ["0001-01-01", "1969-12-31", "9999-12-31"], ["00:00:00", "23:59:59.999999"]
LOCAL = ["0001-01-02T00:00:00", "1969-12-31T23:59:59.999999", "9999-12-30T23:59:59.999999"]
INSTANTS = [f"{it}Z" for it in LOCAL] + ["2026-01-01T00:30:00+01:00"]
NANOS = [("1969-12-31T23:59:59.999999999Z", "1969-12-31T23:59:59.999999Z")]
NESTED = [[], [None], [{"a": None}, {"a": []}, {"a": [1, None, 2]}]]


def binary(*values: bytes) -> list[Any]:
    return [(base64.b64encode(it).decode(), it.hex()) for it in values]


def as_json(*values: Any) -> list[Any]:
    return [(it, json.dumps(it, separators=(",", ":"))) for it in values]


def decimals(precision: int) -> list[str]:
    return [f"{sign}{'9' * (precision - 2)}.99" for sign in ("-", "")] + ["-0.01", "1.28"]


def logical(base: str, name: str, /, **more: Any) -> dict[str, Any]:
    return {"type": base, "logicalType": name} | more


def array(items: Any) -> dict[str, Any]:
    return {"type": "array", "items": items}


def record(name: str, /, **fields: Any) -> dict[str, Any]:
    unions = {field: ["null", *(kind if isinstance(kind, list) else [kind])] for field, kind in fields.items()}
    return {"type": "record", "name": name, "fields": [{"name": k, "type": v, "default": None} for k, v in unions.items()]}


BYTES = binary(b"", b"\x7f", b"\x80" + b"\xff" * 70)

# The type in the source, the column's type, and the values.
COLUMNS: dict[str, list[tuple[Any, str, list[Any]]]] = {
    "declared": [(kind, kind, values) for kind, values in [
        ("boolean", [True, False]), ("int", INTS), ("long", LONGS), ("float", FLOATS), ("double", DOUBLES),
        ("decimal(9,2)", decimals(9)), ("decimal(18,2)", decimals(18)), ("decimal(19,2)", ["-1.29", "1.28"]),
        ("decimal(38,2)", decimals(38)), ("date", DATES), ("time", TIMES), ("timestamp", LOCAL),
        ("timestamptz", INSTANTS + NANOS), ("string", STRINGS), ("uuid", UUIDS), ("binary", BYTES),
        ("binary", binary(b"\xff" * 70)), ("fixed[2]", binary(b"\0\0", b"\xff\xff")),
        ("fixed[70]", binary(b"a" * 70, b"b" * 70)), ("list<struct<a: list<int>>>", NESTED),
        ("map<date, list<string>>", [{}, {"1969-12-31": None, "2026-01-01": ["x"]}]),
        ('struct<"a b": int, größe: long>', [{"a b": 1, "größe": None}]),
    ]],
    "avro": [
        ("boolean", "boolean", [True, False]), ("int", "int", INTS), ("long", "long", LONGS),
        ("float", "float", FLOATS), ("double", "double", DOUBLES), ("string", "string", STRINGS),
        ("bytes", "binary", BYTES), ({"type": "fixed", "name": "F", "size": 2}, "binary", binary(b"\0\xff")),
        ({"type": "enum", "name": "E", "symbols": ["A", "B"]}, "string", ["B"]),
        (logical("string", "uuid"), "string", UUIDS), (logical("fixed", "uuid", name="U", size=16), "string", UUIDS),
        (logical("bytes", "decimal", precision=38, scale=2), "decimal(38,2)", decimals(38)),
        (logical("fixed", "decimal", name="D", size=2, precision=4, scale=2), "decimal(4,2)", decimals(4)),
        (logical("bytes", "decimal", precision=39, scale=2), "string", decimals(39)),
        (logical("bytes", "big-decimal"), "string", ["-1.250"]), (logical("int", "date"), "date", DATES),
        (logical("int", "time-millis"), "time", ["23:59:59.999"]), (logical("long", "time-micros"), "time", TIMES),
        (logical("long", "timestamp-millis"), "timestamptz", [(-1, "1969-12-31T23:59:59.999Z")]),
        (logical("long", "timestamp-micros"), "timestamptz", INSTANTS),
        (logical("long", "timestamp-nanos"), "timestamptz", NANOS),
        (logical("long", "local-timestamp-micros"), "timestamp", LOCAL),
        (logical("fixed", "duration", name="P", size=12), "struct<months: long, days: long, milliseconds: long>",
         [{"months": 1, "days": 2, "milliseconds": 2**32 - 1}]),
        (array(["null", record("Item", a=array(["null", "int"]))]), "list<struct<a: list<int>>>", NESTED),
        # The typed view labels these, since they look like the branch of a union.
        ({"type": "map", "values": ["null", "int"]}, "map<string, int>",
         [{}, {"map": 1}, ({"map": {"null": None}}, {"null": None})]),
        (record("Box", Box="Item"), "struct<Box: struct<a: list<int>>>",
         [({"Box": {"Box": {"a": [1]}}}, {"Box": {"a": [1]}})]),
        (["int", "string"], "string", as_json(1, "1")), (record("Empty"), "string", as_json({})),
        (record("Link", next="Link"), "struct<next: string>", [({"next": {"next": None}}, {"next": '{"next":null}'})]),
    ],
    "protobuf": [
        ("optional bool", "boolean", [True, False]), ("optional sint32", "int", INTS), ("optional int64", "long", LONGS),
        ("optional uint32", "long", [2**32 - 1]), ("optional fixed64", "decimal(20,0)", ["0", str(2**64 - 1)]),
        ("optional float", "float", FLOATS), ("optional double", "double", DOUBLES),
        ("optional string", "string", STRINGS), ("optional bytes", "binary", BYTES),
        ("optional Color", "string", ["RED", (7, "7")]),
        ("google.protobuf.Timestamp", "timestamptz", INSTANTS + NANOS), ("google.protobuf.Duration", "string", ["-3s"]),
        ("google.protobuf.Int64Value", "long", LONGS), ("google.protobuf.Struct", "string", as_json({"a": [True]})),
        ("google.protobuf.Any", "string", as_json({"@type": "x/Empty"})), ("Empty", "string", as_json({})),
        ("Choice", "struct<n: int, next: string>",
         [({"n": 0}, {"n": 0, "next": None}), ({"next": {"n": 1}}, {"n": None, "next": '{"n":1}'})]),
        ("Plain", "struct<n: decimal(20,0), b: boolean, s: string, l: list<int>, m: map<long, string>>",
         [({}, {"n": "0", "b": False, "s": "", "l": [], "m": {}}),
          {"n": "1", "b": True, "s": "x", "l": [0, 1], "m": {"-1": "RED"}}]),
    ],
    "json": [
        ({"type": "boolean"}, "boolean", [True, False]), ({"type": "integer"}, "long", [*LONGS, (1.0, 1)]),
        ({"type": "number"}, "double", DOUBLES), ({"type": ["string", "null"]}, "string", STRINGS),
        ({"enum": ["a", "b"]}, "string", ["b"]), ({"type": "string", "format": "uuid"}, "string", UUIDS),
        ({"type": "string", "format": "date"}, "date", DATES),
        ({"type": "string", "format": "time"}, "string", ["10:00:00+01:00"]),
        ({"type": "string", "format": "date-time"}, "timestamptz", INSTANTS + NANOS),
        (array({"properties": {"a": {"oneOf": [{"type": "null"}, array({"type": ["integer", "null"]})]}}}),
         "list<struct<a: list<long>>>", NESTED),
        ({"type": "object", "additionalProperties": {"type": "number"}}, "map<string, double>", [{}, {"k": 0.5}]),
        ({"type": ["integer", "string"]}, "string", as_json(1, "1")), ({"$ref": "#"}, "string", as_json({"c0": True})),
    ],
}

PROTOBUF_TYPES = """
enum Color { NONE = 0; RED = 1; }
message Empty {}
message Choice { oneof one { int32 n = 1; Choice next = 2; } }
message Plain { uint64 n = 1; bool b = 2; string s = 3; repeated int32 l = 4; map<sint64, Color> m = 5; }
"""


def register(sink: Sink, source: str, text: str) -> tuple[str, ...]:
    """Each schema gets its own subject, so that the registry allows any change."""
    subject = f"{sink.name}-{abs(hash(text))}"
    sink.cluster.run("schema", "register", subject, "-", "--type", source, input=text)
    return "--schema", subject


def define(sink: Sink, source: str, fields: dict[str, Any], settings: str = "", types: str = PROTOBUF_TYPES) -> tuple[str, ...]:
    """Writes the pipeline's file, and returns the flags that produce records with these fields."""
    if source == "declared":
        columns = ", ".join(f"{name} = {json.dumps(kind)}" for name, kind in fields.items())
        sink.configure(f"columns = {{ {columns} }}\n{settings}")
        return ()
    sink.configure(f"{settings}\n[decode]")
    if source == "protobuf":
        imports = (f'import "google/protobuf/{it}.proto";' for it in ("any", "duration", "struct", "timestamp", "wrappers"))
        body = (f"{kind} {name} = {number};" for number, (name, kind) in enumerate(fields.items(), 1))
        text = f'syntax = "proto3"; {"".join(imports)} {types} message Row {{ {"".join(body)} }}'
        return *register(sink, source, text), "--message", "Row"
    schema = record("Row", **fields) if source == "avro" else {"type": "object", "properties": fields}
    return register(sink, source, json.dumps(schema))


def send(sink: Sink, values: list[Any], flags: tuple[str, ...] = ()) -> None:
    sink.cluster.produce(sink.name, ({"value": json.dumps(it), "timestamp": 0} for it in values), *flags)


def dead_letters(sink: Sink) -> str:
    sink.cluster.create_topic(f"{sink.name}-bad")
    return f'[dead_letter]\ntopic = "{sink.name}-bad"'


def assert_rows(sink: Sink, expected: list[dict[str, Any]]) -> list[dict[str, Any]]:
    columns = list(expected[0])
    rows = sink.readers.all(sink.path, columns=columns)
    assert rows == sink.readers.normal(sink.path, expected, columns)
    return rows


def assert_filters(sink: Sink, rows: list[dict[str, Any]], column: str, signs: tuple[str, ...] = ("<=", ">=")) -> None:
    """A bound that is too narrow hides the least or the greatest value."""
    values = [row[column] for row in rows if row[column] not in (None, "NaN", float("-inf"))]
    for sign in signs:
        compare, edge = {"<=": (operator.le, min(values)), ">=": (operator.ge, max(values))}[sign]
        # The engines disagree on the order of NaN and of UUIDs.
        if any(row[column] in ("NaN", *UUIDS) for row in rows):
            sign, compare = "=", operator.eq
        expected = [row["_offset"] for row in rows if row[column] is not None and compare(row[column], edge)]
        found = sink.readers.all(sink.path, (column, sign, edge), ["_offset", column])
        assert sorted(row["_offset"] for row in found) == sorted(expected), (column, sign, edge)


@pytest.mark.parametrize("filters", ["some", pytest.param("all", marks=pytest.mark.full)])
@pytest.mark.parametrize("source", COLUMNS)
def test_every_type_is_read_as_it_was_sent(sink: Sink, source: str, filters: str) -> None:
    columns = {f"c{index}": column for index, column in enumerate(COLUMNS[source])}
    sent: list[dict[str, Any]] = [{} for _ in range(6)]
    expected = [dict.fromkeys(columns) | {"_offset": offset} for offset in range(6)]
    for name, (_, _, values) in columns.items():
        for offset, value in enumerate(values):
            sent[offset][name], expected[offset][name] = value if isinstance(value, tuple) else (value, value)
    sink.create_topic()
    send(sink, sent, define(sink, source, {name: column[0] for name, column in columns.items()}))
    checked = sink.check()
    for name, (_, kind, _) in columns.items():
        assert f"column {name}: {kind}\n" in checked
    assert sink.run().count("nanoseconds are cut") == 1
    rows = assert_rows(sink, expected)
    # Bounds depend only on the column's type, so CI divides the types among the sources.
    share = {"avro": ("int", "time"), "protobuf": ("float",), "json": ("double",)}.get(source, (
        "decimal(9,2)", "decimal(19,2)", "timestamptz", "string", "uuid", "binary", "fixed[70]",
    ))
    for name, (_, kind, _) in columns.items():
        if "<" not in kind and (filters == "all" or kind in share):
            assert_filters(sink, rows, name)
    if source == "declared":
        for where, count in [(("c3", "is nan"), 1), (("c0", "is null"), 4), (("c0", "is not null"), 2)]:
            assert len(sink.readers.all(sink.path, where, [where[0]])) == count


def versions(source: str) -> list[tuple[dict[str, Any], str]]:
    """An old, a new and an incompatible version, each with its Protobuf types."""
    if source == "protobuf":
        old, new = "message Item { int32 a = 1; }", "message Item { int32 a = 1; string b = 2; }"
        return [
            ({"id": "int32", "price": "float", "items": "repeated Item", "gone": "string"}, old),
            ({"id": "int64", "price": "double", "items": "repeated Item", "added": "string"}, new),
            ({"id": "int64", "price": "string"}, ""),
        ]
    ids: list[Any] = ["int", "long"]
    text: Any = "string"
    sizes = [(5, 2), (25, 2), (25, 3)]
    prices: list[Any] = [f"decimal{it}" for it in sizes]
    items: list[Any] = ["list<struct<a: int>>", "list<struct<a: int, b: string>>"]
    if source == "avro":
        prices = [logical("bytes", "decimal", precision=precision, scale=scale) for precision, scale in sizes]
        items = [array(record("Item", a="int")), array(record("Item", a="int", b=text))]
    elif source == "json":
        ids, text = [{"type": "integer"}] * 2, {"type": "string"}
        prices = [{"type": "number"}, {"type": "number"}, text]
        items = [array({"properties": {"a": ids[0]}}), array({"properties": {"a": ids[0], "b": text}})]
    return [
        ({"id": ids[0], "price": prices[0], "items": items[0], "gone": text}, ""),
        ({"id": ids[1], "price": prices[1], "items": items[1], "added": text}, ""),
        ({"id": ids[1], "price": prices[2]}, ""),
    ]


@pytest.mark.parametrize("source", ["declared", "protobuf", soak("avro"), soak("json")])
def test_versions_share_a_table_until_one_is_incompatible(sink: Sink, source: str) -> None:
    sink.create_topic()
    settings = dead_letters(sink)
    values = [
        {"id": -1, "price": -9.5, "items": [{"a": 1}], "gone": "x"},
        {"id": 2**40, "price": 1e12, "items": [{"a": 2, "b": "y"}], "added": "z"},
        {"id": 3, "price": "1.25"},
    ]
    expected = []
    for offset, version in enumerate([0, 1, 0, 2]):
        fields, types = versions(source)[version]
        value = values[version]
        send(sink, [value], define(sink, source, fields, settings, types))
        if version < 2:
            filled = {"items": [{"b": None} | value["items"][0]], "price": f"{value['price']:.2f}", "_offset": offset}
            expected.append({"gone": None, "added": None} | value | filled)
            # Declared columns change between runs. Schemas also interleave within one.
            if offset == 0 or source == "declared":
                sink.run()
    assert 'column "price" is' in sink.run(status=1)
    assert sink.cluster.consume(f"{sink.name}-bad") == []
    rows = assert_rows(sink, expected)
    for column in ("id", "price", "added"):
        assert_filters(sink, rows, column, ("<=",))
    # The refusal's advice.
    stored = sink.table().schema().find_type("price")
    sink.configure(f'columns = {{ price = "{stored}" }}\n{"" if source == "declared" else "[decode]"}')
    sink.run()
    assert sink.select("_offset, price")[3:] == [(3, Decimal("1.25"))]


@pytest.mark.parametrize("count", [1000, pytest.param(100_000, marks=pytest.mark.full)])
@pytest.mark.parametrize("source", ["avro", soak("json"), soak("declared"), soak("protobuf")])
def test_one_bad_value_makes_one_dead_letter(sink: Sink, source: str, count: int) -> None:
    kinds, bad, settings = {
        "declared": (("long", "list<long>"), 9.5, ""),
        "avro": (("long", array(logical("long", "timestamp-millis"))), 2**63 - 1, ""),
        "protobuf": (("int64", "repeated uint64"), 2**63, 'columns = { parts = "list<long>" }\n'),
        "json": (({"type": "integer"}, array({"type": "integer"})), 2**63, ""),
    }[source]
    sink.create_topic()
    flags = define(sink, source, {"id": kinds[0], "parts": kinds[1]}, settings + dead_letters(sink))
    send(sink, [{"id": it, "parts": [1, bad if it == count - 3 else 2]} for it in range(count)], flags)
    sink.run()
    (letter,) = sink.cluster.consume(f"{sink.name}-bad")
    assert "parts[1]" in str(letter["headers"]) and f"offset {count - 3}" in str(letter["headers"])
    assert sink.select("id, _offset, len(parts)") == [(it, it, 2) for it in range(count) if it != count - 3]
    assert len(sink.readers.all(sink.path, ("id", ">=", count - 4))) == 3


def test_a_write_that_threads_share_keeps_its_order_and_names_its_bad_records(sink: Sink) -> None:
    sink.create_topic()
    sink.configure('columns = { id = "long", text = "string" }\n' + dead_letters(sink))
    good, bad = [it for it in range(200) if it % 7 > 1], range(0, 200, 7)
    send_as = {0: {"id": 0.5}, 1: None}
    sink.send((send_as.get(it % 7, {"id": it, "text": "x" * 5000}) for it in range(200)), key="k", timestamp=0)
    sink.run()
    assert sink.select("list(id), list(_offset)") == [(good, good)]
    letters = sink.cluster.consume(f"{sink.name}-bad")
    assert [int(re.search(r"offset (\d+)", str(it["headers"]))[1]) for it in letters] == list(bad)


def test_a_number_is_a_time_only_once_a_transform_names_its_unit(sink: Sink) -> None:
    columns, millis = 'columns = { seen = "timestamptz" }\n', [-1, 1001, 253_402_300_799_999]
    sink.create_topic()
    sink.configure(columns)
    sink.send({"seen": it} for it in [*millis, None])
    (advice,) = set(re.findall(r"jq = '.*?'", sink.run(status=1)))
    assert advice in sink.check()
    sink.configure(f"{columns}[transform]\n{advice.replace('NAME', 'seen')}")
    sink.run()
    assert sink.select("epoch_us(seen)") == [*((it * 1000,) for it in millis), (None,)]


def test_a_row_has_its_envelope_unless_another_engine_removes_it(sink: Sink) -> None:
    sink.create_topic()
    sink.configure()
    headers = [{"key": "h", "value": "v"}, {"key": "h", "value": None}]
    sink.send([{"id": 1, "more": [1.5]}], key="k", timestamp=1, headers=headers)
    sink.run()
    assert_rows(sink, [{
        "id": 1, "_rest": '{"more":[1.5]}', "_topic": sink.name, "_partition": 0, "_offset": 0, "_key": b"k",
        "_timestamp": "1970-01-01T00:00:00.001Z", "_headers": [{"key": "h", "value": b"v"}, headers[1]],
    }])
    sink.readers.ask_java(sink.path, rename="_partition", to="part")
    sink.readers.ask_java(sink.path, drop="_key")
    sink.send([{"id": 2, "new": True}], *define(sink, "declared", {"id": "long", "new": "boolean"}))
    sink.run()
    assert not {"_partition", "_key"} & set(sink.table().schema().column_names)
    assert_rows(sink, [{"id": 1, "part": 0, "new": None}, {"id": 2, "part": None, "new": True}])


def test_an_existing_table_keeps_its_types_and_partitions(sink: Sink) -> None:
    tags = {"type": "list", "element-id": 9, "element": "string", "element-required": True}
    kinds = {"id": "long", "user": "uuid", "name": "string", "at": "timestamptz", "tags": tags}
    fields = [{"id": id, "name": name, "type": kinds[name], "required": True} for id, name in enumerate(kinds, 1)]
    parts = [{"source-id": id, "name": f"p{id}", "transform": it}
             for id, it in enumerate(["bucket[64]", "bucket[64]", "truncate[2]", "month"], 1)]
    sink.readers.ask_java(sink.path, schema={"type": "struct", "fields": fields}, spec={"spec-id": 0, "fields": parts})
    sink.create_topic()
    avro = kinds | {"id": "int", "user": "string", "at": logical("long", "timestamp-micros"), "tags": array("string")}
    row = {"id": -7, "user": UUIDS[1], "name": "é😀x", "at": "1969-12-31T23:59:59Z", "tags": ["a", "b"]}
    send(sink, [row, row | {"name": None}, row | {"tags": []}], define(sink, "avro", avro, dead_letters(sink)))
    sink.run()
    assert [it.name for it in sink.table().schema().fields] == list(kinds)
    assert len(sink.cluster.consume(f"{sink.name}-bad")) == 1
    rows = assert_rows(sink, [row, row | {"tags": []}])
    for column in ("id", "user", "name", "at"):
        # DuckDB 1.5 misses the bucket of a UUID and a month before 1970, also in the files of pyiceberg.
        for read in [sink.readers.all] if column in ("id", "name") else [sink.readers.java, sink.readers.pyiceberg]:
            assert read(sink.path, (column, "=", rows[0][column])) == rows


def test_a_value_that_is_no_record_has_one_column(sink: Sink) -> None:
    sink.create_topic()
    sink.configure("[decode]")
    send(sink, [[1, 2], []], register(sink, "avro", json.dumps(array("int"))))
    send(sink, [{"Value": 1}], define(sink, "avro", {"Value": "int"}))
    assert 'column "Value" differs from "value" only in case' in sink.run(status=1)
    assert_rows(sink, [{"value": [1, 2]}, {"value": []}])
