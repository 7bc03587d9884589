//! Copies the positions of consumer groups and share groups from a mirror's source cluster. A
//! position is never set beyond its partition's limit, which is the end of the copied records.
//!
//! The result for each group is reported as an `Item`. A *gap* is an item for something that was
//! not copied, or is behind.
//!
//! A *cut-over* ends a topic's mirroring, and a *promotion* is a planned cut-over.

use super::group_configs;
use super::group_configs::TopicsByGroup;
use super::redrives::{self, Redrives};
use crate::api::items::{Item, ItemState};
use crate::error::{Error, Result, fail};
use crate::limits::{RETRY_TIMEOUT, ROWS_MAX};
use crate::node::Task;
use crate::node::calls::{self, Call, GroupPositions};
use crate::readiness::{self, group_items};
use crate::source::{Source, same_topic, visibility};
use futures::StreamExt;
use purlin_admin_api::positions::{CommittedOffset, Positions, SharePosition};
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionId, TopicId};
use purlin_client_core::admin::GroupListing;
use purlin_client_core::bulk::{Group, ShareGroup};
use purlin_client_core::requests::check;
use purlin_coordinator::OFFSETS_TOPIC;
use purlin_coordinator::group::{CopyMode, GroupType};
use purlin_coordinator::share::{Refusal, Reset};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::{Link, NoteKind, Phase};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most calls to group coordinators in flight at once.
const CONCURRENCY: usize = 16;

fn digest(rows: impl Iterator<Item = impl Hash>) -> u64 {
    let mut hasher = DefaultHasher::new();
    rows.for_each(|row| row.hash(&mut hasher));
    hasher.finish()
}

/// The source's groups at one moment.
#[derive(Default)]
pub(crate) struct SourceGroups {
    /// The source's listing of each group, by name.
    listed: BTreeMap<String, GroupListing>,
    /// The readable groups that commit offsets.
    groups: Vec<Group>,
    /// The readable share groups.
    shares: Vec<ShareGroup>,
    /// The listed groups that cannot be read, each with the cause.
    unreadable: BTreeMap<String, String>,
    /// A gap, if the source's list of groups may be incomplete.
    incomplete_listing_gap: Option<Item>,
}

impl SourceGroups {
    pub(crate) async fn read(source: &Source) -> Result<Self> {
        let session = source.session();
        let (listed, incomplete_listing_gap) =
            futures::join!(Box::pin(session.list_groups()), Box::pin(visibility::groups(source)));
        let listed = listed?;
        let mut all = Self { incomplete_listing_gap: incomplete_listing_gap?, ..Self::default() };
        let (groups, shares) = futures::try_join!(
            Box::pin(session.read_each_group(&listed)),
            Box::pin(session.read_each_share_group(&listed))
        )?;
        all.groups = groups
            .into_iter()
            .filter_map(|(name, group)| all.keep_if_readable(name, group))
            .collect();
        all.shares = shares
            .into_iter()
            .filter_map(|(name, group)| all.keep_if_readable(name, group))
            .collect();
        all.listed =
            listed.into_iter().map(|listing| (listing.group.clone(), listing)).collect_tree();
        Ok(all)
    }

