//! Sets of a streams group's tasks (KIP-1071), and their forms on the wire and in records.

use crate::group::record::streams::StoredTasks;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::streams_group_heartbeat::TaskIds;
use purlin_base::types::PartitionIndex;
use std::collections::BTreeMap;

/// A subtopology and a partition.
pub(super) type Task = (Str, PartitionIndex);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Active,
    Standby,
}

/// A set of tasks with their roles. The value is the member epoch since which the member has held
/// the task, or 0 in a set without epochs, such as a target assignment.
pub(super) type Tasks = BTreeMap<(Task, Role), i32>;

/// Converts the tasks that have `role` to their form in records, one row per subtopology.
pub(super) fn to_stored(tasks: &Tasks, role: Role) -> Vec<StoredTasks> {
    let all: Vec<_> = tasks
        .iter()
        .filter(|((_, task_role), _)| *task_role == role)
        .map(|(((id, partition), _), epoch)| (id, *partition, *epoch))
        .collect();
    let row = |chunk: &[(&Str, PartitionIndex, i32)]| StoredTasks {
        subtopology: chunk[0].0.clone(),
        partitions: chunk.iter().map(|task| task.1).collect(),
        epochs: chunk.iter().map(|task| task.2).filter(|epoch| *epoch > 0).collect(),
        ..Default::default()
    };
    all.chunk_by(|a, b| a.0 == b.0).map(row).collect()
}

pub(super) fn from_stored(active: &[StoredTasks], standby: &[StoredTasks]) -> Tasks {
    let mut tasks = Tasks::new();
    for (rows, role) in [(active, Role::Active), (standby, Role::Standby)] {
        for row in rows {
            let id = row.subtopology.detach();
            let epochs = row.epochs.iter().copied().chain(std::iter::repeat(0));
            tasks.extend(
                row.partitions.iter().map(|partition| ((id.clone(), *partition), role)).zip(epochs),
            );
        }
    }
    tasks
}

pub(super) fn to_wire(tasks: &Tasks, role: Role) -> Vec<TaskIds> {
    let row = |stored: StoredTasks| TaskIds {
        subtopology_id: stored.subtopology,
        partitions: stored.partitions,
        ..Default::default()
    };
    to_stored(tasks, role).into_iter().map(row).collect()
}

pub(super) fn from_wire(active: &[TaskIds], standby: &[TaskIds]) -> Tasks {
    let rows = active
        .iter()
        .map(|row| (row, Role::Active))
        .chain(standby.iter().map(|row| (row, Role::Standby)));
    rows.flat_map(|(row, role)| {
        row.partitions
            .iter()
            .map(move |partition| (((row.subtopology_id.clone(), *partition), role), 0))
    })
    .collect_tree()
}
