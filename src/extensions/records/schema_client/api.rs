//! The schema registry client's methods, one for each route of Confluent's REST API. The routes
//! under `/purlin/` exist only in a Purlin cluster's own registry.
//!
//! A parameter `deleted` includes soft-deleted versions. A `subject` of `None` means the whole
//! registry. A *context* is a namespace of subjects, with schema ids of its own.

use super::error::optional;
use super::transport::Outcome;
use super::{Error, Registry};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use purlin_admin_api::registry::Request;
use purlin_base::ordered::SortDyn as _;
use purlin_schema::{Format, Reference, SchemaId, Source};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The most subjects that a listing may have.
const SUBJECTS_MAX: usize = 1_000_000;
/// A page of a listing with fewer names than this is taken to be the last.
const FULL_PAGE_NAMES_MIN: usize = 1_000;

/// The characters that are percent-encoded in a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// One version of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Latest,
    Number(i32),
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().to_ascii_lowercase();
        match text.trim_start_matches('v').parse() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text == "latest" => Ok(Self::Latest),
            _ => Err("a version is a number from 1, or latest".to_owned()),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

/// What a registry or a subject accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    ReadWrite,
    ReadOnly,
    /// Schemas are registered under ids and version numbers that the client gives.
    Import,
}

impl Mode {
    pub const ALL: [Self; 3] = [Self::ReadWrite, Self::ReadOnly, Self::Import];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
        }
    }
}

/// The settings of a registry or a subject, under the names that a PUT takes.
pub type Config = Map<String, Value>;

/// A registered schema.
#[derive(Debug, Clone)]
pub struct Version {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    /// The schema's format, text and references.
    pub source: Source,
    /// Whether the version is soft-deleted. Not every registry reports this; [`Registry::history`]
    /// sets it for all.
    pub is_deleted: bool,
    /// This field and `rule_set` are Confluent's data contracts. They are passed on unchanged when
    /// a version is copied to another registry.
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

/// A schema in a response. One that was asked for by id has no subject and version.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    subject: Option<String>,
    version: Option<i32>,
    id: Option<i32>,
    schema_type: Option<Format>,
    schema: String,
    references: Option<Vec<Reference>>,
    deleted: Option<bool>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

impl Entry {
    fn source(&self) -> Source {
        Source {
            format: self.schema_type.unwrap_or(Format::Avro),
            text: self.schema.as_str().into(),
            references: self.references.clone().unwrap_or_default(),
        }
    }

    fn into_version(self, subject: &str) -> Result<Version, Error> {
        let source = self.source();
        let (version, id) =
            self.version.zip(self.id).ok_or_else(|| malformed("no version or id"))?;
        Ok(Version {
            subject: self.subject.unwrap_or_else(|| subject.to_owned()),
            version,
            id,
            source,
            is_deleted: self.deleted.unwrap_or(false),
            metadata: self.metadata,
            rule_set: self.rule_set,
        })
    }
}

/// The response to a registration.
#[derive(Deserialize)]
struct Registered {
    id: i32,
}

#[derive(Deserialize)]
struct CompatibilityResult {
    is_compatible: bool,
    messages: Option<Vec<String>>,
}

/// One page of an export.
#[derive(Deserialize)]
struct Export {
    entries: Vec<Value>,
    /// The value of `after` that asks for the next page, if there is one.
    next: Option<u64>,
}

#[derive(Deserialize)]
struct SubjectVersion {
    subject: String,
    version: i32,
}

fn malformed(cause: impl fmt::Display) -> Error {
    Error::Settings(format!("the response is not a schema registry's ({cause}); check the URL"))
}

fn encoded(text: &str) -> impl fmt::Display {
    utf8_percent_encode(text, RESERVED)
}

/// `/config` or `/mode`, of the registry or a subject.
fn scoped(route: &str, subject: Option<&str>) -> String {
    subject.map_or_else(|| format!("/{route}"), |subject| format!("/{route}/{}", encoded(subject)))
}

fn body_of(source: &Source) -> Value {
    json!({ "schemaType": source.format, "schema": &*source.text, "references": source.references })
}

impl Registry {
    async fn send(
        &self,
        method: &str,
        path: String,
        body: Option<Value>,
    ) -> Result<Outcome, Error> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        self.transport.call(&Request { method: method.to_owned(), path, body }).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        path: String,
        body: Option<Value>,
    ) -> Result<T, Error> {
        serde_json::from_str(&self.send(method, path, body).await?.body?).map_err(malformed)
    }

