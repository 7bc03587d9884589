//! Presents the topics of a metadata image to the coordinators' state machines. A mirror's link
//! describes how a topic is copied from another cluster, the source. A partition's *fork* is the
//! offset at which that copying ended. The methods are documented on the `Topics` trait.

use crate::machine::{Topic, Topics, TopicsChange};
use purlin_base::protocol::Str;
use purlin_base::types::restore::{Ancestor, LINEAGE_CONFIG};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use purlin_metadata::Image;
use purlin_metadata::state::configs::ConfigResource;
use purlin_metadata::state::configs::named::NamedResource;
use purlin_metadata::state::mirror::Phase;
use purlin_metadata::state::{self, Delta, TopicChange};

/// The topics of one image.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImageTopics<'a>(pub(crate) &'a Image);

impl ImageTopics<'_> {
    /// Whether the topic's records still come from another cluster, so that nothing in this one may
    /// write to it.
    pub(crate) fn is_being_copied(&self, topic: TopicId) -> bool {
        self.0.state().mirrors().is_mirrored(topic)
    }
}

fn to_machine_topic(topic: &state::Topic) -> Topic {
    Topic {
        name: Str::from(topic.name.as_str()),
        id: topic.id,
        partition_count: i32::try_from(topic.partitions().count()).unwrap_or(i32::MAX),
    }
}

impl Topics for ImageTopics<'_> {
    fn by_name(&self, name: &str) -> Option<Topic> {
        self.0.topic_by_name(name).map(to_machine_topic)
    }

    fn by_id(&self, id: TopicId) -> Option<Topic> {
        self.0.topic_by_id(id).map(to_machine_topic)
    }

    fn each_name(&self, each: &mut dyn FnMut(&str)) {
        self.0.topics().for_each(|topic| each(topic.name.as_str()));
    }

    fn leader(&self, topic: TopicId, index: PartitionIndex) -> Option<NodeId> {
        self.0.topic_by_id(topic)?.partition(index)?.leader
    }

    fn leader_epochs(&self, topic: TopicId) -> Vec<LeaderEpoch> {
        let partitions = self.0.topic_by_id(topic).into_iter().flat_map(|topic| topic.partitions());
        partitions.map(|(_, partition)| partition.leader_epoch).collect()
    }

    fn has_copied_topics(&self) -> bool {
        self.0.state().mirrors().links().any(|(_, link)| link.source_id.is_some())
    }

    /// The part of the time from `since` to `now` that counts towards a committed offset's expiry.
    /// It leaves out pauses of the topic's retention and, for a mirrored topic, the time since the
    /// partition was last in sync with its source.
    fn counted_ms(
        &self,
        id: TopicId,
        index: PartitionIndex,
        since: TimestampMs,
        now: TimestampMs,
    ) -> i64 {
        let link = self.0.state().mirrors().link(id).filter(|_| self.is_being_copied(id));
        let until = link.map_or(now, |link| link.synced_at(index).min(now));
        let pauses = self.0.topic_by_id(id).map(|topic| self.0.retention_pauses(topic, index));
        until.since(pauses.unwrap_or_default().aged_from(Offset::ZERO, since)).0
    }

    fn is_cut_over(&self, topic: TopicId) -> bool {
        let link = self.0.state().mirrors().link(topic);
        link.is_some_and(|link| {
            link.is_promoted || (link.phase == Phase::Open && !link.forks.is_empty())
        })
    }

    fn fork(&self, topic: TopicId, index: PartitionIndex, epoch: LeaderEpoch) -> Option<Offset> {
        self.0
            .state()
            .mirrors()
            .link(topic)
            .filter(|link| match epoch.is_known() {
                true => epoch.0 < link.source_epochs.end,
                false => link.is_overrun || !link.is_promoted,
            })?
            .fork(index)
    }

    fn first_epoch(&self, topic: TopicId) -> LeaderEpoch {
        // A mirrored topic accepts every leader epoch, because consumers that move here from the
        // source commit offsets with that cluster's epochs.
        let is_copy =
            self.0.state().mirrors().link(topic).is_some_and(|link| link.source_id.is_some());
        let local_topic = self.0.topic_by_id(topic).filter(|_| !is_copy);
        local_topic.map_or(LeaderEpoch::ZERO, state::Topic::first_epoch)
    }

    fn restored_end(&self, topic: TopicId, index: PartitionIndex) -> Option<Offset> {
        let resource = ConfigResource::Topic(self.0.topic_by_id(topic)?.name.clone());
        let ancestors =
            Ancestor::parse_all(self.0.state().configs(&resource)?.get(LINEAGE_CONFIG)?);
        ancestors.first()?.ends.get(usize::try_from(index.0).ok()?).copied()
    }

    fn log_start(&self, topic: TopicId, index: PartitionIndex) -> Offset {
        self.0.topic_by_id(topic).map_or(Offset::ZERO, |topic| topic.bounds(index).start())
    }

    fn is_single_node(&self) -> bool {
        self.0.state().broker_count() <= 1
    }

    fn group_config(&self, group: &str, key: &str) -> Option<i32> {
        let configs = self.0.state().named_configs(&NamedResource::Group(group.to_owned()))?;
        configs.get(key)?.trim().parse().ok()
    }
}

/// Extracts the created, changed and deleted topics of a delta. Returns `None` if there are none.
pub(crate) fn change(image: &Image, delta: &Delta) -> Option<TopicsChange> {
    let mut change = TopicsChange::default();
    for (id, topic_change) in &delta.topics {
        match topic_change {
            TopicChange::Created | TopicChange::Changed(_) => {
                if let Some(topic) = image.topic_by_id(*id) {
                    change.changed.insert(Str::from(topic.name.as_str()));
                }
            }
            TopicChange::Deleted(name) => {
                change.deleted.insert((Str::from(name.as_str()), *id));
            }
        }
    }
    (!change.changed.is_empty() || !change.deleted.is_empty()).then_some(change)
}
