//! The state of one classic group, and the rules that need neither timers nor other groups. A
//! `Ticket` is the handle for responding to a request that waits. The shard is the set of groups in
//! one partition of `__consumer_offsets`.

use super::member::Member;
use crate::group::Topics;
use crate::group::record::{ClassicGroupValue, ClassicMemberValue, ClassicProtocol};
use crate::group::subscription::{CONSUMER, Subscription};
use crate::machine::Ticket;
use bytes::Bytes;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::join_group::{JoinGroupMember, JoinGroupResponse};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// The phase of a classic group, as in Kafka.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::group) enum State {
    /// There are no members.
    #[default]
    Empty,
    /// The group waits for its members to join or rejoin.
    PreparingRebalance,
    /// All members know the generation, and wait for the leader's assignment.
    CompletingRebalance,
    /// The leader's assignment is stored.
    Stable,
}

impl State {
    /// The name that Kafka has for it.
    pub(in crate::group) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

/// The delay of an empty group's first rebalance, in which it waits for more members.
#[derive(Debug, Clone, Copy)]
pub(super) struct InitialRebalanceDelay {
    /// How much longer the rebalance may wait after the current delay, in milliseconds.
    pub(super) remaining_ms: i64,
    /// Whether members have come since the present delay began.
    pub(super) has_grown: bool,
    /// The length of one wait.
    pub(super) delay_ms: i64,
}

/// A static member that rejoined a stable group, and waits until its new id is stored.
#[derive(Debug)]
pub(super) struct RejoinedStaticMember {
    pub(super) id: Str,
    pub(super) old_id: Str,
    /// Whether the member's JoinGroup version has `skip_assignment` (KIP-814).
    pub(super) can_skip_assignment: bool,
}

/// A classic group, or one that only has offsets.
///
/// Invariants: every instance id belongs to one member; all members share a protocol; a member
/// waits for at most one response.
#[derive(Debug, Default)]
pub(in crate::group) struct ClassicGroup {
    /// The phase of the group.
    pub(in crate::group) state: State,
    /// When the group entered `state`.
    pub(in crate::group) state_time: TimestampMs,
    /// The protocol type, such as `consumer`, or `None` if the group never had members.
    pub(in crate::group) protocol_type: Option<Str>,
    /// The chosen protocol.
    pub(in crate::group) protocol: Option<Str>,
    /// Counts the rebalances.
    pub(in crate::group) generation: i32,
    /// The id of the group's leader, the member that computes the assignment.
    pub(in crate::group) leader: Option<Str>,
    /// Whether the log has a record of the group.
    pub(in crate::group) is_stored: bool,
    /// The members by their ids.
    members: BTreeMap<Str, Member>,
    /// The member ids of static members, by `group.instance.id`.
    instances: BTreeMap<Str, Str>,
    /// The member ids that were given to clients that have yet to join with them (KIP-394).
    pending: BTreeSet<Str>,
    /// Members of the generation that have not asked for their assignment yet.
    pub(super) pending_sync: BTreeSet<Str>,
    /// How many members wait for the new generation.
    joining: usize,
    /// How many members can work with each protocol.
    member_count_by_protocol: BTreeMap<Str, usize>,
    /// The initial delay, during the first rebalance after the group was empty.
    pub(super) initial_delay: Option<InitialRebalanceDelay>,
    /// Static members that wait until their new ids are stored.
    pub(super) rejoined_static_members: Vec<RejoinedStaticMember>,
    /// When the new ids of static members were last stored, on the monotonic clock.
    pub(super) static_ids_stored_at_ms: i64,
    /// The sorted hashes of the subscribed topics, or `None` if they are unknown. A hash collision
    /// is harmless, because it only keeps an offset that could have expired.
    topics: Option<Vec<u64>>,
    /// The estimated memory of members and pending ids.
    pub(super) members_bytes: usize,
    /// Bytes of assignments.
    pub(super) assignments_bytes: usize,
    /// This group's share of the shard's memory total: `members_bytes + assignments_bytes`, as of
    /// the last `recount_member_bytes`.
    pub(in crate::group) counted_bytes: usize,
    /// The group's last written record.
    #[cfg(test)]
    pub(super) written: Option<Box<ClassicGroupValue>>,
}

impl ClassicGroup {
    /// The members by their ids.
    pub(in crate::group) fn members(&self) -> &BTreeMap<Str, Member> {
        &self.members
    }

    pub(super) fn member_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    /// The member id of the static member with this `group.instance.id`.
    pub(super) fn instance(&self, name: &str) -> Option<&Str> {
        self.instances.get(name)
    }

    pub(super) fn is_pending(&self, id: &str) -> bool {
        self.pending.contains(id)
    }

