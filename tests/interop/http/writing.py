"""What the tests of writes share."""

from typing import Any

import httpx
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, TopicPartition
from purlin_cluster import Cluster, Node, eventually

CLIENT = httpx.Client(timeout=90, trust_env=False)
ORDER = '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"note","type":["null","string"]}]}'


def post(to: Cluster | Node, topic: str, body: str | bytes, once: str | None = None, **params: Any) -> httpx.Response:
    """`once` is the idempotency key."""
    headers = {} if once is None else {"Idempotency-Key": once}
    return CLIENT.post(f"{to.url}/v1/topics/{topic}/records", content=body, params=params, headers=headers)


def places(response: httpx.Response, status: int = 200) -> list[tuple[int, int | None]]:
    assert response.status_code == status, response.text
    return [(it["partition"], it["offset"]) for it in response.json()["offsets"]]


def refusal(response: httpx.Response, status: int) -> str:
    assert response.status_code == status, response.text
    return response.json()["error"]["message"]


def register(cluster: Cluster, subject: str, schema: str) -> int:
    url = f"{cluster.node(1).registry_url}/subjects/{subject}/versions"
    return eventually(lambda: CLIENT.post(url, json={"schema": schema}).json().get("id"))


def stored(cluster: Cluster, topic: str) -> dict[tuple[int, int], Message]:
    """Every record by partition and offset, as librdkafka reads it."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                         "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10})
    try:
        unread, found = set(consumer.list_topics(topic, 90).topics[topic].partitions), {}
        assert unread
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
        while unread:
            message = consumer.poll(90)
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF
                unread.discard(message.partition())
            else:
                found[message.partition(), message.offset()] = message
        return found
    finally:
        consumer.close()


def values(cluster: Cluster, topic: str) -> dict[tuple[int, int], bytes | None]:
    return {place: message.value() for place, message in stored(cluster, topic).items()}
