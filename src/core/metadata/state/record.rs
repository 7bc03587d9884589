//! The cluster's metadata state as records: pairs of key and value, for snapshots and for the state
//! store.
//!
//! ```text
//! key                                value
//! 'E' class u8                       time of the class's newest discarded event, if there is one
//! 'E' class u8, sequence u64         event
//! 'N' kind, name                     a mirror's notes
//! 'T' topic id 16, partition u32     tombstone horizon
//! 'Y' topic id 16                    fence after a mirror's failover
//! 'a' topic id 16                    partitions with a hard pin, if there are any
//! 'a' topic id 16, 0                 partitions with a soft pin, if there are any
//! 'b' node id u32                    broker
//! 'c' 0 name | 1 node id u32 | 2     configs of a topic, of a broker, of all brokers
//! 'd' topic id 16                    a deleted topic's number in the order of deletion
//! 'e' name                           first leader epoch of the next such topic; no name means any
//! 'f' name                           level of a feature
//! 'g' 0 name | 1 name                configs of a group, of a client metrics subscription
//! 'h'                                nodes that are down, and disks, unless it is all defaults
//! 'i'                                next producer id
//! 'j' topic id 16                    first leader epoch, unless it is zero
//! 'k' topic id 16, partition u32     latest commit of records from an older epoch
//! 'l' topic id 16, partition u32     log start and compaction horizon, unless both are zero
//! 'm'                                rebalancing, unless it is all defaults
//! 'm' 0                              present if soft pins and Confluent's bytes are on by default
//! 'n' node id u32                    node: its directory, whether it was removed
//! 'o' topic id 16, partition u32     remote tier
//! 'p' topic id 16, partition u32     partition
//! 'q' topic id 16, partition u32     latest rewind
//! 'r' topic id 16, partition u32     latest election that may have lost records
//! 's' node id u32                    latest broker epoch that was unfenced
//! 't' topic id 16                    name, creation time, number of partitions
//! 'u'                                decisions about the bucket, unless it is all defaults
//! 'u' 0                              the receipts of deletions, if there are any
//! 'v' name                           mirror
//! 'w' topic id 16                    replication factor to restore after a forced recovery
//! 'x' item                           an ACL, a SCRAM credential, a membership or a quota
//! 'y' topic id 16                    link to another cluster
//! 'z'                                nodes that hold a lost history, if there are any
//! ```
//!
//! Numbers in keys are big-endian, so that keys sort as numbers do. Values are in the form of
//! [`super::codec`].
//!
//! A *mirror* copies topics from another cluster. A *link* ties a topic to its counterpart there,
//! and a *fence* makes the source refuse writes after a failover. A *membership* puts a user into
//! an access group.
//!
//! Invariants: [`visit`] and [`Loader`] are each other's inverse; applying the result of
//! [`changes`] to the first state's records gives those of the second.

pub use super::record_format::{RecordChange, fingerprint};

use super::bucket::BucketState;
use super::codec::{self, CodecError};
use super::configs::named::NamedResource;
use super::configs::{ConfigMap, ConfigResource};
use super::delta::{Delta, TopicChange};
use super::mirror::record as mirrors;
use super::model::{Broker, Partition, State, Topic};
use super::node_registry::Node;
use super::rebalance::{Healing, PinMap, Pins, Rebalancing};
use super::receipts::Receipts;
use super::record_format::VERSION;
use super::recovery::RiskyElection;
use super::{access, deletions, events, first_epochs, topics};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::{
    LeaderEpoch, NodeId, PartitionId, PartitionIndex, ProducerId, TimestampMs, TopicId, TopicName,
};
use rpds::{RedBlackTreeMapSync, VectorSync};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why a state cannot be loaded from its records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The key has none of the known forms.
    #[error("record key {0:02x?} is not known")]
    Key(Vec<u8>),
    /// The value under the key is corrupt, or too new.
    #[error("record {key:02x?}: {error}")]
    Value {
        /// The key.
        key: Vec<u8>,
        /// What is wrong.
        error: CodecError,
    },
    /// Records contradict each other, or some are missing.
    #[error("records do not fit together: {0}")]
    Mismatch(String),
}

/// The value of a topic's own record. Its partitions are separate records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TopicRecord {
    name: TopicName,
    created_at: TimestampMs,
    partition_count: u32,
}

