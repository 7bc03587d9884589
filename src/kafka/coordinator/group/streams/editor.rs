//! Changes one streams group (KIP-1071) by writing its records: adds and removes members, and
//! assigns their tasks. A member's target is the set of tasks that it should end up with.
//!
//! A `Step` is the coordinator's current unit of work. It gives the time, and collects the records
//! that are appended together.

use super::assignor::{AssignorMember, assign};
use super::group::StreamsGroup;
use super::limits::{BALANCE_CHECK_DELAY_MS, STANDBYS_MAX, TAGS_MAX};
use super::member::{CurrentAssignment, EPOCH_JOIN, EPOCH_STATIC_LEAVE};
use super::tasks::{Role, Task, Tasks, to_stored};
use crate::group::offsets::CommitClaim;
use crate::group::record::TargetValue;
use crate::group::record::streams::{GroupValue, MemberValue, StreamsRecord, TasksValue};
use crate::group::step::Step;
use crate::group::timers::{Timer, Timers};
use purlin_base::protocol::Str;
use purlin_base::types::PartitionIndex;
use purlin_base::types::hash::fnv1a;
use purlin_metadata::state::configs::streams::StreamsSettings;

/// One streams group, with what is needed to change it.
pub(super) struct GroupEditor<'a, 's> {
    pub(super) group: &'a mut StreamsGroup,
    name: Str,
    step: &'a mut Step<'s>,
    timers: &'a mut Timers,
}

impl<'a, 's> GroupEditor<'a, 's> {
    pub(super) fn new(
        name: &Str,
        group: &'a mut StreamsGroup,
        step: &'a mut Step<'s>,
        timers: &'a mut Timers,
    ) -> Self {
        Self { group, name: name.detach(), step, timers }
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.step.now.monotonic_ms
    }

    /// Queues a record for the log, and applies it to the group as decoded from the written bytes,
    /// exactly as a new coordinator would.
    pub(super) fn write(&mut self, record: &StreamsRecord) {
        let encoded = record.encode(&self.name);
        let replayed = StreamsRecord::decode(encoded.key.clone(), encoded.value.clone());
        let (_, record) =
            replayed.ok().flatten().expect("invariant: a record decodes from its own encoding");
        self.group.replay(record, encoded.value.as_ref().map_or(0, bytes::Bytes::len));
        self.step.record(encoded);
    }

    /// Changes the group's own record, which holds its epoch, and writes it if it differs.
    pub(super) fn write_group_value(&mut self, change: impl FnOnce(&mut GroupValue)) {
        let mut group_value = self.group.group_value.clone();
        change(&mut group_value);
        if group_value != self.group.group_value {
            self.write(&StreamsRecord::Group(Some(group_value)));
        }
    }

    /// Records that the members' targets are up to date with the group's epoch, and since when.
    pub(super) fn write_target_epoch(&mut self) {
        self.write(&StreamsRecord::Target(Some(TargetValue {
            epoch: self.group.group_value.epoch,
            time: self.step.now.time,
            ..Default::default()
        })));
    }

    fn write_target(&mut self, id: &Str, tasks: &Tasks) {
        let value = TasksValue {
            active: to_stored(tasks, Role::Active),
            standby: to_stored(tasks, Role::Standby),
            ..Default::default()
        };
        self.write(&StreamsRecord::TargetMember(id.clone(), Some(value)));
    }

    /// Writes a member's current assignment, and restarts or clears its revocation timer.
    fn write_current(&mut self, id: &Str, current: &CurrentAssignment) {
        self.write(&StreamsRecord::CurrentMember(id.clone(), Some(current.to_value())));
        self.start_revocation_timer(id);
    }

    /// Restarts a member's session timeout, or clears it if the member is gone.
    pub(super) fn start_session_timer(&mut self, id: &Str) {
        let timer = Timer::Session { group: self.name.clone(), member: id.detach() };
        match self.group.members.get(id) {
            Some(member) => self.timers.set(
                timer,
                self.step.now.monotonic_ms + i64::from(member.metadata.session_timeout_ms),
            ),
            None => self.timers.clear(&timer),
        }
    }

    /// Restarts the timeout within which a member must give up its revoked tasks, or clears it if
    /// there are none.
    pub(super) fn start_revocation_timer(&mut self, id: &Str) {
        let timer = Timer::Rebalance { group: self.name.clone(), member: id.detach() };
        match self.group.members.get(id).filter(|member| !member.current.revoking.is_empty()) {
            Some(member) => self.timers.set(
                timer,
                self.step.now.monotonic_ms + i64::from(member.metadata.rebalance_timeout_ms),
            ),
            None => self.timers.clear(&timer),
        }
    }

