//! Applies the acknowledgements of HTTP callers to a share-partition. Each acknowledgement is
//! independent of the others, and may be repeated.
//!
//! Such a caller has no share session. It gets a *receipt* for each record that is locked for it.
//! The receipt names the lock's *holder*, which is a random id of that delivery. The *store* is the
//! share coordinator, which makes the state durable. A *run* is a range of consecutive offsets with
//! the same state.

use super::runs::{Owner, State};
use super::{AckError, AckKind, SharePartition};
use purlin_admin_api::receipts::{Holder, Verb};
use purlin_base::types::Offset;
use std::ops::Range;

/// An acknowledgement by receipt. It applies to those offsets that the holder still has locked.
#[derive(Debug, Clone)]
pub(crate) struct ReceiptAck {
    pub(crate) holder: Holder,
    pub(crate) offsets: Range<Offset>,
    /// What to do with the records, such as accepting or releasing them.
    pub(crate) verb: Verb,
}

/// The result for an acknowledgement's first offset. It may be reported only once the next call to
/// the store has succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReceiptAckResult {
    /// The acknowledgement has taken effect, or it accepts a record that is already finished.
    Done,
    /// The holder no longer has the lock.
    Lost,
    /// An earlier change of the record is not durable yet, and is undone if storing it fails, so
    /// the result is not known. The acknowledgement must be applied again after the next call to
    /// the store.
    Undecided,
}

impl SharePartition {
    /// Applies `acks` in order, and returns a result for each. If they include a renewal and the
    /// group does not allow renewals, this fails without applying any of them.
    pub(crate) fn acknowledge_receipts(
        &mut self,
        acks: &[ReceiptAck],
        now_ms: i64,
    ) -> Result<Vec<ReceiptAckResult>, AckError> {
        if !self.policy.may_renew && acks.iter().any(|ack| ack.verb == Verb::Renew) {
            return Err(AckError::RenewDisabled);
        }
        let results = acks.iter().map(|ack| self.acknowledge_receipt(ack, now_ms)).collect();
        self.compact_runs();
        Ok(results)
    }

    fn acknowledge_receipt(&mut self, ack: &ReceiptAck, now_ms: i64) -> ReceiptAckResult {
        let owner = Owner::receipt(ack.holder);
        let result = self.result_of(ack);
        let kind = match ack.verb {
            Verb::Gap => AckKind::Gap,
            Verb::Accept => AckKind::Accept,
            Verb::Release => AckKind::Release,
            Verb::Reject => AckKind::Reject,
            Verb::Renew => AckKind::Renew,
            Verb::Revoke => {
                self.runs.update(&[(ack.offsets.clone(), ())], |run, ()| run.revoke(owner));
                return ReceiptAckResult::Done;
            }
        };
        self.apply(owner, &[(ack.offsets.clone(), kind)], now_ms);
        result
    }

    fn result_of(&self, ack: &ReceiptAck) -> ReceiptAckResult {
        let owner = Owner::receipt(ack.holder);
        let offset = ack.offsets.start;
        let is_accept = ack.verb == Verb::Accept;
        let Some(run) = self.runs.overlapping(&(offset..offset.next())).first() else {
            let is_durably_finished =
                offset < self.runs.end() && self.waiting.get(offset).is_none();
            return if is_accept && is_durably_finished {
                ReceiptAckResult::Done
            } else {
                ReceiptAckResult::Lost
            };
        };
        if run.lock_of(owner).is_some() {
            ReceiptAckResult::Done
        } else if run.undo.is_some_and(|undo| undo.lock.is_held_by(owner))
            || (is_accept && run.state == State::Finished)
        {
            ReceiptAckResult::Undecided
        } else {
            ReceiptAckResult::Lost
        }
    }
}
