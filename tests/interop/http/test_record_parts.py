"""Each part of a posted record is stored, or the request is refused."""

import json
import socket
import time
from http.client import HTTPResponse

import httpx
import pytest
from purlin_cluster import Cluster
from test_confluent_reading import Instance
from writing import CLIENT, places, post, refusal, register, stored, values

EVENT = {"ce-specversion": "1.0", "ce-id": "event-4711", "ce-source": "/shop/eu", "ce-type": "shop.order.paid"}


def send(cluster: Cluster, topic: str, headers: dict[str, str] | list[tuple[str, str]], **params: str | list[str]) -> httpx.Response:
    return CLIENT.post(f"{cluster.url}/v1/topics/{topic}/records", content='{"order":7}', headers=headers, params=params)


def headers_of(cluster: Cluster, topic: str) -> list[list[tuple[str, str]]]:
    return [sorted((name, value.decode()) for name, value in it.headers() or []) for it in stored(cluster, topic).values()]


def raw(cluster: Cluster, *pieces: str) -> int:
    with socket.create_connection(tuple(cluster.node(1).http.split(":")), 90) as link:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for piece in pieces:
            link.sendall(piece.encode())
            time.sleep(0.01)
        response = HTTPResponse(link)
        response.begin()
        return response.status


def test_a_cloudevent_keeps_its_attributes(single: Cluster, name: str) -> None:
    single.create_topic(name)
    binary = EVENT | {"ce-subject": "Euro%20%E2%82%AC+", "ce-old": r'"a \"b\" \\"', "Content-Type": "application/json", "Idempotency-Key": "k"}
    for _ in range(2):
        assert places(send(single, name, binary)) == [(0, 0)]
    assert send(single, name, binary | {"ce-id": "another"}).status_code == 422
    assert "ce-subject" in refusal(send(single, name, EVENT | {"ce-subject": "%C0%A0"}), 400)
    places(send(single, name, {"ce-id": "1"}, header="ce_id:mine"))
    places(send(single, name, {"Content-Type": "application/cloudevents+json; charset=UTF-8"}))
    places(send(single, name, {"Content-Type": "application/json", "traceparent": "t"}))
    assert headers_of(single, name) == [
        [("ce_id", "event-4711"), ("ce_old", 'a "b" \\'), ("ce_source", "/shop/eu"), ("ce_specversion", "1.0"),
         ("ce_subject", "Euro €+"), ("ce_type", "shop.order.paid"), ("content-type", "application/json")],
        [("ce_id", "mine")], [("content-type", "application/cloudevents+json; charset=UTF-8")], [],
    ]
    assert set(values(single, name).values()) == {b'{"order":7}'}


def test_named_headers_are_copied_but_never_credentials(single: Cluster, name: str) -> None:
    single.create_topic(name)
    wanted = ["traceparent,X-GitHub-Event", "x-absent", "x-author", "TraceParent"]
    for trace in ("first", "retry"):
        sent = [("Traceparent", trace), ("x-github-event", "push"), ("x-github-event", "ping"), ("x-author", "ann"), ("Idempotency-Key", "k")]
        assert places(send(single, name, sent, copy_header=wanted)) == [(0, 0)]
    for secret in ("Authorization", "proxy-authorization", "COOKIE", "X-Api-Key", "x-forwarded-access-token", "Cf-Access-Jwt-Assertion",
                   "X-Auth-Key", "X-Access-Key", "X-Functions-Key", "Private-Key"):
        assert "credential" in refusal(send(single, name, {}, copy_header=f"traceparent,{secret}"), 400)
    assert "not a header's name" in refusal(send(single, name, {}, copy_header="x-*:"), 400)
    assert headers_of(single, name) == [[("X-GitHub-Event", "ping"), ("X-GitHub-Event", "push"), ("traceparent", "first"), ("x-author", "ann")]]


