//! Provides what writes over HTTP need from the node: each topic's rules (its leaders and the
//! configs that limit a write), schema validation, and access to the pool that decodes records.

use futures::future::BoxFuture;
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::{PartitionIndex, ProducerId, TopicPartition};
use purlin_broker::handles::Handles;
use purlin_broker::kafka::{Pools, Registry as _, Rejection};
use purlin_http::{Error, Fault, TopicRules, Topics};
use purlin_metadata::Image;
use purlin_metadata::state::configs::validation::Validation;
use purlin_metadata::state::{Topic, growth};
use purlin_registry::Registry;
use purlin_storage::SharedResources;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// This node's implementation of `Topics`, through which the HTTP port checks its writes.
pub(crate) struct LocalTopics {
    node: Arc<Handles>,
    /// The node's budgets for serving requests, among them the pool that decodes records.
    pools: Arc<Pools>,
    /// What the node's logs share. Only its index of idempotency keys is used here.
    logs: Arc<SharedResources>,
    /// The schema registry, once `set_registry` has provided it.
    registry: OnceLock<Arc<Registry>>,
    /// The topics' rules that have been computed so far.
    resolved: Mutex<RulesCache>,
}

/// The rules of the topics that were written to since the metadata or the settings last changed.
#[derive(Default)]
struct RulesCache {
    /// The number of applied metadata entries and the number of settings reloads. If either
    /// changes, `rules` is cleared.
    valid_for: (u64, u64),
    rules: HashMap<Arc<str>, Arc<TopicRules>>,
}

impl LocalTopics {
    pub(crate) fn new(node: Arc<Handles>, pools: Arc<Pools>, logs: Arc<SharedResources>) -> Self {
        Self { node, pools, logs, registry: OnceLock::new(), resolved: Mutex::default() }
    }

    pub(crate) fn set_registry(&self, registry: &Arc<Registry>) {
        self.registry.get_or_init(|| Arc::clone(registry));
    }
}

/// Computes a topic's rules from the metadata and this node's settings.
fn resolve(node: &Handles, image: &Image, topic: &Topic) -> TopicRules {
    let config = image.topic_config(topic, node.node, &node.statics());
    TopicRules {
        name: topic.name.as_str().into(),
        id: topic.id,
        leaders: topic.partitions().map(|(_, partition)| partition.leader).collect(),
        // These are the times at which the topic got more partitions.
        growths: growth::of(image.state(), topic),
        key_lifetime_ms: crate::background::idempotency::lifetime_ms(node),
        batch_bytes_max: config.message_bytes_max.min(config.segment_bytes).try_into().unwrap_or(0),
        is_compacted: config.compact,
        timestamp_skew_ms: match config.log_append_time {
            true => i64::MIN..=i64::MAX,
            false => -config.timestamp_before_ms_max..=config.timestamp_after_ms_max,
        },
        retention: RetentionTime::of(config.retention_ms, config.delete),
        keeps_timestamps: !config.log_append_time,
        validates_schemas: Validation::of(image.state(), &topic.name).is_some(),
    }
}

/// Turns a rejection by schema validation into the error for the HTTP caller.
fn fault(rejection: Rejection) -> Fault {
    match rejection {
        Rejection::Records(records) => {
            let (record, cause) = records.into_iter().next().unzip();
            let message = format!("schema validation failed: {}", cause.unwrap_or_default());
            let next = "Name the topic's subjects with schema and key_schema.";
            Fault { record, error: Error::bad_request(message).with_advice(next) }
        }
        Rejection::Malformed(cause) => Error::bad_request(cause).into(),
        Rejection::TooLarge(max) => {
            Error::too_large(format!("validation takes at most {max} bytes")).into()
        }
        Rejection::Unavailable(cause) => {
            Error::unavailable(format!("validation needs the schema registry: {cause}")).into()
        }
    }
}

impl Topics for LocalTopics {
    fn rules(&self, name: &str) -> Option<Arc<TopicRules>> {
        let node = &self.node;
        let image = node.metadata.image();
        let valid_for = (image.applied_count(), node.config.reload_count());
        let mut resolved = self.resolved.lock();
        if std::mem::replace(&mut resolved.valid_for, valid_for) != valid_for {
            resolved.rules.clear();
        }
        if let Some(rules) = resolved.rules.get(name) {
            return Some(Arc::clone(rules));
        }
        let rules = Arc::new(resolve(node, &image, image.topic_by_name(name)?));
        resolved.rules.insert(Arc::clone(&rules.name), Arc::clone(&rules));
        Some(rules)
    }

    fn clock(&self) -> &dyn Clock {
        &*self.node.clock
    }

    fn partitions_with_key(&self, id: ProducerId) -> Vec<i32> {
        self.logs.key_index().partitions(id)
    }

    fn validate<'a>(
        &'a self,
        owner: &'a str,
        topic: &'a str,
        batch: &'a [u8],
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let image = self.node.metadata.image();
            // If the topic, its rules or the registry is unknown here, validation is left to the
            // leader.
            if let Some(topic) = image.topic_by_name(topic)
                && let Some(rules) = Validation::of(image.state(), &topic.name)
                && let Some(registry) = self.registry.get()
            {
                let any_partition = TopicPartition::new(topic.name.clone(), PartitionIndex(0));
                let decoder = self.pools.decoder(owner);
                registry.validate(&any_partition, rules, batch, decoder).await.map_err(fault)?;
            }
            Ok(())
        })
    }

    fn compute<'a>(
        &'a self,
        owner: &'a str,
        work: &'a mut (dyn FnMut(usize) -> bool + Send),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.pools.decoder(owner).run(work, |needs_more| *needs_more).await;
        })
    }
}
