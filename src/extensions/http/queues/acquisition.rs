//! Acquires jobs, which are records of a share group, from one leader for one HTTP receive request.
//!
//! The leader locks each job under a holder, a random id for this fetch. The client gets a receipt
//! that names the lock. A lock whose job never reaches the client is revoked: the job becomes
//! available again, and its delivery count does not rise.

use super::acknowledger::Acks;
use super::receipt::Receipt;
use super::wait_queue::{LeaderPartitions, WaitQueue};
use crate::Port;
use crate::read::Reservation;
use purlin_admin_api::receipts::{FetchMode, Holder, RECEIPTS_MAX, Verb};
use purlin_base::env::{rng, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::protocol::messages::share_fetch::ShareFetchedPartition;
use purlin_base::protocol::records::{BatchError, BatchHeader};
use purlin_base::types::Offset;
use purlin_client_core::Error;
use purlin_client_core::consumer::{ConsumerRecord, Slice};
use purlin_client_core::receipts::{Ack, Fetch};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Once an acquisition has decompressed this many bytes, the locks of its remaining jobs are
/// revoked.
const UNPACKED_BYTES_MAX: usize = 4 << 20;

/// Limits the node's tasks that revoke locks. When no permit is free, locks are left to expire.
struct RevocationPermits(Arc<Semaphore>);

impl Default for RevocationPermits {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1024)))
    }
}

/// How much one acquisition may take.
#[derive(Clone, Copy)]
pub(super) struct AcquireLimits {
    pub(super) jobs_max: usize,
    pub(super) bytes_max: usize,
    /// Whether the request has no jobs yet.
    pub(super) is_first: bool,
}

/// An acquired record.
pub(super) struct Job {
    pub(super) record: ConsumerRecord,
    /// The record's delivery count.
    pub(super) deliveries: i16,
}

/// The result of one ShareFetch to one leader.
pub(super) struct Acquisition {
    pub(super) jobs: Vec<Job>,
    pub(super) locks: Locks,
    /// The error of one of the partitions, if any failed.
    pub(super) error: Option<Error>,
    /// Whether the leader locked an offset that has no record, as after compaction. Such an offset
    /// counts against `jobs_max` but yields no job.
    pub(super) has_gaps: bool,
    /// The bytes of all records that have been unpacked so far.
    bytes: usize,
    /// The partitions of the ShareFetch response that [`Self::unpack`] has yet to turn into jobs.
    rows: Vec<ShareFetchedPartition>,
}

/// The locks that one fetch has acquired. Dropping this gives up the locks of the jobs that did not
/// reach the client.
pub(super) struct Locks {
    /// The node's HTTP server.
    port: Arc<Port>,
    /// The state that is shared by one caller's requests for this group and topic. It sends the
    /// acknowledgements.
    wait_queue: Arc<WaitQueue>,
    holder: Holder,
    /// Partitions for which the fetch has no definite result. On drop, all of the holder's locks in
    /// them are revoked.
    uncertain_partitions: Vec<i32>,
    /// The known locks whose jobs have not reached the client, by partition and offset. The value
    /// is the acknowledgement to send on drop.
    unsent: BTreeMap<(i32, Offset), Verb>,
}

impl Acquisition {
    /// Acquires jobs from one leader. The fetch runs to its end even if the request is dropped,
    /// because a revocation could otherwise reach the leader before the fetch has taken its locks.
    pub(super) async fn run(
        port: &Arc<Port>,
        wait_queue: &Arc<WaitQueue>,
        permit: Arc<OwnedSemaphorePermit>,
        target: LeaderPartitions,
        limits: AcquireLimits,
    ) -> Result<Self, Error> {
        let locks = Locks {
            port: Arc::clone(port),
            wait_queue: Arc::clone(wait_queue),
            holder: Holder(u128::from_be_bytes(rng::id_bytes()) as u64),
            uncertain_partitions: Vec::new(),
            unsent: BTreeMap::new(),
        };
        let task = spawn::spawn("http take", async move {
            let _permit = permit;
            Self::fetch(locks, target, limits).await
        });
        task.await.ok().flatten().unwrap_or(Err(Error::Closed))
    }

