//! The shape of the JSON that `payload` prints.

use super::payload::{Special, special};
use super::{Protobuf, guarded};
use crate::error::Error;
use crate::shape::{Descent, Shape};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

impl Protobuf {
    pub(crate) fn shape(&self, path: &[u32], descent: &mut Descent) -> Result<Shape, Error> {
        let root = Kind::Message(self.message(path)?);
        guarded(Error::Invalid, || Ok(of_kind(&root, descent)))
    }
}

fn of_field(field: &FieldDescriptor, descent: &mut Descent) -> Shape {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => Shape::Map(
            Box::new(of_kind(&entry.map_entry_key_field().kind(), descent)),
            Box::new(of_kind(&entry.map_entry_value_field().kind(), descent)),
        ),
        kind if field.is_list() => Shape::List(Box::new(of_kind(&kind, descent))),
        kind => of_kind(&kind, descent),
    }
}

fn of_kind(kind: &Kind, descent: &mut Descent) -> Shape {
    let name = kind.as_message().map_or("", MessageDescriptor::full_name);
    descent.enter(name.to_owned(), &|descent| match kind {
        Kind::Bool => Shape::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Shape::Int,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => Shape::Long,
        Kind::Uint64 | Kind::Fixed64 => Shape::Decimal { precision: 20, scale: 0 },
        Kind::Float => Shape::Float,
        Kind::Double => Shape::Double,
        Kind::String => Shape::String,
        Kind::Bytes => Shape::Bytes,
        Kind::Enum(_) => Shape::Text,
        Kind::Message(message) => of_message(message, descent),
    })
}

fn of_message(message: &MessageDescriptor, descent: &mut Descent) -> Shape {
    match special(message) {
        Some(Special::Text) if message.name() == "Timestamp" => Shape::Timestamp(9),
        Some(Special::Text) => Shape::String,
        Some(Special::Wrapper(field)) if field.kind().as_message().is_none() => {
            of_field(&field, descent)
        }
        Some(_) => Shape::Json,
        None => {
            let fields =
                message.fields().map(|field| (field.name().to_owned(), of_field(&field, descent)));
            Shape::record(fields.collect(), message.extensions().next().is_some())
        }
    }
}
