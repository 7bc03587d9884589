//! Records the commits that reset a group's offsets as events, with the offsets from before.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events::{self, Evidence, Listing, OffsetChange, Position, Scrutiny};
use crate::kafka::handlers::groups;
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchGroupTopic};
use purlin_base::types::{LeaderEpoch, PartitionIndex, TopicId};
use purlin_coordinator::{FetchOffsets, Request, Response};

/// Explains the last event of a streak.
const STREAK_NOTE: &str =
    "these commits keep coming, so further ones that move forward are omitted";

/// A group's offsets from before a request changed them, in the order of that request.
pub(in crate::kafka::handlers) struct EarlierOffsets(Vec<Vec<Position>>);

impl EarlierOffsets {
    /// Reads the offsets of these topics. Each has a name or an id, as the call's version demands.
    pub(in crate::kafka::handlers) async fn read(
        broker: &Broker,
        call: &Call,
        group: &Str,
        topics: Vec<(Str, TopicId, Vec<PartitionIndex>)>,
    ) -> Self {
        let topics = topics.into_iter().map(|(name, topic_id, partition_indexes)| {
            OffsetFetchGroupTopic { name, topic_id, partition_indexes, ..Default::default() }
        });
        let topics = Some(topics.collect());
        let listed = OffsetFetchGroup { group_id: group.clone(), topics, ..Default::default() };
        let request = Request::OffsetFetch(FetchOffsets { group: listed, require_stable: false });
        let fetched =
            groups::send_request(broker, call, group, request, |response| match response {
                Response::OffsetFetch(result) => Some(result.topics),
                _ => None,
            });
        let topics = fetched.await.unwrap_or_default().into_iter().map(|topic| {
            let rows = topic.partitions.into_iter().map(|row| match row.error_code.is_ok() {
                true => Position::from(Some(row.committed_offset)),
                false => Position::Unknown,
            });
            rows.collect()
        });
        Self(topics.collect())
    }

    /// The offset of a partition, by its place and that of its topic in the request.
    pub(in crate::kafka::handlers) fn get(&self, topic: usize, partition: usize) -> Position {
        self.0.get(topic).and_then(|rows| rows.get(partition)).copied().unwrap_or(Position::Unknown)
    }
}

/// A commit that may turn out to be a reset.
pub(super) struct PossibleReset {
    /// Whether one of Purlin's own tools has marked it as a reset.
    is_marked: bool,
    scrutiny: Scrutiny,
    earlier: EarlierOffsets,
    group_had_members: bool,
}

impl PossibleReset {
    /// Looks at the group before the commit. An ordinary commit gives `None`, at no cost.
    pub(super) async fn of(
        broker: &Broker,
        call: &Call,
        commit: &OffsetCommitRequest,
    ) -> Option<Self> {
        if commit.generation_id_or_member_epoch >= 0 || !commit.member_id.is_empty() {
            return None;
        }
        let group = &commit.group_id;
        let has_leader_epochs = commit.topics.iter().any(|topic| {
            topic.partitions.iter().any(|row| row.committed_leader_epoch >= LeaderEpoch::ZERO)
        });
        let is_marked = commit.unknown_tagged_fields.get(POSITION_TAG).is_some();
        let scrutiny = match is_marked {
            true => Scrutiny::Always,
            false => call.conduct.scrutiny(call.client_id.as_deref(), group, has_leader_epochs),
        };
        if scrutiny == Scrutiny::Never {
            return None;
        }
        let topics = commit.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|row| row.partition_index);
            (topic.name.clone(), topic.topic_id, partitions.collect())
        });
        let topics = topics.collect();
        let earlier = EarlierOffsets::read(broker, call, group, topics).await;
        let group_had_members =
            scrutiny == Scrutiny::First && has_had_members(broker, call, group).await;
        Some(Self { is_marked, scrutiny, earlier, group_had_members })
    }

    /// Records the offsets that were committed, if the commit was a reset.
    pub(super) fn conclude(
        self,
        broker: &Broker,
        call: &Call,
        (group, topics): (&str, &[OffsetCommitTopic]),
        response: &OffsetCommitResponse,
    ) {
        let mut committed = Vec::new();
        for (topic_place, (topic, results)) in topics.iter().zip(&response.topics).enumerate() {
            let rows = topic.partitions.iter().zip(&results.partitions).enumerate();
            let accepted = rows.filter(|(_, (_, result))| result.error_code.is_ok());
            let changes = accepted.map(|(place, (row, _))| OffsetChange {
                partition: row.partition_index,
                from: self.earlier.get(topic_place, place),
                to: Some(row.committed_offset).into(),
            });
            committed.push((topic, changes.collect::<Vec<_>>()));
        }
        committed.retain(|(_, changes)| !changes.is_empty());
        let rewinds =
            committed.iter().flat_map(|(_, changes)| changes).any(OffsetChange::is_rewind);
        let evidence = Evidence { rewinds, group_had_members: self.group_had_members };
        if committed.is_empty() || !call.conduct.judge(group, self.scrutiny, evidence) {
            return;
        }
        let image = broker.context.metadata.image();
        let drafts = committed.into_iter().filter_map(|(topic, changes)| {
            let by_id = image.topic_by_id(topic.topic_id);
            let name = &by_id.or_else(|| image.topic_by_name(topic.name.as_str()))?.name;
            // A restore gives every group its saved offsets in a topic that nobody has read yet.
            if image.running_restore(name).is_some() && !self.is_marked {
                return None;
            }
            events::group_offsets((group, name.as_str()), changes)
        });
        let drafts: Vec<_> = drafts.collect();
        let listing = match drafts.is_empty() || self.is_marked || rewinds {
            true => Listing::Listed,
            false => broker.commit_streaks.count_commit(group, broker.context.clock.monotonic_ms()),
        };
        for draft in drafts {
            match listing {
                Listing::Listed => events::record(broker, call, draft),
                Listing::ListedWithNote => events::record(broker, call, draft.because(STREAK_NOTE)),
                Listing::Omitted => {}
            }
        }
    }
}

/// Whether members have formed the group, as opposed to consumers that assign their own partitions.
async fn has_had_members(broker: &Broker, call: &Call, group: &Str) -> bool {
    let extract = |response| match response {
        Response::DescribeGroup(classic) => Some(!classic.protocol_type.is_empty()),
        Response::DescribeConsumerGroup(consumer) => Some(consumer.error_code.is_ok()),
        _ => None,
    };
    let classic = Request::DescribeGroup(group.clone());
    let consumer = Request::DescribeConsumerGroup(group.clone());
    groups::send_request(broker, call, group, classic, extract).await == Ok(true)
        || groups::send_request(broker, call, group, consumer, extract).await == Ok(true)
}
