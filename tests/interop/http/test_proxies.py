"""The manual's files for nginx and HAProxy do what their comments say."""

import json
import ssl

import httpx
import pytest
from marks import soak
from httpx_sse import connect_sse
from proxies import PROXIES, Proxy
from purlin_cluster import ADMIN_PASSWORD, eventually

V2 = {"Content-Type": "application/vnd.kafka.v2+json"}

pytestmark = pytest.mark.parametrize("program", PROXIES)


def client_of(proxy, **options):
    return httpx.Client(base_url=proxy.url, timeout=30, trust_env=False, **options)


@pytest.mark.parametrize("defaults", [False, soak(True)], ids=["manual", "defaults"])
def test_a_stream_gets_each_record_at_once(single, program, defaults):
    path = f"/v1/topics/{single.create_topic(f'proxy-stream-{program}-{defaults}')}/records"
    with Proxy(program, single, defaults) as proxy, client_of(proxy) as client, connect_sse(client, "GET", path) as stream:
        events = stream.iter_sse()
        assert next(events).event == "position"
        for value in ("tea", "cups"):
            assert client.post(path, content=value).status_code == 200
            assert json.loads(next(event for event in events if event.event == "message").data)["value"] == value


def test_large_bodies_pass_and_consumers_are_named_after_the_proxy_and_no_query_is_logged(single, program):
    path = f"/v1/topics/{single.create_topic(f'proxy-large-{program}')}/records"
    with Proxy(program, single) as proxy, client_of(proxy) as client:
        written = client.post(path, params={"input": "lines", "key": "a-private-key"}, content=("x" * 9_999 + "\n") * 300)
        assert len(written.json()["offsets"]) == 300
        created = eventually(lambda: client.post(f"/consumers/proxy-{program}", headers=V2, content="{}").json().get("base_uri"))
        assert created.startswith(f"{proxy.url}/consumers/")
        assert client.delete(created, headers=V2).status_code == 204
        eventually(lambda: path in proxy.logs)
        assert "a-private-key" not in proxy.logs


def test_a_secure_cluster_takes_logins_through_the_proxy(secure, program):
    path = f"/v1/topics/{secure.create_topic(f'proxy-secure-{program}')}/records"
    with Proxy(program, secure) as proxy, client_of(proxy, verify=ssl.create_default_context(cafile=proxy.ca_file)) as client:
        assert client.post(path, content="tea").status_code == 401
        for offset in range(2):
            assert client.post(path, content="tea", auth=("admin", ADMIN_PASSWORD)).json()["offsets"][0]["offset"] == offset


def test_no_request_fails_while_a_node_is_down(three, program):
    topic = three.create_topic(f"proxy-down-{program}")
    with Proxy(program, three) as proxy, client_of(proxy) as client:
        three.node(3).stop()
        for offset in range(6):
            assert client.post(f"/v1/topics/{topic}/records", content="tea").json()["offsets"][0]["offset"] == offset
