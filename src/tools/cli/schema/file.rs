//! A schema file with its format and references. Only the named file is ever read.
//!
//! `purlin schema register`, `check` and `diff` read such a file. Other schemas that it refers to
//! are looked up in the registry, not on disk.

use super::with_subject_advice;
use purlin_base::types::text::shell_word;
use purlin_records::schema_client::{Error, Registry, Selector, optional, resolve_subject};
use purlin_schema::limits::TEXT_BYTES_MAX;
use purlin_schema::{Format, Reference, Source};
use purlin_terminal::failure::Failure;
use serde_json::Value;
use std::io::Read;
use std::path::Path;

/// The size of the largest schema file that is read. `TEXT_BYTES_MAX` limits the decoded schema.
/// One byte of that can take four in the file, as a CRLF in UTF-16, and the byte order mark takes
/// two more.
const FILE_BYTES_MAX: usize = 4 * TEXT_BYTES_MAX + 2;

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum FormatName {
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    /// JSON Schema
    #[value(alias = "jsonschema", alias = "json-schema")]
    Json,
}

/// A parsed `--reference` argument.
#[derive(Debug, Clone)]
struct ReferenceArg {
    name: String,
    subject: String,
    version: Selector,
}

/// Parses a `--reference` argument. Without a version, it means the subject's latest.
fn named(text: &str) -> Result<ReferenceArg, &'static str> {
    let pair = text.split_once('=').filter(|(name, rest)| !name.is_empty() && !rest.is_empty());
    let (name, rest) = pair.ok_or("write NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let versioned =
        rest.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = versioned.unwrap_or((rest, Selector::Latest));
    Ok(ReferenceArg { name: name.to_owned(), subject: subject.to_owned(), version })
}

/// How a schema file is read.
#[derive(Debug, clap::Args)]
pub(super) struct FileFlags {
    /// The file's format [default: by its extension, .avsc or .proto, or else its content]
    #[arg(
        long = "type",
        visible_alias = "format",
        value_enum,
        ignore_case = true,
        value_name = "FORMAT"
    )]
    kind: Option<FormatName>,
    /// Where an Avro type, a Protobuf import or a JSON $ref is registered; may be repeated
    /// [default: as in the subject's latest version, or else the subject of that name]
    #[arg(short = 'r', long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = named)]
    references: Vec<ReferenceArg>,
}

/// A schema file that has been read, with the references that the command line gave for it.
pub(super) struct SchemaFile {
    /// The path, or `stdin`, for messages.
    pub(super) name: String,
    format: Format,
    /// Whether neither a flag nor the extension names the format.
    is_guessed: bool,
    text: String,
    references: Vec<ReferenceArg>,
}

/// If the text is a saved registry request or response, returns the jq filter that extracts its
/// schema. Such an object would otherwise pass as a JSON Schema that accepts every value.
fn extraction_filter(text: &str) -> Option<&'static str> {
    let root: Value = serde_json::from_str(text).ok()?;
    let is_schema =
        ["type", "$schema", "$ref", "properties"].iter().any(|key| root.get(*key).is_some());
    if root["schema"].is_string() && !is_schema {
        return Some(".schema");
    }
    root.as_str().filter(|inner| inner.contains(['{', '"'])).map(|_| ".")
}

impl FileFlags {
    /// Reads a schema file, and determines its format. The path `-` is stdin.
    pub(super) fn read(&self, path: &Path) -> Result<SchemaFile, Failure> {
        let is_stdin = path.as_os_str() == "-";
        let name = if is_stdin { "stdin".to_owned() } else { path.display().to_string() };
        let unreadable = |error| Failure::new(format!("{name}: {error}"), "check the path");
        let from: Box<dyn Read> = match is_stdin {
            true => Box::new(std::io::stdin()),
            false => Box::new(std::fs::File::open(path).map_err(unreadable)?),
        };
        let mut bytes = Vec::new();
        from.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() > FILE_BYTES_MAX {
            return Err(Failure::plain(format!("{name}: it exceeds {TEXT_BYTES_MAX} bytes")));
        }
        let text = purlin_schema::text_of_file(&bytes)
            .map_err(|error| Failure::plain(format!("{name}: {error}")))?;
        if text.trim().is_empty() {
            return Err(Failure::plain(format!("{name} is empty")));
        }
        let has_extension = |wanted| {
            path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
        };
        let is_guessed =
            self.kind.is_none() && !["avsc", "avro", "proto"].into_iter().any(has_extension);
        if self.kind.is_none()
            && let Some(filter) = extraction_filter(&text)
        {
            return Err(Failure::new(
                format!("{name} holds a schema in a JSON string, as a registry's API does"),
                format!("extract it with jq -r {filter}; or --type, to read the file as it is"),
            ));
        }
        let format = match self.kind {
            Some(FormatName::Avro) => Format::Avro,
            Some(FormatName::Protobuf) => Format::Protobuf,
            Some(FormatName::Json) => Format::Json,
            None => match Format::guess(&name, &text) {
                Format::Protobuf if has_extension("json") => Format::Json,
                guess => guess,
            },
        };
        Ok(SchemaFile { name, format, is_guessed, text, references: self.references.clone() })
    }
}

