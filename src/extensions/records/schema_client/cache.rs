//! The schema registry client's cache: parsed schemas by id, and recent failures to look an id up.

use super::Error;
use purlin_base::env::sync::Mutex;
use purlin_schema::{Schema, SchemaId};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// The most parsed schemas that one client keeps. The oldest is evicted first.
const CACHED_SCHEMAS_MAX: usize = 1_000;
/// The most bytes of the cached schemas' texts, including the schemas that they refer to.
const CACHED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most ids whose failed look-up is remembered. Remembering a failure saves a request for each
/// further record with that id.
const CACHED_MISSES_MAX: usize = 1_000;
/// Milliseconds for which a failed look-up is remembered.
const MISS_AGE_MS: u64 = 5_000;

#[derive(Default)]
pub(super) struct Cache(Mutex<State>);

#[derive(Default)]
struct State {
    schemas: BTreeMap<SchemaId, Schema>,
    /// The ids of `schemas` with their sizes, oldest first.
    order: VecDeque<(SchemaId, usize)>,
    /// The sum of the sizes in `order`.
    bytes: usize,
    /// Failed look-ups. They are kept separately, so that binary data with random ids evicts no
    /// schema.
    misses: BTreeMap<SchemaId, (Instant, Error)>,
}

impl Cache {
    pub(super) fn get(&self, id: SchemaId) -> Option<Result<Schema, Error>> {
        let state = self.0.lock();
        if let Some(schema) = state.schemas.get(&id) {
            return Some(Ok(schema.clone()));
        }
        let (at, error) = state.misses.get(&id)?;
        (at.elapsed() < Duration::from_millis(MISS_AGE_MS)).then(|| Err(error.clone()))
    }

    pub(super) fn insert(&self, id: SchemaId, schema: Schema, bytes: usize) {
        let mut state = self.0.lock();
        if state.schemas.insert(id, schema).is_some() {
            return;
        }
        state.bytes += bytes;
        while (state.order.len() >= CACHED_SCHEMAS_MAX || state.bytes > CACHED_BYTES_MAX)
            && let Some((oldest, bytes)) = state.order.pop_front()
        {
            state.schemas.remove(&oldest);
            state.bytes -= bytes;
        }
        state.order.push_back((id, bytes));
    }

    pub(super) fn insert_miss(&self, id: SchemaId, error: Error) {
        let mut state = self.0.lock();
        if state.misses.len() >= CACHED_MISSES_MAX {
            state.misses.clear();
        }
        state.misses.insert(id, (Instant::now(), error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_schema::{Format, Source};

    #[test]
    fn the_oldest_schemas_make_way_and_misses_evict_none() {
        let source = Source { format: Format::Avro, text: "\"long\"".into(), references: vec![] };
        let schema = Schema::parse(&source, &|_| None).expect("valid");
        let cache = Cache::default();
        let has = |id| matches!(cache.get(SchemaId::Id(id)), Some(Ok(_)));
        for id in 0..=CACHED_SCHEMAS_MAX as i32 {
            cache.insert(SchemaId::Id(id), schema.clone(), 1);
        }
        for id in 1..=2 * CACHED_MISSES_MAX as i32 {
            cache.insert_miss(SchemaId::Id(-id), Error::Absent);
        }
        assert!(!has(0) && has(1));
        assert!(cache.0.lock().misses.len() <= CACHED_MISSES_MAX);
        cache.insert(SchemaId::Id(5_000), schema, 2 * CACHED_BYTES_MAX);
        assert!(has(5_000));
        assert_eq!(cache.0.lock().schemas.len(), 1);
    }
}
