"""`POST /v1/topics/T/records`: bodies, parameters, checks and failures."""

import gzip
import itertools
import json
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from purlin_cluster import Cluster, eventually
from writing import ORDER, places, post, refusal, register, stored, values


def test_curl_stores_the_bytes_of_its_body(single: Cluster, name: str) -> None:
    url, wanted = f"{single.url}/v1/topics/{single.create_topic(name)}/records", []
    numbers, large = b'{"id": 12345678901234567890123, "price": 1.10}', os.urandom(700_000)
    for value, flags in [
        (b"", "-X POST"),
        (b"", "-d ''"),
        (b"a=1&b=%20+", "-d a=1&b=%20+"),
        (bytes(range(256)), "--data-binary @-"),
        (b"\xef\xbb\xbfone\r\ntwo\n\n", "--data-binary @-"),
        (numbers, "--data-binary @- -H Content-Type:application/json"),
        (numbers, "--data-binary @- -H Content-Encoding:gzip"),
        (large, "--data-binary @- -H Transfer-Encoding:chunked"),
        (large, "--data-binary @- -H Expect:100-continue --expect100-timeout 600"),
    ]:
        body = gzip.compress(value) if "gzip" in flags else value
        said = subprocess.check_output(["curl", "-sS", "--noproxy", "*", url, *shlex.split(flags)], input=body, timeout=90)
        assert json.loads(said) == {"offsets": [{"partition": 0, "offset": len(wanted)}]}, flags
        wanted.append(value)
    assert list(values(single, name).values()) == wanted


def test_lines_become_the_records_that_the_command_line_makes(single: Cluster, name: str) -> None:
    twin = single.create_topic(f"{single.create_topic(name, 3)}_twin", 3)
    register(single, name, ORDER)
    register(single, f"{name}-key", '"string"')
    jsonl = "\ufeff" + "".join(f'{{"key":"k{n}","value":{{"n": {n}.10}}}}\r\n\r\n' for n in range(9))
    jsonl += '{"partition":2,"value":null,"headers":[{"key":"h","value":"/w==","value_encoding":"base64"}]}'
    for body, params, flags in [
        (jsonl, {"input": "jsonl", "key": "d", "header": ["a:b:c", "a:"]}, "-i jsonl -k d -H a=b:c -H a="),
        ("one\r\n\n three\n", {"input": "lines", "partition": 1}, "-p 1"),
        ('{"id":9007199254740993,"note":"x"}\n\n{"id":1,"note":null}',
         {"input": "lines", "schema": f"{name}:1", "key_schema": f"{name}-key", "key": "ann"},
         f"--schema {name} --key-schema {name}-key -k ann"),
    ]:
        places(post(single, name, body, **params))
        single.run("produce", twin, *flags.split(), input=body.encode())
    ours, theirs = ({place: (it.key(), it.value(), it.headers()) for place, it in stored(single, topic).items()}
                    for topic in (name, twin))
    assert len(ours) == 15 and ours == theirs

    before = time.time()
    (place,) = places(post(single, name, '{"value":"job","timestamp":"2020-01-01"}', input="jsonl", delay="10m", allow_expired=True))
    job = stored(single, name)[place]
    assert job.timestamp()[1] == 1577836800000
    assert before - 1 < int(job.headers()[0][1]) / 1000 - 600 < time.time()


def test_a_record_that_has_already_expired_is_refused_unless_allowed(single: Cluster, name: str) -> None:
    def aged(days: int) -> str:
        return json.dumps({"key": "k", "value": "v", "timestamp": int(time.time() - days * 86400) * 1000}) + "\n"

    single.create_topic(name)
    assert re.match("line 2: .*retention.ms", refusal(post(single, name, aged(6) + aged(8), input="jsonl"), 400))
    assert places(post(single, name, aged(6), input="jsonl")) == [(0, 0)]
    assert places(post(single, name, aged(8), input="jsonl", allow_expired=True)) == [(0, 1)]
    for number, configs in enumerate(({"retention.ms": -1}, {"cleanup.policy": "compact"}, {"message.timestamp.type": "LogAppendTime"})):
        assert places(post(single, single.create_topic(f"{name}-{number}", 1, configs), aged(8), input="jsonl")) == [(0, 0)]


def test_a_bad_last_line_or_parameter_writes_nothing(single: Cluster, name: str) -> None:
    single.create_topic(name, 3, {"cleanup.policy": "compact,delete", "max.message.bytes": 1000})
    good = "".join(f'{{"key":"k{n}","value":"{n:0300}"}}\n' for n in range(20)) + "\n"
    for last, status, cause in [
        ('{"key":"k","value":', 400, "no JSON"),
        ('{"key":"k","vlaue":"v"}', 400, "did you mean 'value'"),
        ('{"item":"tea"}', 400, "input=lines"),
        ('{"value":"v"}', 400, "no key"),
        ('{"key":"k","value":"v","timestamp":99999999999999}', 400, "message.timestamp.after.max.ms"),
        ('{"key":"k","value":"v","partition":3}', 404, "no partition 3"),
        (json.dumps({"key": "k", "value": "v" * 930}), 413, "allows 1000"),
    ]:
        assert re.match(f"line 22: .*{cause}", refusal(post(single, name, good + last, input="jsonl"), status))
    for parameter, value, status in [
        ("kye", "a", 400), ("header", "a=b", 400), ("partition", -1, 400), ("input", "csv", 400), ("delay", 5, 400),
        ("delay", "30d", 400), ("schema", "", 400), ("key_schema", "absent", 404),
    ]:
        assert parameter in refusal(post(single, name, "v", key="k", **{parameter: value}), status)
    assert "Idempotency-Key" in refusal(post(single, name, "v", "", key="k"), 400)
    assert "100000 records" in refusal(post(single, name, "\n" * 100_001, key="k", input="lines"), 413)
    assert "does not exist" in refusal(post(single, f"{name}_absent", "v"), 404)
    assert f"{name}_absent" not in single.run("topic", "list").stdout
    assert values(single, name) == {}

    # The limit is on a record, so the request takes several batches in each partition.
    written = places(post(single, name, good + json.dumps({"key": "k", "value": "v" * 929}), input="jsonl"))
    assert values(single, name) == dict(zip(written, [b"%0300d" % n for n in range(20)] + [b"v" * 929]))
    assert sorted(written) == sorted(written, key=lambda place: place[0])


