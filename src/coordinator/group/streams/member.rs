//! One member, and the steps from its tasks to its target.

use super::limits::TASK_BYTES;
use super::tasks::{Role, Task, Tasks, from_stored, to_stored};
use crate::coordinator::group::record::streams::{CurrentValue, MemberValue};
use crate::protocol::messages::streams_group_heartbeat::TaskOffset;

pub(super) const EPOCH_JOIN: i32 = 0;
/// A static member has stopped, and keeps its tasks.
pub(super) const EPOCH_AWAY: i32 = -2;

const STABLE: i8 = 1;
const REVOKING: i8 = 2;
const WAITING: i8 = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub(super) metadata: MemberValue,
    pub(super) metadata_bytes: usize,
    pub(super) current: Current,
    pub(super) target: Tasks,
    /// The offsets and end offsets that it last reported. Not stored.
    pub(super) offsets: [Vec<TaskOffset>; 2],
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Current {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) assigned: Tasks,
    pub(super) revoking: Tasks,
    /// Whether others still hold some of its target.
    pub(super) is_waiting: bool,
}

impl Member {
    pub(super) fn bytes(&self) -> usize {
        let tasks = self.target.len()
            + self.current.assigned.len()
            + self.current.revoking.len()
            + self.offsets[0].len()
            + self.offsets[1].len();
        size_of::<Self>() + self.metadata_bytes + tasks * TASK_BYTES
    }
}

impl Current {
    pub(super) fn held_since(&self, task: &(Task, Role)) -> Option<i32> {
        self.assigned.get(task).or_else(|| self.revoking.get(task)).copied()
    }

    pub(super) fn is_settled(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.revoking.is_empty() && !self.is_waiting
    }

    /// It reaches `epoch` once it has given up all that its target lacks. `owned` is what it says it has.
    pub(super) fn towards(
        &self,
        epoch: i32,
        target: &Tasks,
        owned: Option<&Tasks>,
        is_taken: impl Fn(&(Task, Role)) -> bool,
    ) -> Self {
        let may_own =
            |tasks: &Tasks| tasks.keys().any(|task| owned.is_none_or(|it| it.contains_key(task)));
        if may_own(&self.revoking) {
            return self.clone();
        }
        let (mut assigned, revoking): (Tasks, Tasks) =
            self.assigned.clone().into_iter().partition(|(task, _)| target.contains_key(task));
        if may_own(&revoking) {
            return Self { assigned, revoking, is_waiting: false, ..*self };
        }
        for task in target.keys().filter(|it| !self.assigned.contains_key(it) && !is_taken(it)) {
            assigned.insert(task.clone(), epoch);
        }
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self {
            epoch,
            previous_epoch,
            is_waiting: assigned.len() < target.len(),
            assigned,
            revoking: Tasks::new(),
        }
    }

    pub(super) fn to_value(&self) -> CurrentValue {
        CurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: if !self.revoking.is_empty() {
                REVOKING
            } else if self.is_waiting {
                WAITING
            } else {
                STABLE
            },
            active: to_stored(&self.assigned, Role::Active),
            standby: to_stored(&self.assigned, Role::Standby),
            revoking_active: to_stored(&self.revoking, Role::Active),
            revoking_standby: to_stored(&self.revoking, Role::Standby),
            ..Default::default()
        }
    }

    pub(super) fn of(value: &CurrentValue) -> Self {
        Self {
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            assigned: from_stored(&value.active, &value.standby),
            revoking: from_stored(&value.revoking_active, &value.revoking_standby),
            is_waiting: value.state == WAITING,
        }
    }
}