    fn keep_if_readable<T>(
        &mut self,
        name: String,
        read: Result<T, purlin_client_core::Error>,
    ) -> Option<T> {
        let cause = match read {
            Ok(group) => return Some(group),
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                "the mirror's user needs Describe on the group".to_owned()
            }
            Err(error) => error.to_string(),
        };
        self.unreadable.insert(name, cause);
        None
    }

    /// The number of groups that could be read.
    pub(crate) fn count(&self) -> usize {
        self.listed.len() - self.unreadable.len()
    }

    pub(crate) fn is_unreadable(&self, group: &str) -> bool {
        self.unreadable.contains_key(group)
    }

    /// The gaps for groups that cannot be read or listed. Their topics are unknown, so the gaps
    /// concern all topics.
    pub(crate) fn gaps(&self) -> Vec<Item> {
        let gap = |(group, cause): (&String, _)| {
            Item::left_out(group_items::name(group), format!("its offsets are not copied: {cause}"))
        };
        self.unreadable.iter().map(gap).chain(self.incomplete_listing_gap.clone()).collect()
    }

    /// The topics in which each consumer group has committed offsets.
    pub(crate) fn consumers(&self) -> TopicsByGroup<'_> {
        self.groups
            .iter()
            .map(|group| {
                (&*group.name, group.offsets.iter().map(|offset| &*offset.topic).collect_tree())
            })
            .collect_tree()
    }

    /// The topics in which each share group has positions.
    pub(crate) fn queues(&self) -> TopicsByGroup<'_> {
        self.shares
            .iter()
            .map(|group| {
                (
                    &*group.name,
                    group.partitions.iter().map(|partition| &*partition.topic).collect_tree(),
                )
            })
            .collect_tree()
    }

    /// Whether the group has no members at the source.
    fn is_idle(&self, group: &str) -> bool {
        self.listed.get(group).is_some_and(|listing| listing.state.as_deref() == Some("Empty"))
    }

    fn type_of(&self, group: &str) -> Option<GroupType> {
        match self.listed.get(group)?.kind.as_deref()?.to_ascii_lowercase().as_str() {
            "classic" => Some(GroupType::Classic),
            "consumer" => Some(GroupType::Consumer),
            "streams" => Some(GroupType::Streams),
            _ => None,
        }
    }

    /// A hash of each group's positions, which shows whether they have moved since the last copy.
    fn digests(&self) -> BTreeMap<String, u64> {
        let groups = self.groups.iter().map(|group| {
            (
                group.name.clone(),
                digest(
                    group
                        .offsets
                        .iter()
                        .map(|offset| (&offset.topic, offset.partition, offset.offset)),
                ),
            )
        });
        let shares = self.shares.iter().map(|group| {
            (
                group.name.clone(),
                digest(
                    group
                        .partitions
                        .iter()
                        .map(|partition| (&partition.topic, partition.partition, partition.start)),
                ),
            )
        });
        groups.chain(shares).collect_tree()
    }

    /// The source's positions, each lowered to its partition's limit. Partitions without a known
    /// limit are left out.
    fn positions(&self, limits: &PositionLimits) -> Positions {
        let limit =
            |topic: &str, index: i32| *limits.get(topic)?.get(usize::try_from(index).ok()?)?;
        let mut positions = Positions::default();
        for group in &self.groups {
            let rows = group.offsets.iter().filter_map(|committed| {
                let (PartitionId { topic_id, partition }, end) =
                    limit(&committed.topic, committed.partition)?;
                let topic = committed.topic.clone();
                let metadata = committed.metadata.clone();
                Some(CommittedOffset {
                    topic,
                    topic_id,
                    partition,
                    offset: committed.offset.min(end),
                    metadata,
                })
            });
            positions.offsets.insert(group.name.clone(), rows.collect());
        }
        for group in &self.shares {
            let rows = group.partitions.iter().filter_map(|position| {
                let (PartitionId { topic_id, partition }, end) =
                    limit(&position.topic, position.partition)?;
                let finished = position.finished.iter().copied().map(Into::into).collect();
                Some(clamp_share_position(
                    SharePosition { topic_id, partition, start: position.start, finished },
                    end,
                ))
            });
            positions.shares.insert(group.name.clone(), rows.collect());
        }
        positions
    }
}

/// By topic and partition, the offset that no position may pass. `None` while it is unknown.
type PositionLimits = BTreeMap<String, Vec<Option<(PartitionId, Offset)>>>;

/// Why groups were not stored, by name.
type Failures = BTreeMap<String, String>;

