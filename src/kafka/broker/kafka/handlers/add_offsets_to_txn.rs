//! AddOffsetsToTxn: adds the partition that holds a group's offsets to a transaction.

use super::transactions;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use purlin_coordinator::txn::{Operation, Producer};

/// The first version that knows `PRODUCER_FENCED`.
const FENCED_SINCE: i16 = 2;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let error = add(broker, call, request).await.err().unwrap_or(ErrorCode::None);
    let error_code = transactions::fenced_error_for_client(error, call.version >= FENCED_SINCE);
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

async fn add(
    broker: &Broker,
    call: &Call,
    request: AddOffsetsToTxnRequest,
) -> Result<Producer, ErrorCode> {
    let coordinator = transactions::coordinator(broker)?;
    let coordinators = &broker.context.coordinators;
    // The offsets topic is created if it is missing, because a producer sends this request before
    // it looks for the group's coordinator, which would otherwise create it.
    coordinators.ensure_topic().await.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let operation = Operation::Add {
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        partitions: vec![coordinator.offsets_partition(&request.group_id)?],
    };
    transactions::run_operation(broker, call, &request.transactional_id, operation).await
}
