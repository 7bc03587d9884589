//! Creates the internal topics on first use, and raises their replication factor as nodes join. A
//! *shard* is one partition of such a topic.

use super::Runtime;
use crate::limits::INTERNAL_REPLICAS_MAX;
use crate::machine::Machine;
use purlin_base::env::rng;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_metadata::limits::GROUP_SHARDS_SINGLE_NODE;
use purlin_metadata::state::plan::{Layout, plan_replication_factor};
use purlin_metadata::state::{AlterReassignments, Broker, Command, CreateTopics, NewTopic};
use purlin_metadata::{Cause, Image};
use purlin_settings::topic;
use std::sync::Arc;

/// The partition count of an internal topic in a cluster of several nodes (Kafka's default).
const GROUP_SHARDS_DEFAULT: i32 = 50;

/// The topic of groups and their offsets, under Kafka's name for it.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The delivery state of share groups, under Kafka's name for it.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The schema registry's topic. `_schemas` may belong to a registry that users already run.
pub const SCHEMAS_TOPIC: &str = "__purlin_schemas";

/// The partition of a group or transactional id: Java's hash of the id, as Kafka computes it, so
/// that tools which look for that partition find it.
pub(crate) fn partition_for(group: &str, count: i32) -> Option<PartitionIndex> {
    let hash = group
        .encode_utf16()
        .fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // `i32::MIN` has no absolute value, and counts as 0.
    hash.checked_abs().unwrap_or(0).checked_rem(count).map(PartitionIndex)
}

/// How an internal topic is created.
#[derive(Debug, Clone)]
pub struct TopicSpec {
    /// The partition count. With `None`, it depends on whether the cluster has several nodes.
    pub partitions: Option<i32>,
    pub replicas: Replicas,
    pub segment_bytes: i32,
    pub min_insync_replicas: Option<i32>,
}

/// The replication factor of an internal topic.
#[derive(Debug, Clone, Copy)]
pub enum Replicas {
    /// This number, whatever the size of the cluster.
    Exactly(i16),
    /// Each node gets one replica, up to this number. The factor rises as more nodes join.
    UpTo(usize),
}

impl<M: Machine> Runtime<M> {
    /// Creates the topic unless it exists. After an error it may exist all the same.
    pub async fn ensure_topic(&self) -> Result<(), purlin_metadata::Error> {
        let image = self.local.metadata.image();
        if image.topic_by_name(M::TOPIC).is_some() {
            return Ok(());
        }
        let wanted = &self.spec;
        let is_single_node = image.brokers().count() <= 1;
        let partitions =
            if is_single_node { GROUP_SHARDS_SINGLE_NODE } else { GROUP_SHARDS_DEFAULT };
        let config = |name: &str, value: String| (name.to_owned(), Some(value));
        let mut configs = vec![
            config(topic::CLEANUP_POLICY.name, "compact".to_owned()),
            config(topic::COMPRESSION_TYPE.name, "producer".to_owned()),
            config(topic::SEGMENT_BYTES.name, wanted.segment_bytes.to_string()),
        ];
        let min_isr = wanted.min_insync_replicas;
        configs.extend(
            min_isr.map(|count| config(topic::MIN_INSYNC_REPLICAS.name, count.to_string())),
        );
        let has_cordon =
            image.brokers().any(|broker| image.state().broker_flags(broker.id).is_cordoned());
        let topic = NewTopic {
            name: M::TOPIC.to_owned(),
            id: TopicId(rng::id_bytes()),
            partitions: wanted.partitions.unwrap_or(partitions),
            replication_factor: match wanted.replicas {
                Replicas::Exactly(factor) => factor,
                // -1 selects the controller's default. That default also counts cordoned nodes, so
                // it is used only if there are none.
                Replicas::UpTo(INTERNAL_REPLICAS_MAX) if !has_cordon => -1,
                Replicas::UpTo(factor_max) => achievable_replication_factor(&image, factor_max),
            },
            assignments: Vec::new(),
            configs,
        };
        let command = Command::CreateTopics(CreateTopics {
            topics: vec![topic],
            partitions_default: partitions,
            replication_factor_default: -1,
            validate_only: false,
            now: self.local.clock.now(),
        });
        // The topic is the cluster's own, whichever user's request needs it first.
        // A refusal is ignored: the topic exists by now, or no broker can hold it yet.
        Cause::default().scope(self.local.metadata.propose(command)).await.map(drop)
    }

    /// Gives the topic more replicas once there are more nodes. Only the node that runs the
    /// controller proposes this.
    pub(crate) async fn raise_replication_factor(&self) {
        let image = self.local.metadata.image();
        let factor_max = match self.spec.replicas {
            Replicas::UpTo(factor_max) => factor_max,
            // A fixed factor is restored too, because removing a node may have lowered it.
            Replicas::Exactly(factor) => usize::from(factor.unsigned_abs()),
        };
        if image.controller() != Some(self.local.node_id) {
            return;
        }
        let Some(factor) = raised_replication_factor(&image, M::TOPIC, factor_max) else { return };
        let topics = [M::TOPIC.to_owned()];
        let plan = plan_replication_factor(&Layout::of(image.state()), Some(&topics), factor);
        let partitions = match plan {
            Ok(partitions) if !partitions.is_empty() => partitions,
            _ => return,
        };
        purlin_base::info!(topic = M::TOPIC, factor, "raising the replication factor");
        let command = Command::AlterReassignments(AlterReassignments {
            partitions,
            allow_replication_factor_change: true,
        });
        let cause = Cause::rule("an internal topic gains replicas as nodes join");
        if let Err(error) = cause.scope(self.local.metadata.propose(command)).await {
            purlin_base::info!(topic = M::TOPIC, %error, "the replication factor was not raised yet");
        }
    }
}

/// One replica per node that is alive, up to `factor_max`.
fn achievable_replication_factor(image: &Image, factor_max: usize) -> i16 {
    // Draining and cordoned nodes do not count, because they are about to leave.
    let stays = |broker: &&Arc<Broker>| {
        !image.state().broker_flags(broker.id).is_draining()
            && !image.state().broker_flags(broker.id).is_cordoned()
    };
    let alive = image.brokers_alive().filter(stays).count();
    i16::try_from(alive.min(factor_max).max(1)).unwrap_or(i16::MAX)
}

/// The replication factor that the topic should get, if it has fewer replicas and no reassignment
/// is in progress.
fn raised_replication_factor(image: &Image, topic: &str, factor_max: usize) -> Option<i16> {
    let topic = image.topic_by_name(topic)?;
    let factor = achievable_replication_factor(image, factor_max);
    let wanted = usize::from(factor.unsigned_abs());
    let lacks_replicas = topic.partitions().any(|(_, partition)| partition.replicas.len() < wanted);
    let is_reassigning = topic.partitions().any(|(_, partition)| partition.is_reassigning());
    (lacks_replicas && !is_reassigning).then_some(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Row "Partition mapping" of section 7. The expected numbers are those of Java's
    /// `Utils.abs("...".hashCode()) % 50`.
    #[test]
    fn trap_7_coordinator_partition_mapping() {
        let at = |group: &str| partition_for(group, 50).map(|index| index.0);
        assert_eq!(at(""), Some(0));
        assert_eq!(at("a"), Some(97 % 50));
        assert_eq!(at("my-group"), Some(12));
        // The hash is the least int, which has no absolute value.
        assert_eq!(at("polygenelubricants"), Some(0));
        assert_eq!(partition_for("a", 0), None);
    }
}
