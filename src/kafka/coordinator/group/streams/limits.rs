//! Bounds of one streams group. They ensure that the group's assignment fits in one record batch,
//! and is quick to compute.

pub(super) const MEMBERS_MAX: usize = 1_000;
pub(super) const SUBTOPOLOGIES_MAX: usize = 1_000;
/// The most topic names in a topology, counting repeats.
pub(super) const TOPICS_MAX: usize = 5_000;
pub(super) const TASKS_MAX: usize = 10_000;
/// The most standby tasks of all members together.
pub(super) const STANDBYS_MAX: usize = 20_000;
/// The most input and changelog partitions of all tasks.
pub(super) const PARTITIONS_MAX: usize = 100_000;
/// The longest id of a member or a subtopology.
pub(super) const ID_BYTES_MAX: usize = 128;
/// The largest encoded topology or processor graph.
pub(super) const TOPOLOGY_BYTES_MAX: usize = 1 << 20;
/// The largest encoded metadata of a member.
pub(super) const MEMBER_BYTES_MAX: usize = 8 << 10;
/// The most reported task offsets that are kept for a member.
pub(super) const OFFSETS_MAX: usize = 1_000;
/// The most client tags that the assignor compares.
pub(super) const TAGS_MAX: usize = 8;
/// Memory of one entry in a set of tasks.
pub(super) const TASK_BYTES: usize = 80;
/// The shortened heartbeat interval of a member that waits for tasks.
pub const QUICK_HEARTBEAT_MS: i32 = 500;
/// How long after an assignment the group's balance is checked again. A member that got active
/// tasks because it had their standbys may have more than its share. The check moves the excess
/// tasks to other members. Before the check, the members that will receive those tasks run them as
/// standbys, to restore the tasks' state.
pub(super) const BALANCE_CHECK_DELAY_MS: i64 = 60_000;
