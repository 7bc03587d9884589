//! The requests that find holds. The search has three steps, and stops once nothing is left:
//!
//! 1. The leaders give each partition's high watermark and last stable offset.
//! 2. Where the two differ, the leaders name the producers with an open transaction.
//! 3. The coordinators name those producers' transactional ids.
//!
//! No request is retried. A node that does not respond leaves its part unknown.

use super::{Hold, Holds, ORDINARY_AGE_MS, Obstacle, Owner};
use crate::bulk::{Bound, PARTITIONS_PER_REQUEST};
use crate::cluster::Cluster;
use crate::partition::TopicPartition;
use crate::requests::{self, PartitionWithEpoch};
use crate::rights;
use futures::future::join_all;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::protocol::{ErrorCode, Request, Str};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a node may take to respond to one request.
const NODE_WAIT: Duration = Duration::from_secs(2);

/// The pause between two looks at a hold whose age is unknown.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

/// The name that only an ACL on all transactional ids matches.
const EVERY_ID: &str = "*";

/// The caller's rights, where they are known in advance.
pub trait Rights: Sync {
    /// Whether the caller has Read on the topic.
    fn may_read(&self, topic: &str) -> bool;

    /// Whether the caller has Describe on the transactional id.
    fn may_describe(&self, transactional_id: &str) -> bool;
}

/// Leaves every decision to the brokers.
struct AskBrokers;

impl Rights for AskBrokers {
    fn may_read(&self, _: &str) -> bool {
        true
    }

    fn may_describe(&self, _: &str) -> bool {
        true
    }
}

/// Searches partitions for holds.
#[derive(Clone, Copy)]
pub struct Finder<'a> {
    cluster: &'a Cluster,
    rights: &'a dyn Rights,
}

/// What the coordinators know of some producers.
struct Tracking {
    states: Vec<TransactionState>,
    /// Whether every coordinator responded in full.
    is_complete: bool,
}

