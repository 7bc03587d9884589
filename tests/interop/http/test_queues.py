"""Receiving and acknowledging the jobs of share groups."""

import json
import select
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

import httpx
import pytest
from marks import soak
from confluent_kafka import Producer
from pages import section
from purlin_cluster import BINARY, Cluster, Node, eventually

Job = dict[str, Any]
CLIENT = httpx.Client(timeout=90, trust_env=False)
ORDERED = "purlin.share.ordering=key"


class Queue:
    """A topic and a group of one name. Locks last longer than any test, unless a config says otherwise."""

    def __init__(self, cluster: Cluster, name: str, *configs: str, partitions: int = 1) -> None:
        self.cluster, self.name, self.node, self.client = cluster, name, cluster.node(1), CLIENT
        self.alter("share.auto.offset.reset=earliest", "share.record.lock.duration.ms=60000", *configs)
        # Second, so that a leader that knows the topic knows the configs too.
        cluster.create_topic(name, partitions)

    def alter(self, *configs: str) -> None:
        last = {config.split("=")[0]: config for config in configs}
        self.cluster.run("group", "alter", self.name, *(f"-c{config}" for config in last.values()))

    def add(self, *texts: str, **fields: Any) -> None:
        self.cluster.produce(self.name, [{"value": text} | fields for text in texts])

    def spread(self, count: int) -> list[str]:
        self.cluster.produce(self.name, [{"value": str(it), "partition": it % 3} for it in range(count)])
        return sorted(map(str, range(count)))

    def post(self, action: str, **options: Any) -> httpx.Response:
        return self.client.post(f"{self.node.url}/v1/queues/{self.name}/{action}", **options)

    def insist(self, action: str, **options: Any) -> httpx.Response:
        return eventually(lambda: (it := self.post(action, **options)).status_code != 503 and it, action)

    def receive(self, **params: Any) -> list[Job]:
        response = self.insist("receive", params={"topic": self.name} | params)
        assert response.status_code == 200, response.text
        return response.json()["records"]

    def next(self, **params: Any) -> Job:
        [job] = self.receive(wait="30s", **params)
        return job

    def ack(self, **lists: list[Job]) -> list[Job]:
        """Returns the jobs that are lost."""
        response = self.insist("ack", json={verb: [it["receipt"] for it in jobs] for verb, jobs in lists.items()})
        lost = response.json().get("lost")
        assert response.status_code == (409 if lost else 200), response.text
        return [job for jobs in lists.values() for job in jobs if job["receipt"] in lost]

    def begin(self, node: Node, limit: int = 1) -> socket.socket:
        """Sends a receive that waits."""
        link = socket.create_connection(("127.0.0.1", int(node.http.split(":")[1])), timeout=90)
        path = f"/v1/queues/{self.name}/receive?topic={self.name}&wait=30s&limit={limit}"
        link.sendall(f"POST {path} HTTP/1.1\r\nHost: {node.http}\r\nContent-Length: 2\r\n\r\n{{}}".encode())
        return link

    def members(self) -> list[dict[str, Any]]:
        return self.cluster.json("group", "describe", self.name)[0]["members"]


def finish(link: socket.socket) -> dict[str, Any]:
    with link, HTTPResponse(link) as response:
        response.begin()
        return json.load(response)


def values(jobs: list[Job]) -> list[Any]:
    return [job["value"] for job in jobs]


@pytest.fixture(scope="module")
def brisk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"group.share.min.record.lock.duration.ms": 1000, "log.cleaner.backoff.ms": 200}
    with Cluster(tmp_path_factory.mktemp("brisk"), settings=settings) as cluster:
        yield cluster


@pytest.mark.parametrize("how", ["kill", soak("stop")])
def test_a_receipt_outlives_the_node_that_served_and_led(three: Cluster, name: str, how: str) -> None:
    plain = Queue(three, f"{name}_plain", partitions=3)
    ordered = Queue(three, name, ORDERED)
    gone = plain.node = ordered.node = three.leader(name)
    assert plain.spread(6) == sorted(values(jobs := gather(plain, 6)))
    ordered.add("first", "second", key="ann")
    first = ordered.next(limit=9)
    assert plain.ack(accept=jobs[::2]) == []
    getattr(gone, how)()

    plain.node = ordered.node = three.node(gone.id % 3 + 1)
    assert plain.ack(accept=jobs[::2], renew=jobs[1::2]) == []
    assert plain.receive() == ordered.receive() == []
    assert plain.ack(accept=jobs) == ordered.ack(accept=[first]) == []
    second = ordered.next()
    assert (first["value"], second["value"], second["deliveries"]) == ("first", "second", 1)


