//! EndTxn: answered once the decision is replicated. The markers follow.

use super::transactions;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use purlin_coordinator::txn::{Operation, Producer};

const FENCED_SINCE: i16 = 2;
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
