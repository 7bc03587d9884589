//! Serves the schema registry's requests that carry a schema: registration, look-up and
//! compatibility tests.

use super::read::{Item, no_schema};
use super::{RequestHandler, event};
use crate::body::{from_json, timed_out};
use crate::limits::MESSAGES_MAX;
use crate::resolved_schema::ResolvedSchema;
use crate::route::Op;
use crate::state::limits::STORE_BYTES_MAX;
use crate::state::subject::{Name, context_of, qualify};
use crate::state::{
    Change, CheckedState, Config, Content, Error, Mode, Outcome, Registration, Selector, Store,
    VersionEntry, View, check_mode, code,
};
use purlin_admin_api::events::kind;
use purlin_schema::limits::{REFERENCES_MAX, TEXT_BYTES_MAX};
use purlin_schema::{Format, Guid, Level, Reference, Schema};
use purlin_security::access::{Operation, Principal, Resource};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;

/// The most bytes of a schema's `metadata`, and of its `ruleSet`.
const ANNOTATION_BYTES_MAX: usize = 256 * 1024;

/// A request's body. Clients write null, 0 and -1 for what they leave out.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Box<RawValue>>,
    rule_set: Option<Box<RawValue>>,
    id: Option<i32>,
    version: Option<i32>,
}

/// The schema of a request, as it was sent.
struct SubmittedSchema {
    content: Content,
    id: Option<i32>,
    version: Option<i32>,
}

/// The schema of a request, parsed.
struct ParsedSchema {
    /// The result of strict parsing. Only a schema that is new to the subject must pass it.
    schema: Result<Schema, Error>,
    /// The error if even lenient parsing fails. Lenient parsing is for schemas that a registry has
    /// accepted before.
    lenient_parse_error: Option<Error>,
    /// The spellings under which the schema may be stored already. A new version is stored with the
    /// first.
    forms: Vec<Form>,
    /// The spellings that Purlin 0.1.1 stored, where they differ from `forms`. They print Protobuf
    /// maps as `map<>` fields, which makes Java clients number nested messages differently. So if a
    /// subject in READWRITE mode has the schema only in such a spelling, registering it again adds
    /// a version with the current one.
    legacy_forms: Vec<Form>,
    /// The part of the registry's state that the checks relied on. A registration is tried again if
    /// that has changed by the time of the write.
    checked_state: CheckedState,
}

/// One spelling of a schema, such as its normalized one, with the GUID of that text.
type Form = (Guid, Arc<Content>);

fn invalid_schema(cause: impl std::fmt::Display) -> Error {
    Error::new(code::INVALID_SCHEMA, format!("Invalid schema: {cause}"))
}

/// Converts a schema's `metadata` or `ruleSet` to compact JSON with sorted keys, or to `None` if it
/// holds nothing.
fn normalize_annotation(name: &str, json: Option<Box<RawValue>>) -> Result<Option<String>, Error> {
    let Some(json) = json else { return Ok(None) };
    if json.get().len() > ANNOTATION_BYTES_MAX {
        let message = format!("{name} has more than {ANNOTATION_BYTES_MAX} bytes.");
        return Err(Error::new(code::TOO_LARGE, message));
    }
    let Ok(Value::Object(mut fields)) = serde_json::from_str(json.get()) else {
        return Err(invalid_schema(format!("{name} must be an object")));
    };
    fields.retain(|_, value| ![Value::Null, json!([]), json!({})].contains(value));
    let mut value = Some(fields).filter(|fields| !fields.is_empty()).map(Value::Object);
    value.iter_mut().for_each(Value::sort_all_objects);
    Ok(value.map(|value| value.to_string()))
}

impl SubmittedSchema {
    fn read(body: &str) -> Result<Self, Error> {
        let body: Body = from_json(body)?;
        let schema_type = match body.schema_type.as_deref() {
            None | Some("") => Format::Avro,
            Some(name) => Format::from_name(name)
                .ok_or_else(|| invalid_schema("schemaType must be AVRO, PROTOBUF or JSON"))?,
        };
        let schema = body.schema.filter(|text| !text.trim().is_empty());
        let references = body.references.unwrap_or_default();
        if references.len() > REFERENCES_MAX {
            let message = format!("A schema may have {REFERENCES_MAX} references.");
            return Err(Error::new(code::TOO_LARGE, message));
        }
        let content = Content {
            schema_type,
            schema: schema.ok_or_else(|| invalid_schema("the field \"schema\" is empty"))?.into(),
            references,
            metadata: normalize_annotation("metadata", body.metadata)?,
            rule_set: normalize_annotation("ruleSet", body.rule_set)?,
        };
        let id = body.id.filter(|id| *id >= 0);
        let version = body.version.filter(|version| *version > 0);
        Ok(Self { content, id, version })
    }
}

