//! Checks whether one JSON Schema, the *reader*, accepts all values that another, the *writer*,
//! does.
//!
//! The check compares keywords by rule, and is no proof: `format`, `propertyNames`, `if`
//! and the subschema of `contains` are not compared. A schema is a conjunction of parts, and
//! each part of the reader must follow from one part of the writer.
//!
//! A `Graph` holds the subschemas (nodes) of one schema. `TRUE` and `FALSE` are the ids of the
//! subschemas that accept every value and no value. The `Comparison` collects messages, and bounds
//! the work: its `spend` returns false once the budget is used up.

mod keywords;

use super::graph::{FALSE, Graph, Node, NodeId, TRUE};
use crate::compatibility::{Comparison, Policy};
use crate::error::quoted;
use keywords::Types;
use regex_lite::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Whether the schemas are compatible. The reasons go to `comparison`.
pub(super) fn can_read(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
    comparison: &mut Comparison,
) -> bool {
    let mut rules = Rules::new(reader, writer, policy, comparison);
    rules.accepts(reader.root, writer.root, Types::ALL)
}

/// A restriction that a subschema makes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The subschema's keywords other than `allOf`, `anyOf` and `oneOf`.
    Keywords(NodeId),
    /// The subschema's `anyOf` or `oneOf`.
    Choice(NodeId, &'static str),
}

/// The state of one check of a reader against a writer.
struct Rules<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    comparison: &'a mut Comparison,
    /// The results so far. A comparison that is in progress counts as compatible, which ends
    /// recursion.
    results: BTreeMap<(Part, NodeId, Types), bool>,
    /// The compiled keys of `patternProperties`, with `None` for one that does not compile.
    patterns: BTreeMap<&'a str, Option<Regex>>,
}

/// The parts of a subschema, including those of the subschemas in its `allOf`.
fn parts(graph: &Graph, id: NodeId, comparison: &mut Comparison) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut pending = vec![id];
    while let Some(id) = pending.pop().filter(|_| comparison.spend(1)) {
        let node = &graph.nodes[id];
        parts.extend((id == FALSE || node.has_own_keywords()).then_some(Part::Keywords(id)));
        let choices =
            ["anyOf", "oneOf"].into_iter().filter(|keyword| !node.list(keyword).is_empty());
        parts.extend(choices.map(|keyword| Part::Choice(id, keyword)));
        pending.extend(node.list("allOf").iter().rev());
    }
    parts
}

/// The keywords that govern properties which a schema does not list.
const UNLISTED_PROPERTY_KEYWORDS: [&str; 2] = ["additionalProperties", "unevaluatedProperties"];

/// The subschema for a property or item that `node` does not list. `keywords` is a pair such as
/// `additionalProperties` and `unevaluatedProperties`. The second applies only if the first is
/// absent, and if no other subschema of the same value may evaluate the property or item.
/// `evaluates` tests that for one subschema.
fn fallback_subschema(
    graph: &Graph,
    node: &Node,
    keywords: [&str; 2],
    comparison: &mut Comparison,
    evaluates: impl Fn(&Node) -> bool,
) -> NodeId {
    let ([], &[unevaluated]) = (node.list(keywords[0]), node.list(keywords[1])) else {
        return node.single(keywords[0]);
    };
    let is_evaluated = graph.applied_by(node).skip(1).any(|other| {
        !comparison.spend(1)
            || evaluates(other)
            || keywords.iter().any(|keyword| !other.list(keyword).is_empty())
    });
    if is_evaluated { TRUE } else { unevaluated }
}

/// The strings in a JSON array, such as that of `required`.
fn strings_in(list: Option<&Value>) -> BTreeSet<&str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

impl<'a> Rules<'a> {
    fn new(
        reader: &'a Graph,
        writer: &'a Graph,
        policy: Policy,
        comparison: &'a mut Comparison,
    ) -> Self {
        let results = BTreeMap::new();
        let patterns = BTreeMap::new();
        Rules { reader, writer, policy, comparison, results, patterns }
    }

