//! WriteTxnMarkers: appends commit or abort markers to partitions. KIP-98, KIP-1228.
//!
//! Coordinators send it to partition leaders. Operators send it to abort a hanging transaction
//! (KIP-664).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId};

request!(WriteTxnMarkersRequest => WriteTxnMarkersResponse, WriteTxnMarkers, 1..=2, flexible 1);

schema! {
    /// Writes markers.
    struct WriteTxnMarkersRequest {
        /// The markers.
        markers: Vec<WritableTxnMarker>, 0..;
    }

    /// The marker of one transaction.
    struct WritableTxnMarker {
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// True for a commit, false for an abort.
        transaction_result: bool, 0..;
        /// The partitions to write to.
        topics: Vec<WritableTxnMarkerTopic>, 0..;
        /// The leader epoch of the coordinator's partition.
        coordinator_epoch: i32, 0..;
        /// The transaction version: 0 or 1 for the original protocol, 2 for KIP-890.
        transaction_version: i8, 2..;
    }

    /// Partitions of one topic.
    struct WritableTxnMarkerTopic {
        /// The topic.
        name: Str, 0..;
        /// The partitions.
        partition_indexes: Vec<PartitionIndex>, 0..;
    }

    /// The result for each marker.
    struct WriteTxnMarkersResponse {
        /// The results, in request order.
        markers: Vec<WritableTxnMarkerResult>, 0..;
    }

    /// The results for one marker.
    struct WritableTxnMarkerResult {
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The results by topic.
        topics: Vec<WritableTxnMarkerTopicResult>, 0..;
    }

    /// The results for one topic.
    struct WritableTxnMarkerTopicResult {
        /// The topic.
        name: Str, 0..;
        /// The results by partition.
        partitions: Vec<WritableTxnMarkerPartitionResult>, 0..;
    }

    /// The result for one partition.
    struct WritableTxnMarkerPartitionResult {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
    }
}
