//! Whether one Protobuf file reads all data of another. Messages correspond by name, and fields by
//! number. The *reader* is the schema that reads, and the *writer* is the one that the data was
//! written with. An *alteration* is a compatible difference that changes values, and gets a
//! warning.

use super::encode::integer_range;
use super::messages;
use crate::compatibility::Comparison;
use crate::error::quoted;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use std::collections::{BTreeSet, VecDeque};

/// Whether the schemas are compatible. The reasons go to `comparison`.
pub(super) fn can_read(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
    comparison: &mut Comparison,
) -> bool {
    let reader_name = comparison.reader;
    let writer_name = comparison.writer;
    if reader.package_name() != writer.package_name() {
        let reader_side = quoted(reader.package_name());
        let other = quoted(writer.package_name());
        return comparison.record_incompatible(format_args!(
            "the package is {reader_side} in {reader_name}, but {other} in {writer_name}"
        ));
    }
    let mut comparer = FileComparer { comparison, queue: VecDeque::new(), seen: BTreeSet::new() };
    let mut compatible = true;
    for written in messages(writer) {
        let name = written.full_name();
        match reader.parent_pool().get_message_by_name(name).filter(|m| m.parent_file() == *reader)
        {
            Some(message) => comparer.enqueue(message, written),
            None => {
                compatible = comparer
                    .comparison
                    .record_incompatible(format_args!("{reader_name} lacks the message {name}"));
            }
        }
    }
    // The queue also reaches imported messages, which can differ between versions of a reference.
    while let Some((reader, writer)) = comparer.queue.pop_front() {
        // `spend` charges the comparison's budget of work, and returns false once that is used up.
        if !comparer.comparison.spend(1 + reader.fields().len() + writer.fields().len()) {
            return false;
        }
        comparer.comparison.enter(reader.full_name());
        compatible &=
            comparer.can_read_fields(&reader, &writer) & comparer.can_read_oneofs(&reader, &writer);
        comparer.comparison.leave();
    }
    compatible
}

/// The state of one comparison of two files.
struct FileComparer<'a> {
    comparison: &'a mut Comparison,
    /// The pairs of a reader's and a writer's message that are still to be compared.
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    /// The full names of all pairs that were ever queued, so that each is compared once.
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

/// The lowest and the highest value of an integer or boolean type.
fn value_range(kind: &Kind) -> Option<(i128, i128)> {
    if *kind == Kind::Bool { Some((0, 1)) } else { integer_range(kind) }
}

/// For two fields with the same encoding, describes how the values that the reader sees can differ
/// from those that were written. The text becomes the end of a warning.
fn describe_alteration(
    field: &FieldDescriptor,
    written: &FieldDescriptor,
    comparison: &mut Comparison,
) -> Option<String> {
    match (field.kind(), written.kind()) {
        _ if written.is_list() && !field.is_list() && !field.is_map() => {
            Some("a list becomes one value".to_owned())
        }
        (Kind::String, Kind::Bytes) => Some("a string holds only UTF-8".to_owned()),
        (Kind::Enum(reader_side), Kind::Enum(other)) => {
            other.values().take_while(|_| comparison.spend(1)).find_map(|value| {
                let moved = reader_side
                    .get_value_by_name(value.name())
                    .filter(|same_name| same_name.number() != value.number())?;
                Some(format!(
                    "{} is written as {}, but expected as {}",
                    value.name(),
                    value.number(),
                    moved.number()
                ))
            })
        }
        (reader_side, other) => {
            let ((least, most), written) = value_range(&reader_side).zip(value_range(&other))?;
            (written.0 < least || written.1 > most)
                .then(|| format!("numbers outside {least} to {most} change"))
        }
    }
}

/// The oneof that a field is in, other than the synthetic one of a proto3 `optional` field.
fn declared_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())
}

/// The label that the text shows, other than `required`.
fn label(field: &FieldDescriptor) -> Option<&'static str> {
    if field.is_list() {
        return Some("repeated");
    }
    (field.supports_presence() && declared_oneof(field).is_none()).then_some("optional")
}

