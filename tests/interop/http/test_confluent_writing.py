"""Confluent's routes that write: v2 in each format, and v3 alone and as a stream."""

import http.client
import json
import socket
import subprocess
from typing import Any

import httpx
from purlin_cluster import Cluster
from writing import CLIENT, ORDER, places, register, stored, values

PROTO = 'syntax = "proto3"; message Order { int64 id = 1; }'
JSON_SCHEMA = '{"type":"object","properties":{"id":{"type":"integer"}}}'


def v2(cluster: Cluster, path: str, kind: str, records: list[Any], once: str = "", **members: Any) -> httpx.Response:
    headers = {"Content-Type": f"application/vnd.kafka.{kind}.v2+json"} | ({"Idempotency-Key": once} if once else {})
    return CLIENT.post(f"{cluster.url}/topics/{path}", content=json.dumps({"records": records} | members), headers=headers)


def v3_path(cluster: Cluster, topic: str, prefix: str = "") -> str:
    (found,) = CLIENT.get(f"{cluster.url}{prefix}/v3/clusters").json()["data"]
    assert CLIENT.get(found["metadata"]["self"]).json() == found
    return f"{prefix}/v3/clusters/{found['cluster_id']}/topics/{topic}/records"


def text(value: str) -> str:
    return json.dumps({"value": {"type": "STRING", "data": value}})


def test_v2_writes_json_and_binary(single: Cluster, name: str) -> None:
    single.create_topic(name, 2)
    headers = [{"key": "strimzi", "value": "/w=="}, {"name": "karapace", "value": None}]
    record = {"key": "ann", "value": {"b": 10**25, "a": " "}, "partition": 1, "headers": headers, "timestamp": 1234}
    for _ in range(2):
        assert v2(single, name, "json", [record], "k").json() == {
            "offsets": [{"partition": 1, "offset": 0, "error_code": None, "error": None}],
            "key_schema_id": None, "value_schema_id": None,
        }
    failed = v2(single, f"{name}/partitions/1", "json", [{"value": 1}], "k")
    assert places(failed, 422) == [(None, None)] and failed.json()["offsets"][0]["error_code"] == 50002
    assert places(v2(single, f"{name}/partitions/0", "binary", [{"value": "AP8="}, {"key": "", "value": None}]))
    found = stored(single, name)
    assert {place: (it.key(), it.value()) for place, it in found.items()} == {
        (1, 0): (b'"ann"', b'{"b":%d,"a":" "}' % 10**25), (0, 0): (None, b"\0\xff"), (0, 1): (b"", None),
    }
    assert (found[1, 0].headers(), found[1, 0].timestamp()[1]) == ([("strimzi", b"\xff"), ("karapace", None)], 1234)


def test_v2_and_v3_encode_with_each_kind_of_schema(single: Cluster, name: str) -> None:
    register(single, name, '"string"')
    for kind, schema, value, encoded in [
        ("avro", ORDER, {"id": 7, "note": {"string": "a"}}, b"\x0e\x02\x02a"),
        ("protobuf", PROTO, {"id": 7}, b"\0\x08\x07"),
        ("jsonschema", JSON_SCHEMA, {"id": 7}, b'{"id":7}'),
    ]:
        topic = single.create_topic(f"{name}_{kind}", 1, {"confluent.value.schema.validation": "true"})
        first = v2(single, topic, kind, [{"key": value, "value": value}], value_schema=schema, key_schema=schema)
        assert places(first) == [(0, 0)]
        number = first.json()["value_schema_id"]
        assert first.json()["key_schema_id"] == number
        assert places(v2(single, topic, kind, [{"value": value}], value_schema_id=number)) == [(0, 1)]
        unfit = v2(single, topic, kind, [{"value": value}, {"value": {"id": "x"}}], value_schema_id=number).json()
        assert unfit["error_code"] == 42203 and unfit["message"].startswith("records[1]: ")

        ways = [{}, {"schema_id": number}, {"schema_version": 1}, {"type": kind.upper(), "schema": schema}]
        url, body = single.url + v3_path(single, topic), "".join(json.dumps({"value": way | {"data": value}}) for way in ways)
        refused = CLIENT.post(url, content=body + text("fails validation"))
        assert refused.status_code == refused.json()["error_code"] == 400 and "record 5" in refused.json()["message"]
        reports = map(json.loads, CLIENT.post(url, content=body).text.splitlines())
        assert [it.get("value", it) for it in reports] == 4 * [{
            "type": kind.upper(), "subject": f"{topic}-value", "schema_id": number, "schema_version": 1,
            "size": 5 + len(encoded),
        }]
        assert list(values(single, topic).values()) == 6 * [number.to_bytes(5, "big") + encoded]


