//! Matches a table's columns with one record schema in advance, so that converting a row needs no
//! look-ups.
//!
//! A schema under which every record would be rejected is refused here.
//!
//! The *value* is a record's value as JSON, and a *member* is an entry of a JSON object. A *shape*
//! is the type that the record's schema gives to a value.

use super::primitive::ParseMode;
use crate::types::{
    Field, IncompatibleSchema, ReservedColumn, Schema, Type, VALUE_COLUMN, path_of,
};
use ahash::HashMap;
use purlin_schema::Shape;
use std::ops::Range;

/// How the values of one record schema are converted to the table's columns.
pub(super) struct Plan {
    /// The columns that the value fills.
    pub(super) members: Members,
    /// The columns that the sink fills itself, such as `_rest`.
    pub(super) reserved: Vec<(ReservedColumn, Node)>,
    /// Whether the value is spread over the columns, or goes into a single one.
    pub(super) root: Root,
    /// As `Node::label`, for the whole value.
    pub(super) label: Option<String>,
    /// The column `_rest` collects the members that have no column. This is true if another program
    /// has dropped `_rest` from the table, and such members are then left out.
    pub(super) drops_rest: bool,
}

/// How a whole value relates to the columns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Root {
    /// The value is an object with a member for each column.
    Object,
    /// The whole value goes into the column `value`.
    Value,
    /// The records have no schema, and the table's only column is named `value`. A JSON object is
    /// treated as for `Object`, and anything else goes whole into that column.
    ValueOrObject,
}

/// One field of the table, with the way in which JSON is converted for it.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) required: bool,
    /// The indexes of the primitive columns within this field, among all those of the table.
    pub(super) leaves: Range<usize>,
    /// JSON may wrap the value of an Avro union in an object, whose key names the union's branch.
    /// This is that key, if the field's shape is [`Shape::Labelled`].
    pub(super) label: Option<String>,
    pub(super) node_kind: NodeKind,
}

pub(super) enum NodeKind {
    Primitive(ParseMode),
    Struct(Members),
    List(Box<Node>),
    Map(Box<[Node; 2]>),
}

/// The fields of the table or of a struct, which the members of a JSON object fill.
#[derive(Default)]
pub(super) struct Members {
    pub(super) nodes: Vec<Node>,
    /// The index in `nodes` for each field name, including the names that a field had earlier.
    positions: HashMap<String, usize>,
    /// The members whose columns another program has dropped from the table.
    pub(super) dropped: Vec<String>,
}

impl Members {
    /// Finds a member's position. Members usually come in the columns' order, so
    /// `expected_position` is tried first.
    #[inline]
    pub(super) fn position(&self, name: &str, expected_position: usize) -> Option<usize> {
        match self.nodes.get(expected_position) {
            Some(node) if node.name == name => Some(expected_position),
            _ => self.positions.get(name).copied(),
        }
    }

    /// Whether a field was renamed, and is still found under an earlier name too.
    pub(super) fn has_former_names(&self) -> bool {
        self.positions.len() > self.nodes.len()
    }

    fn push(&mut self, field: &Field, node: Node) {
        self.positions.extend(field.names().map(|name| (name.to_owned(), self.nodes.len())));
        self.nodes.push(node);
    }
}

impl Plan {
    pub(super) fn new(schema: &Schema, shape: Option<&Shape>) -> Result<Self, IncompatibleSchema> {
        let wrapped =
            shape.filter(|shape| !matches!(shape.bare(), Shape::Record { .. })).map(|shape| {
                Shape::Record {
                    fields: vec![(VALUE_COLUMN.to_owned(), shape.clone())],
                    is_open: false,
                }
            });
        let record = wrapped.as_ref().or(shape);
        let mut members = Members::default();
        let mut reserved = Vec::new();
        let mut leaf = 0;
        members.dropped.clone_from(&schema.dropped);
        let drops_rest = schema.dropped.iter().any(|name| name == ReservedColumn::Rest.name());
        for field in &schema.fields {
            match ReservedColumn::named(&field.name) {
                None => members.push(field, plan_member(field, record, "", &mut leaf)?),
                Some(column) if is_acceptable_type(&field.kind, &column.field().kind) => {
                    reserved.push((column, plan_field(field, None, "", &mut leaf)?));
                }
                Some(column) => {
                    return Err(IncompatibleSchema(format!(
                        "column {:?} is {} in the table, but the sink writes {} there; rename or drop it",
                        field.name,
                        field.kind,
                        column.field().kind
                    )));
                }
            }
        }
        let root = match (members.nodes.len(), members.position(VALUE_COLUMN, 0)) {
            _ if wrapped.is_some() => Root::Value,
            (1, Some(_)) if shape.is_none() => Root::ValueOrObject,
            _ => Root::Object,
        };
        Ok(Self { members, reserved, root, label: label_of(record), drops_rest })
    }
}

