//! The metadata commands of mirrors, which copy topics from a source cluster into this one. A
//! command that no longer fits the state is skipped without an error, so its proposer reads the
//! outcome from the metadata.
//!
//! A *link* ties a local topic to its source topic. The copying ends by a *promotion* (planned) or
//! a *failover* (without waiting for the source). The topic is then *open*: clients may write to
//! it.

use super::truncation::truncated;
use super::{Checkpoint, Fence, Fork, Intake, Link, Login, Mirror, NoteKind, Phase, Settings};
use crate::state::configs::named::{self, NamedUpdate};
use crate::state::migration::OldRule;
use crate::state::{ConfigMap, Delta, State, Topic, sweep};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::bounds::{EPOCH_GAP, Rewind};
use purlin_base::types::restore::placeholder_topic_id;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_security::access;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most links of deleted topics that are kept.
const DELETED_LINKS_MAX: usize = 10_000;

/// A command for the mirror of this name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub mirror: String,
    pub step: Step,
}

/// A topic as the source has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the copy in this cluster.
    pub local_id: TopicId,
    /// The topic's id in the source cluster.
    pub source_id: TopicId,
    /// The clusters that the topic has come through.
    pub lineage: BTreeSet<String>,
    /// The highest leader epoch of its partitions.
    pub leader_epoch: LeaderEpoch,
    /// The names of the configs that are copied from the source.
    pub config_keys: BTreeSet<String>,
}

/// One topic of a *failback*. The local topic was once the source of a mirror. It is truncated, and
/// becomes a copy of the topic that replaced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Return {
    /// The topic that replaced the local one, and that is now its source.
    pub origin: Origin,
    /// Where each partition is truncated.
    pub ends: Vec<Offset>,
}

/// What a command does to its mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Creates the mirror, and turns these existing topics into its copies.
    Create(Box<Mirror>, Vec<Return>),
    /// Replaces the mirror's settings.
    Configure(Settings),
    Pause,
    /// Resumes the mirror. Partitions that stopped copying because of a mismatch with the source
    /// check the source again.
    Resume,
    /// Deletes the mirror, if every one of its topics is open.
    Delete,
    /// Links these topics to the source before they are created, or updates their links.
    Link(Vec<Origin>, TimestampMs),
    /// Copies changes of ACLs, of users, and of users' memberships in access groups from the
    /// source.
    Access(Vec<access::Change>),
    /// Records whether the mirror keeps the schema registry in import mode.
    HoldRegistry(bool),
    /// Stores the copying progress of partitions. An item is skipped if its leader epoch is no
    /// longer current.
    Checkpoint(Vec<(PartitionId, LeaderEpoch, Checkpoint)>),
    /// Truncates the partition, so that it is copied again from the start.
    CopyAfresh(PartitionId, LeaderEpoch),
    /// Starts the copying of these topics after a failback. It ends their `Returning` phase, in
    /// which the groups' offsets are adjusted to the truncated logs.
    Returned(Vec<TopicId>),
    /// Starts the promotion of these topics. Here and below, `None` stands for all topics.
    Promote(Option<Vec<TopicId>>),
    /// Abandons the promotion for this reason.
    Refuse(String),
    /// Completes the promotion of these topics. `is_all` says that it covers the whole mirror, and
    /// `is_source_fenced` that the source topics refuse writes.
    Promoted {
        topics: Vec<TopicId>,
        is_all: bool,
        is_source_fenced: bool,
    },
    /// Ends the copying of these topics without waiting for the source.
    Failover(Option<Vec<TopicId>>),
    /// Records the offset at which the copy of each partition ends.
    Fork(Vec<(PartitionId, LeaderEpoch, Fork)>),
    /// Lets clients write to these topics.
    Open(Vec<TopicId>),
    /// On a source: records that the topics move to the named cluster, which makes them read-only.
    /// `None` undoes that.
    Move(Vec<TopicId>, Option<String>),
    /// Records that the sources of these topics got more records after their promotion.
    Overrun(Vec<TopicId>),
    /// Copies the configs of groups. Each item has a group, the change of its configs, and the
    /// values that count as copied from the source afterwards.
    GroupConfigs(Vec<(String, NamedUpdate, ConfigMap)>),
    /// As `Create`, but it can also truncate below a log start or within a remote tier, in which
    /// case the map locates the partition's new manifest, which ends where the log is truncated. It
    /// applies to all topics or to none.
    FailBack(Box<Mirror>, Vec<Return>, BTreeMap<PartitionId, Pointer>),
    /// Records whether a failover *fences* the sources of these topics, which makes them refuse
    /// writes.
    OrderFences(Vec<TopicId>, Fence),
    /// Updates fences. Each item has a topic, the state that its fence must still be in, and the
    /// next state (`None` removes the fence).
    AdvanceFences(Vec<(TopicId, Fence, Option<Fence>)>),
    /// On a source: fences the topics, because they have failed over to the named cluster.
    Fenced(Vec<TopicId>, String),
    /// Records the ids of source topics that had none when they were linked. Each item has the
    /// local id and the source's id.
    Identify(Vec<(TopicId, TopicId)>),
    /// Sets or, with `None`, removes the mirror's notes of one kind. Each item has the name of what
    /// the note is about, such as a user or a schema subject, and the note's text.
    Note(NoteKind, Vec<(String, Option<String>)>),
}

