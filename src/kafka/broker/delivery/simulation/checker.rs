//! Checks what the members of a simulated share group, and the readers of its dead-letter topic,
//! observe. It shares no code with delivery.
//!
//! A worker without a session locks a record with a *receipt*, and is then its *holder*. A receipt
//! stays valid when the leader changes. An acknowledgement is *confirmed* once its sender has got a
//! successful response.
//!
//! A *step* is the simulation's count of events, and orders them. Leaders, members and holders are
//! identified by number.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type CheckResult = Result<(), String>;

/// Identifies the lock that one leader has given one member, or one holder, on one record.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockId {
    pub(super) leader: usize,
    pub(super) member: usize,
    pub(super) offset: i64,
}

/// A member's lock on one record, as that member knows it.
#[derive(Debug, Clone, Copy)]
struct Claim {
    member: usize,
    until_ms: i64,
    /// Whether the member has acknowledged the record and has no response yet.
    is_pending: bool,
    /// Whether the member has sent an acknowledgement that ends this lock. Other leaders may then
    /// deliver the next record of its key.
    has_ended: bool,
}

/// The latest receipt of a record. Every leader must respect it.
#[derive(Debug)]
struct Receipt {
    holder: usize,
    step: u64,
    /// `None` once its holder has tried to end it.
    until_ms: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct DeliveryChecker {
    is_ordered: bool,
    /// The committed records, with their keys.
    pub(super) records: BTreeMap<i64, Option<u64>>,
    /// Records that retention or compaction has removed.
    pub(super) removed: BTreeSet<i64>,
    /// The earliest delivery time of each delayed record, by offset.
    pub(super) delays: BTreeMap<i64, i64>,
    /// Records that a member has rejected, or has received in their last allowed delivery attempt.
    pub(super) given_up: BTreeSet<i64>,
    /// The locks, by leader and offset.
    claims: BTreeMap<(usize, i64), Claim>,
    /// The records for which an accept was applied. That includes unconfirmed accepts, which may
    /// take effect too.
    accepted: BTreeSet<i64>,
    /// The step in which an accept was first confirmed.
    confirmed: BTreeMap<i64, u64>,
    /// The step in which a record was first delivered.
    delivered: BTreeMap<i64, u64>,
    /// The latest receipt of each record, by offset.
    receipts: BTreeMap<i64, Receipt>,
    /// The records that have a dead letter.
    dead_lettered: BTreeSet<i64>,
}

/// One record in the response to a fetch.
pub(super) struct Delivery {
    pub(super) leader: usize,
    pub(super) member: usize,
    pub(super) offset: i64,
    /// The step in which the fetch was sent. It was answered in `step`.
    pub(super) requested_in: u64,
    pub(super) step: u64,
    pub(super) now_ms: i64,
    pub(super) until_ms: i64,
}

impl DeliveryChecker {
    pub(super) fn new(is_ordered: bool) -> Self {
        Self { is_ordered, ..Self::default() }
    }

    /// Whether a member has a lock on the record under this leader.
    fn is_held(&self, leader: usize, offset: i64, now_ms: i64) -> bool {
        self.claims
            .get(&(leader, offset))
            .is_some_and(|claim| claim.is_pending || claim.until_ms > now_ms)
    }

    /// Whether the record needs no delivery, because it was accepted, dead-lettered or removed.
    fn is_resolved(&self, offset: i64) -> bool {
        [&self.accepted, &self.dead_lettered, &self.removed].iter().any(|set| set.contains(&offset))
    }

    /// Checks that the record may be delivered now, and notes the member's lock on it. With
    /// `is_ordered`, records with the same key must be delivered one at a time, in offset order.
    pub(super) fn deliver(&mut self, delivery: &Delivery) -> CheckResult {
        let Delivery { leader, member, offset, until_ms, .. } = *delivery;
        let key = *self.records.get(&offset).ok_or(format!("{offset} is no committed record"))?;
        if self.is_held(leader, offset, delivery.now_ms) {
            return Err(format!("{offset} has two owners under one leader"));
        }
        if self
            .live_receipt(offset, delivery.now_ms)
            .is_some_and(|receipt| receipt.step < delivery.requested_in)
        {
            return Err(format!("{offset} has two owners, one with a receipt"));
        }
        if self.confirmed.get(&offset).is_some_and(|step| *step < delivery.requested_in) {
            return Err(format!("{offset} returned after its accept was confirmed"));
        }
        if self.delays.get(&offset).is_some_and(|due_ms| delivery.now_ms < *due_ms) {
            return Err(format!("{offset} was delivered before its time"));
        }
        if self.is_ordered && key.is_some() && !self.removed.contains(&offset) {
            let mut held = self
                .claims
                .iter()
                .filter(|(_, claim)| !claim.has_ended && claim.until_ms > delivery.now_ms);
            if let Some(((_, other), _)) = held.find(|((_, locked), _)| self.records[locked] == key)
            {
                return Err(format!("{offset} was delivered during a lock on {other} of its key"));
            }
            let same = self
                .records
                .iter()
                .filter(|(other, other_key)| **other != offset && **other_key == key);
            for (&other, _) in same {
                let was_delivered =
                    self.delivered.get(&other).is_some_and(|step| *step < delivery.requested_in);
                if self.is_held(leader, other, delivery.now_ms) {
                    return Err(format!("{offset} is in flight beside {other} of its key"));
                } else if other < offset
                    && !self.is_resolved(other)
                    && !self.given_up.contains(&other)
                {
                    return Err(format!("{offset} overtook {other} of its key"));
                } else if other > offset && was_delivered && !self.removed.contains(&other) {
                    return Err(format!("{offset} came after {other} of its key"));
                }
            }
        }
        self.delivered.entry(offset).or_insert(delivery.step);
        self.claims.insert(
            (leader, offset),
            Claim { member, until_ms, is_pending: false, has_ended: false },
        );
        Ok(())
    }