impl FileComparer<'_> {
    fn enqueue(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader, writer));
        }
    }

    /// Whether the fields of two messages are compatible.
    fn can_read_fields(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let mut compatible = true;
        for (message, other, required_in, missing_in) in
            [(reader, writer, reader_name, writer_name), (writer, reader, writer_name, reader_name)]
        {
            for field in message.fields().filter(FieldDescriptor::is_required) {
                let name = field.name();
                let number = field.number();
                if !other.get_field(number).is_some_and(|other| other.is_required()) {
                    compatible = self.comparison.record_incompatible(format_args!(
                        "field {number} ({name}) is required in {required_in}, but not in {missing_in}"
                    ));
                }
            }
        }
        for field in reader.fields() {
            if let Some(moved) = writer
                .get_field_by_name(field.name())
                .filter(|same_name| same_name.number() != field.number())
            {
                let name = field.name();
                let reader_side = field.number();
                let other = moved.number();
                self.comparison.record_alteration(format_args!("field {name} has number {other} in {writer_name}, but {reader_side} in {reader_name}, so it loses its value"));
            }
            if let Some(written) = writer.get_field(field.number()) {
                compatible &= self.can_read_field(&field, &written);
            }
        }
        compatible
    }

    /// Whether the reader's `field` can read `written`, the writer's field with the same number.
    fn can_read_field(&mut self, field: &FieldDescriptor, written: &FieldDescriptor) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        if encoding(field) == encoding(written)
            && let Some(effect) = describe_alteration(field, written, self.comparison)
        {
            let name = field.name();
            let reader_side = type_name(field);
            let other = type_name(written);
            self.comparison.record_alteration(format_args!(
                "field {name} is {other} in {writer_name}, and is read as {reader_side} in {reader_name}: {effect}"
            ));
        }
        let mut differs = |reader_side: &str, other: &str| {
            let name = field.name();
            let number = field.number();
            self.comparison.record_incompatible(format_args!(
                "field {number} ({name}) is {reader_side} in {reader_name}, but {other} in {writer_name}"
            ))
        };
        match (field.kind(), written.kind(), encoding(field)) {
            (.., reader_side) if reader_side != encoding(written) => {
                differs(&type_name(field), &type_name(written))
            }
            (Kind::Message(reader_side), Kind::Message(other), _) => {
                // The messages' names must match, except for a map's entry message, which takes its
                // name from the field. A map is encoded as a list of such entries.
                let entries = (field.is_map() && (written.is_map() || written.is_list()))
                    || (written.is_map() && field.is_list());
                if !entries && local_name(&reader_side) != local_name(&other) {
                    return differs(&type_name(field), &type_name(written));
                }
                self.enqueue(reader_side, other);
                true
            }
            (.., Encoding::Delimited) => true,
            // A change between `repeated` and `optional` is incompatible for numbers, because a
            // list of them can be packed, which a singular field cannot read.
            _ => match (label(field), label(written)) {
                (Some(reader_side), Some(other)) if reader_side != other => {
                    differs(reader_side, other)
                }
                _ => true,
            },
        }
    }

    /// Whether the oneofs of two messages are compatible.
    fn can_read_oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let mut compatible = true;
        for choice in reader.oneofs() {
            let mut written = choice.fields().filter_map(|field| writer.get_field(field.number()));
            let Some(first) = written.next() else { continue };
            let group = declared_oneof(&first);
            if let Some(other) =
                written.find(|other| group.is_none() || declared_oneof(other) != group)
            {
                compatible = self.comparison.record_incompatible(format_args!(
                    "the fields {} and {} share the oneof {} in {reader_name}, but {writer_name} can set both",
                    first.name(),
                    other.name(),
                    choice.name()
                ));
            }
        }
        let names: BTreeSet<String> =
            reader.oneofs().map(|reader_side| reader_side.name().to_owned()).collect();
        for choice in writer.oneofs().filter(|choice| !choice.is_synthetic()) {
            let kept = |field: &FieldDescriptor| reader.get_field(field.number());
            let remains = names.contains(choice.name())
                || choice
                    .fields()
                    .any(|field| kept(&field).as_ref().and_then(declared_oneof).is_some());
            for missing in choice.fields().filter(|field| remains && kept(field).is_none()) {
                compatible = self.comparison.record_incompatible(format_args!(
                    "the oneof {} in {reader_name} lacks field {} ({})",
                    choice.name(),
                    missing.number(),
                    missing.name()
                ));
            }
        }
        compatible
    }
}
