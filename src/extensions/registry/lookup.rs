//! The question about a schema id that a node asks the registry's leader while it validates
//! produced records, and the leader's response.

use crate::resolved_schema::ResolvedSchema;
use crate::state::subject::Name;
use crate::state::{Error, SchemaEntry, Store, code};
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree};
use purlin_schema::{Guid, SchemaId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most subjects in the response to a `Subjects::Prefixed` lookup. The subject name strategies
/// that use the record's name make such lookups.
const SUBJECTS_PER_ID_MAX: usize = 1_000;

/// Asks under which subjects an id of the default context is registered.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Lookup {
    pub(super) id: Id,
    pub(super) subjects: Subjects,
    /// Whether the response should include the schema itself.
    pub(super) wants_schema: bool,
}

/// [`SchemaId`], as it travels between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Id {
    Number(i32),
    Guid([u8; 16]),
}

impl From<SchemaId> for Id {
    fn from(id: SchemaId) -> Self {
        match id {
            SchemaId::Id(number) => Self::Number(number),
            SchemaId::Guid(guid) => Self::Guid(guid.0),
        }
    }
}

/// The subjects that a topic's subject name strategy can lead to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Subjects {
    /// The one subject with this name.
    Exactly(Name),
    /// Subjects that consist of this prefix and the name of a record.
    Prefixed(Name),
}

/// The leader's response for an id that exists. Soft-deleted versions count.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LookupResponse {
    /// The subjects under which the id is registered, among those that the lookup asked about.
    pub(super) subjects: BTreeSet<Name>,
    /// The schema with its references, if the lookup asked for it.
    pub(super) bundle: Option<ResolvedSchema>,
}

impl Lookup {
    /// Whether this response is final, so that no later registration could make a record valid that
    /// the response rejects.
    pub(super) fn is_settled_by(&self, response: &LookupResponse) -> bool {
        matches!(self.subjects, Subjects::Exactly(_)) && !response.subjects.is_empty()
    }
}

/// Handles a lookup, on the leader.
pub(super) fn find(store: &Store, lookup: &Lookup) -> Result<LookupResponse, Error> {
    let schemas: Vec<&SchemaEntry> = match lookup.id {
        Id::Number(id) => store.schema("", id).into_iter().collect(),
        Id::Guid(guid) => {
            store.with_guid(Guid(guid)).filter(|schema| schema.context.is_empty()).collect()
        }
    };
    let content = schemas.iter().find_map(|schema| schema.content.clone());
    let content = content.ok_or_else(|| Error::new(code::NO_SCHEMA, "it is not registered"))?;
    let subjects: BTreeSet<Name> = match &lookup.subjects {
        Subjects::Exactly(name) => {
            if !schemas.iter().any(|schema| store.uses_in_subject(name, schema.id).next().is_some())
            {
                let message = format!("it is not registered under subject '{name}'");
                return Err(Error::new(code::NO_SCHEMA, message));
            }
            Tree::of([Arc::clone(name)])
        }
        Subjects::Prefixed(prefix) => {
            let names = schemas
                .iter()
                .flat_map(|schema| store.uses("", schema.id))
                .map(|version| &version.subject);
            let mut names: Vec<&Name> = names.filter(|name| name.starts_with(&**prefix)).collect();
            // Subjects that end in `-key` or `-value` go last, so the limit drops them first. A
            // popular schema has such a subject for each topic that uses it, and these subjects
            // rarely contain a record's name.
            names.sort_dyn_by_key(|name| name.ends_with("-key") || name.ends_with("-value"));
            names.into_iter().take(SUBJECTS_PER_ID_MAX).cloned().collect_tree()
        }
    };
    let bundle =
        lookup.wants_schema.then(|| ResolvedSchema::new(store, "", content)).transpose()?;
    Ok(LookupResponse { subjects, bundle })
}
