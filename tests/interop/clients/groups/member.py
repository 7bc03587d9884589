"""kafka-python as a member of a group, until SIGTERM.

    member.py BOOTSTRAP GROUP TOPIC SETTING=VALUE...    what it prints stands in members.rs
"""

import signal
import sys
import time

from kafka import KafkaConsumer, TopicPartition
from kafka.consumer.subscription_state import ConsumerRebalanceListener
from kafka.errors import KafkaError
from kafka.structs import OffsetAndMetadata


def say(*words):
    print(int(time.time() * 1000), *words, flush=True)


class Listener(ConsumerRebalanceListener):
    def __init__(self, consumer):
        self.consumer = consumer

    def on_partitions_assigned(self, assigned):
        say("assigned", *sorted(each.partition for each in assigned))

    def on_partitions_revoked(self, revoked):
        say("revoked", *sorted(each.partition for each in revoked))
        # kafka-python keeps its positions while it rejoins. If it misses a generation and gets a partition back, it
        # resumes below the other owner's commits. Forget them, as Java does; there is no public call for that.
        self.consumer._subscription.assign_from_subscribed([])

    def on_partitions_lost(self, lost):
        say("lost", *sorted(each.partition for each in lost))


def handle_and_commit(consumer):
    offsets = {}
    for records in consumer.poll(timeout_ms=200).values():
        for record in records:
            say("handled", record.partition, record.offset, record.value.split(b" ")[2].decode())
            place = TopicPartition(record.topic, record.partition)
            offsets[place] = OffsetAndMetadata(record.offset + 1, "", -1)
    if offsets:
        consumer.commit(offsets)
    for place, offset in offsets.items():
        say("committed", place.partition, offset.offset)


def main(bootstrap, group, topic, *settings):
    stopped = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    numbers = {name: int(value) for name, value in (setting.split("=", 1) for setting in settings)}
    consumer = KafkaConsumer(
        bootstrap_servers=bootstrap.split(","),
        group_id=group,
        enable_auto_commit=False,
        auto_offset_reset="earliest",
        bootstrap_timeout_ms=120000,
        **numbers,
    )
    consumer.subscribe([topic], listener=Listener(consumer))
    while not stopped:
        # Either raises when a broker refuses connections; the next try may find another.
        try:
            handle_and_commit(consumer)
        except KafkaError as error:
            say("failed", repr(error))
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