    async fn fetch(
        mut locks: Locks,
        (node, partitions): LeaderPartitions,
        limits: AcquireLimits,
    ) -> Result<Self, Error> {
        let wait_queue = Arc::clone(&locks.wait_queue);
        let WaitQueue { source, leaders, .. } = &*wait_queue;
        let connection = leaders.borrow(node).await?;
        let fetch = Fetch {
            mode: FetchMode::Take { holder: locks.holder, is_first: limits.is_first },
            records_max: limits.jobs_max,
            bytes_max: limits.bytes_max,
            wait: Duration::ZERO,
        };
        locks.uncertain_partitions = partitions;
        let call = source.fetch(&connection, &locks.uncertain_partitions, fetch);
        let response =
            leaders.cluster().unless_gone(&connection, || vec![&*source.topic], call).await?;
        locks.uncertain_partitions.clear();
        leaders.end_fetch(node, connection, response.throttle_time_ms);
        let mut acquisition = Self {
            jobs: Vec::new(),
            locks,
            error: None,
            has_gaps: false,
            bytes: 0,
            rows: Vec::new(),
        };
        for row in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let index = row.partition_index.0;
            let checked = source.check(Some(index), row.error_code, row.error_message.as_deref());
            if checked.as_ref().is_err_and(Error::is_retriable) {
                // A leader may have stored the locks just before it was replaced.
                acquisition.locks.uncertain_partitions.push(index);
            }
            if let Err(error) = checked {
                acquisition.error = Some(error);
                continue;
            }
            acquisition
                .locks
                .unsent
                .extend(delivery_counts(&row).into_keys().map(|at| ((index, at), Verb::Revoke)));
            acquisition.rows.push(row);
        }
        Ok(acquisition)
    }

    /// Picks the acquired records out of the batches. Fails only for lack of memory.
    pub(super) async fn unpack(&mut self, memory: &mut Reservation) -> Result<(), crate::Error> {
        for mut row in std::mem::take(&mut self.rows) {
            let index = row.partition_index.0;
            let mut unmatched_offsets = delivery_counts(&row);
            let verb = loop {
                if unmatched_offsets.is_empty() || row.records.is_empty() {
                    self.has_gaps |= !unmatched_offsets.is_empty();
                    break Verb::Gap;
                }
                if self.bytes >= UNPACKED_BYTES_MAX {
                    break Verb::Revoke;
                }
                // The reservation must also cover the `self.bytes` that are unpacked so far. These
                // include records that are no jobs, because a job keeps its whole batch in memory.
                memory.record_excess(self.bytes);
                if !memory.try_reserve() {
                    if !self.jobs.is_empty() {
                        break Verb::Revoke;
                    }
                    memory.reserve().await?;
                }
                match self.unpack_batch(
                    &mut row,
                    &mut unmatched_offsets,
                    memory.decompressed_bytes(),
                ) {
                    Ok(()) => {}
                    Err(Error::Corrupt { cause: BatchError::TooLarge(_), .. })
                        if memory.allow_larger_batch() => {}
                    // The jobs are released instead of revoked. That raises their delivery count,
                    // so a batch that stays corrupt does not block the queue forever.
                    Err(error) => {
                        self.error = Some(error);
                        break Verb::Release;
                    }
                }
            };
            self.locks
                .unsent
                .extend(unmatched_offsets.into_keys().map(|offset| ((index, offset), verb)));
        }
        Ok(())
    }

    /// Turns the acquired records in the first batch of `row` into jobs, and removes that batch
    /// from `row`. After an error, the batch stays, so that the call can be repeated.
    fn unpack_batch(
        &mut self,
        row: &mut ShareFetchedPartition,
        unmatched_offsets: &mut BTreeMap<Offset, i16>,
        decompressed_bytes_max: usize,
    ) -> Result<(), Error> {
        let offset = *unmatched_offsets.keys().next().expect("invariant: a job is missing");
        let topic = Arc::clone(&self.locks.wait_queue.source.topic);
        let partition_index = row.partition_index;
        let corrupt = |cause| Error::Corrupt {
            topic: topic.to_string(),
            partition: partition_index.0,
            offset,
            cause,
        };
        let length = BatchHeader::parse_checked(&row.records).map_err(corrupt)?.total_bytes();
        let records = Some(row.records.slice(..length));
        let data = PartitionData { partition_index, records, ..Default::default() };
        let batch = Slice::new(topic, offset, data)?.next_batch(decompressed_bytes_max);
        for record in batch.transpose()?.into_iter().flatten() {
            let record = record?;
            self.bytes += record_bytes(&record);
            if let Some(deliveries) = unmatched_offsets.remove(&record.offset) {
                self.jobs.push(Job { record, deliveries });
            }
        }
        row.records = row.records.slice(length..);
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The delivery count of each locked record.
fn delivery_counts(row: &ShareFetchedPartition) -> BTreeMap<Offset, i16> {
    let offsets = row.acquired_records.iter().flat_map(|span| {
        (span.first_offset.0..=span.last_offset.0).map(|at| (Offset(at), span.delivery_count))
    });
    offsets.take(RECEIPTS_MAX).collect_tree()
}

/// The bytes of a record's key, value and headers.
fn record_bytes(record: &ConsumerRecord) -> usize {
    let values =
        record.headers.iter().map(|header| &header.value).chain([&record.key, &record.value]);
    let names: usize = record.headers.iter().map(|header| header.key.len()).sum();
    names + values.flatten().map(bytes::Bytes::len).sum::<usize>()
}

impl Locks {
    pub(super) fn receipt(&self, record: &ConsumerRecord) -> Receipt {
        let source = self.wait_queue.source.clone();
        let holder = self.holder;
        Receipt { source, partition: record.partition, offset: record.offset, holder }
    }

    /// Returns the locks of `jobs`, and gives up all other locks.
    pub(super) fn retain(mut self, jobs: &[Job]) -> Self {
        let mut unsent = BTreeMap::new();
        for Job { record, .. } in jobs {
            unsent.extend(self.unsent.remove_entry(&(record.partition, record.offset)));
        }
        let port = Arc::clone(&self.port);
        let wait_queue = Arc::clone(&self.wait_queue);
        Self { port, wait_queue, holder: self.holder, uncertain_partitions: Vec::new(), unsent }
    }

    /// Keeps the locks from being revoked on drop, because the client has received their receipts.
    pub(super) fn mark_delivered(mut self) {
        self.unsent.clear();
    }
}

impl Drop for Locks {
    fn drop(&mut self) {
        let holder = self.holder;
        let mut acks = Acks::new();
        for (&(index, at), &verb) in &self.unsent {
            acks.entry(index).or_default().push(Ack { holder, first: at, last: at, verb });
        }
        let all = Ack { holder, first: Offset(0), last: Offset(i64::MAX - 1), verb: Verb::Revoke };
        acks.extend(self.uncertain_partitions.iter().map(|index| (*index, vec![all])));
        if acks.is_empty() || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let Ok(permit) = Arc::clone(&self.port.state::<RevocationPermits>().0).try_acquire_owned()
        else {
            return;
        };
        let wait_queue = Arc::clone(&self.wait_queue);
        let port = Arc::clone(&self.port);
        let stop = port.delay_stop();
        drop(spawn::spawn("http revocation", async move {
            let _held = (permit, stop);
            wait_queue.acknowledger.acknowledge_all(port.host(), &wait_queue.source, acks).await;
        }));
    }
}
