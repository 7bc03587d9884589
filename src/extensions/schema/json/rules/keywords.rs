//! The compatibility rules for JSON Schema keywords without subschemas: types, values, bounds and
//! patterns. The *reader* schema must accept every value that the *writer* schema does.

use crate::compatibility::Comparison;
use crate::error::cause;
use crate::json::graph::Node;
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;

/// A set of JSON types. Numbers are split into integers and the rest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types(u8);

/// The names of the types, indexed by their bit in `Types`.
const NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

impl Types {
    pub(super) const ALL: Types = Types(0x7f);
    pub(super) const ARRAY: Types = Types(1 << 5);
    pub(super) const OBJECT: Types = Types(1 << 6);
    const NUMBER: Types = Types(0b1100);
    const STRING: Types = Types(1 << 4);

    /// The types that a subschema's own keywords allow.
    pub(super) fn of(node: &Node, comparison: &mut Comparison) -> Types {
        let bit =
            |name: &str| NAMES.iter().position(|known| *known == name).map_or(0, |at| 1 << at);
        let named = |name: &Value| match name.as_str() {
            Some("number") => Types::NUMBER.0,
            name => name.map_or(0, bit),
        };
        let declared = match node.constraints.get("type") {
            Some(Value::Array(names)) => {
                names.iter().map(named).fold(0, |all, single| all | single)
            }
            name => name.map_or(Types::ALL.0, named),
        };
        let Some(values) = values(node) else { return Types(declared) };
        comparison.spend(values.len());
        let of_value = |value: &Value| match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(n) if n.as_f64().is_some_and(|n| n.fract() == 0.0) => "integer",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        Types(declared & values.iter().fold(0, |all, value| all | bit(of_value(value))))
    }

    /// The types in both sets.
    pub(super) fn and(self, other: Types) -> Types {
        Types(self.0 & other.0)
    }

    /// Whether the sets share a type.
    pub(super) fn has(self, other: Types) -> bool {
        !self.and(other).is_empty()
    }

    /// Whether the set allows no type.
    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Splits the set into sets of one type each.
    pub(super) fn each(self) -> impl Iterator<Item = Types> {
        (0..NAMES.len()).map(|at| Types(1 << at)).filter(move |single| self.has(*single))
    }
}

impl fmt::Display for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // "number" includes the integers.
        let bits = if self.0 & 0b1000 == 0 { self.0 } else { self.0 & !0b100 };
        let names = Types(bits).each().map(|single| NAMES[single.0.trailing_zeros() as usize]);
        f.write_str(&names.collect::<Vec<_>>().join(" or "))
    }
}

/// The values of `const` or `enum`.
fn values(node: &Node) -> Option<&[Value]> {
    let listed = || node.constraints.get("enum")?.as_array().map(Vec::as_slice);
    node.constraints.get("const").map(std::slice::from_ref).or_else(listed)
}

/// Keywords that limit a size. Each has the direction in which its limit gets looser (`Greater` for
/// a maximum), and the type that it applies to.
const SIZES: [(&str, Ordering, Types); 8] = [
    ("maxContains", Ordering::Greater, Types::ARRAY),
    ("minContains", Ordering::Less, Types::ARRAY),
    ("maxLength", Ordering::Greater, Types::STRING),
    ("minLength", Ordering::Less, Types::STRING),
    ("maxItems", Ordering::Greater, Types::ARRAY),
    ("minItems", Ordering::Less, Types::ARRAY),
    ("maxProperties", Ordering::Greater, Types::OBJECT),
    ("minProperties", Ordering::Less, Types::OBJECT),
];

