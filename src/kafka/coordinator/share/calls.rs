//! Carries operations on share groups' delivery state to their shard (a partition of
//! `__share_group_state`), on this node or another.
//!
//! A node has one call in flight per shard. Operations that arrive meanwhile form the next call,
//! which the shard appends as one batch. A *share-partition* is one group's delivery state for one
//! partition. It has a *backlog* if its members do not keep up.

use super::Shares;
use crate::limits::share::{LISTED_BYTES_MAX, LISTING_WAIT_MS_MAX, RETRY_MS, STEP_BYTES};
use crate::network::{Bounds, PeerRequest, ShareCall};
use crate::share_state::api::{Key, ListedPartition, Operation, Outcome, ROW_BYTES, StateError};
use crate::share_state::machine::Outcomes;
use crate::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{NodeId, PartitionId, PartitionIndex, TopicId};
use purlin_rpc::Payload;
use serde::de::DeserializeOwned;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The most share-partitions in one report of backlogs.
const BACKLOGS_PER_REPORT_MAX: usize = 2_000;
/// Operations of one node that wait for one shard.
const QUEUED_OPERATIONS_MAX: usize = 65_536;
/// How long an operation is retried, which covers a coordinator's failover.
const OPERATION_MS_MAX: u64 = 5_000;
/// How long a leader waits to learn of a state topic that another node has just created.
const STATE_TOPIC_WAIT_MS: u64 = 1_000;
/// Interval at which a call to a shard checks that its node still leads the shard.
const LEADER_CHECK_MS: u64 = 100;

type Reply = oneshot::Sender<Result<Outcome, StateError>>;

/// Waiting operations by shard. A shard has an entry while a task sends its operations.
#[derive(Debug, Default)]
pub(super) struct Queues(Mutex<BTreeMap<PartitionIndex, VecDeque<(Operation, Reply)>>>);

impl Queues {
    /// Takes the operations of the next call. If none wait, the entry is removed and the task must
    /// end.
    fn take(&self, shard: PartitionIndex) -> Option<(Vec<Operation>, Vec<Reply>)> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(&shard)?;
        let mut operations = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        // `STEP_BYTES` bounds what a shard appends as one batch.
        while bytes < STEP_BYTES
            && let Some((operation, reply)) = queue.pop_front()
        {
            if !reply.is_closed() {
                bytes += operation.bytes();
                operations.push(operation);
                replies.push(reply);
            }
        }
        if operations.is_empty() {
            queues.remove(&shard);
            return None;
        }
        Some((operations, replies))
    }
}

/// Frees a shard's queue if its task ends early, so that the next operation starts a new task. The
/// shard is set to `None` when the task ends normally.
struct QueueGuard<'a>(&'a Queues, Option<PartitionIndex>);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        if let Some(shard) = self.1 {
            self.0.0.lock().remove(&shard);
        }
    }
}

impl Shares {
    /// Runs an operation, and retries it through a failover. Every operation may be repeated.
    pub(super) async fn run(self: &Arc<Self>, operation: Operation) -> Result<Outcome, StateError> {
        let started_at = Instant::now();
        let attempts = async {
            loop {
                let outcome = match self.runtime.partition_of(operation.group()) {
                    Some(shard) => self.submit(shard, operation.clone()).await,
                    None if started_at.elapsed() < Duration::from_millis(STATE_TOPIC_WAIT_MS) => {
                        Err(StateError::Unavailable)
                    }
                    None => Err(StateError::Gone),
                };
                match outcome {
                    Err(StateError::Unavailable) => sleep(Duration::from_millis(RETRY_MS)).await,
                    outcome => return outcome,
                }
            }
        };
        let deadline = started_at + Duration::from_millis(OPERATION_MS_MAX);
        timeout_at(deadline, attempts).await.unwrap_or(Err(StateError::Unavailable))
    }

    /// Queues an operation for the next call to `shard`, and waits for its outcome. It does not
    /// retry.
    pub(super) async fn submit(
        self: &Arc<Self>,
        shard: PartitionIndex,
        operation: Operation,
    ) -> Result<Outcome, StateError> {
        let (reply, outcome) = oneshot::channel();
        let is_first = match self.queues.0.lock().entry(shard) {
            Entry::Occupied(queue) if queue.get().len() >= QUEUED_OPERATIONS_MAX => {
                return Err(StateError::Unavailable);
            }
            Entry::Occupied(mut queue) => {
                queue.get_mut().push_back((operation, reply));
                false
            }
            Entry::Vacant(entry) => {
                entry.insert(VecDeque::from([(operation, reply)]));
                true
            }
        };
        if is_first {
            spawn::spawn("share state calls", Arc::clone(self).send_queued(shard));
        }
        outcome.await.unwrap_or(Err(StateError::Unavailable))
    }