/// Finds the limits of the mirrored partitions. If `promoted_topics` is not empty, the result
/// covers only those topics and the ones that their `redrives` need. A redrive is a second share
/// group, which sends a share group's dead letters back to it.
async fn limits(
    task: &Task,
    source: &Source,
    promoted_topics: &[TopicId],
    redrives: &Redrives,
) -> Result<PositionLimits> {
    let source_topics = source.topics(None).await?;
    let followed = || -> Vec<Topic> {
        let image = task.node.image();
        // Positions in promoted topics are still copied, because consumers may stay on the source
        // for a while after a promotion.
        let is_followed = |(topic, link): &(&Topic, &Link)| {
            (link.phase.copies() || link.is_promoted)
                && (promoted_topics.is_empty()
                    || promoted_topics.contains(&topic.id)
                    || redrives.needs(topic.name.as_str()))
                && same_topic(&source_topics, topic.name.as_str(), link.source_id).is_ok()
        };
        image
            .state()
            .mirrored(&task.name)
            .filter(is_followed)
            .map(|(topic, _)| topic.clone())
            .collect()
    };
    let requested = followed();
    let ends = calls::ends(task, &requested, false).await;
    let mirror_progress = crate::status::gather(task).await;
    if !promoted_topics.is_empty()
        && ends.values().filter(|end| end.is_settled).count()
            < requested.iter().map(Topic::partition_count).sum()
    {
        return fail("a leader of this cluster has changed; try again");
    }
    let topics = followed();
    let image = task.node.image();
    let limit = |partition_id: PartitionId| {
        // A partition gets no limit until the source's log is known not to have diverged from the
        // copy, because the source's offsets could otherwise refer to other records.
        let is_current = !promoted_topics.is_empty()
            || mirror_progress
                .partitions
                .get(&partition_id)
                .is_some_and(|progress| progress.is_current);
        let copied = ends.get(&partition_id).filter(|_| is_current).map(|end| end.committed);
        Some((
            partition_id,
            image
                .state()
                .mirrors()
                .link(partition_id.topic_id)?
                .fork(partition_id.partition)
                .or(copied)?,
        ))
    };
    let of_topic = |topic: &Topic| {
        (
            topic.name.to_string(),
            topic.partitions().map(|(index, _)| limit(PartitionId::new(topic.id, index))).collect(),
        )
    };
    Ok(topics.iter().map(of_topic).collect_tree())
}

/// Copies the groups' positions and configs, and returns items for the groups of the topics that
/// are not cut over. `promoted_topics` is empty except during a promotion. This then copies only
/// the positions in those topics, and fails unless all of their leaders respond.
pub(crate) async fn copy(
    task: &Task,
    source: &Source,
    promoted_topics: &[TopicId],
) -> Result<Vec<Item>> {
    let source_groups = SourceGroups::read(source).await?;
    let image = task.node.image();
    let copying = image.state().mirrored(&task.name).filter(|(_, link)| link.phase.copies());
    let copying = BTreeSet::of(copying.map(|(topic, _)| topic.name.as_str()));
    let configs = Box::pin(group_configs::copy(task, source, &source_groups, &copying, None)).await;
    let mut items =
        [source_groups.gaps(), readiness::failure_as_gap(source, "group-configs", configs).await?]
            .concat();
    let mut redrives = Redrives::among(&source_groups.queues(), &image, promoted_topics);
    Box::pin(redrives.watch(task, source)).await?;
    let mut limits = limits(task, source, promoted_topics, &redrives).await?;
    let failed =
        Box::pin(write(task, &source_groups, &limits, &redrives, promoted_topics.is_empty()))
            .await?;
    limits.retain(|topic, _| copying.contains(topic.as_str()));
    items.extend(compare_stored(task, &source_groups, &limits, &failed).await?);
    Ok(items)
}

