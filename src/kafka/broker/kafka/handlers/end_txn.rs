//! EndTxn: commits or aborts a transaction. The response is sent once the coordinator's decision is
//! replicated, and the transaction markers are written afterwards.

use super::transactions;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use purlin_coordinator::txn::{Operation, Producer};

/// First version that knows the error PRODUCER_FENCED (KIP-588).
const FENCED_SINCE: i16 = 2;
/// First version in which the end of a transaction raises the producer's epoch (KIP-890).
const EPOCH_BUMP_SINCE: i16 = 5;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let operation = Operation::End {
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        bumps_epoch: call.version >= EPOCH_BUMP_SINCE,
    };
    match transactions::run_operation(broker, call, &request.transactional_id, operation).await {
        Ok(next) => EndTxnResponse {
            producer_id: next.id,
            producer_epoch: next.epoch,
            ..Default::default()
        },
        Err(error) => {
            let error_code =
                transactions::fenced_error_for_client(error, call.version >= FENCED_SINCE);
            EndTxnResponse { error_code, ..Default::default() }
        }
    }
}
