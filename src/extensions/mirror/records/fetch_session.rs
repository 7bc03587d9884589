//! The client's side of the incremental fetch session (KIP-227) that a mirror has with one broker
//! of its source. This module does no I/O.

use purlin_base::protocol::Str;
use purlin_base::protocol::messages::fetch::{FetchPartition, FetchRequest, ForgottenTopic};
use purlin_base::types::{PartitionId, TopicId};
use purlin_client_core::reader;
use std::collections::BTreeMap;

/// One partition of a request, by the source's name and id for its topic.
#[derive(Clone, PartialEq)]
pub(crate) struct FetchTarget {
    pub(crate) topic: Str,
    pub(crate) topic_id: TopicId,
    /// The partition's entry in the Fetch request.
    pub(crate) row: FetchPartition,
}

/// The state of one fetch session. After a failed request, a new session replaces it.
#[derive(Default)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The number of responses so far. Without a session, it selects the partition that a request
    /// lists first.
    rotation: usize,
    /// The partitions that the last request covers, including those that it omitted as unchanged.
    sent: BTreeMap<PartitionId, FetchTarget>,
}

impl FetchSession {
    /// Builds the next request for the `wanted` partitions. Within a session, it lists only what
    /// has changed since the last request.
    pub(crate) fn request(
        &mut self,
        wanted: BTreeMap<PartitionId, FetchTarget>,
        wait_ms: i32,
        bytes_max: usize,
    ) -> FetchRequest {
        if self.id == 0 {
            self.sent.clear();
        }
        let mut changed: Vec<&FetchTarget> = wanted
            .iter()
            .filter(|(partition_id, partition)| self.sent.get(partition_id) != Some(partition))
            .map(|entry| entry.1)
            .collect();
        // Without a session, the partitions are rotated between requests. The broker serves them in
        // request order, so the last ones could otherwise starve.
        if self.id == 0
            && let Some(first) = self.rotation.checked_rem(changed.len())
        {
            changed.rotate_left(first);
        }
        let rows = changed
            .iter()
            .map(|partition| (&*partition.topic, partition.topic_id, partition.row.clone()));
        let forgotten =
            self.sent.iter().filter(|entry| !wanted.contains_key(entry.0)).map(|(_, partition)| {
                ForgottenTopic {
                    topic: partition.topic.clone(),
                    topic_id: partition.topic_id,
                    partitions: vec![partition.row.partition],
                    ..Default::default()
                }
            });
        let mut request = reader::copier_fetch_request(rows, wait_ms, bytes_max);
        request.session_id = self.id;
        request.session_epoch = self.epoch;
        request.forgotten_topics_data = forgotten.collect();
        self.sent = wanted;
        request
    }

    /// The partitions that the last request covers.
    pub(crate) fn sent(&self) -> &BTreeMap<PartitionId, FetchTarget> {
        &self.sent
    }

    /// Advances the session after a response with this session id. Zero means that there is no
    /// session.
    pub(crate) fn responded(&mut self, id: i32) {
        self.id = id;
        self.rotation = self.rotation.wrapping_add(1);
        self.epoch = if id == 0 { 0 } else { self.epoch % i32::MAX + 1 };
    }
}
