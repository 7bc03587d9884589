"""Stays in a classic and in a KIP-848 group until each has revoked partitions, lost them, and got them back."""

import os

from confluent_kafka import Consumer


def member(protocol):
    seen = []
    consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": protocol,
                         "group.protocol": protocol, "log_level": 0})
    callbacks = {f"on_{name}": lambda _, partitions, name=name: seen.extend([name] if partitions else [])
                 for name in ("assign", "revoke", "lost")}
    consumer.subscribe(["t"], **callbacks)
    return consumer, seen


members = [member(protocol) for protocol in ("classic", "consumer")]
while not all({"revoke", "lost"} <= set(seen) and "assign" in seen[seen.index("lost"):] for _, seen in members):
    for consumer, _ in members:
        consumer.poll(0.1)
os._exit(0)
