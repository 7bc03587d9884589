//! Builds the status of mirrors, which copy topics from a source cluster, for commands, the
//! console, health and metrics.
//!
//! A `Task` is the context for work on one mirror. A `Link` is the stored state of one mirrored
//! topic, and a partition's *fork* is the offset at which its copying ended. The *director* runs a
//! mirror's cluster-wide jobs, on the controller.

use super::api::{Description, Lag, PartitionRow, Scope, State, TopicRow};
use super::error::Result;
use super::node::calls::{self, Call};
use super::node::progress::{DirectorJob, MirrorProgress};
use super::node::{Node, Task};
use super::readiness;
use crate::limits::{FAILING_MS, FETCH_WAIT_MS, ROWS_MAX};
use futures::future::join_all;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{PartitionId, PartitionIndex, TimestampMs};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Checkpoint, Intake, Link, Mirror, Phase, Settings};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The lag from which a partition is reported as a health finding.
const LAGGING_MS: i64 = 60_000;
/// How long a partition's status goes on saying that the source deleted offsets before they were
/// copied.
const SKIPPED_OFFSETS_REPORT_MS: i64 = 24 * 3_600_000;

/// Names a partition as `topic-index`.
pub(super) fn label(image: &Image, id: PartitionId) -> String {
    let index = id.partition;
    format!("{}-{index}", image.topic_by_id(id.topic_id).map_or("?", |topic| topic.name.as_str()))
}

/// Why the copying of the partition is stopped, if it is.
pub(super) fn stop_cause(task: &Task, id: PartitionId) -> Option<String> {
    task.node
        .image()
        .state()
        .mirrors()
        .link(id.topic_id)?
        .checkpoints
        .get(&id.partition)?
        .stopped
        .clone()
}

/// This node's progress on the mirror. It leaves out partitions whose leader epoch has changed
/// since their progress was recorded. It has the director's problems only while this node is the
/// director.
pub(super) fn local(task: &Task) -> MirrorProgress {
    let mut mirror_progress = task.with_progress(|mirror_progress| mirror_progress.clone());
    let image = task.node.image();
    mirror_progress.partitions.retain(|id, progress| {
        image
            .topic_by_id(id.topic_id)
            .and_then(|topic| topic.partition(id.partition))
            .is_some_and(|partition_state| partition_state.leader_epoch == progress.epoch)
    });
    readiness::add_problems(task, &mut mirror_progress);
    mirror_progress.problems.retain(|_, _| task.node.is_director(&image));
    mirror_progress
}

/// Merges the progress of all nodes that respond.
pub(super) async fn gather(task: &Task) -> MirrorProgress {
    let nodes = Vec::from_iter(task.node.image().brokers_alive().map(|broker| broker.id));
    let mut merged = MirrorProgress::default();
    for mirror_progress in
        join_all(nodes.into_iter().map(|node| calls::call(task, node, Call::Status)))
            .await
            .into_iter()
            .flatten()
    {
        merged.partitions.extend(mirror_progress.partitions);
        merged.problems.extend(mirror_progress.problems);
    }
    merged
}

/// Builds the rows of a mirror's description from its metadata and the nodes' progress.
struct RowBuilder<'a> {
    mirror: &'a Mirror,
    mirror_progress: &'a MirrorProgress,
    now: TimestampMs,
}

