"""The webhook sink, with the verifier of Standard Webhooks as its receiver."""

import base64
import contextlib
import dataclasses
import json
import re
import signal
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
from marks import soak
from pages import section
from purlin_cluster import BINARY, Cluster, Process, eventually, free_port
from standardwebhooks import Webhook, WebhookVerificationError

SECRET, OTHER_SECRET = ("whsec_" + base64.b64encode(seed * 32).decode() for seed in (b"a", b"b"))


@dataclasses.dataclass
class Post:
    body: str
    headers: dict[str, str]
    path: str
    time: float
    status: int | None = None


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        post = Post(body, dict(self.headers), self.path, time.monotonic())
        self.server.posts.append(post)
        try:
            Webhook(self.server.secret).verify(body, post.headers, json_parse=False)
            post.status = self.server.respond(post)
        except WebhookVerificationError:
            post.status = 401
        with contextlib.suppress(OSError):
            self.send_response(post.status)
            for header in ({"Content-Length": "8"} | self.server.headers.get(post.status, {})).items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(b"a reason")

    def log_message(self, *_: object) -> None:
        pass


class Hook(ThreadingHTTPServer):
    """A receiver, and the pipeline that feeds it from the topic `name`."""

    request_queue_size = 64

    def __init__(self, cluster: Cluster, name: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.cluster, self.name, self.secret = cluster, name, SECRET
        self.url, self.file = f"http://127.0.0.1:{self.server_port}/hunter2", cluster.folder / f"{name}.toml"
        self.posts: list[Post] = []
        self.headers: dict[int, dict[str, str]] = {}
        self.respond: Callable[[Post], int] = lambda _: 200
        self.released = threading.Event()
        self.configure()

    def configure(self, more: str = "", secret: str = SECRET, dead_letters: bool = False, run_max: int = 0) -> None:
        self.file.write_text(
            f"name = '{self.name}'\n[source]\ntype = 'topic'\ntopic = '{self.name}'\n[sink]\ntype = 'http'\n"
            f"url = '{self.url}'\nsecret = '{secret}'\n{more}\n" + f"[dead_letter]\ntopic = '{self.name}-bad'\n" * dead_letters
            + f"max_consecutive = {run_max}\n" * bool(run_max)
        )

    def produce(self, *values: str) -> None:
        """The first letter of a value is its key."""
        self.cluster.produce(self.name, [{"key": value[0], "value": value} for value in values], "--create")

    def run(self, status: int = 0, env: dict[str, str] | None = None) -> str:
        return self.cluster.run("connect", "run", self.file, "--exit-at-end", status=status, env=env).stderr

    def spawn(self, *flags: str) -> Process:
        return self.cluster.spawn("connect", "run", self.file, *flags)

    def hang_at(self, body: str) -> None:
        self.respond = lambda post: 200 if post.body != body or self.released.wait(90) else 500

    def accepted(self, key: str = "") -> list[str]:
        return [post.body for post in self.posts if post.status == 200 and post.body.startswith(key)]

    def tries(self, body: str) -> list[Post]:
        return [post for post in self.posts if post.body == body]

    def describe(self) -> dict:
        return self.cluster.json("connect", "describe", self.name)

    def stuck(self) -> dict:
        return self.describe()["statuses"][0].get("stuck", {})

    def described(self) -> str:
        return self.cluster.run("connect", "describe", self.name).stdout

    def dead(self) -> list[str]:
        return [letter["value"] for letter in self.cluster.consume(f"{self.name}-bad")]

    def offset(self) -> int | None:
        return eventually(lambda: self.describe()["partitions"])[0]["offset"]


def gauge(address: str, name: str) -> int:
    return int(re.findall(rf"^purlin_connect_{name}\S* (\d+)", httpx.get(f"http://{address}/metrics").text, re.MULTILINE)[0])


@pytest.fixture
def hook(single: Cluster, name: str) -> Iterator[Hook]:
    with Hook(single, name) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.released.set()
        server.shutdown()


def test_values_are_signed_and_sent_once(hook: Hook) -> None:
    values = ['{"n": 12345678901234567890}', "two\nlines, é", ""]
    hook.cluster.produce(hook.name, [{"key": "k", "value": value} for value in (*values, None)], "--create")
    hook.configure("headers = { Authorization = { env = 'TOKEN' } }", secret=f"{OTHER_SECRET} {SECRET}")
    assert "4 records read, 3 written" in hook.run(env={"TOKEN": "Bearer t"})
    assert hook.accepted() == values
    assert [post.headers["content-type"] for post in hook.posts] == ["application/json"] + 2 * ["application/octet-stream"]
    assert {post.headers["authorization"] for post in hook.posts} == {"Bearer t"}

    hook.produce("[1,2]", "[]")
    headers = "Content-Type = 'text/plain', Authorization = 'Bearer ${env:TOKEN}', Price = '5$ $${a}'"
    hook.configure(f"headers = {{ {headers} }}\n[transform]\njq = '.[]'")
    assert "2 records read, 2 written" in hook.run(env={"TOKEN": "u"})
    assert hook.accepted() == [*values, "1", "2"]
    assert [hook.posts[-1].headers[name] for name in ("content-type", "authorization", "price")] == ["text/plain", "Bearer u", "5$ ${a}"]

    hook.configure()
    hook.cluster.run("topic", "delete", hook.name)
    hook.produce("[3]")
    hook.run()
    assert len({post.headers["webhook-id"] for post in hook.posts}) == len(hook.posts) == 6

    hook.file.write_text(hook.file.read_text().replace("name = '", "name = 'second-"))
    hook.run()
    assert len({post.headers["webhook-id"] for post in hook.posts}) == len(hook.posts) == 7


def test_a_stop_waits_for_the_retry_of_an_overtaken_record(hook: Hook) -> None:
    hook.respond = lambda post: 503 if post.body == "a0" and not hook.released.is_set() else 200
    hook.produce("a0", "b0", "b1")
    with hook.spawn() as pipeline:
        eventually(lambda: hook.accepted("b1") and sum(post.status == 503 for post in hook.posts) >= 4)
        hook.released.set()
        assert pipeline.end() == 0
    hook.run()
    assert sorted(hook.accepted()) == ["a0", "b0", "b1"]


def test_a_hanging_request_holds_back_only_its_key(hook: Hook) -> None:
    hook.hang_at("a1")
    hook.produce("a0", "a1", "a2", "b0")
    others = [f"b{number}" for number in range(30)]
    with hook.spawn() as first:
        eventually(lambda: hook.tries("a1"))
        hook.produce(*others[1:])
        eventually(lambda: hook.accepted("b") == others and hook.offset())
        first.end(signal.SIGKILL)
    assert hook.offset() == 1

    hook.configure("timeout = '500ms'")
    with hook.spawn("--exit-at-end") as second:
        second.wait_for("timed out")
        eventually(lambda: len(hook.tries("a1")) >= 3)
        assert not hook.tries("a2")
        hook.released.set()
        assert second.wait(90) == 0
    assert len(hook.tries("a0")) == 1 and hook.accepted("a")[-1] == "a2"
    assert len({post.headers["webhook-id"] for post in hook.tries("a1")}) == 1
    assert hook.offset() == 33


@pytest.mark.parametrize("cause", ["500 Internal Server Error", soak("timed out")])
def test_stuck_records_hold_back_only_their_keys(hook: Hook, cause: str) -> None:
    keys, hang = "ABCDEFGHIJKLMNOPQRST", 90 * (cause == "timed out")
    hook.respond = lambda post: 200 if post.body[0] not in keys or hook.released.wait(hang) else 500
    hook.configure("timeout = '1s'" if hang else "")
    hook.produce("a0", *(key + number for number in "01" for key in keys), "b0", "b1")
    with hook.spawn() as pipeline:
        eventually(lambda: hook.accepted("b1"), "the key behind the stuck ones")
        eventually(lambda: hook.stuck().get("records") == len(keys))
        hook.produce("c0")
        eventually(lambda: hook.accepted("c0"))
        stuck = hook.stuck()
        assert [row["record"] for row in stuck["oldest"]] == [f"{hook.name}-0 at offset {at}" for at in range(1, 11)]
        assert cause in stuck["oldest"][0]["cause"] and not stuck["blocks_reading"]
        assert hook.offset() == 1 and not any(hook.tries(f"{key}1") for key in keys)
        hook.released.set()
        eventually(lambda: hook.offset() == 44 and hook.stuck()["records"] == 0)
        assert pipeline.end() == 0


@pytest.mark.parametrize("status", [soak(401), soak(503), 429])
def test_an_outage_gets_few_requests_and_makes_few_dead_letters(hook: Hook, status: int) -> None:
    hook.respond, hook.headers = lambda _: 200 if hook.released.is_set() else status, {429: {"Retry-After": "1"}}
    hook.configure("concurrency = 4\nattempts = 3", dead_letters=True)
    hook.cluster.produce(hook.name, [{"value": str(number)} for number in range(100)], "--create")
    with hook.spawn("--exit-at-end") as pipeline:
        eventually(lambda: len(hook.posts) >= 12)
        hook.released.set()
        assert pipeline.wait(90) == 0
    times = sorted(post.time for post in hook.posts if post.status == status)
    assert all(fifth - first >= (1 if status == 429 else 0.1) for first, fifth in zip(times, times[4:], strict=False))
    dead = [letter["value"] for letter in hook.cluster.consume(f"{hook.name}-bad")]
    assert len(dead) <= 4 * (times[-1] - times[0]) / 0.3
    assert sorted(map(int, dead + hook.accepted())) == list(range(100))


def test_a_rate_limit_uses_up_attempts_only_if_it_lets_nothing_pass(hook: Hook) -> None:
    hook.respond = lambda post: 200 if post.body == "a1" or len(hook.tries(post.body)) > 2 else 429
    hook.configure("attempts = 2", dead_letters=True)
    hook.produce("a0", "a1", "a2")
    hook.run()
    assert hook.accepted() == ["a1", "a2"]
    assert [letter["value"] for letter in hook.cluster.consume(f"{hook.name}-bad")] == ["a0"]


def test_one_slot_keeps_records_without_a_key_in_order(hook: Hook) -> None:
    hook.respond = lambda post: 500 if post.body == "0" and not hook.accepted("a") else 200
    hook.configure("concurrency = 1")
    hook.cluster.produce(hook.name, [{"value": "0"}, {"value": "1"}, {"key": "a", "value": "a"}], "--create")
    hook.run()
    assert hook.accepted() == ["a", "0", "1"]


def test_the_manual_prints_what_it_shows(hook: Hook, tmp_path: Path) -> None:
    page = section("docs/using/PIPELINES.md#webhooks").replace("https://shop.example", hook.url.removesuffix("/hunter2"))
    page = re.sub(r"\borders\b", hook.name, page)
    setup, check, run, verify, describe = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    (tmp_path / "purlin").symlink_to(Path(BINARY).resolve())
    env = hook.cluster.environment | {"PATH": f"{tmp_path}:{hook.cluster.environment['PATH']}"}

    def shell(script: str) -> str:
        return subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=env, text=True, timeout=90)

    def steady(text: str) -> list[str]:
        """The words, without times, the instance's name and the counts of failed requests."""
        return re.sub(r"(?m)(\d+ +)?\S+T\S+Z|^\S+-\d+(?= +retrying)|\d+(?=  +http)", "*", text).split()

    def prints(block: str) -> bool:
        command, shown = block.removeprefix("$ ").split("\n", 1)
        # Another test's pipeline may have created the state topic.
        output = re.sub(r"(_purlin_connect) has \d+ partitions", r"\1 will be created", shell(command))
        assert steady(output) == steady(shown), output
        return True

    def respond(post: Post) -> int:
        scope = {"Webhook": Webhook, "os": SimpleNamespace(environ=env), "request": post}
        exec(verify, scope)
        return 500 if scope["order"]["id"] == 2 else 200

    hook.secret = env["HOOK_SECRET"] = shell(f"{setup}printenv HOOK_SECRET").split()[-1]
    hook.respond = respond
    prints(check)
    with Process(run.split(), tmp_path / "log", cwd=tmp_path, env=env) as pipeline:
        eventually(lambda: len(hook.accepted()) == 2)
        eventually(lambda: prints(describe))
        assert pipeline.end() == 0


