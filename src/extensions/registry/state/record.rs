//! Defines the record format of the topic `__purlin_schemas`. Each record stores one entry of the
//! schema registry, and an export for a backup lists the same entries. A config or a mode applies
//! to a *scope*, which is a subject, a context or the whole registry.
//!
//! A key is text, such as `version:3:orders-value`. A value is JSON; null deletes the entry.

use super::subject::{self, Name};
use super::{Error, code};
use md5::{Digest as _, Md5};
use purlin_coordinator::machine::EncodedRecord;
use purlin_schema::{Format, Guid, Level, Policy, Reference, Source};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The bytes that an entry counts towards the size limit, in addition to its text.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The schema that an id stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Content {
    pub schema_type: Format,
    pub schema: Arc<str>,
    pub references: Vec<Reference>,
    /// The `metadata` object as JSON, which only clients interpret.
    pub metadata: Option<String>,
    /// The `ruleSet` object as JSON, which only clients interpret.
    pub rule_set: Option<String>,
}

impl Content {
    /// The schema's format, text and references, without its metadata and rule set.
    pub fn source(&self) -> Source {
        let text = Arc::clone(&self.schema);
        let references = self.references.clone();
        Source { format: self.schema_type, text, references }
    }

    /// The hash that identifies this content, including its metadata and rule set.
    pub fn guid(&self) -> Guid {
        let plain = self.source().guid();
        if self.metadata.is_none() && self.rule_set.is_none() {
            return plain;
        }
        let mut digest = Md5::new();
        digest.update(plain.0);
        for part in [&self.metadata, &self.rule_set] {
            digest.update(part.as_deref().unwrap_or("null"));
        }
        Guid(digest.finalize().into())
    }

    pub fn bytes(&self) -> usize {
        let names = self
            .references
            .iter()
            .map(|reference| reference.name.len() + reference.subject.len() + 64);
        let annotations = [&self.metadata, &self.rule_set].into_iter().flatten().map(String::len);
        self.schema.len() + names.chain(annotations).sum::<usize>()
    }
}

/// An id and its schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaEntry {
    pub context: Name,
    pub id: i32,
    #[serde(with = "guid_text")]
    pub guid: Guid,
    /// `None` once its last version is hard-deleted. The entry stays, so the id is never reused.
    pub content: Option<Arc<Content>>,
}

/// One version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionEntry {
    pub subject: Name,
    pub version: i32,
    pub id: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
}

/// The settings of a scope. A setting that is `None` is inherited from the enclosing scope.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    #[serde(rename = "compatibilityLevel", default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    #[serde(rename = "compatibilityPolicy", default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
}

impl Config {
    /// Fills the settings that are `None` from `inherited`.
    pub(super) fn or(self, inherited: Self) -> Self {
        Self {
            level: self.level.or(inherited.level),
            policy: self.policy.or(inherited.policy),
            normalize: self.normalize.or(inherited.normalize),
        }
    }
}

/// Which writes a scope accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    #[serde(rename = "READWRITE")]
    ReadWrite,
    #[serde(rename = "READONLY")]
    ReadOnly,
    /// Read-only, whatever the scopes within it say.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Clients may register schemas with ids and versions of their own choice.
    #[serde(rename = "IMPORT")]
    Import,
}

/// A stored entry: a schema, a version, or the config or mode of a scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Entry {
    Schema(SchemaEntry),
    Version(VersionEntry),
    Config { scope: Name, config: Config },
    Mode { scope: Name, mode: Mode },
}

/// What identifies an entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// A context and a schema id.
    Schema(Name, i32),
    /// A subject and a version number.
    Version(Name, i32),
    Config(Name),
    Mode(Name),
}

/// A record's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredEntry {
    /// The entry's position in the order of creation. In that order, an entry comes after all the
    /// entries that it depends on.
    pub(super) serial: u64,
    pub(super) entry: Entry,
}

impl Entry {
    pub(super) fn key(&self) -> Key {
        match self {
            Self::Schema(schema) => Key::Schema(Arc::clone(&schema.context), schema.id),
            Self::Version(version) => Key::Version(Arc::clone(&version.subject), version.version),
            Self::Config { scope, .. } => Key::Config(Arc::clone(scope)),
            Self::Mode { scope, .. } => Key::Mode(Arc::clone(scope)),
        }
    }

    /// The bytes that the entry counts towards the registry's size.
    pub fn bytes(&self) -> usize {
        let text_bytes = match self {
            Self::Schema(schema) => {
                schema.context.len() + schema.content.as_deref().map_or(0, Content::bytes)
            }
            Self::Version(version) => version.subject.len(),
            Self::Config { scope, .. } | Self::Mode { scope, .. } => scope.len(),
        };
        text_bytes + ENTRY_OVERHEAD_BYTES
    }

    /// Checks an entry that comes from an export.
    pub fn check(&self) -> Result<(), Error> {
        let is_valid = match self {
            Self::Schema(schema) => {
                let scope = subject::qualify(&schema.context, "");
                subject::check_scope(&scope)?;
                let matches = |content: &Arc<Content>| content.guid() == schema.guid;
                schema.id >= 0
                    && subject::context_of(&scope) == &*schema.context
                    && schema.content.as_ref().is_none_or(matches)
            }
            Self::Version(version) => {
                subject::check(&version.subject)?;
                version.version > 0 && version.id >= 0
            }
            Self::Config { scope, .. } | Self::Mode { scope, .. } => {
                return subject::check_scope(scope);
            }
        };
        let corrupted = || format!("The entry {} of the export is damaged.", self.key().text());
        is_valid.then_some(()).ok_or_else(|| Error::new(code::INVALID_SCHEMA, corrupted()))
    }
}

impl Key {
    fn text(&self) -> String {
        match self {
            Self::Schema(context, id) => format!("schema:{id}:{context}"),
            Self::Version(subject, version) => format!("version:{version}:{subject}"),
            Self::Config(scope) => format!("config:{scope}"),
            Self::Mode(scope) => format!("mode:{scope}"),
        }
    }

    /// Decodes a key. Returns `None` for a kind that a later release wrote.
    pub(super) fn decode(bytes: &[u8]) -> Result<Option<Self>, &'static str> {
        const MALFORMED: &str = "its key is not KIND:NAME";
        let text = std::str::from_utf8(bytes).map_err(|_| MALFORMED)?;
        let (kind, rest) = text.split_once(':').ok_or(MALFORMED)?;
        let numbered = |key: fn(Name, i32) -> Self| {
            let (number, name) = rest.split_once(':')?;
            Some(key(name.into(), number.parse().ok()?))
        };
        Ok(Some(match kind {
            "schema" => numbered(Self::Schema).ok_or(MALFORMED)?,
            "version" => numbered(Self::Version).ok_or(MALFORMED)?,
            "config" => Self::Config(rest.into()),
            "mode" => Self::Mode(rest.into()),
            _ => return Ok(None),
        }))
    }

    pub(super) fn encode(&self, value: Option<&StoredEntry>) -> EncodedRecord {
        let json = |value: &StoredEntry| serde_json::to_vec(value).expect("invariant: plain data");
        EncodedRecord { key: self.text().into(), value: value.map(|value| json(value).into()) }
    }
}

mod guid_text {
    use purlin_schema::Guid;
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(guid: &Guid, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(guid)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Guid, D::Error> {
        Guid::parse(&String::deserialize(input)?).ok_or_else(|| de::Error::custom("not a GUID"))
    }
}
