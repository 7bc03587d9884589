//! Bounds of one streams group. They keep an assignment within one batch, and its computation
//! short.

pub(super) const MEMBERS_MAX: usize = 1_000;
pub(super) const SUBTOPOLOGIES_MAX: usize = 1_000;
/// The most topic names in a topology, counting repeats.
pub(super) const TOPICS_MAX: usize = 5_000;
pub(super) const TASKS_MAX: usize = 10_000;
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
/// How long after an assignment the group's balance is checked again. Members that took over tasks
/// as standbys may have more than their share, and the check moves the excess. During the delay,
/// the members that will get those tasks restore their state as standbys.
pub(super) const BALANCE_CHECK_DELAY_MS: i64 = 60_000;