/// Sends the source's positions to the coordinators here. In a promoted topic, missing positions
/// are added only for groups that are in use at the source, so that a group which was deleted here
/// stays deleted. `covers_all_topics` is false if `limits` has only the topics of a promotion.
async fn write(
    task: &Task,
    source_groups: &SourceGroups,
    limits: &PositionLimits,
    redrives: &Redrives,
    covers_all_topics: bool,
) -> Result<Failures> {
    let image = task.node.image();
    let mut positions = source_groups.positions(limits);
    let mut digests = source_groups.digests();
    // `replaced` gets the positions that overwrite those in this cluster. `dormant` gets those of
    // groups that are idle at the source, in topics that are already cut over. They only update
    // existing positions, so that a group which was deleted here stays deleted.
    let mut replaced = Positions::default();
    let mut dormant = Positions::default();
    (replaced.shares, positions.shares) =
        positions.shares.into_iter().partition(|(group, _)| redrives.is_at_source(&image, group));
    positions.shares.retain(|group, _| !redrives.is_overrun(&image, group));
    let is_open =
        |topic| image.state().mirrors().link(topic).is_some_and(|link| link.phase == Phase::Open);
    let before = task.with_progress(|mirror_progress| mirror_progress.groups.clone());
    for name in source_groups.listed.keys().filter(|group| source_groups.is_idle(group)) {
        if before.as_ref().is_some_and(|before| before.get(name) != digests.get(name)) {
            continue;
        }
        if let Some(rows) = positions.offsets.get_mut(name) {
            dormant
                .offsets
                .insert(name.clone(), rows.extract_if(.., |row| is_open(row.topic_id)).collect());
        }
        if let Some(rows) = positions.shares.get_mut(name) {
            dormant
                .shares
                .insert(name.clone(), rows.extract_if(.., |row| is_open(row.topic_id)).collect());
        }
    }
    let mut failed = send(task, positions, CopyMode::Follow, source_groups).await?;
    if covers_all_topics {
        digests.retain(|group, _| !failed.contains_key(group));
        task.with_progress(|mirror_progress| mirror_progress.groups = Some(Arc::new(digests)));
    }
    failed.extend(send(task, replaced, CopyMode::Override, source_groups).await?);
    failed.extend(send(task, dormant, CopyMode::Refresh, source_groups).await?);
    Ok(failed)
}

/// A group's positions in the partitions that have a limit. A position below the log start is
/// raised to it.
fn offsets_of<'a>(
    image: &'a Image,
    all: &Positions,
    group: &str,
    limits: &PositionLimits,
) -> group_items::Offsets<'a> {
    let committed = all
        .offsets
        .get(group)
        .into_iter()
        .flatten()
        .map(|row| (row.topic_id, row.partition, row.offset));
    let started = all
        .shares
        .get(group)
        .into_iter()
        .flatten()
        .map(|row| (row.topic_id, row.partition, row.start));
    let rows = committed.chain(started).filter_map(|(id, index, offset)| {
        let topic = image.topic_by_id(id)?;
        limits.get(topic.name.as_str())?.get(usize::try_from(index.0).ok()?)?.as_ref()?;
        Some(((topic.name.as_str(), index), offset.max(topic.bounds(index).start())))
    });
    rows.collect_tree()
}

/// Reads the positions of this cluster's groups, including share groups if `with_shares` is set.
/// Returns `None` if a coordinator is unavailable.
async fn read_local_positions(task: &Task, with_shares: bool) -> Result<Option<Positions>> {
    let coordinators = Arc::clone(&task.node.host.coordinators);
    let export = async move {
        Ok(if with_shares {
            Some(coordinators.export().await)
                .filter(|export| export.is_complete())
                .map(|export| export.positions)
        } else {
            coordinators.export_offsets().await
        })
    };
    task.node.on_data_runtime(export).await
}

/// Compares the stored positions with the source's, and returns the groups' items. A coordinator
/// keeps what clients have committed here, so a position that was sent may not have been applied.
async fn compare_stored(
    task: &Task,
    source_groups: &SourceGroups,
    limits: &PositionLimits,
    failed: &Failures,
) -> Result<Vec<Item>> {
    if limits.is_empty() {
        return Ok(Vec::new());
    }
    let Some(stored) = read_local_positions(task, !source_groups.shares.is_empty()).await? else {
        return Ok(vec![
            Item::new(
                ItemState::Behind,
                "groups",
                "a group coordinator of this cluster is unavailable",
            )
            .unwaivable(),
        ]);
    };
    let sent = source_groups.positions(limits);
    let image = task.node.image();
    let mut items = Vec::new();
    let local_groups = stored
        .offsets
        .keys()
        .chain(stored.shares.keys())
        .filter(|group| !source_groups.is_unreadable(group));
    let mut readers: TopicsByGroup<'_> =
        local_groups.map(|group| (group.as_str(), BTreeSet::new())).collect_tree();
    readers.extend(source_groups.consumers().into_iter().chain(source_groups.queues()));
    for (group, mut topics) in readers {
        topics.retain(|topic| limits.contains_key(*topic));
        let name = group_items::name(group);
        let count = items.len();
        let item =
            |state, cause: &str| Item::new(state, &name, cause).within(topics.iter().copied());
        if let Some(cause) = failed.get(group) {
            items.push(item(ItemState::LeftOut, cause));
        } else if !redrives::is_redrive_group(group) {
            // A group that is ahead here is a gap only if it is also in use at the source. If it
            // was a gap before, it still counts as in use there. Otherwise the gap would disappear
            // when the operator stops the source's consumers for the cut-over.
            let was_gap =
                image.state().mirrors().notes(&task.name, NoteKind::Gaps).contains_key(&name);
            let [sent, stored] =
                [&sent, &stored].map(|positions| offsets_of(&image, positions, group, limits));
            items.extend(group_items::diverged(
                group,
                &sent,
                &stored,
                was_gap || !source_groups.is_idle(group),
            ));
        }
        let waiting =
            Vec::from_iter(topics.iter().copied().filter(|topic| limits[*topic].contains(&None)));
        if !waiting.is_empty() {
            items.push(
                item(ItemState::Behind, "it waits for the copy of its records").within(waiting),
            );
        } else if items.len() == count && !topics.is_empty() {
            items.push(item(ItemState::Equal, ""));
        }
    }
    Ok(items)
}