impl ParsedSchema {
    /// The versions of the subject that have this schema, newest first for each of its ids.
    fn existing_versions<'a>(
        &self,
        store: &'a Store,
        subject: &'a Name,
        with_legacy_forms: bool,
    ) -> Vec<&'a VersionEntry> {
        let context = context_of(subject);
        let ids = self
            .forms
            .iter()
            .chain(self.legacy_forms.iter().filter(|_| with_legacy_forms))
            .flat_map(|(guid, form)| store.ids_of(context, *guid, form));
        ids.flat_map(|id| store.uses_in_subject(subject, id).rev()).collect()
    }
}

/// The versions of a subject that differ from `submitted` only in spacing and comments.
fn equivalent_versions(
    view: &View,
    subject: &str,
    submitted: &Content,
    deadline: Instant,
) -> Result<Vec<Form>, Error> {
    let mut all: Vec<Form> = view.read(|store| {
        let schemas = store.versions(subject, true).filter_map(|version| store.schema_of(version));
        Ok(schemas.filter_map(|schema| Some((schema.guid, schema.content.clone()?))).collect())
    })?;
    let tokens = submitted.source().tokens();
    all.retain(|(_, stored)| {
        Instant::now() < deadline
            && **stored == Content { schema: Arc::clone(&stored.schema), ..submitted.clone() }
            && stored.source().tokens() == tokens
    });
    Ok(all)
}

/// The versions that a new one is compared with, newest first.
fn predecessors(store: &Store, subject: &str, level: Level) -> Vec<VersionEntry> {
    let count = match level {
        Level::None => 0,
        _ if level.is_transitive() => usize::MAX,
        _ => 1,
    };
    store.versions(subject, false).rev().take(count).cloned().collect()
}

