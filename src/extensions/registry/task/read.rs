//! Serves the schema registry's reads of schemas and versions, and its listings, on the leader.
//!
//! A *context* is a namespace of subjects and ids. The default context is stored as "" and shown as
//! ".". The *uses* of a schema are the subject versions that have it. A soft-deleted version can
//! still be read on request, and a hard-deleted one is gone.

use super::RequestHandler;
use crate::access::Rights;
use crate::body::{response_too_large, to_json};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::resolved_schema::ResolvedSchema;
use crate::route::{Listing, Route};
use crate::state::subject::{Name, context_of, qualify, split_prefix};
use crate::state::{Content, Error, SchemaEntry, Selector, Store, VersionEntry, View, code};
use purlin_base::ordered::CollectTree as _;
use purlin_schema::{Format, Guid, Reference};
use purlin_security::access::Operation;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A schema that is not hard-deleted. `version` is set if it was read as a version of a subject.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) version: Option<VersionEntry>,
    pub(crate) id: i32,
    pub(crate) guid: Guid,
    pub(crate) content: Arc<Content>,
}

/// The JSON form of an `Item`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SchemaResponse<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    guid: String,
    schema_type: Format,
    #[serde(skip_serializing_if = "<[Reference]>::is_empty")]
    references: &'a [Reference],
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a RawValue>,
    schema: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    /// The highest id in the schema's context, if the request has `fetchMaxId`.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_id: Option<i32>,
}

pub(crate) fn no_schema() -> Error {
    Error::new(code::NO_SCHEMA, "Schema not found.")
}

impl Item {
    fn of_schema(schema: Option<&SchemaEntry>) -> Result<Self, Error> {
        let schema = schema.ok_or_else(no_schema)?;
        let content = schema.content.clone().ok_or_else(no_schema)?;
        Ok(Self { version: None, id: schema.id, guid: schema.guid, content })
    }

    pub(crate) fn of_version(store: &Store, version: &VersionEntry) -> Result<Self, Error> {
        Ok(Self { version: Some(version.clone()), ..Self::of_schema(store.schema_of(version))? })
    }

    fn to_response(&self) -> SchemaResponse<'_> {
        let version = self.version.as_ref();
        let content = &*self.content;
        let raw = |json| serde_json::from_str(json).ok();
        SchemaResponse {
            subject: version.map(|entry| &*entry.subject),
            version: version.map(|entry| entry.version),
            id: version.map(|_| self.id),
            guid: self.guid.to_string(),
            schema_type: content.schema_type,
            references: &content.references,
            metadata: content.metadata.as_deref().and_then(raw),
            rule_set: content.rule_set.as_deref().and_then(raw),
            schema: &content.schema,
            deleted: version.and_then(|entry| entry.deleted.then_some(true)),
            max_id: None,
        }
    }
}

/// Returns the context in which to look up the schema `id`. The request's `subject` parameter or
/// its path may name one. Otherwise it is the first context in which that subject has the id, or
/// else the default context.
fn context_of_id(store: &Store, route: &Route, id: i32) -> Name {
    let (named_context, name) = split_prefix(route.text("subject").unwrap_or_default());
    if let Some(context) = named_context.or(route.context.as_deref()) {
        return context.into();
    }
    let has_id =
        |context: &&Name| store.uses_in_subject(&qualify(context, name), id).next().is_some();
    let first_context = if name.is_empty() { None } else { store.contexts().find(has_id) };
    first_context.cloned().unwrap_or_else(|| "".into())
}

