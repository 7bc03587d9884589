//! Decides a planned cut-over. Until its last step, it changes nothing that clients of this cluster
//! see.

use super::cutover;
use super::director::{self, Director};
use crate::api::Command;
use crate::api::items::{Item, ItemState, Names, Scope, abridged};
use crate::error::{Result, fail};
use crate::limits::STILLNESS;
use crate::node::board::DirectorJob;
use crate::node::{Task, calls};
use crate::source::{Source, Topics, same_topic, writers};
use crate::sync::topics::SourceTopics;
use crate::sync::{access, groups, schemas};
use crate::{readiness, status};
use purlin_base::env::running::RunningInstant;
use purlin_base::ordered::{SortDyn as _, Tree as _};
use purlin_base::types::TopicId;
use purlin_client_core::bulk::{Bound, Offsets};
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Intake, Phase, Step};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Attempts a promotion, and commits its success or its refusal. It fails only if that commit may
/// not have happened.
pub(crate) async fn run(director: &Director) -> Result<()> {
    let task = &director.task;
    let source = match Source::of(task).await {
        Ok(source) => source,
        Err(error) => return task.commit(Step::Refuse(error.0)).await,
    };
    match Box::pin(attempt(director, &source)).await {
        Ok(step) => task.commit(step).await,
        Err(error) => {
            // If this fails, a later round makes the source writable again.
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
    let (source_topics, compared) =
        futures::try_join!(SourceTopics::take(task, source), director::compare(task, source))?;
    let rights = access::copy(task, source, &source_topics.selected, None).await?;
    let known = [rights, source_topics.apply(task).await?, compared].concat();
    if is_all {
        task.commit(Step::Promote(None)).await?;
    }
    drop(turn);
    let chosen = task.topics_in(Phase::Promoting);
    let scope = readiness::scope(
        task,
        chosen.iter().filter(|_| !is_all).map(|topic| topic.name.to_string()).collect(),
    );
    let ids = chosen.iter().map(|topic| topic.id).collect();
    let mut promotion = Promotion { task, source, ids, scope, ends: Offsets::new() };
    // A gap that cannot be waived may mean that the topics cannot be read, so it is reported first.
    if known.iter().any(|gap| !gap.is_waivable) {
        promotion.require(&known, ItemState::LeftOut)?;
    }
    let theirs = promotion.source_topics().await?;
    promotion.ends = source.offsets(&theirs, Bound::HighWatermark).await?;
    futures::try_join!(
        Box::pin(promotion.catch_up()),
        Box::pin(promotion.check_before_fencing(director, &theirs, known))
    )?;

    let _turn = director.turn.lock().await;
    let topics = promotion.source_topics().await?.values().map(|topic| topic.id).collect();
    let to = Some(task.node.image().cluster_id().to_string());
    let is_source_fenced = source
        .ask::<serde::de::IgnoredAny>(&task.name, Command::Move { topics, to })
        .await?
        .is_some();
    let (groups, rights, subjects) = futures::try_join!(
        Box::pin(groups::copy(task, source, &promotion.ids)),
        Box::pin(access::copy(task, source, &source_topics.selected, None)),
        Box::pin(director.copy_schemas(source)),
    )?;
    let (last, ()) = futures::try_join!(SourceTopics::take(task, source), promotion.check_still())?;
    if let Some(name) =
        last.selected.keys().find(|name| is_all && !source_topics.selected.contains_key(*name))
    {
        return fail(format!("topic '{name}' was created at the source meanwhile"));
    }
    promotion.require(
        &[groups, rights, subjects, last.apply(task).await?].concat(),
        ItemState::Behind,
    )?;
    if is_all {
        schemas::prepare_release(task).await?;
    }
    readiness::end_producer_waivers(task).await?;
    Ok(Step::Promoted { topics: promotion.ids, is_all, is_source_fenced })
}

struct Promotion<'a> {
    task: &'a Task,
    source: &'a Source,
    ids: Vec<TopicId>,
    scope: Scope,
    ends: Offsets,
}

impl Promotion<'_> {
    /// Fails if an item is in the state `mildest` or a worse one.
    fn require(&self, items: &[Item], mildest: ItemState) -> Result<()> {
        readiness::require(self.task, items, &self.scope, mildest)
    }

    /// Finds the gaps before the source is fenced, and waits until its topics have been silent for
    /// longer than their producers usually pause.
    async fn check_before_fencing(
        &self,
        director: &Director,
        theirs: &Topics,
        mut items: Vec<Item>,
    ) -> Result<()> {
        let task = self.task;
        let source = self.source;
        let began = Instant::now();
        let waivers = Names::new(&self.scope.waivers);
        let mut watched = theirs.clone();
        watched.retain(|name, _| {
            !waivers.has(&format!("producer:{name}")) && !waivers.has("producers")
        });
        let groups = async {
            let _turn = director.turn.lock().await;
            groups::copy(task, source, &[]).await
        };
        let (groups, probed, is_purlin) = futures::join!(
            groups,
            writers::probe(source, &watched, task.now()),
            source.admin.features().is_purlin()
        );
        items.extend(groups?);
        // A large registry is slow to read, so it is read twice only if it had a gap.
        let known = task.board(|board| board.sections.get(&DirectorJob::Schemas).cloned());
        if known.is_none_or(|items| self.require(&items, ItemState::LeftOut).is_err()) {
            items.extend(director.copy_schemas(source).await?);
        }
        let probed = probed.map_err(|error| items.push(Item::left_out("producers", error.0)));
        let seen = watched.keys().filter_map(|topic| {
            Some((topic.clone(), director.sightings.borrow().write_activity(topic)?))
        });
        let mut rhythms = Vec::from_iter(probed.into_iter().flatten().chain(seen));
        // A Purlin source is fenced, so a producer that was missed gets an error there.
        if !is_purlin? {
            rhythms.iter_mut().for_each(|(_, rhythm)| rhythm.assume_hidden_producer());
        }
        rhythms.sort_dyn_by_key(|(_, rhythm)| rhythm.wait_ms());
        let wait_ms = rhythms.last().map_or(0, |(_, rhythm)| rhythm.wait_ms());
        let alive = BTreeMap::of(rhythms);
        let alive = alive.iter().filter(|(_, rhythm)| rhythm.wait_ms() > writers::WAIT_MS_MAX);
        items.extend(alive.map(|(topic, rhythm)| rhythm.item(topic)));
        self.require(&items, ItemState::LeftOut)?;

        let wait = Duration::from_millis(wait_ms.unsigned_abs());
        while wait > STILLNESS && began.elapsed() < wait {
            sleep(wait.saturating_sub(began.elapsed()).min(STILLNESS)).await;
            self.check_still().await?;
        }
        Ok(())
    }

    fn topics(&self) -> Vec<Topic> {
        self.task
            .topics_in(Phase::Promoting)
            .into_iter()
            .filter(|topic| self.ids.binary_search(&topic.id).is_ok())
            .collect()
    }

    async fn source_topics(&self) -> Result<Topics> {
        let image = self.task.node.image();
        let listed = self.source.topics(None).await?;
        let mut same = Topics::new();
        for topic in self.topics() {
            let found = same_topic(
                &listed,
                topic.name.as_str(),
                image.state().mirrors().link(topic.id).and_then(|link| link.source_id),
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

    /// Fails if a high watermark of the source has moved since the promotion read it.
    async fn check_still(&self) -> Result<()> {
        let ends = self.source.offsets(&self.source_topics().await?, Bound::HighWatermark).await?;
        let mut topics = BTreeSet::new();
        let moved =
            ends.iter().filter(|(partition_id, end)| self.ends.get(partition_id) != Some(end));
        let moved = moved.filter(|((topic, _), _)| topics.insert(topic.clone()));
        let moved = Vec::from_iter(moved.map(|((topic, index), _)| format!("{topic}-{index}")));
        if moved.is_empty() {
            return Ok(());
        }
        let moved = abridged(&moved);
        fail(format!(
            "the source is still being written: the end of {moved} has moved; stop its producers"
        ))
    }

    /// Waits until every partition has committed all records of its source. Fails if the source is
    /// written meanwhile.
    async fn catch_up(&self) -> Result<()> {
        let mut copied = 0;
        let mut moved = RunningInstant::now();
        loop {
            sleep(STILLNESS).await;
            self.check_still().await?;
            let topics = self.topics();
            let board = status::gather(self.task).await;
            let ends = calls::ends(self.task, &topics, false).await;
            let mut behind = None;
            let mut is_comparing = false;
            let mut is_failing = false;
            for topic in &topics {
                for (index, _) in topic.partitions() {
                    let name = &topic.name;
                    let partition_id = (topic.id, index);
                    let progress = board.partitions.get(&partition_id);
                    let wanted = self.ends.get(&(name.to_string(), index.0)).copied();
                    if let Some(cause) =
                        progress.and_then(|progress| progress.known.stopped.as_ref())
                    {
                        return fail(format!("{name}-{index} is stopped: {cause}"));
                    }
                    is_failing |= progress.is_none_or(|progress| progress.problem.is_some());
                    is_comparing |= progress
                        .is_some_and(|progress| progress.is_current && progress.known.is_doubted);
                    let is_whole = progress.is_some_and(|progress| {
                        progress.is_current
                            && !progress.known.is_doubted
                            && Some(progress.known.copied) == wanted
                    });
                    match ends
                        .get(&partition_id)
                        .filter(|end| is_whole && Some(end.committed) == wanted)
                        .map(|end| end.open.first())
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
                                    .and_then(|progress| progress.problem.as_deref())
                                    .unwrap_or("see purlin mirror describe")
                            ))
                        }
                    }
                }
            }
            let Some(cause) = behind else {
                return self.task.commit(board.checkpoint()).await;
            };
            let total = ends.values().map(|end| i128::from(end.committed.0)).sum();
            if total > copied {
                (copied, moved) = (total, RunningInstant::now());
            }
            if crate::records::pace::has_stalled(self.task, moved.elapsed(), is_failing).await {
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
