//! Where a new pipeline begins in its topics: the setting `start` in the `[source]` section of its
//! definition.
//!
//! The offsets are found once, and stored in the state topic (the compacted topic that has all
//! pipelines' state) before anything is read. Otherwise a pipeline that begins at a topic's end,
//! and restarts before its first commit, would look up a later end offset and skip the records in
//! between.
//!
//! An `Attempt` is one run of the pipeline, from its start to the next outage. An instance is one
//! process that runs the pipeline.

use super::attempt::Attempt;
use super::expired;
use super::offset_copy::OffsetCopy;
use crate::error::Error;
use crate::pipeline::TopicSource;
use crate::reload::Reload;
use crate::repeats::Backlog;
use crate::store::{self, Entry, View};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_client_core::Admin;
use purlin_client_core::consumer::{Isolation, Lookup};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The value that the state topic stores under the position key `start/TOPIC`.
#[derive(Serialize, Deserialize)]
struct Stored {
    /// The value of `start`.
    setting: String,
    topic_id: String,
    /// The start offset of each partition, in the order of the partitions.
    offsets: Vec<Offset>,
}

/// Returns the offset at which the pipeline begins in each partition that the topic had at the
/// pipeline's first start, or `None` if it begins at the earliest offsets. `is_new` says that the
/// pipeline has no offsets for the topic yet.
pub(super) async fn offsets(
    attempt: &Attempt<'_>,
    source: &TopicSource,
    topic: &str,
    is_new: bool,
) -> Result<Option<Vec<Offset>>, Error> {
    let Some(start) = &source.start else {
        return if is_new { after_loss(attempt, source, topic).await } else { Ok(None) };
    };
    let cluster = attempt.cluster;
    let pipeline = &attempt.runner.pipeline.name;
    let info = cluster.require_topic(topic).await?;
    let key = format!("start/{topic}");
    let topic_id = info.id.to_string();
    let positions = store::load(cluster, pipeline, View::Complete).await?.positions;
    let stored = positions.get(&key).and_then(|value| Stored::deserialize(value).ok());
    match stored.filter(|stored| !is_new || stored.setting == start.setting) {
        // If the topic was recreated, the stored offsets are ignored, because all its records are
        // later than the start.
        Some(stored) => return Ok((stored.topic_id == topic_id).then_some(stored.offsets)),
        None if !is_new => return Ok(None),
        None => {}
    }
    let lookup =
        Lookup { cluster, topic, isolation: Isolation::ReadCommitted, accepts_read_only: false };
    let partitions = Vec::from_iter(0..info.partitions.len() as i32);
    let offsets = lookup.resolve(&partitions, start.at).await?.into_values().collect();
    let stored = Stored { setting: start.setting.clone(), topic_id, offsets };
    save(attempt, &key, &stored).await?;
    Ok(Some(stored.offsets))
}

/// Finds where a new pipeline without `start` begins in a topic whose first records were deleted.
/// It returns `None` for the earliest offsets.
async fn after_loss(
    attempt: &Attempt<'_>,
    source: &TopicSource,
    topic: &str,
) -> Result<Option<Vec<Offset>>, Error> {
    let cluster = attempt.cluster;
    let pipeline = &attempt.runner.pipeline;
    let starts = attempt.log_starts(topic).await?;
    if starts.values().all(|start| *start == Offset::ZERO) {
        return Ok(None);
    }
    // If the topic has rows that were captured from database tables, the pipeline needs all of
    // those rows. A `Reload` says where it must begin in order to get them.
    if !source.skips_deleted
        && let Some(reload) = expired::find_reload(cluster, pipeline, topic, &starts).await?
    {
        save(attempt, &Reload::key(topic), &reload).await?;
        return Ok(reload.offsets(&starts));
    }
    // A `Backlog` stores the topic's current ends. A repeated row below those offsets must not be
    // skipped as a duplicate, because its original may have been deleted before the sink got it.
    if attempt.steps.needs_backlog() {
        let topic_id = cluster.require_topic(topic).await?.id.to_string();
        let lookup =
            Lookup { cluster, topic, isolation: Isolation::ReadCommitted, accepts_read_only: true };
        let ends = lookup.ends(&Vec::from_iter(starts.into_keys())).await?;
        let ends = ends.into_values().map(|end| end.offset).collect();
        save(attempt, &Backlog::key(topic), &Backlog { topic_id, ends }).await?;
    }
    Ok(None)
}

