//! The controller's steps once a mirror's cut-over or failback is decided. Each can be repeated.
//!
//! A cut-over ends the copying of a topic and makes it writable, and a promotion is a planned
//! cut-over. A partition's fork is the offset at which its copy ended. A failback turns the old
//! source's topic into a copy.

use super::pauses;
use crate::api::{Command, Lineage};
use crate::error::{Result, fail};
use crate::node::{Task, calls};
use crate::source::Source;
use crate::sync::{groups, schemas};
use purlin_base::types::{PartitionId, TopicId};
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Fork, Phase, Step};
use std::collections::BTreeMap;

/// Takes the next steps of all cut-overs and failbacks. An error says what a step is waiting for.
pub(crate) async fn advance(task: &Task) -> Result<()> {
    let ended = end(task).await;
    // This ends the schema registry's import mode once no mirror needs it.
    let released = schemas::release(task).await;
    // A topic is `Returning` once a failback has truncated its logs. `clamp_positions` lowers the
    // groups' offsets to where the topic was truncated.
    let returning = task.topics_in(Phase::Returning);
    if !returning.is_empty() {
        groups::clamp_positions(task, &returning, true).await?;
        task.commit(Step::Returned(returning.iter().map(|topic| topic.id).collect())).await?;
    }
    ended.and(released)
}

/// Commits the forks of the topics that are being cut over, aborts their open transactions, and
/// opens them for writes.
async fn end(task: &Task) -> Result<()> {
    // A topic is `Ending` once its copying has stopped for a cut-over. A topic's `link` is its
    // mirroring state.
    let ending_topics = |is_forked: bool| -> Vec<Topic> {
        let image = task.node.image();
        image
            .state()
            .mirrored(&task.name)
            .filter(|(topic, link)| {
                link.phase == Phase::Ending
                    && (link.forks.len() == topic.partition_count()) == is_forked
            })
            .map(|mirrored| mirrored.0.clone())
            .collect()
    };
    let image = task.node.image();
    // A log's end is settled once the high watermark has reached it.
    let settled =
        calls::ends(task, &ending_topics(false), false).await.into_iter().filter(|(id, end)| {
            end.is_settled
                && image
                    .state()
                    .mirrors()
                    .link(id.topic_id)
                    .is_some_and(|link| link.fork(id.partition).is_none())
        });
    let forks: Vec<_> = settled
        .map(|(partition_id, end)| {
            (partition_id, end.epoch, Fork { offset: end.committed, aborted: end.open })
        })
        .collect();
    if !forks.is_empty() {
        task.commit(Step::Fork(forks)).await?;
    }

    let mut ready = ending_topics(true);
    let ends = calls::ends(task, &ready, true).await;
    ready.retain(|topic| {
        topic.partitions().all(|(index, _)| {
            ends.get(&PartitionId::new(topic.id, index))
                .is_some_and(|end| end.is_settled && end.open.is_empty())
        })
    });
    if !ready.is_empty() {
        groups::clamp_positions(task, &ready, false).await?;
    }
    // `record_outages` extends each topic's retention by the time for which the source was down.
    // Otherwise, a failover after a long outage could expire all records at once. It returns the
    // topics whose config change was refused.
    let refused = pauses::record_outages(task, &ready).await?;
    ready.retain(|topic| !refused.contains_key(topic.name.as_str()));
    if !ready.is_empty() {
        task.commit(Step::Open(ready.iter().map(|topic| topic.id).collect())).await?;
        purlin_base::info!(
            mirror = task.name,
            topics = ready.len(),
            "mirrored topics accept writes"
        );
    }
    if let Some((topic, cause)) = refused.first_key_value() {
        return fail(format!(
            "topic '{topic}' stays read-only, because its records would expire early: {cause}"
        ));
    }
    task.topics_in(Phase::Ending).first().map_or(Ok(()), |topic| {
        fail(format!("topic '{}' waits for its replicas; see purlin cluster health", topic.name))
    })
}

/// Makes the source's topics writable again after a failed promotion, which had marked them as
/// moved to this cluster. Only the topics whose copies are in `phase` are released. `lineages` is
/// the source's report of where each of its topics has moved.
pub(crate) async fn release(
    task: &Task,
    source: &Source,
    lineages: &BTreeMap<TopicId, Lineage>,
    phase: Phase,
) -> Result<()> {
    let image = task.node.image();
    let moved_here = Some((task.name.clone(), image.cluster_id().to_string()));
    let ids = image
        .state()
        .mirrored(&task.name)
        .filter(|mirrored| mirrored.1.phase == phase)
        .filter_map(|mirrored| mirrored.1.source_id);
    let topics: Vec<_> = ids
        .filter(|id| lineages.get(id).is_some_and(|lineage| lineage.moved == moved_here))
        .collect();
    if !topics.is_empty() && task.node.is_director(&image) {
        source
            .send_command::<serde::de::IgnoredAny>(&task.name, Command::Move { topics, to: None })
            .await?;
    }
    Ok(())
}
