//! The parts of ShareFetch and ShareAcknowledge that only requests with receipts have.
//!
//! Such requests are made for HTTP workers, and use no share session. Each record lock belongs to a
//! *receipt*, a token that the worker gets with the record and presents to acknowledge it.

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout;

use super::request::{Acks, Refusal, ShareRequest};
use crate::delivery::Error;
use crate::delivery::state::{ReceiptAck, ReceiptAckResult};
use crate::limits::delivery::STORE_WAIT_MS;
use purlin_admin_api::receipts::{FetchMode, Holder, RECEIPTS_MAX, Verb};
use purlin_admin_api::tags::RECEIPT_TAG;
use purlin_base::protocol::TaggedFields;
use purlin_base::protocol::messages::share_fetch::AcknowledgementBatch;
use purlin_base::types::PartitionId;

/// What the request's `RECEIPT_TAG` asks for, or `None` if it lacks the tag and so uses a share
/// session. In a ShareAcknowledge the tag is present but empty.
pub(in crate::kafka::handlers) fn mode(tags: &TaggedFields) -> Result<Option<FetchMode>, Refusal> {
    let Some(tag) = tags.get(RECEIPT_TAG) else { return Ok(None) };
    FetchMode::decode(tag).map(Some).ok_or_else(|| Refusal::invalid("the receipt tag is malformed"))
}

/// Reads one batch as an acknowledgement by receipt, or returns `None` if it is malformed. The
/// `Verb` is what to do with the records, and the `Holder` identifies the lock's owner.
fn parse(batch: &AcknowledgementBatch) -> Option<ReceiptAck> {
    let first = batch.first_offset;
    let last = batch.last_offset;
    let [number] = batch.acknowledge_types[..] else { return None };
    let verb = Verb::of_number(number)?;
    let holder = Holder::decode(batch.unknown_tagged_fields.get(RECEIPT_TAG)?)?;
    (first.0 >= 0 && first <= last && last.0 < i64::MAX).then(|| ReceiptAck {
        holder,
        offsets: first..last.next(),
        verb,
    })
}

/// Applies and stores all acknowledgements. Returns, per partition, a byte for each
/// acknowledgement, which is 1 if its receipt is *lost*: it no longer holds the record lock.
pub(in crate::kafka::handlers) async fn acknowledge_receipts(
    scope: &ShareRequest<'_>,
    acks: &Acks,
) -> BTreeMap<PartitionId, Result<Bytes, Refusal>> {
    let mut all = Vec::new();
    for (id, batches) in acks {
        all.push(acknowledge_partition(scope, *id, batches));
    }
    let results = join_all(all).await;
    acks.keys().copied().zip(results).collect_tree()
}

async fn acknowledge_partition(
    scope: &ShareRequest<'_>,
    id: PartitionId,
    batches: &[AcknowledgementBatch],
) -> Result<Bytes, Refusal> {
    scope.resolve(id)?;
    let acks: Option<Vec<_>> = batches.iter().map(parse).collect();
    let acks = acks.filter(|acks| acks.len() <= RECEIPTS_MAX);
    let acks = acks.ok_or_else(|| Refusal::invalid("the receipts are malformed, or too many"))?;
    let stored = async { scope.queue(id).await?.acknowledge_receipts(&acks).await };
    let result = timeout(Duration::from_millis(STORE_WAIT_MS), stored).await;
    match result.unwrap_or(Err(Error::Unavailable)) {
        Ok(results) => Ok(results
            .iter()
            .map(|ack_result| u8::from(*ack_result == ReceiptAckResult::Lost))
            .collect()),
        // The group was deleted, and its locks with it, so every receipt is reported as lost.
        Err(Error::NoState) => Ok(vec![1; acks.len()].into()),
        Err(error) => Err(scope.refusal(id, error)),
    }
}
