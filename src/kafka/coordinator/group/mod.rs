//! The rules of consumer groups and committed offsets, for one shard: one partition of
//! `__consumer_offsets`.
//!
//! Pure. [`Groups::handle`], [`Groups::tick`] and [`Groups::topics_changed`] decide: they give the
//! records that have to be written, and the answers that may go out once those are committed.
//! [`Groups::replay`] is the only thing that changes what is stored: the same code runs when a
//! record is written and when it is read back after a failover, so both lead to the same state.
//! What is not stored (who waits for an answer, when a session ends) begins anew after a failover.
//!
//! Invariants:
//! - A record is replayed from the bytes that are written, never from what they were made of.
//! - Every step is bounded, in records, in bytes and in work ([`crate::limits`]).
//! - An answer never runs ahead of the records that it rests on: the shell holds both together.
//!
//! Must never: read a clock, draw a random number, wait, or look at a file.
//!
//! | where | what |
//! |---|---|
//! | [`record`] | the formats of what is stored, which are Kafka's |
//! | `classic` | groups whose members assign among themselves (JoinGroup and SyncGroup) |
//! | `consumer` | groups whose partitions the broker assigns (KIP-848), and the way between the two |
//! | `share` | the membership of share groups (KIP-932) |
//! | `streams` | the groups of Kafka Streams (KIP-1071) |
//! | `offsets` | committed offsets: kept, fetched, expired |
//! | `manage` | listing and deleting groups of any kind |

mod api;
mod classic;
mod config;
mod consumer;
mod handover;
mod manage;
mod offsets;
pub mod record;
mod share;
mod step;
pub(super) mod streams;
mod subscription;
#[cfg(test)]
mod testing;
mod timers;

pub use api::{Call, Caller, FetchOffsets, Request, Response, Ticket};
pub use config::GroupConfig;
pub(super) use offsets::OF_DELETED_TOPIC;
pub use offsets::{CopyMode, GroupType, TopicOffsets, Unread};
pub use record::OffsetKey as WhoseOffset;
pub use step::{Effects, Now, Topic, Topics};

