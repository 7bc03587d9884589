//! Copies the positions of consumer groups and share groups, never beyond the copied records.

use super::peers::{self, Call};
use super::redrives::{self, Redrives};
use super::source::{Source, same_topic};
use super::{Error, Result, Task, fail, group_configs};
use crate::client::requests::check;
use crate::coordinator::OFFSETS_TOPIC;
use crate::coordinator::group::CopyMode;
use crate::coordinator::share::{Refusal, Reset};
use crate::limits::mirror::{RETRY_TIMEOUT, ROWS_MAX};
use crate::metadata::state::Topic;
use crate::metadata::state::mirror::{Link, Phase};
use crate::protocol::{ErrorCode, Str};
use crate::types::positions::{CommittedOffset, Positions, SharePosition};
use crate::types::{Offset, PartitionIndex, TopicId};
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CONCURRENCY: usize = 16;

/// One group's positions, on their way to its coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Copy {
    group: String,
    offsets: Vec<CommittedOffset>,
    shares: Vec<SharePosition>,
    mode: CopyMode,
}

fn digest(rows: impl Iterator<Item = impl Hash>) -> u64 {
    let mut hasher = DefaultHasher::new();
    rows.for_each(|it| it.hash(&mut hasher));
    hasher.finish()
}

/// Returns the groups that could not be stored. If topics are `required`, it copies only those, and
/// fails unless all of their leaders respond.
///
/// In a promoted topic, only a group that is in use at the source gets new positions, so that one
/// which is deleted here stays deleted.
pub(super) async fn copy(
    task: &Task,
    source: &Source,
    required: &[TopicId],
) -> Result<Vec<String>> {
    let session = source.session();
    let listed = session.list_groups().await?;
    let (groups, share_groups) =
        (session.read_groups(&listed).await?, session.read_share_groups(&listed).await?);
    let consumers = groups
        .iter()
        .map(|it| (&*it.name, it.offsets.iter().map(|it| &*it.topic).collect()))
        .collect();
    let queues = share_groups
        .iter()
        .map(|it| (&*it.name, it.partitions.iter().map(|it| &*it.topic).collect()))
        .collect();
    let unconfigured = Box::pin(group_configs::copy(task, source, &consumers, &queues, required))
        .await
        .unwrap_or_else(|error| vec![error.0]);
    if listed.is_empty() {
        task.board(|it| it.groups = Some(Arc::default()));
        return Ok(unconfigured);
    }
    let digests: BTreeMap<_, _> = groups
        .iter()
        .map(|group| {
            (
                group.name.clone(),
                digest(group.offsets.iter().map(|it| (&it.topic, it.partition, it.offset))),
            )
        })
        .chain(share_groups.iter().map(|group| {
            (
                group.name.clone(),
                digest(group.partitions.iter().map(|it| (&it.topic, it.partition, it.start))),
            )
        }))
        .collect();
    let mut redrives = Redrives::among(&queues, &task.node.image(), required);
    Box::pin(redrives.watch(task, source)).await?;
    let theirs = source.topics(None).await?;
    let followed = || -> BTreeMap<String, Topic> {
        let image = task.node.image();
        // Consumers may stay on the source for a while after a promotion.
        let is_followed = |(topic, link): &(&Topic, &Link)| {
            (link.phase.copies() || link.is_promoted)
                && (required.is_empty()
                    || required.contains(&topic.id)
                    || redrives.needs(topic.name.as_str()))
                && same_topic(&theirs, topic.name.as_str(), link.source_id).is_ok()
        };
        image
            .state()
            .mirrored(&task.name)
            .filter(is_followed)
            .map(|(topic, _)| (topic.name.to_string(), topic.clone()))
            .collect()
    };
    let asked = Vec::from_iter(followed().into_values());
    let (ends, board) = (peers::ends(task, &asked, false).await, super::status::gather(task).await);
    if !required.is_empty()
        && ends.values().filter(|it| it.is_settled).count()
            < asked.iter().map(Topic::partition_count).sum()
    {
        return fail("a leader of this cluster has changed; try again");
    }
    let (topics, image) = (followed(), task.node.image());
    let limit = |name: &str, index: i32| {
        let place = (topics.get(name)?.id, PartitionIndex(index));
        // Offsets in a log that does not continue the copy mean other records.
        let is_current =
            !required.is_empty() || board.partitions.get(&place).is_some_and(|it| it.is_current);
        Some((
            place,
            image
                .state()
                .mirrors()
                .link(place.0)?
                .fork(place.1)
                .or(ends.get(&place).filter(|_| is_current).map(|it| it.committed))?,
        ))
    };
    let (mut positions, mut replaced) = (Positions::default(), Positions::default());
    for group in groups {
        let rows = group.offsets.into_iter().filter_map(|it| {
            let ((topic_id, partition), end) = limit(&it.topic, it.partition)?;
            Some(CommittedOffset {
                topic: it.topic,
                topic_id,
                partition,
                offset: it.offset.min(end),
                metadata: it.metadata,
            })
        });
        positions.offsets.insert(group.name, rows.collect());
    }
    for group in share_groups {
        let rows = group.partitions.into_iter().filter_map(|it| {
            let ((topic_id, partition), end) = limit(&it.topic, it.partition)?;
            Some(below(
                SharePosition {
                    topic_id,
                    partition,
                    start: it.start,
                    finished: it.finished.into_iter().map(Into::into).collect(),
                },
                end,
            ))
        });
        if redrives.is_at_source(&image, &group.name) {
            replaced.shares.insert(group.name, rows.collect());
        } else if !redrives.is_overrun(&image, &group.name) {
            positions.shares.insert(group.name, rows.collect());
        }
    }
    let is_open =
        |topic| image.state().mirrors().link(topic).is_some_and(|it| it.phase == Phase::Open);
    let (mut dormant, before) = (Positions::default(), task.board(|it| it.groups.clone()));
    for name in listed.iter().filter(|it| it.state.as_deref() == Some("Empty")).map(|it| &it.group)
    {
        if before.as_ref().is_some_and(|before| before.get(name) != digests.get(name)) {
            continue;
        }
        if let Some(rows) = positions.offsets.get_mut(name) {
            dormant
                .offsets
                .insert(name.clone(), rows.extract_if(.., |it| is_open(it.topic_id)).collect());
        }
        if let Some(rows) = positions.shares.get_mut(name) {
            dormant
                .shares
                .insert(name.clone(), rows.extract_if(.., |it| is_open(it.topic_id)).collect());
        }
    }
    let mut failed = send(task, positions, CopyMode::Follow).await?;
    if failed.is_empty() && required.is_empty() {
        task.board(|it| it.groups = Some(Arc::new(digests)));
    }
    failed.extend(send(task, replaced, CopyMode::Override).await?);
    failed.extend(send(task, dormant, CopyMode::Refresh).await?);
    Ok([failed, unconfigured].concat())
}