def test_a_full_buffer_stops_only_the_partition_of_the_stuck_record(hook: Hook) -> None:
    hook.respond = lambda post: 200 if post.body != "a0" or hook.released.is_set() else 500
    hook.cluster.create_topic(hook.name, partitions=2)
    hook.cluster.produce(hook.name, [{"key": "a", "value": "a0"}], "-p", 0)
    large = [f"b{number:03}".ljust(250_000) for number in range(144)]
    hook.cluster.run("produce", hook.name, "-p", 0, input="\n".join(large) + "\n")
    with hook.spawn() as pipeline:
        eventually(lambda: hook.stuck().get("blocks_reading") and len(hook.accepted()) == 135)
        others = [f"c{number}" for number in range(20)]
        hook.cluster.produce(hook.name, [{"key": "c", "value": value} for value in others], "-p", 1)
        eventually(lambda: hook.accepted("c") == others, "the other partition", seconds=30)
        assert f"1 record; reading is paused where the buffer is full: {hook.name}-0\n" in hook.described()
        assert not hook.offset() and len(hook.accepted("b")) == 135
        hook.released.set()
        eventually(lambda: hook.offset() == 145)
        assert pipeline.end() == 0
    assert sorted(hook.accepted("b")) == large and hook.accepted("a") == ["a0"]


