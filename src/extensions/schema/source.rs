//! A schema before parsing: its format, text, references and GUID.

use super::document;
use super::error::{Error, quoted};
use super::reference::Reference;
use crate::limits::{REFERENCE_DEPTH_MAX, REFERENCES_MAX, TEXT_BYTES_MAX};
use md5::{Digest, Md5};
use purlin_base::encoding::text_without_bom;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The most bytes of a schema together with all schemas that it refers to.
const TOTAL_BYTES_MAX: usize = 8 * TEXT_BYTES_MAX;

/// A schema language: the registry's `schemaType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers, proto2 and proto3.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Every format.
    pub const ALL: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];

    /// The name in the REST API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    /// The format with this name, in any case.
    pub fn from_name(name: &str) -> Option<Format> {
        Format::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// The likely format of a file: by its extension, or else by its content.
    pub fn guess(file_name: &str, text: &str) -> Format {
        let extension = file_name.rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase());
        match extension.as_deref() {
            Some("avsc" | "avro") => return Format::Avro,
            Some("proto") => return Format::Protobuf,
            _ => {}
        }
        let text = document::without_comments(text_without_bom(text));
        let Ok(root) = document::parse(&text) else {
            // A malformed file should get the message of the parser that it was meant for.
            return match text.trim_start().chars().next() {
                Some('{' | '[' | '"') if text.contains("\"fields\"") => Format::Avro,
                Some('{' | '[' | '"') => Format::Json,
                _ if extension.as_deref() == Some("json") => Format::Json,
                _ => Format::Protobuf,
            };
        };
        let has = |key| root.get(key).is_some();
        let avro = match root.get("type").map(|kind| kind.as_str()) {
            _ if has("$schema") || (has("properties") && !has("fields")) => false,
            Some(Some("array")) => root.get("items").is_some_and(|items| {
                items.as_str().is_some() || items.get("fields").or(items.get("symbols")).is_some()
            }),
            Some(Some("object" | "integer" | "number")) | Some(None) => false,
            Some(Some("string" | "boolean" | "null")) => {
                has("logicalType") || root.members().len() == 1
            }
            Some(Some(_)) => true,
            None => root.as_str().is_some() || root.as_array().is_some(),
        };
        if avro { Format::Avro } else { Format::Json }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A schema as it is sent or stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The language of `text`.
    pub format: Format,
    /// The schema itself.
    pub text: Arc<str>,
    /// Its direct references.
    pub references: Vec<Reference>,
}

/// A referenced schema, under the name that the reference gives it.
pub(super) struct Dependency {
    pub(super) name: String,
    pub(super) text: Arc<str>,
}

impl Source {
    /// The GUID of exactly this text and these references, without any normalization.
    pub fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        digest.update(self.text.as_bytes());
        for reference in &self.references {
            digest.update(reference.name.as_bytes());
            digest.update(reference.subject.as_bytes());
            digest.update(reference.version.to_be_bytes());
        }
        Guid(digest.finalize().into())
    }

    /// The text without comments and spacing, and with sorted JSON keys. Schemas that do not parse
    /// are compared by this text.
    pub fn tokens(&self) -> String {
        let text = document::without_comments(text_without_bom(&self.text));
        if let Ok(mut root) = document::parse(&text) {
            root.sort_keys();
            return root.compact();
        }
        let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
        let mut tokens = String::new();
        let mut letters = text.chars();
        let mut quote = None;
        let mut after_space = false;
        while let Some(letter) = letters.next() {
            if quote.is_none() && letter.is_whitespace() {
                after_space = true;
                continue;
            }
            if std::mem::take(&mut after_space) && is_word(letter) && tokens.ends_with(is_word) {
                tokens.push(' ');
            }
            tokens.push(letter);
            match letter {
                '\\' => tokens.extend(letters.next()),
                '"' | '\'' if quote.is_none() => quote = Some(letter),
                _ if quote == Some(letter) => quote = None,
                _ => {}
            }
        }
        tokens
    }

    /// Collects the schemas that this one refers to, directly or not. Each comes after its own
    /// references, and a name appears once.
    pub(super) fn dependencies(
        &self,
        lookup: &dyn Fn(&Reference) -> Option<Source>,
    ) -> Result<Vec<Dependency>, Error> {
        check_size(&self.text)?;
        let mut walk = DependencyWalk {
            lookup,
            dependencies: Vec::new(),
            names: BTreeSet::new(),
            chain: Vec::new(),
            bytes: self.text.len(),
        };
        walk.visit(self)?;
        Ok(walk.dependencies)
    }
}

