"""The serializers of confluent-kafka in all three formats. mod.rs describes the arguments."""

import json
import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

BOOTSTRAP, URLS = sys.argv[1:]
WAIT_S = 100


def registry():
    """A new client has an empty cache. It asks the next URL when one fails."""
    return SchemaRegistryClient({"url": URLS, "max.retries": 0})


def avro(number, conf):
    fields = [{"name": f"f{n}", "type": "long", "default": 0} for n in range(number + 1)]
    schema = json.dumps({"type": "record", "name": "Order", "namespace": "shop", "fields": fields})
    value = {field["name"]: 2**62 + number for field in fields}
    return value, AvroSerializer(registry(), schema, conf=conf), AvroDeserializer(registry())


def json_schema(number, conf):
    properties = {f"f{n}": {"type": "string"} for n in range(number + 1)}
    schema = json.dumps({"title": "Order", "type": "object", "properties": properties, "additionalProperties": False})
    value = dict.fromkeys(properties, "é")
    return value, JSONSerializer(schema, registry(), conf=conf), JSONDeserializer(None, schema_registry_client=registry())


def protobuf(number, conf):
    """The second message of its file, with a built-in import and one that becomes a reference."""
    field = descriptor_pb2.FieldDescriptorProto
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    money = descriptor_pb2.FileDescriptorProto(name="shop/money.proto", package="shop", syntax="proto3")
    money.message_type.add(name="Money").field.add(name="cents", number=1, type=field.TYPE_INT64, label=field.LABEL_OPTIONAL)
    file = descriptor_pb2.FileDescriptorProto(name="shop/order.proto", package="shop", syntax="proto3",
                                              dependency=["google/protobuf/timestamp.proto", money.name])
    file.message_type.add(name="Unused")
    order = file.message_type.add(name="Order")
    types = [("at", ".google.protobuf.Timestamp")] + [(f"f{n}", ".shop.Money") for n in range(number + 1)]
    for tag, (name, kind) in enumerate(types, 1):
        order.field.add(name=name, number=tag, type=field.TYPE_MESSAGE, type_name=kind, label=field.LABEL_OPTIONAL)
    for one in (money, file):
        pool.AddSerializedFile(one.SerializeToString())
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))
    value = message(**{"at": {"seconds": 1_700_000_000}, f"f{number}": {"cents": -number}})
    return value, ProtobufSerializer(message, registry(), conf), ProtobufDeserializer(message, schema_registry_client=registry())


FORMATS = {"avro": avro, "json": json_schema, "protobuf": protobuf}
COMMON = {"bootstrap.servers": BOOTSTRAP, "log_level": 2}
producer = Producer({**COMMON, "enable.idempotence": True})
consumer = Consumer({**COMMON, "group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 50})
consumer.assign([TopicPartition(topic, 0, 0) for topic in FORMATS])


def send(topic, data, headers):
    """The error of the delivery, if any."""
    errors = []
    producer.produce(topic, data, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(WAIT_S) == 0, "a record was not delivered"
    return errors[0]


def round_trip(number):
    conf = {"schema.id.serializer": header_schema_id_serializer} if number % 2 else {}
    expected = {}
    for topic, make in FORMATS.items():
        value, serialize, deserialize = make(number, conf)
        context = SerializationContext(topic, MessageField.VALUE, [])
        error = send(topic, serialize(value, context), context.headers)
        assert error is None, (topic, error)
        assert bool(context.headers) == bool(conf), context.headers
        expected[topic] = value, deserialize
    while expected:
        record = consumer.poll(WAIT_S)
        assert record is not None and record.error() is None, record and record.error()
        value, deserialize = expected.pop(record.topic())
        assert deserialize(record.value(), SerializationContext(record.topic(), MessageField.VALUE, record.headers())) == value
    for topic in FORMATS:
        assert registry().get_versions(f"{topic}-value") == list(range(1, number + 2)), topic


assert send("avro", b"no schema", []).code() == KafkaError.INVALID_RECORD
for round_number, _ in enumerate(sys.stdin):
    round_trip(round_number)
    print("ok", flush=True)
