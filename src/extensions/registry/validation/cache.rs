//! Caches the registry leader's responses about schema ids, so that most produced batches are
//! validated without a call to the leader.

use crate::lookup::Lookup;
use crate::state::subject::Name;
use purlin_base::env::sync::Mutex;
use purlin_schema::Schema;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A cached id is checked with the leader again after this long. That is how a node learns that a
/// schema was permanently deleted.
const REVALIDATE_MS: u64 = 2_000;
/// The most ids that one node caches. The cache is emptied when it is full.
const KNOWN_IDS_MAX: usize = 20_000;
/// The most bytes of the cached schemas' texts and subject names.
const KNOWN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// An id that is registered.
#[derive(Debug)]
pub(super) struct RegisteredSchema {
    /// The subjects under which the id is registered, among those that the lookup asked about.
    pub(super) subjects: BTreeSet<Name>,
    /// The parsed schema, if the validation needs it.
    pub(super) schema: Option<Schema>,
    /// The size of the schema's text, including the schemas that it refers to.
    pub(super) text_bytes: usize,
}

impl RegisteredSchema {
    fn bytes(&self) -> usize {
        self.text_bytes + self.subjects.iter().map(|name| name.len()).sum::<usize>()
    }
}

#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The cached responses, each with the time of its last check.
    registered: HashMap<Lookup, (Arc<RegisteredSchema>, Instant)>,
    /// The sum of `RegisteredSchema::bytes` over all entries.
    bytes: usize,
}

impl Cache {
    /// The cached response, and whether the caller must ask the leader again. Only one caller in
    /// each `REVALIDATE_MS` is told to.
    pub(super) fn get(&self, lookup: &Lookup) -> Option<(Arc<RegisteredSchema>, bool)> {
        let mut entries = self.0.lock();
        let (registered, checked) = entries.registered.get_mut(lookup)?;
        let is_due = checked.elapsed() >= Duration::from_millis(REVALIDATE_MS);
        if is_due {
            *checked = Instant::now();
        }
        Some((Arc::clone(registered), is_due))
    }

    pub(super) fn insert(&self, lookup: Lookup, registered: Arc<RegisteredSchema>) {
        let mut entries = self.0.lock();
        entries.remove(&lookup);
        if entries.registered.len() >= KNOWN_IDS_MAX
            || entries.bytes + registered.bytes() > KNOWN_BYTES_MAX
        {
            *entries = Entries::default();
        }
        entries.bytes += registered.bytes();
        entries.registered.insert(lookup, (registered, Instant::now()));
    }

    pub(super) fn forget(&self, lookup: &Lookup) {
        self.0.lock().remove(lookup);
    }
}

impl Entries {
    fn remove(&mut self, lookup: &Lookup) {
        self.bytes -=
            self.registered.remove(lookup).map_or(0, |(registered, _)| registered.bytes());
    }
}
