//! Finds records that a mirror's source cluster accepted after a promotion, and that this cluster
//! therefore lacks.
//!
//! A promotion is the planned cut-over of mirrored topics to this cluster. A partition's *fork* is
//! the offset at which copying ended. A topic is *overrun* if its source has records beyond a fork.

use crate::error::Result;
use crate::node::Task;
use crate::source::{Source, same_topic};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionIndex;
use purlin_client_core::bulk::Bound;
use purlin_metadata::state::mirror::Step;
use std::collections::BTreeMap;

/// Returns a message for each promoted partition whose source has records beyond the fork, and
/// marks those topics as overrun in the metadata.
pub(crate) async fn watch(task: &Task, source: &Source) -> Result<Vec<String>> {
    let image = task.node.image();
    // A topic's *link* records its source topic and the state of its mirroring.
    let links: BTreeMap<_, _> = image
        .state()
        .mirrored(&task.name)
        .filter(|mirrored| mirrored.1.is_promoted)
        .map(|(topic, link)| (topic.name.as_str(), (topic.id, link)))
        .collect_tree();
    let listed = source.topics(Some(&Vec::from_iter(links.keys().copied()))).await?;
    let same = links
        .iter()
        .filter_map(|(name, (_, link))| same_topic(&listed, name, link.source_id).ok())
        .map(|topic| (topic.name.clone(), topic.clone()))
        .collect_tree();
    let mut problems = Vec::new();
    let mut overrun = Vec::new();
    for ((topic, index), end) in source.offsets(&same, Bound::HighWatermark).await? {
        let Some((id, link)) = links.get(&*topic) else { continue };
        let Some(fork) = link.fork(PartitionIndex(index)).filter(|fork| *fork < end) else {
            continue;
        };
        let offsets = format!("at offsets {fork} to {}", end.plus(-1));
        problems.push(format!(
            "the source's {topic}-{index} was written after the promotion, {offsets}"
        ));
        overrun.extend((!link.is_overrun).then_some(*id));
    }
    if !problems.is_empty() {
        // Checks that the offsets really came from the source. Its host names may have just been
        // pointed at this cluster, whose own new records would look like late writes.
        source.confirm_cluster_id().await?;
    }
    overrun.dedup();
    if !overrun.is_empty() {
        task.commit(Step::Overrun(overrun)).await?;
    }
    Ok(problems)
}
