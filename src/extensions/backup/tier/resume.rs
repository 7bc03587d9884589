//! Continuing an interrupted restore, although a live source may have moved on since.

use super::contents::{Contents, Key};
use crate::error::listed;
use crate::format::{Snapshot, Topic};
use crate::plan::topic_marker;
use crate::{Error, Session};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::restore::{Ancestor, LINEAGE_CONFIG, RESTORE_CONFIG};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use purlin_client_core::bulk::{Bound, Configs, Resource, offset_of};
use std::collections::BTreeSet;

/// Truncates the snapshot to the partitions and end offsets that an earlier run has attached.
/// Returns those partitions.
pub(super) async fn fit_to_target(
    session: &Session<'_>,
    snapshot: &mut Snapshot,
    marker: &str,
) -> Result<BTreeSet<Key>, Error> {
    let target = session.retrying(Some(&[]), async || session.all_topics().await).await?;
    let names = snapshot.topics.iter().map(|topic| topic.name.as_str());
    let existing: Vec<&str> = names.filter(|name| target.topics.contains_key(*name)).collect();
    let markers = session
        .describe(Resource::Topic, &existing, None, |mut configs| {
            configs.own.remove(RESTORE_CONFIG)
        })
        .await?;
    let mut attached = BTreeSet::new();
    let mut unmarked = Vec::new();
    let mut is_resumed = false;
    for topic in &mut snapshot.topics {
        match (markers.get(&topic.name), target.topics.get(&topic.name)) {
            (Some(None), _) => unmarked.push(Topic { configs: Configs::new(), ..topic.clone() }),
            (Some(Some(found)), Some(info)) if *found == topic_marker(marker, topic) => {
                is_resumed = true;
                topic.partitions.truncate(info.partitions.len());
                attached.extend(keep_attached_ends(session, topic).await?);
            }
            _ => {}
        }
    }
    if is_resumed {
        let released = released(session, unmarked).await?;
        snapshot.topics.retain(|topic| !released.contains(&topic.id));
    }
    snapshot.fit_groups();
    Ok(attached)
}

/// Checks the ends that an earlier run has attached, which may lie before the current restore
/// point. That is an error if transactions follow them, and otherwise a warning.
pub(super) fn check_kept_ends(
    session: &Session<'_>,
    snapshot: &Snapshot,
    contents: &Contents<'_>,
) -> Result<(), Error> {
    let mut torn = Vec::new();
    let mut short = Vec::new();
    for (topic, index, kept) in snapshot.partitions() {
        let key = (topic.id, PartitionIndex(index));
        let saved = contents.point().and_then(|point| point.saved(key.0, key.1));
        let needed = saved
            .zip(contents.extents.get(&key))
            .map(|(saved, extent)| saved.cut.end.min(extent.end));
        if let Some(tier) = contents.partitions.get(&key).filter(|_| Some(kept.end) < needed) {
            let names = if tier.manifest.plain_from() > kept.end { &mut torn } else { &mut short };
            names.push(topic.name.as_str());
            names.dedup();
        }
    }
    let cause = |names: &[&str]| {
        format!("the source has moved on since the last run attached {}", listed(names))
    };
    if !torn.is_empty() {
        let next = "delete these topics in the target; then run this command again";
        return Err(Error::refused(format!("{}, with transactions", cause(&torn)), next));
    }
    if !short.is_empty() {
        session.meter.warn(format!("{}, so groups can be ahead of that output", cause(&short)));
    }
    Ok(())
}

/// Keeps the ends of the partitions that an earlier run has finished, and returns those partitions.
/// Their local start shows it, because a restore moves that last: to the attached end, or to the
/// start of a copy.
async fn keep_attached_ends(session: &Session<'_>, topic: &mut Topic) -> Result<Vec<Key>, Error> {
    let name = topic.name.as_str();
    let count = topic.partitions.len();
    let partitions = Vec::from_iter((0..).take(count).map(|index| (name, index)));
    let local_starts = session.retry_offsets(&partitions, Bound::LocalStart).await?;
    let mut attached = Vec::new();
    for (index, partition) in (0..).zip(&mut topic.partitions) {
        let end = offset_of(&local_starts, name, index)?;
        if end > Offset::ZERO {
            if topic.edition.is_none() {
                (partition.start, partition.end) = (partition.start.min(end), end);
            }
            attached.push((topic.id, PartitionIndex(index)));
        }
    }
    Ok(attached)
}

/// The topics that the earlier run had finished, as their lineage in the target tells.
async fn released(
    session: &Session<'_>,
    mut topics: Vec<Topic>,
) -> Result<BTreeSet<TopicId>, Error> {
    session.save_lineage(&mut topics, SystemClock.now()).await?;
    let continued = topics.iter().filter_map(|topic| {
        let nearest = Ancestor::parse_all(topic.configs.get(LINEAGE_CONFIG)?).first()?.id;
        (nearest == topic.id).then_some(nearest)
    });
    Ok(continued.collect_tree())
}
