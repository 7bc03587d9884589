//! Decides a planned cut-over. Until its last step, it changes nothing that clients of this cluster see.

use super::api::Command;
use super::director::Director;
use super::source::{Source, Topics, same_topic};
use super::topics::Survey;
use super::{Result, Task, access, cutover, fail, groups, peers, schemas, status};
use crate::client::bulk::{Bound, Offsets};
use crate::env::running::RunningInstant;
use crate::limits::mirror::STILLNESS;
use crate::metadata::state::Topic;
use crate::metadata::state::mirror::{Intake, Phase, Step};
use crate::types::TopicId;
use std::sync::Arc;
use tokio::time::sleep;

/// Fails only if its decision may not be committed.
pub(super) async fn run(director: &Director) -> Result<()> {
    let task = &director.task;
    let source = match Source::of(task).await {
        Ok(source) => source,
        Err(error) => return task.commit(Step::Refuse(error.0)).await,
    };
    match Box::pin(attempt(director, &source)).await {
        Ok(step) => task.commit(step).await,
        Err(error) => {
            // If this fails, a later round does it.
            let _ = async {
                cutover::release(task, &source, &source.lineages().await?, Phase::Promoting).await
            }
            .await;
            task.commit(Step::Refuse(error.0)).await
        }
    }
}

async fn attempt(director: &Director, source: &Source) -> Result<Step> {
    let task = &director.task;
    let is_all = task.mirror(&task.node.image())?.intake == Intake::Closing;
    let turn = director.turn.lock().await;
    let survey = Survey::take(task, source).await?;
    if let Some(cause) = survey.apply(task).await?.pop().filter(|_| is_all) {
        return fail(cause);
    }
    if is_all {
        task.commit(Step::Promote(None)).await?;
    }
    let ids: Vec<_> = task.topics_in(Phase::Promoting).iter().map(|it| it.id).collect();
    drop(turn);
    let mut promotion = Promotion { task, source, ids, ends: Offsets::new() };
    promotion.ends =
        source.offsets(&promotion.source_topics().await?, Bound::HighWatermark).await?;
    promotion.catch_up().await?;

    let _turns = (director.turn.lock().await, director.registry.lock().await);
    schemas::copy(task, source).await?;
    access::copy(task, source, &survey.selected).await?;
    let (topics, to) = (
        promotion.source_topics().await?.values().map(|it| it.id).collect(),
        Some(task.node.image().cluster_id().to_string()),
    );
    let is_source_fenced = source
        .ask::<serde::de::IgnoredAny>(&task.name, Command::Move { topics, to })
        .await?
        .is_some();
    if let Some(cause) = groups::copy(task, source, &promotion.ids).await?.pop() {
        return fail(cause);
    }
    promotion.check_still().await?;
    if is_all
        && let Some(name) = Survey::take(task, source)
            .await?
            .selected
            .keys()
            .find(|it| !survey.selected.contains_key(*it))
    {
        return fail(format!("topic '{name}' was created at the source meanwhile"));
    }
    Ok(Step::Promoted { topics: promotion.ids, is_all, is_source_fenced })
}

struct Promotion<'a> {
    task: &'a Task,
    source: &'a Source,
    ids: Vec<TopicId>,
    ends: Offsets,
}

impl Promotion<'_> {
    fn topics(&self) -> Vec<Topic> {
        self.task
            .topics_in(Phase::Promoting)
            .into_iter()
            .filter(|it| self.ids.binary_search(&it.id).is_ok())
            .collect()
    }

    async fn source_topics(&self) -> Result<Topics> {
        let (image, listed, mut same) =
            (self.task.node.image(), self.source.topics(None).await?, Topics::new());
        for topic in self.topics() {
            let found = same_topic(
                &listed,
                topic.name.as_str(),
                image.state().mirrors().link(topic.id).and_then(|it| it.source_id),
            )?;
            if found.partitions.len() != topic.partition_count() {
                return fail(format!(
                    "topic '{}' has another number of partitions at the source",
                    topic.name
                ));
            }
            same.insert(found.name.clone(), Arc::clone(found));
        }
        Ok(same)
    }

    async fn check_still(&self) -> Result<()> {
        let ends = self.source.offsets(&self.source_topics().await?, Bound::HighWatermark).await?;
        match ends.iter().find(|(place, end)| self.ends.get(place) != Some(end)) {
            Some(((topic, index), _)) => fail(format!(
                "the source is still being written: the end of {topic}-{index} has moved; stop its producers"
            )),
            None => Ok(()),
        }
    }

    /// Waits until every partition has committed all of its source, whose ends do not move.
    async fn catch_up(&self) -> Result<()> {
        let (mut copied, mut moved) = (0, RunningInstant::now());
        loop {
            sleep(STILLNESS).await;
            self.check_still().await?;
            let topics = self.topics();
            let (board, ends) =
                (status::gather(self.task).await, peers::ends(self.task, &topics, false).await);
            let (mut behind, mut is_comparing) = (None, false);
            for topic in &topics {
                for (index, _) in topic.partitions() {
                    let (name, place) = (&topic.name, (topic.id, index));
                    let (progress, wanted) = (
                        board.partitions.get(&place),
                        self.ends.get(&(name.to_string(), index.0)).copied(),
                    );
                    if let Some(cause) = progress.and_then(|it| it.known.stopped.as_ref()) {
                        return fail(format!("{name}-{index} is stopped: {cause}"));
                    }
                    is_comparing |= progress.is_some_and(|it| it.is_current && it.known.is_doubted);
                    let is_whole = progress.is_some_and(|it| {
                        it.is_current && !it.known.is_doubted && Some(it.known.copied) == wanted
                    });
                    match ends
                        .get(&place)
                        .filter(|it| is_whole && Some(it.committed) == wanted)
                        .map(|it| it.open.first())
                    {
                        Some(Some(offset)) => {
                            return fail(format!(
                                "{name}-{index} has an open transaction from offset {offset}; let it end, or abort it at the source"
                            ));
                        }
                        Some(None) => {}
                        None => {
                            behind = Some(format!(
                                "{name}-{index} does not catch up: {}",
                                progress
                                    .and_then(|it| it.problem.as_deref())
                                    .unwrap_or("see purlin mirror describe")
                            ))
                        }
                    }
                }
            }
            let Some(cause) = behind else {
                return self.task.commit(board.checkpoint()).await;
            };
            let total = ends.values().map(|it| i128::from(it.committed.0)).sum();
            if total > copied {
                (copied, moved) = (total, RunningInstant::now());
            }
            if super::pace::has_stalled(self.task, moved.elapsed()).await {
                return fail(if is_comparing {
                    "compacted partitions are still being compared with the source; try again later"
                        .to_owned()
                } else {
                    cause
                });
            }
        }
    }
}
