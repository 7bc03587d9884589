"""What the tiers share: commands, the manual's examples, images, and a load whose records are checked."""

import functools
import os
import re
import resource
import subprocess
import threading
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from pages import section
from purlin_cluster import eventually

assert os.getppid() == 1 and "BOX" in os.environ, "run these tests with tests/system/box/run"
BOX = Path(os.environ["BOX"])
CURRENT, PREVIOUS = (Path(os.environ["STAGED"]) / name for name in ("current", "previous"))
OPEN_FILES = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
os.environ["PATH"] = f"{BOX}/bin:{CURRENT}:{os.environ['PATH']}"


def attempt(script, stdin="", seconds=300):
    """Runs a shell script where the manual's `deploy/` is the one under test."""
    command = ["bash", "-euo", "pipefail", "-c", script]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds, cwd=CURRENT)


def sh(script, stdin="", seconds=300):
    done = attempt(script, stdin, seconds)
    assert done.returncode == 0, f"{script}\nexited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def succeeds(script, seconds=90):
    eventually(lambda: attempt(script).returncode == 0, script, seconds)


def manual(page, words):
    """The one example on a page that has these words."""
    [block] = [block for block in re.findall(r"```\w+\n(.*?)```", section(f"docs/{page}"), re.DOTALL) if words in block]
    return block


def write(path, text, mode=0o644):
    path = Path(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)
    return path


@functools.cache
def set_up_podman():
    """Podman stands in for `docker`. No container asks for higher limits than this process has."""
    processes = resource.getrlimit(resource.RLIMIT_NPROC)[1]
    write("/etc/containers/containers.conf", f"""
        [containers]
        default_ulimits = ["nofile={OPEN_FILES}:{OPEN_FILES}", "nproc={processes}:{processes}"]
        log_driver = "k8s-file"
        [network]
        network_backend = "netavark"
        [engine]
        cgroup_manager = "cgroupfs"
        events_logger = "none"
        runtime = "runc"
    """)
    write("/etc/containers/storage.conf", '[storage]\ndriver = "overlay"\nrunroot = "/run/containers"\ngraphroot = "/var/lib/containers"\n')
    write(BOX / "bin/docker", '#!/bin/sh\nexec podman "$@"\n', 0o755)


@functools.cache
def build_image(staged, tag):
    set_up_podman()
    sh(f"""podman build --quiet --pull=never --format docker --layers=false --build-context build={staged}/context --build-arg BASE=scratch \
        --file {staged}/deploy/Dockerfile --tag {tag} {staged}/context""")
    return tag


class Load:
    """Writes numbered records with librdkafka's idempotent producer, for as long as its `with` block lasts."""

    def __init__(self, bootstrap, topic, login=None):
        self.topic, self.acknowledged, self.failed = topic, [], []
        self._settings = {"bootstrap.servers": bootstrap, "log_level": 0, **(login or {})}
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._produce, daemon=True)

    def __enter__(self):
        self._thread.start()
        self.advances()
        return self

    def __exit__(self, failure, *_):
        if not failure:
            self.advances()
        self._ends.set()
        if not failure:
            self._thread.join()
            assert not self.failed, self.failed[:3]
            self.check()

    def advances(self):
        before = len(self.acknowledged)
        eventually(lambda: len(self.acknowledged) > before + 20, "further acknowledgements")

    def _produce(self):
        def note(error, record):
            if error:
                self.failed.append(error)
            else:
                self.acknowledged.append((record.partition(), record.offset(), record.value()))

        producer = Producer({**self._settings, "enable.idempotence": True})
        number = 0
        while not self._ends.wait(0.02):
            number += 1
            producer.produce(self.topic, str(number), str(number), on_delivery=note)
            producer.poll(0)
        self.failed += ["undelivered"] * producer.flush(120)

    def check(self):
        """Every acknowledged record is at its offset, and none is there twice."""
        consumer = Consumer({**self._settings, "group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True})
        unread = {partition for partition, _, _ in self.acknowledged}
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in unread])
        read, deadline = [], time.monotonic() + 90
        while unread:
            assert time.monotonic() < deadline, f"partitions {unread} were not read to their ends"
            for record in consumer.consume(10_000, 0.2):
                if not record.error():
                    read.append((record.partition(), record.offset(), record.value()))
                elif record.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard(record.partition())
        consumer.close()
        # librdkafka reports no offset for a batch whose own response failed, if a later one has succeeded.
        stored = {*read, *((partition, None, value) for partition, _, value in read)}
        lost = [record for record in self.acknowledged if record not in stored]
        assert not lost, f"{len(lost)} acknowledged records are lost: {lost[:20]}"
        assert len({value for _, _, value in read}) == len(read), "records are repeated"
        print(f"{self.topic}: {len(self.acknowledged)} acknowledged, {sum(offset is None for _, offset, _ in self.acknowledged)} without an offset, and all read back")
