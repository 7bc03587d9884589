//! A `Shape` describes the JSON that a schema's values decode to, in the same terms for Avro,
//! Protobuf and JSON Schema.

use super::Error;

/// Deeper values are described as [`Shape::Json`].
const DEPTH_MAX: usize = 24;

/// The most types that a shape may contain. A named type counts each time that it is used, which
/// can multiply their number.
const PARTS_MAX: usize = 20_000;

/// What the JSON of a decoded value holds. Any value may also be null or absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: usize,
        scale: usize,
    },
    Date,
    /// A time of day. In this variant and the next two, a value is text, or a number. The field
    /// gives the number's unit as decimal digits of a second: 3 means milliseconds.
    Time(u32),
    /// An instant in time.
    Timestamp(u32),
    /// A date and time without a time zone.
    LocalTimestamp(u32),
    String,
    /// A string, or the number of a value that has no name, as in Protobuf's open enums.
    Text,
    /// Bytes, as a string in base64.
    Bytes,
    /// A value without one fixed form: a union, or a recursive or empty type.
    Json,
    /// An object with named fields. If `is_open` is set, it may also have members that are not
    /// listed.
    Record {
        fields: Vec<(String, Shape)>,
        is_open: bool,
    },
    List(Box<Shape>),
    /// An object, whose keys are the text of the first shape.
    Map(Box<Shape>, Box<Shape>),
    /// A record or map in an Avro union with null. Where its JSON would be ambiguous, it is wrapped
    /// as `{"LABEL": value}`, with this label.
    Labelled(String, Box<Shape>),
}

impl Shape {
    /// The shape without its label.
    pub fn bare(&self) -> &Shape {
        match self {
            Shape::Labelled(_, inner) => inner,
            shape => shape,
        }
    }

    /// A field of a record.
    pub fn field(&self, name: &str) -> Option<&Shape> {
        let Shape::Record { fields, .. } = self.bare() else { return None };
        fields.iter().find(|(field, _)| field == name).map(|(_, shape)| shape)
    }

    /// Whether a record at any depth is open.
    pub fn is_open(&self) -> bool {
        match self {
            Shape::Record { fields, is_open } => {
                *is_open || fields.iter().any(|(_, shape)| shape.is_open())
            }
            Shape::List(inner) | Shape::Map(_, inner) | Shape::Labelled(_, inner) => {
                inner.is_open()
            }
            _ => false,
        }
    }

    pub(super) fn record(fields: Vec<(String, Shape)>, is_open: bool) -> Shape {
        if fields.is_empty() { Shape::Json } else { Shape::Record { fields, is_open } }
    }
}

/// Tracks the recursion that builds a shape, and stops it where a type recurs or a limit is
/// exceeded.
#[derive(Default)]
pub(super) struct ShapeBuilder {
    /// The identities of the types that are being described, outermost first.
    enclosing: Vec<String>,
    /// How many types have been entered so far, which `PARTS_MAX` limits.
    parts: usize,
}

impl ShapeBuilder {
    /// Fails if the description was cut short because the schema has too many parts.
    pub(super) fn check_size(&self) -> Result<(), Error> {
        if self.parts > PARTS_MAX {
            return Err(Error::TooLarge(format!(
                "the schema has more than {PARTS_MAX} fields, counting each use of a nested type"
            )));
        }
        Ok(())
    }

    /// Calls `describe` for the type that `identity` names. Returns `Shape::Json` instead if that
    /// type is already being described, or a limit is exceeded.
    pub(super) fn enter(
        &mut self,
        identity: String,
        describe: &dyn Fn(&mut Self) -> Shape,
    ) -> Shape {
        self.parts += 1;
        if self.parts > PARTS_MAX
            || self.enclosing.len() >= DEPTH_MAX
            || self.enclosing.contains(&identity)
        {
            return Shape::Json;
        }
        self.enclosing.push(identity);
        let shape = describe(self);
        self.enclosing.pop();
        shape
    }
}
