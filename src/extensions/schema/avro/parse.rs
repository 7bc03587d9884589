//! Reads Avro schemas into a table of types.

use super::encode::{Encoder, Notation};
use super::logical;
use super::model::{
    Avro, Field, Name, PRIMITIVES, Type, TypeId, defined_name, full_name, split_name,
};
use crate::document::{self, Node, Value};
use crate::error::{Error, quoted};
use crate::limits::{MESSAGES_MAX, NAME_BYTES_MAX};
use crate::text::position;
use std::collections::{BTreeMap, BTreeSet};

/// Collects the types of one schema and its references. The referenced schemas are added first, and
/// the schema itself last. A *document* is the JSON text of one of them.
#[derive(Default)]
pub(super) struct Parser {
    avro: Avro,
    /// The named types that are defined so far, by full name.
    names: BTreeMap<String, TypeId>,
    /// The id of the first type of the current document. Lower ids belong to earlier documents.
    first: TypeId,
    /// Whether invalid names and defaults are errors.
    strict: bool,
    warnings: Vec<ErrorAt>,
    /// If this is `Some`, a reference to an undefined type is not an error, and its name is
    /// collected here.
    undefined: Option<BTreeSet<String>>,
}

/// The advice in an error about an invalid name.
const NAME_RULE: &str = "use ASCII letters, digits and _, and do not start with a digit";

/// The byte offset of an error in the schema's text, and its cause.
type ErrorAt = (usize, String);

impl Parser {
    /// Adds the types of one document, which becomes the root. Returns its JSON.
    pub(super) fn add(&mut self, text: &str, strict: bool) -> Result<Node, Error> {
        let root = document::parse(&document::without_comments(text)).map_err(Error::Invalid)?;
        (self.first, self.strict) = (self.avro.types.len(), strict);
        let located = |(at, cause)| Error::Invalid(format!("{}: {cause}", position(text, at)));
        self.avro.root = self.schema(&root, "").map_err(located)?;
        let warnings = self.warnings.drain(..).take(MESSAGES_MAX);
        self.avro.warnings = warnings.map(|warning| located(warning).to_string()).collect();
        if strict {
            self.check_defaults(text.len()).map_err(located)?;
        }
        Ok(root)
    }

    /// The full names that `text` uses, but does not define.
    pub(super) fn undefined(text: &str) -> Vec<String> {
        let mut parser = Parser { undefined: Some(BTreeSet::new()), ..Parser::default() };
        // Names that precede a parse error are returned too. `purlin schema register` adds
        // references for the returned names. Without those references, the registry would fail at
        // the first such name with "unknown type", and the user would not see the real error.
        let _ = parser.add(text, false);
        let names = parser.undefined.unwrap_or_default();
        names.into_iter().filter(|name| !parser.names.contains_key(name)).collect()
    }

    /// The schema that was added last.
    pub(super) fn finish(self) -> Avro {
        self.avro
    }

    fn push(&mut self, kind: Type) -> TypeId {
        self.avro.types.push(kind);
        self.avro.types.len() - 1
    }

    /// Parses the type that `node` describes, and warns of a logical type that is ignored.
    fn schema(&mut self, node: &Node, namespace: &str) -> Result<TypeId, ErrorAt> {
        let id = self.kind(node, namespace)?;
        self.warnings.extend(
            logical::why_ignored_in_type(node, &self.avro.types[id]).map(|cause| (node.at, cause)),
        );
        Ok(id)
    }

    /// Parses the type that `node` describes, and returns its id in the table of types.
    fn kind(&mut self, node: &Node, namespace: &str) -> Result<TypeId, ErrorAt> {
        let keyword = match &node.value {
            Value::String(name) => return self.named(name, node, namespace),
            Value::Array(branches) => return self.union(branches, namespace),
            Value::Object(_) => text(node, "type", "a schema")?,
            _ => return Err((node.at, format!("expected a type, found {}", node.describe()))),
        };
        let kind = match keyword {
            "record" | "error" => return self.record(node, namespace),
            "enum" => return self.enumeration(node, namespace),
            "fixed" => return self.fixed(node, namespace),
            "array" => Type::Array(self.schema(member(node, "items", "an array")?, namespace)?),
            "map" => Type::Map(self.schema(member(node, "values", "a map")?, namespace)?),
            name => return self.named(name, node, namespace),
        };
        Ok(self.push(kind))
    }