def test_validation_refuses_a_whole_request_and_none_beside_it(single: Cluster, name: str) -> None:
    single.create_topic(name, 2, {"confluent.value.schema.validation": "true"})
    prefix = register(single, f"{name}-value", '"string"').to_bytes(5, "big")
    lines = '{"partition":0,"value":null}\n{"partition":1,"value":"plain"}'
    assert refusal(post(single, name, lines, input="jsonl"), 400).startswith("line 2: schema validation")
    assert refusal(post(single, name, '"a"\n{}', input="lines", schema=f"{name}-value"), 400).startswith("line 2: ")
    with ThreadPoolExecutor(8) as pool:
        responses = list(pool.map(lambda body: post(single, name, body), [prefix + b"\x02a", b"plain"] * 12))
    assert [it.status_code for it in responses] == [200, 400] * 12
    places(post(single, name, '"a"\n', schema=f"{name}-value"))
    assert list(values(single, name).values()) == [prefix + b"\x02a"] * 13


def test_writers_share_batches_and_notice_no_change_of_leader(three: Cluster, name: str) -> None:
    three.create_topic(name)
    serial, acknowledged = itertools.count(), []

    def write(stop: threading.Event) -> None:
        is_last = False
        while not is_last:
            is_last, value = stop.wait(0.1 - time.time() % 0.1), b"%d" % next(serial)
            acknowledged.append((*places(post(three.node(1), name, value)), value))

    def move(leader: int, other: int) -> None:
        three.run("partition", "reassign", f"{name}:0", "--to", f"{leader},{other},1")
        eventually(lambda: three.run("partition", "elect", "--all") and three.leader(name).id == leader)

    move(2, 3)
    for change in (lambda: move(3, 2), three.node(3).kill):
        stop, before = threading.Event(), len(acknowledged)
        with ThreadPoolExecutor(8) as pool:
            writers = [pool.submit(write, stop) for _ in range(8)]
            try:
                eventually(lambda before=before: len(acknowledged) > before + 8)
                change()
            finally:
                stop.set()
            for writer in writers:
                writer.result()
    assert sorted(values(three, name).items()) == sorted(acknowledged)
    (segment,) = three.node(1).data.glob(f"logs/{name}-0/*.log")
    dump = ("log", "dump", segment, "-o", "jsonl")
    # Small writes reach their segment about a second after the write-ahead log.
    eventually(lambda: f'"last_offset":{len(acknowledged) - 1},' in three.run(*dump).stdout)
    assert 0 < three.run(*dump).stdout.count("base_offset") < len(acknowledged)


def test_a_slow_partition_holds_up_no_other_of_its_leader(three: Cluster, name: str) -> None:
    three.create_topic(name, 2, {"min.insync.replicas": 1}, replicas=2)
    three.run("partition", "reassign", f"{name}:0", "--to", "1,3")
    three.run("partition", "reassign", f"{name}:1", "--to", "1,2")
    eventually(lambda: three.run("partition", "elect", "--all") and {three.leader(name, it).id for it in (0, 1)} == {1})
    with ThreadPoolExecutor(1) as pool:
        three.node(3).process.send_signal(signal.SIGSTOP)
        try:
            slow, overtaking = pool.submit(post, three, name, "slow", "k", partition=0), 0
            # In a queue behind it, only one write would pass with each of its few attempts.
            while overtaking < 10 and not slow.done():
                places(post(three, name, "quick", str(overtaking), partition=1))
                overtaking += 1
        finally:
            three.node(3).process.send_signal(signal.SIGCONT)
        assert (overtaking, places(slow.result())) == (10, [(0, 0)])


def test_a_retry_completes_what_a_partition_that_was_down_left_out(three: Cluster, name: str) -> None:
    three.create_topic(name, 3, replicas=1)
    hosts = [three.leader(name, partition) for partition in range(3)]
    assert len(set(hosts)) == 3
    body = "".join(f'{{"partition":{n % 3},"value":"{n}"}}\n' for n in range(6))
    hosts[1].stop()
    failed = post(hosts[0], name, body, "k", input="jsonl")
    assert places(failed, 503) == [(0, 0), (1, None), (2, 0), (0, 1), (1, None), (2, 1)]
    assert failed.json()["offsets"][1]["error"] == failed.json()["error"]["code"] and failed.headers["Retry-After"]
    three.heal()
    written = places(post(hosts[2], name, body, "k", input="jsonl"))
    assert values(three, name) == {place: b"%d" % n for n, place in enumerate(written)}
