//! Records where a topic's partitions end, before partitions are added (`types::former_ends`).
//!
//! Adding partitions changes the partition of a key. A reader that needs each key's records in
//! order, such as a pipeline's sink, therefore reads all records from before the addition first.
//! The *ends* tell it how far those records go: they are the high watermarks of the old partitions
//! just before the addition.
//!
//! The ends are stored in a topic config before the addition, so whoever sees the new partitions
//! can read them. If the addition then fails, readers ignore those ends, and the next addition
//! replaces them.

use crate::kafka::context::Context;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
use purlin_base::types::former_ends::{ENDS_CONFIG, FormerEnds};
use purlin_base::types::{NodeId, Offset, TopicPartition};
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind, MorePartitions,
    Response, State, Topic,
};
use std::collections::BTreeMap;

/// The most topics whose ends are recorded concurrently.
const TOPICS_AT_ONCE: usize = 16;

/// Stores the ends of the topics that will grow. A failure does not keep a topic from growing: its
/// sinks then order keys without the ends.
pub(super) async fn record(context: &Context, wanted: &[MorePartitions]) {
    let image = context.metadata.image();
    let mut jobs = Vec::new();
    for addition in wanted {
        let grows =
            |count: usize| usize::try_from(addition.count).is_ok_and(|wanted| wanted > count);
        let topic =
            image.topic_by_name(&addition.name).filter(|topic| grows(topic.partition_count()));
        jobs.extend(topic.map(|topic| record_topic(context, image.state(), topic)));
    }
    stream::iter(jobs).buffer_unordered(TOPICS_AT_ONCE).count().await;
}

async fn record_topic(context: &Context, state: &State, topic: &Topic) {
    let resource = ConfigResource::Topic(topic.name.clone());
    let stored = state.configs(&resource).and_then(|configs| configs.get(ENDS_CONFIG));
    let mut ends = FormerEnds::parse(stored.map_or("", String::as_str), topic.partition_count());
    ends.push(&high_watermarks(context, topic).await);
    let value = Some(ends.value(CONFIG_VALUE_BYTES_MAX));
    let set = ConfigOp { name: ENDS_CONFIG.to_owned(), kind: ConfigOpKind::Set, value };
    let resources =
        vec![ConfigAlteration { resource, change: ConfigChange::Incremental(vec![set]) }];
    let command = Command::AlterConfigs(AlterConfigs { resources, validate_only: false });
    let cause = match context.metadata.propose(command).await {
        Ok(Response::AlterConfigs(results)) => {
            results.into_iter().find_map(Result::err).map(|refusal| refusal.message)
        }
        Ok(other) => unreachable!("AlterConfigs returned an unexpected result: {other:?}"),
        Err(error) => Some(error.to_string()),
    };
    if let Some(cause) = cause {
        purlin_base::warn!(topic = %topic.name, cause, "cannot record where the partitions end");
    }
}

/// Each partition's high watermark, or `None` if its leader does not respond.
async fn high_watermarks(context: &Context, topic: &Topic) -> Vec<Option<Offset>> {
    let mut by_leader: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    for (index, partition) in topic.partitions() {
        if let Some(leader) = partition.leader {
            by_leader
                .entry(leader)
                .or_default()
                .push(TopicPartition::new(topic.name.clone(), index));
        }
    }
    let requests = by_leader.iter().map(|(leader, names)| query(context, *leader, names));
    let mut ends = vec![None; topic.partition_count()];
    for (names, leader_ends) in by_leader.values().zip(join_all(requests).await) {
        for (name, end) in names.iter().zip(leader_ends) {
            ends[name.partition.0 as usize] = end;
        }
    }
    ends
}

/// The high watermarks of the partitions `names` on their `leader`, which may be this node.
async fn query(context: &Context, leader: NodeId, names: &[TopicPartition]) -> Vec<Option<Offset>> {
    if leader != context.node_id {
        return context.metadata.rebalance().high_watermarks_on(leader, names.to_vec()).await;
    }
    let end = |name| Some(context.partitions.get(name)?.offsets().ok()?.high_watermark);
    names.iter().map(end).collect()
}