    async fn get<T: DeserializeOwned>(&self, path: String) -> Result<T, Error> {
        self.call("GET", path, None).await
    }

    /// Sends a DELETE. "Not found" counts as success if an earlier attempt may have been carried
    /// out.
    async fn remove(&self, path: String) -> Result<(), Error> {
        match self.send("DELETE", path, None).await? {
            Outcome { body: Err(error), may_be_duplicate: true } if error.is_not_found() => Ok(()),
            outcome => outcome.body.map(drop),
        }
    }

    /// Returns the HTTP URL of the node that serves the cluster's own registry, if it has one.
    pub async fn url(&self) -> Result<Option<String>, Error> {
        let response: Value = self.get("/purlin/v1/url".to_owned()).await?;
        Ok(response["url"].as_str().map(str::to_owned))
    }

    /// A page of all that the cluster's own registry holds, and where the next one starts.
    pub async fn export(&self, after: u64) -> Result<(Vec<Value>, Option<u64>), Error> {
        let page: Export = self.get(format!("/purlin/v1/export?after={after}")).await?;
        Ok((page.entries, page.next))
    }

    /// Stores exported entries in the cluster's own registry, all or none.
    pub async fn import_entries(&self, entries: &[Value], dry_run: bool) -> Result<(), Error> {
        let path = format!("/purlin/v1/import?dryRun={dry_run}");
        self.send("POST", path, Some(json!({ "entries": entries }))).await?.body.map(drop)
    }

    /// Lists the subjects, sorted. With `deleted`, those with only soft-deleted versions are
    /// included.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>, Error> {
        let path = format!("/subjects?deleted={deleted}");
        let mut names = self.all_names(&path).await?;
        // Registries differ in whether the plain listing covers every context, and in whether they
        // have contexts at all.
        match self.all_names(&format!("{path}&subjectPrefix={}", encoded(":*:"))).await {
            Ok(more) => names.extend(more),
            Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(names.into_iter().collect())
    }

