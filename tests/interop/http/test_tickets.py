"""Tickets, and the manual's function that keeps an EventSource going."""

import json
import re
import time
from contextlib import closing

import httpx
import pytest
from pages import section
from proxies import Proxy
from purlin_cluster import ADMIN_PASSWORD, Cluster, Node, Process, eventually
from test_access import AWAY, EVENTS, bearer, client, own_listeners, tenant  # noqa: F401


def ticket(node: Node, user: str | None, topic: str, headers: dict[str, str] | None = None, **params: str) -> str:
    with closing(client(node, user)) as own:
        issued = own.post(f"/v1/topics/{topic}/tickets", params=params, headers=headers).raise_for_status().json()
    assert issued["expires_in"] == 30
    return issued["ticket"]


def verdict(response: httpx.Response) -> tuple[int, str]:
    return response.status_code, response.json()["error"]["code"]


def test_a_ticket_allows_one_read_at_any_node_and_no_log_shows_it(secure: Cluster, name: str) -> None:
    issuer, other, path = tenant(secure, name)
    secure.produce(name, [{"key": "ann", "value": "tea"}, {"key": "bob", "value": "cups"}])
    assert client(issuer).post(f"/v1/topics/{name}/tickets").status_code == 401
    assert client(issuer, name).post("/v1/topics/foreign/tickets").status_code == 403
    seen = []

    def fresh(user: str = name, **params: str) -> dict[str, str]:
        seen.append(ticket(issuer, user, name, **params))
        return {"ticket": seen[-1], "offset": "earliest"}

    for node in (issuer, other):
        browser, params = client(node), fresh()
        wrong = params["ticket"][:20] + params["ticket"][20:-2].swapcase() + params["ticket"][-2:]
        for text in (wrong, "tea", ""):
            assert verdict(browser.get(path, params={"ticket": text})) == (401, "bad_ticket")
        assert [browser.post(it, params=params).status_code for it in (path, f"/v1/topics/{name}/tickets")] == [401, 401]
        assert browser.post("/tickets/redeem", content=params["ticket"]).status_code == 404
        assert [it["value"] for it in browser.get(path, params=params).json()["records"]] == ["tea", "cups"]
        for again in secure.nodes:
            spent = client(again).get(path, params=params, headers=EVENTS)
            assert verdict(spent) == (401, "bad_ticket") and "Basic" not in spent.headers["WWW-Authenticate"]

        assert [it["value"] for it in browser.get(path, params=fresh(key="bob")).json()["records"]] == ["cups"]
        assert verdict(browser.get(path, params=fresh(key="bob") | {"key": "ann"})) == (400, "bad_request")
        assert verdict(browser.get("/v1/topics/foreign/records", params=fresh("admin"))) == (403, "forbidden")
        assert verdict(client(node, address=AWAY).get(path, params=fresh())) == (403, "forbidden")
    assert not [text for text in seen for node in secure.nodes if text in node.process.output]


def test_a_ticket_ends_with_the_password_and_its_stream_with_the_user(secure: Cluster, name: str) -> None:
    issuer, other, path = tenant(secure, name)
    used, unused = ticket(issuer, name, name), ticket(issuer, name, name)
    with client(other).stream("GET", path, params={"ticket": used}, headers=EVENTS) as stream:
        lines = stream.iter_lines()
        assert next(lines) == "event: position"
        secure.run("user", "set-password", name)
        eventually(lambda: client(other, name).get(path).status_code == 401)
        assert verdict(client(other).get(path, params={"ticket": unused})) == (401, "bad_ticket")
        # A stream checks its login once a second.
        time.sleep(1.5)
        secure.produce(name, [{"value": "still here"}])
        assert any("still here" in line for line in lines)
        secure.run("user", "delete", name)
        assert any("unauthenticated" in line for _, line in zip(range(12), lines, strict=False))


def test_any_allowed_page_may_use_a_ticket_until_its_token_expires(own_listeners: Cluster) -> None:  # noqa: F811
    node, path, page = own_listeners.node(1), "/v1/topics/t/records", {"Origin": "https://any.example"}
    own_listeners.run("acl", "add", "--user", "bob", "--operation", "read", "--topic", own_listeners.create_topic("t"))
    eventually(lambda: client(node).get(path, headers=bearer(own_listeners.folder, "bob", 600)).is_success)
    params = {"ticket": ticket(node, None, "t", page | bearer(own_listeners.folder, "bob", 5))}
    with client(node).stream("GET", path, params=params, headers=page | EVENTS) as stream:
        assert (stream.status_code, stream.headers["Access-Control-Allow-Origin"]) == (200, "*")
        assert any("unauthenticated" in line for _, line in zip(range(12), stream.iter_lines(), strict=False))


PAGE = """
const [url, login] = process.argv.slice(1)
async function getTicket() {
  const response = await fetch(`${url}/tickets`, { method: 'POST', headers: { authorization: `Basic ${btoa(login)}` } })
  const { ticket } = await response.json()
  console.log(`ticket ${ticket}`)
  return ticket
}
follow(`${url}/records?offset=earliest`, (record) => console.log(`got ${record.value}`), login && getTicket)
  .then((error) => console.log(`ended ${JSON.stringify(error)}`))
"""


@pytest.mark.parametrize("is_secure", [True, pytest.param(False, marks=pytest.mark.full)])
def test_the_manuals_function_resumes_behind_nginx_while_the_node_restarts(tmp_path, is_secure: bool) -> None:
    [function] = re.findall(r"```js\n(async function follow.*?)```", section("docs/using/HTTP.md"), re.DOTALL)
    with Cluster(tmp_path, secure=is_secure) as cluster, Proxy("nginx", cluster) as proxy:
        node, topic = cluster.node(1), cluster.create_topic("t")
        words = ["node", "--experimental-eventsource", "-e", function + PAGE, f"{proxy.url}/v1/topics/t"]
        words += [f"admin:{ADMIN_PASSWORD}"] * is_secure
        with Process(words, tmp_path / "page.log", env=cluster.environment | {"NODE_EXTRA_CA_CERTS": str(proxy.ca_file)}) as page:
            cluster.produce(topic, [{"value": "tea"}])
            page.wait_for("got tea")
            node.stop()
            eventually(lambda: proxy.logs.count(" 502 ") >= 2)
            node.start()
            cluster.produce(topic, [{"value": "cups"}])
            page.wait_for("got cups")
            cluster.run("topic", "delete", topic, "--yes")
            assert page.wait(60) == 0
        assert re.findall(r"^got (.*)", page.output, re.M) == ["tea", "cups"]
        assert json.loads(re.search(r"^ended (.*)", page.output, re.M)[1])["code"] == "gone"
        tickets = re.findall(r"^ticket ([\w-]{38})", page.output, re.M)
        assert len(tickets) >= 2 * is_secure and not [it for it in tickets if it in proxy.logs + node.process.output]
