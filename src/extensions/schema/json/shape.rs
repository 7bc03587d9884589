//! Converts a JSON Schema to a `Shape`, which describes its values in terms that all schema formats
//! share. Only what holds for every value counts, so conditional keywords such as `if` are ignored.

use super::JsonSchema;
use super::graph::{FALSE, Graph, Node, NodeId, TRUE};
use crate::shape::{Shape, ShapeBuilder};
use serde_json::Value;
use std::collections::BTreeMap;

/// A set of JSON's types, as bits. Null has no bit, since every shape allows it.
type Types = u8;

const BOOLEAN: Types = 1;
const INTEGER: Types = 2;
const NUMBER: Types = INTEGER | 4;
const STRING: Types = 8;
const ARRAY: Types = 16;
const OBJECT: Types = 32;
const ANY: Types = BOOLEAN | NUMBER | STRING | ARRAY | OBJECT;

impl JsonSchema {
    pub(crate) fn shape(&self, builder: &mut ShapeBuilder) -> Shape {
        self.graph.shape(vec![self.graph.root], builder)
    }
}

impl Graph {
    /// The shape of a value that must satisfy all the subschemas `ids`. Each subschema is a `Node`
    /// of the graph, and `TRUE` and `FALSE` are the ids of those that allow everything and nothing.
    fn shape(&self, mut ids: Vec<NodeId>, builder: &mut ShapeBuilder) -> Shape {
        let types = ids.iter().fold(ANY, |types, id| types & self.types(*id));
        let mut always_applied = BTreeMap::new();
        let mut has_choice = false;
        while let Some(id) = ids.pop() {
            let node = &self.nodes[id];
            if always_applied.insert(id, node).is_some() {
                continue;
            }
            ids.extend(node.list("allOf"));
            for keyword in ["anyOf", "oneOf"] {
                let mut branches =
                    node.list(keyword).iter().filter(|branch| self.types(**branch) & types != 0);
                match (branches.next(), branches.next()) {
                    (only, None) => ids.extend(only),
                    _ => has_choice = true,
                }
            }
        }
        // A node's `time` is the shape of its strings, if its `format` is a date or a time.
        always_applied.retain(|_, node| node.has_own_keywords() || node.time.is_some());
        let nodes: Vec<&Node> = always_applied.values().copied().collect();
        let has_properties = nodes.iter().any(|node| !node.map("properties").is_empty());
        builder.enter(format!("{:?}", always_applied.keys()), &|builder| match types {
            BOOLEAN => Shape::Boolean,
            INTEGER => Shape::Long,
            NUMBER => Shape::Double,
            STRING => nodes.iter().find_map(|node| node.time.clone()).unwrap_or(Shape::String),
            // A schema with properties counts as a record even without `"type": "object"`, which
            // many schemas leave out.
            OBJECT | ANY if has_properties => self.record(&nodes, builder),
            _ if has_choice => Shape::Json,
            ARRAY if nodes.iter().all(|node| node.list("prefixItems").is_empty()) => {
                Shape::List(Box::new(self.shape(subschemas(&nodes, "items"), builder)))
            }
            OBJECT if nodes.iter().all(|node| node.map("patternProperties").is_empty()) => {
                match subschemas(&nodes, "additionalProperties") {
                    values if values.is_empty() || values.contains(&FALSE) => Shape::Json,
                    values => {
                        Shape::Map(Box::new(Shape::String), Box::new(self.shape(values, builder)))
                    }
                }
            }
            _ => Shape::Json,
        })
    }

    /// The shape of an object, with a field for each property that one of `nodes` declares and none
    /// forbids.
    fn record(&self, nodes: &[&Node], builder: &mut ShapeBuilder) -> Shape {
        let mut properties: BTreeMap<&String, Vec<NodeId>> = BTreeMap::new();
        for (name, id) in nodes.iter().flat_map(|node| node.map("properties")) {
            properties.entry(name).or_default().push(*id);
        }
        properties.retain(|_, ids| !ids.contains(&FALSE));
        let is_closed = nodes.iter().any(|node| {
            node.single("additionalProperties") == FALSE && node.map("patternProperties").is_empty()
        });
        let fields =
            properties.into_iter().map(|(name, ids)| (name.clone(), self.shape(ids, builder)));
        Shape::record(fields.collect(), !is_closed)
    }

    /// The types that a subschema allows. The recursion is bounded, because parsing has refused
    /// cycles and long chains of subschemas.
    fn types(&self, id: NodeId) -> Types {
        let node = &self.nodes[id];
        let any_of =
            |types: &mut dyn Iterator<Item = Types>| types.reduce(|a, b| a | b).unwrap_or(ANY);
        let mut types = if id == FALSE { 0 } else { ANY };
        types &= any_of(&mut node.values("type").iter().map(named));
        if node.values("type").is_empty() {
            let listed = node.values("enum").iter().chain(node.constraints.get("const"));
            types &= any_of(&mut listed.map(type_of));
        }
        for keyword in ["anyOf", "oneOf"] {
            types &= any_of(&mut node.list(keyword).iter().map(|id| self.types(*id)));
        }
        node.list("allOf").iter().fold(types, |types, id| types & self.types(*id))
    }
}

/// The subschemas that `nodes` have under `keyword`, except those that allow everything.
fn subschemas(nodes: &[&Node], keyword: &str) -> Vec<NodeId> {
    nodes.iter().map(|node| node.single(keyword)).filter(|id| *id != TRUE).collect()
}

/// The types that one name in the keyword `type` stands for.
fn named(name: &Value) -> Types {
    match name.as_str() {
        Some("boolean") => BOOLEAN,
        Some("integer") => INTEGER,
        Some("number") => NUMBER,
        Some("string") => STRING,
        Some("array") => ARRAY,
        Some("object") => OBJECT,
        _ => 0,
    }
}

fn type_of(value: &Value) -> Types {
    match value {
        Value::Null => 0,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.is_i64() => INTEGER,
        Value::Number(_) => NUMBER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}
