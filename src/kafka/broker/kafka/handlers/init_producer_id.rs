//! InitProducerId: a fresh id for an idempotent producer, or the next epoch of a transactional id
//! (KIP-98, KIP-360).

use super::transactions;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{ProducerEpoch, ProducerId};
use purlin_coordinator::txn::record::State;
use purlin_coordinator::txn::{Operation, Producer, Response};
use purlin_metadata::Draft;

/// First version that knows the error PRODUCER_FENCED (KIP-588).
const FENCED_SINCE: i16 = 4;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    match allocate(broker, call, &request).await {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..Default::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: transactions::fenced_error_for_client(error, call.version >= FENCED_SINCE),
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            ..Default::default()
        },
    }
}

/// Returns the producer id and epoch that the client is to use.
async fn allocate(
    broker: &Broker,
    call: &Call,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    // A producer knows both its id and its epoch, or neither.
    let knows_id = request.producer_id != ProducerId::NONE;
    if knows_id != (request.producer_epoch != ProducerEpoch::NONE) {
        return Err(ErrorCode::InvalidRequest);
    }
    match &request.transactional_id {
        // Without a transaction the old id and epoch don't matter: a new id is always safe.
        None => {
            let id = broker.producer_ids.next(&broker.context).await?;
            Ok(Producer { id, epoch: ProducerEpoch::ZERO })
        }
        Some(id) if id.is_empty() => Err(ErrorCode::InvalidRequest),
        Some(id)
            if !broker
                .context
                .coordinators
                .admits_transactional_id(id, call.owner(&call.client_host)) =>
        {
            Err(ErrorCode::PolicyViolation)
        }
        Some(id) => {
            // This is the id and epoch that the producer has used so far (KIP-360).
            let held = Producer { id: request.producer_id, epoch: request.producer_epoch };
            let timeout_ms = request.transaction_timeout_ms;
            let held = knows_id.then_some(held);
            // A tool aborts a transaction by fencing its producer. A producer that restarts does
            // the same, which is routine, and no event.
            let is_tool = !knows_id && call.conduct.is_tool(call.client_id.as_deref());
            let open = if is_tool { open_transaction(broker, id).await } else { None };
            let init = Operation::Init { timeout_ms, held };
            let result = transactions::run_operation(broker, call, id, init).await;
            if let (Some(producer), Ok(_) | Err(ErrorCode::ConcurrentTransactions)) = (open, result)
            {
                let draft = Draft::new(kind::TRANSACTION_ABORTED, SubjectKind::Transaction, id);
                events::record(broker, call, draft.detail(format!("producer {producer}")));
            }
            result
        }
    }
}

/// The producer of the id's open transaction, if it has one.
async fn open_transaction(broker: &Broker, id: &Str) -> Option<ProducerId> {
    let coordinator = transactions::coordinator(broker).ok()?;
    match coordinator.call(id, &Operation::Describe, None, None).await {
        Ok(Response::Described(stored)) if stored.state == State::Ongoing => {
            Some(stored.producer_id)
        }
        _ => None,
    }
}