impl SchemaFile {
    /// Builds the schema to send for `subject`. Each name that it imports is resolved by
    /// `--reference`, else as in the subject's latest version, else to the subject of that name. A
    /// name that cannot be resolved gets no reference.
    pub(super) async fn source(
        &self,
        registry: &Registry,
        subject: &str,
    ) -> Result<Source, Failure> {
        let mut references = Vec::new();
        for ReferenceArg { name, subject: given, version } in &self.references {
            let other = resolve_subject(subject, given);
            let result = registry.version(&other, *version, false).await;
            let version = with_subject_advice(registry, &other, result).await?.version;
            references.push(Reference { name: name.clone(), subject: given.clone(), version });
        }
        // `latest` treats a forbidden read like a missing subject, because a user may have the
        // right to register and none to read.
        let latest = async |subject: &str| match optional(
            registry.version(subject, Selector::Latest, false).await,
        ) {
            Err(error) if error.is_forbidden() => Ok(None),
            result => result,
        };
        let current = latest(subject).await?.map(|current| current.source);
        // A guessed format gives way to the subject's current format, because Avro and JSON Schema
        // can look alike: `{"type": "string"}` is both.
        let format = match (current.as_ref().map(|current| current.format), self.format) {
            (Some(current_format @ (Format::Avro | Format::Json)), Format::Avro | Format::Json)
                if self.is_guessed =>
            {
                current_format
            }
            _ => self.format,
        };
        let mut imports = purlin_schema::imports(format, &self.text);
        imports.retain(|name| references.iter().all(|given| given.name != *name));
        let previous = current.map(|current| current.references).unwrap_or_default();
        for name in imports {
            let other = resolve_subject(subject, &name);
            let reference = match previous.iter().find(|previous| previous.name == name) {
                Some(previous) => Some(previous.clone()),
                None if other == subject => None,
                None => (latest(&other).await?).map(|latest| Reference {
                    name,
                    subject: latest.subject,
                    version: latest.version,
                }),
            };
            references.extend(reference);
        }
        Ok(Source { format, text: self.text.as_str().into(), references })
    }

    /// Converts the error of a request that sent this file's schema. If the schema was invalid, it
    /// adds advice on `--reference` and `--type`.
    pub(super) fn failure(&self, source: &Source, error: Error) -> Failure {
        if !matches!(error, Error::Invalid(_)) && error.code() != Some(Error::INVALID_SCHEMA) {
            return error.into();
        }
        let cause = format!("{}, read as {}: {error}", self.name, source.format);
        let is_missing = |name: &String| source.references.iter().all(|given| given.name != *name);
        let missing =
            purlin_schema::imports(source.format, &self.text).into_iter().find(is_missing);
        let reference = missing.map(shell_word).map(|name| {
            format!(
                "if another file defines {name}: purlin schema register {name} FILE; or name its \
                 subject with --reference {name}=SUBJECT"
            )
        });
        let is_implied = |candidate: &&Reference| {
            self.references.iter().all(|reference| reference.name != candidate.name)
        };
        let reference = reference.or_else(|| {
            let implied = source.references.iter().find(is_implied)?;
            Some(format!(
                "{}; if it needs a newer one: --reference {}={}",
                describe(implied),
                implied.name,
                implied.subject
            ))
        });
        let kind = self.is_guessed.then(|| "--type, if the file has another format".to_owned());
        let steps: Vec<String> = reference.into_iter().chain(kind).collect();
        Failure::Failed { cause, next: (!steps.is_empty()).then(|| steps.join("; ")) }
    }
}

/// Describes a reference in one line.
pub(super) fn describe(Reference { name, subject, version }: &Reference) -> String {
    format!("{name} refers to '{subject}' version {version}")
}