impl<'a> Finder<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, rights: &AskBrokers }
    }

    /// Keeps the search within `rights`.
    #[must_use]
    pub fn within(self, rights: &'a dyn Rights) -> Self {
        Self { rights, ..self }
    }

    /// The holds in all partitions of a topic, whose metadata the caller has just requested. A
    /// caller without Read is not told their ages, and so gets only those that last, which takes
    /// up to 3 s to find out.
    pub async fn in_topic(self, topic: &str) -> Holds {
        let count = self.cluster.topic(topic).map_or(0, |info| info.partitions.len());
        let partitions = Vec::from_iter((0..).take(count).map(|index| (topic.to_owned(), index)));
        let mut holds = self.in_partitions(&partitions).await;
        Box::pin(self.watch_ageless(&mut holds.found)).await;
        holds
    }

    /// Drops the holds of an unreadable topic that end within the age of an ordinary transaction.
    async fn watch_ageless(self, holds: &mut Vec<Hold>) {
        let deadline = Instant::now() + Duration::from_millis(ORDINARY_AGE_MS);
        while holds.iter().any(is_unreadable) && Instant::now() < deadline {
            tokio::time::sleep(WATCH_PAUSE).await;
            let stable_ends = self.stable_ends(holds.as_slice()).await;
            for hold in holds.iter_mut() {
                let stable_end = stable_ends.get(&(hold.topic.clone(), hold.partition));
                if is_unreadable(hold)
                    && let Some(&offset) = stable_end
                {
                    hold.first_offset = offset;
                }
            }
            // A transaction that began after the first look lies beyond `end_offset`.
            holds.retain(|hold| hold.first_offset < hold.end_offset);
        }
    }

    /// The last stable offsets of the partitions that the caller may not read.
    async fn stable_ends(self, holds: &[Hold]) -> BTreeMap<TopicPartition, Offset> {
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionWithEpoch<'_>>> = BTreeMap::new();
        for hold in holds {
            if is_unreadable(hold)
                && let Some((node, _)) = self.cluster.leader(&hold.topic, hold.partition)
            {
                let led = by_leader.entry(node).or_default();
                led.push((hold.topic.as_str(), hold.partition, LeaderEpoch::NONE));
            }
        }
        let mut calls = Vec::new();
        for (node, led) in &by_leader {
            for chunk in led.chunks(PARTITIONS_PER_REQUEST) {
                calls.push(self.ends(*node, chunk, true));
            }
        }
        let mut all = BTreeMap::new();
        for part in join_all(calls).await {
            all.extend(part);
        }
        all
    }

    /// The holds in these partitions. Without any, the search costs two requests for each leader.
    pub async fn in_partitions(self, partitions: &[TopicPartition]) -> Holds {
        // The future is boxed, because it is large, and callers hold it inside their own.
        Box::pin(self.search(partitions)).await
    }

    async fn search(self, partitions: &[TopicPartition]) -> Holds {
        let wanted: BTreeSet<&TopicPartition> = partitions.iter().collect_tree();
        self.load_missing_topics(&wanted).await;
        let mut holds = Holds::default();
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionWithEpoch<'_>>> = BTreeMap::new();
        for (topic, partition) in wanted {
            match self.cluster.leader(topic, *partition) {
                Some((node, _)) => {
                    let led = by_leader.entry(node).or_default();
                    led.push((topic.as_str(), *partition, LeaderEpoch::NONE));
                }
                None => holds.unchecked.push((topic.clone(), *partition)),
            }
        }
        let mut searches = Vec::new();
        for (node, led) in &by_leader {
            for chunk in led.chunks(PARTITIONS_PER_REQUEST) {
                searches.push(self.at_leader(*node, chunk));
            }
        }
        for part in join_all(searches).await {
            holds.found.extend(part.found);
            holds.unchecked.extend(part.unchecked);
        }
        self.name_owners(&mut holds.found).await;
        holds.found.sort_dyn_by(|a, b| place(a).cmp(&place(b)));
        holds.unchecked.sort_dyn();
        holds
    }

    async fn load_missing_topics(self, wanted: &BTreeSet<&TopicPartition>) {
        let mut missing = Vec::new();
        for (topic, _) in wanted {
            if missing.last() != Some(&topic.as_str()) && self.cluster.topic(topic).is_none() {
                missing.push(topic.as_str());
            }
        }
        if !missing.is_empty() {
            // After a failure, these topics have no known leaders, and so count as unchecked.
            let _ = tokio::time::timeout(NODE_WAIT, self.cluster.refresh(Some(&missing))).await;
        }
    }

    async fn send<R: Request>(self, node: NodeId, request: &R) -> Option<R::Response> {
        let call = async { self.cluster.broker(node).await?.call(request).await };
        tokio::time::timeout(NODE_WAIT, call).await.ok()?.ok()
    }

    /// The high watermarks of partitions, or with `is_stable` their last stable offsets.
    async fn ends(
        self,
        node: NodeId,
        partitions: &[PartitionWithEpoch<'_>],
        is_stable: bool,
    ) -> BTreeMap<TopicPartition, Offset> {
        let wait_ms = NODE_WAIT.as_millis() as i32;
        let mut request = requests::list_offsets(partitions, Bound::HighWatermark as i64, wait_ms);
        request.isolation_level = i8::from(is_stable);
        let mut ends = BTreeMap::new();
        let Some(response) = self.send(node, &request).await else { return ends };
        for topic in &response.topics {
            for row in topic.partitions.iter().filter(|row| row.error_code.is_ok()) {
                ends.insert((topic.name.to_string(), row.partition_index.0), row.offset);
            }
        }
        ends
    }

    /// Takes the first two steps for partitions that `node` leads.
    async fn at_leader(self, node: NodeId, partitions: &[PartitionWithEpoch<'_>]) -> Holds {
        // The high watermarks are read first, so that a record that arrives between the two
        // requests does not seem held back.
        let ends = self.ends(node, partitions, false).await;
        let stable_ends = match ends.is_empty() {
            true => BTreeMap::new(),
            false => self.ends(node, partitions, true).await,
        };
        let mut holds = Holds::default();
        let mut held = Vec::new();
        for &(topic, partition, _) in partitions {
            let key = (topic.to_owned(), partition);
            let (Some(&end_offset), Some(&first_offset)) = (ends.get(&key), stable_ends.get(&key))
            else {
                holds.unchecked.push(key);
                continue;
            };
            if first_offset >= end_offset {
                continue;
            }
            let hold = Hold {
                topic: key.0,
                partition,
                first_offset,
                end_offset,
                producer_id: None,
                age_ms: None,
                idle_ms: None,
                owner: Owner::Unknown(Obstacle::NeedsRead),
            };
            match self.rights.may_read(topic) {
                true => held.push(hold),
                false => holds.found.push(hold),
            }
        }
        holds.found.extend(self.take_unreadable(node, &mut held).await);
        holds.found.extend(self.by_producer(node, held).await);
        holds
    }

    /// Removes and returns the holds in topics that `node` says the caller may not read. Asking for
    /// their producers would be denied and audited.
    async fn take_unreadable(self, node: NodeId, held: &mut Vec<Hold>) -> Vec<Hold> {
        if held.is_empty() {
            return Vec::new();
        }
        let mut topics = Vec::new();
        for hold in held.iter() {
            topics.push(hold.topic.as_str());
        }
        topics.dedup();
        let request = rights::topics_request(&topics);
        let Some(response) = self.send(node, &request).await else { return Vec::new() };
        held.extract_if(.., |hold| rights::lacks_read(&response, &hold.topic)).collect()
    }

    /// Replaces each partition's hold by one for each producer that has a transaction open there.
    /// The partitions of a topic must be adjacent.
    async fn by_producer(self, node: NodeId, held: Vec<Hold>) -> Vec<Hold> {
        if held.is_empty() {
            return held;
        }
        let mut request = DescribeProducersRequest::default();
        for of_topic in held.chunk_by(|a, b| a.topic == b.topic) {
            request.topics.push(TopicRequest {
                name: Str::from(of_topic[0].topic.as_str()),
                partition_indexes: Vec::from_iter(
                    of_topic.iter().map(|hold| PartitionIndex(hold.partition)),
                ),
                ..TopicRequest::default()
            });
        }
        let response = self.send(node, &request).await;
        let mut rows = BTreeMap::new();
        for topic in response.iter().flat_map(|response| &response.topics) {
            for row in &topic.partitions {
                rows.insert((topic.name.to_string(), row.partition_index.0), row);
            }
        }
        let mut holds = Vec::new();
        for mut hold in held {
            let row = rows.get(&(hold.topic.clone(), hold.partition));
            if row.is_some_and(|row| row.error_code == ErrorCode::TopicAuthorizationFailed) {
                holds.push(hold);
                continue;
            }
            hold.owner = Owner::Unknown(Obstacle::NoResponse);
            let Some(row) = row.filter(|row| row.error_code.is_ok()) else {
                holds.push(hold);
                continue;
            };
            for producer in &row.active_producers {
                let first_offset = producer.current_txn_start_offset;
                if first_offset >= Offset::ZERO && first_offset < hold.end_offset {
                    holds.push(Hold {
                        first_offset,
                        producer_id: Some(producer.producer_id),
                        idle_ms: age_ms(producer.last_timestamp),
                        ..hold.clone()
                    });
                }
            }
        }
        holds
    }

    /// Takes the third step, and drops the holds whose transactions have ended meanwhile.
    async fn name_owners(self, holds: &mut Vec<Hold>) {
        let producers: BTreeSet<ProducerId> =
            holds.iter().filter_map(|hold| hold.producer_id).collect_tree();
        if producers.is_empty() {
            return;
        }
        let tracking = self.tracking(Vec::from_iter(producers)).await;
        let mut untracked = Vec::new();
        for mut hold in std::mem::take(holds) {
            match tracking.states.iter().find(|state| tracks(state, &hold)) {
                Some(state) => {
                    hold.age_ms = age_ms(state.transaction_start_time_ms);
                    hold.owner = Owner::Tracked {
                        transactional_id: state.transactional_id.to_string(),
                        state: state.transaction_state.to_string(),
                        timeout_ms: state.transaction_timeout_ms,
                    };
                    holds.push(hold);
                }
                None if hold.producer_id.is_none() => holds.push(hold),
                None => untracked.push(hold),
            }
        }
        // A transaction that has just ended is also missing from its coordinator, so the leaders
        // are asked again.
        let untracked = self.still_open(untracked).await;
        if untracked.is_empty() {
            return;
        }
        let obstacle = match tracking.is_complete {
            true => self.blind_spot().await,
            false => Some(Obstacle::NoResponse),
        };
        for mut hold in untracked {
            if hold.producer_id.is_some() {
                hold.owner = obstacle.map_or(Owner::Hanging, Owner::Unknown);
            }
            holds.push(hold);
        }
    }

    /// Asks every node for the transactional ids of these producers, and then for their states.
    async fn tracking(self, producer_ids: Vec<ProducerId>) -> Tracking {
        let request = ListTransactionsRequest {
            producer_id_filters: producer_ids,
            duration_filter: -1,
            ..ListTransactionsRequest::default()
        };
        let mut calls = Vec::new();
        for node in self.cluster.snapshot().brokers.into_keys() {
            calls.push(self.states_at(node, &request));
        }
        let mut tracking = Tracking { states: Vec::new(), is_complete: true };
        for states in join_all(calls).await {
            tracking.is_complete &= states.is_some();
            for state in states.into_iter().flatten() {
                match state.error_code {
                    ErrorCode::None => tracking.states.push(state),
                    ErrorCode::TransactionalIdNotFound => {}
                    _ => tracking.is_complete = false,
                }
            }
        }
        tracking
    }

    async fn states_at(
        self,
        node: NodeId,
        list: &ListTransactionsRequest,
    ) -> Option<Vec<TransactionState>> {
        let listed = self.send(node, list).await.filter(|response| response.error_code.is_ok())?;
        let mut request = DescribeTransactionsRequest::default();
        for row in listed.transaction_states {
            if self.rights.may_describe(&row.transactional_id) {
                request.transactional_ids.push(row.transactional_id);
            }
        }
        if request.transactional_ids.is_empty() {
            return Some(Vec::new());
        }
        Some(self.send(node, &request).await?.transaction_states)
    }

    /// Those of `holds` that their leaders still report. Where a leader does not respond, the
    /// result has a hold without a producer.
    async fn still_open(self, holds: Vec<Hold>) -> Vec<Hold> {
        let mut by_leader: BTreeMap<NodeId, BTreeMap<TopicPartition, Hold>> = BTreeMap::new();
        let mut open = Vec::new();
        for hold in &holds {
            let anonymous = Hold { producer_id: None, idle_ms: None, ..hold.clone() };
            match self.cluster.leader(&hold.topic, hold.partition) {
                Some((node, _)) => {
                    let led = by_leader.entry(node).or_default();
                    led.entry((hold.topic.clone(), hold.partition)).or_insert(anonymous);
                }
                None => open.push(anonymous),
            }
        }
        let mut calls = Vec::new();
        for (node, led) in by_leader {
            calls.push(self.by_producer(node, led.into_values().collect()));
        }
        open.extend(join_all(calls).await.into_iter().flatten());
        let before: BTreeSet<_> = holds.iter().map(place).collect_tree();
        open.retain(|hold| before.contains(&place(hold)));
        open
    }

    /// Why the caller cannot see every transactional id, if it cannot. A transaction that is
    /// missing from the coordinators' lists is known to hang only if there is no such reason.
    async fn blind_spot(self) -> Option<Obstacle> {
        if !self.rights.may_describe(EVERY_ID) {
            return Some(Obstacle::NeedsDescribe);
        }
        let probe = DescribeTransactionsRequest {
            transactional_ids: vec![Str::from(EVERY_ID)],
            ..DescribeTransactionsRequest::default()
        };
        // All topics are listed, because naming the coordinators' topic would count as a denied
        // request for a user who may not see it.
        let ask = async {
            self.cluster.refresh(None).await?;
            self.cluster.ask_any(&probe).await
        };
        let Ok(Ok(response)) = tokio::time::timeout(2 * NODE_WAIT, ask).await else {
            return Some(Obstacle::NoResponse);
        };
        let code = response.transaction_states.first().map(|state| state.error_code);
        if code == Some(ErrorCode::TransactionalIdAuthorizationFailed) {
            return Some(Obstacle::NeedsDescribe);
        }
        let absent = self.cluster.snapshot().absent_transaction_coordinators();
        (!absent.is_empty()).then_some(Obstacle::NoResponse)
    }
}

/// Whether the caller may not read the hold's topic, and so sees neither its producer nor its age.
fn is_unreadable(hold: &Hold) -> bool {
    hold.owner == Owner::Unknown(Obstacle::NeedsRead)
}

/// Where a hold begins, which identifies it.
fn place(hold: &Hold) -> (&str, i32, Offset) {
    (&hold.topic, hold.partition, hold.first_offset)
}

/// Whether the open transaction of a transactional id includes the hold.
pub(super) fn tracks(state: &TransactionState, hold: &Hold) -> bool {
    let partition = PartitionIndex(hold.partition);
    Some(state.producer_id) == hold.producer_id
        && state
            .topics
            .iter()
            .any(|topic| *topic.topic == *hold.topic && topic.partitions.contains(&partition))
}

/// The time since a timestamp of a response, in which a negative value means none.
pub(super) fn age_ms(timestamp: i64) -> Option<u64> {
    (timestamp >= 0).then(|| SystemClock.now().0.saturating_sub(timestamp).max(0).unsigned_abs())
}
