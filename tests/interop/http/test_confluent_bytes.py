"""The bytes of Confluent's routes, for each format and direction.

Confluent's proxy is not packaged. Its columns are what Jackson 2.21, Avro 1.12 and protobuf-java 4.33 give
for the calls in its source, with the doubles of Java 19 and later. The other columns are those of release 0.1.3.
"""

import json
from collections.abc import Iterator
from typing import NamedTuple

import httpx
import pytest
from proxies import Proxy
from purlin_cluster import Cluster, eventually
from test_confluent_reading import Instance
from test_confluent_writing import v2, v3_path
from writing import CLIENT, places, post, stored

SETTING = "purlin.http.confluent.bytes.enable"
PERSON = """syntax = "proto3"; message Person {
  string first_name = 2; int64 id = 1; string nick = 3 [json_name = "alias"]; map<string, int32> by_day = 4;
  double weight_kg = 5; optional int32 age = 6; }"""
PROTO2 = 'syntax = "proto2"; message Node { optional int32 a_b = 1 [default = 4]; optional Node next = 2; }'
PRICE = '{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}'


class Bytes(NamedTuple):
    """`stored` lacks the schema's prefix. `returned` is the JSON that a v2 consumer gets."""

    stored: bytes
    returned: str


class Row(NamedTuple):
    kind: str
    schema: str | None
    posted: str
    confluent: Bytes
    former: Bytes


def text(value: str) -> Bytes:
    return Bytes(value.encode(), value)


def plain(posted: str, confluent: str) -> Row:
    return Row("json", None, posted, text(confluent), text(posted.replace(" ", "")))


def same(kind: str, schema: str | None, posted: str, data: bytes) -> Row:
    return Row(kind, schema, posted, Bytes(data, posted), Bytes(data, posted))


TABLE = [
    same("binary", None, '"/wA="', b"\xff\0"),
    plain(r'"m\u00fcller"', '"müller"'),
    plain('"müller"', '"müller"'),
    plain(r'"eu\/shop\u0026\u0022\u005c\\"', r'"eu/shop&\"\\\\"'),
    plain(r'"\u001f\u0008\u000a\t\u007f\u2028"', '"\\u001F\\b\\n\\t\x7f\u2028"'),
    plain(r'"😀\ud83d\ude00\ud83d"', r'"\uD83D\uDE00\uD83D\uDE00\uD83D"'),
    plain("[1.0, 1.50, 1e2, 1E7, 9999999.0, 0.001, 0.0001, -0, -0.0, -12.5e-1]", "[1.0,1.5,100.0,1.0E7,9999999.0,0.001,1.0E-4,0,-0.0,-1.25]"),
    plain("[0.1234567890123456789, 12345678901234567890123, 2e23, 5e-324, 2.98023223876953125e-8]",
          "[0.12345678901234568,12345678901234567890123,2.0E23,4.9E-324,2.9802322387695312E-8]"),
    plain(r'{"b": 1, "a": {"x": [1, {}], "x": [true, false]}, "\u0062": {"y": null}}', '{"b":{"y":null},"a":{"x":[true,false]}}'),
    Row("jsonschema", "{}", r'{"m\u00fc": [1.50, "😀"]}', text(r'{"mü":[1.5,"\uD83D\uDE00"]}'), text('{"mü":[1.50,"😀"]}')),
    same("avro", '["null","string"]', '{"string":"ü"}', b"\x02\x04\xc3\xbc"),
    same("avro", '"bytes"', r'"ÿ\u0000"', b"\x04\xff\0"),
    same("avro", PRICE, '";\x9aÉÿ"', b"\x08" + (999_999_999).to_bytes(4)),
    Row("avro", '"string"', '"😀"', Bytes("\x08😀".encode(), r'"\uD83D\uDE00"'), Bytes("\x08😀".encode(), '"😀"')),
    Row("avro", '"float"', "0.1", Bytes(bytes.fromhex("cdcccc3d"), "0.10000000149011612"), Bytes(bytes.fromhex("cdcccc3d"), "0.1")),
    Row("avro", '"int"', "1e2", Bytes(b"\xc8\x01", "100"), Bytes(b"\xc8\x01", "100")),
    Row("protobuf", PERSON, '{"firstName":"Ann","id":7,"nick":"<","weight_kg":1e21}',
        Bytes(bytes.fromhex("00 0807 1203416e6e 1a013c 2950efe2d6e41a4b44"), '{"id":"7","firstName":"Ann","alias":"<","byDay":{},"weightKg":1.0E21}'),
        Bytes(bytes.fromhex("00 0807 1203416e6e 1a013c 2950efe2d6e41a4b44"), '{"id":"7","first_name":"Ann","nick":"<","by_day":{},"weight_kg":1e21}')),
    Row("protobuf", PERSON, '{"byDay":{"z":1,"a":0},"age":0}',
        Bytes(bytes.fromhex("00 22050a017a1001 22050a01611000 3000"), '{"id":"0","firstName":"","alias":"","byDay":{"a":0,"z":1},"weightKg":0.0,"age":0}'),
        Bytes(bytes.fromhex("00 22050a01611000 22050a017a1001 3000"), '{"id":"0","first_name":"","nick":"","by_day":{"a":0,"z":1},"weight_kg":0.0,"age":0}')),
    Row("protobuf", PROTO2, "{}", Bytes(b"\0", '{"aB":4}'), Bytes(b"\0", "{}")),
]