def test_a_lagging_node_takes_no_valid_receipt_for_lost(name: str, tmp_path: Path) -> None:
    with Cluster(tmp_path, nodes=3) as cluster:
        queue, lagging, first = Queue(cluster, name), cluster.node(3), ("-b", cluster.node(1).kafka)
        assert queue.receive() == []
        lagging.process.send_signal(signal.SIGSTOP)
        cluster.run("topic", "delete", name, "--yes", *first)
        cluster.run("topic", "create", name, "-p", 1, "-r", 2, "-c", "min.insync.replicas=1", *first)
        cluster.produce(name, [{"value": "job"}], *first)
        job, queue.node = queue.next(), lagging
        # For a while, it has nobody to catch up with.
        for node in cluster.nodes:
            node.process.send_signal(signal.SIGCONT if node is lagging else signal.SIGSTOP)
        with ThreadPoolExecutor() as pool:
            lost = pool.submit(queue.ack, accept=[job])
            wait([lost], 3)
            for node in cluster.nodes:
                node.process.send_signal(signal.SIGCONT)
        assert lost.result() == []


def gather(queue: Queue, count: int) -> list[Job]:
    jobs: list[Job] = []
    while len(jobs) < count:
        more = queue.receive(limit=count - len(jobs), wait="30s")
        assert more, jobs
        jobs += more
    return jobs


def test_a_late_ack_is_lost_and_the_new_holder_keeps_the_job(brisk: Cluster, name: str) -> None:
    queue = Queue(brisk, name, "share.record.lock.duration.ms=1000")
    queue.add("job")
    late = queue.next()
    queue.alter("share.record.lock.duration.ms=60000")
    new = queue.next()
    assert (late["deliveries"], new["deliveries"]) == (1, 2)
    for verb in ("accept", "release", "reject", "renew"):
        assert queue.ack(**{verb: [late]}) == [late]
    assert queue.receive() == []
    assert queue.ack(release=[late], renew=[new]) == [late]

    # A renewal restarts the lock, with the duration that applies now.
    queue.alter("share.record.lock.duration.ms=1000")
    assert queue.ack(renew=[new]) == []
    queue.alter("share.record.lock.duration.ms=60000")
    last = queue.next()
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: queue.ack(accept=[last]), range(8))) == [[]] * 8
    assert queue.ack(release=[last]) == [last]


def test_waiting_over_several_leaders_uses_up_no_delivery(three: Cluster, name: str) -> None:
    queue = Queue(three, name, partitions=3)
    leaving = [queue.begin(node, limit=9) for node in three.nodes]
    staying = queue.begin(three.node(2), limit=2)
    eventually(lambda: len(queue.members()) == 3)
    for link in leaving:
        link.shutdown(socket.SHUT_WR)
        assert link.recv(1) == b""
        link.close()
    written = queue.spread(12)
    jobs = finish(staying)["records"]
    assert len(jobs) in (1, 2)
    jobs += gather(queue, 5)
    jobs += gather(queue, 12 - len(jobs))
    assert sorted(values(jobs)) == written
    assert {job["deliveries"] for job in jobs} == {1}


def test_jobs_of_a_request_that_is_cut_off_come_back_uncounted(single: Cluster, name: str) -> None:
    queue = Queue(single, name)
    queue.add(*map(str, range(40)))
    jobs = [queue.next()]
    for step in range(30):
        with queue.begin(queue.node) as link:
            time.sleep(step / 5000)
            link.shutdown(socket.SHUT_WR)
            if link.recv(1, socket.MSG_PEEK):
                jobs += finish(link)["records"]
    jobs += gather(queue, 40 - len(jobs))
    assert sorted((job["offset"], job["deliveries"]) for job in jobs) == [(offset, 1) for offset in range(40)]