@pytest.mark.parametrize("form", ["jsonl", "json"])
def test_a_decoded_record_needs_a_schema_to_be_posted_again(single: Cluster, name: str, form: str) -> None:
    single.create_topic(name)
    register(single, name, '{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}]}')
    places(post(single, name, '{"item":"tea"}', schema=name, key='{"item":"key"}', key_schema=name))
    [line] = CLIENT.get(f"{single.url}/v1/topics/{name}/records?offset=earliest&decode").json()["records"]

    def again(record: dict[str, object], **schemas: str) -> httpx.Response:
        return post(single, name, json.dumps([record] if form == "json" else record), input=form, **schemas)

    assert "add schema=SUBJECT" in refusal(again(line), 400)
    assert "add key_schema=SUBJECT" in refusal(again(line, schema=name), 400)
    places(again(line, schema=name, key_schema=name))
    places(again({key: value for key, value in line.items() if not key.endswith("_schema_id")}))
    first, copy, text = ((it.key(), it.value()) for it in stored(single, name).values())
    assert first == copy and text == (b'{"item": "key"}', b'{"item": "tea"}')


def test_a_body_without_a_length_is_refused(single: Cluster, name: str) -> None:
    start = f"POST /v1/topics/{single.create_topic(name)}/records"
    assert raw(single, f"{start} HTTP/1.0\r\n\r\n21.5") == 411
    assert raw(single, f"{start} HTTP/1.1\r\n\r\n21.5") == 411
    assert raw(single, f"{start} HTTP/1.1\r\n\r\n", "21.5\r\n") == 411
    assert raw(single, f"{start} HTTP/1.1\r\n\r\n21.5\r\n\r\n") == 411
    assert raw(single, f"{start} HTTP/1.1\r\nContent-Type: text/plain\r\n\r\n") == 411
    consumer = Instance(single.nodes, name)
    assert raw(single, f'POST {consumer.path}/offsets HTTP/1.0\r\n\r\n{{"offsets":[]}}') == 411
    assert raw(single, f"POST {consumer.path}/offsets HTTP/1.1\r\n\r\n", '{"offsets":[]}') == 411
    assert values(single, name) == {}
    # What `curl -X POST` sends, also through nginx, and the two ways to have a length.
    assert raw(single, f"POST {consumer.path}/offsets HTTP/1.0\r\nContent-Type: application/json\r\n\r\n") == 200
    assert raw(single, f"{start} HTTP/1.1\r\n\r\n") == 200
    assert raw(single, f"{start} HTTP/1.0\r\nContent-Length: 0\r\nContent-Type: text/plain\r\n\r\n") == 200
    assert raw(single, f"{start} HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Type: x/y\r\n\r\n4\r\n21.5\r\n0\r\n\r\n") == 200
    assert list(values(single, name).values()) == [b"", b"", b"21.5"]
    # A proxy uses its connection again, here with the line's end that old clients send after a body.
    with socket.create_connection(tuple(single.node(1).http.split(":")), 90) as link:
        for request in (f"{start} HTTP/1.1\r\nContent-Length: 4\r\n\r\na\n\nb", f"\r\n{start} HTTP/1.1\r\n\r\n", f"{start} HTTP/1.1\n\n"):
            link.sendall(request.encode())
            response = HTTPResponse(link)
            response.begin()
            assert response.status == 200 and response.read()
    consumer.call("DELETE", "")


def test_a_json_array_of_records(single: Cluster, name: str) -> None:
    single.create_topic(name, 2)
    spread = '\ufeff [\n{\n"key"\n:\n"a"\n,"value":\nnull\n,"partition":1\n}\n, {"value":[1,{"b":"],"}],"partition":0,"headers":[{"key":"h","value":"x"}]}\n]\n'
    assert places(post(single, name, spread, input="json")) == [(1, 0), (0, 0)]
    assert places(post(single, name, "[ ]", input="json")) == []
    for body, cause in [
        ('[{"value":"a"},{"vlaue":"b"}]', "record 2: unknown field"), ('[{"value":"a"},7]', "record 2: not a JSON object"),
        ('[{"value":"a"},', "not JSON"), ('[{"value":"a"}] [{"value":"b"}]', "not JSON"), ('{"value":"a"}', "input=jsonl"), ("", "array"),
    ]:
        assert cause in refusal(post(single, name, body, input="json"), 400)
    assert "record 2" in refusal(post(single, name, '[{"value":"a"},{"value":"b","partition":2}]', input="json"), 404)
    assert "use input=json" in refusal(post(single, name, '[{"value":"a"}]', input="jsonl"), 400)
    assert {place: (it.key(), it.value(), it.headers()) for place, it in stored(single, name).items()} == {
        (1, 0): (b"a", None, None), (0, 0): (None, b'[1,{"b":"],"}]', [("h", b"x")]),
    }
