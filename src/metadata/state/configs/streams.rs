//! The effective settings of a streams group, and the checks of its configs.

use super::super::ConfigMap;
use super::super::State;
use super::ConfigLayers;
use super::group_layers::{ASSIGNMENT_INTERVAL, GroupLayers, HEARTBEAT_INTERVAL, SESSION_TIMEOUT};
use super::named::Named;
use crate::settings;

pub const ASSIGNOR: &str = "sticky";
const STANDBYS: &str = "streams.num.standby.replicas";
const ASSIGNOR_NAME: &str = "streams.assignor.name";

#[derive(Debug, Clone, Default)]
pub struct StreamsSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i64,
    pub initial_delay_ms: i64,
    pub standbys: usize,
    /// The client tags in which the copies of a task should differ.
    pub tags: Vec<String>,
    pub members_max: usize,
    pub task_offset_interval_ms: i32,
    pub recovery_lag: i64,
}

impl StreamsSettings {
    pub fn of(state: &State, broker: &ConfigLayers<'_>, group: &str) -> Self {
        let layers = GroupLayers::new(
            "streams",
            state.named_configs(&Named::Group(group.to_owned())),
            broker,
        );
        let int = |value| i32::try_from(value).unwrap_or(i32::MAX);
        let count = |value| usize::try_from(value).unwrap_or(0);
        let standbys =
            layers.number(STANDBYS).unwrap_or_else(|| layers.of_broker("", "num.standby.replicas"));
        let default_tags =
            broker.broker_value("group.streams.rack.aware.assignment.tags").unwrap_or_default();
        // As with classic groups, tests and development should not wait.
        let waits = state.broker_count() > 1
            || broker.statics.0.contains_key("group.streams.initial.rebalance.delay.ms");
        let default_delay_ms =
            if waits { layers.of_broker("", "initial.rebalance.delay.ms") } else { 0 };
        Self {
            session_timeout_ms: int(layers.bounded(SESSION_TIMEOUT)),
            heartbeat_interval_ms: int(layers.bounded(HEARTBEAT_INTERVAL)),
            assignment_interval_ms: layers.bounded(ASSIGNMENT_INTERVAL),
            initial_delay_ms: layers
                .number("streams.initial.rebalance.delay.ms")
                .unwrap_or(default_delay_ms),
            standbys: count(standbys.min(layers.of_broker("max.", "standby.replicas"))),
            tags: settings::entries(
                layers.text("streams.rack.aware.assignment.tags").unwrap_or(&default_tags),
            )
            .map(str::to_owned)
            .collect(),
            members_max: count(layers.of_broker("max.", "size")),
            task_offset_interval_ms: layers
                .number("streams.task.offset.interval.ms")
                .map_or(60_000, int),
            recovery_lag: layers.number("streams.acceptable.recovery.lag").unwrap_or(10_000),
        }
    }
}

pub(super) fn check(
    broker: &ConfigLayers<'_>,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<(), String> {
    let layers = GroupLayers::new("streams", Some(after), broker);
    let is_changed = |name: &str| before.get(name) != after.get(name);
    let max = layers.of_broker("max.", "standby.replicas");
    if is_changed(STANDBYS) && layers.number(STANDBYS) > Some(max) {
        return Err(format!(
            "{STANDBYS} must be at most {max} (group.streams.max.standby.replicas)"
        ));
    }
    if is_changed(ASSIGNOR_NAME) && layers.text(ASSIGNOR_NAME).is_some_and(|it| it != ASSIGNOR) {
        return Err(format!("{ASSIGNOR_NAME} can only be {ASSIGNOR}"));
    }
    layers.check_bounds(before, &[ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT])
}
