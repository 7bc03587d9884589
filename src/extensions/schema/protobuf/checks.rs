//! Refuses Protobuf files that the library `prost-reflect` accepts but protoc rejects. Clients
//! could not load the descriptors of such files.

use super::messages;
use prost_reflect::{EnumDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};
use std::collections::BTreeSet;

/// The path of the element at fault within the descriptor, and the cause.
type ErrorAt = (Vec<i32>, &'static str);

/// Checks every message and enum of a linked file.
pub(super) fn check(file: &FileDescriptor) -> Result<(), ErrorAt> {
    for message in messages(file) {
        check_message(&message, file.syntax())?;
        message.child_enums().try_for_each(|nested| check_enum(&nested))?;
    }
    file.enums().try_for_each(|values| check_enum(&values))
}

fn require(condition: bool, path: &[i32], cause: &'static str) -> Result<(), ErrorAt> {
    if condition { Ok(()) } else { Err((path.to_vec(), cause)) }
}

/// Refuses ranges that are reversed or overlap. `ranges` are inclusive.
fn check_ranges(ranges: impl Iterator<Item = (i64, i64)>, path: &[i32]) -> Result<(), ErrorAt> {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable();
    require(
        ranges.iter().all(|(first, last)| first <= last),
        path,
        "a range ends before it starts",
    )?;
    let are_disjoint = ranges.windows(2).all(|pair| pair[0].1 < pair[1].0);
    require(are_disjoint, path, "reserved or extension ranges overlap")
}

fn check_message(message: &MessageDescriptor, syntax: Syntax) -> Result<(), ErrorAt> {
    let closed = syntax == Syntax::Proto2 || message.extension_ranges().len() == 0;
    require(closed, message.path(), "proto3 has no extension ranges")?;
    let ranges = message.reserved_ranges().chain(message.extension_ranges());
    check_ranges(ranges.map(|r| (r.start.into(), i64::from(r.end) - 1)), message.path())?;
    let reserved: BTreeSet<&str> = message.reserved_names().collect();
    for field in message.fields() {
        require(!reserved.contains(field.name()), field.path(), "the field's name is reserved")?;
        let packed = field.field_descriptor_proto().options.as_ref().is_some_and(|o| o.packed());
        let numeric = !matches!(field.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
        let cause = "only a repeated field of numbers can be packed";
        require(!packed || (numeric && field.is_list()), field.path(), cause)?;
    }
    Ok(())
}

fn check_enum(values: &EnumDescriptor) -> Result<(), ErrorAt> {
    let ranges = values.reserved_ranges().map(|r| ((*r.start()).into(), (*r.end()).into()));
    check_ranges(ranges, values.path())?;
    let reserved: BTreeSet<&str> = values.reserved_names().collect();
    for value in values.values() {
        require(!reserved.contains(value.name()), value.path(), "the value's name is reserved")?;
    }
    let proto = values.enum_descriptor_proto();
    let numbers: BTreeSet<i32> = values.values().map(|value| value.number()).collect();
    let allowed = proto.options.as_ref().is_some_and(|options| options.allow_alias());
    let cause = "allow_alias is set, but no values share a number";
    require(!allowed || numbers.len() < proto.value.len(), values.path(), cause)
}
