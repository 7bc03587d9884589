//! The groups and offsets of one shard (a partition of `__consumer_offsets`), as they result from
//! replaying the records of its log.
//!
//! The table has no timers and no settings, so a replay gives the same state on every node. Each
//! protocol applies its own records, in its own folder.

use super::Topics;
use super::activity::ActivityLog;
use super::api::Response;
use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::offsets::Offsets;
use super::record::Record;
use super::share::ShareGroup;
use super::step::Step;
use super::streams::StreamsGroup;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use std::collections::BTreeMap;

/// What a shard knows of its groups.
#[derive(Debug, Default)]
pub(super) struct GroupTable {
    pub(super) groups: BTreeMap<Str, Group>,
    pub(super) offsets: Offsets,
    /// The estimated memory of the members of all groups, including classic groups' assignments.
    pub(super) members_bytes: usize,
    /// What this coordinator has seen since it loaded the shard, and the origins that it inherited.
    pub(super) activity: ActivityLog,
}

/// One group.
#[derive(Debug)]
pub(super) enum Group {
    /// Members assign among themselves. Also a group that only has offsets.
    Classic(ClassicGroup),
    /// The broker assigns (KIP-848).
    Consumer(ConsumerGroup),
    /// Members share partitions (KIP-932).
    Share(ShareGroup),
    /// The broker assigns the tasks of a Kafka Streams application (KIP-1071).
    Streams(Box<StreamsGroup>),
}

impl GroupTable {
    /// Whether the group has no members here, but may have had some in the source cluster of a
    /// mirror. If such a member arrives here, it should get UNKNOWN_MEMBER_ID, which makes it
    /// rejoin, because it takes GROUP_ID_NOT_FOUND as fatal.
    pub(super) fn may_have_source_members(&self, topics: &dyn Topics, group: &Str) -> bool {
        self.groups
            .get(group)
            .is_none_or(|group| matches!(group, Group::Classic(group) if group.is_empty()))
            && topics.has_copied_topics()
    }

    /// Handles ListGroups for this shard. States and types are compared without regard to case.
    pub(super) fn list_groups(&self, request: &ListGroupsRequest) -> Response {
        let matches_filter = |filter: &[Str], value: &str| {
            filter.is_empty()
                || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(value))
        };
        let listed = self.groups.iter().map(|(name, group)| group.to_listed_group(name));
        let listed = listed.filter(|group| {
            matches_filter(&request.states_filter, &group.group_state)
                && matches_filter(&request.types_filter, &group.group_type)
        });
        Response::ListGroups(listed.collect())
    }

    /// Removes a group from memory. If it has offsets, an empty classic group takes its place.
    pub(super) fn drop_group(&mut self, name: &str) {
        if !self.offsets.has_any(name) {
            self.groups.remove(name);
        } else if let Some(group) = self.groups.get_mut(name) {
            *group = Group::Classic(ClassicGroup::default());
        }
    }

    /// Applies one record, just written or read back.
    pub(super) fn replay(&mut self, record: Record) {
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

    /// Adds a record to `step`, whose records are appended to the log together. It also decodes the
    /// written bytes and applies them to the table, exactly as a new coordinator would.
    ///
    /// Panics if the record does not decode, which is a bug that would also fail every later load.
    pub(super) fn write(&mut self, step: &mut Step<'_>, record: &Record) {
        let encoded = record.encode();
        let replayed = Record::decode(encoded.key.clone(), encoded.value.clone());
        let replayed = replayed.expect("invariant: a record decodes from its own encoding");
        self.replay(replayed.expect("invariant: we write no kind of record that we do not know"));
        step.record(encoded);
        self.activity.note_record(step.now, record);
    }
}

impl Group {
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
            Self::Share(_) => false,
        }
    }

    /// Whether it has no members, and its offsets could serve a group of another type.
    pub(super) fn is_empty_and_convertible(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_empty(),
            Self::Consumer(group) => group.is_empty(),
            Self::Streams(group) => group.is_empty(),
            Self::Share(_) => false,
        }
    }

    /// The group's entry in a ListGroups response.
    fn to_listed_group(&self, name: &Str) -> ListedGroup {
        let (protocol_type, group_state, group_type) = match self {
            Self::Classic(group) => {
                let state = Str::from_static(group.state.name());
                (group.protocol_type.clone().unwrap_or_default(), state, "classic")
            }
            Self::Consumer(group) => {
                (Str::from_static("consumer"), Str::from_static(group.state_name()), "consumer")
            }
            Self::Streams(group) => {
                (Str::from_static("streams"), Str::from_static(group.state_name()), "streams")
            }
            Self::Share(group) => {
                (Str::from_static("share"), Str::from_static(group.state_name()), "share")
            }
        };
        ListedGroup {
            group_id: name.clone(),
            protocol_type,
            group_state,
            group_type: Str::from_static(group_type),
            ..Default::default()
        }
    }
}