    /// Whether `reader` accepts the values of `writer` that have one of `types`.
    fn accepts(&mut self, reader: NodeId, writer: NodeId, types: Types) -> bool {
        let mut compatible = true;
        for part in parts(self.reader, reader, self.comparison) {
            compatible &= self.implies_cached(part, writer, types);
        }
        compatible
    }

    /// As `accepts` for all types, with `name` added to the path in messages.
    fn accepts_at(&mut self, name: &str, reader: NodeId, writer: NodeId) -> bool {
        self.comparison.enter(name);
        let result = self.accepts(reader, writer, Types::ALL);
        self.comparison.leave();
        result
    }

    /// Runs `check`, and keeps none of its messages.
    fn without_messages(&mut self, check: impl FnOnce(&mut Self) -> bool) -> bool {
        let mark = self.comparison.mark();
        let result = check(self);
        self.comparison.discard_messages_since(mark);
        result
    }

    /// As `implies`, but caches the result and bounds the recursion.
    fn implies_cached(&mut self, part: Part, writer: NodeId, types: Types) -> bool {
        if let Some(&result) = self.results.get(&(part, writer, types)) {
            return result;
        }
        if !self.comparison.descend() {
            return false;
        }
        self.results.insert((part, writer, types), true);
        let mark = self.comparison.mark();
        let result = self.implies(part, writer, types);
        if result {
            self.comparison.discard_messages_since(mark);
        }
        self.results.insert((part, writer, types), result);
        self.comparison.ascend();
        result
    }

    /// Whether every value of `writer` that has one of `types` satisfies this part of the reader.
    fn implies(&mut self, part: Part, writer: NodeId, mut types: Types) -> bool {
        let mut keyword_parts = Vec::new();
        let mut choices = Vec::new();
        for written in parts(self.writer, writer, self.comparison) {
            match written {
                Part::Keywords(FALSE) => return true,
                Part::Keywords(id) => {
                    types = types.and(Types::of(&self.writer.nodes[id], self.comparison));
                    keyword_parts.push(id);
                }
                Part::Choice(id, keyword) => {
                    choices.push((keyword, self.writer.nodes[id].list(keyword)))
                }
            }
        }
        if types.is_empty() {
            return true;
        }
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let overlapping =
            |(keyword, branches): &(&str, &[NodeId])| *keyword == "anyOf" && branches.len() > 1;
        if matches!(part, Part::Choice(_, "oneOf"))
            && !choices.is_empty()
            && choices.iter().all(overlapping)
        {
            return self.comparison.record_incompatible(format_args!(
                "{reader_name} has oneOf where {writer_name} has anyOf"
            ));
        }
        for (_, branches) in &choices {
            if branches.iter().all(|&branch| self.implies_cached(part, branch, types)) {
                return true;
            }
        }
        // If the writer consists only of `anyOf` or `oneOf`, its branches have already recorded why
        // they fail, so the messages of the check below are discarded.
        let explained = keyword_parts.is_empty() && !choices.is_empty();
        let mark = self.comparison.mark();
        let result = match part {
            Part::Keywords(FALSE) => self.comparison.record_incompatible(format_args!(
                "{reader_name} allows no value here, but {writer_name} does"
            )),
            Part::Keywords(id) if keyword_parts.is_empty() => self.keywords_accept(id, TRUE, types),
            Part::Keywords(id) => {
                keyword_parts.iter().any(|&written| self.keywords_accept(id, written, types))
            }
            Part::Choice(id, keyword) => self.choice_accepts(id, keyword, writer, types),
        };
        if explained {
            self.comparison.discard_messages_since(mark);
        }
        result
    }

