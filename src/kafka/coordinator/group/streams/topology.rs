//! Checks the topology of a streams group (KIP-1071), and derives its tasks and internal topics
//! from the partitions of its sources.
//!
//! A *source* is an input topic that the user creates. A *part* is a subtopology.

use super::limits::{ID_BYTES_MAX, PARTITIONS_MAX, SUBTOPOLOGIES_MAX, TASKS_MAX, TOPICS_MAX};
use crate::group::Topics;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    CopartitionGroup, InternalTopic, Status, Subtopology, Topology, status,
};
use purlin_base::types::TopicName;
use std::collections::{BTreeMap, BTreeSet};

/// Partition counts by topic name, or task counts by subtopology id.
type Counts = BTreeMap<Str, i32>;

/// The partition and task counts that follow from a topology and the topics that exist.
#[derive(Debug, Default)]
pub(super) struct Layout {
    partitions: Counts,
    tasks: Counts,
    /// The internal topics that have yet to be created.
    missing: Vec<InternalTopic>,
    /// Why no task can run, as the status that members are sent.
    problem: Option<Status>,
}

pub(super) fn new_status(status_code: i8, detail: impl Into<Str>) -> Status {
    Status { status_code, status_detail: detail.into(), ..Default::default() }
}

/// Joins the first five names for a message, and counts the rest.
fn summarize_names(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(5).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Rejects a topology that is invalid or too large, regardless of which topics exist.
pub(super) fn check(topology: &Topology) -> Result<(), String> {
    let parts = &topology.subtopologies;
    let copartitioned_count: usize = parts
        .iter()
        .flat_map(|subtopology| &subtopology.copartition_groups)
        .map(|group| 1 + group.source_topics.len() + group.repartition_source_topics.len())
        .sum();
    if parts.len() > SUBTOPOLOGIES_MAX
        || topology.topics().count().max(copartitioned_count) > TOPICS_MAX
    {
        return Err(format!(
            "a topology has at most {SUBTOPOLOGIES_MAX} subtopologies and {TOPICS_MAX} topics"
        ));
    }
    if topology.epoch < 0 {
        return Err("the topology's epoch is negative".to_owned());
    }
    for name in topology.topics() {
        TopicName::new(name).map_err(|error| error.to_string())?;
    }
    let mut ids = BTreeSet::new();
    for part in parts {
        let id = &part.subtopology_id;
        let fault = if id.len() > ID_BYTES_MAX {
            return Err(format!("a subtopology's id has at most {ID_BYTES_MAX} bytes"));
        } else if !ids.insert(id) {
            "is there twice"
        } else if part.inputs().next().is_none() {
            "reads no topic"
        } else if part.state_changelog_topics.iter().any(|topic| topic.partitions != 0) {
            "sets the partition count of a changelog"
        } else if part.repartition_source_topics.iter().any(|topic| topic.partitions < 0) {
            "has a negative partition count"
        } else if part
            .copartition_groups
            .iter()
            .any(|group| copartitioned_topics(part, group).is_none())
        {
            "copartitions a topic that it does not read"
        } else {
            continue;
        };
        return Err(format!("subtopology {id:?} {fault}"));
    }
    let mut counts = parts
        .iter()
        .flat_map(|subtopology| &subtopology.source_topics)
        .map(|topic| (topic.clone(), 1))
        .collect_tree();
    derive_repartition_counts(parts, &mut counts, &|_| 0);
    if let Some(name) =
        parts.iter().flat_map(Subtopology::inputs).find(|topic| !counts.contains_key(*topic))
    {
        return Err(format!("no source leads to the repartition topic {name}"));
    }
    check_size(parts, &counts)
}

/// Rejects a topology that has too many tasks or partitions with these partition `counts`.
fn check_size(parts: &[Subtopology], counts: &Counts) -> Result<(), String> {
    let tasks = |part| max_input_partitions(part, counts).unwrap_or(0).unsigned_abs() as usize;
    let partitions = parts.iter().map(|subtopology| {
        tasks(subtopology)
            * (subtopology.inputs().count() + subtopology.state_changelog_topics.len())
    });
    if parts.iter().map(tasks).sum::<usize>() > TASKS_MAX
        || partitions.sum::<usize>() > PARTITIONS_MAX
    {
        return Err(format!(
            "a topology has at most {TASKS_MAX} tasks, on {PARTITIONS_MAX} partitions"
        ));
    }
    Ok(())
}

/// The topics of a copartition group, each with whether its partition count is fixed. Returns
/// `None` if an index is out of range.
fn copartitioned_topics<'a>(
    part: &'a Subtopology,
    group: &CopartitionGroup,
) -> Option<Vec<(&'a Str, bool)>> {
    let sources = group
        .source_topics
        .iter()
        .map(|index| Some((part.source_topics.get(usize::try_from(*index).ok()?)?, true)));
    let internal = group.repartition_source_topics.iter().map(|index| {
        part.repartition_source_topics
            .get(usize::try_from(*index).ok()?)
            .map(|topic| (&topic.name, topic.partitions > 0))
    });
    sources.chain(internal).chain(group.source_topic_regex.iter().map(|_| None)).collect()
}

