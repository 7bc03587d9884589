//! Checks produced batches against the registry.
//!
//! `scan` checks a batch's records against the schema ids that this node knows, and lists the
//! unknown ids. Those are looked up on the registry's leader, and the batch is checked again.
//! `cache` keeps only the ids that were found. A batch is *postponed* if its producer is told to
//! retry because the registry is unavailable.

mod cache;
mod scan;

use crate::body::timed_out;
use crate::call::Call;
use crate::forward::Forwarder;
use crate::limits::DECOMPRESSED_BYTES_MAX;
use crate::lookup::{Lookup, LookupResponse};
use crate::route::CallKind;
use crate::state::Error;
use crate::status::Status;
use crate::work::WorkerPools;
use cache::{Cache, RegisteredSchema};
use purlin_base::env::sync::Mutex;
use purlin_base::env::usage;
use purlin_base::protocol::records::{BatchError, BatchHeader, unpack_records};
use purlin_base::types::{LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition};
use purlin_broker::handles::Handles;
use purlin_broker::kafka::{Decoder, Rejection};
use purlin_broker::limits::BATCH_CPU_MS_MAX;
use purlin_metadata::state::configs::validation::Validation;
use purlin_schema::{Exceeded, WorkBudget};
use purlin_storage::IncomingBatch;
use scan::{PendingLookup, Scan};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// How long a batch waits for the registry before its producer is told to retry.
const VALIDATION_MS_MAX: u64 = 2_000;
/// After a lookup has found the registry unavailable, further lookups fail at once for this long,
/// so that a request with many partitions waits only once.
const LOOKUP_PAUSE_MS: u64 = 250;
/// How long a batch waits for a cached id to be checked again. If the registry does not respond in
/// time, the id still counts as valid.
const REVALIDATE_WAIT_MS: u64 = 100;
/// The most producers for which a postponed batch is remembered.
const POSTPONED_MAX: usize = 10_000;

/// One producer in one partition, during one leadership.
type ProducerKey = (ProducerId, ProducerEpoch, TopicPartition, Option<LeaderEpoch>);

/// A node's state for validation.
#[derive(Debug)]
pub(super) struct Validator {
    /// What the node's services share. Validation reads the metadata from it.
    handles: Arc<Handles>,
    /// Sends lookups to the registry's leader.
    forwarder: Arc<Forwarder>,
    /// The pools in which fetched schemas are parsed.
    worker_pools: Arc<WorkerPools>,
    /// Counts the outcomes of batches, and notes whether the registry is unavailable.
    status: Arc<Status>,
    cache: Cache,
    /// For each producer, the base sequence of its earliest postponed batch. Later batches are
    /// postponed too until that one is sent again. Otherwise a later batch could be appended first,
    /// because the log accepts any sequence from a producer that it has not seen yet.
    postponed: Mutex<BTreeMap<ProducerKey, i32>>,
    /// Until when lookups fail at once, and why.
    lookup_pause: Mutex<Option<(Instant, Error)>>,
}

impl Validator {
    pub(super) fn new(
        handles: Arc<Handles>,
        forwarder: Arc<Forwarder>,
        worker_pools: Arc<WorkerPools>,
        status: Arc<Status>,
    ) -> Self {
        Self {
            handles,
            forwarder,
            worker_pools,
            status,
            cache: Cache::default(),
            postponed: Mutex::default(),
            lookup_pause: Mutex::default(),
        }
    }

    pub(super) async fn validate_batch(
        &self,
        partition: &TopicPartition,
        rules: Validation,
        batch: &[u8],
        decoder: Decoder<'_>,
    ) -> Result<(), Rejection> {
        // A malformed or corrupt batch passes here, so that the log rejects it with the same error
        // as on any other topic.
        let Ok(header) = BatchHeader::parse(batch) else { return Ok(()) };
        let writer = || -> ProducerKey {
            let epoch =
                self.handles.metadata.image().partition(partition).map(|state| state.leader_epoch);
            (header.producer_id, header.producer_epoch, partition.clone(), epoch)
        };
        let sequence = header.base_sequence.0;
        let awaited = {
            let postponed = self.postponed.lock();
            if postponed.is_empty() { None } else { postponed.get(&writer()).copied() }
        };
        let result = match awaited {
            Some(first) if first < sequence => {
                Err(Rejection::Unavailable("an earlier batch waits for it".to_owned()))
            }
            _ => self.check_batch(partition, rules, batch, decoder).await,
        };
        // The outcome is an index into `BATCH_OUTCOMES`.
        let outcome = match &result {
            Ok(()) => 0,
            Err(Rejection::Unavailable(_)) => 2,
            Err(_) if BatchHeader::parse_checked(batch).is_err() => return Ok(()),
            Err(_) => 1,
        };
        self.status.batches[outcome].fetch_add(1, Relaxed);
        if matches!(result, Err(Rejection::Unavailable(_)))
            && header.has_producer()
            && !header.has_idempotency_key()
        {
            let mut postponed = self.postponed.lock();
            if postponed.len() >= POSTPONED_MAX {
                postponed.pop_first();
            }
            postponed.insert(writer(), awaited.map_or(sequence, |first| first.min(sequence)));
        } else if awaited == Some(sequence) {
            self.postponed.lock().remove(&writer());
        }
        result
    }