fn below(position: SharePosition, end: Offset) -> SharePosition {
    let finished = position
        .finished
        .iter()
        .filter(|it| it.0 < end)
        .map(|&(first, last)| (first, last.min(end.plus(-1))))
        .collect();
    SharePosition { start: position.start.min(end), finished, ..position }
}

/// Lowers this cluster's groups to where the topics were last truncated. If it `reclaims` them, they
/// follow the source again.
pub(super) async fn fit(task: &Task, topics: &[Topic], reclaims: bool) -> Result<()> {
    let coordinators = Arc::clone(&task.node.host.coordinators);
    // A share group cannot pass the end of a log, unless that is truncated.
    let export = async move {
        Ok(if reclaims {
            Some(coordinators.export().await).filter(|it| it.is_complete()).map(|it| it.positions)
        } else {
            coordinators.export_offsets().await
        })
    };
    let Some(mut positions) = task.node.on_data(export).await? else {
        return fail("a group coordinator is unavailable");
    };
    let topics: BTreeMap<_, _> = topics.iter().map(|it| (it.id, it)).collect();
    let end = |topic, index| Some(topics.get(&topic)?.bounds(index).rewind?.end);
    for rows in positions.offsets.values_mut() {
        rows.retain_mut(|it| {
            end(it.topic_id, it.partition)
                .filter(|end| reclaims || *end < it.offset)
                .map(|end| it.offset = it.offset.min(end))
                .is_some()
        });
    }
    for rows in positions.shares.values_mut() {
        *rows = rows
            .drain(..)
            .filter_map(|it| end(it.topic_id, it.partition).map(|end| below(it, end)))
            .collect();
    }
    send(task, positions, CopyMode::Override).await?.pop().map_or(Ok(()), fail)
}