impl TopicRecord {
    fn of(topic: &Topic) -> Self {
        Self {
            name: topic.name.clone(),
            created_at: topic.created_at,
            partition_count: u32::try_from(topic.partition_count()).unwrap_or(u32::MAX),
        }
    }
}

/// The key of a topic's hard pins. A *pin* keeps a rebalance from moving a partition, and a hard
/// one also keeps self-healing from doing so.
fn hard_pins_key(topic: TopicId) -> Vec<u8> {
    [&b"a"[..], &topic.0].concat()
}

fn soft_pins_key(topic: TopicId) -> Vec<u8> {
    [&b"a"[..], &topic.0, &[0]].concat()
}

/// The key of the flag that turns the settings `REBALANCE_SOFT_PINS_ENABLE` and
/// `HTTP_CONFLUENT_BYTES_ENABLE` on by default.
fn new_defaults_key() -> Vec<u8> {
    b"m\0".to_vec()
}

/// The value of the record, or `None` if it is left out because it is empty or the default. The
/// other `stored_` functions work the same way.
fn stored_soft_pins(topic: &Topic) -> Option<&PinMap> {
    Some(&topic.pins.soft).filter(|pins| !pins.is_empty())
}

fn stored_new_defaults(state: &State) -> Option<&bool> {
    Some(&state.has_defaults_of_version_11).filter(|is_new| **is_new)
}

fn rebalancing_key() -> Vec<u8> {
    b"m".to_vec()
}

fn stored_hard_pins(topic: &Topic) -> Option<&PinMap> {
    Some(&topic.pins.hard).filter(|pins| !pins.is_empty())
}

fn stored_rebalancing(state: &State) -> Option<&Rebalancing> {
    Some(&*state.rebalancing).filter(|stored| **stored != Rebalancing::default())
}

/// The key of the state of self-healing, which moves replicas off dead nodes and full disks.
fn healing_key() -> Vec<u8> {
    b"h".to_vec()
}

fn stored_healing(state: &State) -> Option<&Healing> {
    Some(&*state.healing).filter(|stored| **stored != Healing::default())
}

/// The key of the decisions about the *bucket*, which is the cluster's object storage.
fn bucket_key() -> Vec<u8> {
    b"u".to_vec()
}

fn stored_bucket(state: &State) -> Option<&BucketState> {
    Some(&*state.bucket).filter(|stored| **stored != BucketState::default())
}

/// The key of the *receipts*, each of which notes whether deleted records had reached the bucket.
fn receipts_key() -> Vec<u8> {
    b"u\0".to_vec()
}

fn stored_receipts(state: &State) -> Option<&Receipts> {
    Some(&*state.receipts).filter(|all| !all.is_empty())
}

/// The key of the set of nodes that hold a *lost history*. Such a node has returned with committed
/// metadata entries that the cluster has lost.
fn lost_history_key() -> Vec<u8> {
    b"z".to_vec()
}

fn stored_lost_history(state: &State) -> Option<&BTreeSet<NodeId>> {
    Some(&state.diverged).filter(|nodes| !nodes.is_empty())
}

fn first_epoch_key(topic: TopicId) -> Vec<u8> {
    [&b"j"[..], &topic.0].concat()
}

fn stored_first_epoch(topic: &Topic) -> Option<&LeaderEpoch> {
    Some(&topic.first_epoch).filter(|epoch| **epoch != LeaderEpoch::ZERO)
}

fn broker_key(id: NodeId) -> Vec<u8> {
    [&b"b"[..], &id.0.to_be_bytes()].concat()
}

fn config_key(resource: &ConfigResource) -> Vec<u8> {
    match resource {
        ConfigResource::Topic(name) => [b"c\0", name.as_str().as_bytes()].concat(),
        ConfigResource::Broker(id) => [&b"c\x01"[..], &id.0.to_be_bytes()].concat(),
        ConfigResource::BrokerDefault => b"c\x02".to_vec(),
    }
}

fn feature_key(name: &str) -> Vec<u8> {
    [b"f", name.as_bytes()].concat()
}

fn producer_ids_key() -> Vec<u8> {
    b"i".to_vec()
}

fn bounds_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"l"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

fn commit_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"k"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

/// The key of the *horizon*, the offset below which compaction may have removed tombstones.
fn tombstone_horizon_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"T"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