def test_kafka_workers_keep_all_partitions_and_share_the_jobs(three: Cluster, name: str) -> None:
    queue = Queue(three, name, partitions=3)
    for queue.node in three.nodes:
        assert queue.receive() == []
    with three.spawn("consume", name, "--share", name) as worker:

        def assignments() -> list[list[str]]:
            assert queue.receive() == []
            return [it["partitions"] for it in queue.members() if it["client"] != "purlin-http" and it["partitions"]]

        assert eventually(assignments) == [[f"{name}:0,1,2"]]
        waiting, sent = queue.begin(queue.node), []

        def done() -> list[str]:
            return [line for line in worker.output.splitlines() if line.startswith("job-")]

        def trickle() -> bool:
            sent.append(f"job-{len(sent)}")
            queue.add(sent[-1], partition=len(sent) % 3)
            return bool(select.select([waiting], [], [], 0)[0] and done())

        eventually(trickle)
        jobs = finish(waiting)["records"]
        assert len(jobs) == 1 and queue.ack(accept=jobs) == []
        eventually(lambda: sorted(done() + values(jobs)) == sorted(sent))


@pytest.mark.parametrize("count", [150, pytest.param(900, marks=pytest.mark.full)])
def test_many_waiting_receivers_block_no_ack_and_each_gets_a_job(single: Cluster, name: str, count: int) -> None:
    queue = Queue(single, name, partitions=3)
    queue.add("early")
    early = queue.next()
    links = [queue.begin(queue.node) for _ in range(count)]
    assert queue.receive() == queue.ack(accept=[early]) == []
    written = queue.spread(count)
    jobs = [job for link in links for job in finish(link)["records"]]
    assert sorted(values(jobs)) == written
    assert queue.ack(accept=jobs) == []


def test_delays_back_off_key_order_and_dead_letters_apply(single: Cluster, name: str) -> None:
    letters = single.create_topic(f"dlq.{name}", configs={"errors.deadletterqueue.group.enable": "true"})
    queue = Queue(
        single, name, ORDERED, "purlin.share.delay.enable=true", "purlin.share.retry.backoff.ms=300",
        "share.delivery.count.limit=2", f"errors.deadletterqueue.topic.name={letters}",
        "errors.deadletterqueue.copy.record.enable=true",
    )
    single.run("produce", name, "--delay", "1h", input="never\n")
    queue.add("fails", "bad", key="ann")
    first, released = queue.next(limit=9), time.monotonic()
    assert queue.ack(release=[first]) == []
    assert queue.ack(accept=[first]) == [first]
    again = queue.next(limit=9)
    assert (again["value"], again["deliveries"]) == ("fails", 2) and time.monotonic() - released > 0.29
    assert queue.ack(release=[again]) == queue.ack(reject=[queue.next()]) == []
    eventually(lambda: values(single.consume(letters)) == ["fails", "bad"])
    written = time.monotonic()
    single.run("produce", name, "--delay", "500ms", input="soon\n")
    assert queue.next(limit=9)["value"] == "soon" and time.monotonic() - written > 0.49


def test_a_new_group_starts_at_its_first_receive_and_follows_new_partitions(single: Cluster, name: str) -> None:
    queue = Queue(single, name, "share.auto.offset.reset=latest", partitions=3)
    queue.add("old")
    assert queue.receive() == []
    assert queue.spread(3) == sorted(values(queue.receive(limit=9)))
    waiting = queue.begin(queue.node)
    single.run("topic", "alter", name, "-p", 4)
    queue.add("added", partition=3)
    assert values(finish(waiting)["records"]) == ["added"]


def test_a_new_group_gets_the_later_jobs_of_a_partition_that_was_down(three: Cluster, name: str) -> None:
    queue = Queue(three, name, "share.auto.offset.reset=latest", partitions=2)
    for partition in range(2):
        three.run("partition", "reassign", f"{name}:{partition}", "--to", partition + 1)
        queue.add("older than the group", partition=partition)
    three.node(2).stop()
    # A receive without a job would wait for the missing partition.
    with ThreadPoolExecutor() as pool:
        receiving = pool.submit(queue.receive, wait="30s")
        while not wait([receiving], 0.2).done:
            queue.add("first", partition=0)
    three.heal()
    queue.add("later", partition=1)
    assert set(values(queue.receive(limit=1000) + queue.receive(limit=1000))) - {"first"} == {"later"}