    /// Whether the group is empty and has no pending ids. It may still have offsets.
    pub(super) fn has_no_members_or_pending(&self) -> bool {
        self.state == State::Empty && self.members.is_empty() && self.pending.is_empty()
    }

    /// The number of members whose JoinGroup waits for the new generation.
    pub(super) fn joining(&self) -> usize {
        self.joining
    }

    /// The number of members and pending ids.
    pub(super) fn size(&self) -> usize {
        self.members.len() + self.pending.len()
    }

    pub(super) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| *leader == *id)
    }

    /// Whether every member has joined, and no id is pending.
    pub(super) fn have_all_joined(&self) -> bool {
        self.joining == self.members.len() && self.pending.is_empty()
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.values().map(|member| i64::from(member.rebalance_timeout_ms));
        timeouts.max().unwrap_or(0).max(0)
    }

    /// Checks that a request comes from a current member. The instance id is checked first, so that
    /// a replaced instance is fenced and does not join again.
    pub(super) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if *holder != *id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Whether a member with these protocols may join. All members must support one of them.
    pub(super) fn supports(&self, protocol_type: &Str, protocols: &[ClassicProtocol]) -> bool {
        if self.state == State::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let is_supported_by_all = |protocol: &ClassicProtocol| {
            self.member_count_by_protocol.get(&protocol.name).copied().unwrap_or(0)
                == self.members.len()
        };
        self.protocol_type.as_ref() == Some(protocol_type)
            && protocols.iter().any(is_supported_by_all)
    }

    /// Adds the member's protocols to `member_count_by_protocol` if `sign` is 1, or subtracts them
    /// if it is -1.
    fn adjust_protocol_counts(&mut self, member: &Member, sign: isize) {
        for protocol in &member.protocols {
            let count = self.member_count_by_protocol.entry(protocol.name.clone()).or_default();
            *count = count.saturating_add_signed(sign);
            if *count == 0 {
                self.member_count_by_protocol.remove(&protocol.name);
            }
        }
    }

    /// Records an id that was given to a client, which has yet to join with it.
    pub(super) fn add_pending(&mut self, id: Str) {
        self.members_bytes += Member::pending_id_bytes(&id);
        if let Some(id) = self.pending.replace(id) {
            self.members_bytes -= Member::pending_id_bytes(&id);
        }
    }

    pub(super) fn remove_pending(&mut self, id: &str) -> bool {
        let removed = self.pending.take(id);
        if self.pending.is_empty() {
            // An emptied `BTreeSet` keeps one allocation, which `clear` frees.
            self.pending.clear();
        }
        self.members_bytes -= removed.as_ref().map_or(0, Member::pending_id_bytes);
        removed.is_some()
    }

    /// Adds a member. Its id and instance id must be unused.
    pub(super) fn add(&mut self, id: Str, member: Member, protocol_type: &Str) {
        self.remove_pending(&id);
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        if let Some(instance) = &member.instance {
            let before = self.instances.insert(instance.clone(), id.clone());
            assert!(before.is_none(), "a static name with two members");
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.joining += usize::from(member.join.is_some());
        self.members_bytes += member.bytes(&id);
        self.adjust_protocol_counts(&member, 1);
        let before = self.members.insert(id, member);
        assert!(before.is_none(), "two members with one id");
    }

    /// Removes a member. The caller must respond to its waiting requests.
    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        self.pending_sync.remove(id);
        let (id, member) = self.members.remove_entry(id)?;
        self.members_bytes -= member.bytes(&id);
        self.joining -= usize::from(member.join.is_some());
        self.adjust_protocol_counts(&member, -1);
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(&id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Applies `change` to a member, and keeps the group's counts of protocols, bytes and waiting
    /// joins correct.
    pub(super) fn update(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        let Some((id, mut member)) = self.members.remove_entry(id) else { return };
        self.adjust_protocol_counts(&member, -1);
        self.members_bytes -= member.bytes(&id);
        self.joining -= usize::from(member.join.is_some());
        change(&mut member);
        self.joining += usize::from(member.join.is_some());
        self.members_bytes += member.bytes(&id);
        self.adjust_protocol_counts(&member, 1);
        self.members.insert(id, member);
    }

    /// Gives a static member a new id. It keeps its membership, and its assignment.
    pub(super) fn rename(&mut self, id: &str, new_id: &Str) {
        let Some(mut member) = self.members.remove(id) else { return };
        member.is_new = false;
        self.members_bytes -= member.bytes(id);
        self.members_bytes += member.bytes(new_id);
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), new_id.clone());
        }
        if self.is_leader(id) {
            self.leader = Some(new_id.clone());
        }
        // The new instance must send the SyncGroup that the old one had not sent.
        if self.pending_sync.remove(id) {
            self.pending_sync.insert(new_id.clone());
        }
        self.members.insert(new_id.clone(), member);
    }

    /// Takes the ticket of a member that waits for the new generation.
    pub(super) fn take_join(&mut self, id: &str) -> Option<Ticket> {
        let ticket = self.members.get_mut(id)?.join.take()?;
        self.joining -= 1;
        Some(ticket)
    }

    /// Makes sure that the leader is a member that has joined. Returns false if none has.
    pub(super) fn elect_leader(&mut self) -> bool {
        let has_joined =
            |id: &Str| self.members.get(id).is_some_and(|member| member.join.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let joined = self.members.iter().find(|(_, member)| member.join.is_some());
        let Some((id, _)) = joined else { return false };
        self.leader = Some(id.clone());
        true
    }

    /// Takes the tickets of the members that wait for their assignment.
    pub(super) fn take_syncs(&mut self) -> Vec<(Str, Ticket)> {
        let waiting = self.members.iter_mut();
        waiting.filter_map(|(id, member)| Some((id.clone(), member.sync.take()?))).collect()
    }

    /// Enters `PreparingRebalance`. Assignments are cleared if the last rebalance was unfinished.
    pub(super) fn prepare_rebalance(&mut self, time: TimestampMs) {
        if self.state == State::CompletingRebalance {
            for member in self.members.values_mut() {
                member.assignment = Bytes::new();
            }
            self.assignments_bytes = 0;
        }
        self.pending_sync.clear();
        // Static members that waited for their new ids to be stored now wait for the new generation
        // instead.
        self.rejoined_static_members.clear();
        self.state = State::PreparingRebalance;
        self.state_time = time;
    }

    /// Removes the dynamic members that have not joined, and returns their ids.
    pub(super) fn remove_absent(&mut self) -> Vec<Str> {
        if self.joining == self.members.len() {
            return Vec::new();
        }
        let is_absent = |member: &Member| member.join.is_none() && member.instance.is_none();
        let absent = self.members.iter().filter(|(_, member)| is_absent(member));
        let absent: Vec<Str> = absent.map(|(id, _)| id.clone()).collect();
        for id in &absent {
            self.remove(id);
        }
        absent
    }

    /// Begins the next generation, and returns the members that wait for a JoinGroup response.
    pub(super) fn next_generation(&mut self, time: TimestampMs) -> Vec<(Str, Ticket)> {
        self.generation = self.generation.wrapping_add(1).max(0);
        self.protocol = self.choose_protocol();
        assert!(self.protocol.is_some(), "members without a common protocol were let in");
        self.state = State::CompletingRebalance;
        self.state_time = time;
        self.initial_delay = None;
        self.update_subscribed_topics();
        self.pending_sync = self.members.keys().cloned().collect_tree();
        self.joining = 0;
        let mut joined = Vec::new();
        for (id, member) in &mut self.members {
            member.is_new = false;
            joined.extend(member.join.take().map(|ticket| (id.clone(), ticket)));
        }
        joined
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(super) fn join_response(&self, id: &Str) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: id.clone(),
            members: if self.is_leader(id) { self.members_for_leader() } else { Vec::new() },
            ..Default::default()
        }
    }

    /// Chooses, of the protocols that all members support, the one that most members prefer.
    pub(super) fn choose_protocol(&self) -> Option<Str> {
        let is_supported_by_all =
            |name: &Str| self.member_count_by_protocol.get(name) == Some(&self.members.len());
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let vote = member
                .protocols
                .iter()
                .map(|protocol| &protocol.name)
                .find(|name| is_supported_by_all(name));
            *votes.entry(vote?).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.clone())
    }

    /// The member list for the leader's JoinGroup response.
    pub(super) fn members_for_leader(&self) -> Vec<JoinGroupMember> {
        let member = |(id, member): (&Str, &Member)| JoinGroupMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            metadata: member.metadata(self.protocol.as_deref()),
            ..Default::default()
        };
        self.members.iter().map(member).collect()
    }

    /// Whether a member subscribes to a topic that does not exist.
    pub(super) fn has_missing_topic(&self, cluster: &dyn Topics) -> bool {
        let protocols = self.members.values().filter_map(|member| member.protocols.first());
        let mut topics =
            protocols.filter_map(|protocol| Subscription::topics(&protocol.metadata)).flatten();
        self.protocol_type.as_deref() == Some(CONSUMER)
            && topics.any(|topic| cluster.by_name(&topic).is_none())
    }

    /// Finds out which topics the members read.
    pub(super) fn update_subscribed_topics(&mut self) {
        self.topics = self.parse_subscribed_topic_hashes();
    }

    /// The sorted hashes of the members' topics, or `None` if they are not consumers or a
    /// subscription cannot be parsed.
    fn parse_subscribed_topic_hashes(&self) -> Option<Vec<u64>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let mut topics = Vec::new();
        // Members often have identical metadata, which is parsed only once.
        let mut seen = BTreeSet::new();
        for member in self.members.values() {
            let metadata = member.metadata(self.protocol.as_deref());
            if seen.insert(metadata.clone()) {
                topics.extend(Subscription::topics(&metadata)?.iter().map(|topic| hash(topic)));
            }
        }
        topics.sort_dyn();
        topics.dedup();
        topics.shrink_to_fit();
        Some(topics)
    }

    /// Whether members of the group read this topic, so that its offsets must stay. Consumers whose
    /// subscriptions cannot be parsed count as reading every topic.
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.binary_search(&hash(topic)).is_ok(),
            None => self.protocol_type.as_deref() == Some(CONSUMER),
        }
    }

    /// Whether there are no members.
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// The group as it is stored.
    pub(super) fn to_value(&self, time: TimestampMs) -> ClassicGroupValue {
        let member = |(id, member): (&Str, &Member)| ClassicMemberValue {
            member: id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_deref()),
            assignment: member.assignment.clone(),
            ..Default::default()
        };
        ClassicGroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_time: time,
            members: self.members.iter().map(member).collect(),
            ..Default::default()
        }
    }

    /// The next generation of a group whose members are all gone.
    pub(super) fn to_empty_value(&self, time: TimestampMs) -> ClassicGroupValue {
        ClassicGroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation.wrapping_add(1).max(0),
            state_time: time,
            ..Default::default()
        }
    }

    /// Replaces the state with a stored record. Existing members keep what is not stored: their
    /// other protocols, and their waiting requests.
    pub(super) fn restore(&mut self, value: ClassicGroupValue) {
        #[cfg(test)]
        {
            self.written = Some(Box::new(value.clone()));
        }
        let mut before = std::mem::take(&mut self.members);
        self.instances.clear();
        self.member_count_by_protocol.clear();
        self.joining = 0;
        self.members_bytes = self.pending.iter().map(Member::pending_id_bytes).sum();
        self.assignments_bytes = value.members.iter().map(|member| member.assignment.len()).sum();
        let protocol_type = value.protocol_type;
        for stored in value.members {
            // A duplicate member is skipped. No coordinator writes one, but `add` would panic on
            // it.
            let is_named = |name: &Str| self.instances.contains_key(name);
            if self.members.contains_key(&stored.member) || stored.instance.iter().any(is_named) {
                continue;
            }
            let old = before.remove_entry(&stored.member);
            let id = old.as_ref().map_or_else(|| stored.member.clone(), |(id, _)| id.clone());
            let member = Member::restore(stored, old.map(|(_, old)| old), value.protocol.as_ref());
            self.add(id, member, &protocol_type);
        }
        self.state = if self.members.is_empty() { State::Empty } else { State::Stable };
        self.state_time = value.state_time;
        self.protocol_type = Some(protocol_type).filter(|name| !name.is_empty());
        self.protocol = value.protocol;
        self.generation = value.generation;
        self.leader = value.leader;
        self.is_stored = true;
        self.initial_delay = None;
        self.update_subscribed_topics();
    }

    /// Asserts the invariants that hold between two requests.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        let members = || self.members.iter();
        let joining = members().filter(|(_, member)| member.join.is_some()).count();
        let syncing = members().filter(|(_, member)| member.sync.is_some()).count();
        assert_eq!(joining, self.joining);
        let may_join = match self.state {
            State::PreparingRebalance => joining,
            State::Stable => self.rejoined_static_members.len(),
            _ => 0,
        };
        assert!(joining <= may_join, "{self:?}");
        assert!(syncing == 0 || self.state == State::CompletingRebalance, "{self:?}");
        assert!(self.state != State::Empty || self.members.is_empty(), "{self:?}");
        let named =
            members().filter_map(|(id, member)| Some((member.instance.clone()?, id.clone())));
        let named: Vec<(Str, Str)> = named.collect();
        assert_eq!(named.len(), self.instances.len(), "two members with one static name");
        assert_eq!(named.into_iter().collect::<BTreeMap<_, _>>(), self.instances);
        assert!(self.pending_sync.iter().all(|id| self.members.contains_key(id)), "{self:?}");
        assert!(self.pending.iter().all(|id| !self.members.contains_key(id)), "{self:?}");
        let leader = self.leader.as_ref().filter(|leader| self.members.contains_key(*leader));
        assert_eq!(leader.is_some(), !self.members.is_empty(), "{self:?}");
        let pending: usize = self.pending.iter().map(Member::pending_id_bytes).sum();
        let bytes: usize = members().map(|(id, member)| member.bytes(id)).sum();
        assert_eq!(pending + bytes, self.members_bytes);
        assert!(self.members.is_empty() || self.choose_protocol().is_some(), "{self:?}");
    }
}

fn hash(topic: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    topic.hash(&mut hasher);
    hasher.finish()
}