def test_v2_refuses_a_bad_request_whole(single: Cluster, name: str) -> None:
    single.create_topic(name)
    good = {"value": None}
    for code, response in [
        (40401, v2(single, f"{name}_absent", "json", [good])),
        (40402, v2(single, f"{name}/partitions/1", "json", [good])),
        (40402, v2(single, name, "json", [good, {"partition": -1}])),
        (415, v2(single, name, "xml", [good])),
        (400, CLIENT.post(f"{single.url}/topics/{name}", content='{"records":[{}')),
        (422, v2(single, name, "json", [])),
        (422, v2(single, name, "json", [good, {"vlaue": 1}])),
        (42201, v2(single, name, "avro", [good, {"key": 1}])),
        (42202, v2(single, name, "avro", [good, {"value": 1}])),
        (42203, v2(single, name, "binary", [good, {"value": "no base64!"}])),
        (42205, v2(single, name, "avro", [good], value_schema="{")),
    ]:
        assert (response.json().get("error_code"), response.status_code) == (code, int(str(code)[:3])), response.text
    assert values(single, name) == {}


def test_v3_reports_on_a_record(single: Cluster, name: str) -> None:
    path = v3_path(single, single.create_topic(name, 2), "/kafka")
    record = {"partition_id": 1, "headers": [{"name": "h", "value": "YQ=="}], "timestamp": "2021-02-05T19:14:42Z",
              "key": {"type": "BINARY", "data": "AP8="}, "value": {"type": "JSON", "data": {"a": 1}}}
    for _ in range(2):
        assert CLIENT.post(single.url + path, json=record, headers={"Idempotency-Key": "k"}).json() == {
            "error_code": 200, "cluster_id": path.split("/")[4], "topic_name": name, "partition_id": 1, "offset": 0,
            "timestamp": record["timestamp"], "key": {"type": "BINARY", "size": 2}, "value": {"type": "JSON", "size": 7},
        }
    for body in ("", f"[{text('a')}]", text("a") + "{", text("a") + '{"value":{"type":"XML"}}'):
        assert CLIENT.post(single.url + path, content=body).status_code == 400
    assert CLIENT.post(f"{single.url}/v3/clusters/another/topics/{name}/records", json=record).status_code == 404
    (found,) = stored(single, name).values()
    assert (found.key(), found.value(), found.headers()) == (b"\0\xff", b'{"a":1}', [("h", b"a")])
    named = {"type": "AVRO", "schema": ORDER, "subject_name_strategy": "TOPIC_RECORD_NAME", "data": {"id": 1, "note": None}}
    assert CLIENT.post(single.url + path, json={"value": named}).json()["value"]["subject"] == f"{name}-Order"


def test_v3_gives_a_short_chunked_request_its_own_status(single: Cluster, name: str) -> None:
    path, bad = v3_path(single, single.create_topic(name)), '{"partition_id":9}\n'
    for body, status, codes in [(bad, 404, [40402]), (text("a"), 200, [200]), (text("lost") + bad, 404, [40402]),
                                (text("b") + text("c"), 200, [200, 200])]:
        with socket.create_connection(tuple(single.node(1).http.split(":")), 90) as link:
            # In one piece, so that no pause of this process makes it a stream.
            link.sendall(f"POST {path} HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n{len(body):x}\r\n{body}\r\n0\r\n\r\n".encode())
            response = http.client.HTTPResponse(link)
            response.begin()
            assert (response.status, [json.loads(it)["error_code"] for it in response.read().splitlines()]) == (status, codes)
    assert list(values(single, name).values()) == [b"a", b"b", b"c"]


def test_v3_reports_while_a_stream_is_open(single: Cluster, name: str) -> None:
    path = v3_path(single, single.create_topic(name))
    connection = http.client.HTTPConnection(single.node(1).http, timeout=90)
    connection.putrequest("POST", path)
    connection.putheader("Transfer-Encoding", "chunked")
    connection.endheaders()
    link, response = connection.sock, connection.getresponse()
    for chunk, wanted in [
        (text("a") + text('}"')[:-4], [(200, 0)]),
        (text('}"')[-4:] + ' {"partition_id":9}\n{nonsense}' + text("c"), [(200, 1), (40402, None), (400, None), (200, 2)]),
        ('{"value":', []),
        ("", [(400, None)]),
    ]:
        link.sendall(f"{len(chunk):x}\r\n{chunk}\r\n".encode())
        reports = [json.loads(response.readline()) for _ in wanted]
        assert [(it["error_code"], it.get("offset")) for it in reports] == wanted
    assert response.read() == b""
    connection.close()

    more = [*map(str, range(200)), "x" * 600_000, "last"]
    curl = ["curl", "-sS", "--noproxy", "*", "-X", "POST", "-T", "-", single.url + path]
    said = subprocess.check_output(curl, input="\n".join(map(text, more)), text=True, timeout=90)
    assert [json.loads(line)["offset"] for line in said.splitlines()] == list(range(3, 205))
    assert [it.decode() for it in values(single, name).values()] == ["a", '}"', "c", *more]