fn max_input_partitions(part: &Subtopology, counts: &Counts) -> Option<i32> {
    part.inputs().filter_map(|topic| counts.get(topic)).max().copied()
}

/// Sets the partition count of each repartition topic. Unless its count is fixed, a topic gets the
/// task count of the subtopology that writes it, but at least `min_partitions`. A subtopology is
/// resolved as soon as the count of one of its inputs is known, because a foreign-key join makes
/// the inputs depend on each other in a cycle.
fn derive_repartition_counts(
    parts: &[Subtopology],
    counts: &mut Counts,
    min_partitions: &dyn Fn(&Str) -> i32,
) {
    let fixed = parts
        .iter()
        .flat_map(|subtopology| &subtopology.repartition_source_topics)
        .filter(|topic| topic.partitions > 0);
    counts.extend(fixed.map(|topic| (topic.name.clone(), topic.partitions)));
    let mut pending = Vec::from_iter(parts);
    let mut before = usize::MAX;
    while pending.len() < before {
        before = pending.len();
        pending.retain(|part| {
            let Some(count) = max_input_partitions(part, counts) else { return true };
            for sink in &part.repartition_sink_topics {
                counts.entry(sink.clone()).or_insert_with(|| count.max(min_partitions(sink)));
            }
            false
        });
    }
}

/// Gives the topics of a copartition group the same partition count. Fails if those whose count is
/// fixed (the `bool`) disagree.
fn copartition(copartitioned: &[(&Str, bool)], counts: &mut Counts) -> Result<(), String> {
    let count = |name: &Str| counts.get(name).copied().unwrap_or(0);
    let fixed =
        || copartitioned.iter().filter(|topic| topic.1).map(|topic| (topic.0, count(topic.0)));
    let common = fixed()
        .next()
        .map(|topic| topic.1)
        .or_else(|| copartitioned.iter().map(|topic| count(topic.0)).max())
        .unwrap_or(0);
    if fixed().any(|topic| topic.1 != common) {
        return Err(format!(
            "joined topics need equal partition counts: {}",
            summarize_names(fixed().map(|(name, count)| format!("{name} has {count}")))
        ));
    }
    counts.extend(copartitioned.iter().map(|topic| (topic.0.clone(), common)));
    Ok(())
}

impl Layout {
    pub(super) fn of(topology: &Topology, topics: &dyn Topics) -> Self {
        let parts = &topology.subtopologies;
        // If the first attempt fails, the second takes the partition counts of existing repartition
        // topics as minimums. The application may have run with the classic group protocol before.
        // Its assignor visits subtopologies in another order, and may have created those topics
        // with more partitions.
        let existing = |name: &Str| topics.by_name(name).map_or(0, |topic| topic.partition_count);
        Self::derive(parts, topics, &|_| 0)
            .or_else(|problem| Self::derive(parts, topics, &existing).map_err(|_| problem))
            .unwrap_or_else(|problem| Self { problem: Some(problem), ..Self::default() })
    }

