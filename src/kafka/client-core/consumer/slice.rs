//! The committed records in one partition of a response, for callers that send their own fetches.

use super::fetch::{FetchedBatches, fetched};
use super::partition::Position;
use super::{Batch, Isolation, PartitionRequest};
use crate::Error;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use std::sync::Arc;

/// One partition of a fetch response. Clones share the bytes, and are read independently.
#[derive(Debug, Clone)]
pub struct Slice {
    /// The partition's batches in the response.
    fetched: FetchedBatches,
    /// How far this clone has read.
    position: Position,
}

impl Slice {
    /// `data` is the response to a `read_committed` fetch at `offset`. Fails with its error code.
    pub fn new(topic: Arc<str>, offset: Offset, data: PartitionData) -> Result<Self, Error> {
        let topic_id = TopicId::ZERO;
        let last_epoch = LeaderEpoch::NONE;
        let requested = PartitionRequest {
            topic,
            topic_id,
            partition: data.partition_index.0,
            offset,
            last_epoch,
            leader_epoch: LeaderEpoch::NONE,
            is_read_only: false,
        };
        let fetched = fetched(&requested, data, Isolation::ReadCommitted)?;
        Ok(Self { fetched, position: Position::new(offset) })
    }

    /// The size of all its batches.
    pub fn bytes(&self) -> usize {
        self.fetched.bytes
    }

    /// The partition's last stable offset.
    pub fn stable_end(&self) -> Offset {
        self.fetched.end
    }

    /// The offset after the last batch that was returned or skipped, and that batch's epoch.
    pub fn position(&self) -> (Offset, LeaderEpoch) {
        (self.position.next_to_deliver, self.position.leader_epoch)
    }

    /// Returns the next batch, skipping markers and aborted batches. An error ends the slice, and
    /// invalidates its position.
    pub fn next_batch(&mut self, decompressed_bytes_max: usize) -> Option<Result<Batch, Error>> {
        self.fetched.decompressed_bytes_max = decompressed_bytes_max;
        self.fetched.next_batch(&mut self.position)
    }
}
