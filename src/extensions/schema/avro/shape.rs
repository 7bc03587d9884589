//! Converts an Avro schema to a `Shape`, which describes the JSON that its values decode to, in
//! terms that all schema formats share.

use super::logical::DURATION_PARTS;
use super::model::{Avro, Binary, Temporal, Type, TypeId};
use crate::shape::{Shape, ShapeBuilder};

impl Avro {
    pub(crate) fn shape(&self, builder: &mut ShapeBuilder) -> Shape {
        self.shape_of(self.root, builder)
    }

    fn shape_of(&self, id: TypeId, builder: &mut ShapeBuilder) -> Shape {
        if let Type::Union(branches) = &self.types[id] {
            let mut others =
                branches.iter().filter(|branch| !matches!(self.types[**branch], Type::Null));
            if let (Some(&only), None) = (others.next(), others.next()) {
                return match self.shape_of(only, builder) {
                    object @ (Shape::Record { .. } | Shape::Map(..)) => {
                        Shape::Labelled(self.types[only].label().to_owned(), Box::new(object))
                    }
                    shape => shape,
                };
            }
        }
        builder.enter(id.to_string(), &|builder| self.describe(&self.types[id], builder))
    }

    /// The shape of one type. `shape_of` has already unwrapped a union with a single non-null
    /// branch.
    fn describe(&self, kind: &Type, builder: &mut ShapeBuilder) -> Shape {
        match kind {
            Type::Null | Type::Union(_) => Shape::Json,
            Type::Boolean => Shape::Boolean,
            Type::Int(None) => Shape::Int,
            Type::Long(None) => Shape::Long,
            Type::Int(Some(temporal)) | Type::Long(Some(temporal)) => match *temporal {
                Temporal::Date => Shape::Date,
                Temporal::Time(digits) => Shape::Time(digits),
                Temporal::Timestamp(digits) => Shape::Timestamp(digits),
                Temporal::LocalTimestamp(digits) => Shape::LocalTimestamp(digits),
            },
            Type::Float => Shape::Float,
            Type::Double => Shape::Double,
            Type::String { .. } | Type::Enum { .. } => Shape::String,
            Type::Bytes(meaning) | Type::Fixed { meaning, .. } => match *meaning {
                Binary::Plain => Shape::Bytes,
                Binary::Decimal { precision, scale } => Shape::Decimal { precision, scale },
                Binary::BigDecimal => Shape::Text,
                Binary::Uuid => Shape::String,
                Binary::Duration => Shape::record(
                    DURATION_PARTS.map(|part| (part.to_owned(), Shape::Long)).into(),
                    false,
                ),
            },
            Type::Array(item) => Shape::List(Box::new(self.shape_of(*item, builder))),
            Type::Map(value) => {
                Shape::Map(Box::new(Shape::String), Box::new(self.shape_of(*value, builder)))
            }
            Type::Record { fields, .. } => {
                let fields = fields
                    .iter()
                    .map(|field| (field.name.clone(), self.shape_of(field.kind, builder)));
                Shape::record(fields.collect(), false)
            }
        }
    }
}
