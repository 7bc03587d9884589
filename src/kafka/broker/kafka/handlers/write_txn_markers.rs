//! WriteTxnMarkers: lets an operator end a hanging transaction (KIP-664). Transaction coordinators
//! do not use this API, but send their markers over the port for calls between nodes.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{events, topics, writability};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use purlin_base::types::PartitionIndex;
use purlin_metadata::Draft;
use purlin_replication::partition::Marker;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut response = WriteTxnMarkersResponse::default();
    for requested in &request.markers {
        let mut result =
            WritableTxnMarkerResult { producer_id: requested.producer_id, ..Default::default() };
        for topic in &requested.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for &partition_index in &topic.partition_indexes {
                partitions.push(WritableTxnMarkerPartitionResult {
                    partition_index,
                    error_code: write(broker, call, requested, &topic.name, partition_index).await,
                    ..Default::default()
                });
            }
            let name = topic.name.clone();
            result.topics.push(WritableTxnMarkerTopicResult {
                name,
                partitions,
                ..Default::default()
            });
        }
        response.markers.push(result);
    }
    response
}

/// Writes the requested marker to one partition, and returns that partition's error code.
async fn write(
    broker: &Broker,
    call: &Call,
    requested: &WritableTxnMarker,
    topic: &str,
    index: PartitionIndex,
) -> ErrorCode {
    let Some(name) = topics::topic_partition(topic, index) else {
        return ErrorCode::UnknownTopicOrPartition;
    };
    if requested.producer_id.0 < 0 || !requested.producer_epoch.is_known() {
        return ErrorCode::InvalidRequest;
    }
    if let Err(failure) = writability::check_writable(&broker.context.metadata.image(), &name.topic)
    {
        return failure.code;
    }
    let marker = Marker {
        producer_id: requested.producer_id,
        producer_epoch: requested.producer_epoch,
        commit: requested.transaction_result,
        coordinator_epoch: requested.coordinator_epoch,
        bumps_epoch: requested.transaction_version >= 2,
    };
    let code = broker.context.coordinators.transactions().write_marker(&marker, &name).await;
    if code == ErrorCode::None {
        purlin_base::warn!(partition = %name, ?marker, "a client wrote a transaction marker");
        let draft = Draft::new(kind::TRANSACTION_ABORTED, SubjectKind::Topic, topic)
            .detail(format!("partition {index}, producer {}", marker.producer_id))
            .became(Some(if marker.commit { "committed" } else { "aborted" }));
        events::record(broker, call, draft);
    }
    code
}