impl RequestHandler<'_> {
    async fn read_body(&self) -> Result<SubmittedSchema, Error> {
        let body = self.body.to_owned();
        self.work.parsing.run(self.user, move || SubmittedSchema::read(&body)).await
    }

    /// Resolves the references, and parses the schema. `may_be_registered` says that a registry may
    /// have accepted the schema before, as in a look-up or an import. It may then refer to
    /// soft-deleted versions.
    async fn resolve_and_parse(
        &self,
        subject: &Name,
        submitted: &SubmittedSchema,
        may_be_registered: bool,
    ) -> Result<ParsedSchema, Error> {
        let context = context_of(subject);
        for reference in &submitted.content.references {
            let name = qualify(context, &reference.subject);
            self.rights.require(Operation::Read, Resource::subject(&name))?;
        }
        let mut content = submitted.content.clone();
        let (bundle, checked_state) = self.view.read(|store| {
            let mut targets = Vec::new();
            for reference in &mut content.references {
                let name = qualify(context, &reference.subject);
                let target = match reference.version {
                    -1 => store.select(&name, Selector::Latest, false),
                    number => store.select(&name, Selector::Number(number), may_be_registered),
                };
                if target.is_err() && may_be_registered && self.route.flag("keepInvalid") {
                    continue;
                }
                let target = target
                    .map_err(|_| purlin_schema::Error::MissingReference(reference.clone()))?;
                reference.version = target.version;
                targets.push(target.clone());
            }
            let checked_state = CheckedState::new(store, subject, targets);
            Ok((ResolvedSchema::new(store, context, Arc::new(content))?, checked_state))
        })?;
        // The subject's `normalize` setting is ignored for an import, because records can name the
        // schema by its GUID, which depends on the text.
        let is_import = may_be_registered && matches!(self.route.op, Op::Register(_));
        let normalize = self.route.flag("normalize")
            || (!is_import && checked_state.config.normalize == Some(true));
        let view = self.view.clone();
        let subject = Arc::clone(subject);
        let deadline = self.deadline;
        let parse = move || {
            let schema = match bundle.parse_as(true) {
                Err(error) if bundle.content.schema.len() > TEXT_BYTES_MAX => return Err(error),
                result => result,
            };
            let lenient = schema.clone().or_else(|_| bundle.parse());
            let form = |stored: purlin_schema::Source| {
                let schema = stored.text;
                let references = stored.references;
                let content = Content { schema, references, ..Content::clone(&bundle.content) };
                (content.guid(), Arc::new(content))
            };
            let mut forms = Vec::new();
            let mut legacy_forms = Vec::new();
            if let Ok(schema) = &lenient {
                // A text that is already normalized is looked for in both spellings, because its
                // unnormalized spelling can differ: a proto2 schema gains a `syntax` line.
                let is_normal = schema.stored(true) == bundle.content.source();
                let first = normalize || (is_normal && may_be_registered);
                for normalize in
                    [first, !first].into_iter().take(1 + usize::from(normalize || is_normal))
                {
                    let stored = schema.stored(normalize);
                    let before = schema.stored_with_map_fields(normalize);
                    legacy_forms.extend((before != stored).then(|| form(before)));
                    forms.push(form(stored));
                }
            }
            if schema.is_err() {
                forms.push(form(bundle.content.source()));
                forms.extend(equivalent_versions(&view, &subject, &bundle.content, deadline)?);
            }
            Ok(ParsedSchema {
                schema,
                lenient_parse_error: lenient.err(),
                forms,
                legacy_forms,
                checked_state,
            })
        };
        self.work.parsing.run(self.user, parse).await
    }

    /// Checks `new` for compatibility with `versions`. Returns the reasons why it conflicts with
    /// the first incompatible one, or an empty list.
    async fn conflicts(
        &self,
        new: &Schema,
        versions: Vec<VersionEntry>,
        config: Config,
    ) -> Result<Vec<String>, Error> {
        if versions.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.view.clone();
        let new = new.clone();
        let deadline = self.deadline;
        let level = config.level.unwrap_or_default();
        let policy = config.policy.unwrap_or_default();
        let compare = move || {
            for version in versions {
                if Instant::now() >= deadline {
                    return Err(timed_out());
                }
                let old = view.read(|store| {
                    let content =
                        store.schema_of(&version).and_then(|schema| schema.content.clone());
                    let context = context_of(&version.subject);
                    content.map(|content| ResolvedSchema::new(store, context, content)).transpose()
                })?;
                // The version may have been hard-deleted meanwhile.
                let Some(old) = old else { continue };
                let reasons = match old.parse() {
                    Ok(old) => purlin_schema::incompatibilities(&new, &old, level, policy),
                    Err(_) if level == Level::None => continue,
                    Err(error) => vec![format!(
                        "it cannot be compared ({}); set the level to NONE",
                        error.message
                    )],
                };
                if !reasons.is_empty() {
                    let name = |reason| format!("version {}: {reason}", version.version);
                    return Ok(reasons.into_iter().take(MESSAGES_MAX).map(name).collect());
                }
            }
            Ok(Vec::new())
        };
        self.work.parsing.run(self.user, compare).await
    }

    /// Registers the request's schema under `subject`, and returns the response's body.
    pub(crate) async fn register(&self, subject: &Name) -> Result<String, Error> {
        let submitted = self.read_body().await?;
        let _turn = self.work.lock_subject(subject).await;
        loop {
            if let Some(item) = self.try_register(subject, &submitted).await? {
                return self.render(&item, context_of(subject), false).await;
            }
        }
    }

    /// Makes one attempt to register. Returns `None` if the state changed during the checks.
    async fn try_register(
        &self,
        subject: &Name,
        submitted: &SubmittedSchema,
    ) -> Result<Option<Item>, Error> {
        let mode = self.view.read(|store| Ok(store.mode(subject)))?;
        // Id 0 counts as absent except in IMPORT mode, because some clients write 0 for a missing
        // id.
        let id = submitted.id.filter(|id| *id > 0 || mode == Mode::Import);
        let allowed = check_mode(mode, subject, id.is_some());
        let candidate = match self.resolve_and_parse(subject, submitted, id.is_some()).await {
            Err(error) if error.status() < 500 => return allowed.and(Err(error)),
            other => other?,
        };
        let config = candidate.checked_state.config;
        let (existing, predecessors) = self.view.read(|store| {
            let is_match = |entry: &&VersionEntry| {
                !entry.deleted
                    && id.is_none_or(|id| id == entry.id)
                    && submitted.version.is_none_or(|version| version == entry.version)
            };
            let existing = candidate
                .existing_versions(store, subject, mode != Mode::ReadWrite)
                .into_iter()
                .find(is_match);
            // A schema that is stored in one of its `legacy_forms` needs no new compatibility
            // check.
            let is_stored = candidate
                .existing_versions(store, subject, true)
                .iter()
                .any(|version| !version.deleted);
            let level = config.level.filter(|_| {
                id.is_none()
                    && existing.is_none()
                    && (candidate.legacy_forms.is_empty() || !is_stored)
            });
            Ok((
                existing.map(|version| Item::of_version(store, version)).transpose()?,
                predecessors(store, subject, level.unwrap_or(Level::None)),
            ))
        })?;
        // An existing version is returned even in a mode that forbids registrations. A producer's
        // serializer registers its schema to learn the id, and would otherwise fail.
        if existing.is_some() {
            return Ok(existing);
        }
        allowed?;
        let conflicts = match (id, &candidate.lenient_parse_error) {
            (None, _) => self.conflicts(&candidate.schema.clone()?, predecessors, config).await?,
            (Some(_), Some(error)) if !self.route.flag("keepInvalid") => return Err(error.clone()),
            (Some(_), _) => Vec::new(),
        };
        if !conflicts.is_empty() {
            let message = format!(
                "Schema being registered is incompatible with an earlier schema for subject \
                 '{subject}' under {}: {}",
                config.level.unwrap_or_default(),
                conflicts.join("; ")
            );
            return Err(Error::new(code::INCOMPATIBLE, message));
        }
        let ParsedSchema { mut forms, checked_state, .. } = candidate;
        let (guid, content) = forms.swap_remove(0);
        let is_nearly_full = self.view.read(|store| Ok(store.bytes() > STORE_BYTES_MAX / 4 * 3))?;
        // A user with restricted rights may add only a limited share of the registry's bytes.
        if self.rights.is_restricted()
            && !self.coordinators.admit(
                Principal::user(self.user).as_str(),
                content.bytes(),
                is_nearly_full,
            )
        {
            return Err(Error::new(
                code::TOO_LARGE,
                "This user has had their share of the registry's memory; hard-delete unused versions.",
            ));
        }
        let registration = Registration {
            subject: Arc::clone(subject),
            content: Arc::clone(&content),
            guid,
            id,
            version: submitted.version,
            checked_state,
        };
        Ok(match self.view.write(Change::Register(Box::new(registration))).await? {
            Outcome::Registered(version) => {
                let registered = format!("version {} with id {}", version.version, version.id);
                let draft = event(kind::SCHEMA_CHANGED, subject).detail("registered");
                (self.record)(draft.became(Some(registered)));
                Some(Item { id: version.id, version: Some(version), guid, content })
            }
            _ => None,
        })
    }

    /// Finds the version of the subject that has the submitted schema.
    pub(crate) async fn look_up(&self, subject: &Name) -> Result<String, Error> {
        let deleted = self.route.flag("deleted");
        let submitted = self.read_body().await?;
        self.view.read(|store| store.select(subject, Selector::Latest, deleted).map(drop))?;
        let candidate = self.resolve_and_parse(subject, &submitted, true).await?;
        let item = self.view.read(|store| {
            let all = candidate.existing_versions(store, subject, true).into_iter();
            let best_match = all
                .filter(|version| deleted || !version.deleted)
                .min_by_key(|version| version.deleted);
            Item::of_version(
                store,
                best_match.ok_or_else(|| {
                    candidate.lenient_parse_error.clone().unwrap_or_else(no_schema)
                })?,
            )
        })?;
        self.render(&item, context_of(subject), false).await
    }

    /// Tests the submitted schema for compatibility with `version`, or else with the versions that
    /// the subject's level selects.
    pub(crate) async fn check(
        &self,
        subject: &Name,
        version: Option<Selector>,
    ) -> Result<String, Error> {
        let submitted = self.read_body().await?;
        let (config, versions) = self.view.read(|store| {
            let config = store.config(subject);
            let versions = match version {
                None => predecessors(store, subject, config.level.unwrap_or_default()),
                Some(Selector::Latest) => predecessors(store, subject, Level::Backward),
                Some(number) => {
                    let missing = |error| Error { code: code::NO_VERSION, ..error };
                    vec![store.select(subject, number, false).map_err(missing)?.clone()]
                }
            };
            Ok((config, versions))
        })?;
        let candidate = self.resolve_and_parse(subject, &submitted, false).await?;
        let is_stored = |store: &Store| {
            Ok(candidate
                .existing_versions(store, subject, true)
                .iter()
                .any(|version| !version.deleted))
        };
        let messages = match &candidate.schema {
            Ok(schema) => self.conflicts(schema, versions, config).await?,
            Err(_) if self.view.read(is_stored)? => Vec::new(),
            Err(error) => return Err(error.clone()),
        };
        let mut result = json!({ "is_compatible": messages.is_empty() });
        if self.route.flag("verbose") {
            result["messages"] = messages.into();
        }
        Ok(result.to_string())
    }
}