impl RowBuilder<'_> {
    fn partition_row(&self, topic: &Topic, link: &Link, index: PartitionIndex) -> PartitionRow {
        let progress = self.mirror_progress.partitions.get(&PartitionId::new(topic.id, index));
        let no_checkpoint = Checkpoint::default();
        let fork = link.forks.get(&index);
        let checkpoint = progress
            .map(|progress| &progress.checkpoint)
            .or(link.checkpoints.get(&index))
            .unwrap_or(&no_checkpoint);
        let copied = fork.map_or(checkpoint.copied, |fork| fork.offset);
        let lag_records =
            checkpoint.source_end.map_or(0, |end| end.since(copied).max(0).unsigned_abs());
        let lag_ms = self.now.since(checkpoint.synced_at.unwrap_or(link.since)).0.max(0);
        // A small time lag without missing records is shown as zero, because the time of the last
        // sync advances only when a fetch returns.
        let is_idle = lag_records == 0
            && checkpoint.synced_at.is_some()
            && lag_ms < 4 * i64::from(FETCH_WAIT_MS);
        let failure = match progress {
            _ if !link.phase.copies() || self.mirror.is_paused => None,
            Some(progress) => progress.problem.clone(),
            None => (lag_ms > FAILING_MS).then(|| {
                "its leader here has not begun to copy; see purlin cluster health".to_owned()
            }),
        };
        let state = match link.phase {
            Phase::Open if link.is_promoted => State::Promoted,
            Phase::Open => State::FailedOver,
            Phase::Ending => State::CuttingOver,
            Phase::Promoting => State::Promoting,
            Phase::Returning => State::FailingBack,
            Phase::Copying if checkpoint.stopped.is_some() => State::Stopped,
            Phase::Copying if self.mirror.is_paused => State::Paused,
            Phase::Copying if failure.is_some() => State::Failing,
            Phase::Copying => State::Mirroring,
        };
        let skipped = checkpoint
            .skipped
            .as_ref()
            .filter(|skipped| self.now.since(skipped.1).0 < SKIPPED_OFFSETS_REPORT_MS)
            .map(|(range, _)| {
                format!(
                    "the source deleted offsets {} to {} before they were copied",
                    range.start,
                    range.end.plus(-1)
                )
            });
        let unverified_gap = checkpoint.is_doubted.then(|| {
            "it may have keys that the source has deleted, and is not compared yet".to_owned()
        });
        PartitionRow {
            partition: index.0,
            state,
            copied,
            source_end: checkpoint.source_end,
            lag: Lag {
                lag_records,
                lag_seconds: if is_idle || fork.is_some() {
                    0.0
                } else {
                    (lag_ms / 100) as f64 / 10.0
                },
            },
            has_caught_up: checkpoint.synced_at.is_some(),
            fork: link.fork(index),
            aborted: fork.map(|fork| fork.aborted.clone()).unwrap_or_default(),
            problem: checkpoint.stopped.clone().or(failure).or(skipped).or(unverified_gap),
        }
    }

    fn topic_row(&self, topic: &Topic, link: &Link) -> TopicRow {
        let partitions: Vec<_> =
            topic.partitions().map(|(index, _)| self.partition_row(topic, link, index)).collect();
        TopicRow {
            topic: topic.name.to_string(),
            source_topic_id: link.source_id.unwrap_or(topic.id).to_string(),
            state: partitions
                .iter()
                .map(|partition| partition.state)
                .max()
                .unwrap_or(State::Mirroring),
            lag: partitions.iter().map(|partition| partition.lag).fold(Lag::default(), Lag::and),
            is_source_fenced: link.is_source_fenced,
            partition_count: partitions.len(),
            partitions,
        }
    }
}

/// Lists each distinct problem once, with the first partition that has it.
fn distinct_problems(topics: &[TopicRow]) -> impl Iterator<Item = String> {
    let mut by_cause = BTreeMap::new();
    for topic in topics {
        for (row, cause) in topic
            .partitions
            .iter()
            .filter_map(|partition| Some((partition, partition.problem.as_ref()?)))
        {
            by_cause.entry(cause).or_insert((&topic.topic, row.partition, 0)).2 += 1;
        }
    }
    by_cause.into_iter().map(|(cause, (topic, index, count))| match count {
        1 => format!("{topic}-{index}: {cause}"),
        _ => format!("{topic}-{index} and {} more: {cause}", count - 1),
    })
}

pub(super) async fn describe(task: &Task) -> Result<Description> {
    let mut description = describe_within(task, &readiness::scope(task, Vec::new())).await?;
    description.readiness = description.readiness.map(super::api::items::Readiness::without_values);
    Ok(description)
}

