//! A parsed Avro schema: a table of types that refer to one another by index.

use crate::document::Node;
use std::collections::{BTreeMap, BTreeSet};

/// An index into [`Avro::types`].
pub(super) type TypeId = usize;

/// An Avro schema, including the types of the other schemas that it references.
#[derive(Default)]
pub(crate) struct Avro {
    pub(super) types: Vec<Type>,
    /// The schema's top-level type.
    pub(super) root: TypeId,
    /// Warnings about logical types that have no effect.
    pub(super) warnings: Vec<String>,
}

/// An Avro type. `index` maps an enum's symbols, or a record's field names, to their positions.
/// `meaning` is the logical type.
pub(super) enum Type {
    Null,
    Boolean,
    Int(Option<Temporal>),
    Long(Option<Temporal>),
    Float,
    Double,
    Bytes(Binary),
    String { uuid: bool },
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Fixed { name: Name, size: usize, meaning: Binary },
    Enum { name: Name, symbols: Vec<String>, index: BTreeMap<String, usize>, has_default: bool },
    Record { name: Name, fields: Vec<Field>, index: BTreeMap<String, usize> },
}

/// The logical type of an integer. A variant's number gives the unit: 3 for milliseconds, 6 for
/// microseconds and 9 for nanoseconds.
#[derive(Clone, Copy)]
pub enum Temporal {
    Date,
    Time(u32),
    Timestamp(u32),
    LocalTimestamp(u32),
}

/// The logical type of `bytes` or `fixed`.
#[derive(Clone, Copy)]
pub(super) enum Binary {
    /// There is no logical type.
    Plain,
    Decimal {
        precision: usize,
        scale: usize,
    },
    BigDecimal,
    Uuid,
    Duration,
}

/// The name of a record, enum or fixed.
pub(super) struct Name {
    /// The name with its namespace.
    pub(super) full: String,
    /// The aliases, as full names.
    pub(super) aliases: BTreeSet<String>,
}

/// A field of a record.
pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: BTreeSet<String>,
    pub(super) kind: TypeId,
    pub(super) default: Option<Node>,
}

/// The names of the primitive types.
pub(super) const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Splits a name into its namespace and its last part. A name without a dot is in `enclosing`.
pub(super) fn split_name<'a>(name: &'a str, enclosing: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((enclosing, name))
}

/// The namespace and the last part of the name that `definition` gives its type.
pub(super) fn defined_name<'a>(definition: &'a Node, enclosing: &'a str) -> (&'a str, &'a str) {
    let text = |key| definition.get(key).and_then(Node::as_str);
    split_name(text("name").unwrap_or_default(), text("namespace").unwrap_or(enclosing))
}

/// Joins what [`split_name`] returns.
pub(super) fn full_name((namespace, name): (&str, &str)) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

impl Name {
    /// The name without its namespace.
    pub(super) fn short(&self) -> &str {
        split_name(&self.full, "").1
    }
}

impl Type {
    /// The name of a named type.
    pub(super) fn name(&self) -> Option<&Name> {
        match self {
            Type::Fixed { name, .. } | Type::Enum { name, .. } | Type::Record { name, .. } => {
                Some(name)
            }
            _ => None,
        }
    }

    /// The keyword of the type, whatever its name and logical type.
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int(_) => "int",
            Type::Long(_) => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::Bytes(_) => "bytes",
            Type::String { .. } => "string",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Fixed { .. } => "fixed",
            Type::Enum { .. } => "enum",
            Type::Record { .. } => "record",
        }
    }

    /// What identifies the type among the branches of a union.
    pub(super) fn label(&self) -> &str {
        self.name().map_or(self.keyword(), |name| &name.full)
    }
}

impl Avro {
    /// The branches of a union, or any other type alone.
    pub(super) fn branches<'a>(&'a self, id: &'a TypeId) -> impl Iterator<Item = &'a Type> {
        let ids = match &self.types[*id] {
            Type::Union(branches) => branches,
            _ => std::slice::from_ref(id),
        };
        ids.iter().map(|&id| &self.types[id])
    }

    /// Avro's JSON encoding writes a union's value as `{"TYPE": value}`. This returns the position
    /// of the branch that such a `key` names.
    pub(super) fn branch_named(&self, branches: &[TypeId], key: &str) -> Option<usize> {
        let types = || branches.iter().map(|&branch| &self.types[branch]);
        types()
            .position(|branch| branch.label() == key)
            .or_else(|| types().position(|branch| branch.name().is_some_and(|n| n.short() == key)))
    }

    /// Lists the branches of a union for an error message.
    pub(super) fn labels(&self, branches: &[TypeId]) -> String {
        let labels: Vec<&str> = branches.iter().take(8).map(|&b| self.types[b].label()).collect();
        let more = if branches.len() > labels.len() { ", ..." } else { "" };
        format!("[{}{more}]", labels.join(", "))
    }
}