def test_an_empty_list_does_not_stand_for_jobs_in_the_bucket(name: str, tmp_path: Path) -> None:
    settings = {"purlin.remote.url": (tmp_path / "bucket").as_uri(), "purlin.remote.upload.interval.ms": 100,
                "log.retention.check.interval.ms": 100}
    with Cluster(tmp_path, settings=settings) as cluster:
        queue = Queue(cluster, name)
        queue.add("remote")
        cluster.run("topic", "alter", name, "-c", "remote.storage.enable=true", "-c", "local.retention.ms=1", "-c", "segment.ms=1")
        first_segment = cluster.node(1).data / f"logs/{name}-0/{0:020}.log"
        eventually(lambda: not first_segment.exists())
        assert values(queue.receive()) == ["remote"]
        assert queue.receive() == []


def test_receipts_end_with_their_topic_and_with_a_seek(single: Cluster, name: str) -> None:
    queue = Queue(single, name)
    queue.add("old")
    old, waiting = queue.next(), queue.begin(queue.node)
    single.run("topic", "delete", name, "--yes")
    assert finish(waiting)["error"]["code"] == "not_found"
    assert queue.ack(accept=[old]) == [old]
    single.create_topic(name)
    queue.add("new")
    new = queue.next()
    assert queue.ack(accept=[old], renew=[new]) == [old]

    eventually(lambda: time.sleep(2) or not queue.members(), "the idle node to leave")
    single.run("group", "seek", name, "--to", "earliest")
    again = queue.next()
    assert again | {"receipt": ""} == new | {"receipt": ""}
    assert queue.ack(accept=[new], renew=[again]) == [new]


