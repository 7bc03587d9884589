//! The rules of consumer groups and committed offsets, for one shard: one partition of
//! `__consumer_offsets`.
//!
//! The rules are pure. [`Groups::handle`], [`Groups::tick`] and [`Groups::topics_changed`] decide:
//! they give the records that have to be written, and the responses that may go out once those are
//! committed. [`Groups::replay`] is the only thing that changes what is stored: the same code runs
//! when a record is written and when it is read back after a failover, so both lead to the same
//! state. What is not stored (who waits for a response, when a session ends) begins anew after a
//! failover.
//!
//! Invariants:
//! - A new record is applied by decoding the bytes that are written, never from the value that was
//!   encoded.
//! - Every step (one call of those three functions) is bounded, in records, in bytes and in work
//!   ([`crate::limits`]).
//! - A response is sent only after the records that it depends on are committed. The runtime holds
//!   it back until then.
//!
//! The state machine never reads a clock, draws a random number, waits, or does I/O.
//!
//! | where | what |
//! |---|---|
//! | [`record`] | the formats of what is stored, which are Kafka's |
//! | `classic` | groups whose members assign among themselves (JoinGroup and SyncGroup) |
//! | `consumer` | groups whose partitions the broker assigns (KIP-848), and protocol migration |
//! | `share` | the membership of share groups (KIP-932) |
//! | `streams` | the groups of Kafka Streams (KIP-1071) |
//! | `offsets` | committed offsets: kept, fetched, expired |
//! | `activity` | what explains a group's lag |
//! | `table` | the groups and offsets that the records describe |
//! | `timers` | the timeouts of sessions and rebalances, and periodic work |
//! | `dispatch` | requests that go to whichever protocol a group has |
//!
//! [`Groups`] owns the table and the timers. For one step it lends them to the rules of a protocol:
//! `ClassicGroups`, `ConsumerGroups`, `ShareGroups` or `StreamsGroups`.

mod activity;
mod api;
mod classic;
mod config;
mod consumer;
mod dispatch;
mod handover;
mod memory;
mod offsets;
pub mod record;
mod share;
mod size;
mod step;
pub(super) mod streams;
mod subscription;
mod table;
#[cfg(test)]
mod testing;
mod timers;

pub use crate::machine::{Now, Ticket, Topic, Topics, TopicsChange};
pub use api::{Call, Caller, FetchOffsets, Request, Response};
pub use config::GroupConfig;
pub(super) use offsets::DELETED_TOPIC_ERROR;
pub use offsets::{CopyMode, GroupType, PartitionOffset, TopicOffsets, UnreadCount};
pub use record::OffsetKey;
pub use size::Size;
pub use step::Effects;

use super::admission::{Addition, Shortage};
use classic::ClassicGroups;
use consumer::ConsumerGroups;
pub use consumer::Pattern;
pub use consumer::Viewer;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::offset_commit::OffsetCommitRequest;
use purlin_base::types::ProducerId;
use record::Record;
use record::share::ShareRecord;
use share::ShareGroups;
pub(super) use share::{MemberLimits, ShareRequest, ShareResponse};
use std::sync::Arc;
use step::Step;
use streams::StreamsGroups;
use table::{Group, GroupTable};
use timers::{Timer, Timers};

/// The most timers that one step of a shard handles. The rest wait for the next step.
const GROUP_TIMERS_PER_STEP_MAX: usize = 256;

/// The groups of one shard.
#[derive(Debug)]
pub struct Groups {
    config: Arc<GroupConfig>,
    table: GroupTable,
    timers: Timers,
    /// The groups whose members are moving here from a cluster that this one mirrors.
    handovers: handover::Handovers,
}

impl Groups {
    /// A shard without groups.
    #[must_use]
    pub fn new(config: Arc<GroupConfig>) -> Self {
        Self {
            config,
            table: GroupTable::default(),
            timers: Timers::default(),
            handovers: handover::Handovers::default(),
        }
    }

    /// Estimates the shard's memory.
    pub(super) fn bytes(&self) -> usize {
        self.table.groups.len() * super::admission::ITEM_BYTES
            + self.table.members_bytes
            + self.table.offsets.bytes()
            + self.table.activity.bytes()
    }

    /// Estimates the size of the group's description, or returns `None` if there is no such group.
    pub(super) fn description_size(&self, group: &str) -> Option<Size> {
        Some(match self.table.groups.get(group)? {
            Group::Classic(group) => Size { rows: 0, bytes: group.counted_bytes },
            Group::Consumer(group) => group.described_size(),
            Group::Share(group) => group.described_size(),
            Group::Streams(group) => Size { rows: 0, bytes: group.bytes() },
        })
    }

    /// The number of groups and the bytes of their names, which estimate the size of a listing.
    pub(super) fn listing_size(&self) -> Size {
        self.table
            .groups
            .keys()
            .map(|name| Size { rows: 1, bytes: name.as_shared_bytes().len() })
            .sum()
    }