    /// Whether the reader's `anyOf` or `oneOf` has a branch that accepts the writer's values, or
    /// such a branch for each of `types`.
    fn choice_accepts(&mut self, id: NodeId, keyword: &str, writer: NodeId, types: Types) -> bool {
        let branches = self.reader.nodes[id].list(keyword);
        let mut any = |types| {
            branches
                .iter()
                .any(|&branch| self.without_messages(|rules| rules.accepts(branch, writer, types)))
        };
        if any(types) || types.each().all(&mut any) {
            return true;
        }
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        self.comparison.record_incompatible(format_args!(
            "no branch of {keyword} in {reader_name} accepts every {types} that {writer_name} allows"
        ))
    }

    /// Whether the keywords of `reader`, without `allOf`, `anyOf` and `oneOf`, accept the values of
    /// `types` that those of `writer` allow.
    fn keywords_accept(&mut self, reader: NodeId, writer: NodeId, types: Types) -> bool {
        let reader = &self.reader.nodes[reader];
        let writer = &self.writer.nodes[writer];
        let mut compatible = keywords::compare(reader, writer, types, self.comparison);
        if types.has(Types::ARRAY) {
            compatible &= self.accepts_items(reader, writer);
        }
        if types.has(Types::OBJECT) {
            compatible &= self.accepts_properties(reader, writer)
                & self.accepts_required(reader, writer)
                & self.accepts_dependencies(reader, writer);
        }
        compatible & self.accepts_negation(reader, writer)
    }

    /// Compares `not`. The reader may exclude only what the writer excludes, so the roles swap.
    fn accepts_negation(&mut self, reader: &Node, writer: &Node) -> bool {
        let &[excluded] = reader.list("not") else { return true };
        let written = writer.list("not").first().copied().unwrap_or(FALSE);
        let mark = self.comparison.mark();
        let mut swapped = Rules::new(self.writer, self.reader, self.policy, self.comparison);
        let result = swapped.accepts(written, excluded, Types::ALL);
        self.comparison.discard_messages_since(mark);
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        result
            || self.comparison.record_incompatible(format_args!(
                "\"not\" excludes more in {reader_name} than in {writer_name}"
            ))
    }

    fn accepts_items(&mut self, reader: &Node, writer: &Node) -> bool {
        let mut rest = |graph, node| {
            fallback_subschema(
                graph,
                node,
                ["items", "unevaluatedItems"],
                self.comparison,
                |other| {
                    ["prefixItems", "contains"]
                        .iter()
                        .any(|keyword| !other.list(keyword).is_empty())
                },
            )
        };
        let rests = (rest(self.reader, reader), rest(self.writer, writer));
        let item = |node: &Node, index: usize, rest| {
            node.list("prefixItems").get(index).copied().unwrap_or(rest)
        };
        let listed = reader.list("prefixItems").len().max(writer.list("prefixItems").len());
        (0..=listed).fold(true, |all, index| {
            let name = if index < listed { format!("[{index}]") } else { "[]".to_owned() };
            self.accepts_at(&name, item(reader, index, rests.0), item(writer, index, rests.1)) & all
        })
    }

    /// The subschema for a property that `node` does not list.
    fn unlisted_property_subschema(&mut self, graph: &Graph, node: &'a Node, name: &str) -> NodeId {
        for (pattern, &id) in node.map("patternProperties") {
            self.comparison.spend(1 + pattern.len() * name.len() / 64);
            let regex = self.patterns.entry(pattern).or_insert_with(|| Regex::new(pattern).ok());
            if self.comparison.spend(0) && regex.as_ref().is_some_and(|regex| regex.is_match(name))
            {
                return id;
            }
        }
        fallback_subschema(graph, node, UNLISTED_PROPERTY_KEYWORDS, self.comparison, |other| {
            other.map("properties").contains_key(name) || !other.map("patternProperties").is_empty()
        })
    }

