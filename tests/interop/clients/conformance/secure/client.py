"""Current librdkafka, or kafka-python, with a login. mod.rs describes the arguments."""

import sys
import time

import confluent_kafka
import kafka

library, bootstrap, ca, mechanism, user, secret, topic, pause_ms = sys.argv[1:]
COUNT = 10
PAUSE_S = int(pause_ms) / 1000


def librdkafka():
    settings = {"bootstrap.servers": bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": ca,
                "sasl.mechanism": mechanism}
    if mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (secret, time.time() + 600)
    else:
        settings |= {"sasl.username": user, "sasl.password": secret}
    producer = confluent_kafka.Producer({**settings, "enable.idempotence": True})
    for number in range(COUNT):
        producer.produce(topic, str(number))
        producer.flush()
        time.sleep(PAUSE_S)
    consumer = confluent_kafka.Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    for message in consumer.consume(COUNT):
        print(message.value().decode())
    consumer.close()


def kafka_python():
    settings = {"bootstrap_servers": bootstrap, "security_protocol": "SASL_SSL", "ssl_cafile": ca,
                "sasl_mechanism": mechanism, "sasl_plain_username": user, "sasl_plain_password": secret}
    producer = kafka.KafkaProducer(**settings)
    for number in range(COUNT):
        producer.send(topic, str(number).encode()).get()
        time.sleep(PAUSE_S)
    producer.close()
    consumer = kafka.KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings)
    for _ in range(COUNT):
        print(next(consumer).value.decode())
    consumer.close()


{"librdkafka": librdkafka, "kafka-python": kafka_python}[library]()
