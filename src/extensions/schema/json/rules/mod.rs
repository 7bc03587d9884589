//! Whether one JSON Schema accepts all that another does.
//!
//! The check compares keywords by rule, and is no proof: `format`, `propertyNames`, `if`
//! and the subschema of `contains` are not compared. A schema is a conjunction of parts, and
//! each part of the reader must follow from one part of the writer.

mod keywords;

use super::graph::{FALSE, Graph, Node, NodeId, TRUE};
use crate::compatibility::{Findings, Policy};
use crate::error::quoted;
use keywords::Types;
use regex_lite::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Whether the schemas are compatible. The reasons go to `findings`.
pub(super) fn reads(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
    findings: &mut Findings,
) -> bool {
    let mut rules = Rules::new(reader, writer, policy, findings);
    rules.accepts(reader.root, writer.root, Types::ALL)
}

/// A restriction that a subschema makes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// Its own keywords.
    Own(NodeId),
    /// Its `anyOf` or `oneOf`.
    Choice(NodeId, &'static str),
}

struct Rules<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    findings: &'a mut Findings,
    /// The results so far. A comparison that is in progress counts as compatible, which ends
    /// recursion.
    results: BTreeMap<(Part, NodeId, Types), bool>,
    patterns: BTreeMap<&'a str, Option<Regex>>,
}

/// The parts of a subschema and of all in its `allOf`.
fn parts(graph: &Graph, id: NodeId, findings: &mut Findings) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut pending = vec![id];
    while let Some(id) = pending.pop().filter(|_| findings.spend(1)) {
        let node = &graph.nodes[id];
        parts.extend((id == FALSE || node.has_own_keywords()).then_some(Part::Own(id)));
        let choices =
            ["anyOf", "oneOf"].into_iter().filter(|keyword| !node.list(keyword).is_empty());
        parts.extend(choices.map(|keyword| Part::Choice(id, keyword)));
        pending.extend(node.list("allOf").iter().rev());
    }
    parts
}

const OTHER_PROPERTIES: [&str; 2] = ["additionalProperties", "unevaluatedProperties"];

/// The subschema for a property or item that `node` does not list. The second keyword, which is an
/// `unevaluated` one, applies unless another subschema of the same value may evaluate it.
fn remainder(
    graph: &Graph,
    node: &Node,
    keywords: [&str; 2],
    findings: &mut Findings,
    evaluates: impl Fn(&Node) -> bool,
) -> NodeId {
    let ([], &[unevaluated]) = (node.list(keywords[0]), node.list(keywords[1])) else {
        return node.single(keywords[0]);
    };
    let is_evaluated = graph.applied_by(node).skip(1).any(|other| {
        !findings.spend(1)
            || evaluates(other)
            || keywords.iter().any(|keyword| !other.list(keyword).is_empty())
    });
    if is_evaluated { TRUE } else { unevaluated }
}

fn names(list: Option<&Value>) -> BTreeSet<&str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

impl<'a> Rules<'a> {
    fn new(
        reader: &'a Graph,
        writer: &'a Graph,
        policy: Policy,
        findings: &'a mut Findings,
    ) -> Self {
        let results = BTreeMap::new();
        let patterns = BTreeMap::new();
        Rules { reader, writer, policy, findings, results, patterns }
    }

    /// Whether `reader` accepts the values of `writer` that have one of `types`.
    fn accepts(&mut self, reader: NodeId, writer: NodeId, types: Types) -> bool {
        let mut compatible = true;
        for part in parts(self.reader, reader, self.findings) {
            compatible &= self.covers(part, writer, types);
        }
        compatible
    }

    fn within(&mut self, name: &str, reader: NodeId, writer: NodeId) -> bool {
        self.findings.enter(name);
        let result = self.accepts(reader, writer, Types::ALL);
        self.findings.leave();
        result
    }

    /// Runs `check`, and keeps none of its messages.
    fn quietly(&mut self, check: impl FnOnce(&mut Self) -> bool) -> bool {
        let mark = self.findings.mark();
        let result = check(self);
        self.findings.retract(mark);
        result
    }

    /// As `follows`, but caches the result and bounds the recursion.
    fn covers(&mut self, part: Part, writer: NodeId, types: Types) -> bool {
        if let Some(&result) = self.results.get(&(part, writer, types)) {
            return result;
        }
        if !self.findings.descend() {
            return false;
        }
        self.results.insert((part, writer, types), true);
        let mark = self.findings.mark();
        let result = self.follows(part, writer, types);
        if result {
            self.findings.retract(mark);
        }
        self.results.insert((part, writer, types), result);
        self.findings.ascend();
        result
    }

