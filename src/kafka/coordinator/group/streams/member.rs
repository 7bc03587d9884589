//! A member of a streams group, and the reconciliation of its tasks with its target assignment. A
//! "copy" is a task in one role, active or standby.

use super::limits::TASK_BYTES;
use super::tasks::{Role, Task, Tasks, from_stored, to_stored};
use crate::group::record::streams::{CurrentValue, MemberValue};
use purlin_base::protocol::messages::streams_group_heartbeat::TaskOffset;

/// The member epoch in a heartbeat that joins the group.
pub(super) const EPOCH_JOIN: i32 = 0;
/// The epoch of a static member that has stopped, and keeps its tasks.
pub(super) const EPOCH_STATIC_LEAVE: i32 = -2;

/// The stored state of a member that neither gives up tasks nor waits for any.
const STATE_STABLE: i8 = 1;
/// The stored state of a member that has yet to give up tasks.
const STATE_REVOKING: i8 = 2;
/// The stored state of a member that waits for tasks that other members still hold.
const STATE_WAITING: i8 = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    /// What the member has said about itself, in its stored form.
    pub(super) metadata: MemberValue,
    pub(super) metadata_bytes: usize,
    /// The tasks that the member has now, with its epoch.
    pub(super) current: CurrentAssignment,
    /// The tasks that the member is to have once it is reconciled.
    pub(super) target: Tasks,
    /// The offsets and end offsets of its tasks that the member last reported. They are not stored.
    pub(super) offsets: [Vec<TaskOffset>; 2],
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct CurrentAssignment {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    /// The copies that the member is to run now.
    pub(super) assigned: Tasks,
    /// The copies that the member has been told to give up, and may still run.
    pub(super) revoking: Tasks,
    /// Whether the member waits for tasks of its target that other members still hold.
    pub(super) is_waiting: bool,
}

impl Member {
    /// An estimate of the member's memory.
    pub(super) fn bytes(&self) -> usize {
        let tasks = self.target.len()
            + self.current.assigned.len()
            + self.current.revoking.len()
            + self.offsets[0].len()
            + self.offsets[1].len();
        size_of::<Self>() + self.metadata_bytes + tasks * TASK_BYTES
    }
}

impl CurrentAssignment {
    /// The member epoch since which the member has held this copy, or `None` if it does not.
    pub(super) fn held_since(&self, task: &(Task, Role)) -> Option<i32> {
        self.assigned.get(task).or_else(|| self.revoking.get(task)).copied()
    }

    /// Whether the member may list this copy as its own in a heartbeat. It may list a standby of a
    /// task that is assigned to it as active, since it may not know of the promotion yet.
    pub(super) fn covers(&self, copy: &(Task, Role)) -> bool {
        self.held_since(copy).is_some()
            || self.held_since(&(copy.0.clone(), Role::Active)).is_some()
    }

    /// Whether the member has reached `epoch`, with nothing left to give up or wait for.
    pub(super) fn is_settled(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.revoking.is_empty() && !self.is_waiting
    }

    /// Computes the member's next assignment. The member first gives up the copies that are not in
    /// `target`, and only then moves to `epoch`. `owned` is what the member reports to have.
    /// `is_taken` says whether another member still holds a copy that conflicts with the given one.
    ///
    /// A task that changes its role on this member is not revoked in between, because a client
    /// closes a task that it loses, and drops any state in memory with it.
    pub(super) fn step_towards(
        &self,
        epoch: i32,
        target: &Tasks,
        owned: Option<&Tasks>,
        is_taken: impl Fn(&(Task, Role)) -> bool,
    ) -> Self {
        // Both roles are checked, because the member may not have learned of a promotion.
        let may_still_run_revoked = |revoking: &Tasks, kept: &Tasks| {
            revoking
                .keys()
                .flat_map(|(task, _)| {
                    [Role::Active, Role::Standby].map(|role| (task.clone(), role))
                })
                .any(|copy| {
                    !kept.contains_key(&copy) && owned.is_none_or(|owned| owned.contains_key(&copy))
                })
        };
        if may_still_run_revoked(&self.revoking, &self.assigned) {
            return self.clone();
        }
        let (mut assigned, revoking): (Tasks, Tasks) =
            self.assigned.clone().into_iter().partition(|(copy, _)| {
                target.contains_key(copy) || target.contains_key(&(copy.0.clone(), Role::Active))
            });
        for (task, _) in revoking.keys() {
            let standby = (task.clone(), Role::Standby);
            if target.contains_key(&standby) {
                assigned.insert(standby, epoch);
            }
        }
        if may_still_run_revoked(&revoking, &assigned) {
            return Self { assigned, revoking, is_waiting: false, ..*self };
        }
        for copy in target.keys() {
            if !assigned.contains_key(copy) && !is_taken(copy) {
                assigned.remove(&(copy.0.clone(), Role::Standby));
                assigned.insert(copy.clone(), epoch);
            }
        }
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self {
            epoch,
            previous_epoch,
            is_waiting: assigned.keys().ne(target.keys()),
            assigned,
            revoking: Tasks::new(),
        }
    }

    pub(super) fn to_value(&self) -> CurrentValue {
        CurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: if !self.revoking.is_empty() {
                STATE_REVOKING
            } else if self.is_waiting {
                STATE_WAITING
            } else {
                STATE_STABLE
            },
            active: to_stored(&self.assigned, Role::Active),
            standby: to_stored(&self.assigned, Role::Standby),
            revoking_active: to_stored(&self.revoking, Role::Active),
            revoking_standby: to_stored(&self.revoking, Role::Standby),
            ..Default::default()
        }
    }

    /// Reads the stored form, which `to_value` writes.
    pub(super) fn of(value: &CurrentValue) -> Self {
        Self {
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            assigned: from_stored(&value.active, &value.standby),
            revoking: from_stored(&value.revoking_active, &value.revoking_standby),
            is_waiting: value.state == STATE_WAITING,
        }
    }
}