# CI has this in `test_a_full_buffer_stops_only_the_partition_of_the_stuck_record` and
# `test_a_second_instance_and_a_clean_stop_repeat_nothing`.
@pytest.mark.soak
def test_a_backlog_beyond_the_buffer_arrives_once_and_in_order_through_a_stop(hook: Hook) -> None:
    hook.cluster.create_topic(hook.name, partitions=3)
    hook.configure("[transform]\njq = 'select(.n % 3 > 0) | .key + (.n | tostring) + (\" \" * 100000)'\noutput = 'text'")
    for partition, key in enumerate("abc"):
        records = [{"key": key, "value": json.dumps({"key": key, "n": number})} for number in range(510)]
        hook.cluster.produce(hook.name, records, "-p", partition)
    hook.respond = lambda post: 200 if len(hook.posts) < 20 or hook.released.is_set() else 503
    with hook.spawn() as first:
        eventually(lambda: hook.stuck().get("blocks_reading"))
        assert first.end() == 0
    read = hook.describe()["statuses"][0]["counts"]["read"]
    hook.released.set()
    hook.run()
    for key in "abc":
        assert [body.strip() for body in hook.accepted(key)] == [f"{key}{number}" for number in range(510) if number % 3]
    assert hook.describe()["lag"] == 0 and read + hook.describe()["statuses"][0]["counts"]["read"] == 1530