    /// Computes the layout, or fails if a source is missing or a partition count is wrong.
    /// `min_partitions` gives the lowest count of each repartition topic whose count is not fixed.
    fn derive(
        parts: &[Subtopology],
        topics: &dyn Topics,
        min_partitions: &dyn Fn(&Str) -> i32,
    ) -> Result<Self, Status> {
        let partitioning_error = |detail: String| new_status(status::WRONG_PARTITIONING, detail);
        let sources = || parts.iter().flat_map(|subtopology| &subtopology.source_topics);
        let mut partitions: Counts = sources()
            .filter_map(|topic| Some((topic.clone(), topics.by_name(topic)?.partition_count)))
            .collect_tree();
        let absent: BTreeSet<_> =
            sources().filter(|topic| !partitions.contains_key(*topic)).collect_tree();
        if !absent.is_empty() {
            return Err(new_status(
                status::MISSING_SOURCE,
                format!("create the missing source topics: {}", summarize_names(absent)),
            ));
        }
        derive_repartition_counts(parts, &mut partitions, min_partitions);
        for part in parts {
            for copartitioned in
                part.copartition_groups.iter().filter_map(|group| copartitioned_topics(part, group))
            {
                copartition(&copartitioned, &mut partitions).map_err(partitioning_error)?;
            }
        }
        check_size(parts, &partitions).map_err(partitioning_error)?;
        let tasks: Counts = parts
            .iter()
            .map(|subtopology| {
                (
                    subtopology.subtopology_id.clone(),
                    max_input_partitions(subtopology, &partitions).unwrap_or(0),
                )
            })
            .collect_tree();
        for part in parts {
            for changelog in &part.state_changelog_topics {
                let count = partitions.entry(changelog.name.clone()).or_default();
                *count = tasks[&part.subtopology_id].max(*count);
            }
        }
        let mut layout = Self { partitions, tasks, ..Self::default() };
        let internal = parts.iter().flat_map(|subtopology| {
            subtopology.state_changelog_topics.iter().chain(&subtopology.repartition_source_topics)
        });
        for (name, topic) in internal
            .map(|topic| (&topic.name, layout.with_partition_count(topic)))
            .collect_tree::<BTreeMap<_, _>>()
        {
            match topics.by_name(name).map(|existing| existing.partition_count) {
                None => layout.missing.push(topic),
                Some(count) if count == topic.partitions => {}
                Some(count) => {
                    return Err(partitioning_error(format!(
                        "the internal topic {name} has {count} partitions, and needs {}; reset the application",
                        topic.partitions
                    )));
                }
            }
        }
        if !layout.missing.is_empty() {
            let detail = format!(
                "internal topics are missing: {}",
                summarize_names(layout.missing.iter().map(|topic| &topic.name))
            );
            layout.problem = Some(new_status(status::MISSING_INTERNAL, detail));
        }
        Ok(layout)
    }

    /// Why no task can run.
    pub(super) fn problem(&self) -> Option<&Status> {
        self.problem.as_ref()
    }

    /// The internal topics that have yet to be created.
    pub(super) fn missing(&self) -> &[InternalTopic] {
        &self.missing
    }

    /// The number of tasks of a subtopology, or 0 while the layout has a problem.
    pub(super) fn tasks(&self, subtopology: &str) -> i32 {
        self.tasks.get(subtopology).copied().filter(|_| self.problem.is_none()).unwrap_or(0)
    }

    /// The partition count that the layout gives a topic, or 0 if it is unknown.
    pub(super) fn partitions(&self, topic: &str) -> i32 {
        self.partitions.get(topic).copied().unwrap_or(0)
    }

    /// Copies an internal topic, and fills in its partition count if that is known.
    pub(super) fn with_partition_count(&self, topic: &InternalTopic) -> InternalTopic {
        InternalTopic {
            partitions: self.partitions(&topic.name).max(topic.partitions),
            ..topic.clone()
        }
    }
}
