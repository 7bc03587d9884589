//! Simulates workers without a share session. For each record that they lock they get a *receipt*,
//! which they present to acknowledge the record. The simulated workers also present receipts late,
//! repeatedly, and to leaders that did not issue them.

use super::{CheckResult, LockId, Ticket, World};
use crate::delivery::state::{ReceiptAck, ReceiptAckResult};
use purlin_admin_api::receipts::{Holder, Verb};
use purlin_base::types::Offset;

/// A worker's proof that it has locked the record at `offset`.
#[derive(Clone, Copy)]
pub(super) struct Receipt {
    /// The id of the leader that issued the receipt.
    pub(super) leader: usize,
    /// The number of the lock's owner. Each fetch of a worker has its own.
    pub(super) holder: usize,
    pub(super) offset: i64,
}

/// An acknowledgement whose response waits until the leader's next call to the store (the share
/// coordinator) has succeeded.
pub(super) struct PendingReceiptAck {
    receipt: Receipt,
    /// What the worker asks for, such as to accept or release the record.
    verb: Verb,
    result: ReceiptAckResult,
    /// Whether the acknowledgement has ended the record's lock at the leader.
    ends_lock: bool,
    now_ms: i64,
    /// The checker's verdict on `result`. It counts only if the leader gets to send `result`.
    outcome: CheckResult,
}

impl World {
    /// Sends random acknowledgements for the workers' receipts to leader `id`.
    pub(super) fn use_receipts(&mut self, id: usize) {
        for receipt in std::mem::take(&mut self.receipts) {
            let verb = match self.below(100) {
                0..40 => None,
                40..50 if self.has_faults => Some(Verb::Release),
                50..56 if self.has_faults => Some(Verb::Reject),
                56..60 if self.has_faults => Some(Verb::Revoke),
                60..75 => Some(Verb::Renew),
                _ => Some(Verb::Accept),
            };
            if let Some(verb) = verb {
                self.acknowledge_receipts(id, receipt, verb);
            }
            if verb.is_none() || self.random.chance(70) {
                self.receipts.push(receipt);
            }
        }
    }

    fn acknowledge_receipts(&mut self, id: usize, receipt: Receipt, verb: Verb) {
        let Receipt { holder, offset, .. } = receipt;
        let now_ms = self.now_ms;
        let offsets = Offset(offset)..Offset(offset + 1);
        let ack = ReceiptAck { holder: Holder(holder as u64), offsets, verb };
        let state = &mut self.leader(id).state;
        let locks = state.counts(Offset::ZERO).acquired;
        let result = state.acknowledge_receipts(&[ack], now_ms).unwrap()[0];
        let ends_lock = state.counts(Offset::ZERO).acquired < locks;
        let outcome = match result {
            ReceiptAckResult::Lost => self.checker.check_receipt_lost(holder, offset, now_ms),
            _ if ends_lock => self.checker.check_receipt_is_latest(holder, offset),
            _ => Ok(()),
        };
        if ends_lock {
            let lock = LockId { leader: id, member: holder, offset };
            self.checker.end_receipt(lock, verb == Verb::Accept, now_ms);
            self.checker.given_up.extend((verb == Verb::Reject).then_some(offset));
        }
        let redeeming = PendingReceiptAck { receipt, verb, result, ends_lock, now_ms, outcome };
        self.leader(id).tickets.push(Ticket::Receipt(redeeming));
    }

    /// Responds to an acknowledgement, after leader `id`'s call to the store (the share
    /// coordinator) has succeeded.
    pub(super) fn redeemed(&mut self, id: usize, redeeming: PendingReceiptAck) {
        let PendingReceiptAck { receipt, verb, result, ends_lock, now_ms, outcome } = redeeming;
        let Receipt { leader, holder, offset } = receipt;
        self.outcomes.push(outcome);
        if ends_lock && leader != id {
            self.reach("a receipt outlives its leader");
        }
        match (result, verb) {
            (ReceiptAckResult::Lost, _) => self.reach("a receipt is lost"),
            (ReceiptAckResult::Undecided, _) => {
                self.reach("a receipt waits for its earlier acknowledgement");
                self.acknowledge_receipts(id, receipt, verb);
            }
            (_, Verb::Accept) => {
                let lock = LockId { leader: id, member: holder, offset };
                self.checker.confirm(lock, true, self.step);
            }
            (_, Verb::Renew) => {
                self.checker.renew_receipt(holder, offset, now_ms + self.policy.lock_ms);
            }
            _ => {}
        }
    }
}