def test_a_receiver_that_refuses_everything_is_reported_until_it_accepts_a_record(hook: Hook) -> None:
    hook.respond = lambda post: 200 if post.body.startswith("a-good") else 400
    hook.configure(dead_letters=True)
    hook.produce(*(["a-bad"] * 9 + ["a-good"]) * 2, *["a-bad"] * 9)
    metrics = f"127.0.0.1:{free_port()}"
    with hook.spawn("--metrics", metrics) as pipeline:
        eventually(lambda: hook.offset() == 29)
        assert "in a row" not in pipeline.output + hook.described()
        hook.produce(*["a-bad"] * 6)
        eventually(lambda: re.search(f"bad records: +15 in a row, of {hook.name}\n", hook.described()), "describe", seconds=30)
        assert re.search(r"10 records of \S+ in a row became dead letters.* 400 Bad Request: a reason.*max_consecutive", pipeline.output)
        assert "in a row" in hook.describe()["last_error"] and "a reason" not in json.dumps(hook.describe())
        assert (gauge(metrics, "consecutive_bad_records"), gauge(metrics, "paused")) == (15, 0)
        hook.produce("a-good")
        eventually(lambda: "bad records:" not in hook.described() and not gauge(metrics, "consecutive_bad_records"))


@pytest.mark.parametrize("status", [400, soak(500)])
def test_a_run_of_bad_records_pauses_until_the_receiver_recovers_also_after_a_restart(hook: Hook, status: int) -> None:
    hook.respond = lambda _: 200 if hook.released.is_set() else status
    hook.configure("attempts = 1" * (status == 500), dead_letters=True, run_max=5)
    values = [f"{key}{number}" for number in range(10) for key in "abcdefgh"]
    hook.produce(*values)
    with hook.spawn() as first:
        first.wait_for("paused after 5 bad records in a row")
        eventually(lambda: f"5 in a row, of {hook.name}; paused until the receiver accepts a record" in hook.described())
        assert hook.describe()["state"] == "retrying" and "a reason" not in json.dumps(hook.describe())
        hook.configure("attempts = 1" * (status == 500) + "\nconcurrency = 4", dead_letters=True, run_max=5)
        first.end(signal.SIGKILL)
    dead = hook.dead()
    assert len(dead) == 5
    assert "raise max_consecutive" in hook.run(status=1)
    metrics = f"127.0.0.1:{free_port()}"
    with hook.spawn("--metrics", metrics) as second:
        second.wait_for("paused after 5")
        eventually(lambda: gauge(metrics, "paused"))
        hook.released.set()
        eventually(lambda: hook.offset() == len(values) and hook.describe()["state"] == "running")
        assert not gauge(metrics, "paused") and not gauge(metrics, "consecutive_bad_records")
    assert hook.dead() == dead and set(hook.accepted() + dead) == set(values)
    assert all(hook.accepted(key) == sorted(hook.accepted(key)) for key in "abcdefgh")