impl RequestHandler<'_> {
    /// Renders the response for a schema, in the form that the query parameter `format` asks for.
    /// With `is_text_only`, the response is the schema's text without JSON around it.
    pub(crate) async fn render(
        &self,
        item: &Item,
        context: &str,
        is_text_only: bool,
    ) -> Result<String, Error> {
        let mut serialized = None;
        if self.route.text("format") == Some("serialized")
            && item.content.schema_type == Format::Protobuf
        {
            let content = Arc::clone(&item.content);
            let bundle = self.view.read(|store| ResolvedSchema::new(store, context, content))?;
            serialized =
                self.work.reading.run(self.user, move || Ok(bundle.parse()?.serialized())).await?;
        }
        let mut response = item.to_response();
        response.schema = serialized.as_deref().unwrap_or(response.schema);
        if self.route.flag("fetchMaxId") {
            response.max_id = Some(self.view.read(|store| Ok(store.highest_id(context)))?);
        }
        Ok(if is_text_only { response.schema.to_owned() } else { to_json(&response) })
    }

    pub(crate) async fn schema_by_id(&self, id: i32, is_text_only: bool) -> Result<String, Error> {
        let (item, context) = self.view.read(|store| {
            let context = context_of_id(store, self.route, id);
            let missing = |_| Error::new(code::NO_SCHEMA, format!("Schema {id} not found."));
            let item = Item::of_schema(store.schema(&context, id)).map_err(missing)?;
            self.rights
                .require_read_of_any(store.uses(&context, id).map(|version| &*version.subject))?;
            Ok((item, context))
        })?;
        self.render(&item, &context, is_text_only).await
    }

    pub(crate) async fn schema_by_guid(&self, guid: Guid) -> Result<String, Error> {
        let (item, context) = self.view.read(|store| {
            let schema = store.with_guid(guid).next().ok_or_else(no_schema)?;
            let uses =
                store.with_guid(guid).flat_map(|schema| store.uses(&schema.context, schema.id));
            self.rights.require_read_of_any(uses.map(|version| &*version.subject))?;
            Ok((Item::of_schema(Some(schema))?, Arc::clone(&schema.context)))
        })?;
        self.render(&item, &context, false).await
    }

    pub(crate) async fn version(
        &self,
        subject: &str,
        version: Selector,
        is_text_only: bool,
    ) -> Result<String, Error> {
        let deleted = self.route.flag("deleted");
        let item = self
            .view
            .read(|store| Item::of_version(store, store.select(subject, version, deleted)?))?;
        self.render(&item, context_of(subject), is_text_only).await
    }

    pub(crate) async fn list(&self, listing: Listing) -> Result<String, Error> {
        let view = self.view.clone();
        let route = self.route.clone();
        let rights = self.rights.clone();
        self.work
            .reading
            .run(self.user, move || Lister { view, route, rights }.list(&listing))
            .await
    }
}

/// Serves a listing. It copies names under the lock on the registry's state, and filters and
/// renders them outside that lock.
struct Lister {
    view: View,
    route: Route,
    rights: Rights,
}

impl Lister {
    fn list(&self, listing: &Listing) -> Result<String, Error> {
        match listing {
            Listing::Contexts => {
                let subjects = self.subjects(true)?;
                let visible = subjects.iter().filter(|(name, _)| self.may_describe(name));
                let named =
                    visible.map(|(name, _)| context_of(name)).filter(|context| !context.is_empty());
                let mut all: BTreeSet<&str> = named.chain(["."]).collect_tree();
                let prefix = self.route.text("contextPrefix").unwrap_or_default();
                all.retain(|context| context.starts_with(prefix));
                self.page(all.into_iter().map(|context| to_json(&context)))
            }
            Listing::Subjects => {
                let subjects = self.subjects(self.wants_deleted())?;
                let wanted = subjects.iter().filter(|(name, is_live)| {
                    !(*is_live && self.route.flag("deletedOnly")) && self.may_describe(name)
                });
                self.page(wanted.map(|(name, _)| to_json(name)))
            }
            Listing::Schemas => self.schemas(),
            Listing::Versions(subject) => {
                let deleted = self.wants_deleted();
                let only = self.route.flag("deletedOnly");
                let numbers: Vec<i32> = self.view.read(|store| {
                    store.select(subject, Selector::Latest, deleted)?;
                    let wanted =
                        store.versions(subject, deleted).filter(|entry| entry.deleted || !only);
                    Ok(wanted.map(|entry| entry.version).collect())
                })?;
                self.page(numbers.iter().map(i32::to_string))
            }
            Listing::ReferencedBy(subject, version) => {
                let deleted = self.wants_deleted();
                let ids: BTreeSet<i32> = self.view.read(|store| {
                    let is_exact = *version != Selector::Latest;
                    let version = store.select(subject, *version, deleted || is_exact)?.version;
                    let referrers = store.referrers(subject, Some(version));
                    Ok(referrers
                        .filter(|referrer| deleted || !referrer.deleted)
                        .map(|referrer| referrer.id)
                        .collect_tree())
                })?;
                self.page(ids.iter().map(i32::to_string))
            }
            Listing::VersionsOfId(id) => {
                let pair = |entry: &VersionEntry| json!({"subject": entry.subject, "version": entry.version});
                self.page(self.uses(*id)?.iter().map(|version| pair(version).to_string()))
            }
            Listing::SubjectsOfId(id) => {
                let names: BTreeSet<Name> =
                    self.uses(*id)?.into_iter().map(|version| version.subject).collect_tree();
                self.page(names.iter().map(to_json))
            }
            Listing::IdsOfGuid(guid) => {
                let ids: Vec<(Name, i32)> = self.view.read(|store| {
                    store.with_guid(*guid).next().ok_or_else(no_schema)?;
                    let visible_schemas = store.with_guid(*guid).filter(|schema| {
                        store
                            .uses(&schema.context, schema.id)
                            .any(|version| self.may_describe(&version.subject))
                    });
                    Ok(visible_schemas
                        .map(|schema| (Arc::clone(&schema.context), schema.id))
                        .collect())
                })?;
                self.page(ids.iter().map(|(context, id)| {
                    let context: &str = if context.is_empty() { "." } else { context };
                    json!({ "context": context, "id": id }).to_string()
                }))
            }
        }
    }

