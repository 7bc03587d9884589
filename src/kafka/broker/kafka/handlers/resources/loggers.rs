//! Describes and alters this node's log levels (KIP-412). Changes last until the node stops.

use super::ResourceError;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::env::loggers::{self, LEVELS, ROOT};
use purlin_base::protocol::messages::describe_configs::DescribeConfigsResourceResult;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::Draft;
use purlin_metadata::state::{ConfigChange, ConfigOp, ConfigOpKind};

/// Kafka's number for the source of these configs.
const SOURCE_BROKER_LOGGER: i8 = 6;

/// Every logger with its level.
pub(in super::super) fn describe() -> Vec<DescribeConfigsResourceResult> {
    let row = |(name, level): (String, &'static str)| DescribeConfigsResourceResult {
        name: Str::from(name),
        value: Some(Str::from_static(level)),
        config_source: SOURCE_BROKER_LOGGER,
        ..Default::default()
    };
    loggers::levels().into_iter().map(row).collect()
}

/// Applies all operations, or none.
pub(super) fn alter(
    broker: &Broker,
    call: &Call,
    change: &ConfigChange,
    validate_only: bool,
) -> Result<(), ResourceError> {
    let ConfigChange::Incremental(ops) = change else {
        return Err(ResourceError::invalid_request("log levels need IncrementalAlterConfigs"));
    };
    let known = loggers::levels();
    let invalid_config = |message| ResourceError { code: ErrorCode::InvalidConfig, message };
    let check = |op: &ConfigOp| {
        if matches!(op.kind, ConfigOpKind::Set | ConfigOpKind::Delete)
            && !known.contains_key(&op.name)
        {
            let names: Vec<&str> = known.keys().map(String::as_str).collect();
            let message = format!("no logger {:?}; there are {}", op.name, names.join(", "));
            return Err(invalid_config(message));
        }
        match (op.kind, op.value.as_deref()) {
            (ConfigOpKind::Set, Some(level)) => {
                match LEVELS.iter().find(|known| **known == level) {
                    Some(level) => Ok((op.name.clone(), Some(*level))),
                    None => Err(invalid_config(format!(
                        "{level:?} is not a log level; use one of {}",
                        LEVELS.join(", ")
                    ))),
                }
            }
            (ConfigOpKind::Delete, _) if op.name != ROOT => Ok((op.name.clone(), None)),
            _ => Err(ResourceError::invalid_request(
                "a logger can only be set to a level, or, except for root, deleted",
            )),
        }
    };
    let changes = ops.iter().map(check).collect::<Result<Vec<_>, _>>()?;
    if validate_only {
        return Ok(());
    }
    // The events come first, because a new level may suppress their log lines.
    for (name, level) in &changes {
        let earlier = known.get(name).copied();
        if earlier != *level {
            let draft = Draft::new(kind::CONFIG_CHANGED, SubjectKind::Node, broker.context.node_id);
            let draft = draft.detail(format!("log level of {name}")).was(earlier).became(*level);
            events::record(broker, call, draft);
        }
    }
    loggers::set(changes);
    Ok(())
}
