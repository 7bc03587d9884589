//! Caches each connection's topic lookups and authorisation, so that a produce need not repeat
//! them.
//!
//! A *target* is the result of one such lookup: a topic, with its rules for writes.
//!
//! Invariant: a target is used only with the metadata and the settings that it was resolved from. A
//! denied authorisation is never cached, so that each denial is audited.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors::ProduceFailure;
use crate::kafka::recompress::StorageRules;
use crate::kafka::{read_only, topics, writability};
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::TopicProduceData;
use purlin_base::types::{PartitionIndex, TopicId, TopicName};
use purlin_coordinator::{SCHEMAS_TOPIC, SHARE_STATE_TOPIC};
use purlin_metadata::Image;
use purlin_metadata::state::configs::validation::Validation;
use purlin_replication::partition::Partition;
use purlin_security::access::{Operation, Resource};
use std::sync::Arc;

/// First version of Produce that names topics by id.
pub(crate) const TOPIC_IDS_SINCE: i16 = 13;

/// The most topics that one connection caches. Others are resolved once per request.
const PRODUCE_TARGETS_MAX: usize = 32;

/// A topic that the sender is authorised to write to. The topic need not exist.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: TopicName,
    /// The schema validation that the topic requires, if any.
    pub(crate) validation: Option<Validation>,
    /// The topic's codec and size limits for stored batches.
    pub(crate) storage_rules: StorageRules,
    /// The topic's id, or zero if there is no such topic.
    pub(crate) id: TopicId,
    partition_count: usize,
    /// The error for every write, if the topic is read-only.
    refusal: Option<ProduceFailure>,
}

/// The targets of one connection.
#[derive(Debug, Default)]
pub(super) struct Targets(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    /// The number of applied metadata entries, and the number of settings reloads. `targets` is
    /// cleared when either changes.
    generation: (u64, u64),
    targets: Vec<Arc<Target>>,
}

impl Targets {
    /// Looks up and authorises the topic that a request names, from the cache if possible.
    pub(crate) fn resolve(
        &self,
        broker: &Broker,
        call: &Call,
        image: &Image,
        topic: &TopicProduceData,
    ) -> Result<Arc<Target>, ErrorCode> {
        let generation = (image.applied_count(), broker.context.config.reload_count());
        let mut known = self.0.lock();
        if std::mem::replace(&mut known.generation, generation) != generation {
            known.targets.clear();
        }
        let is_requested = |target: &&Arc<Target>| match call.version >= TOPIC_IDS_SINCE {
            true => target.id == topic.topic_id,
            false => target.name.as_str() == topic.name.as_str(),
        };
        if let Some(target) = known.targets.iter().find(is_requested) {
            return Ok(Arc::clone(target));
        }
        let target = Arc::new(Target::of(broker, image, authorize(call, image, topic)?));
        // Internal topics are not cached, because access depends on each request's client id.
        if !target.id.is_zero()
            && !topics::is_internal(target.name.as_str())
            && known.targets.len() < PRODUCE_TARGETS_MAX
        {
            known.targets.push(Arc::clone(&target));
        }
        Ok(target)
    }
}

impl Target {
    fn of(broker: &Broker, image: &Image, name: TopicName) -> Self {
        let topic = image.topic_by_name(name.as_str());
        let statics = broker.context.statics();
        Self {
            validation: Validation::of(image.state(), &name),
            storage_rules: StorageRules::of(&image.config_layers(
                topic,
                broker.context.node_id,
                &statics,
            )),
            id: topic.map_or(TopicId::ZERO, |topic| topic.id),
            partition_count: topic.map_or(0, |topic| topic.partition_count()),
            refusal: writability::check_writable(image, &name).err(),
            name,
        }
    }

    /// The partition, if this node accepts writes to it now.
    pub(crate) fn writable(
        &self,
        broker: &Broker,
        call: &Call,
        image: &Image,
        index: PartitionIndex,
    ) -> Result<Arc<Partition>, ProduceFailure> {
        let partition =
            topics::local_replica_by_id(&broker.context, self.id, self.partition_count, index)?;
        self.refusal.clone().map_or(Ok(()), Err)?;
        read_only::check_write(broker, call, image, partition.topic_partition())?;
        Ok(partition)
    }
}

/// The name of the requested topic, if the client may write to it.
fn authorize(call: &Call, image: &Image, topic: &TopicProduceData) -> Result<TopicName, ErrorCode> {
    let name = if call.version >= TOPIC_IDS_SINCE {
        let known = image.topic_by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        known.name.clone()
    } else {
        TopicName::new(&topic.name).map_err(|_| {
            if call.access.may(Operation::Write, Resource::topic(&topic.name)) {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::TopicAuthorizationFailed
            }
        })?
    };
    if !call.access.may_write(&name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let may_write_internal = topics::may_write_internal(call.client_id.as_ref())
        && ![SCHEMAS_TOPIC, SHARE_STATE_TOPIC].contains(&name.as_str());
    if topics::is_internal(name.as_str()) && !may_write_internal {
        return Err(ErrorCode::InvalidTopicException);
    }
    Ok(name)
}
