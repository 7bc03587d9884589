//! Supports a restore with `--at` into the running cluster that writes the bucket. That cluster's
//! offsets show what the bucket lacks.
//!
//! `--at` gives the time to restore to. A *restore point* records the offsets of all partitions and
//! groups as of one moment.

use crate::{Error, Session, TopicFilter};
use bytes::Bytes;
use purlin_admin_api::tags::RESTORE_POINT_TAG;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use purlin_client_core::bulk::{Bound, offset_of};
use std::collections::BTreeMap;
use std::ops::Range;

/// The selected topics of the running source.
#[derive(Default)]
pub(super) struct LiveOffsets {
    /// The names of the topics by id, without the internal topics.
    pub(super) names: BTreeMap<TopicId, String>,
    /// Each partition's range from the log start to the high watermark, or `None` if it has no
    /// leader.
    pub(super) offsets: BTreeMap<PartitionId, Option<Range<Offset>>>,
}

/// Reads the offsets of the selected topics, and then asks the cluster for a restore point, which
/// brings the bucket up to date.
pub(super) async fn catch_up(
    session: &Session<'_>,
    filter: &TopicFilter,
) -> Result<LiveOffsets, Error> {
    let read = async || {
        let cluster = session.all_topics().await?;
        let mut live = LiveOffsets::default();
        let mut with_leader = BTreeMap::new();
        for (name, topic) in cluster.topics.iter().filter(|(name, _)| filter.includes(name)) {
            live.names.extend((!topic.internal).then(|| (topic.id, name.clone())));
            for index in (0..).take(topic.partitions.len()) {
                let partition_id = PartitionId::new(topic.id, PartitionIndex(index));
                live.offsets.insert(partition_id, None);
                with_leader.extend(
                    session
                        .leader(name, index)
                        .ok()
                        .map(|_| ((name.as_str(), index), partition_id)),
                );
            }
        }
        let starts = session.offsets(with_leader.keys().copied(), Bound::Start).await?;
        let ends = session.offsets(with_leader.keys().copied(), Bound::HighWatermark).await?;
        for ((name, index), partition_id) in with_leader {
            live.offsets.insert(
                partition_id,
                Some(offset_of(&starts, name, index)?..offset_of(&ends, name, index)?),
            );
        }
        Ok(live)
    };
    let live = session.retrying(Some(&[]), read).await?;
    let mut request = DescribeClusterRequest::default();
    request.unknown_tagged_fields.push(RESTORE_POINT_TAG, Bytes::new());
    let response = async { session.cluster.any_connection().await?.call(&request).await }.await;
    let failure = response.map_or_else(
        |error| Some(error.to_string()),
        |response| {
            let has_failed = response
                .unknown_tagged_fields
                .get(RESTORE_POINT_TAG)
                .is_some_and(|value| value[..] == *b"false");
            let refusal =
                response.error_message.as_deref().filter(|_| !response.error_code.is_ok());
            refusal.or(has_failed.then_some("it failed, or its uploads go on")).map(str::to_owned)
        },
    );
    if let Some(cause) = failure {
        // This is only a warning, because the restore later compares the bucket with the offsets
        // that were read above, and reports what is missing.
        session.meter.warn(format!("the cluster has taken no new restore point: {cause}"));
    }
    Ok(live)
}