def test_a_filter_that_fails_on_everything_pauses_too_and_a_higher_limit_goes_on(hook: Hook) -> None:
    hook.configure("[transform]\njq = '.'", dead_letters=True, run_max=3)
    hook.produce(*["not JSON"] * 8)
    with hook.spawn() as pipeline:
        pipeline.wait_for("paused after 3")
        assert pipeline.end() == 0
    assert (len(hook.dead()), hook.offset()) == (3, 3)
    hook.configure("[transform]\njq = '.'", dead_letters=True, run_max=8)
    assert "5 dead letters" in hook.run()


def test_statuses_can_mean_done_bad_retry_and_stop(hook: Hook) -> None:
    hook.respond = lambda post: 200 if post.body == "400" and len(hook.tries("400")) > 1 or hook.released.is_set() else int(post.body)
    hook.configure("statuses = { 409 = 'done', 4xx = 'bad', 400 = 'retry', 410 = 'stop' }", dead_letters=True)
    hook.produce("409", "404", "400", "422", "410", "403")
    assert re.search("at offset 4: .* 410 Gone", hook.run(status=1))
    assert [post.body for post in hook.posts] == ["409", "404", "400", "400", "422", "410"]
    assert (hook.dead(), hook.offset()) == (["404", "422"], 4)
    assert hook.describe()["state"] == "failed" and "410 Gone" in hook.describe()["last_error"]
    hook.released.set()
    hook.run()
    assert hook.accepted() == ["400", "410", "403"]