    fn may_describe(&self, subject: &str) -> bool {
        self.rights.allows(Operation::Describe, subject)
    }

    fn wants_deleted(&self) -> bool {
        self.route.flag("deleted") || self.route.flag("deletedOnly")
    }

    /// The subjects that the parameter `subjectPrefix` selects, each with whether it has an
    /// undeleted version. All contexts are searched if the prefix starts with `:*:`, or if the
    /// request has neither a prefix nor a context. `deleted` includes soft-deleted subjects.
    fn subjects(&self, deleted: bool) -> Result<Vec<(Name, bool)>, Error> {
        let context = self.route.context.as_deref();
        let given = self.route.text("subjectPrefix").filter(|prefix| !prefix.is_empty());
        let given = given.unwrap_or(if context.is_some() { "" } else { ":*:" });
        let anywhere = given.strip_prefix(":*:");
        let prefix = qualify(context.unwrap_or(""), given);
        let is_wanted = |name: &str| match anywhere {
            Some(prefix) => split_prefix(name).1.starts_with(prefix),
            None => context_of(name) == context_of(&prefix),
        };
        let start: &str = if anywhere.is_some() { "" } else { &prefix };
        self.view.read(|store| {
            let all = store.subjects(start);
            let wanted = all.filter(|(name, is_live)| (deleted || *is_live) && is_wanted(name));
            Ok(wanted.map(|(name, is_live)| (Arc::clone(name), is_live)).collect())
        })
    }

    fn schemas(&self) -> Result<String, Error> {
        let deleted = self.wants_deleted();
        let mut subjects = self.subjects(deleted)?;
        subjects.retain(|(name, _)| self.rights.allows(Operation::Read, name));
        let (offset, limit) = self.window()?;
        let count = if self.route.flag("latestOnly") { 1 } else { usize::MAX };
        let items: Vec<Item> = self.view.read(|store| {
            let versions = subjects.iter().flat_map(|(name, _)| {
                let newest: Vec<_> = store.versions(name, deleted).rev().take(count).collect();
                newest.into_iter().rev()
            });
            versions
                .skip(offset)
                .take(limit)
                .map(|version| Item::of_version(store, version))
                .collect()
        })?;
        array(items.iter().map(|item| to_json(&item.to_response())))
    }

    /// The subject versions that have the schema `id`, and that the caller may describe.
    fn uses(&self, id: i32) -> Result<Vec<VersionEntry>, Error> {
        let deleted = self.wants_deleted();
        let mut uses: Vec<VersionEntry> = self.view.read(|store| {
            let context = context_of_id(store, &self.route, id);
            Item::of_schema(store.schema(&context, id))?;
            Ok(store
                .uses(&context, id)
                .filter(|version| deleted || !version.deleted)
                .cloned()
                .collect())
        })?;
        uses.retain(|version| self.may_describe(&version.subject));
        Ok(uses)
    }

    /// Reads the query parameters `offset` and `limit`.
    fn window(&self) -> Result<(usize, usize), Error> {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let offset = self.route.number("offset")?;
        let limit = self.route.number("limit")?;
        Ok((offset.map_or(0, size), limit.map_or(usize::MAX, size)))
    }

    /// Renders as a JSON array those `items` that `offset` and `limit` select.
    fn page(&self, items: impl Iterator<Item = String>) -> Result<String, Error> {
        let (offset, limit) = self.window()?;
        array(items.skip(offset).take(limit))
    }
}

/// Joins JSON values into an array. Fails if the response would grow too large.
fn array(items: impl Iterator<Item = String>) -> Result<String, Error> {
    let mut text = String::from("[");
    for item in items {
        if text.len() > RESPONSE_BYTES_MAX {
            return Err(response_too_large());
        }
        if text.len() > 1 {
            text.push(',');
        }
        text.push_str(&item);
    }
    Ok(text + "]")
}
