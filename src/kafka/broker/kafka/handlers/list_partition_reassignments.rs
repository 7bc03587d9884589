//! ListPartitionReassignments: the reassignments that are under way, according to this node's
//! metadata (KIP-455).

use std::collections::{BTreeMap, BTreeSet};

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use purlin_base::types::PartitionIndex;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;

/// Handles the request. A partition that does not move, or does not exist, is left out.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = broker.context.metadata.image();
    ListPartitionReassignmentsResponse { topics: moving(&image, &request), ..Default::default() }
}

/// The reassignments of the requested partitions, or of all if the request has no topic list.
fn moving(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> Vec<OngoingTopicReassignment> {
    let Some(named) = &request.topics else {
        return image.topics().filter_map(|topic| ongoing(topic, |_| true)).collect();
    };
    // Each topic is listed once, however often it is named.
    let mut wanted: BTreeMap<&str, BTreeSet<PartitionIndex>> = BTreeMap::new();
    for topic in named {
        wanted.entry(&topic.name).or_default().extend(&topic.partition_indexes);
    }
    let known = wanted.iter().filter_map(|(name, indexes)| {
        ongoing(image.topic_by_name(name)?, |index| indexes.contains(&index))
    });
    known.collect()
}

/// The reassignments of the topic's wanted partitions, or `None` if none of them is moving.
fn ongoing(
    topic: &Topic,
    is_wanted: impl Fn(PartitionIndex) -> bool,
) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = topic
        .partitions()
        .filter(|(index, state)| {
            is_wanted(*index) && !(state.adding.is_empty() && state.removing.is_empty())
        })
        .map(|(partition_index, state)| OngoingPartitionReassignment {
            partition_index,
            replicas: state.replicas.clone(),
            adding_replicas: state.adding.clone(),
            removing_replicas: state.removing.clone(),
            ..Default::default()
        })
        .collect();
    if partitions.is_empty() {
        return None;
    }
    let name = Str::from(topic.name.as_str());
    Some(OngoingTopicReassignment { name, partitions, ..Default::default() })
}