/// The key of the latest *rewind*, which is a mirror's decision to truncate its copy of the
/// partition.
fn rewind_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"q"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

fn tier_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"o"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

fn node_key(id: NodeId) -> Vec<u8> {
    [&b"n"[..], &id.0.to_be_bytes()].concat()
}

fn partition_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"p"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

fn risky_election_key(topic: TopicId, index: PartitionIndex) -> Vec<u8> {
    [&b"r"[..], &topic.0, &index.0.to_be_bytes()].concat()
}

/// The key of the node's latest broker epoch that was unfenced.
fn last_unfenced_epoch_key(id: NodeId) -> Vec<u8> {
    [&b"s"[..], &id.0.to_be_bytes()].concat()
}

fn topic_key(topic: TopicId) -> Vec<u8> {
    [&b"t"[..], &topic.0].concat()
}

/// The key of the replication factor that the topic grows to as nodes join.
fn replenish_key(topic: TopicId) -> Vec<u8> {
    [&b"w"[..], &topic.0].concat()
}

/// Passes every record of a state to `each`, always in the same order.
pub fn visit(state: &State, mut each: impl FnMut(Vec<u8>, Vec<u8>)) {
    visit_without_history(state, &mut each);
    for record in state.history.changes_since(&Default::default()) {
        each(record.key, record.after.unwrap_or_default());
    }
}

fn visit_without_history(state: &State, mut each: impl FnMut(Vec<u8>, Vec<u8>)) {
    for broker in state.brokers() {
        each(broker_key(broker.id), codec::encode(VERSION, &**broker));
    }
    for (resource, configs) in state.all_configs() {
        each(config_key(resource), codec::encode(VERSION, configs));
    }
    for (name, level) in state.features() {
        each(feature_key(name), codec::encode(VERSION, &level));
    }
    for (resource, configs) in &state.named_configs {
        each(resource.key(), codec::encode(VERSION, &**configs));
    }
    if let Some(healing) = stored_healing(state) {
        each(healing_key(), codec::encode(VERSION, healing));
    }
    each(producer_ids_key(), codec::encode(VERSION, &state.producer_id_next));
    if let Some(rebalancing) = stored_rebalancing(state) {
        each(rebalancing_key(), codec::encode(VERSION, rebalancing));
    }
    if let Some(is_new) = stored_new_defaults(state) {
        each(new_defaults_key(), codec::encode(VERSION, is_new));
    }
    for node in state.nodes() {
        each(node_key(node.id), codec::encode(VERSION, &**node));
    }
    for (id, epoch) in &state.served {
        each(last_unfenced_epoch_key(*id), codec::encode(VERSION, epoch));
    }
    for topic in state.topics() {
        each(topic_key(topic.id), codec::encode(VERSION, &TopicRecord::of(topic)));
        for (index, partition) in topic.partitions() {
            each(partition_key(topic.id, index), codec::encode(VERSION, partition));
        }
        if let Some(epoch) = stored_first_epoch(topic) {
            each(first_epoch_key(topic.id), codec::encode(VERSION, epoch));
        }
        if let Some(factor) = &topic.replenish_to {
            each(replenish_key(topic.id), codec::encode(VERSION, factor));
        }
        if let Some(pins) = stored_hard_pins(topic) {
            each(hard_pins_key(topic.id), codec::encode(VERSION, pins));
        }
        if let Some(pins) = stored_soft_pins(topic) {
            each(soft_pins_key(topic.id), codec::encode(VERSION, pins));
        }
        for (index, election) in &topic.risky_elections {
            each(risky_election_key(topic.id, *index), codec::encode(VERSION, election));
        }
        for (index, bounds) in &topic.bounds {
            each(bounds_key(topic.id, *index), codec::encode(VERSION, bounds));
            if let Some(commit) = &bounds.commit {
                each(commit_key(topic.id, *index), codec::encode(VERSION, commit));
            }
            if let Some(offset) = &bounds.tombstones {
                each(tombstone_horizon_key(topic.id, *index), codec::encode(VERSION, offset));
            }
            if let Some(rewind) = &bounds.rewind {
                each(rewind_key(topic.id, *index), codec::encode(VERSION, rewind));
            }
            if let Some(tier) = &bounds.tier {
                each(tier_key(topic.id, *index), codec::encode(VERSION, tier));
            }
        }
    }
    if let Some(bucket) = stored_bucket(state) {
        each(bucket_key(), codec::encode(VERSION, bucket));
    }
    if let Some(deletions) = stored_receipts(state) {
        each(receipts_key(), codec::encode(VERSION, deletions));
    }
    if let Some(nodes) = stored_lost_history(state) {
        each(lost_history_key(), codec::encode(VERSION, nodes));
    }
    access::visit(state, &mut each);
    let mut deleted = state.deletions.changes_since(&Default::default());
    deleted.extend(state.first_epochs.changes_since(&Default::default()));
    for record in mirrors::changes(&Default::default(), &state.mirrors).into_iter().chain(deleted) {
        each(record.key, record.after.unwrap_or_default());
    }
}