    /// Resolves `name` to a primitive type, or to a type that was defined earlier.
    fn named(&mut self, name: &str, node: &Node, namespace: &str) -> Result<TypeId, ErrorAt> {
        if let Some(primitive) = logical::primitive(name, node) {
            return Ok(self.push(primitive));
        }
        let full = full_name(split_name(name, namespace));
        let known = self.names.get(&full).or_else(|| self.names.get(name)).copied();
        if let (None, Some(undefined)) = (known, &mut self.undefined) {
            undefined.insert(full.clone());
            let name = Name { full, aliases: BTreeSet::new() };
            return Ok(self.push(Type::Record {
                name,
                fields: Vec::new(),
                index: BTreeMap::new(),
            }));
        }
        known.ok_or_else(|| {
            let advice = match name {
                "array" | "map" | "enum" | "record" | "fixed" => {
                    format!("write it as an object: \"type\": {{\"type\": \"{name}\", ...}}")
                }
                _ if name.contains(char::is_uppercase) && is_keyword(&name.to_lowercase()) => {
                    "write it in lower case".to_owned()
                }
                "object" => "if this is a JSON Schema, give its type as JSON".to_owned(),
                _ => format!(
                    "use one of {}, define it before its first use, or add a reference to it",
                    PRIMITIVES.join(", ")
                ),
            };
            (
                node.get("type").unwrap_or(node).at,
                format!("unknown type {}; {advice}", quoted(name)),
            )
        })
    }

    fn union(&mut self, nodes: &[Node], namespace: &str) -> Result<TypeId, ErrorAt> {
        let mut branches = Vec::new();
        let mut labels = BTreeSet::new();
        for node in nodes {
            let branch = self.schema(node, namespace)?;
            let kind = &self.avro.types[branch];
            if matches!(kind, Type::Union(_)) {
                return Err((node.at, "a union cannot hold another union".to_owned()));
            }
            if !labels.insert(kind.label().to_owned()) {
                return Err((node.at, format!("the union has {} twice", quoted(kind.label()))));
            }
            branches.push(branch);
        }
        Ok(self.push(Type::Union(branches)))
    }

    /// Checks the name that `node` defines, and binds it to the id of the next type that is pushed.
    fn define(&mut self, node: &Node, enclosing: &str) -> Result<Name, ErrorAt> {
        text(node, "name", "a record, enum or fixed")?;
        let (namespace, short) = defined_name(node, enclosing);
        let full = full_name((namespace, short));
        if full.len() > NAME_BYTES_MAX {
            return Err((node.at, format!("the name has more than {NAME_BYTES_MAX} bytes")));
        }
        if PRIMITIVES.contains(&full.as_str()) {
            return Err((node.at, format!("{} is the name of a primitive type", quoted(&full))));
        }
        if self.strict && !is_full_name(&full) {
            let at = node.get("name").unwrap_or(node).at;
            return Err((at, format!("invalid name {}; {NAME_RULE}", quoted(&full))));
        }
        // Only a second definition within the same document is an error, because two referenced
        // schemas may each hold a copy of a type that they share.
        if self.names.insert(full.clone(), self.avro.types.len()) >= Some(self.first) {
            let advice = "refer to it by its name the second time";
            return Err((node.at, format!("{} is defined twice; {advice}", quoted(&full))));
        }
        let aliases = strings(node, "aliases")?;
        let aliases = aliases.iter().map(|alias| full_name(split_name(alias, namespace))).collect();
        Ok(Name { full, aliases })
    }

    fn record(&mut self, node: &Node, enclosing: &str) -> Result<TypeId, ErrorAt> {
        let list = member(node, "fields", "a record")?;
        let nodes = list.as_array().ok_or((list.at, "\"fields\" must be an array".to_owned()))?;
        let mut index = BTreeMap::new();
        for field in nodes {
            let name = text(field, "name", "a field")?;
            if index.insert(name.to_owned(), index.len()).is_some() {
                return Err((field.at, format!("the record has two fields {}", quoted(name))));
            }
            if self.strict && !is_name(name) {
                return Err((
                    field.at,
                    format!("invalid field name {}; {NAME_RULE}", quoted(name)),
                ));
            }
        }
        let name = self.define(node, enclosing)?;
        let id = self.push(Type::Record { name, fields: Vec::new(), index });
        let namespace = defined_name(node, enclosing).0;
        let mut parsed = Vec::new();
        for field in nodes {
            parsed.push(self.field(field, namespace)?);
        }
        if let Type::Record { fields, .. } = &mut self.avro.types[id] {
            *fields = parsed;
        }
        Ok(id)
    }

