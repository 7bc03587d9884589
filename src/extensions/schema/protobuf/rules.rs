//! Whether one Protobuf file reads all data of another. Messages correspond by name, and fields
//! by number.

use super::encode::integer_range;
use super::messages;
use crate::compatibility::Findings;
use crate::error::quoted;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use std::collections::{BTreeSet, VecDeque};

/// Whether the schemas are compatible. The reasons go to `findings`.
pub(super) fn reads(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
    findings: &mut Findings,
) -> bool {
    let reads = findings.reader;
    let wrote = findings.writer;
    if reader.package_name() != writer.package_name() {
        let own = quoted(reader.package_name());
        let other = quoted(writer.package_name());
        return findings
            .refuse(format_args!("the package is {own} in {reads}, but {other} in {wrote}"));
    }
    let mut rules = Rules { findings, queue: VecDeque::new(), seen: BTreeSet::new() };
    let mut compatible = true;
    for written in messages(writer) {
        let name = written.full_name();
        match reader.parent_pool().get_message_by_name(name).filter(|m| m.parent_file() == *reader)
        {
            Some(message) => rules.enqueue(message, written),
            None => {
                compatible =
                    rules.findings.refuse(format_args!("{reads} lacks the message {name}"));
            }
        }
    }
    // The queue also reaches imported messages, which can differ between versions of a reference.
    while let Some((reader, writer)) = rules.queue.pop_front() {
        if !rules.findings.spend(1 + reader.fields().len() + writer.fields().len()) {
            return false;
        }
        rules.findings.enter(reader.full_name());
        compatible &= rules.fields(&reader, &writer) & rules.oneofs(&reader, &writer);
        rules.findings.leave();
    }
    compatible
}

struct Rules<'a> {
    findings: &'a mut Findings,
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    seen: BTreeSet<(String, String)>,
}

/// Types that share an encoding, so that each reads the others.
#[derive(PartialEq)]
enum Encoding {
    Varint,
    Zigzag,
    Delimited,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Message,
    Group,
}

fn encoding(field: &FieldDescriptor) -> Encoding {
    match field.kind() {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            Encoding::Varint
        }
        Kind::Sint32 | Kind::Sint64 => Encoding::Zigzag,
        Kind::String | Kind::Bytes => Encoding::Delimited,
        Kind::Fixed32 | Kind::Sfixed32 => Encoding::Fixed32,
        Kind::Fixed64 | Kind::Sfixed64 => Encoding::Fixed64,
        Kind::Float => Encoding::Float,
        Kind::Double => Encoding::Double,
        Kind::Message(_) if field.is_group() => Encoding::Group,
        Kind::Message(_) => Encoding::Message,
    }
}

fn type_name(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(_) if field.is_map() => "a map".to_owned(),
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    }
}

/// The name without its package. A message that moves to another package is compared by its fields.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

fn range(kind: &Kind) -> Option<(i128, i128)> {
    if *kind == Kind::Bool { Some((0, 1)) } else { integer_range(kind) }
}

/// How values change between fields with the same encoding.
fn alteration(
    field: &FieldDescriptor,
    written: &FieldDescriptor,
    findings: &mut Findings,
) -> Option<String> {
    match (field.kind(), written.kind()) {
        _ if written.is_list() && !field.is_list() && !field.is_map() => {
            Some("a list becomes one value".to_owned())
        }
        (Kind::String, Kind::Bytes) => Some("a string holds only UTF-8".to_owned()),
        (Kind::Enum(own), Kind::Enum(other)) => {
            other.values().take_while(|_| findings.spend(1)).find_map(|value| {
                let moved = own
                    .get_value_by_name(value.name())
                    .filter(|namesake| namesake.number() != value.number())?;
                Some(format!(
                    "{} is written as {}, but expected as {}",
                    value.name(),
                    value.number(),
                    moved.number()
                ))
            })
        }
        (own, other) => {
            let ((least, most), written) = range(&own).zip(range(&other))?;
            (written.0 < least || written.1 > most)
                .then(|| format!("numbers outside {least} to {most} change"))
        }
    }
}

fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

/// The label that the text shows, other than `required`.
fn label(field: &FieldDescriptor) -> Option<&'static str> {
    if field.is_list() {
        return Some("repeated");
    }
    (field.supports_presence() && oneof(field).is_none()).then_some("optional")
}

impl Rules<'_> {
    fn enqueue(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader, writer));
        }
    }

    fn fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let mut compatible = true;
        for (own, other, here, there) in
            [(reader, writer, reads, wrote), (writer, reader, wrote, reads)]
        {
            for field in own.fields().filter(FieldDescriptor::is_required) {
                let name = field.name();
                let number = field.number();
                if !other.get_field(number).is_some_and(|other| other.is_required()) {
                    compatible = self.findings.refuse(format_args!(
                        "field {number} ({name}) is required in {here}, but not in {there}"
                    ));
                }
            }
        }
        for field in reader.fields() {
            if let Some(moved) = writer
                .get_field_by_name(field.name())
                .filter(|namesake| namesake.number() != field.number())
            {
                let name = field.name();
                let own = field.number();
                let other = moved.number();
                self.findings.alters(format_args!("field {name} has number {other} in {wrote}, but {own} in {reads}, so it loses its value"));
            }
            if let Some(written) = writer.get_field(field.number()) {
                compatible &= self.field(&field, &written);
            }
        }
        compatible
    }

    fn field(&mut self, field: &FieldDescriptor, written: &FieldDescriptor) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        if encoding(field) == encoding(written)
            && let Some(effect) = alteration(field, written, self.findings)
        {
            let name = field.name();
            let own = type_name(field);
            let other = type_name(written);
            self.findings.alters(format_args!(
                "field {name} is {other} in {wrote}, and is read as {own} in {reads}: {effect}"
            ));
        }
        let mut differs = |own: &str, other: &str| {
            let name = field.name();
            let number = field.number();
            self.findings.refuse(format_args!(
                "field {number} ({name}) is {own} in {reads}, but {other} in {wrote}"
            ))
        };
        match (field.kind(), written.kind(), encoding(field)) {
            (.., own) if own != encoding(written) => {
                differs(&type_name(field), &type_name(written))
            }
            (Kind::Message(own), Kind::Message(other), _) => {
                // A map is a list of entries, whose message takes its name from the field.
                let entries = (field.is_map() && (written.is_map() || written.is_list()))
                    || (written.is_map() && field.is_list());
                if !entries && local_name(&own) != local_name(&other) {
                    return differs(&type_name(field), &type_name(written));
                }
                self.enqueue(own, other);
                true
            }
            (.., Encoding::Delimited) => true,
            // A list of numbers can be packed, and a singular field cannot read that.
            _ => match (label(field), label(written)) {
                (Some(own), Some(other)) if own != other => differs(own, other),
                _ => true,
            },
        }
    }

    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let mut compatible = true;
        for choice in reader.oneofs() {
            let mut written = choice.fields().filter_map(|field| writer.get_field(field.number()));
            let Some(first) = written.next() else { continue };
            let group = oneof(&first);
            if let Some(other) = written.find(|other| group.is_none() || oneof(other) != group) {
                compatible = self.findings.refuse(format_args!(
                    "the fields {} and {} share the oneof {} in {reads}, but {wrote} can set both",
                    first.name(),
                    other.name(),
                    choice.name()
                ));
            }
        }
        let names: BTreeSet<String> = reader.oneofs().map(|own| own.name().to_owned()).collect();
        for choice in writer.oneofs().filter(|choice| !choice.is_synthetic()) {
            let kept = |field: &FieldDescriptor| reader.get_field(field.number());
            let remains = names.contains(choice.name())
                || choice.fields().any(|field| kept(&field).as_ref().and_then(oneof).is_some());
            for lost in choice.fields().filter(|field| remains && kept(field).is_none()) {
                compatible = self.findings.refuse(format_args!(
                    "the oneof {} in {reads} lacks field {} ({})",
                    choice.name(),
                    lost.number(),
                    lost.name()
                ));
            }
        }
        compatible
    }
}