/// The records that differ between two states, given the delta between them.
#[must_use]
pub fn changes(before: &State, after: &State, delta: &Delta) -> Vec<RecordChange> {
    fn value<T: Serialize>(value: Option<&T>) -> Option<Vec<u8>> {
        value.map(|value| codec::encode(VERSION, value))
    }
    let mut out = Vec::new();
    let mut push = |key: Vec<u8>, before: Option<Vec<u8>>, after: Option<Vec<u8>>| {
        if before != after {
            out.push(RecordChange { key, before, after });
        }
    };
    for id in &delta.brokers {
        let encoded = |state: &State| value(state.broker(*id).map(|broker| &**broker));
        push(broker_key(*id), encoded(before), encoded(after));
        let encoded = |state: &State| value(state.served.get(id));
        push(last_unfenced_epoch_key(*id), encoded(before), encoded(after));
    }
    for resource in &delta.configs {
        let encoded = |state: &State| value(state.configs(resource));
        push(config_key(resource), encoded(before), encoded(after));
    }
    if delta.features {
        let names = before.features().chain(after.features()).map(|(name, _)| name);
        let names: BTreeSet<&str> = names.collect_tree();
        for name in names {
            let encoded = |state: &State| value(state.features.get(name));
            push(feature_key(name), encoded(before), encoded(after));
        }
    }
    // `Delta` does not track these records.
    if !before.named_configs.ptr_eq(&after.named_configs) {
        let added = after.named_resources().filter(|name| before.named_configs(name).is_none());
        for resource in before.named_resources().chain(added) {
            let old = before.named_configs(resource);
            let new = after.named_configs(resource);
            if old != new {
                push(resource.key(), value(old), value(new));
            }
        }
    }
    if delta.producer_ids {
        let encoded = |state: &State| value(Some(&state.producer_id_next));
        push(producer_ids_key(), encoded(before), encoded(after));
    }
    // `Delta` does not track this record.
    if !Arc::ptr_eq(&before.rebalancing, &after.rebalancing) {
        push(
            rebalancing_key(),
            value(stored_rebalancing(before)),
            value(stored_rebalancing(after)),
        );
    }
    push(new_defaults_key(), value(stored_new_defaults(before)), value(stored_new_defaults(after)));
    if !Arc::ptr_eq(&before.healing, &after.healing) {
        push(healing_key(), value(stored_healing(before)), value(stored_healing(after)));
    }
    if !Arc::ptr_eq(&before.bucket, &after.bucket) {
        push(bucket_key(), value(stored_bucket(before)), value(stored_bucket(after)));
    }
    if !Arc::ptr_eq(&before.receipts, &after.receipts) {
        push(receipts_key(), value(stored_receipts(before)), value(stored_receipts(after)));
    }
    push(lost_history_key(), value(stored_lost_history(before)), value(stored_lost_history(after)));
    for id in &delta.nodes {
        let encoded = |state: &State| value(state.node(*id).map(|node| &**node));
        push(node_key(*id), encoded(before), encoded(after));
    }
    for (id, change) in &delta.topics {
        let old = before.topic_by_id(*id);
        let new = after.topic_by_id(*id);
        let encoded = |topic: Option<&Topic>| value(topic.map(TopicRecord::of).as_ref());
        push(topic_key(*id), encoded(old), encoded(new));
        let encoded = |topic: Option<&Topic>| value(topic?.replenish_to.as_ref());
        push(replenish_key(*id), encoded(old), encoded(new));
        let encoded = |topic: Option<&Topic>| value(topic.and_then(stored_first_epoch));
        push(first_epoch_key(*id), encoded(old), encoded(new));
        if !old.zip(new).is_some_and(|(old, new)| Arc::ptr_eq(&old.pins, &new.pins)) {
            push(
                hard_pins_key(*id),
                value(old.and_then(stored_hard_pins)),
                value(new.and_then(stored_hard_pins)),
            );
            let encoded = |topic: Option<&Topic>| value(topic.and_then(stored_soft_pins));
            push(soft_pins_key(*id), encoded(old), encoded(new));
        }
        let mut push_partition = |index: PartitionIndex| {
            let encoded =
                |topic: Option<&Topic>| value(topic.and_then(|topic| topic.partition(index)));
            push(partition_key(*id, index), encoded(old), encoded(new));
            let encoded = |topic: Option<&Topic>| value(topic?.risky_elections.get(&index));
            push(risky_election_key(*id, index), encoded(old), encoded(new));
            let encoded = |topic: Option<&Topic>| value(topic?.bounds.get(&index));
            push(bounds_key(*id, index), encoded(old), encoded(new));
            let encoded = |topic: Option<&Topic>| value(topic?.bounds.get(&index)?.tier.as_ref());
            push(tier_key(*id, index), encoded(old), encoded(new));
            let encoded = |topic: Option<&Topic>| value(topic?.bounds.get(&index)?.commit.as_ref());
            push(commit_key(*id, index), encoded(old), encoded(new));
            let encoded = |topic: Option<&Topic>| value(topic?.bounds.get(&index)?.rewind.as_ref());
            push(rewind_key(*id, index), encoded(old), encoded(new));
            let encoded =
                |topic: Option<&Topic>| value(topic?.bounds.get(&index)?.tombstones.as_ref());
            push(tombstone_horizon_key(*id, index), encoded(old), encoded(new));
        };
        match change {
            TopicChange::Changed(indexes) => {
                indexes.iter().copied().for_each(&mut push_partition);
            }
            TopicChange::Created | TopicChange::Deleted(_) => {
                let count = old.into_iter().chain(new).map(Topic::partition_count).max();
                (0..).take(count.unwrap_or(0)).map(PartitionIndex).for_each(&mut push_partition);
            }
        }
    }
    access::changes(before, after, &mut out);
    out.extend(after.deletions.changes_since(&before.deletions));
    out.extend(after.first_epochs.changes_since(&before.first_epochs));
    out.extend(mirrors::changes(&before.mirrors, &after.mirrors));
    out.extend(after.history.changes_since(&before.history));
    out
}