    fn accepts_properties(&mut self, reader: &'a Node, writer: &'a Node) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let reader_entries = reader.map("properties");
        let written = writer.map("properties");
        if !self.comparison.spend(reader_entries.len() + written.len()) {
            return false;
        }
        let mut compatible = true;
        for (name, &property) in reader_entries {
            let before = written
                .get(name)
                .copied()
                .unwrap_or_else(|| self.unlisted_property_subschema(self.writer, writer, name));
            if written.contains_key(name) || !parts(self.writer, before, self.comparison).is_empty()
            {
                compatible &= self.accepts_at(name, property, before);
            } else if self.policy == Policy::Strict
                && !self.without_messages(|rules| rules.accepts(property, TRUE, Types::ALL))
            {
                compatible = self.comparison.record_incompatible(format_args!(
                    "{reader_name} restricts the property {}, but {writer_name} is open and allows any value \
                     there; close objects with \"additionalProperties\": false, or set \
                     compatibilityPolicy to LENIENT",
                    quoted(name)
                ));
            }
        }
        for (name, &property) in
            written.iter().filter(|(name, _)| !reader_entries.contains_key(*name))
        {
            compatible &= match self.unlisted_property_subschema(self.reader, reader, name) {
                FALSE if property != FALSE => self.comparison.record_incompatible(format_args!(
                    "{reader_name} is closed and lacks the property {}, which {writer_name} allows",
                    quoted(name)
                )),
                other => self.accepts_at(name, other, property),
            };
        }
        let reader_entries = reader.map("patternProperties");
        let written = writer.map("patternProperties");
        let mut rest = |graph, node| {
            fallback_subschema(graph, node, UNLISTED_PROPERTY_KEYWORDS, self.comparison, |_| false)
        };
        let rest = (rest(self.reader, reader), rest(self.writer, writer));
        for pattern in reader_entries
            .keys()
            .chain(written.keys().filter(|key| !reader_entries.contains_key(*key)))
        {
            let pair = (
                reader_entries.get(pattern).unwrap_or(&rest.0),
                written.get(pattern).unwrap_or(&rest.1),
            );
            compatible &= self.accepts_at(&format!("/{pattern}/"), *pair.0, *pair.1);
        }
        compatible & self.accepts_at("additionalProperties", rest.0, rest.1)
    }

    /// Whether each property that the reader requires is required by the writer too, or has a
    /// default.
    fn accepts_required(&mut self, reader: &Node, writer: &Node) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let reader_entries = strings_in(reader.constraints.get("required"));
        let written = strings_in(writer.constraints.get("required"));
        let mut compatible = self.comparison.spend(reader_entries.len() + written.len());
        for name in reader_entries.difference(&written) {
            let property = reader.map("properties").get(*name).map(|&id| &self.reader.nodes[id]);
            let inherits = |node: &Node| {
                node.list("allOf").iter().any(|&id| self.reader.nodes[id].has_default)
            };
            if !property.is_some_and(|node| node.has_default || inherits(node)) {
                compatible = self.comparison.record_incompatible(format_args!(
                    "{reader_name} requires the property {} without a default, but {writer_name} does not",
                    quoted(name)
                ));
            }
        }
        compatible
    }

    fn accepts_dependencies(&mut self, reader: &Node, writer: &Node) -> bool {
        let reader_name = self.comparison.reader;
        let writer_name = self.comparison.writer;
        let mut compatible = true;
        let lists = reader.constraints.get("dependentRequired").and_then(Value::as_object);
        for (key, list) in lists.into_iter().flatten() {
            let reader_entries = strings_in(Some(list));
            let written = strings_in(
                writer.constraints.get("dependentRequired").and_then(|all| all.get(key)),
            );
            self.comparison.spend(1 + reader_entries.len() + written.len());
            if let Some(name) = reader_entries.difference(&written).next() {
                let key = quoted(key);
                let name = quoted(name);
                compatible = self.comparison.record_incompatible(format_args!(
                    "the property {key} requires {name} in {reader_name}, but not in {writer_name}"
                ));
            }
        }
        for (key, &schema) in reader.map("dependentSchemas") {
            let written = writer.map("dependentSchemas").get(key).copied().unwrap_or(TRUE);
            self.comparison.enter(&format!("(if {key} is present)"));
            compatible &= self.accepts(schema, written, Types::OBJECT);
            self.comparison.leave();
        }
        compatible
    }
}
