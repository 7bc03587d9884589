//! JSON Schema. `jsonschema` checks schemas and validates payloads.

pub(crate) mod graph;
mod lenient;
mod metered;
mod pattern;
mod rules;
mod shape;
mod walk;

use super::WorkBudget;
use super::cells::{Column, EmptyCell, Fields, Kind};
use super::compatibility::{Comparison, Policy};
use super::document::{self, Node};
use super::error::{Error, Mismatch, cause, quoted};
use super::source::{Dependency, StoredTexts};
use super::text::position;
use crate::limits::DEPTH_MAX;
use graph::Graph;
use jsonschema::{Draft, PatternOptions, Registry, Retrieve, Uri, Validator};
use metered::{Metered, MeteredJson};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most subschemas that the validator's stack may hold. Each level of the payload can add a
/// chain of subschemas that apply to one value, as through `$ref` or `allOf`. So if a schema's
/// longest chain has 10, its payloads may be nested at most 500 / 10 = 50 deep.
const SUBSCHEMA_STACK_MAX: usize = 500;
/// The most steps spent on explaining why a payload is invalid. Beyond that, the payload is refused
/// without a cause.
const EXPLAIN_STEPS_MAX: usize = 200_000;
/// The most bytes of one compiled pattern.
const PATTERN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The most backtracking steps of a pattern with look-around or back references. Other patterns
/// take linear time.
const PATTERN_BACKTRACKS_MAX: usize = 10_000;

/// The address of a schema without `$id`. Nothing is ever fetched from it.
const BASE_URI: &str = "registry:///";

/// A JSON Schema with its references resolved.
pub(super) struct JsonSchema {
    validator: Validator<MeteredJson>,
    /// The subschemas with their references resolved, for compatibility checks and cost estimates.
    graph: Graph,
    title: Option<String>,
    /// The deepest payload that the validator has enough stack for.
    depth_max: usize,
}

/// The documents in which [malformed keywords without an effect](lenient) are tolerated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leniency {
    None,
    Dependencies,
    All,
}

/// The schemas that a request declared: the only place where a `$ref` is looked up.
#[derive(Clone)]
struct DeclaredReferences(Arc<Vec<(String, Value)>>);

impl Retrieve for DeclaredReferences {
    fn retrieve(
        &self,
        uri: &Uri<String>,
    ) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        // The longest reference name that the URI ends with is chosen. A reference is named like
        // the `$ref`, but the URI is that `$ref` resolved against a base that is not known here.
        let uri = percent_encoding::percent_decode_str(uri.as_str()).decode_utf8_lossy();
        let fits = |name: &str| {
            let tail = name.trim_end_matches('#').trim_start_matches(['.', '/']);
            uri.strip_suffix(tail).is_some_and(|head| head.is_empty() || head.ends_with('/'))
        };
        let best_match =
            self.0.iter().filter(|(name, _)| fits(name)).max_by_key(|(name, _)| name.len());
        Ok(best_match.ok_or("no reference has this name")?.1.clone())
    }
}

/// Reads a schema, with draft 7 unless it names another.
fn read(text: &str) -> Result<(Node, Value, Draft), Error> {
    let text = document::without_comments(text);
    let root = document::parse(&text).map_err(Error::Invalid)?;
    let mut value: Value = serde_json::from_str(&text)
        .map_err(|error| Error::Invalid(document::malformed(&text, 0, &error)))?;
    let named = root.get("$schema").and_then(Node::as_str).unwrap_or_default();
    let (draft, address) = match named {
        _ if named.contains("draft-04") => {
            (Draft::Draft4, "http://json-schema.org/draft-04/schema#")
        }
        _ if named.contains("draft-06") => {
            (Draft::Draft6, "http://json-schema.org/draft-06/schema#")
        }
        _ if named.contains("2019-09") => {
            (Draft::Draft201909, "https://json-schema.org/draft/2019-09/schema")
        }
        _ if named.contains("2020-12") => {
            (Draft::Draft202012, "https://json-schema.org/draft/2020-12/schema")
        }
        _ => (Draft::Draft7, "http://json-schema.org/draft-07/schema#"),
    };
    if let Some(members) = value.as_object_mut() {
        members.insert("$schema".to_owned(), address.into());
    }
    pattern::translate_all(&mut value);
    Ok((root, value, draft))
}