    fn field(&mut self, node: &Node, namespace: &str) -> Result<Field, ErrorAt> {
        let kind = self.schema(member(node, "type", "a field")?, namespace)?;
        self.warnings.extend(
            logical::why_ignored_in_field(node, self.avro.branches(&kind))
                .map(|cause| (node.at, cause)),
        );
        if let Some(order) = node.get("order") {
            let known = |name: &&str| order.as_str().is_some_and(|o| o.eq_ignore_ascii_case(name));
            if !["ascending", "descending", "ignore"].iter().any(known) {
                let cause = "\"order\" must be ascending, descending or ignore";
                return Err((order.at, cause.to_owned()));
            }
        }
        Ok(Field {
            name: text(node, "name", "a field")?.to_owned(),
            aliases: strings(node, "aliases")?.into_iter().collect(),
            kind,
            default: node.get("default").cloned(),
        })
    }

    fn enumeration(&mut self, node: &Node, enclosing: &str) -> Result<TypeId, ErrorAt> {
        member(node, "symbols", "an enum")?;
        let symbols = strings(node, "symbols")?;
        let index: BTreeMap<String, usize> = symbols.iter().cloned().zip(0..).collect();
        let default = node.get("default").and_then(Node::as_str);
        let name = self.define(node, enclosing)?;
        let has_default = default.is_some_and(|symbol| index.contains_key(symbol));
        if self.strict {
            check_symbols(&symbols, &index).map_err(|cause| (node.at, cause))?;
            if let Some(default) = default.filter(|_| !has_default) {
                return Err((node.at, format!("the default {} is not a symbol", quoted(default))));
            }
        }
        Ok(self.push(Type::Enum { name, symbols, index, has_default }))
    }

    fn fixed(&mut self, node: &Node, enclosing: &str) -> Result<TypeId, ErrorAt> {
        let size = member(node, "size", "a fixed")?;
        let size = size
            .as_i64()
            .filter(|size| (0..=i32::MAX.into()).contains(size))
            .ok_or_else(|| (size.at, format!("{} is not a size in bytes", size.describe())))?
            as usize;
        let name = self.define(node, enclosing)?;
        Ok(self.push(Type::Fixed { name, size, meaning: logical::binary(node, Some(size)) }))
    }

    /// Checks the defaults of fields. It runs last, because a default can be a value of the record
    /// that is being defined.
    fn check_defaults(&self, text_bytes: usize) -> Result<(), ErrorAt> {
        let mut encoder = Encoder::new(&self.avro, text_bytes);
        for kind in &self.avro.types[self.first..] {
            let Type::Record { fields, .. } = kind else { continue };
            for field in fields {
                let Some(default) = &field.default else { continue };
                encoder.value(field.kind, default, Notation::LenientDefault).map_err(
                    |mismatch| {
                        let name = quoted(&field.name);
                        let cause = Error::from(mismatch);
                        (default.at, format!("invalid default for the field {name}: {cause}"))
                    },
                )?;
            }
        }
        Ok(())
    }
}

fn is_keyword(name: &str) -> bool {
    PRIMITIVES.contains(&name) || ["array", "map", "enum", "record", "fixed"].contains(&name)
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Whether `name` is a valid full name. A leading dot stands for the empty namespace.
fn is_full_name(name: &str) -> bool {
    name.split('.').all(is_name) || name.strip_prefix('.').is_some_and(is_name)
}

/// Refuses invalid and repeated enum symbols. `index` has the last position of each symbol.
fn check_symbols(symbols: &[String], index: &BTreeMap<String, usize>) -> Result<(), String> {
    for (ordinal, symbol) in symbols.iter().enumerate() {
        if !is_name(symbol) {
            return Err(format!("invalid symbol {}; {NAME_RULE}", quoted(symbol)));
        }
        if index.get(symbol) != Some(&ordinal) {
            return Err(format!("the enum has {} twice", quoted(symbol)));
        }
    }
    Ok(())
}

/// A required member of `node`. `owner` describes `node` in the error message.
fn member<'a>(node: &'a Node, key: &str, owner: &str) -> Result<&'a Node, ErrorAt> {
    node.get(key).ok_or_else(|| (node.at, format!("{owner} needs \"{key}\"")))
}

/// Returns a required member of `node` that must be a string.
fn text<'a>(node: &'a Node, key: &str, owner: &str) -> Result<&'a str, ErrorAt> {
    let value = member(node, key, owner)?;
    value.as_str().ok_or_else(|| {
        (value.at, format!("\"{key}\" of {owner} must be a string, not {}", value.describe()))
    })
}

/// An optional array of strings.
fn strings(node: &Node, key: &str) -> Result<Vec<String>, ErrorAt> {
    let Some(list) = node.get(key) else { return Ok(Vec::new()) };
    list.as_array()
        .and_then(|items| items.iter().map(|item| item.as_str().map(str::to_owned)).collect())
        .ok_or_else(|| (list.at, format!("\"{key}\" must be an array of strings")))
}
