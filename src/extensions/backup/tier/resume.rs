//! Continues an interrupted restore from tiered storage, although a live source may have uploaded
//! more since.
//!
//! A partition is *attached* once the target serves its records from the source's objects. A topic
//! that is being restored has a *marker* config, which identifies the restore.
//!
//! The `Snapshot` describes the topics, partitions and groups to restore. A *restore point* is a
//! state of the source cluster that is saved in the bucket. A topic's *lineage* config lists the
//! topics that it descends from.

use super::contents::Contents;
use crate::error::listed;
use crate::format::{Snapshot, Topic};
use crate::plan::topic_marker;
use crate::{Error, Session};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::restore::{Ancestor, LINEAGE_CONFIG, RESTORE_CONFIG};
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use purlin_client_core::bulk::{Bound, Configs, Resource, offset_of};
use std::collections::BTreeSet;

/// Truncates the snapshot to the partitions and end offsets that an earlier run has attached.
/// Returns those partitions.
pub(super) async fn match_earlier_run(
    session: &Session<'_>,
    snapshot: &mut Snapshot,
    marker: &str,
) -> Result<BTreeSet<PartitionId>, Error> {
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
            (Some(Some(target_marker)), Some(info))
                if *target_marker == topic_marker(marker, topic) =>
            {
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
    snapshot.clamp_group_offsets();
    Ok(attached)
}

/// Checks for partitions that an earlier run attached with an end offset below that of the current
/// restore point. Such a partition is an error if the source has transactional records after the
/// attached end, and otherwise a warning.
pub(super) fn check_kept_ends(
    session: &Session<'_>,
    snapshot: &Snapshot,
    contents: &Contents<'_>,
) -> Result<(), Error> {
    let mut with_later_transactions = Vec::new();
    let mut with_later_records = Vec::new();
    for (topic, index, kept) in snapshot.partitions() {
        let partition_id = PartitionId::new(topic.id, PartitionIndex(index));
        let saved = contents
            .point()
            .and_then(|point| point.saved(partition_id.topic_id, partition_id.partition));
        let needed = saved
            .zip(contents.extents.get(&partition_id))
            .map(|(saved, extent)| saved.cut.end.min(extent.end));
        if let Some(tier) =
            contents.partitions.get(&partition_id).filter(|_| Some(kept.end) < needed)
        {
            let names = if tier.manifest.non_transactional_from() > kept.end {
                &mut with_later_transactions
            } else {
                &mut with_later_records
            };
            names.push(topic.name.as_str());
            names.dedup();
        }
    }
    let cause = |names: &[&str]| {
        format!("the source has moved on since the last run attached {}", listed(names))
    };
    if !with_later_transactions.is_empty() {
        let next = "delete these topics in the target; then run this command again";
        return Err(Error::refused(
            format!("{}, with transactions", cause(&with_later_transactions)),
            next,
        ));
    }
    if !with_later_records.is_empty() {
        session
            .meter
            .warn(format!("{}, so groups can be ahead of that output", cause(&with_later_records)));
    }
    Ok(())
}

/// Finds the partitions that an earlier run has finished, and returns them. An attached partition's
/// end in `topic` is set to the offset at which that run attached it. A local log start above zero
/// shows that a partition is finished, because a restore's last step is to move that start to the
/// attached end, or to the first copied offset.
async fn keep_attached_ends(
    session: &Session<'_>,
    topic: &mut Topic,
) -> Result<Vec<PartitionId>, Error> {
    let name = topic.name.as_str();
    let count = topic.partitions.len();
    let partitions = Vec::from_iter((0..).take(count).map(|index| (name, index)));
    let local_starts = session.retry_offsets(&partitions, Bound::LocalStart).await?;
    let mut attached = Vec::new();
    for (index, partition) in (0..).zip(&mut topic.partitions) {
        let end = offset_of(&local_starts, name, index)?;
        if end > Offset::ZERO {
            // A topic with a content hash is copied instead of attached, so its end stays as it is.
            if topic.content_hash.is_none() {
                (partition.start, partition.end) = (partition.start.min(end), end);
            }
            attached.push(PartitionId::new(topic.id, PartitionIndex(index)));
        }
    }
    Ok(attached)
}

/// The topics that the earlier run has finished and opened to producers. Their lineage config in
/// the target names the source topic as their nearest ancestor.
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