    /// Whether every value of `writer` that has one of `types` satisfies this part of the reader.
    fn follows(&mut self, part: Part, writer: NodeId, mut types: Types) -> bool {
        let mut own = Vec::new();
        let mut choices = Vec::new();
        for written in parts(self.writer, writer, self.findings) {
            match written {
                Part::Own(FALSE) => return true,
                Part::Own(id) => {
                    types = types.and(Types::of(&self.writer.nodes[id], self.findings));
                    own.push(id);
                }
                Part::Choice(id, keyword) => {
                    choices.push((keyword, self.writer.nodes[id].list(keyword)))
                }
            }
        }
        if types.is_empty() {
            return true;
        }
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let overlapping =
            |(keyword, branches): &(&str, &[NodeId])| *keyword == "anyOf" && branches.len() > 1;
        if matches!(part, Part::Choice(_, "oneOf"))
            && !choices.is_empty()
            && choices.iter().all(overlapping)
        {
            return self.findings.refuse(format_args!("{reads} has oneOf where {wrote} has anyOf"));
        }
        for (_, branches) in &choices {
            if branches.iter().all(|&branch| self.covers(part, branch, types)) {
                return true;
            }
        }
        // The branches of the writer have given their reasons, if it has any.
        let explained = own.is_empty() && !choices.is_empty();
        let mark = self.findings.mark();
        let result = match part {
            Part::Own(FALSE) => {
                self.findings.refuse(format_args!("{reads} allows no value here, but {wrote} does"))
            }
            Part::Own(id) if own.is_empty() => self.keywords(id, TRUE, types),
            Part::Own(id) => own.iter().any(|&written| self.keywords(id, written, types)),
            Part::Choice(id, keyword) => self.choice(id, keyword, writer, types),
        };
        if explained {
            self.findings.retract(mark);
        }
        result
    }

    fn choice(&mut self, id: NodeId, keyword: &str, writer: NodeId, types: Types) -> bool {
        let branches = self.reader.nodes[id].list(keyword);
        let mut any = |types| {
            branches
                .iter()
                .any(|&branch| self.quietly(|rules| rules.accepts(branch, writer, types)))
        };
        if any(types) || types.each().all(&mut any) {
            return true;
        }
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        self.findings.refuse(format_args!(
            "no branch of {keyword} in {reads} accepts every {types} that {wrote} allows"
        ))
    }

    fn keywords(&mut self, reader: NodeId, writer: NodeId, types: Types) -> bool {
        let reader = &self.reader.nodes[reader];
        let writer = &self.writer.nodes[writer];
        let mut compatible = keywords::compare(reader, writer, types, self.findings);
        if types.has(Types::ARRAY) {
            compatible &= self.items(reader, writer);
        }
        if types.has(Types::OBJECT) {
            compatible &= self.properties(reader, writer)
                & self.required(reader, writer)
                & self.dependencies(reader, writer);
        }
        compatible & self.negation(reader, writer)
    }

    /// Compares `not`. The reader may exclude only what the writer excludes, so the roles swap.
    fn negation(&mut self, reader: &Node, writer: &Node) -> bool {
        let &[excluded] = reader.list("not") else { return true };
        let written = writer.list("not").first().copied().unwrap_or(FALSE);
        let mark = self.findings.mark();
        let mut swapped = Rules::new(self.writer, self.reader, self.policy, self.findings);
        let result = swapped.accepts(written, excluded, Types::ALL);
        self.findings.retract(mark);
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        result
            || self
                .findings
                .refuse(format_args!("\"not\" excludes more in {reads} than in {wrote}"))
    }

    fn items(&mut self, reader: &Node, writer: &Node) -> bool {
        let mut rest = |graph, node| {
            remainder(graph, node, ["items", "unevaluatedItems"], self.findings, |other| {
                ["prefixItems", "contains"].iter().any(|keyword| !other.list(keyword).is_empty())
            })
        };
        let rests = (rest(self.reader, reader), rest(self.writer, writer));
        let item = |node: &Node, index: usize, rest| {
            node.list("prefixItems").get(index).copied().unwrap_or(rest)
        };
        let listed = reader.list("prefixItems").len().max(writer.list("prefixItems").len());
        (0..=listed).fold(true, |all, index| {
            let name = if index < listed { format!("[{index}]") } else { "[]".to_owned() };
            self.within(&name, item(reader, index, rests.0), item(writer, index, rests.1)) & all
        })
    }

