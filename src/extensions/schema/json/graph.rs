//! A JSON Schema as a table of subschemas, with every `$ref` resolved to an index.

use super::{BASE_URI, unresolved_ref_error};
use crate::error::Error;
use crate::shape::Shape;
use jsonschema::{Draft, Registry};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The longest chain of subschemas that apply to the same value (`$ref`, `allOf`, ...).
pub(crate) const SUBSCHEMA_CHAIN_MAX: usize = 32;
/// The most subschemas that may apply to one value, counting repeats.
const SUBSCHEMAS_PER_VALUE_MAX: usize = 20_000;
/// The most distinct patterns in a JSON Schema.
const PATTERNS_MAX: usize = 500;

/// An index into [`Graph::nodes`].
pub(super) type NodeId = usize;

/// The schema that accepts everything.
pub(super) const TRUE: NodeId = 0;

/// The schema that accepts nothing.
pub(super) const FALSE: NodeId = 1;

/// The subschemas that the root can reach.
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
}

/// A subschema.
#[derive(Default)]
pub(super) struct Node {
    /// The keywords in [`CONSTRAINTS`].
    pub(super) constraints: Map<String, Value>,
    pub(super) has_default: bool,
    /// The type to which string values are converted, if the subschema's `format` is a date or a
    /// time.
    pub(super) time: Option<Shape>,
    /// Subschemas by keyword, in order. `$ref` counts as part of `allOf`.
    lists: BTreeMap<&'static str, Vec<NodeId>>,
    /// Subschemas by keyword and key.
    maps: BTreeMap<&'static str, BTreeMap<String, NodeId>>,
}

/// The keywords without subschemas that the compatibility rules compare.
const CONSTRAINTS: [&str; 20] = [
    "type",
    "enum",
    "const",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "pattern",
    "minItems",
    "maxItems",
    "uniqueItems",
    "minContains",
    "maxContains",
    "minProperties",
    "maxProperties",
    "required",
    "dependentRequired",
];

/// Keywords whose subschemas apply to the value itself.
const SAME_VALUE_KEYWORDS: [&str; 7] = ["allOf", "anyOf", "oneOf", "not", "if", "then", "else"];

/// Keywords whose subschemas apply to a value's items or properties.
const NESTED_VALUE_KEYWORDS: [&str; 8] = [
    "items",
    "prefixItems",
    "additionalItems",
    "additionalProperties",
    "contains",
    "propertyNames",
    "unevaluatedItems",
    "unevaluatedProperties",
];

impl Node {
    /// The subschemas of a keyword.
    pub(super) fn list(&self, keyword: &str) -> &[NodeId] {
        self.lists.get(keyword).map_or(&[], Vec::as_slice)
    }

    /// The subschema of a keyword that takes one; [`TRUE`] without the keyword.
    pub(super) fn single(&self, keyword: &str) -> NodeId {
        self.list(keyword).first().copied().unwrap_or(TRUE)
    }

    /// The subschemas of a keyword that takes an object.
    pub(super) fn map(&self, keyword: &str) -> &BTreeMap<String, NodeId> {
        static NONE: BTreeMap<String, NodeId> = BTreeMap::new();
        self.maps.get(keyword).unwrap_or(&NONE)
    }

    /// The values of a constraint that has one, or a list of them.
    pub(super) fn values(&self, keyword: &str) -> &[Value] {
        self.constraints.get(keyword).map_or(&[], |value| {
            value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
        })
    }

    /// Whether `name` is among the values of the constraint `keyword`.
    pub(super) fn lists(&self, keyword: &str, name: &str) -> bool {
        self.values(keyword).iter().any(|value| value == name)
    }

    /// Whether the subschema restricts values by other means than `allOf`, `anyOf` and `oneOf`.
    pub(super) fn has_own_keywords(&self) -> bool {
        let is_own_keyword = |keyword: &&str| !["allOf", "anyOf", "oneOf"].contains(keyword);
        !self.constraints.is_empty()
            || !self.maps.is_empty()
            || self.lists.keys().any(is_own_keyword)
    }

    /// The direct subschemas that apply to the same value as this one, and not to its items or
    /// properties.
    fn in_place(&self) -> impl Iterator<Item = NodeId> {
        let listed = SAME_VALUE_KEYWORDS.iter().flat_map(|keyword| self.list(keyword));
        listed.chain(self.map("dependentSchemas").values()).copied()
    }
}