fn clamp_share_position(position: SharePosition, end: Offset) -> SharePosition {
    let finished = position
        .finished
        .iter()
        .filter(|range| range.0 < end)
        .map(|&(first, last)| (first, last.min(end.plus(-1))))
        .collect();
    SharePosition { start: position.start.min(end), finished, ..position }
}

/// Lowers the positions of this cluster's groups to where the topics were last truncated.
/// `follows_source` is set after a failback, which reverses a mirror. Every position is then stored
/// as if the mirror had copied it, so that later copies from the source may replace it.
pub(crate) async fn clamp_positions(
    task: &Task,
    topics: &[Topic],
    follows_source: bool,
) -> Result<()> {
    // Share groups are included only after a failback. Their positions can lie beyond the end of a
    // log only if a failback has truncated it.
    let Some(mut positions) = read_local_positions(task, follows_source).await? else {
        return fail("a group coordinator is unavailable");
    };
    let topics: BTreeMap<_, _> = topics.iter().map(|topic| (topic.id, topic)).collect_tree();
    let end = |topic, index| Some(topics.get(&topic)?.bounds(index).rewind?.end);
    for rows in positions.offsets.values_mut() {
        rows.retain_mut(|row| {
            end(row.topic_id, row.partition)
                .filter(|end| follows_source || *end < row.offset)
                .map(|end| row.offset = row.offset.min(end))
                .is_some()
        });
    }
    for rows in positions.shares.values_mut() {
        *rows = rows
            .drain(..)
            .filter_map(|row| {
                end(row.topic_id, row.partition).map(|end| clamp_share_position(row, end))
            })
            .collect();
    }
    let mut failed = send(task, positions, CopyMode::Override, &SourceGroups::default()).await?;
    failed.pop_first().map_or(Ok(()), |(group, cause)| fail(format!("group '{group}': {cause}")))
}

/// Sends each group's positions to its coordinator in this cluster. `mode` says which of the stored
/// positions they may replace.
async fn send(
    task: &Task,
    positions: Positions,
    mode: CopyMode,
    source_groups: &SourceGroups,
) -> Result<Failures> {
    let mut copies = Vec::new();
    for (group, rows) in &positions.offsets {
        copies.extend(rows.chunks(ROWS_MAX).map(|rows| GroupPositions {
            group: group.clone(),
            offsets: rows.to_vec(),
            shares: Vec::new(),
            mode,
        }));
    }
    copies.extend(
        positions
            .shares
            .into_iter()
            .filter(|group| !group.1.is_empty())
            .map(|(group, shares)| GroupPositions { group, offsets: Vec::new(), shares, mode }),
    );
    let coordinators = &task.node.host.coordinators;
    if !copies.is_empty() {
        let coordinators_handle = Arc::clone(coordinators);
        task.node
            .on_data_runtime(async move { Ok(coordinators_handle.ensure_topic().await?) })
            .await?;
    }
    // Each call is retried for a while, because the offsets topic may have just been created, or a
    // coordinator may still be loading.
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let send = async |copy: GroupPositions| loop {
        let leader = coordinators.partition_of(&copy.group).and_then(|index| {
            task.node.image().topic_by_name(OFFSETS_TOPIC)?.partition(index)?.leader
        });
        let call = |reply| match source_groups.type_of(&copy.group) {
            Some(group_type) => Call::TypedGroup(copy.clone(), group_type, reply),
            None => Call::Group(copy.clone(), reply),
        };
        let outcome = match leader {
            Some(node) => calls::call(task, node, call).await,
            None => fail("its coordinator is unavailable"),
        };
        if outcome.is_ok() || Instant::now() >= deadline {
            return outcome
                .unwrap_or_else(|error| Some(error.0))
                .map(|cause| (copy.group.clone(), format!("it cannot be stored: {cause}")));
        }
        sleep(Duration::from_millis(100)).await;
    };
    let outcomes: Vec<_> =
        futures::stream::iter(copies).map(send).buffer_unordered(CONCURRENCY).collect().await;
    Ok(outcomes.into_iter().flatten().collect_tree())
}