/// Whether the keywords of `reader` accept the values of `writer` that have one of `types`.
pub(super) fn compare(
    reader: &Node,
    writer: &Node,
    types: Types,
    comparison: &mut Comparison,
) -> bool {
    let reader_name = comparison.reader;
    let writer_name = comparison.writer;
    let pair = |keyword| (reader.constraints.get(keyword), writer.constraints.get(keyword));
    // `spend` charges the comparison's work budget, and returns `false` once that is used up.
    let mut compatible = comparison.spend(4);
    if let Some(reader_value) = values(reader) {
        compatible &= compare_values(reader_value, values(writer), comparison);
    }
    let unaccepted = Types(types.0 & !Types::of(reader, comparison).0);
    if compatible && !unaccepted.is_empty() {
        return comparison.record_incompatible(format_args!(
            "{writer_name} allows the type {unaccepted}, but {reader_name} does not"
        ));
    }

    let mut stricter = Vec::new();
    for (keyword, looser, _) in SIZES.into_iter().filter(|size| types.has(size.2)) {
        let zero = Value::from(0);
        if let (Some(reader_value), writer_value) = pair(keyword) {
            let writer_value = writer_value.or((looser == Ordering::Less).then_some(&zero));
            let fits = writer_value
                .is_some_and(|writer_value| order(reader_value, writer_value) != looser.reverse());
            stricter.extend((!fits).then_some(keyword));
        }
    }
    if types.has(Types::NUMBER) {
        for (inclusive, exclusive, looser) in [
            ("maximum", "exclusiveMaximum", Ordering::Greater),
            ("minimum", "exclusiveMinimum", Ordering::Less),
        ] {
            for keyword in [inclusive, exclusive] {
                let Some(reader_value) = pair(keyword).0 else { continue };
                let implies = |other| {
                    pair(other).1.is_some_and(|writer_value| {
                        match order(reader_value, writer_value) {
                            Ordering::Equal => keyword == inclusive || other == exclusive,
                            unequal => unequal == looser,
                        }
                    })
                };
                stricter.extend((!implies(inclusive) && !implies(exclusive)).then_some(keyword));
            }
        }
        if let (Some(reader_value), writer_value) = pair("multipleOf") {
            let ratio = writer_value
                .and_then(|writer_value| Some(writer_value.as_f64()? / reader_value.as_f64()?));
            let whole = |ratio: f64| ratio.round() >= 1.0 && (ratio - ratio.round()).abs() < 1e-9;
            stricter.extend((!ratio.is_some_and(whole)).then_some("multipleOf"));
        }
    }
    for (keyword, applies) in [("pattern", Types::STRING), ("uniqueItems", Types::ARRAY)] {
        let (reader_value, writer_value) = pair(keyword);
        let restricts = types.has(applies)
            && reader_value.is_some_and(|reader_value| *reader_value != Value::Bool(false));
        stricter.extend((restricts && reader_value != writer_value).then_some(keyword));
    }
    for keyword in stricter {
        let show = |value: Option<&Value>| value.map_or("absent".to_owned(), |value| cause(value));
        let reader_value = show(pair(keyword).0);
        let writer_value = show(pair(keyword).1);
        compatible = comparison.record_incompatible(format_args!(
            "{keyword} is {reader_value} in {reader_name}, but {writer_value} in {writer_name}"
        ));
    }
    compatible
}

/// Whether the reader's `enum` or `const` values include all of the writer's. `writer_value` is
/// `None` if the writer lists no values.
fn compare_values(
    reader_value: &[Value],
    writer_value: Option<&[Value]>,
    comparison: &mut Comparison,
) -> bool {
    let reader_name = comparison.reader;
    let writer_name = comparison.writer;
    let Some(writer_value) = writer_value else {
        return comparison.record_incompatible(format_args!(
            "{reader_name} allows only listed values, but {writer_name} any"
        ));
    };
    // 1 and 1.0 are the same value.
    let text = |value: &Value| match value.as_f64().filter(|_| value.is_f64()) {
        Some(number) => number.to_string(),
        None => value.to_string(),
    };
    let reader_value: BTreeSet<_> = reader_value.iter().map(text).collect();
    let writer_value: BTreeSet<_> = writer_value.iter().map(text).collect();
    comparison
        .spend(reader_value.iter().chain(&writer_value).map(|text| 1 + text.len() / 64).sum());
    let unaccepted: Vec<&str> =
        writer_value.difference(&reader_value).take(10).map(String::as_str).collect();
    unaccepted.is_empty()
        || comparison.record_incompatible(format_args!(
            "{writer_name} allows {}, but {reader_name} does not",
            cause(&unaccepted.join(", "))
        ))
}

/// Compares two numbers: exactly if both are integers, and otherwise as doubles.
fn order(a: &Value, b: &Value) -> Ordering {
    let exact = |value: &Value| value.as_number()?.as_i128();
    match exact(a).zip(exact(b)) {
        Some((a, b)) => a.cmp(&b),
        None => a.as_f64().partial_cmp(&b.as_f64()).unwrap_or(Ordering::Equal),
    }
}
