//! Delivers a partition's records to the members of share groups (KIP-932).
//!
//! [`state`] makes the decisions for one share-partition, and a `Queue` does its I/O on the leader.
//! A *job* is a record to deliver. The *store* is the share coordinator, which persists that state,
//! and gives each leader that loads it a new fencing *token*.
//!
//! `read` offers batches to the state, and `store` writes the state's changes to the coordinator.
//! `dead_letters` builds the *letters* that go to a dead-letter topic for records that are given
//! up, and `append_letters` appends them on the dead-letter partition's leader. To avoid a
//! duplicate, the writer first searches that topic for a letter that an earlier attempt wrote, and
//! `holds` keeps such letters from deletion meanwhile. `sessions` tracks the members, and
//! `inspection` reads the log without a fetch.
//!
//! Invariants:
//! - A queue lasts for one unbroken leadership and one token of the store.
//! - An acknowledgement is confirmed only once it is stored. So is a lock on a job, if the group
//!   uses key order, or if an HTTP caller, which has no share session, gets a receipt with which to
//!   acknowledge the job.
//! - A fetch gets records only if the store accepted the token after the fetch arrived. So a
//!   deposed leader cannot deliver what its successor has confirmed as accepted.
//! - No lock that another layer takes is acquired under a queue's lock.

mod append_letters;
pub(crate) mod author;
mod background;
mod batches;
mod dead_letters;
mod delay_watch;
mod error;
mod holds;
mod inspection;
mod letter;
mod letter_batch;
mod memory;
mod pages;
mod peers;
mod queue;
mod read;
mod read_ahead;
mod risks;
mod sessions;
#[cfg(test)]
mod simulation;
pub mod state;
mod store;
mod stored;
mod unpacked;
mod waiters;

pub use author::lacks_author;
pub use batches::Read;
pub(crate) use error::Error;
pub use holds::DeadLetterTopics;
pub(crate) use queue::Queue;
pub(crate) use read::{FetchedRecords, Limits};
pub(crate) use sessions::{Connection, Member, SessionError, SessionRequest};
pub(crate) use waiters::Waiting;

use crate::handles::Handles;
use crate::limits::delivery::{PEER_CALLS_MAX, SHARE_PARTITIONS_MAX};
use futures::FutureExt as _;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::memory::Pool;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_coordinator::roles::{Role, Roles};
use purlin_coordinator::share::Key;
use purlin_replication::partition::Partition;
use state::{Owner, Totals};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Semaphore, watch};

/// The node's memory budget, divided by this, is the number of queues that may be loaded before
/// idle ones are unloaded.
const BUDGET_BYTES_PER_IDLE_QUEUE: u64 = 128 * 1024;

/// Batches that a node decompresses at once, for their keys or for dead letters.
const DECODERS_MAX: usize = 2;
/// The number of locks in `Delivery::letter_locks`.
const DEAD_LETTER_LOCKS: usize = 64;

/// A queue's entry in the node's table: the result of loading it, or `None` while it loads. A load
/// that waits for object storage shows [`Error::Downloading`] meanwhile, so that requests do not
/// wait for it.
type Slot = watch::Receiver<Option<Result<Arc<Queue>, Error>>>;

/// The metric counters of closed queues, by group and topic.
type ClosedTotals = BTreeMap<[String; 2], Totals>;

/// The share-partitions that this node leads, and its share sessions.
#[derive(Debug)]
pub struct Delivery {
    /// The node's shared services, such as its metadata, partitions and coordinators.
    handles: Arc<Handles>,
    /// Limits the dead-letter calls in flight to other nodes, because heartbeats share those
    /// connections.
    peer_call_permits: Semaphore,
    queues: Mutex<BTreeMap<Key, Slot>>,
    /// A node has at most `SHARE_PARTITIONS_MAX` queues. Once three quarters of them exist, each
    /// further queue needs one of these permits, of which one user may hold
    /// `SHARE_PARTITIONS_MAX / 20`. It is `None` without ACLs.
    per_user_queue_permits: Option<FairSemaphore>,
    sessions: Mutex<sessions::Sessions>,
    /// The signal at which the node closes its clients' connections.
    client_shutdown: OnceLock<Shutdown>,
    /// The totals of closed queues. They are kept while another queue of the same group and topic
    /// is open, so that the sum never falls.
    closed_totals: Arc<Mutex<ClosedTotals>>,
    /// When the store last refused something for lack of space, on the monotonic clock.
    store_full_at_ms: Mutex<Option<i64>>,
    /// When the store last refused pages of a job index for lack of space. That index stores the
    /// key hashes and delivery times of waiting jobs.
    index_full_at_ms: Mutex<Option<i64>>,
    /// Bounds the memory of decompressed batches.
    decoders: Arc<Semaphore>,
    /// The memory budget for the state of records that wait for a later delivery.
    waiting_memory: Arc<memory::WaitingMemory>,
    /// Bounds the record batches held for delivery, with one permit per byte of
    /// [`Pool::JOB_BATCHES`].
    batch_memory: Arc<Semaphore>,
    /// Serialise the appends of one share-partition's dead letters. A hash of the share-partition
    /// picks the lock.
    letter_locks: Vec<tokio::sync::Mutex<()>>,
}