@pytest.mark.full
def test_a_paused_instance_leaves_its_records_to_its_successor(hook: Hook) -> None:
    values = [f"a{number}" for number in range(200)]
    hook.respond = lambda _: (hook.released.wait(0.3), 200)[1]
    hook.produce(*values)
    with hook.spawn() as first:
        eventually(hook.accepted)
        first.send_signal(signal.SIGSTOP)
        hook.released.set()
        hook.run()
        assert sorted(set(hook.accepted())) == sorted(values)
        hook.posts.clear()
        first.send_signal(signal.SIGCONT)
        hook.produce("a-last")
        eventually(lambda: hook.tries("a-last") and hook.offset() == 201)
    # It goes on only until the response to its first heartbeat.
    assert len(hook.posts) < 20


@pytest.mark.parametrize("seconds", [0, pytest.param(3600, marks=pytest.mark.full)])
def test_a_refused_login_is_an_outage_and_a_rejection_one_dead_letter(hook: Hook, seconds: int) -> None:
    hook.secret, hook.respond = OTHER_SECRET, lambda post: 422 if post.body == "b1" else 200
    hook.configure("concurrency = 2", dead_letters=True)
    hook.produce(*(key + number for number in "012" for key in "abc"))
    metrics = f"127.0.0.1:{free_port()}"
    with hook.spawn("--metrics", metrics) as pipeline:
        pipeline.wait_for("401 Unauthorized")
        time.sleep(seconds)
        eventually(lambda: len(hook.posts) >= 8 and hook.describe()["state"] == "retrying")
        described = hook.describe()
        assert "401 Unauthorized" in described["last_error"] and described["lag"] == 9
        assert f'sink_failing{{pipeline="{hook.name}"}} 1' in httpx.get(f"http://{metrics}/metrics").text
        eventually(lambda: f'stuck_records{{pipeline="{hook.name}"}} 3' in httpx.get(f"http://{metrics}/metrics").text)
        assert {post.body for post in hook.posts} == {"a0", "b0", "c0"}
        hook.secret = SECRET
        eventually(lambda: len(hook.accepted()) == 8 and hook.describe()["state"] == "running")
        assert pipeline.end() == 0
    assert "hunter2" not in pipeline.output + json.dumps(described)
    assert [hook.accepted(key) for key in "abc"] == [["a0", "a1", "a2"], ["b0", "b2"], ["c0", "c1", "c2"]]
    [letter] = hook.cluster.consume(f"{hook.name}-bad")
    assert letter["value"] == "b1" and re.search("422 .*: a reason", str(letter["headers"]))


def test_statuses_decide_between_retries_and_bad_records(hook: Hook) -> None:
    tries = {"202": 1, "400": 1, "413": 1, "415": 1, "422": 1, "307": 2, "404": 2, "410": 2, "500": 2, "503": 2}
    hook.respond, hook.headers = lambda post: int(post.body), {307: {"Location": "/other"}, 503: {"Retry-After": "1"}}
    hook.configure("attempts = 2", dead_letters=True)
    hook.cluster.produce(hook.name, [{"value": status} for status in tries], "--create")
    assert "9 dead letters" in hook.run()
    assert {status: len(hook.tries(status)) for status in tries} == tries
    assert {post.path for post in hook.posts} == {"/hunter2"}
    first, second = hook.tries("503")
    assert second.time - first.time >= 1 and second.headers["webhook-timestamp"] > first.headers["webhook-timestamp"]
    assert sorted(letter["value"] for letter in hook.cluster.consume(f"{hook.name}-bad")) == sorted(tries)[1:]