/// Stores `value` in the state topic, as the pipeline's position named `key`.
async fn save(
    attempt: &Attempt<'_>,
    key: &str,
    value: &(impl Serialize + Sync),
) -> Result<(), Error> {
    let record = store::set(&attempt.runner.pipeline.name, Entry::Position(key), value);
    store::write(attempt.cluster, vec![record]).await
}

/// Commits the start of each new partition to the pipeline's group, for pipelines that resume from
/// the group's offsets. A group that has lost its offsets gets them back from `copy`, their backup
/// in the state topic. This must be called before joining the group.
pub(super) async fn seed_group(
    attempt: &Attempt<'_>,
    source: &TopicSource,
    copy: Option<&OffsetCopy>,
) -> Result<(), Error> {
    let admin = Admin::new(attempt.cluster.clone());
    let group = store::client_name(&attempt.runner.pipeline.name);
    let committed = admin.committed(&group).await?;
    let copied = match copy {
        Some(copy) if committed.is_empty() => copy.load(attempt, source).await?,
        _ => BTreeMap::new(),
    };
    let mut starts = BTreeMap::new();
    for topic in &source.topics {
        attempt.require_topic(topic).await?;
        if !committed.keys().any(|(name, _)| name == topic) {
            let is_new = !copied.keys().any(|(name, _)| name == topic);
            let offsets = offsets(attempt, source, topic, is_new).await?.unwrap_or_default();
            starts.extend((0..).zip(offsets).map(|(index, at)| ((topic.clone(), index), at)));
        }
    }
    starts.extend(copied);
    let is_required = !starts.is_empty();
    // Each remaining partition gets its current log start committed. Without an offset, the
    // pipeline would not notice records that expire before it reads them.
    for topic in source.topics.iter().filter(|_| !source.skips_deleted) {
        for (index, log_start) in attempt.log_starts(topic).await? {
            let topic_partition = (topic.clone(), index);
            if !committed.contains_key(&topic_partition) {
                starts.entry(topic_partition).or_insert(log_start);
            }
        }
    }
    if starts.is_empty() {
        return Ok(());
    }
    admin.commit(&group, &starts).await.or_else(|error| check_refusal(error, is_required))
}

/// Decides whether a pipeline may run although committing its start offsets failed. `is_required`
/// says that they decide where reading begins, and are not merely the log start offsets.
fn check_refusal(error: purlin_client_core::Error, is_required: bool) -> Result<(), Error> {
    // A group with members takes no offsets from outside.
    let has_members = error.code() == Some(ErrorCode::UnknownMemberId);
    match (has_members, is_required) {
        (false, _) => Err(error.into()),
        // Other instances are running, and they read those partitions.
        (true, false) => Ok(()),
        (true, true) => Err(Error::Outage(format!(
            "cannot store where the pipeline starts while other instances of it run: {error}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_members_excuse_starts_that_were_not_committed() {
        let check = |code, is_required| {
            check_refusal(purlin_client_core::Error::refused("x", code, None), is_required)
        };
        assert_eq!(check(ErrorCode::UnknownMemberId, false), Ok(()));
        assert!(matches!(check(ErrorCode::UnknownMemberId, true), Err(Error::Outage(_))));
        for code in [ErrorCode::CoordinatorNotAvailable, ErrorCode::UnknownServerError] {
            assert!(matches!(check(code, false), Err(Error::Outage(_))), "{code:?}");
        }
    }
}