    fn live_receipt(&self, offset: i64, now_ms: i64) -> Option<&Receipt> {
        self.receipts
            .get(&offset)
            .filter(|receipt| receipt.until_ms > Some(now_ms) && !self.is_resolved(offset))
    }

    pub(super) fn issue_receipt(&mut self, delivery: &Delivery) -> CheckResult {
        if self.live_receipt(delivery.offset, delivery.now_ms).is_some() {
            return Err(format!("{} has two owners with receipts", delivery.offset));
        }
        let receipt = Receipt {
            holder: delivery.member,
            step: delivery.step,
            until_ms: Some(delivery.until_ms),
        };
        self.receipts.insert(delivery.offset, receipt);
        Ok(())
    }

    /// Checks that a leader was right to report the holder's receipt as lost.
    pub(super) fn check_receipt_lost(
        &self,
        holder: usize,
        offset: i64,
        now_ms: i64,
    ) -> CheckResult {
        if self.live_receipt(offset, now_ms).is_some_and(|receipt| receipt.holder == holder) {
            return Err(format!("the receipt of {offset} was lost before its time"));
        }
        Ok(())
    }

    /// Checks that the receipt that ended a lock was the record's latest.
    pub(super) fn check_receipt_is_latest(&self, holder: usize, offset: i64) -> CheckResult {
        if self.receipts[&offset].holder != holder {
            return Err(format!("a stale receipt ended a lock on {offset}"));
        }
        Ok(())
    }

    pub(super) fn renew_receipt(&mut self, holder: usize, offset: i64, until_ms: i64) {
        if let Some(receipt) =
            self.receipts.get_mut(&offset).filter(|receipt| receipt.holder == holder)
        {
            receipt.until_ms = receipt.until_ms.map(|old| old.max(until_ms));
        }
    }

    /// Notes that a leader has ended a lock that was held with a receipt.
    pub(super) fn end_receipt(&mut self, lock: LockId, is_accept: bool, now_ms: i64) {
        let LockId { member: holder, offset, .. } = lock;
        self.acknowledge(lock, is_accept, now_ms);
        self.confirm(lock, false, 0);
        self.accepted.extend(is_accept.then_some(offset));
        if let Some(receipt) =
            self.receipts.get_mut(&offset).filter(|receipt| receipt.holder == holder)
        {
            receipt.until_ms = None;
        }
    }

    /// The state of the lock, unless it has been removed or has gone to another member.
    fn claim(&mut self, lock: LockId) -> Option<&mut Claim> {
        self.claims.get_mut(&(lock.leader, lock.offset)).filter(|claim| claim.member == lock.member)
    }

    /// Extends the lock to `until_ms`, unless it has expired.
    pub(super) fn renew(&mut self, lock: LockId, now_ms: i64, until_ms: i64) {
        if let Some(claim) = self.claim(lock).filter(|claim| claim.until_ms > now_ms) {
            claim.until_ms = until_ms.max(claim.until_ms);
        }
    }

    /// Notes that a leader has applied an acknowledgement that ends the lock.
    pub(super) fn acknowledge(&mut self, lock: LockId, is_accept: bool, now_ms: i64) {
        if let Some(claim) = self.claim(lock).filter(|claim| claim.until_ms > now_ms) {
            claim.is_pending = true;
        }
        let own = self
            .claims
            .iter_mut()
            .filter(|((_, offset), claim)| claim.member == lock.member && *offset == lock.offset);
        for (_, claim) in own {
            claim.has_ended = true;
            self.accepted.extend(is_accept.then_some(lock.offset));
        }
    }

    /// Ends the lock. With `is_accept`, the record must not be delivered to a fetch that is sent
    /// after `step`.
    pub(super) fn confirm(&mut self, lock: LockId, is_accept: bool, step: u64) {
        if self.claim(lock).is_some() {
            self.claims.remove(&(lock.leader, lock.offset));
        }
        if is_accept {
            self.confirmed.entry(lock.offset).or_insert(step);
        }
    }

    /// Notes that the acknowledgement of the locked record has failed.
    pub(super) fn refuse(&mut self, lock: LockId) {
        if let Some(claim) = self.claim(lock) {
            claim.is_pending = false;
        }
    }

    /// Expires the member's locks under this leader.
    pub(super) fn disconnect(&mut self, leader: usize, member: usize) {
        let own = self
            .claims
            .iter_mut()
            .filter(|((granted_by, _), claim)| *granted_by == leader && claim.member == member);
        own.for_each(|(_, claim)| claim.until_ms = i64::MIN);
    }

    /// Notes the record's dead letter. Fails if it is a second one, or if the record was never
    /// delivered, given up or removed from the log.
    pub(super) fn dead_letter(&mut self, offset: i64) -> CheckResult {
        let is_removed_job = self.removed.contains(&offset) && self.records.contains_key(&offset);
        if !self.delivered.contains_key(&offset)
            && !self.given_up.contains(&offset)
            && !is_removed_job
        {
            return Err(format!(
                "{offset} has a dead letter, but was neither delivered nor removed"
            ));
        }
        if !self.dead_lettered.insert(offset) {
            return Err(format!("{offset} has two dead letters"));
        }
        Ok(())
    }

    /// Checks, at the end of a run, that no record still needs delivery.
    pub(super) fn finish(&self) -> CheckResult {
        match self.records.keys().find(|offset| !self.is_resolved(**offset)) {
            Some(offset) => Err(format!("{offset} is neither accepted nor dead-lettered")),
            None => Ok(()),
        }
    }
}