/// The slot's queue, if it has been loaded and is still open.
fn loaded(slot: &Slot) -> Option<Arc<Queue>> {
    slot.borrow().clone()?.ok().filter(|queue| !queue.is_closed())
}

/// Whether the slot's task has ended or is about to.
fn has_ended(slot: &Slot) -> bool {
    let is_loading = matches!(*slot.borrow(), None | Some(Err(Error::Downloading)));
    slot.has_changed().is_err() || (!is_loading && loaded(slot).is_none())
}

impl Delivery {
    /// Creates the service. The caller must also run [`Self::run_background_tasks`].
    pub fn new(handles: Arc<Handles>) -> Arc<Self> {
        let budget = handles.config.memory_budget();
        let bytes = budget.share(Pool::DECODING);
        let decoders = (bytes / purlin_base::limits::DECOMPRESSED_BYTES_MAX).clamp(1, DECODERS_MAX);
        let has_tenants = handles.config.access_policy().is_enabled();
        Arc::new(Self {
            handles,
            peer_call_permits: Semaphore::new(PEER_CALLS_MAX),
            per_user_queue_permits: has_tenants
                .then(|| FairSemaphore::new(SHARE_PARTITIONS_MAX / 4, SHARE_PARTITIONS_MAX / 20)),
            queues: Mutex::default(),
            sessions: Mutex::default(),
            client_shutdown: OnceLock::new(),
            closed_totals: Arc::default(),
            waiting_memory: memory::WaitingMemory::new(budget.share(Pool::WAITING_JOBS)),
            batch_memory: Arc::new(Semaphore::new(budget.share(Pool::JOB_BATCHES))),
            store_full_at_ms: Mutex::default(),
            index_full_at_ms: Mutex::default(),
            decoders: Arc::new(Semaphore::new(decoders)),
            letter_locks: (0..DEAD_LETTER_LOCKS).map(|_| tokio::sync::Mutex::default()).collect(),
        })
    }

    /// The queue of a partition that this node leads. The first call loads it.
    pub(crate) async fn queue(
        self: &Arc<Self>,
        key: &Key,
        user: &str,
    ) -> Result<Arc<Queue>, Error> {
        let known = self.queues.lock().get(key).and_then(loaded);
        // If the leadership was interrupted since the queue was loaded, `check_leader` closes the
        // queue, and it is loaded again below.
        if let Some(queue) = known.filter(|queue| queue.check_leader().is_ok()) {
            return Ok(queue);
        }
        let roles = Roles::new(self.handles.node, &self.handles.metadata, &self.handles.table);
        // This waits if the node is about to become the partition's leader.
        roles.hold([Role::by_id(key.topic, key.partition)]).await;
        let mut slot = self.get_or_start_load(key, self.led_partition(key)?, user)?;
        let result = slot.wait_for(Option::is_some).await.map(|result| result.clone());
        result.ok().flatten().unwrap_or(Err(Error::Unavailable))
    }

    fn led_partition(&self, key: &Key) -> Result<Arc<Partition>, Error> {
        let partition = self.handles.table.by_id(key.topic, key.partition);
        partition.filter(|partition| partition.is_leader()).ok_or(Error::NotLeader)
    }

    /// Returns the queue's slot, and starts to load the queue unless it is open or loading.
    fn get_or_start_load(
        self: &Arc<Self>,
        key: &Key,
        partition: Arc<Partition>,
        user: &str,
    ) -> Result<Slot, Error> {
        let mut queues = self.queues.lock();
        match queues.get(key) {
            Some(slot) if !has_ended(slot) => return Ok(slot.clone()),
            None if queues.len() >= SHARE_PARTITIONS_MAX => return Err(Error::TooManyQueues),
            _ => {}
        }
        // The per-user limit applies only to new queues, so that a reloaded queue keeps its slot.
        let is_new = !queues.contains_key(key);
        let user_limit = self.per_user_queue_limit(queues.len()).filter(|_| is_new);
        let permit = user_limit
            .map(|turns| {
                tokio::task::unconstrained(turns.take(user))
                    .now_or_never()
                    .ok_or(Error::TooManyQueues)
            })
            .transpose()?;
        let (sender, slot) = watch::channel(None);
        queues.insert(key.clone(), slot.clone());
        drop(queues);
        let this = Arc::clone(self);
        let key = key.clone();
        // The load has a task of its own, so that it outlives the request that began it.
        drop(spawn::spawn("share-partition", async move {
            let _permit = permit;
            let on_download = || drop(sender.send_replace(Some(Err(Error::Downloading))));
            let result = Queue::load(&this, key, partition, on_download).await;
            this.record_store_error(result.as_ref().err());
            sender.send_replace(Some(result.clone()));
            if let Ok(queue) = result {
                queue.run(&this).await;
            }
        }));
        Ok(slot)
    }