    /// Sends the shard's queued operations, one call at a time, until none is left.
    async fn send_queued(self: Arc<Self>, shard: PartitionIndex) {
        let mut guard = QueueGuard(&self.queues, Some(shard));
        // Lets the other partitions of the same request join the first call.
        tokio::task::yield_now().await;
        while let Some((operations, replies)) = self.queues.take(shard) {
            // A reply that is dropped reads as `Unavailable`.
            let outcomes = self.send_to_shard_leader(shard, operations).await.unwrap_or_default();
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                let _ = reply.send(outcome);
            }
        }
        guard.1 = None;
    }

    /// Makes one call to the shard's leader. Returns `None` if the call as a whole failed.
    async fn send_to_shard_leader(
        &self,
        shard: PartitionIndex,
        operations: Vec<Operation>,
    ) -> Option<Outcomes> {
        let local = &self.runtime.local;
        let leader = || {
            let image = local.metadata.image();
            image.topic_by_name(SHARE_STATE_TOPIC)?.partition(shard)?.leader
        };
        let node = leader()?;
        if node == local.node_id {
            return self.run_on_local_shard(shard, operations).await;
        }
        // The call is abandoned once another node leads the shard. Otherwise a call to a silent
        // node would wait for its timeout, long after a successor was elected.
        let deposed = async {
            loop {
                sleep(Duration::from_millis(LEADER_CHECK_MS)).await;
                if leader() != Some(node) {
                    break;
                }
            }
        };
        let call = self.call(node, |reply| ShareCall::Apply { shard, operations, reply });
        tokio::select! {
            biased;
            outcomes = call => outcomes.flatten(),
            () = deposed => None,
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: impl FnOnce(purlin_rpc::Reply<T>) -> ShareCall,
    ) -> Option<T> {
        self.network.as_ref()?.call(node, |reply| PeerRequest::Share(call(reply))).await
    }

    async fn run_on_local_shard(
        &self,
        shard: PartitionIndex,
        batch: Vec<Operation>,
    ) -> Option<Outcomes> {
        self.runtime.loaded_shard(shard).await.ok()?.call(batch).await.ok()
    }

    /// Asks `node` for the share-partitions in its shards, but only for those whose topic partition
    /// this node leads.
    pub(super) async fn list_from(&self, node: NodeId) -> Vec<ListedPartition> {
        let leader = self.runtime.local.node_id;
        if node == leader {
            return self.list_local(leader);
        }
        let call = self.call(node, |reply| ShareCall::List { leader, reply });
        timeout(Duration::from_millis(LISTING_WAIT_MS_MAX), call)
            .await
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    fn list_local(&self, leader: NodeId) -> Vec<ListedPartition> {
        let image = self.runtime.local.metadata.image();
        let is_led = |topic: TopicId, index: PartitionIndex| {
            let partition = image.topic_by_id(topic).and_then(|topic| topic.partition(index));
            partition.is_some_and(|partition| partition.leader == Some(leader))
        };
        let shards = self.runtime.all();
        let lists = shards.iter().filter_map(|shard| shard.inspect(|store| store.list(&is_led)));
        let mut listed: Vec<ListedPartition> = lists.flatten().collect();
        // The list may be cut below, so share-partitions with records that wait to be copied to a
        // dead-letter topic come first. Their leader copies them only if it learns of them.
        listed.sort_dyn_by_key(|row| !row.has_archiving);
        let mut bytes = 0;
        listed.retain(|row| {
            bytes += ROW_BYTES + row.key.group.len();
            bytes <= LISTED_BYTES_MAX
        });
        listed
    }

    /// Asks `node` for the log start and high watermark of partitions that it leads. The result is
    /// empty if it does not respond.
    pub(super) async fn bounds_from(
        &self,
        node: NodeId,
        partitions: Vec<PartitionId>,
    ) -> Vec<Option<Bounds>> {
        if node == self.runtime.local.node_id {
            return self.local_bounds(&partitions);
        }
        let call = self.call(node, |reply| ShareCall::Bounds(partitions, reply));
        timeout(Duration::from_millis(LISTING_WAIT_MS_MAX), call)
            .await
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    fn local_bounds(&self, partitions: &[PartitionId]) -> Vec<Option<Bounds>> {
        let bounds = |id: &PartitionId| {
            let partition = self.runtime.local.partitions.by_id(id.topic_id, id.partition)?;
            let offsets = partition.offsets().ok().filter(|_| partition.is_leader())?;
            Some((offsets.log_start, offsets.high_watermark))
        };
        partitions.iter().map(bounds).collect()
    }

    /// Asks the groups' coordinators to assign more members to these share-partitions, whose
    /// current members do not keep up.
    pub async fn report_backlogs(&self, keys: Vec<Key>) {
        let image = self.runtime.local.metadata.image();
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        let coordinator = |key: &Key| {
            image
                .topic_by_name(OFFSETS_TOPIC)?
                .partition(self.groups.partition_of(&key.group)?)?
                .leader
        };
        for key in keys.into_iter().take(BACKLOGS_PER_REPORT_MAX) {
            if let Some(node) = coordinator(&key) {
                by_node.entry(node).or_default().push(key);
            }
        }
        self.backlogs.note(by_node.remove(&self.runtime.local.node_id).unwrap_or_default());
        let calls = by_node
            .into_iter()
            .map(|(node, keys)| self.call(node, |reply| ShareCall::Backlogs(keys, reply)));
        futures::future::join_all(calls).await;
    }

    /// Serves another node's call.
    pub(crate) async fn serve_peer(&self, call: ShareCall) -> Payload {
        match call {
            ShareCall::Apply { shard, operations, reply } => {
                reply.with(&self.run_on_local_shard(shard, operations).await)
            }
            ShareCall::List { leader, reply } => reply.with(&self.list_local(leader)),
            ShareCall::Backlogs(keys, reply) => {
                self.backlogs.note(keys);
                reply.with(&())
            }
            ShareCall::Bounds(partitions, reply) => reply.with(&self.local_bounds(&partitions)),
        }
    }
}