pub fn apply(state: &mut State, change: Change, delta: &mut Delta) {
    MirrorEditor { state, delta, name: &change.mirror }.step(change.step);
}

/// Fails every mirror over without a fence, and forgets how to reach its source.
pub(crate) fn disconnect(state: &mut State) {
    let before = state.mirrors.clone();
    for (name, mirror) in before.all() {
        let settings =
            Settings { from: String::new(), login: Login::default(), ..mirror.settings.clone() };
        for step in [Step::Failover(None), Step::Configure(settings)] {
            apply(state, Change { mirror: name.clone(), step }, &mut Delta::default());
        }
    }
    for (topic, _) in before.fences().filter(|(_, fence)| **fence != Fence::Imposed) {
        state.mirrors.fences.remove_mut(topic);
    }
}

/// Applies one command to the mirror `name`.
struct MirrorEditor<'a> {
    state: &'a mut State,
    delta: &'a mut Delta,
    name: &'a str,
}

impl MirrorEditor<'_> {
    /// Applies the step. It returns `None` where the step does not fit the state. Several steps
    /// depend on the mirror's `intake`, which says whether it still takes on the source's new
    /// topics.
    fn step(&mut self, step: Step) -> Option<()> {
        use Phase::{Copying, Ending, Open, Promoting, Returning};
        match step {
            Step::Create(mirror, returns) => self.create(*mirror, returns),
            Step::FailBack(mirror, returns, tiers) => self.fail_back(*mirror, returns, &tiers)?,
            Step::OrderFences(topics, fence) => self.order_fences(topics, &fence),
            Step::AdvanceFences(rows) => self.advance_fences(rows),
            Step::Fenced(topics, by) => self.impose_fences(topics, &by),
            Step::Identify(rows) => self.identify(rows),
            Step::Configure(settings) => self.mirror()?.settings = settings,
            Step::Pause => self.mirror()?.is_paused = true,
            Step::Note(note_kind, rows) => self.state.mirrors.note(self.name, note_kind, rows),
            Step::Resume => self.resume()?,
            Step::Delete => self.delete()?,
            Step::Link(origins, now) => {
                self.mirror().filter(|mirror| mirror.intake != Intake::Closed)?;
                self.drop_excess_deleted_links();
                origins.into_iter().for_each(|origin| self.link(origin, now));
            }
            Step::Access(changes) => self.copy_access(changes)?,
            Step::HoldRegistry(holds) => self.mirror()?.holds_registry = holds,
            Step::Checkpoint(rows) => {
                for (partition_id, epoch, checkpoint) in rows {
                    if let Some(link) =
                        self.link_in_epoch(partition_id, epoch).filter(|link| link.phase.copies())
                    {
                        link.checkpoints.insert(partition_id.partition, checkpoint);
                    }
                }
            }
            Step::CopyAfresh(partition_id, epoch) => {
                self.state
                    .topic_by_id(partition_id.topic_id)?
                    .bounds(partition_id.partition)
                    .pointer()
                    .is_none()
                    .then_some(())?;
                self.link_in_epoch(partition_id, epoch)
                    .filter(|link| link.phase.copies())?
                    .checkpoints
                    .remove(&partition_id.partition);
                self.rewind(partition_id, Offset::ZERO);
            }
            Step::Returned(topics) => drop(self.change_phase(Some(topics), &[Returning], Copying)),
            Step::Promote(topics) => {
                let mirror = self.mirror().filter(|mirror| mirror.intake != Intake::Closed)?;
                mirror.refusal = None;
                if topics.is_none() {
                    mirror.intake = Intake::Closing;
                }
                self.change_phase(topics, &[Copying], Promoting);
            }
            Step::Refuse(cause) => {
                let mirror = self.mirror().filter(|mirror| mirror.intake != Intake::Closed)?;
                (mirror.intake, mirror.refusal) = (Intake::Open, Some(cause));
                self.change_phase(None, &[Promoting], Copying);
            }
            Step::Promoted { topics, is_all, is_source_fenced } => {
                let mirror = self.mirror()?;
                if is_all && mirror.intake == Intake::Closing {
                    mirror.intake = Intake::Closed;
                }
                for id in self.change_phase(Some(topics), &[Promoting], Ending) {
                    let link = self.link_mut(id)?;
                    (link.is_promoted, link.is_source_fenced) = (true, is_source_fenced);
                }
            }
            Step::Failover(topics) => {
                if topics.is_none() {
                    self.mirror()?.intake = Intake::Closed;
                }
                self.change_phase(topics, &[Returning, Copying, Promoting], Ending);
            }
            Step::Fork(rows) => {
                for (partition_id, epoch, fork) in rows {
                    let end = fork.offset;
                    if let Some(link) = self.link_in_epoch(partition_id, epoch).filter(|link| {
                        link.phase == Ending && link.fork(partition_id.partition).is_none()
                    }) {
                        link.forks.insert(partition_id.partition, fork);
                        // The replicas truncate to where the copy ended, because a later leader may
                        // hold uncommitted records beyond it.
                        self.rewind(partition_id, end);
                    }
                }
            }
            Step::Open(topics) => drop(self.change_phase(Some(topics), &[Ending], Open)),
            Step::Overrun(topics) => {
                for id in topics {
                    self.link_mut(id)?.is_overrun = true;
                }
            }
            Step::GroupConfigs(rows) => {
                self.mirror().filter(|mirror| mirror.intake != Intake::Closed)?;
                for (group, update, copied) in rows {
                    if named::set(self.state, vec![update]).iter().all(Result::is_ok) {
                        self.mirror()?.group_configs.insert(group, copied);
                    }
                }
                self.mirror()?.group_configs.retain(|_, configs| !configs.is_empty());
            }
            Step::Move(topics, to) => {
                for id in topics {
                    self.set_destination(id, to.clone());
                }
            }
        }
        Some(())
    }

    fn mirror(&mut self) -> Option<&mut Mirror> {
        self.state.mirrors.by_name.get_mut(self.name)
    }

    /// The topic's link, if it belongs to this mirror.
    fn link_mut(&mut self, id: TopicId) -> Option<&mut Link> {
        self.state
            .mirrors
            .links
            .get_mut(&id)
            .filter(|link| link.mirror.as_deref() == Some(self.name))
    }

    fn topic_ids(&self) -> Vec<TopicId> {
        self.state
            .mirrors
            .links()
            .filter(|(_, link)| link.mirror.as_deref() == Some(self.name))
            .map(|(id, _)| *id)
            .collect()
    }

    fn partition_ids(&self, id: TopicId) -> Vec<PartitionId> {
        self.state
            .topic_by_id(id)
            .into_iter()
            .flat_map(Topic::partitions)
            .map(|(index, _)| PartitionId::new(id, index))
            .collect()
    }

    /// The topic's link, if the partition is still in leader epoch `epoch`.
    fn link_in_epoch(
        &mut self,
        PartitionId { topic_id: id, partition: index }: PartitionId,
        epoch: LeaderEpoch,
    ) -> Option<&mut Link> {
        self.state
            .topic_by_id(id)?
            .partition(index)
            .filter(|partition| partition.leader_epoch == epoch)?;
        self.link_mut(id)
    }

    /// Moves the topics that are in one of the phases `from` to the phase `to`, and returns them.
    fn change_phase(
        &mut self,
        topics: Option<Vec<TopicId>>,
        from: &[Phase],
        to: Phase,
    ) -> Vec<TopicId> {
        let mut topics = topics.unwrap_or_else(|| self.topic_ids());
        topics.retain(|id| {
            self.link_mut(*id)
                .filter(|link| from.contains(&link.phase))
                .map(|link| link.phase = to)
                .is_some()
        });
        for partition_id in topics.iter().flat_map(|id| self.partition_ids(*id)).collect::<Vec<_>>()
        {
            match to {
                Phase::Ending => drop(self.bump_leader_epoch(partition_id)),
                Phase::Open => {
                    self.delta.change_partitions(partition_id.topic_id, [partition_id.partition])
                }
                _ => {}
            }
        }
        topics
    }

    /// Starts a new leader epoch in a linked partition, above the epochs that its source may use,
    /// and returns it.
    fn bump_leader_epoch(
        &mut self,
        PartitionId { topic_id: id, partition: index }: PartitionId,
    ) -> Option<LeaderEpoch> {
        let (topic, mut partition) = sweep::by_id(self.state, id, index).ok()?;
        let epoch = partition
            .leader_epoch
            .next()
            .max(LeaderEpoch(self.state.mirrors.link(id)?.source_epochs.end));
        (partition.leader_epoch, partition.partition_epoch) =
            (epoch, partition.partition_epoch.next());
        sweep::put(self.state, self.delta, &topic, vec![(index, partition)]);
        Some(epoch)
    }

    fn bump_leader_epochs(&mut self, id: TopicId) {
        for partition_id in self.partition_ids(id) {
            self.bump_leader_epoch(partition_id);
        }
    }

    /// Starts a new leader epoch in which the replicas truncate to `end`.
    fn rewind(&mut self, partition_id: PartitionId, end: Offset) -> Option<()> {
        let leader_epoch = self.bump_leader_epoch(partition_id)?;
        let name = self.state.topic_by_id(partition_id.topic_id)?.name.clone();
        let topic = self.state.topics.get_mut(&name)?;
        let mut bounds = topic.bounds(partition_id.partition);
        let end = end.max(bounds.log_start);
        (bounds.horizon, bounds.rewind) =
            (bounds.horizon.min(end), Some(Rewind { leader_epoch, end }));
        bounds.commit.take_if(|commit| commit.end > end);
        bounds.tombstones = bounds.tombstones.map(|offset| offset.min(end));
        topic.bounds.insert_mut(partition_id.partition, bounds);
        Some(())
    }

    /// Builds a link in the `Copying` phase. Its `source_epochs` are the leader epochs that copied
    /// batches may have. That range ends above both the source's epoch and the local topic's
    /// `first_unused_epoch`.
    fn new_link(&self, origin: Origin, since: TimestampMs, first_unused_epoch: i32) -> Link {
        let Origin { source_id, lineage, leader_epoch, config_keys, .. } = origin;
        Link {
            mirror: Some(self.name.to_owned()),
            phase: Phase::Copying,
            source_id: Some(source_id),
            lineage,
            config_keys,
            since,
            source_epochs: 0..epoch_far_above(leader_epoch.0.max(first_unused_epoch)),
            ..Link::default()
        }
    }

    /// Adds the mirror unless it exists, and turns the topics in `returns` into its copies. A topic
    /// is skipped if it has not moved away, or cannot be truncated to its `ends`.
    fn create(&mut self, mirror: Mirror, returns: Vec<Return>) {
        if self.state.mirrors.get(self.name).is_some() {
            return;
        }
        let since = mirror.created_at;
        self.state.mirrors.by_name.insert_mut(self.name.to_owned(), mirror);
        for Return { origin, ends } in returns {
            let id = origin.local_id;
            let has_moved_away = self.has_moved_away(id);
            let Some(topic) = self
                .state
                .topic_by_id(id)
                .filter(|topic| has_moved_away && topic.can_rewind(&ends))
            else {
                continue;
            };
            let unused_epoch_number = topic.unused_epoch().0;
            let mut link = self.new_link(origin, since, unused_epoch_number);
            (link.phase, link.is_failback, link.source_epochs.start) =
                (Phase::Returning, true, unused_epoch_number);
            self.state.mirrors.links.insert_mut(id, link);
            self.state.mirrors.fences.remove_mut(&id);
            for (partition_id, end) in self.partition_ids(id).into_iter().zip(ends) {
                self.rewind(partition_id, end);
            }
        }
    }

    /// Whether the topic has moved to another cluster, and is read-only here.
    fn has_moved_away(&self, id: TopicId) -> bool {
        self.state
            .mirrors
            .link(id)
            .is_some_and(|link| link.phase == Phase::Open && link.moved.is_some())
    }

    fn fail_back(
        &mut self,
        mirror: Mirror,
        returns: Vec<Return>,
        tiers: &BTreeMap<PartitionId, Pointer>,
    ) -> Option<()> {
        self.state.mirrors.get(self.name).is_none().then_some(())?;
        let mut truncated_bounds = Vec::new();
        for Return { origin, ends } in &returns {
            let topic = self.state.topic_by_id(origin.local_id)?;
            (self.has_moved_away(topic.id) && ends.len() == topic.partition_count())
                .then_some(())?;
            for ((index, _), end) in topic.partitions().zip(ends) {
                let bounds = truncated(
                    topic.bounds(index),
                    *end,
                    tiers.get(&PartitionId::new(topic.id, index)),
                )?;
                truncated_bounds.push((topic.name.clone(), index, bounds));
            }
        }
        for (name, index, bounds) in truncated_bounds {
            self.state.topics.get_mut(&name)?.bounds.insert_mut(index, bounds);
        }
        self.create(mirror, returns);
        Some(())
    }

    /// Sets the fence state of each topic, unless its source is fenced already or the topic has
    /// moved away.
    fn order_fences(&mut self, topics: Vec<TopicId>, fence: &Fence) {
        for id in topics {
            if self.link_mut(id).is_some_and(|link| !link.is_source_fenced && link.moved.is_none())
            {
                self.state.mirrors.fences.insert_mut(id, fence.clone());
            }
        }
    }

    fn advance_fences(&mut self, rows: Vec<(TopicId, Fence, Option<Fence>)>) {
        for (id, from, to) in rows {
            let is_current = self.state.mirrors.fences.get(&id) == Some(&from);
            let Some(link) = self.link_mut(id).filter(|_| is_current) else { continue };
            link.is_source_fenced = to == Some(Fence::Done);
            match to {
                Some(fence) => self.state.mirrors.fences.insert_mut(id, fence),
                None => _ = self.state.mirrors.fences.remove_mut(&id),
            }
        }
    }

    /// On a source, makes the topics read-only because they have failed over to the cluster `by`.
    fn impose_fences(&mut self, topics: Vec<TopicId>, by: &str) {
        for id in topics {
            // A late request must not touch a topic that a failback has turned into a copy.
            if !self.state.mirrors.is_mirrored(id)
                && !self.has_moved_away(id)
                && self.set_destination(id, Some(by.to_owned())).is_some()
            {
                self.state.mirrors.fences.insert_mut(id, Fence::Imposed);
            }
        }
    }

    /// Stores the source's id in each link that still has the zero id.
    fn identify(&mut self, rows: Vec<(TopicId, TopicId)>) {
        for (id, source_id) in rows {
            if let Some(link) =
                self.link_mut(id).filter(|link| link.source_id == Some(TopicId::ZERO))
            {
                link.source_id = Some(source_id);
            }
        }
    }

    /// Creates the link of a topic that does not exist here yet, or updates the link of one that is
    /// being copied.
    fn link(&mut self, origin: Origin, now: TimestampMs) {
        let id = origin.local_id;
        let Some(unused_epoch_number) =
            self.state.topic_by_id(id).map(|topic| topic.unused_epoch().0)
        else {
            let old = self.state.mirrors.link(id).filter(|link| link.was_deleted);
            let mut link = self.new_link(origin, now, 0);
            if let Some(old) = old {
                (link.was_deleted, link.source_epochs.end) =
                    (true, link.source_epochs.end.max(old.source_epochs.end));
            }
            return self.state.mirrors.links.insert_mut(id, link);
        };
        let Some(link) = self.link_mut(id).filter(|link| link.phase.copies()) else { return };
        link.config_keys = origin.config_keys;
        if origin.leader_epoch.0 >= link.source_epochs.end {
            link.source_epochs = unused_epoch_number.min(origin.leader_epoch.0)
                ..epoch_far_above(origin.leader_epoch.0.max(unused_epoch_number));
            self.bump_leader_epochs(id);
        }
    }

    /// Drops the oldest links of deleted topics beyond `DELETED_LINKS_MAX`.
    fn drop_excess_deleted_links(&mut self) {
        let deleted =
            self.state.mirrors.links().filter(|(id, link)| {
                link.mirror.is_none() && self.state.topic_by_id(**id).is_none()
            });
        let deleted: BTreeSet<_> = deleted.map(|(id, link)| (link.since, *id)).collect_tree();
        for (_, id) in deleted.iter().rev().skip(DELETED_LINKS_MAX) {
            self.state.mirrors.links.remove_mut(id);
        }
    }

    fn resume(&mut self) -> Option<()> {
        self.mirror()?.is_paused = false;
        for id in self.topic_ids() {
            let Some(link) = self.link_mut(id).filter(|link| link.phase.copies()) else { continue };
            let stopped: Vec<_> = link
                .checkpoints
                .iter_mut()
                .filter_map(|(index, checkpoint)| checkpoint.stopped.take().map(|_| *index))
                .collect();
            for index in stopped {
                self.bump_leader_epoch(PartitionId::new(id, index));
            }
        }
        Some(())
    }

    fn delete(&mut self) -> Option<()> {
        self.state.mirrored(self.name).all(|(_, link)| link.phase == Phase::Open).then_some(())?;
        for id in self.topic_ids() {
            let link = self.link_mut(id)?;
            (link.mirror, link.phase, link.checkpoints) = Default::default();
            if link.moved.is_none() {
                self.state.mirrors.fences.remove_mut(&id);
            }
        }
        self.state.mirrors.forget_notes(self.name);
        self.state.mirrors.by_name.remove_mut(self.name).then_some(())
    }

    /// Applies copied changes of access rights, and notes which memberships the mirror added.
    fn copy_access(&mut self, changes: Vec<access::Change>) -> Option<()> {
        let note = |change: &access::Change| match change {
            access::Change::AddMembership(added) => Some((added.key(), Some(String::new()))),
            access::Change::RemoveMembership(removed) => Some((removed.key(), None)),
            _ => None,
        };
        let notes = Vec::from_iter(changes.iter().filter_map(note));
        changes.into_iter().try_for_each(|change| self.access(change))?;
        if !notes.is_empty() {
            self.state.mirrors.note(self.name, NoteKind::AddedMemberships, notes);
        }
        Some(())
    }

    /// Applies one copied change of access rights, and tracks which ACLs and users the mirror
    /// added.
    fn access(&mut self, change: access::Change) -> Option<()> {
        let mirror = self.mirror().filter(|mirror| mirror.intake != Intake::Closed)?;
        match &change {
            access::Change::AddAcl(acl) => drop(mirror.acls.insert(acl.clone())),
            access::Change::RemoveAcl(acl) => drop(mirror.acls.remove(acl)),
            access::Change::SetCredential { user, .. } => drop(mirror.users.insert(user.clone())),
            access::Change::RemoveCredential { user, .. } => drop(mirror.users.remove(user)),
            _ => {}
        }
        Arc::make_mut(&mut self.state.access).apply(change);
        Some(())
    }

    /// Records that the topic has moved to the cluster `to`, or undoes that for `None`.
    fn set_destination(&mut self, id: TopicId, to: Option<String>) -> Option<()> {
        self.state.topic_by_id(id)?;
        let link = self.state.mirrors.link(id).cloned().unwrap_or_default();
        let moved = to.map(|cluster| (self.name.to_owned(), cluster));
        // Once a topic has moved, its destination cannot be replaced, and only the mirror that
        // moved it may undo the move.
        let is_allowed = link
            .moved
            .as_ref()
            .map_or(moved.is_some(), |destination| moved.is_none() && destination.0 == self.name);
        if is_allowed {
            self.state.mirrors.links.insert_mut(id, Link { moved, ..link });
            self.state.mirrors.fences.remove_mut(&id);
            self.bump_leader_epochs(id);
        }
        Some(())
    }
}

