//! Converts a Protobuf message type to a `Shape`, which describes the JSON that its values decode
//! to, in terms that all schema formats share.

use super::payload::{WellKnownType, well_known_type};
use super::{Protobuf, catch_panic};
use crate::error::Error;
use crate::shape::{Shape, ShapeBuilder};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

impl Protobuf {
    /// The shape of the message type that the message indexes in `path` select.
    pub(crate) fn shape(&self, path: &[u32], builder: &mut ShapeBuilder) -> Result<Shape, Error> {
        let root = Kind::Message(self.message(path)?);
        catch_panic(Error::Invalid, || Ok(of_kind(&root, builder)))
    }
}

fn of_field(field: &FieldDescriptor, builder: &mut ShapeBuilder) -> Shape {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => Shape::Map(
            Box::new(of_kind(&entry.map_entry_key_field().kind(), builder)),
            Box::new(of_kind(&entry.map_entry_value_field().kind(), builder)),
        ),
        kind if field.is_list() => Shape::List(Box::new(of_kind(&kind, builder))),
        kind => of_kind(&kind, builder),
    }
}

fn of_kind(kind: &Kind, builder: &mut ShapeBuilder) -> Shape {
    let name = kind.as_message().map_or("", MessageDescriptor::full_name);
    builder.enter(name.to_owned(), &|builder| match kind {
        Kind::Bool => Shape::Boolean,
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Shape::Int,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => Shape::Long,
        Kind::Uint64 | Kind::Fixed64 => Shape::Decimal { precision: 20, scale: 0 },
        Kind::Float => Shape::Float,
        Kind::Double => Shape::Double,
        Kind::String => Shape::String,
        Kind::Bytes => Shape::Bytes,
        Kind::Enum(_) => Shape::Text,
        Kind::Message(message) => of_message(message, builder),
    })
}

fn of_message(message: &MessageDescriptor, builder: &mut ShapeBuilder) -> Shape {
    match well_known_type(message) {
        Some(WellKnownType::Text) if message.name() == "Timestamp" => Shape::Timestamp(9),
        Some(WellKnownType::Text) => Shape::String,
        Some(WellKnownType::Wrapper(field)) if field.kind().as_message().is_none() => {
            of_field(&field, builder)
        }
        Some(_) => Shape::Json,
        None => {
            let fields =
                message.fields().map(|field| (field.name().to_owned(), of_field(&field, builder)));
            Shape::record(fields.collect(), message.extensions().next().is_some())
        }
    }
}
