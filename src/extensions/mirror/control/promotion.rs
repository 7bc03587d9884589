//! Checks and decides a promotion: the planned end of mirroring, after which topics accept writes
//! here. Until its last step, it changes nothing that clients of this cluster see.
//!
//! An item is one thing to copy from the source, such as a topic or an ACL. A gap is an item that
//! is left out or behind, and blocks the promotion unless the operator has waived it. To fence the
//! source is to make it refuse writes, which only a Purlin source supports.
//!
//! The `Director` coordinates one mirror and runs its periodic sync. A `Step` is a change of the
//! mirror's state that is committed to the metadata.

use super::cutover;
use super::director::{self, Director};
use crate::api::Command;
use crate::api::items::{Item, ItemState, NamePatterns, Scope, join_first_names};
use crate::error::{Result, fail};
use crate::limits::QUIET_PERIOD;
use crate::node::progress::DirectorJob;
use crate::node::{Task, calls};
use crate::source::{Source, Topics, same_topic, writers};
use crate::sync::topics::SourceTopics;
use crate::sync::{access, groups, schemas};
use crate::{readiness, status};
use purlin_base::env::running::RunningInstant;
use purlin_base::ordered::{SortDyn as _, Tree as _};
use purlin_base::types::{PartitionId, TopicId};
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
            // The source is made writable again. An error is ignored, because the director's
            // periodic sync repeats this.
            let _ = async {
                cutover::release(task, &source, &source.lineages().await?, Phase::Promoting).await
            }
            .await;
            task.commit(Step::Refuse(error.0)).await
        }
    }
}

/// Catches up with the source, checks for gaps and fences the source. Returns the step that
/// completes the promotion, for the caller to commit.
async fn attempt(director: &Director, source: &Source) -> Result<Step> {
    let task = &director.task;
    // `is_all` means that the whole mirror is promoted, and not only some of its topics.
    let is_all = task.mirror(&task.node.image())?.intake == Intake::Closing;
    let turn = director.round_lock.lock().await;
    let (source_topics, compared) =
        futures::try_join!(SourceTopics::take(task, source), director::compare(task, source))?;
    let rights = access::copy(task, source, &source_topics.selected, None).await?;
    let initial_items = [rights, source_topics.apply(task).await?, compared].concat();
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
    if initial_items.iter().any(|gap| !gap.is_waivable) {
        promotion.require(&initial_items, ItemState::LeftOut)?;
    }
    let promoted_topics = promotion.source_topics().await?;
    promotion.ends = source.offsets(&promoted_topics, Bound::HighWatermark).await?;
    futures::try_join!(
        Box::pin(promotion.catch_up()),
        Box::pin(promotion.check_before_fencing(director, &promoted_topics, initial_items))
    )?;

    let _turn = director.round_lock.lock().await;
    let topics = promotion.source_topics().await?.values().map(|topic| topic.id).collect();
    let to = Some(task.node.image().cluster_id().to_string());
    let is_source_fenced = source
        .send_command::<serde::de::IgnoredAny>(&task.name, Command::Move { topics, to })
        .await?
        .is_some();
    let (groups, rights, subjects) = futures::try_join!(
        Box::pin(groups::copy(task, source, &promotion.ids)),
        Box::pin(access::copy(task, source, &source_topics.selected, None)),
        Box::pin(director.copy_schemas(source)),
    )?;
    let (last, ()) =
        futures::try_join!(SourceTopics::take(task, source), promotion.check_source_unchanged())?;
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

/// One attempt to promote some topics.
struct Promotion<'a> {
    task: &'a Task,
    source: &'a Source,
    /// The ids, in this cluster, of the topics that are promoted.
    ids: Vec<TopicId>,
    /// Decides which gaps count for this promotion, and has the operator's waivers.
    scope: Scope,
    /// The source's high watermarks at the start of the attempt.
    ends: Offsets,
}