    /// Estimates the memory that a request would add to the shard, for the decision whether to
    /// admit the request. `shortage` says how scarce memory is, and `name_of` finds a topic's name
    /// by its id. Returns `None` if the group exists and the addition is too small to count.
    pub(super) fn growth(
        &self,
        group: &str,
        addition: Addition<'_>,
        shortage: Shortage,
        name_of: impl Fn(purlin_base::types::TopicId) -> Option<Str>,
    ) -> Option<usize> {
        /// New members do not count until the shard's members together take more bytes than this.
        /// They get this allowance because their memory is freed when their sessions end.
        const UNCOUNTED_MEMBERS_BYTES: usize = 256 * 1024;
        /// An update of a classic group's member metadata or assignments counts only with the bytes
        /// by which it exceeds `2 * counted_bytes + UNCOUNTED_UPDATE_BYTES`, where `counted_bytes`
        /// is the group's size.
        const UNCOUNTED_UPDATE_BYTES: usize = 16 * 1024;
        let has_members =
            self.table.groups.get(group).is_some_and(|group| !group.is_empty_and_convertible());
        let bytes = match addition {
            Addition::Member(bytes)
                if self.table.members_bytes + bytes > UNCOUNTED_MEMBERS_BYTES =>
            {
                bytes
            }
            Addition::Member(_) => 0,
            Addition::Update(bytes) => match self.table.groups.get(group) {
                Some(Group::Classic(classic)) => {
                    bytes.saturating_sub(2 * classic.counted_bytes + UNCOUNTED_UPDATE_BYTES)
                }
                _ => 0,
            },
            Addition::Queues(count) => count * super::admission::ITEM_BYTES,
            Addition::Offsets(topics) => topics
                .iter()
                .filter_map(|topic| {
                    let name =
                        if topic.name.is_empty() { &name_of(topic.topic_id)? } else { &topic.name };
                    Some(self.table.offsets.growth(
                        group,
                        name,
                        &topic.partitions,
                        shortage,
                        has_members,
                    ))
                })
                .sum(),
        };
        (bytes > 0 || !self.table.groups.contains_key(group)).then_some(bytes + group.len())
    }

    /// Whether the shard's groups, members or offsets exceed three quarters of their limit.
    pub(super) fn is_nearly_full(&self) -> bool {
        use crate::limits::{
            GROUP_OFFSETS_BYTES_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX, GROUPS_PER_SHARD_MAX,
        };
        let uses = [
            (self.table.groups.len(), GROUPS_PER_SHARD_MAX),
            (self.table.members_bytes, GROUP_SHARD_MEMBERS_BYTES_MAX),
            (self.table.offsets.bytes(), GROUP_OFFSETS_BYTES_MAX),
        ];
        uses.iter().any(|(used, max)| *used > max / 4 * 3)
    }

    /// Decides what one request does. Its response is among the effects, now or in those of a later
    /// step.
    pub fn handle(&mut self, now: Now, topics: &dyn Topics, call: Call) -> Effects {
        self.handle_for_viewer(now, topics, call, None)
    }

    /// As [`Self::handle`], for a caller that may see only some topics.
    pub(super) fn handle_for_viewer(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        call: Call,
        viewer: Option<Viewer>,
    ) -> Effects {
        let mut step = Step::new(now, topics);
        step.viewer = viewer;
        let Call { ticket, caller, request } = call;
        let is_empty =
            |name: &Str| self.table.groups.get(name).is_some_and(Group::is_empty_and_convertible);
        let handover_response =
            self.handovers.intercept(&step, &self.config, &self.table.offsets, &request, is_empty);
        let leavers = self.table.leavers_of_request(now, &request);
        let response = match request {
            _ if handover_response.is_some() => handover_response,
            Request::JoinGroup(request) => self.join_group(&mut step, ticket, &caller, request),
            Request::SyncGroup(request) => self.sync_group(&mut step, ticket, &caller, request),
            Request::Heartbeat(request) => Some(self.heartbeat(&mut step, &caller, &request)),
            Request::LeaveGroup(request) => Some(self.leave_group(&mut step, &caller, request)),
            Request::ConsumerGroupHeartbeat(request) => {
                Some(self.consumer().consumer_group_heartbeat(&mut step, &caller, request))
            }
            Request::OffsetCommit(request) => {
                Some(self.commit_offsets(&mut step, caller.version, None, request))
            }
            Request::OffsetFetch(request) => {
                Some(self.table.fetch_offsets(&step, &caller, &request, &self.timers, &self.config))
            }
            Request::OffsetDelete(request) => Some(self.table.delete_offsets(&mut step, &request)),
            Request::DescribeGroup(group) => Some(self.table.describe_group(&caller, &group)),
            Request::DescribeConsumerGroup(group) => {
                Some(self.consumer().describe_consumer_group(&step, &group))
            }
            Request::ListGroups(request) => Some(self.table.list_groups(&request)),
            Request::DeleteGroup(group) => Some(self.delete_group(&mut step, &group)),
        };
        self.table.record_departures(now, leavers);
        if let Some(response) = response {
            step.respond(ticket, response);
        }
        step.into_effects()
    }