/// The sum of the records' fingerprints. It is equal on nodes that have the same state. The history
/// is left out, because releases may word an event differently.
pub(crate) fn digest(state: &State) -> u64 {
    let mut sum = 0u64;
    visit_without_history(state, |key, value| sum = sum.wrapping_add(fingerprint(&key, &value)));
    sum
}

/// Puts a state together from records in any order.
#[derive(Debug, Default)]
pub struct Loader {
    /// The state so far. It has no topics until `finish` assembles them from the fields below.
    state: State,
    topics: BTreeMap<TopicId, TopicRecord>,
    partitions: BTreeMap<TopicId, BTreeMap<PartitionIndex, Partition>>,
    risky_elections: BTreeMap<TopicId, RedBlackTreeMapSync<PartitionIndex, RiskyElection>>,
    /// The replication factor that each topic grows to as nodes join.
    replenish_to: BTreeMap<TopicId, i16>,
    first_epochs: BTreeMap<TopicId, LeaderEpoch>,
    pins: BTreeMap<TopicId, Pins>,
    bounds: BTreeMap<TopicId, RedBlackTreeMapSync<PartitionIndex, LogBounds>>,
}

impl Loader {
    /// Takes one record.
    ///
    /// # Errors
    /// When key or value are not those of a record.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), RecordError> {
        let unknown = || RecordError::Key(key.to_vec());
        let value_error = |error| RecordError::Value { key: key.to_vec(), error };
        let (kind, rest) = key.split_first().ok_or_else(unknown)?;
        match kind {
            b'a' => {
                let (id, suffix) = rest.split_first_chunk().ok_or_else(unknown)?;
                let pins = self.pins.entry(TopicId(*id)).or_default();
                let stored = match suffix {
                    [] => &mut pins.hard,
                    [0] => &mut pins.soft,
                    _ => return Err(unknown()),
                };
                *stored = codec::decode(VERSION, value).map_err(value_error)?;
            }
            b'b' => {
                let id = NodeId(i32::from_be_bytes(rest.try_into().map_err(|_| unknown())?));
                let broker: Broker = codec::decode(VERSION, value).map_err(value_error)?;
                if broker.id != id {
                    return Err(RecordError::Mismatch(format!(
                        "broker {} is under {id}",
                        broker.id
                    )));
                }
                self.state.brokers.insert_mut(id, Arc::new(broker));
            }
            b'c' => {
                let resource = config_resource(rest).ok_or_else(unknown)?;
                let configs: ConfigMap = codec::decode(VERSION, value).map_err(value_error)?;
                self.state.configs.insert_mut(resource, Arc::new(configs));
            }
            &deletions::KEY => {
                let id = TopicId(rest.try_into().map_err(|_| unknown())?);
                self.state.deletions.load(id, value).map_err(value_error)?;
            }
            &first_epochs::KEY => {
                let name = std::str::from_utf8(rest).map_err(|_| unknown())?;
                self.state.first_epochs.load(name, value).map_err(value_error)?;
            }
            b'f' => {
                let name = std::str::from_utf8(rest).map_err(|_| unknown())?;
                let level: i16 = codec::decode(VERSION, value).map_err(value_error)?;
                self.state.features.insert_mut(name.to_owned(), level);
            }
            b'g' => {
                let resource = NamedResource::from_key(rest).ok_or_else(unknown)?;
                let configs: ConfigMap = codec::decode(VERSION, value).map_err(value_error)?;
                self.state.named_configs.insert_mut(resource, Arc::new(configs));
            }
            b'h' if rest.is_empty() => {
                self.state.healing = Arc::new(codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'i' if rest.is_empty() => {
                let next: ProducerId = codec::decode(VERSION, value).map_err(value_error)?;
                self.state.producer_id_next = next;
            }
            b'j' => {
                let id = TopicId(rest.try_into().map_err(|_| unknown())?);
                self.first_epochs.insert(id, codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'T' | b'k' | b'l' | b'o' | b'q' => {
                let PartitionId { topic_id: id, partition: index } =
                    parse_partition_id(rest).ok_or_else(unknown)?;
                let all = self.bounds.entry(id).or_default();
                let mut bounds = all.get(&index).copied().unwrap_or_default();
                match kind {
                    b'T' => {
                        bounds.tombstones =
                            Some(codec::decode(VERSION, value).map_err(value_error)?)
                    }
                    b'k' => {
                        bounds.commit = Some(codec::decode(VERSION, value).map_err(value_error)?)
                    }
                    b'l' => {
                        LogBounds { log_start: bounds.log_start, horizon: bounds.horizon, .. } =
                            codec::decode(VERSION, value).map_err(value_error)?
                    }
                    b'o' => bounds.tier = Some(codec::decode(VERSION, value).map_err(value_error)?),
                    _ => bounds.rewind = Some(codec::decode(VERSION, value).map_err(value_error)?),
                }
                all.insert_mut(index, bounds);
            }
            b'm' if rest.is_empty() => {
                self.state.rebalancing =
                    Arc::new(codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'm' if rest == [0] => {
                self.state.has_defaults_of_version_11 =
                    codec::decode(VERSION, value).map_err(value_error)?;
            }
            b'n' => {
                let id = NodeId(i32::from_be_bytes(rest.try_into().map_err(|_| unknown())?));
                let node: Node = codec::decode(VERSION, value).map_err(value_error)?;
                if node.id != id {
                    return Err(RecordError::Mismatch(format!("node {} is under {id}", node.id)));
                }
                if let Some(other) =
                    self.state.nodes.by_directory(node.directory).map(|other| other.id)
                {
                    let message = format!("nodes {id} and {other} have the same directory");
                    return Err(RecordError::Mismatch(message));
                }
                self.state.nodes.insert(node);
            }
            b'p' => {
                let PartitionId { topic_id: id, partition: index } =
                    parse_partition_id(rest).ok_or_else(unknown)?;
                let partition: Partition = codec::decode(VERSION, value).map_err(value_error)?;
                self.partitions.entry(id).or_default().insert(index, partition);
            }
            b'r' => {
                let PartitionId { topic_id: id, partition: index } =
                    parse_partition_id(rest).ok_or_else(unknown)?;
                let election = codec::decode(VERSION, value).map_err(value_error)?;
                self.risky_elections.entry(id).or_default().insert_mut(index, election);
            }
            b's' => {
                let id = NodeId(i32::from_be_bytes(rest.try_into().map_err(|_| unknown())?));
                self.state
                    .served
                    .insert_mut(id, codec::decode(VERSION, value).map_err(value_error)?);
            }
            b't' => {
                let id = TopicId(rest.try_into().map_err(|_| unknown())?);
                let topic: TopicRecord = codec::decode(VERSION, value).map_err(value_error)?;
                self.topics.insert(id, topic);
            }
            b'u' if rest.is_empty() => {
                self.state.bucket = Arc::new(codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'u' if rest == [0] => {
                self.state.receipts = Arc::new(codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'w' => {
                let id = TopicId(rest.try_into().map_err(|_| unknown())?);
                self.replenish_to.insert(id, codec::decode(VERSION, value).map_err(value_error)?);
            }
            b'z' if rest.is_empty() => {
                self.state.diverged = codec::decode(VERSION, value).map_err(value_error)?;
            }
            &(mirrors::MIRROR_KEY
            | mirrors::LINK_KEY
            | mirrors::FENCE_KEY
            | mirrors::NOTES_KEY) => {
                mirrors::load(&mut self.state.mirrors, key, value).map_err(value_error)?
            }
            &events::KEY => self.state.history.load(rest, value).map_err(value_error)?,
            &access::KEY => access::load(&mut self.state, key, value).map_err(value_error)?,
            _ => return Err(unknown()),
        }
        Ok(())
    }

    /// The state that all records together make.
    ///
    /// # Errors
    /// When they contradict each other, or some are missing.
    pub fn finish(mut self) -> Result<State, RecordError> {
        for (id, record) in self.topics {
            let partitions = self.partitions.remove(&id).unwrap_or_default();
            let count = u32::try_from(partitions.len()).unwrap_or(u32::MAX);
            let consecutive = partitions.keys().zip(0..).all(|(index, at)| index.0 == at);
            if count != record.partition_count || !consecutive {
                return Err(RecordError::Mismatch(format!(
                    "topic {} has {} partitions, and {count} of them are there",
                    record.name, record.partition_count
                )));
            }
            let topic = Topic {
                name: record.name,
                id,
                created_at: record.created_at,
                first_epoch: self.first_epochs.remove(&id).unwrap_or(LeaderEpoch::ZERO),
                partitions: partitions.into_values().map(Arc::new).collect::<VectorSync<_>>(),
                risky_elections: self.risky_elections.remove(&id).unwrap_or_default(),
                replenish_to: self.replenish_to.remove(&id),
                pins: Arc::new(self.pins.remove(&id).unwrap_or_default()),
                bounds: self.bounds.remove(&id).unwrap_or_default(),
            };
            if self.state.topic_by_name(topic.name.as_str()).is_some() {
                return Err(RecordError::Mismatch(format!("topic {} is there twice", topic.name)));
            }
            topics::insert(&mut self.state, topic);
        }
        match self
            .partitions
            .keys()
            .chain(self.risky_elections.keys())
            .chain(self.pins.keys())
            .chain(self.first_epochs.keys())
            .chain(self.bounds.keys())
            .next()
        {
            Some(id) => Err(RecordError::Mismatch(format!("topic {id} has partitions only"))),
            None => Ok(self.state),
        }
    }
}

fn parse_partition_id(key: &[u8]) -> Option<PartitionId> {
    let (id, index) = key.split_first_chunk()?;
    Some(PartitionId::new(TopicId(*id), PartitionIndex(i32::from_be_bytes(index.try_into().ok()?))))
}

fn config_resource(key: &[u8]) -> Option<ConfigResource> {
    match key.split_first()? {
        (0, name) => {
            let name = TopicName::new(std::str::from_utf8(name).ok()?).ok()?;
            Some(ConfigResource::Topic(name))
        }
        (1, id) => Some(ConfigResource::Broker(NodeId(i32::from_be_bytes(id.try_into().ok()?)))),
        (2, []) => Some(ConfigResource::BrokerDefault),
        _ => None,
    }
}