def produce(cluster: Cluster, topic: str, kind: str, records: str, **schemas: str | int | None) -> httpx.Response:
    members = "".join(f',"{name}":{json.dumps(value)}' for name, value in schemas.items())
    headers = {"Content-Type": f"application/vnd.kafka.{kind}.v2+json"}
    return CLIENT.post(f"{cluster.url}/topics/{topic}", content=f'{{"records":[{records}]{members}}}', headers=headers)


def check_table(cluster: Cluster, topic: str, column: str) -> None:
    cluster.create_topic(topic)
    for part in ("key", "value"):
        CLIENT.put(f"{cluster.node(1).registry_url}/config/{topic}-{part}", json={"compatibility": "NONE"})
    place, expected, url = {"topic": topic, "partition": 0}, [], cluster.url + v3_path(cluster, topic)
    for row in TABLE:
        wanted: Bytes = getattr(row, column)
        response = produce(cluster, topic, row.kind, f'{{"key":{row.posted},"value":{row.posted}}}', key_schema=row.schema, value_schema=row.schema)
        [(_, offset)], number = places(response), response.json()["value_schema_id"]
        field = f'{{"type":"{row.kind.upper()}","schema_id":{json.dumps(number)},"data":{row.posted}}}'
        CLIENT.post(url, content=f'{{"key":{field},"value":{field}}}').raise_for_status()
        expected += 2 * [(number.to_bytes(5) if number else b"") + wanted.stored]

        consumer = Instance(cluster.nodes, topic, format=row.kind, auto_commit_enable="false")
        consumer.call("POST", "assignments", {"partitions": [place]})
        consumer.call("POST", "positions", {"offsets": [place | {"offset": offset}]})
        assert f'"key":{wanted.returned},"value":{wanted.returned},' in consumer.send("GET", "records?timeout=30000").text
        consumer.call("DELETE", "")
    assert [(it.key(), it.value()) for it in stored(cluster, topic).values()] == [(it, it) for it in expected]


def test_a_new_cluster_has_confluents_bytes(single: Cluster, name: str) -> None:
    check_table(single, name, "confluent")


@pytest.fixture
def upgraded(tmp_path) -> Iterator[Cluster]:
    """The node that release 0.1.3 has left, which migrates as it starts."""
    with Cluster.of_release(tmp_path, "c8bc0fc", "node-9") as cluster:
        yield cluster


def test_an_upgraded_cluster_keeps_its_bytes_until_the_setting_changes(upgraded: Cluster) -> None:
    def key_of_a_write() -> str:
        [(_, offset)] = places(produce(upgraded, "keys", "json", r'{"key":"m\u00fcller"}'))
        return upgraded.consume("keys")[offset]["key"]

    upgraded.create_topic("keys")
    assert eventually(key_of_a_write) == r'"m\u00fcller"'
    check_table(upgraded, "table", "former")
    upgraded.run("cluster", "config", "set", f"{SETTING}=true")
    eventually(lambda: key_of_a_write() == '"müller"')


def test_a_restore_keeps_the_keys_of_an_upgraded_cluster(upgraded: Cluster, tmp_path) -> None:
    def keys_after_a_write(cluster: Cluster) -> set[str]:
        eventually(lambda: places(produce(cluster, "keys", "json", r'{"key":"m\u00fcller"}')))
        return {record["key"] for record in cluster.consume("keys")}

    def restore(target: Cluster, backup: str) -> str:
        return target.run("cluster", "restore", tmp_path / backup, "--topic", "keys", "--without-access").stderr

    upgraded.create_topic("keys")
    keys = keys_after_a_write(upgraded)
    upgraded.run("cluster", "backup", tmp_path / "old", "--topic", "keys")
    with Cluster(tmp_path / "empty") as empty:
        assert f"the target gets {SETTING}=false" in restore(empty, "old")
        assert keys_after_a_write(empty) == keys
        empty.run("cluster", "backup", tmp_path / "set", "--topic", "keys")
    with Cluster(tmp_path / "used") as used:
        used.create_topic("other")
        for backup in ("old", "set"):
            used.run("topic", "delete", "keys", status=None)
            assert f"the source had {SETTING}=false" in used.run("cluster", "restore", tmp_path / backup).stderr
            assert '"müller"' in keys_after_a_write(used)
        used.run("cluster", "backup", tmp_path / "new", "--topic", "keys")
        used.run("topic", "delete", "keys")
        assert SETTING not in restore(used, "new")