use super::admission::{Addition, Shortage};
use super::sizes::Size;
use classic::ClassicGroup;
use consumer::ConsumerGroup;
pub use consumer::Pattern;
pub use consumer::Viewer;
use offsets::Offsets;
use purlin_base::protocol::messages::offset_commit::OffsetCommitRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, ProducerId, TopicId};
use record::Record;
use share::ShareGroup;
pub(super) use share::{MemberLimits, ShareRequest, ShareResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use step::Step;
use timers::{Timer, Timers};

/// Timers that one step of a shard handles; the next step goes on.
const GROUP_TIMERS_PER_STEP_MAX: usize = 256;

/// The groups of one shard.
#[derive(Debug)]
pub struct Groups {
    config: Arc<GroupConfig>,
    groups: BTreeMap<Str, Group>,
    offsets: Offsets,
    timers: Timers,
    handovers: handover::Handovers,
    /// What the members of all groups bring along; for classic ones, also what they are assigned.
    members_bytes: usize,
}

/// One group.
#[derive(Debug)]
enum Group {
    /// Members assign among themselves. Also a group that only has offsets.
    Classic(ClassicGroup),
    /// The broker assigns (KIP-848).
    Consumer(ConsumerGroup),
    /// Members share partitions (KIP-932).
    Share(ShareGroup),
    Streams(Box<streams::StreamsGroup>),
}

/// Topics that were created, deleted, or got more partitions.
#[derive(Debug, Clone, Default)]
pub struct TopicsChange {
    /// Names of the topics that are there and are new or changed.
    pub changed: BTreeSet<Str>,
    /// Topics that are gone, by name and id. A name may also be among `changed`: it was created
    /// anew.
    pub deleted: BTreeSet<(Str, TopicId)>,
}

impl Groups {
    /// A shard without groups.
    #[must_use]
    pub fn new(config: Arc<GroupConfig>) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            offsets: Offsets::default(),
            timers: Timers::default(),
            handovers: handover::Handovers::default(),
            members_bytes: 0,
        }
    }

    /// About the memory that the shard takes.
    pub(super) fn bytes(&self) -> usize {
        self.groups.len() * super::admission::ITEM_BYTES + self.members_bytes + self.offsets.bytes()
    }

    /// About what a description of the group holds.
    pub(super) fn members_size(&self, group: &str) -> Option<Size> {
        Some(match self.groups.get(group)? {
            Group::Classic(group) => Size { rows: 0, bytes: group.counted_bytes },
            Group::Consumer(group) => group.described_size(),
            Group::Share(group) => group.described_size(),
            Group::Streams(group) => Size { rows: 0, bytes: group.bytes() },
        })
    }

    pub(super) fn names_size(&self) -> Size {
        self.groups.keys().map(|name| Size { rows: 1, bytes: name.as_shared_bytes().len() }).sum()
    }

    /// About the bytes that a request adds; `None` if too few to count.
    pub(super) fn growth(
        &self,
        group: &str,
        addition: Addition<'_>,
        shortage: Shortage,
        name_of: impl Fn(purlin_base::types::TopicId) -> Option<Str>,
    ) -> Option<usize> {
        /// Members come and go, so they count only beyond this in a shard.
        const MEMBERS_BYTES_FREE: usize = 256 * 1024;
        const UPDATE_BYTES_FREE: usize = 16 * 1024;
        let has_members = self.groups.get(group).is_some_and(|group| !group.is_vacant());
        let bytes = match addition {
            Addition::Member(bytes) if self.members_bytes + bytes > MEMBERS_BYTES_FREE => bytes,
            Addition::Member(_) => 0,
            Addition::Update(bytes) => match self.groups.get(group) {
                Some(Group::Classic(it)) => {
                    bytes.saturating_sub(2 * it.counted_bytes + UPDATE_BYTES_FREE)
                }
                _ => 0,
            },
            Addition::Queues(count) => count * super::admission::ITEM_BYTES,
            Addition::Offsets(topics) => topics
                .iter()
                .filter_map(|topic| {
                    let name =
                        if topic.name.is_empty() { &name_of(topic.topic_id)? } else { &topic.name };
                    Some(self.offsets.growth(group, name, &topic.partitions, shortage, has_members))
                })
                .sum(),
        };
        (bytes > 0 || !self.groups.contains_key(group)).then_some(bytes + group.len())
    }

    /// Whether the shard is nearly full.
    pub(super) fn is_crowded(&self) -> bool {
        use crate::limits::{
            GROUP_OFFSETS_BYTES_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX, GROUPS_PER_SHARD_MAX,
        };
        let uses = [
            (self.groups.len(), GROUPS_PER_SHARD_MAX),
            (self.members_bytes, GROUP_SHARD_MEMBERS_BYTES_MAX),
            (self.offsets.bytes(), GROUP_OFFSETS_BYTES_MAX),
        ];
        uses.iter().any(|(used, max)| *used > max / 4 * 3)
    }

    /// Decides what one request does. Its answer is among the effects, now or in those of a later
    /// step.
    pub fn handle(&mut self, now: Now, topics: &dyn Topics, call: Call) -> Effects {
        self.handle_as(now, topics, call, None)
    }

    /// As [`Self::handle`], for a caller that may see only some topics.
    pub(super) fn handle_as(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        call: Call,
        viewer: Option<Viewer>,
    ) -> Effects {
        let mut step = Step::new(now, topics);
        step.viewer = viewer;
        let Call { ticket, caller, request } = call;
        let is_empty = |name: &Str| self.groups.get(name).is_some_and(Group::is_vacant);
        let early =
            self.handovers.intercept(&step, &self.config, &self.offsets, &request, is_empty);
        let response = match request {
            _ if early.is_some() => early,
            Request::JoinGroup(request) => self.join_group(&mut step, ticket, &caller, request),
            Request::SyncGroup(request) => self.sync_group(&mut step, ticket, &caller, request),
            Request::Heartbeat(request) => Some(self.heartbeat(&mut step, &caller, &request)),
            Request::LeaveGroup(request) => Some(self.leave_group(&mut step, &caller, request)),
            Request::ConsumerGroupHeartbeat(request) => {
                Some(self.consumer_group_heartbeat(&mut step, &caller, request))
            }
            Request::OffsetCommit(request) => {
                Some(self.commit_offsets(&mut step, caller.version, None, request))
            }
            Request::OffsetFetch(request) => Some(self.fetch_offsets(&step, &caller, &request)),
            Request::OffsetDelete(request) => Some(self.delete_offsets(&mut step, &request)),
            Request::DescribeGroup(group) => Some(self.describe_group(&caller, &group)),
            Request::DescribeConsumerGroup(group) => {
                Some(self.describe_consumer_group(&step, &group))
            }
            Request::ListGroups(request) => Some(self.list_groups(&request)),
            Request::DeleteGroup(group) => Some(self.delete_group(&mut step, &group)),
        };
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

    /// Does what has become due: sessions that end, rebalances that begin, offsets that expire.
    /// A bounded part of it: call again while [`Self::due_at_ms`] is not later than now.
    pub fn tick(&mut self, now: Now, topics: &dyn Topics) -> Effects {
        let mut step = Step::new(now, topics);
        for _ in 0..GROUP_TIMERS_PER_STEP_MAX {
            let Some(timer) = self.timers.take_due(now.monotonic_ms) else { break };
            self.on_timer(&mut step, timer);
            if step.is_large() {
                break;
            }
        }
        step.into_effects()
    }

    fn on_timer(&mut self, step: &mut Step<'_>, timer: Timer) {
        match timer {
            Timer::Session { group, member } => match self.groups.get(&group) {
                Some(Group::Classic(_)) => self.classic_session_ended(step, &group, &member),
                Some(Group::Consumer(_)) => self.consumer_session_ended(step, &group, &member),
                Some(Group::Streams(_)) => self.remove_streams_member(step, &group, &member),
                Some(Group::Share(_)) => self.remove_share_member(step, &group, &member),
                None => {}
            },
            Timer::Rebalance { group, member } => {
                self.consumer_rebalance_timed_out(step, &group, &member);
                self.remove_streams_member(step, &group, &member);
            }
            Timer::Join { group } => self.classic_join_due(step, &group),
            Timer::Sync { group } => self.classic_sync_due(step, &group),
            Timer::Patterns { group } => self.refresh_patterns(step, &group),
            Timer::OffsetExpiry => self.expire_offsets(step),
        }
    }

    /// Takes note of topics that changed: offsets of deleted ones go, consumer groups are assigned
    /// anew. A bounded part of it; what is left is done by timers.
    pub fn topics_changed(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        change: &TopicsChange,
    ) -> Effects {
        let mut step = Step::new(now, topics);
        self.forget_deleted_topics(&mut step, &change.deleted);
        self.consumer_topics_changed(&mut step, change);
        step.into_effects()
    }

    /// When [`Self::tick`] has something to do, on the monotonic clock.
    #[must_use]
    pub fn due_at_ms(&self) -> Option<i64> {
        self.timers.next_due_ms()
    }

    /// Every committed offset, for metrics.
    pub fn committed(&self) -> impl Iterator<Item = (WhoseOffset, Offset)> {
        self.offsets.all()
    }

    /// Puts off all that is due: for a time in which the shard could not write, nobody is to blame
    /// for being silent.
    pub fn postpone(&mut self, by_ms: i64) {
        self.timers.postpone(by_ms);
    }

    /// Applies one record, just written or read back.
    pub fn replay(&mut self, record: Record) {
        match record {
            Record::Offset { key, value } => self.replay_offset(key, value),
            Record::ClassicGroup { group, value } => self.replay_classic_group(group, value),
            Record::ConsumerGroup { group, value } => self.replay_consumer_group(group, value),
            Record::Member { group, member, value } => {
                self.replay_consumer_member(group, member, value);
            }
            Record::Target { group, value } => self.replay_target(group, value),
            Record::TargetMember { group, member, value } => {
                self.replay_target_member(group, member, value);
            }
            Record::CurrentMember { group, member, value } => {
                self.replay_current_member(group, member, value);
            }
            Record::Pattern { group, pattern, value } => self.replay_pattern(group, pattern, value),
        }
    }

    /// Begins to serve, after every record was replayed: members that were there before the
    /// failover have a whole session from now on.
    pub fn loaded(&mut self, now: Now, topics: &dyn Topics) -> Effects {
        let mut step = Step::new(now, topics);
        self.start_classic_timers(&step);
        self.start_consumer_timers(&step);
        self.start_share_timers(&step);
        self.start_streams_groups(&mut step);
        self.start_offset_expiry(&step);
        self.forget_vanished_topics(&mut step);
        step.into_effects()
    }

    /// Writes a record: encodes it, and replays what that gives.
    ///
    /// A record that does not decode is a mistake of ours; it would be one on every later load.
    fn write(&mut self, step: &mut Step<'_>, record: &Record) {
        let encoded = record.encode();
        let replayed = Record::decode(encoded.key.clone(), encoded.value.clone());
        let replayed = replayed.expect("invariant: a record decodes from its own encoding");
        self.replay(replayed.expect("invariant: we write no kind of record that we do not know"));
        step.record(encoded);
    }
}

/// An emptied map keeps a node for eleven entries, which would be most of an empty group's memory.
fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}

/// The answer to a call that no group was asked about.
fn no_group(group: &Str) -> ErrorCode {
    if group.is_empty() { ErrorCode::InvalidGroupId } else { ErrorCode::GroupIdNotFound }
}