async fn send(task: &Task, positions: Positions, mode: CopyMode) -> Result<Vec<String>> {
    let mut copies = Vec::new();
    for (group, rows) in &positions.offsets {
        copies.extend(rows.chunks(ROWS_MAX).map(|rows| Copy {
            group: group.clone(),
            offsets: rows.to_vec(),
            shares: Vec::new(),
            mode,
        }));
    }
    copies.extend(
        positions.shares.into_iter().filter(|it| !it.1.is_empty()).map(|(group, shares)| Copy {
            group,
            offsets: Vec::new(),
            shares,
            mode,
        }),
    );
    let coordinators = &task.node.host.coordinators;
    if !copies.is_empty() {
        let own = Arc::clone(coordinators);
        task.node.on_data(async move { Ok(own.ensure_topic().await?) }).await?;
    }
    // The topic may be new, or a coordinator may be loading.
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let send = async |copy: Copy| loop {
        let leader = coordinators.partition_of(&copy.group).and_then(|index| {
            task.node.image().topic_by_name(OFFSETS_TOPIC)?.partition(index)?.leader
        });
        let outcome = match leader {
            Some(node) => peers::call(task, node, |reply| Call::Group(copy.clone(), reply)).await,
            None => fail("its coordinator is unavailable"),
        };
        if outcome.is_ok() || Instant::now() >= deadline {
            return outcome
                .unwrap_or_else(|error| Some(error.0))
                .map(|cause| format!("group '{}' cannot be stored: {cause}", copy.group));
        }
        sleep(Duration::from_millis(100)).await;
    };
    let outcomes: Vec<_> =
        futures::stream::iter(copies).map(send).buffer_unordered(CONCURRENCY).collect().await;
    Ok(outcomes.into_iter().flatten().collect())
}

/// On the group's coordinator. Returns a refusal that a retry would not change.
pub(super) async fn store(task: &Task, copy: Copy) -> Result<Option<String>> {
    let mode = copy.mode;
    let outcome = match copy.shares.is_empty() {
        true => {
            task.node.host.coordinators.copy_offsets(&copy.group, copy.offsets, mode).await?.into()
        }
        false => Box::pin(store_shares(task, copy)).await.err().unwrap_or(ErrorCode::None.into()),
    };
    match outcome.code {
        ErrorCode::None => Ok(None),
        ErrorCode::NonEmptyGroup if mode != CopyMode::Override => Ok(None),
        code if code.is_retriable() => {
            check(code, "its coordinator").map(|()| None).map_err(Error::from)
        }
        _ => Ok(Some(outcome.message.to_string())),
    }
}

async fn store_shares(task: &Task, copy: Copy) -> Result<(), Refusal> {
    let (shares, group, image) =
        (task.node.host.coordinators.shares(), Str::from(copy.group), task.node.image());
    let (has_joined, stored) = match shares.describe(&group).await {
        Err(refusal) if refusal.code == ErrorCode::GroupIdNotFound => (false, Vec::new()),
        described => (described?.group_epoch > 1, shares.progress(&group, true).await?),
    };
    let stored: BTreeMap<_, _> =
        stored.into_iter().map(|(it, _)| ((it.topic, it.partition), it)).collect();
    let (mut resets, is_redrive) = (Vec::new(), redrives::advances_unjoined(&group));
    for SharePosition { topic_id: topic, partition, start, finished } in copy.shares {
        let own = stored.get(&(topic, partition)).filter(|it| it.start.is_some());
        if copy.mode == CopyMode::Refresh && own.is_none() {
            continue;
        }
        let has_moved =
            (has_joined || is_redrive) && own.is_some() && copy.mode != CopyMode::Override;
        // After a failback every group has been here. What either side has finished stays finished.
        let merges =
            is_redrive || image.state().mirrors().link(topic).is_some_and(|it| it.is_failback);
        let has_news = !finished.is_empty() || own.is_none_or(|it| it.start < Some(start));
        if (!has_moved || (merges && has_news))
            && own.is_none_or(|it| (it.start, &it.finished) != (Some(start), &finished))
        {
            resets.push(Reset { topic, partition, start, finished, keeps_finished: has_moved });
        }
    }
    if resets.is_empty() {
        return Ok(());
    }
    shares.reset(&group, resets).await?.into_iter().collect()
}