    /// The subschema for a property that `node` does not list.
    fn unlisted(&mut self, graph: &Graph, node: &'a Node, name: &str) -> NodeId {
        for (pattern, &id) in node.map("patternProperties") {
            self.findings.spend(1 + pattern.len() * name.len() / 64);
            let regex = self.patterns.entry(pattern).or_insert_with(|| Regex::new(pattern).ok());
            if self.findings.spend(0) && regex.as_ref().is_some_and(|regex| regex.is_match(name)) {
                return id;
            }
        }
        remainder(graph, node, OTHER_PROPERTIES, self.findings, |other| {
            other.map("properties").contains_key(name) || !other.map("patternProperties").is_empty()
        })
    }

    fn properties(&mut self, reader: &'a Node, writer: &'a Node) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let own = reader.map("properties");
        let written = writer.map("properties");
        if !self.findings.spend(own.len() + written.len()) {
            return false;
        }
        let mut compatible = true;
        for (name, &property) in own {
            let before = written
                .get(name)
                .copied()
                .unwrap_or_else(|| self.unlisted(self.writer, writer, name));
            if written.contains_key(name) || !parts(self.writer, before, self.findings).is_empty() {
                compatible &= self.within(name, property, before);
            } else if self.policy == Policy::Strict
                && !self.quietly(|rules| rules.accepts(property, TRUE, Types::ALL))
            {
                compatible = self.findings.refuse(format_args!(
                    "{reads} restricts the property {}, but {wrote} is open and allows any value \
                     there; close objects with \"additionalProperties\": false, or set \
                     compatibilityPolicy to LENIENT",
                    quoted(name)
                ));
            }
        }
        for (name, &property) in written.iter().filter(|(name, _)| !own.contains_key(*name)) {
            compatible &= match self.unlisted(self.reader, reader, name) {
                FALSE if property != FALSE => self.findings.refuse(format_args!(
                    "{reads} is closed and lacks the property {}, which {wrote} allows",
                    quoted(name)
                )),
                other => self.within(name, other, property),
            };
        }
        let own = reader.map("patternProperties");
        let written = writer.map("patternProperties");
        let mut rest =
            |graph, node| remainder(graph, node, OTHER_PROPERTIES, self.findings, |_| false);
        let rest = (rest(self.reader, reader), rest(self.writer, writer));
        for pattern in own.keys().chain(written.keys().filter(|key| !own.contains_key(*key))) {
            let pair =
                (own.get(pattern).unwrap_or(&rest.0), written.get(pattern).unwrap_or(&rest.1));
            compatible &= self.within(&format!("/{pattern}/"), *pair.0, *pair.1);
        }
        compatible & self.within("additionalProperties", rest.0, rest.1)
    }

    fn required(&mut self, reader: &Node, writer: &Node) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let own = names(reader.constraints.get("required"));
        let written = names(writer.constraints.get("required"));
        let mut compatible = self.findings.spend(own.len() + written.len());
        for name in own.difference(&written) {
            let property = reader.map("properties").get(*name).map(|&id| &self.reader.nodes[id]);
            let inherits = |node: &Node| {
                node.list("allOf").iter().any(|&id| self.reader.nodes[id].has_default)
            };
            if !property.is_some_and(|node| node.has_default || inherits(node)) {
                compatible = self.findings.refuse(format_args!(
                    "{reads} requires the property {} without a default, but {wrote} does not",
                    quoted(name)
                ));
            }
        }
        compatible
    }

    fn dependencies(&mut self, reader: &Node, writer: &Node) -> bool {
        let reads = self.findings.reader;
        let wrote = self.findings.writer;
        let mut compatible = true;
        let lists = reader.constraints.get("dependentRequired").and_then(Value::as_object);
        for (key, list) in lists.into_iter().flatten() {
            let own = names(Some(list));
            let written =
                names(writer.constraints.get("dependentRequired").and_then(|all| all.get(key)));
            self.findings.spend(1 + own.len() + written.len());
            if let Some(name) = own.difference(&written).next() {
                let key = quoted(key);
                let name = quoted(name);
                compatible = self.findings.refuse(format_args!(
                    "the property {key} requires {name} in {reads}, but not in {wrote}"
                ));
            }
        }
        for (key, &schema) in reader.map("dependentSchemas") {
            let written = writer.map("dependentSchemas").get(key).copied().unwrap_or(TRUE);
            self.findings.enter(&format!("(if {key} is present)"));
            compatible &= self.accepts(schema, written, Types::OBJECT);
            self.findings.leave();
        }
        compatible
    }
}
