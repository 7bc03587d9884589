//! Checks the keys and values of a produced batch against the schemas that they name. A *pass* over
//! the batch never waits: it lists the schema ids that the registry's leader must be asked about,
//! and the caller runs another pass with the responses.

use super::cache::{Cache, RegisteredSchema};
use crate::lookup::{Lookup, Subjects};
use purlin_base::protocol::records::{BatchError, RecordView};
use purlin_metadata::state::configs::validation::{SubjectStrategy, Validation};
use purlin_schema::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER, WorkBudget};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A pass stops once it has found this many ids to look up.
const LOOKUPS_PER_PASS_MAX: usize = 64;
/// The most rejected records that a produce response names.
const REJECTED_RECORDS_MAX: usize = 100;

/// The magic byte and a 4-byte id.
const PREFIX_BYTES: usize = 5;

/// The checks of one batch.
pub(super) struct Scan<'a> {
    cache: &'a Cache,
    /// The checks of keys and of values, each `None` if the topic does not validate them.
    parts: [Option<FieldValidator>; 2],
}

/// The checks of a batch's keys, or of its values.
struct FieldValidator {
    /// 0 for keys, and 1 for values.
    index: usize,
    /// The subjects under which a record's schema may be registered.
    subjects: Subjects,
    /// Whether the payload is checked against the schema, and not only the schema's id.
    is_full: bool,
    /// What is known of each schema id that the batch has named so far.
    ids: BTreeMap<SchemaId, SchemaLookup>,
    /// The last accepted magic byte and id. It is set only if the payload is not checked, so that
    /// records with the same prefix can be skipped.
    accepted_prefix: Option<[u8; PREFIX_BYTES]>,
    /// The last accepted id and Protobuf message path, for strategies that derive the subject from
    /// the record's name. The same pair needs no second check of its subject.
    accepted_name: Option<(SchemaId, Vec<u32>)>,
}

/// What is known of one schema id.
enum SchemaLookup {
    /// A response from this node's cache, which may lack subjects that were registered since.
    Cached(Arc<RegisteredSchema>),
    /// The leader's response for this batch.
    Fresh(Result<Arc<RegisteredSchema>, String>),
    /// The id is waiting for a lookup on the leader.
    Requested,
}

/// An id that the leader must be asked about.
pub(super) struct PendingLookup {
    /// 0 if a key names the id, and 1 if a value does.
    part: usize,
    id: SchemaId,
    pub(super) lookup: Lookup,
    /// The cached response, if the id is looked up only because that response has become too old.
    pub(super) stale: Option<Arc<RegisteredSchema>>,
}

#[derive(Default)]
pub(super) struct PassResult {
    /// Each record's index in the batch, and the reason.
    pub(super) rejected: Vec<(usize, String)>,
    /// The ids that the leader must be asked about before the next pass.
    pub(super) missing: Vec<PendingLookup>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(topic: &str, rules: Validation, cache: &'a Cache) -> Self {
        let part = |index: usize, strategy| FieldValidator {
            index,
            subjects: match strategy {
                SubjectStrategy::TopicName => {
                    Subjects::Exactly(format!("{topic}-{}", FIELD_NAMES[index]).into())
                }
                SubjectStrategy::RecordName => Subjects::Prefixed("".into()),
                SubjectStrategy::TopicRecordName => Subjects::Prefixed(format!("{topic}-").into()),
            },
            is_full: rules.is_full,
            ids: BTreeMap::new(),
            accepted_prefix: None,
            accepted_name: None,
        };
        Self {
            cache,
            parts: [rules.key.map(|rule| part(0, rule)), rules.value.map(|rule| part(1, rule))],
        }
    }

    /// Stores the leader's response to the lookup `missing`, for the next pass.
    pub(super) fn record_lookup(
        &mut self,
        missing: &PendingLookup,
        response: Result<Arc<RegisteredSchema>, String>,
    ) {
        if let Some(part) = &mut self.parts[missing.part] {
            // If the id was looked up because its cached response was too old, `response` may be
            // that old one again, which the lookup returns if the leader does not answer. So it
            // does not count as `Fresh`. A `Fresh` response that lacks a subject rejects the
            // record, and the subject may have been registered since the old response.
            let lookup = match response {
                Ok(registered) if missing.stale.is_some() => SchemaLookup::Cached(registered),
                response => SchemaLookup::Fresh(response),
            };
            part.ids.insert(missing.id, lookup);
        }
    }