    /// Checks the batch's records, and looks up the schema ids that the cache lacks.
    async fn check_batch(
        &self,
        partition: &TopicPartition,
        rules: Validation,
        batch: &[u8],
        decoder: Decoder<'_>,
    ) -> Result<(), Rejection> {
        // `is_full` means that payloads are decoded too, besides the check of their schema ids.
        let is_heavy = rules.is_full
            || BatchHeader::parse(batch)
                .is_ok_and(|header| IncomingBatch::is_slow_to_decompress(&header));
        let mut scan = Scan::new(partition.topic.as_str(), rules, &self.cache);
        let mut deadline = None;
        loop {
            let mut walk = |bytes: usize| {
                let (records, count) = unpack_records(batch, bytes.min(DECOMPRESSED_BYTES_MAX))?;
                // The limit is in CPU time, so that a busy node refuses no batch that an idle one
                // accepts.
                let begun = std::cell::LazyCell::new(usage::thread_time);
                let is_late =
                    || *begun + Duration::from_millis(BATCH_CPU_MS_MAX) < usage::thread_time();
                let budget = WorkBudget::new(bytes.saturating_sub(records.len()), &is_late);
                Ok((scan.pass(&records, count, &budget)?, budget.exceeded()))
            };
            let needs_more = |result: &_| {
                matches!(result, Err(BatchError::TooLarge(_)) | Ok((_, Some(Exceeded::Memory))))
            };
            let pass =
                if is_heavy { decoder.run(walk, needs_more).await } else { walk(usize::MAX) };
            let (pass, _) = pass.map_err(|error| match error {
                BatchError::TooLarge(max) => Rejection::TooLarge(max),
                other => Rejection::Malformed(other.to_string()),
            })?;
            if !pass.rejected.is_empty() && (pass.missing.is_empty() || deadline.is_some()) {
                return Err(Rejection::Records(pass.rejected));
            }
            if pass.missing.is_empty() {
                return Ok(());
            }
            let wait = Duration::from_millis(VALIDATION_MS_MAX);
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + wait);
            for missing in pass.missing {
                match self.look_up_and_cache(&missing, decoder.owner(), deadline).await {
                    Err(error) if error.status() >= 500 => {
                        return Err(Rejection::Unavailable(error.message));
                    }
                    result => scan.record_lookup(&missing, result.map_err(|error| error.message)),
                }
            }
        }
    }

    /// Asks the leader about an id, and updates the cache.
    async fn look_up_and_cache(
        &self,
        missing: &PendingLookup,
        owner: &str,
        deadline: Instant,
    ) -> Result<Arc<RegisteredSchema>, Error> {
        // `stale` is a cached response that is due to be checked again.
        let PendingLookup { lookup, stale, .. } = missing;
        let cache = &self.cache;
        let soon = Instant::now() + Duration::from_millis(REVALIDATE_WAIT_MS);
        let requested =
            Lookup { wants_schema: lookup.wants_schema && stale.is_none(), ..lookup.clone() };
        let response = match (
            self.ask_leader(requested, if stale.is_some() { soon } else { deadline }).await,
            stale,
        ) {
            (Ok(response), _) => response,
            // The stale entry is used, so that producers keep working while the registry is down.
            (Err(error), Some(registered)) if error.status() >= 500 => {
                return Ok(Arc::clone(registered));
            }
            (Err(error), _) if error.status() >= 500 => {
                self.status.note(Some(&error));
                let until = Instant::now() + Duration::from_millis(LOOKUP_PAUSE_MS);
                self.lookup_pause.lock().get_or_insert((until, error.clone()));
                return Err(error);
            }
            (Err(error), _) => {
                cache.forget(lookup);
                return Err(error);
            }
        };
        self.status.note(None);
        let (schema, bytes) = match (response.bundle, stale) {
            (Some(bundle), _) => {
                let bytes = bundle.bytes();
                (Some(self.worker_pools.reading.run(owner, move || bundle.parse()).await?), bytes)
            }
            (None, Some(registered)) => (registered.schema.clone(), registered.text_bytes),
            (None, None) => (None, 0),
        };
        let registered =
            Arc::new(RegisteredSchema { subjects: response.subjects, schema, text_bytes: bytes });
        cache.insert(lookup.clone(), Arc::clone(&registered));
        Ok(registered)
    }

    /// Sends a lookup to the registry's leader. It fails at once while lookups are paused.
    async fn ask_leader(&self, lookup: Lookup, deadline: Instant) -> Result<LookupResponse, Error> {
        {
            let mut lookup_pause = self.lookup_pause.lock();
            lookup_pause.take_if(|(until, _)| *until <= Instant::now());
            if let Some((_, error)) = &*lookup_pause {
                return Err(error.clone());
            }
        }
        if Instant::now() >= deadline {
            return Err(timed_out());
        }
        self.forwarder
            .on_leader(Call::Lookup(lookup), CallKind::Lookup, deadline)
            .await?
            .into_lookup_response()
    }
}