/// Whether an existing table's type is acceptable for a reserved column.
fn is_acceptable_type(stored: &Type, standard: &Type) -> bool {
    match (stored, standard) {
        (Type::Long, Type::Int)
        | (Type::Timestamp, Type::Timestamptz)
        | (Type::String, Type::Binary) => true,
        (Type::List(_), Type::List(_)) | (Type::Struct(_), Type::Struct(_)) => {
            let stored = stored.children();
            let standard = standard.children();
            stored.len() == standard.len()
                && stored
                    .iter()
                    .zip(standard)
                    .all(|(a, b)| a.name == b.name && is_acceptable_type(&a.kind, &b.kind))
        }
        _ => stored == standard,
    }
}

/// The name of the Avro union's branch under which JSON may wrap a value of this shape.
fn label_of(shape: Option<&Shape>) -> Option<String> {
    if let Shape::Labelled(label, _) = shape? { Some(label.clone()) } else { None }
}

/// Plans a field that a member of `record` fills. `parent` is the path of the enclosing field, and
/// `leaf` is the index of the next primitive column, which this advances.
fn plan_member(
    field: &Field,
    record: Option<&Shape>,
    parent: &str,
    leaf: &mut usize,
) -> Result<Node, IncompatibleSchema> {
    let shape = record.and_then(|record| field.names().find_map(|name| record.field(name)));
    let is_closed = matches!(record.map(Shape::bare), Some(Shape::Record { is_open: false, .. }));
    if field.required && is_closed && shape.is_none() {
        return Err(IncompatibleSchema(format!(
            "column {:?} is required in the table, but the record's schema lacks it; make the column optional",
            path_of(parent, &field.name)
        )));
    }
    plan_field(field, shape, parent, leaf)
}

/// Plans a field whose values have `shape`, if that is known. `parent` and `leaf` are as in
/// `plan_member`.
fn plan_field(
    field: &Field,
    shape: Option<&Shape>,
    parent: &str,
    leaf: &mut usize,
) -> Result<Node, IncompatibleSchema> {
    let path = path_of(parent, &field.name);
    let first = *leaf;
    let bare = shape.map(Shape::bare);
    if bare.is_some_and(|shape| !may_convert(shape, &field.kind)) {
        return Err(IncompatibleSchema(format!(
            "column {path:?} is {}, which no value of that field in the record's schema converts to; \
             correct `columns`, or convert the field with a transform",
            field.kind
        )));
    }
    let inner = if let Some(Shape::List(inner) | Shape::Map(_, inner)) = bare {
        Some(&**inner)
    } else {
        None
    };
    let node_kind = match &field.kind {
        Type::Struct(fields) => {
            let mut members = Members { dropped: field.dropped().to_vec(), ..Members::default() };
            for field in fields {
                members.push(field, plan_member(field, bare, &path, leaf)?);
            }
            NodeKind::Struct(members)
        }
        Type::List(element) => NodeKind::List(Box::new(plan_field(element, inner, &path, leaf)?)),
        Type::Map(entry) => {
            let mut key = plan_field(&entry[0], None, &path, leaf)?;
            if let NodeKind::Primitive(parse_mode) = &mut key.node_kind {
                *parse_mode = ParseMode::Key;
            }
            NodeKind::Map(Box::new([key, plan_field(&entry[1], inner, &path, leaf)?]))
        }
        kind => {
            *leaf += 1;
            NodeKind::Primitive(ParseMode::new(kind, bare))
        }
    };
    let name = field.name.clone();
    let required = field.required;
    Ok(Node { name, required, leaves: first..*leaf, label: label_of(shape), node_kind })
}

/// Whether some values of a shape fit a type, which `columns` may have declared.
fn may_convert(shape: &Shape, kind: &Type) -> bool {
    let is_number =
        matches!(kind, Type::Int | Type::Long | Type::Float | Type::Double | Type::Decimal { .. });
    match shape {
        _ if *kind == Type::String => true,
        Shape::Json | Shape::Labelled(..) => true,
        Shape::Record { .. } | Shape::Map(..) => matches!(kind, Type::Struct(_) | Type::Map(_)),
        Shape::List(_) => matches!(kind, Type::List(_)),
        Shape::String | Shape::Text => kind.is_primitive(),
        Shape::Boolean => *kind == Type::Boolean,
        Shape::Bytes => matches!(kind, Type::Binary | Type::Fixed(_)),
        Shape::Int | Shape::Long => is_number || kind.temporal().is_some(),
        Shape::Float | Shape::Double | Shape::Decimal { .. } => is_number,
        Shape::Date | Shape::LocalTimestamp(_) => matches!(kind, Type::Date | Type::Timestamp),
        Shape::Time(_) => *kind == Type::Time,
        Shape::Timestamp(_) => *kind == Type::Timestamptz,
    }
}