    fn delete_member(&mut self, id: &Str) {
        self.write(&StreamsRecord::CurrentMember(id.clone(), None));
        self.write(&StreamsRecord::TargetMember(id.clone(), None));
        self.write(&StreamsRecord::Member(id.clone(), None));
        self.start_session_timer(id);
        self.start_revocation_timer(id);
    }

    /// Removes a member, if it exists, and raises the group's epoch.
    pub(super) fn remove(&mut self, id: &Str) {
        if !self.group.members.contains_key(id) {
            return;
        }
        self.delete_member(id);
        self.write_group_value(|group_value| {
            group_value.epoch = group_value.epoch.saturating_add(1)
        });
        self.end_shutdown_if_all_stopped();
        // The target record is rewritten to update its timestamp, because the offsets of an empty
        // group expire counting from that time.
        if self.group.is_empty() {
            self.write_target_epoch();
        }
    }

    /// Marks a static member as stopped. It keeps its assigned tasks.
    pub(super) fn leave_temporarily(&mut self, id: &Str) {
        self.write_current(
            id,
            &CurrentAssignment {
                epoch: EPOCH_STATIC_LEAVE,
                revoking: Tasks::new(),
                ..self.group.members[id].current.clone()
            },
        );
        self.end_shutdown_if_all_stopped();
    }

    /// Handles a *rewind*: a member commits a lower offset than the stored one. An earlier commit
    /// of that member may still arrive late, and would move the offset forward again. So each
    /// rewound task is marked as held only since the member's current epoch, and commits of older
    /// epochs are then refused for it.
    pub(super) fn record_rewinds(&mut self, id: &Str, claim: &CommitClaim<'_>) {
        let group = &*self.group;
        let Some(old) = group.members.get(id).map(|member| &member.current) else { return };
        let mut rewound =
            (claim.rewinds().filter_map(|(topic, partition)| group.active_task(topic, partition)))
                .filter(|task| old.held_since(task).is_some_and(|since| since < old.epoch))
                .peekable();
        if rewound.peek().is_some() {
            let mut new = old.clone();
            for task in rewound {
                for tasks in [&mut new.assigned, &mut new.revoking] {
                    tasks.entry(task.clone()).and_modify(|since| *since = old.epoch);
                }
            }
            // This avoids `write_current`, which would restart the revocation timer.
            self.write(&StreamsRecord::CurrentMember(id.clone(), Some(new.to_value())));
        }
    }

    /// Clears a member's request to shut the application down, once all members have stopped.
    fn end_shutdown_if_all_stopped(&mut self) {
        if self.group.members.values().all(|member| member.current.epoch == EPOCH_STATIC_LEAVE) {
            self.write_group_value(|group_value| group_value.stopped_by = Str::EMPTY);
        }
    }

    /// Replaces a static member that has restarted under a new id.
    pub(super) fn replace(&mut self, old: &Str, new: &Str) {
        let member = self.group.members[old].clone();
        self.delete_member(old);
        self.write(&StreamsRecord::Member(new.clone(), Some(member.metadata)));
        self.write_target(new, &member.target);
        // The member keeps its target, but starts with no current tasks. It may now run in another
        // process, where another member still holds standbys of those tasks. `reconcile` gives each
        // task back only once it has no such conflict.
        self.write_current(
            new,
            &CurrentAssignment { epoch: EPOCH_JOIN, ..CurrentAssignment::default() },
        );
    }

    /// Stores a member's metadata, and raises the epoch if any input of the assignor has changed.
    pub(super) fn update(&mut self, id: &Str, new: MemberValue, settings: &StreamsSettings) {
        let old = self.group.members.get(id).map(|member| &member.metadata);
        let has_new_placement = old.is_none_or(|old| {
            (&old.process, &old.tags, &old.rack, &old.endpoint, old.topology_epoch)
                != (&new.process, &new.tags, &new.rack, &new.endpoint, new.topology_epoch)
        });
        if old != Some(&new) {
            self.write(&StreamsRecord::Member(id.clone(), Some(new)));
        }
        let configs = fnv1a(format!("{} {}", settings.standbys, settings.tags.join(",")).bytes());
        let hash = (self.group.refresh(self.step.topics) ^ configs).cast_signed();
        if has_new_placement || hash != self.group.group_value.inputs_hash {
            self.write_group_value(|group_value| {
                (group_value.epoch, group_value.inputs_hash) =
                    (group_value.epoch.saturating_add(1), hash)
            });
        }
    }

