"""Runs instances of the librdkafka applications, each on a thread. applications.py describes its input and output."""

import contextlib
import itertools
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

BOOTSTRAP, PARTITIONS, INTERVAL_S = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]) / 1000
POLL_S = 0.5
TRANSACTION_PAUSE_S = 1.2


def now_ms():
    return int(time.time() * 1000)


class Instance(threading.Thread):
    def __init__(self, application, instance, kind, protocol, topic):
        super().__init__()
        self.application, self.instance, self.kind = application, instance, kind
        self.protocol, self.topic = protocol, topic
        self.stopped = False

    def say(self, event, detail):
        os.write(1, f"{now_ms()} {self.application} {self.instance} {event} {detail}\n".encode())

    def failed(self, error):
        self.say("failed", f"{error.name()} {' '.join(error.str().split())}")

    def run(self):
        """An instance that dies is started again, as by a supervisor."""
        while not self.stopped:
            try:
                {"producer": self.produce, "transactional": self.copy}.get(self.kind, self.consume)()
            except KafkaException as raised:
                self.failed(raised.args[0])
        self.say("stopped", "-")

    def consumer(self):
        consumer = Consumer({
            "bootstrap.servers": BOOTSTRAP,
            "group.id": self.application,
            "group.protocol": self.protocol,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": self.kind == "auto-commit",
        })
        consumer.subscribe([self.topic])
        return contextlib.closing(consumer)

    def poll(self, consumer, timeout_s):
        record = consumer.poll(timeout_s)
        if record is not None and record.error():
            self.failed(record.error())
            return None
        return record

    def produce(self):
        def delivered(error, record):
            if error:
                self.failed(error)
            else:
                self.say("handled", record.value().decode())

        producer = Producer({"bootstrap.servers": BOOTSTRAP})
        for n in itertools.takewhile(lambda _: not self.stopped, itertools.count()):
            producer.produce(self.topic, f"{n}:{now_ms()}", partition=n % PARTITIONS, on_delivery=delivered)
            time.sleep(INTERVAL_S)
            producer.poll(0)
        producer.flush()

    def consume(self):
        with self.consumer() as consumer:
            while not self.stopped:
                if (record := self.poll(consumer, POLL_S)) is None:
                    continue
                self.say("handled", record.value().decode())
                if self.kind == "each-record":
                    try:
                        consumer.commit(record, asynchronous=False)
                    except KafkaException as raised:
                        self.failed(raised.args[0])

    def copy(self):
        producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": f"{self.application}-{self.instance}"})
        self.repeat(producer.init_transactions)
        with self.consumer() as consumer:
            while not self.stopped:
                # One call, so that no rebalance lies between the records of a transaction.
                polled = consumer.consume(500, TRANSACTION_PAUSE_S)
                for record in polled:
                    if record.error():
                        self.failed(record.error())
                if records := [record for record in polled if not record.error()]:
                    self.transact(producer, consumer, records)

    def repeat(self, call):
        while True:
            try:
                return call()
            except KafkaException as raised:
                if not raised.args[0].retriable():
                    raise
                self.failed(raised.args[0])

    def transact(self, producer, consumer, records):
        def positions(ordered, step):
            offsets = {record.partition(): record.offset() + step for record in ordered}
            return [TopicPartition(self.topic, partition, offset) for partition, offset in offsets.items()]

        producer.begin_transaction()
        try:
            for record in records:
                producer.produce(self.application, record.value())
            group = consumer.consumer_group_metadata()
            self.repeat(lambda: producer.send_offsets_to_transaction(positions(records, 1), group))
            self.repeat(producer.commit_transaction)
        except KafkaException as raised:
            if not raised.args[0].txn_requires_abort():
                raise
            self.failed(raised.args[0])
            self.repeat(producer.abort_transaction)
            owned = {it.partition for it in consumer.assignment()}
            for position in positions(reversed(records), 0):
                if position.partition in owned:
                    consumer.seek(position)
            return
        for record in records:
            self.say("handled", record.value().decode())


def main():
    running = {}
    for line in sys.stdin:
        verb, *words = line.split()
        name = tuple(words[:2])
        if verb == "start":
            running[name] = Instance(*words)
            running[name].start()
        else:
            running.pop(name).stopped = True
    os._exit(0)


if __name__ == "__main__":
    main()