def test_a_backup_reads_the_setting_while_a_node_is_down(tmp_path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        cluster.create_topic("keys")
        cluster.node(1).process.end()
        cluster.run("cluster", "backup", tmp_path / "backup", "--retry-timeout", "30s")


def test_the_spellings_of_a_key_share_a_partition_and_native_keys_stay(single: Cluster, name: str) -> None:
    single.create_topic(name, 6)
    keys = [r'"m\u00fcller"', '"müller"', r'"eu\/shop"', '"eu/shop"', r'"a\u0026b"', '"a&b"']
    response = produce(single, name, "json", ",".join(f'{{"key":{key}}}' for key in keys))
    assert [partition for partition, _ in places(response)] == [4, 4, 3, 3, 4, 4]
    [place] = places(post(single, name, r'{"key":{"m\u00fc": 1.50},"value":null}', input="jsonl"))
    assert stored(single, name)[place].key() == rb'{"m\u00fc": 1.50}'


def test_a_value_that_would_become_another_is_refused(single: Cluster, name: str) -> None:
    single.create_topic(name)
    CLIENT.put(f"{single.node(1).registry_url}/config/{name}-value", json={"compatibility": "NONE"})
    fixed = '{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4}'
    for kind, schema, posted, cause in [
        ("avro", PRICE, '"B1vNDg=="', "precision of 9"),
        ("avro", PRICE, r'";\u009aÊ\u0000"', "precision of 9"),
        ("avro", fixed, r'"\u0027\u0010"', "precision of 4"),
        ("avro", '{"type":"bytes","logicalType":"big-decimal"}', '"B1vNDg=="', "big-decimal"),
        ("avro", '"int"', "1.5", "an int"),
        ("json", None, "[1e400]", "range of a double"),
        ("json", None, "1e-400", "range of a double"),
        ("json", None, '{"a":' * 1001 + "1" + "}" * 1001, "nested"),
    ]:
        refused = produce(single, name, kind, f'{{"value":{posted}}}', value_schema=schema)
        assert (refused.status_code, refused.json()["error_code"]) == (422, 42203) and cause in refused.text, refused.text
    assert stored(single, name) == {}
    # What another client has stored can still be read.
    post(single, name, "[1e400]")
    v2(single, name, "json", [{"value": 1}])
    consumer = Instance(single.nodes, name).subscribe(name)
    assert '"value":[1e400]' in consumer.send("GET", "records?timeout=30000").text
    consumer.call("DELETE", "")


def test_behind_nginx_links_have_the_advertised_url(three: Cluster, name: str) -> None:
    def create(url: str) -> str:
        created = CLIENT.post(f"{url}/consumers/{name}", json={}).json()
        CLIENT.delete(f"{url}/consumers/{name}/instances/{created['instance_id']}").raise_for_status()
        return created["base_uri"].partition("/consumers/")[0]

    setting = "purlin.http.advertised.url"
    for wrong in ("api.example", "https://", "https://ann:pw@api.example", "https://api.example/?a"):
        assert "write a URL" in three.run("cluster", "config", "set", f"{setting}={wrong}", status=None).stderr
    with Proxy("nginx", three, defaults=True) as proxy:
        assert create(proxy.url) != proxy.url
        three.run("cluster", "config", "set", f"{setting}={proxy.url}/")
        try:
            eventually(lambda: all(create(url) == proxy.url for url in [proxy.url, *(node.url for node in three.nodes)]))
            assert CLIENT.get(f"{proxy.url}/v3/clusters").json()["metadata"]["self"] == f"{proxy.url}/v3/clusters"
        finally:
            three.run("cluster", "config", "unset", setting)
    # A node's own value counts, wherever the instance lives.
    try:
        for node in three.nodes:
            three.run("cluster", "config", "set", f"{setting}=https://zone-{node.id}.example/kafka", "--node", node.id)
        eventually(lambda: all(create(node.url) == f"https://zone-{node.id}.example/kafka" for node in three.nodes))
    finally:
        for node in three.nodes:
            three.run("cluster", "config", "unset", setting, "--node", node.id)
    eventually(lambda: all(create(node.url) == node.url for node in three.nodes))