/// The other documents that a text refers to.
pub(super) fn imports(text: &str) -> Vec<String> {
    let Ok((_, root, draft)) = read(text) else { return Vec::new() };
    let mut names = BTreeSet::new();
    let mut defined_ids = BTreeSet::from([""]);
    let mut pending = vec![&root];
    while let Some(schema) = pending.pop() {
        let address = |key| schema.get(key)?.as_str()?.split('#').next();
        names.extend(address("$ref").filter(|name| !name.contains("//json-schema.org/")));
        defined_ids.extend(address("$id"));
        pending.extend(draft.subresources_of(schema));
    }
    names.difference(&defined_ids).map(|name| (*name).to_owned()).collect()
}

/// The error for a `$ref` that cannot be resolved.
fn unresolved_ref_error(error: &jsonschema::ReferencingError) -> Error {
    Error::Invalid(match error {
        jsonschema::ReferencingError::Unretrievable { uri, .. } => format!(
            "the $ref {} is not declared; add a reference with this name",
            quoted(uri.trim_start_matches(BASE_URI))
        ),
        other => format!("invalid $ref: {}", cause(other)),
    })
}

impl JsonSchema {
    /// Parses a schema, and checks it against its draft. Mistakes without an effect are tolerated
    /// in the dependencies (the schemas that it refers to), because those are already stored. They
    /// are tolerated in the schema itself unless `strict` is set.
    pub(super) fn parse(
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<(JsonSchema, StoredTexts), Error> {
        Self::build(text, dependencies, Leniency::None).or_else(|error| {
            let leniency = match (strict, dependencies) {
                (false, _) => Leniency::All,
                (true, []) => return Err(error),
                (true, _) => Leniency::Dependencies,
            };
            Self::build(text, dependencies, leniency).or(Err(error))
        })
    }

    fn build(
        text: &str,
        dependencies: &[Dependency],
        leniency: Leniency,
    ) -> Result<(JsonSchema, StoredTexts), Error> {
        let (mut root, mut value, draft) = read(text)?;
        if leniency == Leniency::All {
            lenient::remove_ineffective(&mut value, draft);
        }
        let mut declared = Vec::new();
        for Dependency { name, text } in dependencies {
            let (_, mut value, draft) = read(text).map_err(|error| error.in_reference(name))?;
            if leniency != Leniency::None {
                lenient::remove_ineffective(&mut value, draft);
            }
            declared.push((name.clone(), value));
        }
        let declared = DeclaredReferences(Arc::new(declared));
        let registry = Registry::new()
            .retriever(declared.clone())
            .draft(draft)
            .add(BASE_URI, &value)
            .and_then(|builder| builder.prepare())
            .map_err(|error| unresolved_ref_error(&error))?;
        let graph = Graph::build(&registry)?;
        let depth_max = DEPTH_MAX.min(SUBSCHEMA_STACK_MAX / graph.longest_chain()?);
        let patterns = PatternOptions::fancy_regex()
            .backtrack_limit(PATTERN_BACKTRACKS_MAX)
            .size_limit(PATTERN_BYTES_MAX);
        let validator = jsonschema::options_for()
            .with_draft(draft)
            .with_base_uri(BASE_URI)
            .with_retriever(declared)
            .with_pattern_options(patterns)
            .build(&value)
            .map_err(|error| {
                let node = follow_pointer(&root, error.instance_path().as_str());
                Error::Invalid(format!("{}: {}", position(text, node.at), cause(&error)))
            })?;
        let title = root.get("title").and_then(Node::as_str).map(str::to_owned);
        let plain = root.compact();
        root.sort_keys();
        let printed = StoredTexts::new(&plain, &root.compact())?;
        Ok((JsonSchema { validator, graph, title, depth_max }, printed))
    }

    /// The schema's `title`.
    pub(super) fn title(&self) -> Option<String> {
        self.title.clone()
    }

    /// Checks that `payload` is JSON that this schema accepts.
    pub(super) fn validate(
        &self,
        payload: &[u8],
        work_budget: &WorkBudget<'_>,
    ) -> Result<(), Error> {
        reserve_tree(payload, work_budget)?;
        work_budget.spend(payload.len());
        let text = document::payload_text(payload)?;
        let value: Value = serde_json::from_str(text)
            .map_err(|error| Error::Payload(document::malformed(text, 0, &error)))?;
        if depth(&value) > self.depth_max {
            let limit = self.depth_max;
            return Err(Error::Payload(format!("the JSON is nested more than {limit} deep")));
        }
        if self.validator.is_valid(Metered(&value, work_budget)) {
            return Ok(());
        }
        work_budget.check()?;
        // The cost of explaining the failure is estimated first. `is_valid` memoises its results,
        // but collecting errors multiplies the work for nested `anyOf` and `oneOf`.
        let mut budget = EXPLAIN_STEPS_MAX;
        if self.graph.charge_error_report(self.graph.root, &value, &mut budget).is_none() {
            let cause = "the JSON does not match the schema, and is too complex to say where";
            return Err(Error::Payload(cause.to_owned()));
        }
        let Err((mismatch, path)) =
            self.validator.validate(Metered(&value, work_budget)).map_err(|error| {
                // An object or array is called "the value", because quoting it would push the cause
                // out of the shortened message.
                let large = error.instance().is_object() || error.instance().is_array();
                let cause =
                    if large { cause(&error.masked_with("the value")) } else { cause(&error) };
                (Mismatch::new(cause), error.instance_path().clone())
            })
        else {
            return Ok(());
        };
        // The parsed value is dropped before the text is parsed again below, because `reserve_tree`
        // has reserved memory for only one parsed tree.
        drop(value);
        Err(match document::parse(text) {
            Ok(root) => root.locate(follow_pointer(&root, path.as_str()).at, mismatch),
            Err(_) => mismatch,
        }
        .into())
    }

    /// Whether this schema accepts all that `writer` does, as far as the rules can tell.
    pub(super) fn can_read(
        &self,
        writer: &JsonSchema,
        policy: Policy,
        comparison: &mut Comparison,
    ) -> bool {
        rules::can_read(&self.graph, &writer.graph, policy, comparison)
    }
}

impl Fields for JsonSchema {
    fn column(&self, name: Option<&str>) -> Option<Column> {
        let graph = &self.graph;
        let mut subschemas: Vec<_> = graph.applied(graph.root).collect();
        let is_required =
            subschemas.iter().any(|node| name.is_some_and(|name| node.lists("required", name)));
        let mut is_named = true;
        if let Some(name) = name {
            let mut ids: Vec<_> = subschemas
                .iter()
                .filter_map(|node| node.map("properties").get(name).copied())
                .collect();
            is_named = !ids.is_empty();
            if !is_named {
                ids.extend(subschemas.iter().map(|node| node.single("additionalProperties")));
            }
            if ids.contains(&graph::FALSE) {
                return None;
            }
            subschemas = ids.into_iter().flat_map(|id| graph.applied(id)).collect();
        }
        let has = |kind| subschemas.iter().any(|node| node.lists("type", kind));
        let listed = || {
            subschemas
                .iter()
                .flat_map(|node| node.values("enum").iter().chain(node.values("const")))
        };
        let kind = match () {
            () if has("string") && subschemas.iter().any(|node| node.time.is_some()) => {
                Kind::TimeText
            }
            () if has("string") || listed().any(Value::is_string) => Kind::Text,
            () if has("array") || listed().next().is_some() => Kind::Json,
            () if has("number") => Kind::Float,
            () if has("boolean") && (has("object") || has("integer")) => Kind::Json,
            () if has("boolean") => Kind::Boolean,
            () if has("object")
                || subschemas.iter().any(|node| !node.map("properties").is_empty()) =>
            {
                Kind::Record
            }
            () if has("integer") => Kind::Integer,
            () => Kind::Text,
        };
        let empty = if has("null") {
            EmptyCell::Null
        } else if is_required {
            EmptyCell::Text
        } else {
            EmptyCell::Absent
        };
        Some(Column { kind, empty, is_named })
    }