    /// Computes the targets if they are outdated. If the last assignment is too recent for that, it
    /// returns the milliseconds to wait instead.
    pub(super) fn assign(&mut self, settings: &StreamsSettings) -> Option<i64> {
        let group =
            Some(&*self.group).filter(|group| group.target.epoch != group.group_value.epoch)?;
        if group.next_assignment_at_ms > self.now_ms() {
            return Some(group.next_assignment_at_ms - self.now_ms());
        }
        let changed = self.compute_changed_targets(settings);
        for (id, target) in &changed {
            self.write_target(id, target);
        }
        self.write_target_epoch();
        if !changed.is_empty() {
            self.group.next_assignment_at_ms = self.now_ms() + settings.assignment_interval_ms;
            self.group.balance_check_at_ms = Some(self.now_ms() + BALANCE_CHECK_DELAY_MS);
        }
        None
    }

    /// Raises the epoch if a balance check is due, and another assignment would move active tasks.
    pub(super) fn check_balance(&mut self, settings: &StreamsSettings) {
        let now_ms = self.now_ms();
        if self.group.balance_check_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_none() {
            return;
        }
        let moves = |(id, new): &(Str, Tasks)| {
            let old = &self.group.members[id].target;
            new.keys().any(|copy| copy.1 == Role::Active && !old.contains_key(copy))
        };
        if self.compute_changed_targets(settings).iter().any(moves) {
            self.write_group_value(|group_value| {
                group_value.epoch = group_value.epoch.saturating_add(1)
            });
        }
    }

    /// Runs the assignor, and returns each member whose target would change, with its new target.
    fn compute_changed_targets(&self, settings: &StreamsSettings) -> Vec<(Str, Tasks)> {
        let group = &*self.group;
        let [stateful, stateless] = [false, true].map(|is_stateless| {
            let parts = group.topology.subtopologies.iter().filter(|subtopology| {
                subtopology.state_changelog_topics.is_empty() == is_stateless
            });
            parts
                .flat_map(|subtopology| {
                    (0..group.layout.tasks(&subtopology.subtopology_id)).map(|partition| {
                        (subtopology.subtopology_id.clone(), PartitionIndex(partition))
                    })
                })
                .collect::<Vec<_>>()
        });
        let candidates: Vec<_> = group
            .members
            .values()
            .map(|member| AssignorMember {
                process: &member.metadata.process,
                tags: settings
                    .tags
                    .iter()
                    .take(TAGS_MAX)
                    .map(|key| {
                        Some(
                            member
                                .metadata
                                .tags
                                .iter()
                                .find(|tag| tag.key.as_str() == key)?
                                .value
                                .as_str(),
                        )
                    })
                    .collect(),
                previous: &member.target,
                // These are the tasks for whose state the member has last reported offsets.
                stored: member.offsets[0]
                    .iter()
                    .map(|offset| (offset.subtopology_id.clone(), offset.partition))
                    .collect(),
            })
            .collect();
        let targets = assign(
            &candidates,
            &stateful,
            &stateless,
            settings.standbys.min(STANDBYS_MAX / stateful.len().max(1)),
        );
        group
            .members
            .iter()
            .zip(targets)
            .filter(|((_, member), new)| member.target != *new)
            .map(|((id, _), new)| (id.clone(), new))
            .collect()
    }

    /// Takes a member one step towards its target. `owned` has the tasks that the member reports.
    /// Returns whether its assigned tasks have changed.
    pub(super) fn reconcile(&mut self, id: &Str, owned: Option<&Tasks>) -> bool {
        let members = &self.group.members;
        let epoch = self.group.target.epoch;
        let member = &members[id];
        if member.current.is_settled(epoch) {
            return false;
        }
        let is_taken = |(task, role): &(Task, Role)| {
            let [active, standby] = [Role::Active, Role::Standby].map(|role| (task.clone(), role));
            members.iter().filter(|member| member.0 != id).any(|(_, other)| {
                // Members of one process share its state directory, so two of them must never hold
                // the same task, even if one has it only as a standby.
                let is_sibling = other.metadata.process == member.metadata.process;
                ((is_sibling || *role == Role::Active)
                    && other.current.held_since(&active).is_some())
                    || (is_sibling && other.current.held_since(&standby).is_some())
            })
        };
        let next = member.current.step_towards(epoch, &member.target, owned, is_taken);
        let has_changed = next.assigned != member.current.assigned;
        if next != member.current {
            self.write_current(id, &next);
        }
        has_changed
    }
}
