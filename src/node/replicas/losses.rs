//! Serves `purlin partition acknowledge-loss`, with which an operator accepts that records may be
//! lost, so that the loss is no longer reported. The *quarantine* is the directory with the bytes
//! that a node has removed from its logs.

use purlin_base::env::spawn;
use purlin_base::types::TopicPartition;
use purlin_metadata::Handle;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use purlin_metadata::state::bounds::{Advance, AdvanceBounds, Bound};
use purlin_storage::SharedResources;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The selected partition indexes by topic. `None` selects all partitions.
type Selection = Option<BTreeMap<String, Vec<i32>>>;

fn includes(selection: &Selection, name: &TopicPartition) -> bool {
    selection.as_ref().is_none_or(|selection| {
        selection
            .get(name.topic.as_str())
            .is_some_and(|indexes| indexes.contains(&name.partition.0))
    })
}

/// Accepts possible data loss in the selected partitions. It clears the metadata's flags for
/// elections that may have lost records, and acknowledges the files of lost records in this node's
/// quarantine directory. Returns the partitions concerned.
pub(crate) async fn acknowledge(
    metadata: &Handle,
    logs: &Arc<SharedResources>,
    selection: Selection,
) -> Result<Vec<(String, i32)>, String> {
    let mut cleared = acknowledge_in_metadata(metadata, &selection).await?;
    let logs = Arc::clone(logs);
    let files =
        spawn::blocking("acknowledge loss", move || acknowledge_in_quarantine(&logs, &selection))
            .await;
    cleared.extend(files.ok_or("see the node's log")?.map_err(|error| error.to_string())?);
    for partition in &cleared {
        purlin_base::warn!(%partition, "an operator acknowledged a loss");
    }
    Ok(cleared.into_iter().map(|name| (name.topic.to_string(), name.partition.0)).collect())
}

/// Clears the flags of elections that may have lost records, and returns the partitions that had
/// one.
async fn acknowledge_in_metadata(
    metadata: &Handle,
    selection: &Selection,
) -> Result<Vec<TopicPartition>, String> {
    let image = metadata.image();
    let all =
        image.topics().flat_map(|topic| topic.partitions().map(move |(index, _)| (topic, index)));
    let risky = all.filter(|(topic, index)| topic.had_unacknowledged_risk(*index)).filter_map(
        |(topic, index)| {
            let name = TopicPartition::new(topic.name.clone(), index);
            // The command names the current leader epoch, so that it cannot acknowledge a later
            // election.
            let advance = Advance::new(
                topic.id,
                index,
                topic.partition(index)?.leader_epoch,
                Bound::LossAcknowledged,
            );
            includes(selection, &name).then_some((name, advance))
        },
    );
    let (names, advances): (Vec<_>, Vec<_>) = risky.unzip();
    let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
    let committed = metadata.advance_bounds(AdvanceBounds::batches(advances), deadline).await;
    committed.map_err(|error| error.to_string())?;
    let image = metadata.image();
    let is_unacknowledged = |name: &&TopicPartition| {
        image
            .topic_by_name(name.topic.as_str())
            .is_some_and(|topic| topic.had_unacknowledged_risk(name.partition))
    };
    match names.iter().find(is_unacknowledged) {
        Some(name) => Err(format!("{name} has just changed its leader; run this command again")),
        None => Ok(names),
    }
}

/// Acknowledges this node's quarantined files that record a loss, and returns their partitions.
fn acknowledge_in_quarantine(
    logs: &SharedResources,
    selection: &Selection,
) -> Result<Vec<TopicPartition>, purlin_storage::Error> {
    logs.refresh_quarantine()?;
    let mut cleared = Vec::new();
    for file in logs.integrity().quarantined.iter().filter(|file| file.reason.is_loss()) {
        if let Some(name) =
            TopicPartition::parse(&file.log).filter(|name| includes(selection, name))
        {
            logs.acknowledge_loss(file)?;
            cleared.push(name);
        }
    }
    Ok(cleared)
}
