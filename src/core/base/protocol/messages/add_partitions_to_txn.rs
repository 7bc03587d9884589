//! AddPartitionsToTxn: registers partitions with a transaction. KIP-98.
//!
//! Clients send versions 0 to 3. From version 4, a partition leader sends it for several
//! transactions at once, to add a partition or only to verify that it was added (KIP-890).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId};

request!(
    AddPartitionsToTxnRequest => AddPartitionsToTxnResponse,
    AddPartitionsToTxn, 0..=5, flexible 3
);

schema! {
    /// Adds partitions to transactions.
    struct AddPartitionsToTxnRequest {
        /// The transactions.
        transactions: Vec<AddPartitionsToTxnTransaction>, 4..;
        /// The transactional id.
        v3_and_below_transactional_id: Str, 0..=3;
        /// The producer id.
        v3_and_below_producer_id: ProducerId, 0..=3;
        /// The producer epoch.
        v3_and_below_producer_epoch: ProducerEpoch, 0..=3;
        /// The partitions to add.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic>, 0..=3;
    }

    /// The partitions to add to one transaction.
    struct AddPartitionsToTxnTransaction {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// Whether to check that the partitions are in the transaction, without adding them.
        verify_only: bool, 0..;
        /// The partitions.
        topics: Vec<AddPartitionsToTxnTopic>, 0..;
    }

    /// Partitions of one topic.
    struct AddPartitionsToTxnTopic {
        /// The topic.
        name: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }

    /// The result for each partition.
    struct AddPartitionsToTxnResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// An error that applies to the whole request.
        error_code: ErrorCode, 4..;
        /// The results by transaction.
        results_by_transaction: Vec<AddPartitionsToTxnResult>, 4..;
        /// The results by topic.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult>, 0..=3;
    }

    /// The results for one transaction.
    struct AddPartitionsToTxnResult {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The results by topic.
        topic_results: Vec<AddPartitionsToTxnTopicResult>, 0..;
    }

    /// The results for one topic.
    struct AddPartitionsToTxnTopicResult {
        /// The topic.
        name: Str, 0..;
        /// The results by partition.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult>, 0..;
    }

    /// The result for one partition.
    struct AddPartitionsToTxnPartitionResult {
        /// The partition.
        partition_index: PartitionIndex, 0..;
        /// The error, if any.
        partition_error_code: ErrorCode, 0..;
    }
}