    fn names(&self) -> Vec<String> {
        let subschemas = self.graph.applied(self.graph.root);
        let names: BTreeSet<_> =
            subschemas.flat_map(|node| node.map("properties").keys()).collect();
        names.into_iter().cloned().collect()
    }
}

/// Fails if the parsed payload would exceed the memory budget. The size of the parsed tree is
/// estimated from the payload's punctuation.
pub(super) fn reserve_tree(payload: &[u8], work_budget: &WorkBudget<'_>) -> Result<(), Error> {
    // The memory of a map's first node, which every object is charged.
    const OBJECT_BYTES: usize = 640;
    if work_budget.covers(payload.len() * OBJECT_BYTES) {
        return Ok(());
    }
    let mut bytes = payload.len();
    let mut in_string = false;
    let mut rest = payload.iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = rest.next(),
            _ if in_string => {}
            b'{' => bytes += OBJECT_BYTES,
            b'[' => bytes += 160,
            b',' | b':' => bytes += 80,
            _ => {}
        }
    }
    work_budget.reserve(bytes)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// The value at a JSON pointer, or the last one on the way there.
fn follow_pointer<'a>(root: &'a Node, pointer: &str) -> &'a Node {
    let mut node = root;
    for segment in pointer.split('/').skip(1) {
        let item = || node.as_array()?.get(segment.parse::<usize>().ok()?);
        match node.get(&segment.replace("~1", "/").replace("~0", "~")).or_else(item) {
            Some(inner) => node = inner,
            None => break,
        }
    }
    node
}
