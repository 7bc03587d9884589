//! Keeps the outage of a source out of the retention of its copies.
//!
//! A copy deletes nothing while its source is gone. Without a pause, a failover after eight days would
//! delete the only copy of every record.

use super::{Result, Task, topics};
use crate::metadata::state::configs::ConfigResource;
use crate::metadata::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind, State, Topic,
};
use crate::types::TimestampMs;
use crate::types::pauses::{PAUSES_CONFIG, Pauses};
use crate::types::version::Feature;

/// Gives each topic that fails over a pause, from when it last had all records of its source. It has
/// to precede the opening of the topics, and can be repeated.
pub(super) async fn record_outages(task: &Task, ending: &[Topic]) -> Result<()> {
    let image = task.node.image();
    let state = image.state();
    let resources =
        Vec::from_iter(ending.iter().filter_map(|topic| outage(state, topic, task.now())));
    if resources.is_empty() || !state.metadata_version().supports(Feature::RestoredRetention) {
        return Ok(());
    }
    let command = Command::AlterConfigs(AlterConfigs { resources, validate_only: false });
    // A refusal must not hold up a failover.
    for (topic, cause) in topics::propose(task, command).await? {
        purlin_base::error!(
            mirror = task.name,
            topic,
            cause,
            "the outage counts towards retention"
        );
    }
    Ok(())
}

fn outage(state: &State, topic: &Topic, now: TimestampMs) -> Option<ConfigAlteration> {
    let link = state.mirrors().link(topic.id).filter(|link| !link.is_promoted)?;
    let since = topic.partitions().map(|(index, _)| link.synced_at(index)).min()?;
    let ends = topic.partitions().map(|(index, _)| link.fork(index).unwrap_or_default()).collect();
    let resource = ConfigResource::Topic(topic.name.clone());
    let mut pauses = state.configs(&resource).map(Pauses::of).unwrap_or_default();
    pauses.push(since..now, ends);
    let value = Some(pauses.value()).filter(|value| !value.is_empty())?;
    let set =
        ConfigOp { name: PAUSES_CONFIG.to_owned(), kind: ConfigOpKind::Set, value: Some(value) };
    Some(ConfigAlteration { resource, change: ConfigChange::Incremental(vec![set]) })
}
