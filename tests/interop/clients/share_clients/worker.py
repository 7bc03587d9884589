"""confluent-kafka as a member of a share group.

    worker.py BOOTSTRAP GROUP TOPIC    workers.rs describes the jobs and the output
"""

import signal
import sys

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer


def handle(job):
    count = job.delivery_count()
    print("got", job.key().decode(), count, flush=True)
    if job.value() == b"hang" and count == 1:
        signal.pause()
    if job.value() == b"retry" and count == 1:
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if job.value() == b"reject" else AcknowledgeType.ACCEPT


def work(consumer):
    accepted = []
    for job in consumer.poll(0.2):
        if job.error():
            print(job.error(), file=sys.stderr)
            continue
        kind = handle(job)
        consumer.acknowledge(job, kind)
        if kind == AcknowledgeType.ACCEPT:
            accepted.append(job.key().decode())
    if not any(consumer.commit_sync().values()):
        for key in accepted:
            print("confirmed", key, flush=True)


def main(bootstrap, group, topic):
    consumer = ShareConsumer({
        "bootstrap.servers": bootstrap,
        "group.id": group,
        "share.acknowledgement.mode": "explicit",
        "fetch.wait.max.ms": 200,
        "reconnect.backoff.max.ms": 200,
    })
    consumer.subscribe([topic])
    while True:
        try:
            work(consumer)
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            print(error, file=sys.stderr)


if __name__ == "__main__":
    main(*sys.argv[1:])