    /// The per-user limit on queue slots, once three quarters of the slots are taken.
    fn per_user_queue_limit(&self, queues: usize) -> Option<&FairSemaphore> {
        self.per_user_queue_permits.as_ref().filter(|_| queues >= SHARE_PARTITIONS_MAX / 4 * 3)
    }

    /// Whether users with many queues may open no more.
    pub fn is_near_queue_limit(&self) -> bool {
        self.per_user_queue_limit(self.queues.lock().len()).is_some()
    }

    /// The bytes that delivery uses of each of its memory pools.
    pub fn memory(&self) -> [(Pool, usize); 2] {
        let batches = self.handles.config.memory_budget().share(Pool::JOB_BATCHES);
        [
            (Pool::WAITING_JOBS, self.waiting_memory.bytes()),
            (Pool::JOB_BATCHES, batches.saturating_sub(self.batch_memory.available_permits())),
        ]
    }

    fn loaded_queues(&self) -> Vec<Arc<Queue>> {
        self.queues.lock().values().filter_map(loaded).collect()
    }

    /// At most `count` of a group's queues.
    fn queues_of_group(&self, group: &Arc<str>, count: usize) -> Vec<Arc<Queue>> {
        let topic = TopicId([0; 16]);
        let first = Key { group: Arc::clone(group), topic, partition: PartitionIndex(0) };
        let queues = self.queues.lock();
        let slots = queues.range(first..).take_while(|(key, _)| key.group == *group);
        slots.filter_map(|(_, slot)| loaded(slot)).take(count).collect()
    }

    /// Sets the signal at which the node closes its clients' connections.
    pub(crate) fn set_client_shutdown(&self, stop: Shutdown) {
        self.client_shutdown.get_or_init(|| stop);
    }

    /// Releases a member's records in all partitions, also in those that left its session.
    fn release_all(&self, group: &Arc<str>, owner: Owner) {
        // Nothing is released while this node stops. It closes the connections itself then, and the
        // members are still working on their records.
        if !self.client_shutdown.get().is_some_and(Shutdown::has_begun) {
            self.queues_of_group(group, usize::MAX)
                .iter()
                .for_each(|queue| queue.release_all(owner));
        }
    }

    /// How long the group's records stay locked.
    pub(crate) fn lock_duration_ms(&self, group: &Arc<str>) -> i64 {
        // A queue has the settings resolved already.
        let queue = self.queues_of_group(group, 1).pop();
        let known =
            queue.and_then(|queue| Some(queue.lock_refreshed().ok()?.settings.lock_duration_ms));
        known.unwrap_or_else(|| self.handles.coordinators.shares().settings(group).lock_duration_ms)
    }

    /// The number of loaded queues beyond which idle ones are unloaded.
    fn idle_unload_threshold(&self) -> usize {
        let count = self.handles.config.memory_budget().bytes() / BUDGET_BYTES_PER_IDLE_QUEUE;
        count.min(SHARE_PARTITIONS_MAX as u64 / 2) as usize
    }

    /// Unloads the surplus of idle queues. Those whose records retention does not threaten, and
    /// with the least backlog, go first, since their metrics matter least. The share coordinator
    /// has their state, so the next fetch loads them as it would after a change of leader.
    fn unload_idle(&self) {
        let queues = self.loaded_queues();
        let surplus = queues.len().saturating_sub(self.idle_unload_threshold());
        if surplus == 0 {
            return;
        }
        let importance = |queue: &Queue| {
            let is_read = self.sessions.lock().has_group(&queue.key.group);
            if is_read { None } else { queue.keep_priority_if_idle() }
        };
        let mut idle =
            Vec::from_iter(queues.iter().filter_map(|queue| Some((importance(queue)?, queue))));
        idle.sort_dyn_by_key(|(importance, _)| *importance);
        // A consumer may have arrived meanwhile.
        let still_idle = idle.iter().filter(|(_, queue)| importance(queue).is_some());
        still_idle.take(surplus).for_each(|(_, queue)| queue.close(Error::NotLeader));
    }
}

/// Runs work that decompresses batches, off the async workers and a few at a time.
async fn decode<T: Send + 'static>(
    decoders: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, purlin_base::protocol::records::BatchError> + Send + 'static,
) -> Result<T, Error> {
    let permit = Arc::clone(decoders).acquire_owned().await;
    let work = move || {
        let _permit = permit;
        work()
    };
    let result = spawn::blocking("decode records", work).await.ok_or(Error::Unavailable)?;
    result.map_err(Error::from)
}