def test_without_dead_letters_a_rejection_stops_before_its_record(hook: Hook) -> None:
    hook.respond = lambda post: 400 if post.body == "b0" else 200
    hook.produce("a0", "a1", "b0", "b1")
    assert "at offset 2" in hook.run(status=1)
    assert (hook.accepted(), hook.offset()) == (["a0", "a1"], 2)
    assert "a reason" not in hook.describe()["last_error"]
    hook.configure(dead_letters=True)
    hook.run()
    assert hook.accepted() == ["a0", "a1", "b1"]


def test_a_second_instance_and_a_clean_stop_repeat_nothing(hook: Hook) -> None:
    hook.cluster.create_topic(hook.name, partitions=2)
    values = {key: [f"{key}{number}" for number in range(100)] for key in "ab"}
    # The first instance then works on one partition, so requests for both show that the second has begun.
    hook.configure("concurrency = 1")
    for partition, key in enumerate(values):
        hook.cluster.produce(hook.name, [{"key": key, "value": value} for value in values[key]], "-p", partition)
    hook.respond = lambda _: (hook.released.wait(0.5), 200)[1]
    with hook.spawn() as first:
        eventually(hook.accepted)
        with hook.spawn("--exit-at-end") as second:
            eventually(lambda: hook.accepted("a") and hook.accepted("b"))
            assert first.end() == 0
            hook.released.set()
            assert second.wait(90) == 0
    assert {key: hook.accepted(key) for key in values} == values


def test_https_needs_a_trusted_certificate(hook: Hook, tmp_path: Path) -> None:
    subprocess.run("openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out ca.pem -subj /CN=hook "
                   "-addext subjectAltName=IP:127.0.0.1".split(), cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "ca.pem", tmp_path / "key.pem")
    hook.produce("a0")
    hook.socket, hook.url = context.wrap_socket(hook.socket, server_side=True), hook.url.replace("http", "https")
    hook.configure()
    assert "set ca_file" in hook.cluster.run("connect", "check", hook.file, status=1).stderr
    hook.configure(f"ca_file = '{tmp_path}/ca.pem'")
    hook.cluster.run("connect", "check", hook.file)
    assert not hook.posts
    hook.run()
    assert hook.accepted() == ["a0"]


def test_bad_settings_are_named_without_their_values(hook: Hook) -> None:
    valid = hook.file.read_text()
    for text, message in (
        (valid.replace("http://", ""), "`url` in [sink] must be a URL"),
        (valid.replace("http://", "http://http://"), "`url` in [sink] must be a URL"),
        (valid.replace("hunter2", "hunter2/${KEY}"), "write ${env:NAME}"),
        (valid.replace("hunter2", "hunter2/{key}"), "has no placeholders"),
        (valid + "headers = { Authorization = 'hunter2 $TOKEN' }", "write ${env:NAME}"),
        (valid + "headers = { Authorization = 'hunter2 ${env:UNSET_TOKEN}' }", "needs the environment variable UNSET_TOKEN"),
        (valid.replace(SECRET, "hunter2"), "`secret` in [sink] must be whsec_"),
        (valid.replace("secret", "secrets"), "did you mean `secret`"),
        (valid + "headers = { Webhook-Id = 'hunter2' }", "must leave webhook-id"),
        (valid + "timeout = '0s'", "at least 1ms"),
        (valid + "statuses = { 4o9 = 'done' }", "must name statuses from 200 to 599"),
        (valid + "statuses = { 409 = 'hunter2' }", 'must give each status "done"'),
        (valid + "statuses = [409]", "`statuses` in [sink] must be a table"),
        (valid + "[dead_letter]\ntopic = 'bad'\nmax_consecutive = 0", "must be a whole number from 1"),
    ):
        hook.file.write_text(text)
        error = hook.cluster.run("connect", "check", "--offline", hook.file, status=2).stderr
        assert message in error and "hunter2" not in error
