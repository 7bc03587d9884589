"""Compiles Protobuf schemas with protoc, and prints descriptors in a form that can be compared.

Usage: protoc.py FILE. FILE holds a JSON list of {"text": source} or {"descriptor": base64}. The output
has one entry for each: null if protoc refuses it, or else {"descriptor": base64, "canonical": text}.
For an entry that also has "values", a list of JSON texts, it has those as the message M, in hex.
"""

import base64
import json
import sys
import tempfile
from pathlib import Path

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format
from grpc_tools import protoc


def compile_text(text, folder):
    (folder / "default").write_text(text, encoding="utf-8")
    built_in = Path(protoc.__file__).parent / "_proto"
    output = folder / "output"
    if protoc.main(["protoc", f"-I{folder}", f"-I{built_in}", f"-o{output}", "--include_imports", "default"]) != 0:
        return None
    return descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file[-1]


def canonicalise(message):
    """Removes what printing may change: the order of fields, oneofs and reservations."""
    oneofs = [oneof.name for oneof in message.oneof_decl]
    for field in message.field:
        if field.HasField("oneof_index"):
            field.oneof_index = sorted(oneofs).index(oneofs[field.oneof_index])
    message.oneof_decl.sort(key=lambda oneof: oneof.name)
    message.field.sort(key=lambda field: field.number)
    for field in [*message.field, *message.extension]:
        spell_default(field)
    # Hidden messages may swap places, but the others must keep their indexes.
    groups = {field.type_name.split(".")[-1] for field in message.field if field.type == field.TYPE_GROUP}
    nested = [type(message).FromString(one.SerializeToString()) for one in message.nested_type]
    places = [at for at, one in enumerate(nested) if one.options.map_entry or one.name in groups]
    for place, one in zip(places, sorted((nested[at] for at in places), key=lambda one: one.name)):
        message.nested_type[place].CopyFrom(one)
    for one in message.nested_type:
        canonicalise(one)


def spell_default(field):
    if field.HasField("default_value") and field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
        field.default_value = repr(float(field.default_value))


def describe(file):
    descriptor = base64.b64encode(file.SerializeToString()).decode()
    file.syntax = file.syntax or "proto2"
    for message in file.message_type:
        canonicalise(message)
    canonical = text_format.MessageToString(file, as_one_line=True, print_unknown_fields=True)
    return {"descriptor": descriptor, "canonical": canonical}


def encode(values, folder):
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((folder / "output").read_bytes()).file:
        pool.Add(file)
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("M"))
    return [json_format.Parse(value, message(), descriptor_pool=pool).SerializeToString().hex() for value in values]


def main():
    results = []
    with tempfile.TemporaryDirectory() as folder:
        for case in json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")):
            if "text" in case:
                file = compile_text(case["text"], Path(folder))
            else:
                file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(case["descriptor"]))
            if "values" in case:
                results.append(encode(case["values"], Path(folder)))
            else:
                results.append(None if file is None else describe(file))
    json.dump(results, sys.stdout)


main()