    /// Reads a listing page by page. A registry may truncate a long list without saying so, or may
    /// ignore `offset`.
    async fn all_names(&self, path: &str) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        let mut page_path = path.to_owned();
        while names.len() <= SUBJECTS_MAX {
            let page: Vec<String> = self.get(page_path).await?;
            let before = names.len();
            let is_long = page.len() >= FULL_PAGE_NAMES_MIN;
            names.extend(page);
            if !is_long || names.len() == before {
                return Ok(names);
            }
            page_path = format!("{path}&offset={}", names.len());
        }
        Err(Error::Invalid(format!("the registry lists more than {SUBJECTS_MAX} subjects")))
    }

    /// The numbers of a subject's versions, in order.
    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>, Error> {
        let path = format!("/subjects/{}/versions?deleted={deleted}", encoded(subject));
        let mut numbers: Vec<i32> = self.get(path).await?;
        numbers.sort_dyn();
        Ok(numbers)
    }

    /// The subject's version numbers in order, each with whether that version is soft-deleted.
    pub async fn numbers(&self, subject: &str) -> Result<Vec<(i32, bool)>, Error> {
        // All versions are listed before the live ones, so that a version that is registered in
        // between does not seem deleted.
        let all = self.versions(subject, true).await?;
        let live = optional(self.versions(subject, false).await)?.unwrap_or_default();
        Ok(all.into_iter().map(|number| (number, live.binary_search(&number).is_err())).collect())
    }

    /// Every version, also the soft-deleted ones.
    pub async fn history(&self, subject: &str) -> Result<Vec<Version>, Error> {
        let mut versions = Vec::new();
        for (number, is_deleted) in self.numbers(subject).await? {
            let found = optional(self.version(subject, Selector::Number(number), true).await)?;
            versions.extend(found.map(|version| Version { is_deleted, ..version }));
        }
        Ok(versions)
    }

    pub async fn version(
        &self,
        subject: &str,
        version: Selector,
        deleted: bool,
    ) -> Result<Version, Error> {
        let path = format!("/subjects/{}/versions/{version}?deleted={deleted}", encoded(subject));
        self.get::<Entry>(path).await?.into_version(subject)
    }

    /// The format, text and references of the schema with this id.
    pub async fn source(&self, id: SchemaId) -> Result<Source, Error> {
        Ok(self.get::<Entry>(id_path(id)).await?.source())
    }

    /// The subjects and versions that have this schema, also soft-deleted ones.
    pub async fn subject_versions(&self, id: SchemaId) -> Result<Vec<(String, i32)>, Error> {
        let number = match id {
            SchemaId::Id(number) => Some(number),
            SchemaId::Guid(_) => {
                let ids: Value = self.get(format!("{}/ids", id_path(id))).await?;
                ids[0]["id"].as_i64().and_then(|number| number.try_into().ok())
            }
        };
        let Some(number) = number else { return Ok(Vec::new()) };
        let path = format!("/schemas/ids/{number}/versions?deleted=true");
        let subject_versions: Vec<SubjectVersion> = self.get(path).await?;
        Ok(subject_versions
            .into_iter()
            .map(|subject_version| (subject_version.subject, subject_version.version))
            .collect())
    }

    /// Returns the schema's id, also if the subject had it already.
    pub async fn register(
        &self,
        subject: &str,
        source: &Source,
        normalize: bool,
    ) -> Result<i32, Error> {
        let path =
            format!("/subjects/{}/versions{}", encoded(subject), normalization_query(normalize));
        Ok(self.call::<Registered>("POST", path, Some(body_of(source))).await?.id)
    }

    /// Registers a version under its own id and number, which needs [`Mode::Import`].
    pub(super) async fn register_as_is(&self, version: &Version) -> Result<i32, Error> {
        let mut body = body_of(&version.source);
        for (name, value) in [("metadata", &version.metadata), ("ruleSet", &version.rule_set)] {
            if let Some(value) = value {
                body[name] = value.clone();
            }
        }
        (body["id"], body["version"]) = (version.id.into(), version.version.into());
        let path = format!("/subjects/{}/versions?keepInvalid=true", encoded(&version.subject));
        Ok(self.call::<Registered>("POST", path, Some(body)).await?.id)
    }

    /// Returns the highest id that was ever assigned in the context of the version `known`, if that
    /// id is above `known.id` and its schema is permanently deleted.
    pub(super) async fn highest_deleted_id(&self, known: &Version) -> Result<Option<i32>, Error> {
        let read = async |id| {
            optional(
                self.get::<Value>(format!(
                    "/schemas/ids/{id}?fetchMaxId=true&subject={}",
                    encoded(&super::resolve_subject(&known.subject, ""))
                ))
                .await,
            )
        };
        let highest =
            read(known.id).await?.and_then(|body| i32::try_from(body["maxId"].as_i64()?).ok());
        let Some(highest) = highest.filter(|id| *id > known.id) else { return Ok(None) };
        Ok(read(highest).await?.is_none().then_some(highest))
    }

    /// The version of the subject that has this schema.
    pub async fn look_up(
        &self,
        subject: &str,
        source: &Source,
        normalize: bool,
    ) -> Result<Option<Version>, Error> {
        let path = format!("/subjects/{}{}", encoded(subject), normalization_query(normalize));
        let found = optional(self.call::<Entry>("POST", path, Some(body_of(source))).await)?;
        found.map(|entry| entry.into_version(subject)).transpose()
    }

    /// Why the schema cannot follow the subject's versions, or the given one; empty if it can.
    pub async fn incompatibilities(
        &self,
        subject: &str,
        version: Option<Selector>,
        source: &Source,
    ) -> Result<Vec<String>, Error> {
        let suffix = version.map(|version| format!("/{version}")).unwrap_or_default();
        let path =
            format!("/compatibility/subjects/{}/versions{suffix}?verbose=true", encoded(subject));
        let result: CompatibilityResult = self.call("POST", path, Some(body_of(source))).await?;
        Ok(match result.messages.filter(|messages| !messages.is_empty()) {
            _ if result.is_compatible => Vec::new(),
            Some(messages) => messages,
            None => vec!["the registry gives no reason".to_owned()],
        })
    }

    /// Deletes a version, or all. A permanent deletion must follow a soft one.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<(), Error> {
        let suffix = version.map(|number| format!("/versions/{number}")).unwrap_or_default();
        self.remove(format!("/subjects/{}{suffix}?permanent={permanent}", encoded(subject))).await
    }

    /// The settings that the registry or the subject has itself.
    pub async fn config(&self, subject: Option<&str>) -> Result<Config, Error> {
        self.config_at(scoped("config", subject)).await
    }

    /// The settings that apply to the subject. Reading them needs no permission for the registry's
    /// global settings.
    pub async fn effective_config(&self, subject: &str) -> Result<Config, Error> {
        self.config_at(format!("{}?defaultToGlobal=true", scoped("config", Some(subject)))).await
    }

    async fn config_at(&self, path: String) -> Result<Config, Error> {
        let mut config: Config = optional(self.get(path).await)?.unwrap_or_default();
        config.retain(|_, value| !value.is_null());
        if let Some(level) = config.remove("compatibilityLevel") {
            config.insert("compatibility".to_owned(), level);
        }
        Ok(config)
    }

    /// Changes the given settings, and keeps the others.
    pub async fn set_config(&self, subject: Option<&str>, to: &Config) -> Result<(), Error> {
        let body = Value::Object(to.clone());
        self.send("PUT", scoped("config", subject), Some(body)).await?.body.map(drop)
    }

    pub async fn reset_config(&self, subject: Option<&str>) -> Result<(), Error> {
        optional(self.remove(scoped("config", subject)).await).map(drop)
    }

    /// The mode that is set on the registry or the subject itself. It is a string, because other
    /// registries have modes that `Mode` lacks.
    pub async fn mode(&self, subject: Option<&str>) -> Result<Option<String>, Error> {
        self.mode_at(scoped("mode", subject)).await
    }

    pub async fn effective_mode(&self, subject: &str) -> Result<Option<String>, Error> {
        self.mode_at(format!("{}?defaultToGlobal=true", scoped("mode", Some(subject)))).await
    }

    async fn mode_at(&self, path: String) -> Result<Option<String>, Error> {
        let response: Option<Value> = optional(self.get(path).await)?;
        Ok(response.and_then(|response| response["mode"].as_str().map(str::to_owned)))
    }

    /// Sets the mode of a subject, or of the registry. `force` allows [`Mode::Import`] where
    /// schemas exist.
    pub async fn set_mode(
        &self,
        subject: Option<&str>,
        mode: Mode,
        force: bool,
    ) -> Result<(), Error> {
        let path = format!("{}?force={force}", scoped("mode", subject));
        self.send("PUT", path, Some(json!({ "mode": mode.name() }))).await?.body.map(drop)
    }

    pub async fn reset_mode(&self, subject: &str) -> Result<(), Error> {
        optional(self.remove(scoped("mode", Some(subject))).await).map(drop)
    }
}

fn id_path(id: SchemaId) -> String {
    match id {
        SchemaId::Id(number) => format!("/schemas/ids/{number}"),
        SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
    }
}

/// The query that asks for normalization. Without it, the subject's config decides.
fn normalization_query(normalize: bool) -> &'static str {
    if normalize { "?normalize=true" } else { "" }
}