impl Graph {
    /// Builds the graph of the schema at [`BASE_URI`]. The keywords of older drafts become those of
    /// 2020-12.
    pub(super) fn build(registry: &Registry<'_>) -> Result<Graph, Error> {
        let invalid = |error| unresolved_ref_error(&error);
        let base = jsonschema::uri::from_str(BASE_URI).map_err(invalid)?;
        let (root, resolver, draft) =
            registry.resolver(base).lookup("").map_err(invalid)?.into_inner();
        let resolver = resolver.in_subresource(draft.create_resource_ref(root)).map_err(invalid)?;
        let mut nodes = vec![Node::default(), Node::default()];
        let mut ids = BTreeMap::from([(std::ptr::from_ref(root), nodes.len())]);
        let mut pending = vec![(nodes.len(), root, resolver, draft)];
        nodes.push(Node::default());
        while let Some((id, schema, resolver, draft)) = pending.pop() {
            let mut node = Node { has_default: schema.get("default").is_some(), ..Node::default() };
            let mut children = Vec::new();
            for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
                let address = schema.get(keyword).and_then(Value::as_str);
                if let Some(address) = address.filter(|_| draft.is_known_keyword(keyword)) {
                    let target = resolver.lookup(address).map_err(invalid)?.into_inner();
                    children.push(("allOf", None, target));
                }
            }
            // Before 2019-09, `$ref` hides the keywords beside it.
            let modern = !matches!(draft, Draft::Draft4 | Draft::Draft6 | Draft::Draft7);
            if modern || children.is_empty() {
                node.constraints = constraints(schema);
                let format = schema.get("format").and_then(Value::as_str);
                node.time = format.and_then(shape_of_time);
                for (keyword, key, child) in subschemas(schema) {
                    if !modern && keyword.starts_with("unevaluated") {
                        continue;
                    }
                    let inner = resolver.in_subresource(draft.create_resource_ref(child));
                    children.push((keyword, key, (child, inner.map_err(invalid)?, draft)));
                }
            }
            for (keyword, key, (child, resolver, draft)) in children {
                let child = match child {
                    Value::Bool(false) => FALSE,
                    Value::Object(_) => {
                        *ids.entry(std::ptr::from_ref(child)).or_insert_with(|| {
                            pending.push((nodes.len(), child, resolver, draft));
                            nodes.push(Node::default());
                            nodes.len() - 1
                        })
                    }
                    _ => TRUE,
                };
                match key {
                    Some(key) => {
                        _ = node.maps.entry(keyword).or_default().insert(key.clone(), child)
                    }
                    None => node.lists.entry(keyword).or_default().push(child),
                }
            }
            nodes[id] = node;
        }
        let graph = Graph { nodes, root: if *root == Value::Bool(false) { FALSE } else { 2 } };
        graph.check_patterns()?;
        Ok(graph)
    }

    /// Returns the subschema `id`, and every subschema that it applies to the same value, such as
    /// through `allOf` or `anyOf`. Those under `not` are left out.
    pub(super) fn applied(&self, id: NodeId) -> impl Iterator<Item = &Node> {
        self.applied_by(&self.nodes[id])
    }

    /// As `applied`, for a node instead of its id.
    pub(super) fn applied_by<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = &'a Node> {
        let mut pending = Vec::new();
        std::iter::successors(Some(node), move |node| {
            pending.extend(node.in_place().filter(|id| !node.list("not").contains(id)));
            pending.pop().map(|id| &self.nodes[id])
        })
    }

    fn check_patterns(&self) -> Result<(), Error> {
        let mut patterns = BTreeSet::new();
        for node in &self.nodes {
            patterns.extend(node.constraints.get("pattern").and_then(Value::as_str));
            patterns.extend(node.map("patternProperties").keys().map(String::as_str));
        }
        if patterns.len() > PATTERNS_MAX {
            return Err(Error::TooLarge(format!(
                "the schema has more than {PATTERNS_MAX} patterns"
            )));
        }
        Ok(())
    }

    /// The length of the longest chain of subschemas that apply to the same value, each reached
    /// from the previous one by `$ref`, `allOf` or the like. Fails if validating a value would
    /// recurse without end, too deeply, or too often.
    pub(super) fn longest_chain(&self) -> Result<usize, Error> {
        let mut known = vec![None; self.nodes.len()];
        (0..self.nodes.len())
            .try_fold(1, |longest, id| Ok(self.measure_chains(id, 1, &mut known)?.0.max(longest)))
    }

    /// Subtracts from `budget` the most work that the validator could need to explain why `value`
    /// is invalid. That is a step for each subschema that applies, and a copy of the value for each
    /// branch of `anyOf` and `oneOf`. Returns `None` if the budget runs out.
    pub(super) fn charge_error_report(
        &self,
        id: NodeId,
        value: &Value,
        budget: &mut usize,
    ) -> Option<()> {
        *budget = budget.checked_sub(1)?;
        let node = &self.nodes[id];
        for _ in node.list("anyOf").iter().chain(node.list("oneOf")) {
            charge_copy(value, budget)?;
        }
        node.in_place().try_for_each(|child| self.charge_error_report(child, value, budget))?;
        let mut charge = |part, listed: Option<&NodeId>, keywords: [&str; 3]| {
            let general = keywords.into_iter().flat_map(|keyword| node.list(keyword));
            let mut all = general.chain(listed).chain(node.map("patternProperties").values());
            *budget = budget.checked_sub(1)?;
            all.try_for_each(|&child| self.charge_error_report(child, part, budget))
        };
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            let listed = node.list("prefixItems").get(index);
            charge(item, listed, ["items", "contains", "unevaluatedItems"])?;
        }
        for (key, member) in value.as_object().into_iter().flatten() {
            let keywords = ["additionalProperties", "unevaluatedProperties", "propertyNames"];
            charge(member, node.map("properties").get(key), keywords)?;
        }
        Some(())
    }

    /// Returns the length of the longest chain from `id`, and the number of subschemas on all its
    /// chains. `level` is the position of `id` in the chain so far, and `known` caches the results.
    fn measure_chains(
        &self,
        id: NodeId,
        level: usize,
        known: &mut [Option<(usize, usize)>],
    ) -> Result<(usize, usize), Error> {
        let (mut length, mut count) = known[id].unwrap_or((1, 1));
        if known[id].is_none() && level <= SUBSCHEMA_CHAIN_MAX {
            for child in self.nodes[id].in_place() {
                let inner = self.measure_chains(child, level + 1, known)?;
                (length, count) = (length.max(inner.0 + 1), count + inner.1);
            }
        }
        if level + length > SUBSCHEMA_CHAIN_MAX + 1 {
            return Err(Error::Invalid(format!(
                "$ref, allOf, anyOf and oneOf form a cycle, or a chain of more than \
                 {SUBSCHEMA_CHAIN_MAX}; a schema can refer to itself only for a property or an item"
            )));
        }
        if count > SUBSCHEMAS_PER_VALUE_MAX {
            return Err(Error::Invalid(format!(
                "more than {SUBSCHEMAS_PER_VALUE_MAX} subschemas apply to one value"
            )));
        }
        known[id] = Some((length, count));
        Ok((length, count))
    }
}

