//! Prints a valid Avro schema as Avro for Java does, which is the text that Confluent stores.

use super::model::{PRIMITIVES, defined_name, full_name, split_name};
use crate::document::{Node, Value};
use std::collections::BTreeSet;

/// The keys and values of a JSON object, in order.
type Members = Vec<(String, Node)>;

/// The reserved keys of a type. Any other key is a custom *property*, which is printed as it is.
/// Java drops a reserved key that the type has no use for.
const TYPE_KEYS: [&str; 10] =
    ["doc", "fields", "items", "name", "namespace", "size", "symbols", "values", "type", "aliases"];

/// The reserved keys of a record's field.
const FIELD_KEYS: [&str; 6] = ["default", "doc", "name", "order", "type", "aliases"];

/// Prints the text to store. With `normalize`, properties and aliases are sorted.
pub(super) fn print(root: &Node, normalize: bool) -> String {
    Printer { normalize }.schema(root, "").compact()
}

struct Printer {
    normalize: bool,
}

impl Printer {
    /// Rewrites one type. `enclosing` is the namespace of the definition that contains it.
    fn schema(&self, node: &Node, enclosing: &str) -> Node {
        if let Some(branches) = node.as_array() {
            return Value::Array(branches.iter().map(|b| self.schema(b, enclosing)).collect())
                .into();
        }
        let keyword = node.get("type").unwrap_or(node).as_str().unwrap_or_default();
        let is_object = node.as_str().is_none();
        let mut out = vec![member("type", keyword)];
        match keyword {
            "record" | "error" | "enum" | "fixed" if is_object => {
                self.definition(node, keyword, enclosing, &mut out);
            }
            "array" | "map" if is_object => {
                let key = if keyword == "array" { "items" } else { "values" };
                out.extend(node.get(key).map(|inner| member(key, self.schema(inner, enclosing))));
                out.extend(self.properties(node, &TYPE_KEYS));
            }
            _ if PRIMITIVES.contains(&keyword) => {
                out.extend(self.properties(node, &TYPE_KEYS));
                if out.len() == 1 {
                    return keyword.into();
                }
            }
            name => return relative(name, enclosing).as_str().into(),
        }
        Value::Object(out).into()
    }

    /// Appends the members that define a named type: a record, an error, an enum or a fixed.
    fn definition(&self, node: &Node, keyword: &str, enclosing: &str, out: &mut Members) {
        let (namespace, name) = defined_name(node, enclosing);
        out.push(member("name", name));
        if namespace != enclosing {
            out.push(member("namespace", namespace));
        }
        out.extend(string(node, "doc"));
        let mut properties = self.properties(node, &TYPE_KEYS);
        let copy = |key| node.get(key).map(|value| member(key, value.clone()));
        match keyword {
            "enum" => {
                out.extend(copy("symbols").into_iter().chain(string(node, "default")));
                properties.retain(|(key, _)| key != "default");
            }
            "fixed" => out.extend(copy("size")),
            _ => {
                let fields = items(node, "fields").iter().map(|f| self.field(f, namespace));
                out.push(member("fields", Value::Array(fields.collect())));
            }
        }
        out.extend(properties);
        out.extend(self.aliases(node, &|alias| match split_name(alias, namespace) {
            // An alias in the empty namespace keeps its leading dot. Java drops the dot, which
            // moves the alias into the type's namespace.
            ("", name) if !namespace.is_empty() => format!(".{name}"),
            _ => relative(alias, namespace),
        }));
    }

    fn field(&self, node: &Node, namespace: &str) -> Node {
        let mut out = Members::from_iter(string(node, "name"));
        let kind = node.get("type").map(|kind| self.schema(kind, namespace));
        let is_float = kind.as_ref().is_some_and(|kind| {
            matches!(kind.get("type").unwrap_or(kind).as_str(), Some("float" | "double"))
        });
        out.extend(kind.map(|kind| member("type", kind)));
        out.extend(string(node, "doc"));
        if let Some(default) = node.get("default") {
            let number = default.as_str().filter(|_| is_float).and_then(|text| text.parse().ok());
            out.push(member("default", number.map_or_else(|| self.value(default), java_double)));
        }
        let order = node.get("order").and_then(Node::as_str).map(str::to_ascii_lowercase);
        out.extend(order.filter(|o| o != "ascending").map(|o| member("order", o.as_str())));
        out.extend(self.aliases(node, &str::to_owned));
        out.extend(self.properties(node, &FIELD_KEYS));
        Value::Object(out).into()
    }

    /// The `aliases` member without duplicates, if there are any aliases. `spell` gives each one's
    /// text.
    fn aliases(&self, node: &Node, spell: &dyn Fn(&str) -> String) -> Option<(String, Node)> {
        let mut seen = BTreeSet::new();
        let all = items(node, "aliases").iter().filter_map(Node::as_str).map(spell);
        let mut aliases: Vec<String> = all.filter(|alias| seen.insert(alias.clone())).collect();
        if self.normalize {
            aliases.sort();
        }
        let nodes = aliases.iter().map(|alias| alias.as_str().into());
        (!aliases.is_empty()).then(|| member("aliases", Value::Array(nodes.collect())))
    }

    /// The custom properties of `node`: its members whose keys are not `reserved`.
    fn properties(&self, node: &Node, reserved: &[&str]) -> Members {
        let declared = node.members().iter().filter(|(key, _)| !reserved.contains(&key.as_str()));
        let mut properties: Members =
            declared.map(|(key, value)| member(key, self.value(value))).collect();
        if self.normalize {
            properties.sort_by(|a, b| a.0.cmp(&b.0));
        }
        properties
    }

    /// Rewrites the value of a default or a property as Java prints it.
    fn value(&self, node: &Node) -> Node {
        match &node.value {
            Value::Number(digits) if digits.contains(['.', 'e', 'E']) => {
                digits.parse().map_or_else(|_| node.clone(), java_double)
            }
            Value::Number(digits) if digits == "-0" => Value::Number("0".to_owned()).into(),
            Value::Array(items) => {
                Value::Array(items.iter().map(|i| self.value(i)).collect()).into()
            }
            Value::Object(_) => Value::Object(self.properties(node, &[])).into(),
            _ => node.clone(),
        }
    }
}

/// The shortest spelling of a type's name within `namespace`.
fn relative(name: &str, namespace: &str) -> String {
    match split_name(name, namespace) {
        (own_namespace, short) if own_namespace == namespace && !PRIMITIVES.contains(&short) => {
            short.to_owned()
        }
        parts => full_name(parts),
    }
}

/// A number as Java's `Double.toString` writes it.
fn java_double(number: f64) -> Node {
    if !number.is_finite() {
        return number.to_string().replace("inf", "Infinity").as_str().into();
    }
    let plain = number == 0.0 || (1e-3..1e7).contains(&number.abs());
    let mut digits = if plain { format!("{number:?}") } else { format!("{number:E}") };
    if !digits.contains('.') {
        digits = digits.replace('E', ".0E");
    }
    Value::Number(digits).into()
}

fn member(key: &str, value: impl Into<Node>) -> (String, Node) {
    (key.to_owned(), value.into())
}

/// A copy of the member `key` of `node`, if its value is a string.
fn string(node: &Node, key: &str) -> Option<(String, Node)> {
    Some(member(key, node.get(key)?.as_str()?))
}

fn items<'a>(node: &'a Node, key: &str) -> &'a [Node] {
    node.get(key).and_then(Node::as_array).unwrap_or_default()
}
