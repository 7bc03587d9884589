//! What an HTTP write needs from its node, to check all records of a request before it sends any.

use crate::Error;
use futures::future::BoxFuture;
use purlin_base::env::clock::Clock;
use purlin_base::types::idempotency::Growth;
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::{NodeId, ProducerId, TopicId};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The settings and leaders of a topic, as this node's metadata has them.
#[derive(Debug, Clone)]
pub struct TopicRules {
    pub name: Arc<str>,
    pub id: TopicId,
    /// The leader of each partition.
    pub leaders: Vec<Option<NodeId>>,
    /// When the topic got more partitions, and how many it had before.
    pub growths: Vec<Growth>,
    /// How long the topic's partitions remember an idempotency key, which a client sends so that
    /// its retry is not stored twice.
    pub key_lifetime_ms: i64,
    /// The size of the largest batch that the topic accepts.
    pub batch_bytes_max: usize,
    pub is_compacted: bool,
    /// How far a record's timestamp may be from now.
    pub timestamp_skew_ms: RangeInclusive<i64>,
    /// `None` if records are not deleted by age.
    pub retention: Option<RetentionTime>,
    /// Whether records keep the timestamps that they were sent with.
    pub keeps_timestamps: bool,
    /// Whether leaders check records against the schema registry.
    pub validates_schemas: bool,
}

/// Why records were refused before any was written.
#[derive(Debug, Clone)]
pub struct Fault {
    /// The index of the record at fault, if a single record is.
    pub record: Option<usize>,
    pub error: Error,
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self { record: None, error }
    }
}

/// The node's topics, unfiltered by ACLs. CPU work is shared fairly between owners, and the
/// parameter `owner` names the user or topic that a call counts against.
pub trait Topics: Send + Sync {
    /// The topic's current rules. This is cheap enough for each request.
    fn rules(&self, name: &str) -> Option<Arc<TopicRules>>;

    /// The cluster's time, also if this node's own clock is wrong.
    fn clock(&self) -> &dyn Clock;

    /// Finds the partitions to which a request with an idempotency key was probably written before.
    /// `id` is the producer id that is derived from that key. Only this node's replicas are
    /// searched, and the result is in ascending order.
    fn partitions_with_key(&self, id: ProducerId) -> Vec<i32>;

    /// Checks a batch against the schema registry, as the topic's leaders will.
    fn validate<'a>(
        &'a self,
        owner: &'a str,
        topic: &'a str,
        batch: &'a [u8],
    ) -> BoxFuture<'a, Result<(), Fault>>;

    /// Runs `work` without blocking other tasks. `work` gets the bytes of memory that it may use,
    /// and returns whether it needs another run with more.
    fn compute<'a>(
        &'a self,
        owner: &'a str,
        work: &'a mut (dyn FnMut(usize) -> bool + Send),
    ) -> BoxFuture<'a, ()>;
}
