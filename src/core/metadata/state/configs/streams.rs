//! The effective settings of a streams group, and the checks of its configs.

use super::super::{ConfigMap, State};
use super::ConfigLayers;
use super::group_layers::GroupLayers;
use purlin_settings::broker::{GROUP_STREAMS_MAX_SIZE, GROUP_STREAMS_MAX_STANDBY_REPLICAS};
use purlin_settings::group::{self, STREAMS_ASSIGNOR_NAME};

/// The only task assignor that a streams group can use.
pub const ASSIGNOR: &str = "sticky";

/// The settings of one streams group, resolved from its own configs and the broker's.
#[derive(Debug, Clone, Default)]
pub struct StreamsSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    /// The least time between two computations of the group's assignment.
    pub assignment_interval_ms: i64,
    /// How long the group's first rebalance is delayed.
    pub initial_delay_ms: i64,
    /// The number of standby replicas of each task.
    pub standbys: usize,
    /// The client tags in which the copies of a task should differ.
    pub tags: Vec<String>,
    pub members_max: usize,
    /// How often members report the changelog offsets of their tasks.
    pub task_offset_interval_ms: i32,
    /// The acceptable recovery lag: how many offsets a task may lag and still count as caught up.
    pub recovery_lag: i64,
}

impl StreamsSettings {
    pub fn of(state: &State, broker: &ConfigLayers<'_>, group: &str) -> Self {
        let layers = &GroupLayers::of(state, broker, group);
        let delay = group::STREAMS_INITIAL_REBALANCE_DELAY_MS;
        // A single broker is usually for tests or development, so it skips the initial delay unless
        // one is configured. Classic groups do the same.
        let waits = state.broker_count() > 1 || delay.given(layers).is_some();
        let standbys_max = GROUP_STREAMS_MAX_STANDBY_REPLICAS.get(broker);
        Self {
            session_timeout_ms: group::STREAMS_SESSION_TIMEOUT_MS.get(layers),
            heartbeat_interval_ms: group::STREAMS_HEARTBEAT_INTERVAL_MS.get(layers),
            assignment_interval_ms: group::STREAMS_ASSIGNMENT_INTERVAL_MS.get(layers),
            initial_delay_ms: if waits { delay.get(layers) } else { 0 },
            standbys: group::STREAMS_NUM_STANDBY_REPLICAS.get(layers).min(standbys_max),
            tags: group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.get(layers),
            members_max: GROUP_STREAMS_MAX_SIZE.get(broker),
            task_offset_interval_ms: group::STREAMS_TASK_OFFSET_INTERVAL_MS.get(layers),
            recovery_lag: group::STREAMS_ACCEPTABLE_RECOVERY_LAG.get(layers),
        }
    }
}

/// Validates those of a group's `streams.` configs that differ from `before`.
pub(super) fn check(layers: &GroupLayers<'_>, before: &ConfigMap) -> Result<(), String> {
    let standbys = group::STREAMS_NUM_STANDBY_REPLICAS;
    let limit = GROUP_STREAMS_MAX_STANDBY_REPLICAS;
    let max = limit.get(layers.broker);
    if layers.new_value(before, standbys.row).is_some() && standbys.get(layers) > max {
        return Err(format!("{standbys} must be at most {max} ({limit})"));
    }
    if layers
        .new_value(before, STREAMS_ASSIGNOR_NAME.row)
        .is_some_and(|assignor| assignor != ASSIGNOR)
    {
        return Err(format!("{STREAMS_ASSIGNOR_NAME} can only be {ASSIGNOR}"));
    }
    let timeouts = [group::STREAMS_SESSION_TIMEOUT_MS, group::STREAMS_HEARTBEAT_INTERVAL_MS];
    layers.check_changes(before, "streams.", &timeouts)
}