    /// Handles TxnOffsetCommit. The records must be written as part of the producer's transaction.
    pub(super) fn handle_txn_commit(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        ticket: Ticket,
        version: i16,
        producer_id: ProducerId,
        request: OffsetCommitRequest,
    ) -> Effects {
        let mut step = Step::new(now, topics);
        let response = self.commit_offsets(&mut step, version, Some(producer_id), request);
        step.respond(ticket, response);
        step.into_effects()
    }

    /// Handles a bounded number of due timers, for sessions, rebalances and offset expiry. Call it
    /// again while `due_at_ms` is not later than now.
    pub fn tick(&mut self, now: Now, topics: &dyn Topics) -> Effects {
        let mut step = Step::new(now, topics);
        for _ in 0..GROUP_TIMERS_PER_STEP_MAX {
            let Some(timer) = self.timers.take_due(now.monotonic_ms) else { break };
            let leavers = self.table.leavers_of_timer(&timer);
            self.on_timer(&mut step, timer);
            self.table.record_departures(now, leavers);
            if step.should_yield() {
                break;
            }
        }
        step.into_effects()
    }

    fn on_timer(&mut self, step: &mut Step<'_>, timer: Timer) {
        match timer {
            Timer::Session { group, member } => match self.table.groups.get(&group) {
                Some(Group::Classic(_)) => {
                    self.classic().classic_session_ended(step, &group, &member)
                }
                Some(Group::Consumer(_)) => {
                    self.consumer().consumer_session_ended(step, &group, &member)
                }
                Some(Group::Streams(_)) => {
                    self.streams().remove_streams_member(step, &group, &member)
                }
                Some(Group::Share(_)) => self.share().remove_share_member(step, &group, &member),
                None => {}
            },
            Timer::Rebalance { group, member } => {
                self.consumer().consumer_rebalance_timed_out(step, &group, &member);
                self.streams().remove_streams_member(step, &group, &member);
            }
            Timer::Join { group } => self.classic().classic_join_due(step, &group),
            Timer::Sync { group } => self.classic().classic_sync_due(step, &group),
            Timer::Patterns { group } => self.consumer().refresh_patterns(step, &group),
            Timer::OffsetExpiry => self.expire_offsets(step),
        }
    }

    /// Handles changed topics: schedules the removal of deleted topics' offsets, and the
    /// reassignment of consumer groups.
    pub fn topics_changed(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        change: &TopicsChange,
    ) -> Effects {
        let mut step = Step::new(now, topics);
        self.sweep_deleted_topics(&mut step, &change.deleted);
        self.consumer().consumer_topics_changed(&mut step, change);
        step.into_effects()
    }

    /// When [`Self::tick`] has something to do, on the monotonic clock.
    #[must_use]
    pub fn due_at_ms(&self) -> Option<i64> {
        self.timers.next_due_ms()
    }

    /// Delays all timers, so that no member times out over a period when the shard could not write.
    pub fn postpone(&mut self, by_ms: i64) {
        self.timers.postpone(by_ms);
    }

    /// Begins to serve, after every record was replayed: members that were there before the
    /// failover have a whole session from now on.
    pub fn loaded(&mut self, now: Now, topics: &dyn Topics) -> Effects {
        let mut step = Step::new(now, topics);
        self.classic().start_classic_timers(&step);
        self.consumer().start_consumer_timers(&step);
        self.share().start_share_timers(&step);
        self.streams().start_streams_groups(&mut step);
        self.start_offset_expiry(&step);
        self.sweep_missing_topics(&mut step);
        step.into_effects()
    }

    /// Applies one record, just written or read back.
    pub fn replay(&mut self, record: Record) {
        self.table.replay(record);
    }

    /// Applies one record of a share group.
    pub(crate) fn replay_share(&mut self, name: &Str, record: ShareRecord) {
        self.table.replay_share(name, record);
    }

    fn classic(&mut self) -> ClassicGroups<'_> {
        ClassicGroups::new(&self.config, &mut self.table, &mut self.timers)
    }

    fn consumer(&mut self) -> ConsumerGroups<'_> {
        ConsumerGroups::new(&self.config, &mut self.table, &mut self.timers)
    }

    fn share(&mut self) -> ShareGroups<'_> {
        ShareGroups::new(&mut self.table, &mut self.timers)
    }

    fn streams(&mut self) -> StreamsGroups<'_> {
        StreamsGroups::new(&mut self.table, &mut self.timers)
    }
}