/// Describes the mirror. The description's `readiness` lists what a failover would lack. `scope`
/// selects the topics for that list, and the waivers, which are the gaps that the operator accepts.
/// The topic rows always cover all topics.
pub(super) async fn describe_within(task: &Task, scope: &Scope) -> Result<Description> {
    task.mirror(&task.node.image())?;
    let mirror_progress = gather(task).await;
    let image = task.node.image();
    let mirror = task.mirror(&image)?;
    let row_builder = RowBuilder { mirror, mirror_progress: &mirror_progress, now: task.now() };
    let mut topics: Vec<_> = image
        .state()
        .mirrored(&task.name)
        .map(|(topic, link)| row_builder.topic_row(topic, link))
        .collect();
    topics.sort_dyn_by(|a, b| a.topic.cmp(&b.topic));
    let mirror_state = match mirror.intake {
        Intake::Closed if mirror.holds_registry => State::CuttingOver,
        Intake::Closed => State::Promoted,
        Intake::Closing => State::Promoting,
        Intake::Open if mirror.is_paused => State::Paused,
        Intake::Open if mirror_progress.problems.contains_key(&DirectorJob::Source) => {
            State::Failing
        }
        Intake::Open => State::Mirroring,
    };
    let Settings { from, patterns, max_rate, without_access, without_schemas, .. } =
        mirror.settings.clone();
    Ok(Description {
        readiness: Some(readiness::gather(task, &mirror_progress, &topics, scope).await?),
        waivers: scope.waivers.clone(),
        failover_gaps: readiness::failover_gaps(task),
        name: task.name.clone(),
        state: topics.iter().map(|topic| topic.state).fold(mirror_state, State::max),
        from,
        source_cluster: mirror.source.clone(),
        patterns,
        max_rate,
        without_access,
        without_schemas,
        lag: topics.iter().map(|topic| topic.lag).fold(Lag::default(), Lag::and),
        fences: super::fence::describe(&image, &task.name),
        refusal: mirror.refusal.clone(),
        problems: mirror_progress
            .problems
            .into_values()
            .flatten()
            .chain(distinct_problems(&topics).take(ROWS_MAX))
            .collect(),
        topics,
    })
}

/// Describes every mirror, without the rows of its partitions.
pub(crate) async fn describe_all(node: &Arc<Node>) -> Vec<Description> {
    let tasks: Vec<_> =
        node.image().state().mirrors().all().map(|(name, _)| Task::new(node, name)).collect();
    let mut all: Vec<_> =
        join_all(tasks.iter().map(describe)).await.into_iter().flatten().collect();
    all.iter_mut()
        .flat_map(|mirror| &mut mirror.topics)
        .for_each(|topic| topic.partitions = Vec::new());
    all
}

/// The state of all mirrors, as far as one node knows it without asking others. The lists of text
/// are lines for the health findings.
#[derive(Default)]
pub(crate) struct Overview {
    /// The lag, by mirror and topic.
    pub lags: BTreeMap<[String; 2], Lag>,
    /// The bytes of records that this node has fetched from the source, by mirror.
    pub bytes: Vec<([String; 1], u64)>,
    /// The partitions whose copying is stopped.
    pub stopped: Vec<String>,
    /// The partitions whose copying fails, and that lag by at least `FAILING_MS`.
    pub failing: Vec<String>,
    /// The partitions that have no problem, but lag by at least `LAGGING_MS`.
    pub lagging: Vec<String>,
    /// All other problems, such as skipped offsets or a director's job that fails.
    pub incomplete: Vec<String>,
    /// The partitions that were written at the source after this cluster took them over.
    pub written: Vec<String>,
}

impl Overview {
    pub(crate) fn of(node: &Arc<Node>) -> Self {
        let image = node.image();
        let mut all = Self::default();
        for (name, mirror) in image.state().mirrors().all() {
            let task = Task::new(node, name);
            let row_builder =
                RowBuilder { mirror, mirror_progress: &local(&task), now: task.now() };
            all.bytes.push(([name.clone()], row_builder.mirror_progress.bytes));
            for (job, problems) in &row_builder.mirror_progress.problems {
                let list =
                    if *job == DirectorJob::Watch { &mut all.written } else { &mut all.incomplete };
                list.extend(problems.iter().map(|problem| format!("mirror {name} ({problem})")));
            }
            for (topic, link) in
                image.state().mirrored(name).filter(|mirrored| mirrored.1.phase != Phase::Open)
            {
                for (index, _) in topic
                    .partitions()
                    .filter(|partition| partition.1.leader == Some(node.host.node))
                {
                    all.add(
                        name,
                        topic.name.as_str(),
                        &row_builder.partition_row(topic, link, index),
                    );
                }
            }
        }
        all
    }

    fn add(&mut self, mirror: &str, topic: &str, row: &PartitionRow) {
        let total = self.lags.entry([mirror, topic].map(str::to_owned)).or_default();
        *total = total.and(row.lag);
        let lag_ms = row.lag.lag_seconds as i64 * 1000;
        let item = |cause: &str| format!("{topic}-{} of mirror {mirror} ({cause})", row.partition);
        match (row.state, &row.problem) {
            (State::Stopped, Some(cause)) => self.stopped.push(item(cause)),
            (State::Failing, Some(cause)) => {
                self.failing.extend((lag_ms >= FAILING_MS).then(|| item(cause)))
            }
            (_, Some(cause)) => self.incomplete.push(item(cause)),
            _ if lag_ms >= LAGGING_MS => self.lagging.push(item(&format!("{} s", lag_ms / 1000))),
            _ => {}
        }
    }
}