    /// Checks the records against the known ids. The batch is valid if none is rejected and no id
    /// is missing.
    pub(super) fn pass(
        &mut self,
        mut records: &[u8],
        count: usize,
        budget: &WorkBudget<'_>,
    ) -> Result<PassResult, BatchError> {
        let mut pass = PassResult::default();
        for index in 0..count {
            let record = RecordView::take(&mut records)?;
            for (part, data) in self.parts.iter_mut().zip([record.key, record.value]) {
                // A null key, and a tombstone, have no schema.
                let (Some(part), Some(data)) = (part, data) else { continue };
                if !record.has_headers()
                    && part.accepted_prefix.is_some()
                    && data.first_chunk() == part.accepted_prefix.as_ref()
                {
                    continue;
                }
                let header = record.last_header([KEY_HEADER, VALUE_HEADER][part.index])?;
                if let Err(reason) = part.check(self.cache, header, data, budget, &mut pass.missing)
                {
                    let reason = format!("the {} is invalid: {reason}", FIELD_NAMES[part.index]);
                    pass.rejected.push((index, reason));
                    break;
                }
            }
            if budget.exceeded().is_some()
                || pass.rejected.len() >= REJECTED_RECORDS_MAX
                || pass.missing.len() >= LOOKUPS_PER_PASS_MAX
            {
                break;
            }
        }
        Ok(pass)
    }
}

const FIELD_NAMES: [&str; 2] = ["key", "value"];

impl FieldValidator {
    fn lookup(&self, id: SchemaId) -> Lookup {
        let wants_schema = self.is_full || matches!(self.subjects, Subjects::Prefixed(_));
        Lookup { id: id.into(), subjects: self.subjects.clone(), wants_schema }
    }

    /// Adds a lookup of `id` to `missing`, and marks the id as requested.
    fn request(
        &mut self,
        id: SchemaId,
        stale: Option<Arc<RegisteredSchema>>,
        missing: &mut Vec<PendingLookup>,
    ) {
        missing.push(PendingLookup { part: self.index, id, lookup: self.lookup(id), stale });
        self.ids.insert(id, SchemaLookup::Requested);
    }

    /// Checks one key or value. An id that awaits a lookup in `missing` passes for now.
    fn check(
        &mut self,
        cache: &Cache,
        header: Option<&[u8]>,
        data: &[u8],
        budget: &WorkBudget<'_>,
        missing: &mut Vec<PendingLookup>,
    ) -> Result<(), String> {
        let framed = Framed::parse(header, data).map_err(|error| error.to_string())?;
        let id = framed.id;
        if !self.ids.contains_key(&id) {
            match cache.get(&self.lookup(id)) {
                Some((registered, false)) => {
                    _ = self.ids.insert(id, SchemaLookup::Cached(registered))
                }
                stale => self.request(id, stale.map(|(registered, _)| registered), missing),
            }
        }
        let explain = |cause: &dyn std::fmt::Display| format!("schema {id}: {cause}");
        let (registered, is_fresh) = match self.ids.get(&id) {
            None | Some(SchemaLookup::Requested) => return Ok(()),
            Some(SchemaLookup::Cached(registered)) => (registered, false),
            Some(SchemaLookup::Fresh(Ok(registered))) => (registered, true),
            Some(SchemaLookup::Fresh(Err(cause))) => return Err(explain(cause)),
        };
        let Some(schema) = &registered.schema else {
            if header.is_none() && matches!(id, SchemaId::Id(_)) {
                self.accepted_prefix = data.first_chunk().copied();
            }
            return Ok(());
        };
        let body = framed.body(schema.format()).map_err(|error| explain(&error))?;
        if let Subjects::Prefixed(prefix) = &self.subjects
            && self.accepted_name.as_ref().is_none_or(|last| last.0 != id || last.1 != body.path)
        {
            let name = schema.record_name(&body.path);
            let name = name.ok_or_else(|| explain(&"the subject strategy needs a named record"))?;
            let subject = format!("{prefix}{name}");
            if !registered.subjects.contains(subject.as_str()) {
                if is_fresh {
                    return Err(explain(&format!(
                        "it is not registered under subject '{subject}'"
                    )));
                }
                self.request(id, None, missing);
                return Ok(());
            }
            self.accepted_name = Some((id, body.path.clone()));
        }
        // The payload is not checked while an id is missing, because another pass follows.
        if self.is_full && missing.is_empty() {
            schema.validate_within(&body, budget).map_err(|error| explain(&error))?;
        }
        Ok(())
    }
}