/// A leader epoch far above `epoch`, which leaves room for further elections at the source.
fn epoch_far_above(epoch: i32) -> i32 {
    epoch.min(i32::MAX / 2) + EPOCH_GAP
}

impl Topic {
    /// Whether no partition has deleted or uploaded records beyond its entry in `ends`.
    pub fn can_rewind(&self, ends: &[Offset]) -> bool {
        let is_allowed = |(index, end): (i32, &Offset)| {
            let bounds = self.bounds(PartitionIndex(index));
            bounds.log_start <= *end && bounds.pointer().is_none_or(|pointer| pointer.end <= *end)
        };
        ends.len() == self.partition_count() && (0..).zip(ends).all(is_allowed)
    }
}

/// Raises the epochs of a linked topic's new partitions, from `first` on. Call it after they were
/// added.
pub(crate) fn note_added_partitions(
    state: &mut State,
    id: TopicId,
    first: usize,
    delta: &mut Delta,
) {
    let Some(was_deleted) = state.mirrors.link(id).map(|link| link.was_deleted) else { return };
    let mut editor = MirrorEditor { state, delta, name: "" };
    for partition_id in editor.partition_ids(id).into_iter().skip(first) {
        // A deleted topic had the same id, so a replica could mistake a leftover directory for this
        // topic's. The replicas therefore truncate to zero.
        if was_deleted {
            editor.rewind(partition_id, Offset::ZERO);
        } else {
            editor.bump_leader_epoch(partition_id);
        }
    }
}

/// Resets the link of a deleted topic. If its copying had ended, the mirror *retires* the source
/// topic, so that it is not copied again.
pub(crate) fn note_deleted(state: &mut State, topic: &Topic) {
    state.mirrors.fences.remove_mut(&topic.id);
    // A source topic without an id is retired under an id derived from its name, because the zero
    // id would match every topic of that source.
    let uses_substitute_ids = !state.old_rules().has(OldRule::ZeroIdRetired);
    let retired_id = |id: TopicId| match id.is_zero() && uses_substitute_ids {
        true => placeholder_topic_id(topic.name.as_str()),
        false => id,
    };
    if let Some(link) = state.mirrors.links.get_mut(&topic.id) {
        if matches!(link.phase, Phase::Ending | Phase::Open)
            && let Some(mirror) =
                link.mirror.as_ref().and_then(|name| state.mirrors.by_name.get_mut(name))
        {
            mirror.retired.extend(link.source_id.map(retired_id));
        }
        *link = Link {
            was_deleted: true,
            since: link.since,
            source_epochs: 0..topic.unused_epoch().0,
            ..Link::default()
        };
    }
}