/// Stores a group's positions. It runs on the node of the group's coordinator. A permanent refusal
/// is returned as `Ok(Some(cause))`.
pub(crate) async fn store(
    task: &Task,
    copy: GroupPositions,
    group_type: Option<GroupType>,
) -> Result<Option<String>> {
    let mode = copy.mode;
    let outcome = match copy.shares.is_empty() {
        true => task
            .node
            .host
            .coordinators
            .copy_offsets(&copy.group, copy.offsets, mode, group_type)
            .await?
            .into(),
        false => Box::pin(store_shares(task, copy)).await.err().unwrap_or(ErrorCode::None.into()),
    };
    match outcome.code {
        ErrorCode::None => Ok(None),
        ErrorCode::NonEmptyGroup if mode != CopyMode::Override => Ok(None),
        code if code.is_retriable() => {
            check(code, "its coordinator").map(|()| None).map_err(Error::from)
        }
        ErrorCode::InconsistentGroupProtocol | ErrorCode::GroupIdNotFound => Ok(Some(
            "a group of another type has its name here; remove that with purlin group delete"
                .to_owned(),
        )),
        _ => Ok(Some(outcome.message.to_string())),
    }
}

async fn store_shares(task: &Task, copy: GroupPositions) -> Result<(), Refusal> {
    let shares = task.node.host.coordinators.shares();
    let group = Str::from(copy.group);
    let image = task.node.image();
    let (has_joined, stored) = match shares.describe(&group).await {
        Err(refusal) if refusal.code == ErrorCode::GroupIdNotFound => (false, Vec::new()),
        described => (described?.group_epoch > 1, shares.progress(&group, true).await?),
    };
    let stored: BTreeMap<_, _> = stored
        .into_iter()
        .map(|(position, _)| (PartitionId::new(position.topic, position.partition), position))
        .collect_tree();
    let mut resets = Vec::new();
    let is_redrive = redrives::is_redrive_group(&group);
    for SharePosition { topic_id: topic, partition, start, finished } in copy.shares {
        let stored_position = stored
            .get(&PartitionId::new(topic, partition))
            .filter(|position| position.start.is_some());
        if copy.mode == CopyMode::Refresh && stored_position.is_none() {
            continue;
        }
        let has_moved = (has_joined || is_redrive)
            && stored_position.is_some()
            && copy.mode != CopyMode::Override;
        // A group that has had members here normally keeps its own position. After a failback this
        // cluster is the former source, where every group has had members, so no position would be
        // copied. The positions are therefore merged: records that either cluster has finished stay
        // finished. The same goes for a redrive.
        let merges =
            is_redrive || image.state().mirrors().link(topic).is_some_and(|link| link.is_failback);
        let has_progress = !finished.is_empty()
            || stored_position.is_none_or(|position| position.start < Some(start));
        if (!has_moved || (merges && has_progress))
            && stored_position.is_none_or(|position| {
                (position.start, &position.finished) != (Some(start), &finished)
            })
        {
            resets.push(Reset { topic, partition, start, finished, keeps_finished: has_moved });
        }
    }
    if resets.is_empty() {
        return Ok(());
    }
    shares.reset(&group, resets).await?.into_iter().collect()
}