fn shape_of_time(format: &str) -> Option<Shape> {
    match format {
        "date" => Some(Shape::Date),
        "date-time" => Some(Shape::Timestamp(6)),
        // JSON Schema's `time` has an offset, which `Shape::Time` cannot hold.
        "time" => Some(Shape::String),
        _ => None,
    }
}

/// Subtracts the cost of copying `value` from `budget`. Returns `None` if the budget runs out.
fn charge_copy(value: &Value, budget: &mut usize) -> Option<()> {
    *budget = budget.checked_sub(1 + value.as_str().map_or(0, |text| text.len() / 64))?;
    value.as_array().into_iter().flatten().try_for_each(|item| charge_copy(item, budget))?;
    value.as_object().into_iter().flatten().try_for_each(|(key, member)| {
        *budget = budget.checked_sub(key.len() / 64)?;
        charge_copy(member, budget)
    })
}

fn constraints(schema: &Value) -> Map<String, Value> {
    let constraint_of = |keyword: &str| Some((keyword.to_owned(), schema.get(keyword)?.clone()));
    let mut constraints: Map<_, _> = CONSTRAINTS.into_iter().filter_map(constraint_of).collect();
    for (exclusive, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        // In draft 4, the exclusive keyword is a boolean beside the bound. It is converted to the
        // later form, in which it holds the bound itself.
        if let Some(flag) = constraints.get(exclusive).and_then(Value::as_bool) {
            constraints.remove(exclusive);
            let moved = flag.then(|| constraints.remove(bound)).flatten();
            constraints.extend(moved.map(|value| (exclusive.to_owned(), value)));
        }
    }
    if schema.get("contains").is_some() {
        constraints.entry("minContains").or_insert(1.into());
    }
    if let Some(all) = schema.get("dependencies").and_then(Value::as_object) {
        let lists = all.iter().filter(|(_, names)| names.is_array());
        let lists = lists.map(|(key, names)| (key.clone(), names.clone())).collect();
        constraints.entry("dependentRequired").or_insert(Value::Object(lists));
    }
    constraints
}

/// Each direct subschema, with its keyword and key.
fn subschemas(schema: &Value) -> Vec<(&'static str, Option<&String>, &Value)> {
    let mut all = Vec::new();
    let tuple = schema.get("items").is_some_and(Value::is_array);
    for keyword in SAME_VALUE_KEYWORDS.into_iter().chain(NESTED_VALUE_KEYWORDS) {
        let Some(value) = schema.get(keyword) else { continue };
        let keyword = match keyword {
            "items" if tuple => "prefixItems",
            "additionalItems" if tuple => "items",
            other => other,
        };
        let listed = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        all.extend(listed.iter().map(|child| (keyword, None, child)));
    }
    for keyword in ["properties", "patternProperties", "dependentSchemas", "dependencies"] {
        let members = schema.get(keyword).and_then(Value::as_object).into_iter().flatten();
        let keyword = if keyword == "dependencies" { "dependentSchemas" } else { keyword };
        let schemas = members.filter(|(_, child)| !child.is_array());
        all.extend(schemas.map(|(key, child)| (keyword, Some(key), child)));
    }
    all
}