def test_markers_and_aborted_records_are_no_jobs(single: Cluster, name: str) -> None:
    queue = Queue(single, name, "share.isolation.level=read_committed")
    producer = Producer({"bootstrap.servers": single.bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        producer.produce(name, end.__name__)
        producer.flush(60)
        assert queue.receive() == []
        end(60)
    assert queue.next(limit=9)["value"] == "commit_transaction"


def test_holes_of_compaction_hide_no_job(brisk: Cluster, name: str) -> None:
    queue = Queue(brisk, name)
    brisk.run("topic", "alter", name, "-ccleanup.policy=compact", "-csegment.ms=100", "-cmin.cleanable.dirty.ratio=0")
    queue.add(*map(str, range(20)), key="ann")
    eventually(lambda: queue.add("later", key="bob") or brisk.consume(name)[0]["value"] == "19")
    assert values(queue.receive()) == ["19"]


def test_a_response_is_bounded_and_the_rest_comes_uncounted(single: Cluster, name: str) -> None:
    queue = Queue(single, name)
    single.run("produce", name, "--compression", "zstd", input=f"{'x' * 900_000}\n" * 7)
    jobs = queue.receive(limit=7)
    assert 0 < len(jobs) < 7
    jobs += gather(queue, 7 - len(jobs))
    assert [(len(job["value"]), job["deliveries"]) for job in jobs] == [(900_000, 1)] * 7


def test_a_job_that_cannot_be_decoded_comes_as_it_is(single: Cluster, name: str) -> None:
    queue = Queue(single, name)
    single.run("schema", "register", f"{name}-value", "-", "--type", "avro", input='"long"')
    queue.add("\0\1\2\3\4?")
    single.run("produce", name, "--schema", f"{name}-value", input="7\n")
    broken, sound = queue.receive(limit=2, decode="true")
    assert broken.items() > single.consume(name)[0].items() and sound["value"] == 7
    assert queue.ack(reject=[broken], accept=[sound]) == []


def test_bad_input_is_named_and_changes_nothing(single: Cluster, name: str) -> None:
    queue = Queue(single, name, "share.renew.acknowledge.enable=false")
    other = Queue(single, f"{name}_other")
    queue.add("a", "b")
    for params, status, word in [
        ({"topic": ""}, 400, "topic"), ({"limit": 0}, 400, "limit"), ({"wait": "31s"}, 400, "wait"),
        ({"offset": 0}, 400, "offset"), ({"topic": "absent"}, 404, "absent"), ({"topic": "a b"}, 404, "a b"),
    ]:
        response = queue.post("receive", params={"topic": name} | params)
        assert (response.status_code, word in response.text) == (status, True), response.text
    assert queue.post("receive", params={"topic": name}, json={"limit": 2}).status_code == 400
    jobs, foreign = gather(queue, 2), other.next(topic=name)
    a, b = (job["receipt"] for job in jobs)
    for body, word in [
        ([[a]], "object"), ({"accept": a}, "sequence"), ({"accept": [a], "acept": []}, "acept"),
        ({"accept": [a, b[:-1]]}, "accept[1]"), ({"accept": [a, foreign["receipt"]]}, "accept[1]"),
        ({"accept": [a], "reject": [a]}, "also in accept"), ({"accept": [a], "renew": [b]}, "renew.acknowledge"),
    ]:
        response = queue.post("ack", json=body)
        assert (response.status_code, word in response.text) == (400, True), response.text
    body = json.dumps({"release": [a, b, a], "accept": None}, indent=1).replace("\n", "\r\n")
    assert queue.post("ack", content=body.encode("utf-8-sig")).json() == {"lost": []}

    queue.name = f"{name}_consumers"
    single.run("group", "seek", queue.name, "--to", "earliest", "--topic", name)
    assert queue.post("receive", params={"topic": name}).status_code == 409


def test_the_manual_prints_what_it_shows(single: Cluster, tmp_path: Path) -> None:
    lines = section("docs/using/HTTP.md#queues").split("```console\n")[1].split("```")[0].splitlines()
    script = "\n".join(line[2:] for line in lines if line.startswith("$ ")).replace("localhost:8082", single.url)
    script = f'purlin() {{ "{BINARY}" "$@" >&2; }}\n{script}'
    output = subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=single.environment, text=True)
    assert output.replace("\n", "") == "".join(line for line in lines if not line.startswith("$ "))


def test_callers_with_different_rights_are_one_member(secure: Cluster, name: str) -> None:
    queue, clients, jobs = Queue(secure, name), {}, {}
    ann, bob = f"{name}_ann", f"{name}_bob"
    for user in (ann, bob):
        secure.produce(secure.create_topic(user, 2), [{"value": user}])
        (secure.folder / user).write_text("a-password-of-the-test")
        secure.run("user", "create", user, "--password-file", user)
        secure.run("acl", "add", "--user", user, "--consumer", "--topic", user, "--group", name)
        trust = ssl.create_default_context(cafile=secure.ca_file)
        queue.client = clients[user] = httpx.Client(
            auth=(user, "a-password-of-the-test"), verify=trust, timeout=90, trust_env=False
        )
        jobs[user] = eventually(lambda user=user: queue.next(topic=user))
    assert queue.post("receive", params={"topic": ann}).status_code == 403
    assert queue.post("ack", json={"accept": [jobs[ann]["receipt"]]}).status_code == 403
    for user, queue.client in clients.items():
        assert queue.receive(topic=user) == queue.ack(renew=[jobs[user]]) == []
    assert len(queue.members()) == 1

    secure.run("quota", "set", "--user", bob, "consumer_byte_rate=100")
    secure.produce(bob, [{"value": "x" * 4_000, "partition": 0}] * 5)
    with ThreadPoolExecutor(1) as pool:
        queue.client = clients[ann]
        waiting = pool.submit(queue.post, "receive", params={"topic": ann, "wait": "30s"})
        secure.run("acl", "add", "--user", ann, "--deny", "--operation", "read", "--group", name)
        assert waiting.result().status_code == 403
    queue.client = clients[bob]
    refused = eventually(lambda: (it := queue.post("receive", params={"topic": bob})).status_code != 200 and it)
    assert (refused.status_code, "retry-after" in refused.headers) == (429, True)
    assert queue.ack(accept=[jobs[bob]]) == []