/// The state of the depth-first search in `Source::dependencies`.
struct DependencyWalk<'a> {
    lookup: &'a dyn Fn(&Reference) -> Option<Source>,
    dependencies: Vec<Dependency>,
    /// The names of the references that were seen so far.
    names: BTreeSet<String>,
    /// The references that lead from the root to the schema that is being visited.
    chain: Vec<Reference>,
    /// The total size of the root's text and of the texts that were found so far.
    bytes: usize,
}

impl DependencyWalk<'_> {
    fn visit(&mut self, source: &Source) -> Result<(), Error> {
        for reference in &source.references {
            let name = || quoted(&reference.name);
            let same = |other: &Reference| {
                other.subject == reference.subject && other.version == reference.version
            };
            if self.chain.iter().any(same) {
                return Err(Error::Invalid(format!("the reference {} refers to itself", name())));
            }
            // A name that was already collected is skipped, unless the reference is a direct one,
            // which must still be checked to exist.
            let known = !self.names.insert(reference.name.clone());
            if known && !self.chain.is_empty() {
                continue;
            }
            if self.names.len().max(source.references.len()) > REFERENCES_MAX {
                return Err(Error::TooLarge(format!(
                    "the schema has more than {REFERENCES_MAX} references"
                )));
            }
            if self.chain.len() >= REFERENCE_DEPTH_MAX {
                return Err(Error::Invalid(format!(
                    "references are nested more than {REFERENCE_DEPTH_MAX} deep, at {}",
                    name()
                )));
            }
            let target = (self.lookup)(reference)
                .ok_or_else(|| Error::MissingReference(reference.clone()))?;
            if target.format != source.format {
                return Err(Error::Invalid(format!(
                    "the reference {} has the type {}, but the schema has the type {}",
                    name(),
                    target.format,
                    source.format
                )));
            }
            if known {
                continue;
            }
            self.bytes += target.text.len();
            if self.bytes > TOTAL_BYTES_MAX {
                return Err(Error::TooLarge(format!(
                    "the schema and its references have more than {TOTAL_BYTES_MAX} bytes"
                )));
            }
            self.chain.push(reference.clone());
            self.visit(&target)?;
            self.chain.pop();
            self.dependencies.push(Dependency { name: reference.name.clone(), text: target.text });
        }
        Ok(())
    }
}

/// Fails if one schema's text exceeds its limit.
pub(super) fn check_size(text: &str) -> Result<(), Error> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::TooLarge(format!(
            "the schema has {} bytes, and the limit is {TEXT_BYTES_MAX}; split it with references",
            text.len()
        )));
    }
    Ok(())
}

/// A parsed schema, printed in the two forms in which it can be stored.
pub(super) struct StoredTexts {
    /// The text as it is printed without normalization.
    pub(super) plain: Arc<str>,
    /// The text for requests that ask for normalization.
    pub(super) normalized: Arc<str>,
}

impl StoredTexts {
    /// Fails if printing made a text too large to be parsed again.
    pub(super) fn new(plain: &str, normalized: &str) -> Result<StoredTexts, Error> {
        check_size(plain)?;
        check_size(normalized)?;
        let plain: Arc<str> = plain.into();
        let normalized = if *plain == *normalized { Arc::clone(&plain) } else { normalized.into() };
        Ok(StoredTexts { plain, normalized })
    }
}

/// The identifier of a schema that is the same in every registry: an MD5 digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Parses a GUID that is written like a UUID.
    pub fn parse(text: &str) -> Option<Guid> {
        let digits = text.replace('-', "");
        let well_formed = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
            && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u128::from_str_radix(&digits, 16).ok().filter(|_| well_formed)?;
        Some(Guid(number.to_be_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(f, "{dash}{byte:02x}")?;
        }
        Ok(())
    }
}
