//! What the handlers of the transaction APIs share.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{read_only, topics};
use crate::limits::GROUP_TOPIC_WAIT_MS;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_coordinator::limits::txn::ID_BYTES_MAX;
use purlin_coordinator::transactions::Transactions;
use purlin_coordinator::txn::{Operation, Producer, Response, TRANSACTIONS_TOPIC};
use std::time::Duration;
use tokio::time::Instant;

/// The first version of FindCoordinator that librdkafka does not send.
const FIND_BATCHED_SINCE: i16 = 4;

/// This node's transaction coordinator. It fails without a metadata quorum, because the majority
/// may have moved this node's transactional ids to another node.
pub(super) fn coordinator(broker: &Broker) -> Result<&Transactions, ErrorCode> {
    if read_only::is_without_quorum(broker) {
        return Err(ErrorCode::NotCoordinator);
    }
    Ok(broker.context.coordinators.transactions())
}

/// Runs an operation on a transactional id that this node coordinates, and returns the producer id
/// and epoch that the client uses from then on.
pub(super) async fn run_operation(
    broker: &Broker,
    call: &Call,
    id: &Str,
    operation: Operation,
) -> Result<Producer, ErrorCode> {
    let transactions = coordinator(broker)?;
    let connection = Some(&**call.producer_connection());
    let mut response = transactions.call(id, &operation, None, connection).await?;
    if response == Response::NeedsProducerId {
        let fresh = broker.producer_ids.next(&broker.context).await?;
        response = transactions.call(id, &operation, Some(fresh), connection).await?;
    }
    match response {
        Response::Done(producer) => Ok(producer),
        other => unreachable!("{operation:?} returned an unexpected result: {other:?}"),
    }
}

/// Replaces `PRODUCER_FENCED` for versions that predate it (KIP-588).
pub(super) fn fenced_error_for_client(error: ErrorCode, knows_fenced: bool) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// Replaces `TRANSACTION_ABORTABLE` for versions that predate it (KIP-890).
pub(super) fn abortable_error_for_client(error: ErrorCode, knows_abortable: bool) -> ErrorCode {
    match error {
        ErrorCode::TransactionAbortable if !knows_abortable => ErrorCode::InvalidTxnState,
        other => other,
    }
}

/// The FindCoordinator error for a transactional id that is too long, or `None` if `id` fits. The
/// code is one on which clients of this request version stop retrying.
pub(super) fn refusal(version: i16, id: &str) -> Option<(ErrorCode, String)> {
    if id.len() <= ID_BYTES_MAX {
        return None;
    }
    // The versions that librdkafka sends get an authorisation error, because librdkafka then stops
    // and prints the message. It retries every other code until it times out.
    let code = if version < FIND_BATCHED_SINCE {
        ErrorCode::TransactionalIdAuthorizationFailed
    } else {
        ErrorCode::InvalidRequest
    };
    Some((code, format!("a transactional id may have {ID_BYTES_MAX} bytes")))
}

/// Creates `__transaction_state` on first use, and waits a little for its leaders.
pub(super) async fn ensure_topic(broker: &Broker) {
    let context = &broker.context;
    let transactions = context.coordinators.transactions();
    if context.metadata.image().topic_by_name(TRANSACTIONS_TOPIC).is_some() {
        return;
    }
    match transactions.ensure_topic().await {
        Ok(()) => {
            let deadline = Instant::now() + Duration::from_millis(GROUP_TOPIC_WAIT_MS);
            topics::wait_until_served(context, &[TRANSACTIONS_TOPIC.to_owned()], deadline).await;
        }
        Err(error) => purlin_base::info!(%error, "the transaction state topic was not created yet"),
    }
}