impl Promotion<'_> {
    /// Fails if an item blocks the promotion. Only items in the state `least_severe` or a worse one
    /// can block it.
    fn require(&self, items: &[Item], least_severe: ItemState) -> Result<()> {
        readiness::require(self.task, items, &self.scope, least_severe)
    }

    /// Fails if there are gaps, so that the source is not fenced in vain. It then waits to see that
    /// the source's producers have stopped: the topics must get no writes for longer than those
    /// producers usually pause.
    async fn check_before_fencing(
        &self,
        director: &Director,
        promoted_topics: &Topics,
        mut items: Vec<Item>,
    ) -> Result<()> {
        let task = self.task;
        let source = self.source;
        let began = Instant::now();
        let waivers = NamePatterns::new(&self.scope.waivers);
        let mut watched = promoted_topics.clone();
        watched.retain(|name, _| {
            !waivers.has(&format!("producer:{name}")) && !waivers.has("producers")
        });
        let groups = async {
            let _turn = director.round_lock.lock().await;
            groups::copy(task, source, &[]).await
        };
        let (groups, probed, is_purlin) = futures::join!(
            groups,
            writers::probe(source, &watched, task.now()),
            source.admin.features().is_purlin()
        );
        items.extend(groups?);
        // Schemas are copied again after the fencing, and a large registry is slow to read. So they
        // are read now only if the last result is missing or has a gap.
        let schema_items = task.with_progress(|mirror_progress| {
            mirror_progress.sections.get(&DirectorJob::Schemas).cloned()
        });
        if schema_items.is_none_or(|items| self.require(&items, ItemState::LeftOut).is_err()) {
            items.extend(director.copy_schemas(source).await?);
        }
        let probed = probed.map_err(|error| items.push(Item::left_out("producers", error.0)));
        let observed = watched.keys().filter_map(|topic| {
            Some((topic.clone(), director.end_offset_history.borrow().write_activity(topic)?))
        });
        let mut activities = Vec::from_iter(probed.into_iter().flatten().chain(observed));
        // A producer that writes rarely cannot be detected among frequent writes of others. A
        // fenced Purlin source would refuse its next write, but any other source would accept it,
        // and the record would not be mirrored. For those, the wait assumes such a producer.
        if !is_purlin? {
            activities.iter_mut().for_each(|(_, activity)| activity.assume_hidden_producer());
        }
        activities.sort_dyn_by_key(|(_, activity)| activity.wait_ms());
        let wait_ms = activities.last().map_or(0, |(_, activity)| activity.wait_ms());
        let activity_by_topic = BTreeMap::of(activities);
        let activity_by_topic = activity_by_topic
            .iter()
            .filter(|(_, activity)| activity.wait_ms() > writers::WAIT_MS_MAX);
        items.extend(activity_by_topic.map(|(topic, activity)| activity.item(topic)));
        self.require(&items, ItemState::LeftOut)?;

        let wait = Duration::from_millis(wait_ms.unsigned_abs());
        while wait > QUIET_PERIOD && began.elapsed() < wait {
            sleep(wait.saturating_sub(began.elapsed()).min(QUIET_PERIOD)).await;
            self.check_source_unchanged().await?;
        }
        Ok(())
    }

    /// This cluster's topics that are being promoted.
    fn topics(&self) -> Vec<Topic> {
        self.task
            .topics_in(Phase::Promoting)
            .into_iter()
            .filter(|topic| self.ids.binary_search(&topic.id).is_ok())
            .collect()
    }

    /// The source's counterparts of the promoted topics. Fails if one has another partition count.
    async fn source_topics(&self) -> Result<Topics> {
        let image = self.task.node.image();
        let listed = self.source.topics(None).await?;
        let mut matching = Topics::new();
        for topic in self.topics() {
            let source_topic = same_topic(
                &listed,
                topic.name.as_str(),
                image.state().mirrors().link(topic.id).and_then(|link| link.source_id),
            )?;
            if source_topic.partitions.len() != topic.partition_count() {
                return fail(format!(
                    "topic '{}' has another number of partitions at the source",
                    topic.name
                ));
            }
            matching.insert(source_topic.name.clone(), Arc::clone(source_topic));
        }
        Ok(matching)
    }

    /// Fails if a high watermark of the source has moved since the promotion read it.
    async fn check_source_unchanged(&self) -> Result<()> {
        let ends = self.source.offsets(&self.source_topics().await?, Bound::HighWatermark).await?;
        let mut topics = BTreeSet::new();
        let moved =
            ends.iter().filter(|(partition_id, end)| self.ends.get(partition_id) != Some(end));
        let moved = moved.filter(|((topic, _), _)| topics.insert(topic.clone()));
        let moved = Vec::from_iter(moved.map(|((topic, index), _)| format!("{topic}-{index}")));
        if moved.is_empty() {
            return Ok(());
        }
        let moved = join_first_names(&moved);
        fail(format!(
            "the source is still being written: the end of {moved} has moved; stop its producers"
        ))
    }

    /// Waits until every partition has committed all records of its source. Fails if the source is
    /// written meanwhile.
    async fn catch_up(&self) -> Result<()> {
        let mut copied = 0;
        let mut last_advance = RunningInstant::now();
        loop {
            sleep(QUIET_PERIOD).await;
            self.check_source_unchanged().await?;
            let topics = self.topics();
            let mirror_progress = status::gather(self.task).await;
            let ends = calls::ends(self.task, &topics, false).await;
            let mut behind = None;
            let mut is_comparing = false;
            let mut is_failing = false;
            for topic in &topics {
                for (index, _) in topic.partitions() {
                    let name = &topic.name;
                    let partition_id = PartitionId::new(topic.id, index);
                    let progress = mirror_progress.partitions.get(&partition_id);
                    let source_end = self.ends.get(&(name.to_string(), index.0)).copied();
                    if let Some(cause) =
                        progress.and_then(|progress| progress.checkpoint.stopped.as_ref())
                    {
                        return fail(format!("{name}-{index} is stopped: {cause}"));
                    }
                    is_failing |= progress.is_none_or(|progress| progress.problem.is_some());
                    // A checkpoint is doubted if the source's compaction may have removed a
                    // tombstone or marker before it was mirrored. The partition is then still being
                    // compared with the source.
                    is_comparing |= progress.is_some_and(|progress| {
                        progress.is_current && progress.checkpoint.is_doubted
                    });
                    let is_complete = progress.is_some_and(|progress| {
                        progress.is_current
                            && !progress.checkpoint.is_doubted
                            && Some(progress.checkpoint.copied) == source_end
                    });
                    match ends
                        .get(&partition_id)
                        .filter(|end| is_complete && Some(end.committed) == source_end)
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
                return self.task.commit(mirror_progress.checkpoint()).await;
            };
            let total = ends.values().map(|end| i128::from(end.committed.0)).sum();
            if total > copied {
                (copied, last_advance) = (total, RunningInstant::now());
            }
            if crate::records::rate_limit::has_stalled(
                self.task,
                last_advance.elapsed(),
                is_failing,
            )
            .await
            {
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
