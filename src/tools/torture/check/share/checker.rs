//! Checks the guarantees of a share group against what its clients saw in a torture run.
//!
//! A queue is a topic with its share group and dead-letter topic, and a job is one of its records.
//! A dead letter (or letter) is the record that a failed job leaves in the dead-letter topic. A
//! receipt is the token with which an HTTP worker holds a job's lock.
//!
//! Invariant: a violation is reported only if it is certain. An acknowledgement without a definite
//! outcome may have applied. A lock is known to be held only while it has not expired, its session
//! is known to be alive, and either the leader epoch is known not to have changed or the cluster
//! stores the lock durably. A lock with a receipt is held until it expires.
//!
//! Times are in microseconds.

use super::events::{Ack, Event, Job, Queue, RecordPosition, Session};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// The tolerance for the rounding of timers, in microseconds.
const TIMER_SLACK_US: u64 = 50_000;

/// How long after the start of its epoch a leader may still be setting up its delivery state, in
/// microseconds.
const EPOCH_SLACK_US: u64 = 500_000;

/// The rule that a history violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The group's start offset moved past a record that was neither accepted nor dead-lettered.
    Unfinished,
    /// Two deliveries of a record held its lock at the same time.
    TwoOwners,
    /// A receipt was refused although its lock had not expired.
    ReceiptLost,
    /// A record was delivered after a confirmed accept or reject.
    Returned,
    /// Records with the same key were delivered out of order, or at the same time.
    KeyOrder,
    /// A record was delivered within its back-off, or beyond the delivery limit.
    BadRetry,
    /// A record has more than one dead letter.
    DeadLetterTwice,
    /// A dead letter has no cause, or carries another record's value.
    WrongDeadLetter,
    /// A record of an aborted transaction was delivered.
    AbortedDelivered,
    /// A delivered record is not the committed record at its offset.
    WrongRecord,
    /// A delayed record was delivered before it was due.
    Early,
    /// A job was written to its queue again more often than it has dead letters.
    RedrivenTwice,
    /// The final redrive, which writes each dead letter's job to its queue again, missed a job.
    NotRedriven,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) kind: Kind,
    /// The entries that show it. An entry is the index of an event in the history.
    pub(crate) entries: Vec<u64>,
    pub(crate) what: String,
}

struct Delivery {
    entry: u64,
    job: Job,
    /// The delivery count that the broker reported.
    count: i16,
    session: Session,
    node: i32,
    /// When the client sent the request that got the record.
    requested: u64,
    /// When the client received the record.
    received: u64,
}

struct Acknowledgement {
    entry: u64,
    ack: Ack,
    session: Session,
    sent: u64,
    /// When the acknowledgement was confirmed: the broker reported its success to the client.
    confirmed: Option<u64>,
    is_refused: bool,
    /// When its receipt was reported as lost.
    lost: Option<u64>,
}

/// The final state of a queue, after its group has finished all jobs.
struct Drained {
    entry: u64,
    /// The group's final start offset in each partition.
    ends: Vec<i64>,
    records: BTreeMap<RecordPosition, Job>,
    /// The dead letters of each record. Each has the delivery count, and a job's id if the letter
    /// carries that job's value.
    dead_letters: BTreeMap<RecordPosition, Vec<(i16, Option<u64>)>>,
}

impl Drained {
    /// Checks that, after the final redrive, each job is in its topic once, and once more for each
    /// of its dead letters.
    fn check_redriven(&self, report_violation: &mut impl FnMut(Kind, &[u64], String)) {
        let mut jobs = BTreeMap::<u64, (RecordPosition, usize, usize)>::new();
        for &(at, id, _) in self.records.values() {
            let (_, records, letters) = jobs.entry(id).or_insert((at, 0, 0));
            *records += 1;
            *letters += self.dead_letters.get(&at).map_or(0, Vec::len);
        }
        for (at, records, letters) in jobs.into_values().filter(|job| job.1 != job.2 + 1) {
            let kind = if records > letters { Kind::RedrivenTwice } else { Kind::NotRedriven };
            report_violation(
                kind,
                &[self.entry],
                format!(
                    "{} was redriven {} times for {letters} letters",
                    describe_position(at),
                    records - 1
                ),
            );
        }
    }
}

/// A queue and a partition.
type QueuePartition = (u8, i32);

/// The events of the workload `share`, indexed for the checks.
#[derive(Default)]
pub(crate) struct History {
    queues: BTreeMap<u8, Queue>,
    /// The jobs whose writes were acknowledged, each with its entry. A `Job` is a tuple of the
    /// record's position, id and key.
    written: BTreeMap<RecordPosition, (u64, Job)>,
    /// The ids of the jobs in aborted transactions.
    aborted: BTreeSet<u64>,
    /// The time at which each delayed job is due, by its id.
    delays: BTreeMap<u64, u64>,
    deliveries: BTreeMap<RecordPosition, Vec<Delivery>>,
    acks: BTreeMap<RecordPosition, Vec<Acknowledgement>>,
    /// The latest time at which each session is known to have lived.
    last_alive_at: BTreeMap<Session, u64>,
    /// A time span in which a node certainly led a partition, by partition, node and epoch.
    leader_epochs: BTreeMap<(QueuePartition, i32, i32), (u64, u64)>,
    /// The processes that use receipts.
    receipt_users: BTreeSet<u32>,
    /// The final state of each queue, by its number.
    drained: BTreeMap<u8, Drained>,
}

fn describe_position((queue, partition, offset): RecordPosition) -> String {
    format!("offset {offset} of partition {partition} of queue {queue}")
}

impl History {
    pub(crate) fn add(&mut self, entry: u64, event: Event) {
        match event {
            Event::Created(queue) => drop(self.queues.insert(queue.number, queue)),
            Event::Written(jobs) => {
                self.written.extend(jobs.iter().map(|job| (job.0, (entry, *job))))
            }
            Event::Aborted(ids) => self.aborted.extend(ids),
            Event::Delayed { id, until } => drop(self.delays.insert(id, until)),
            Event::Acquired { session, node, requested, received, jobs } => {
                self.record_session_alive(session, requested);
                for (job, count) in jobs {
                    let delivery =
                        Delivery { entry, job, count, session, node, requested, received };
                    self.deliveries.entry(job.0).or_default().push(delivery);
                }
            }
            Event::Acknowledging { session, sent, acks } => {
                for (at, ack) in acks {
                    let confirmed = None;
                    let is_refused = false;
                    let acknowledgement = Acknowledgement {
                        entry,
                        ack,
                        session,
                        sent,
                        confirmed,
                        is_refused,
                        lost: None,
                    };
                    self.acks.entry(at).or_default().push(acknowledgement);
                }
            }
            Event::Acknowledged { session, received, confirmed, refused } => {
                let confirmed = confirmed.into_iter().map(|at| (at, Some(received)));
                for (at, confirmed) in confirmed.chain(refused.into_iter().map(|at| (at, None))) {
                    let mut acks = self.acks.get_mut(&at).into_iter().flatten();
                    let Some(ack) = acks.rfind(|ack| ack.session == session) else { continue };
                    (ack.confirmed, ack.is_refused) = (confirmed, confirmed.is_none());
                    let sent = ack.sent;
                    if confirmed.is_some() {
                        self.record_session_alive(session, sent);
                    }
                }
            }
            Event::UsesReceipts(process) => drop(self.receipt_users.insert(process)),
            Event::Lost { session, received, jobs } => {
                for at in jobs {
                    let mut acks = self.acks.get_mut(&at).into_iter().flatten();
                    if let Some(ack) = acks.rfind(|ack| ack.session == session) {
                        ack.lost = Some(received);
                    }
                }
            }
            Event::Led { queue, partition, node, epoch, asked, received } => {
                let leader_epoch = self.leader_epochs.entry(((queue, partition), node, epoch));
                leader_epoch.and_modify(|span| span.1 = asked).or_insert((received, asked));
            }
            Event::Drained { queue, ends, records, dead_letters: letters } => {
                let records = records.into_iter().map(|job| (job.0, job)).collect_tree();
                let mut dead_letters: BTreeMap<RecordPosition, Vec<_>> = BTreeMap::new();
                for (at, count, copy) in letters {
                    dead_letters.entry(at).or_default().push((count, copy));
                }
                self.drained.insert(queue, Drained { entry, ends, records, dead_letters });
            }
        }
    }

    fn record_session_alive(&mut self, session: Session, time: u64) {
        let last = self.last_alive_at.entry(session).or_default();
        *last = time.max(*last);
    }

    /// How many records were acknowledged to their writers, and how many deliveries there were.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.written.len() as u64, self.deliveries.values().map(|all| all.len() as u64).sum())
    }

    pub(crate) fn violations(&self) -> Vec<Violation> {
        let mut all = Vec::new();
        let mut report_violation = |kind, entries: &[u64], what| {
            all.push(Violation { kind, entries: entries.to_vec(), what });
        };
        for (at, deliveries) in &self.deliveries {
            let Some(queue) = self.queues.get(&at.0) else { continue };
            self.check_deliveries(queue, *at, deliveries, &mut report_violation);
        }
        for queue in self.queues.values() {
            let drained = self.drained.get(&queue.number);
            if let Some(drained) = drained {
                self.check_finished(queue, drained, &mut report_violation);
                self.check_dead_letters(queue, drained, &mut report_violation);
                if queue.has_waiting_jobs && !queue.is_compacted {
                    drained.check_redriven(&mut report_violation);
                }
            }
            if queue.is_ordered {
                self.check_order(queue, drained, &mut report_violation);
            }
        }
        all
    }

    fn acks_of(&self, at: RecordPosition) -> impl Iterator<Item = &Acknowledgement> {
        self.acks.get(&at).into_iter().flatten()
    }

    fn deliveries_of(&self, at: RecordPosition) -> impl Iterator<Item = &Delivery> + Clone {
        self.deliveries.get(&at).into_iter().flatten()
    }

    /// The earliest time at which an acknowledgement of the kind `ack` may have applied to the
    /// record.
    fn earliest_possible_ack(&self, at: RecordPosition, ack: Ack) -> Option<u64> {
        self.acks_of(at)
            .filter(|acknowledgement| acknowledgement.ack == ack && !acknowledgement.is_refused)
            .map(|acknowledgement| acknowledgement.sent)
            .min()
    }

    /// Whether `node` certainly led the partition in one epoch from `from` to `to`. A negative
    /// `node` stands for any.
    fn had_stable_leader(&self, at: RecordPosition, node: i32, from: u64, to: u64) -> bool {
        let partition = (at.0, at.1);
        let last_node = if node < 0 { i32::MAX } else { node };
        let mut leader_epochs = self
            .leader_epochs
            .range((partition, node, i32::MIN)..=(partition, last_node, i32::MAX));
        leader_epochs.any(|(_, (first, last))| first + EPOCH_SLACK_US <= from && to <= *last)
    }

    fn has_receipt(&self, current: &Delivery) -> bool {
        self.receipt_users.contains(&current.session.0)
    }

    /// Looks for a report that the receipt of the delivery `current` was lost before its lock
    /// expired. Returns the accept or renewal that got this report. Releases, rejects and renewals
    /// after an accept are skipped, because an earlier attempt or that accept may have ended the
    /// lock.
    fn find_early_receipt_loss(
        &self,
        queue: &Queue,
        current: &Delivery,
    ) -> Option<&Acknowledgement> {
        let at = current.job.0;
        let expiry = current.requested + queue.lock_ms * 1_000;
        self.acks_of(at).filter(|ack| ack.session == current.session).find(|ack| {
            let Some(lost) = ack.lost.filter(|lost| lost + TIMER_SLACK_US < expiry) else {
                return false;
            };
            match ack.ack {
                Ack::Accept => true,
                Ack::Renew => {
                    self.earliest_possible_ack(at, Ack::Accept).is_none_or(|sent| sent > lost)
                }
                Ack::Release | Ack::Reject => false,
            }
        })
    }

    /// The time until which a delivery certainly kept its lock, provided that the leader did not
    /// change.
    fn held_until(&self, queue: &Queue, current: &Delivery) -> u64 {
        let expiry = (current.requested + queue.lock_ms * 1_000).saturating_sub(TIMER_SLACK_US);
        let session_acks = self.acks_of(current.job.0).filter(|ack| ack.session == current.session);
        let ends =
            session_acks.filter(|ack| ack.ack != Ack::Renew && ack.sent >= current.requested);
        let alive = self.last_alive_at.get(&current.session).copied().unwrap_or_default();
        let limit = if self.has_receipt(current) { expiry } else { expiry.min(alive) };
        ends.map(|ack| ack.sent).fold(limit, u64::min)
    }

    /// Whether two deliveries from one partition certainly held their locks at the same time.
    fn locks_overlap(&self, queue: &Queue, a: &Delivery, b: &Delivery) -> bool {
        let both_received = a.received.max(b.received);
        // The cluster stores the locks of keyed jobs in an ordered queue with waiting jobs, so
        // those locks survive a change of leader.
        let is_stored = queue.has_waiting_jobs && queue.is_ordered && a.job.2.is_some();
        // A lock with a receipt excludes an ordinary member's delivery only if that member fetched
        // after the receipt was received. A deposed leader may still serve an earlier fetch.
        let excludes = |first: &Delivery, second: &Delivery| {
            self.has_receipt(first)
                && (self.has_receipt(second) || first.received < second.requested)
        };
        let may_share_node = a.node == b.node || self.has_receipt(a) || self.has_receipt(b);
        both_received < self.held_until(queue, a).min(self.held_until(queue, b))
            && (is_stored
                || excludes(a, b)
                || excludes(b, a)
                || may_share_node
                    && self.had_stable_leader(
                        a.job.0,
                        a.node.max(b.node),
                        a.requested.min(b.requested),
                        both_received,
                    ))
    }

    fn check_deliveries(
        &self,
        queue: &Queue,
        at: RecordPosition,
        deliveries: &[Delivery],
        report_violation: &mut impl FnMut(Kind, &[u64], String),
    ) {
        let drained = self.drained.get(&at.0);
        let stored = drained.and_then(|drained| drained.records.get(&at));
        let stored = stored.or(self.written.get(&at).map(|(_, job)| job));
        let end = drained.and_then(|drained| drained.ends.get(usize::try_from(at.1).ok()?));
        let must_be_stored = !queue.is_compacted && end.is_some_and(|end| at.2 < *end);
        for (index, current) in deliveries.iter().enumerate() {
            let mut report = |kind, other: Option<u64>, what: &str| {
                let entries: Vec<u64> = other.into_iter().chain([current.entry]).collect();
                report_violation(kind, &entries, format!("{} {what}", describe_position(at)));
            };
            if self.aborted.contains(&current.job.1) {
                report(Kind::AbortedDelivered, None, "was delivered, but its transaction aborted");
            } else if stored.map_or(must_be_stored, |job| *job != current.job) {
                report(Kind::WrongRecord, None, "was delivered as a record that is not there");
            }
            if queue.has_waiting_jobs
                && self
                    .delays
                    .get(&current.job.1)
                    .is_some_and(|until| current.received + TIMER_SLACK_US < *until)
            {
                report(Kind::Early, None, "was delivered before its time");
            }
            if current.count > queue.delivery_limit {
                report(Kind::BadRetry, None, "was delivered more often than the limit");
            }
            if let Some(other) = deliveries[..index]
                .iter()
                .find(|delivery| self.locks_overlap(queue, delivery, current))
            {
                report(Kind::TwoOwners, Some(other.entry), "was locked twice at once");
            }
            if let Some(ack) = self.find_early_receipt_loss(queue, current) {
                report(Kind::ReceiptLost, Some(ack.entry), "lost its receipt within its lock");
            }
            for ack in self.acks_of(at) {
                if ack.confirmed.is_none_or(|confirmed| confirmed >= current.requested) {
                    continue;
                }
                let is_early = current.received + TIMER_SLACK_US
                    < ack.sent + queue.backoff_ms * 1_000
                    && self.had_stable_leader(at, current.node, ack.sent, current.received);
                let (kind, what) = match ack.ack {
                    Ack::Accept => (Kind::Returned, "was delivered after a confirmed accept"),
                    Ack::Reject => (Kind::Returned, "was delivered after a confirmed reject"),
                    Ack::Release if is_early => (Kind::BadRetry, "was delivered in its back-off"),
                    Ack::Release | Ack::Renew => continue,
                };
                report(kind, Some(ack.entry), what);
            }
        }
    }

    /// The queue's jobs that are known to be committed, each with its entry. Either their write was
    /// acknowledged, or they were found below the group's final start offsets.
    fn committed_jobs(
        &self,
        queue: &Queue,
        drained: Option<&Drained>,
    ) -> BTreeMap<RecordPosition, (u64, Job)> {
        let mut all = self.written.clone();
        all.retain(|at, _| at.0 == queue.number);
        if let Some(drained) = drained {
            for (at, job) in &drained.records {
                let end = usize::try_from(at.1).ok().and_then(|index| drained.ends.get(index));
                if end.is_some_and(|end| at.2 < *end) {
                    all.entry(*at).or_insert((drained.entry, *job));
                }
            }
        }
        all
    }

    /// The jobs that some leader may have compacted away before their delivery.
    fn maybe_compacted_jobs(&self, queue: &Queue, drained: &Drained) -> BTreeSet<RecordPosition> {
        let latest: BTreeMap<_, i64> =
            drained.records.values().map(|(at, _, key)| ((at.1, *key), at.2)).collect_tree();
        let mut all = self.committed_jobs(queue, Some(drained));
        all.retain(|at, (_, (_, _, key))| {
            queue.is_compacted && latest.get(&(at.1, *key)).is_some_and(|last| *last > at.2)
        });
        all.into_keys().collect_tree()
    }

    /// Checks that each committed job was accepted or dead-lettered, unless compaction may have
    /// removed it.
    fn check_finished(
        &self,
        queue: &Queue,
        drained: &Drained,
        report_violation: &mut impl FnMut(Kind, &[u64], String),
    ) {
        let replaced = self.maybe_compacted_jobs(queue, drained);
        for (at, (entry, _)) in self.committed_jobs(queue, Some(drained)) {
            let is_finished = self.earliest_possible_ack(at, Ack::Accept).is_some()
                || drained.dead_letters.contains_key(&at);
            if !replaced.contains(&at) && !is_finished {
                let last = self.deliveries_of(at).last().map(|delivery| delivery.entry);
                let entries = [Some(entry), last, self.acks_of(at).last().map(|ack| ack.entry)];
                let what =
                    format!("{} was neither accepted nor dead-lettered", describe_position(at));
                report_violation(
                    Kind::Unfinished,
                    &entries.into_iter().flatten().collect::<Vec<_>>(),
                    what,
                );
            }
        }
    }

    fn check_dead_letters(
        &self,
        queue: &Queue,
        drained: &Drained,
        report_violation: &mut impl FnMut(Kind, &[u64], String),
    ) {
        let replaced = self.maybe_compacted_jobs(queue, drained);
        for (at, letters) in &drained.dead_letters {
            let acks = self.acks_of(*at).map(|ack| ack.entry);
            let entries: Vec<u64> = acks.chain([drained.entry]).collect();
            let mut report = |kind, what: &str| {
                report_violation(kind, &entries, format!("{} {what}", describe_position(*at)))
            };
            let &[(count, copy)] = letters.as_slice() else {
                report(Kind::DeadLetterTwice, &format!("has {} dead letters", letters.len()));
                continue;
            };
            // A job that compaction may have removed can be dead-lettered without a reject. Any job
            // that is gone from a compacted topic counts, because `replaced` lacks those whose
            // write was never acknowledged.
            let is_removed =
                replaced.contains(at) || (queue.is_compacted && !drained.records.contains_key(at));
            if count < queue.delivery_limit
                && self.earliest_possible_ack(*at, Ack::Reject).is_none()
                && !is_removed
            {
                report(
                    Kind::WrongDeadLetter,
                    "was dead-lettered below the limit, and not rejected",
                );
            }
            let id = drained.records.get(at).map(|job| job.1);
            let must_copy = queue.copies_records && !queue.is_compacted;
            if id.is_some() && copy != id && (copy.is_some() || must_copy) {
                report(Kind::WrongDeadLetter, "has a dead letter without its value");
            }
            // Only an accept that was confirmed while its lock was held contradicts a dead letter,
            // because the broker also confirms a late accept of a record that is already finished,
            // for example by being dead-lettered.
            let is_in_time = |ack: &Acknowledgement| {
                let Some(confirmed) = ack.confirmed else { return false };
                self.deliveries_of(*at).any(|current| {
                    current.session == ack.session
                        && current.received <= ack.sent
                        && self.held_until(queue, current) == ack.sent
                        && confirmed + TIMER_SLACK_US < current.requested + queue.lock_ms * 1_000
                        && (self.has_receipt(current)
                            || self.had_stable_leader(
                                *at,
                                current.node,
                                current.requested,
                                confirmed,
                            ))
                })
            };
            if self.acks_of(*at).any(|ack| ack.ack == Ack::Accept && is_in_time(ack)) {
                report(Kind::WrongDeadLetter, "was both accepted and dead-lettered");
            }
        }
    }

    /// Checks that each keyed record is delivered only after the previous record with its key in
    /// that partition is finished.
    fn check_order(
        &self,
        queue: &Queue,
        drained: Option<&Drained>,
        report_violation: &mut impl FnMut(Kind, &[u64], String),
    ) {
        let mut keys: BTreeMap<RecordPosition, Option<u64>> = self
            .committed_jobs(queue, drained)
            .into_iter()
            .map(|(at, (_, job))| (at, job.2))
            .collect_tree();
        let delivered =
            self.deliveries.values().flatten().map(|current| (current.job.0, current.job.2));
        keys.extend(delivered.filter(|(at, _)| at.0 == queue.number));
        let mut previous: BTreeMap<(i32, u64), RecordPosition> = BTreeMap::new();
        for (at, key) in keys {
            let Some(before) = key.and_then(|key| previous.insert((at.1, key), at)) else {
                continue;
            };
            let mut earlier = self.deliveries_of(before);
            let mut report = |entries: &[u64], what: &str| {
                let what = format!(
                    "{} {what} offset {}, which has its key",
                    describe_position(at),
                    before.2
                );
                report_violation(Kind::KeyOrder, entries, what);
            };
            let overlapping_entries = self.deliveries_of(at).find_map(|current| {
                Some([
                    earlier
                        .clone()
                        .find(|delivery| self.locks_overlap(queue, delivery, current))?
                        .entry,
                    current.entry,
                ])
            });
            if let Some(entries) = overlapping_entries {
                report(&entries, "was in flight together with");
                continue;
            }
            // The order of deliveries is not checked in a compacted queue, because one leader may
            // have compacted the earlier record away while the next leader still has it.
            let first = self.deliveries_of(at).min_by_key(|current| current.received);
            let Some(first) = first.filter(|_| !queue.is_compacted) else { continue };
            let is_finished = drained
                .is_none_or(|drained| drained.dead_letters.contains_key(&before))
                || self
                    .earliest_possible_ack(before, Ack::Accept)
                    .is_some_and(|sent| sent < first.received);
            if let Some(late) = earlier.find(|delivery| delivery.requested > first.received) {
                report(&[first.entry, late.entry], "was delivered before");
            } else if !is_finished {
                report(&[first.entry], "was delivered before the end of");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// A history of one partition. Times are seconds; record N is at offset N, and has key 7.
    struct Story(Queue, Vec<Event>);

    fn job(offset: i64) -> Job {
        ((0, 0, offset), offset.unsigned_abs(), Some(7))
    }

    impl Story {
        fn new() -> Self {
            let queue = Queue {
                number: 0,
                lock_ms: 30_000,
                delivery_limit: 3,
                backoff_ms: 0,
                is_ordered: false,
                is_compacted: false,
                has_transactions: false,
                copies_records: true,
                has_waiting_jobs: false,
            };
            Self(queue, Vec::new()).led(0, 1)
        }

        fn with(mut self, change: fn(&mut Queue)) -> Self {
            change(&mut self.0);
            self
        }

        fn then(mut self, event: Event) -> Self {
            self.1.push(event);
            self
        }

        fn led(self, time: u64, epoch: i32) -> Self {
            let asked = time * SECOND;
            let received = time * SECOND;
            self.then(Event::Led { queue: 0, partition: 0, node: 1, epoch, asked, received })
        }

        fn gets(self, time: u64, member: u32, offset: i64) -> Self {
            let requested = time * SECOND;
            let received = time * SECOND + 9;
            let jobs = vec![(job(offset), 1)];
            self.then(Event::Acquired { session: (member, 1), node: 1, requested, received, jobs })
        }

        fn tries(self, time: u64, member: u32, offset: i64, ack: Ack) -> Self {
            let acks = vec![(job(offset).0, ack)];
            self.then(Event::Acknowledging { session: (member, 1), sent: time * SECOND, acks })
        }

        fn says(self, time: u64, member: u32, offset: i64, ack: Ack) -> Self {
            self.tries(time, member, offset, ack).then(Event::Acknowledged {
                session: (member, 1),
                received: time * SECOND + 9,
                confirmed: vec![job(offset).0],
                refused: Vec::new(),
            })
        }

        fn ends(self, count: i64, dead: &[i64]) -> Self {
            let dead_letters =
                dead.iter().map(|number| (job(*number).0, 1, Some(job(*number).1))).collect();
            let records = (0..count).map(job).collect();
            self.then(Event::Drained { queue: 0, ends: vec![count], records, dead_letters })
        }

        fn kinds(self) -> Vec<Kind> {
            let mut history = History::default();
            history.add(0, Event::Created(self.0));
            for (entry, event) in (1..).zip(self.1) {
                let saved = serde_json::to_string(&event).unwrap();
                history.add(entry, serde_json::from_str(&saved).unwrap());
            }
            history.violations().iter().map(|violation| violation.kind).collect()
        }
    }

    #[test]
    fn every_record_ends_accepted_or_dead_lettered_once() {
        let got = || Story::new().gets(1, 1, 0);
        assert_eq!(got().says(2, 1, 0, Ack::Release).ends(1, &[]).kinds(), [Kind::Unfinished]);
        assert_eq!(got().tries(2, 1, 0, Ack::Accept).ends(1, &[]).kinds(), []);
        let rejected = || got().says(2, 1, 0, Ack::Reject);
        assert_eq!(rejected().ends(1, &[0]).kinds(), []);
        assert_eq!(rejected().ends(1, &[]).kinds(), [Kind::Unfinished]);
        assert_eq!(rejected().ends(1, &[0, 0]).kinds(), [Kind::DeadLetterTwice]);
        assert_eq!(got().ends(1, &[0]).kinds(), [Kind::WrongDeadLetter]);
    }

    #[test]
    fn compaction_excuses_only_a_replaced_record() {
        let compacted = || Story::new().with(|queue| queue.is_compacted = true);
        assert_eq!(compacted().gets(1, 1, 1).says(2, 1, 1, Ack::Accept).ends(2, &[]).kinds(), []);
        assert_eq!(compacted().ends(2, &[]).kinds(), [Kind::Unfinished]);
    }

    #[test]
    fn two_owners_count_only_within_a_lock_a_session_and_an_epoch() {
        let both = |second: u64| {
            let story = Story::new().gets(1, 1, 0).gets(second, 2, 0);
            story.says(second + 1, 2, 0, Ack::Release)
        };
        assert_eq!(both(2).says(4, 1, 0, Ack::Release).led(9, 1).kinds(), [Kind::TwoOwners]);
        assert_eq!(both(2).says(4, 1, 0, Ack::Release).led(9, 2).kinds(), []);
        assert_eq!(both(2).tries(4, 1, 0, Ack::Release).led(9, 1).kinds(), []);
        assert_eq!(both(32).says(34, 1, 0, Ack::Release).led(39, 1).kinds(), []);
    }

    #[test]
    fn a_receipt_holds_for_its_time_whoever_leads() {
        let got = || Story::new().then(Event::UsesReceipts(1)).gets(1, 1, 0).led(2, 2);
        let second = |time| got().gets(time, 2, 0).says(time + 1, 2, 0, Ack::Release).kinds();
        assert_eq!((second(3), second(32)), (vec![Kind::TwoOwners], vec![]));
        let lost = |time: u64, ack| {
            let lost =
                Event::Lost { session: (1, 1), received: time * SECOND, jobs: vec![job(0).0] };
            got().tries(time, 1, 0, ack).then(lost).kinds()
        };
        assert_eq!([lost(3, Ack::Accept), lost(3, Ack::Renew)], [[Kind::ReceiptLost]; 2]);
        assert_eq!((lost(32, Ack::Accept), lost(3, Ack::Release)), (vec![], vec![]));
    }

    #[test]
    fn only_a_confirmed_accept_forbids_redelivery() {
        let got = || Story::new().gets(1, 1, 0);
        assert_eq!(got().says(2, 1, 0, Ack::Accept).gets(3, 2, 0).kinds(), [Kind::Returned]);
        assert_eq!(got().tries(2, 1, 0, Ack::Accept).gets(3, 2, 0).kinds(), []);
    }

    #[test]
    fn a_release_is_followed_by_its_back_off() {
        let again = |time| {
            let story = Story::new().with(|queue| queue.backoff_ms = 5_000).gets(1, 1, 0);
            story.says(2, 1, 0, Ack::Release).gets(time, 2, 0).led(9, 1).kinds()
        };
        assert_eq!((again(3), again(7)), (vec![Kind::BadRetry], vec![]));
    }

    #[test]
    fn a_key_waits_for_its_previous_record() {
        let ordered = || Story::new().with(|queue| queue.is_ordered = true);
        let finish = |story: Story| story.says(8, 2, 1, Ack::Accept).ends(2, &[]).kinds();
        assert_eq!(finish(ordered().gets(1, 1, 0).says(2, 1, 0, Ack::Accept).gets(3, 2, 1)), []);
        let early = ordered().gets(1, 1, 0).gets(2, 2, 1).says(3, 1, 0, Ack::Accept);
        assert_eq!(finish(early), [Kind::KeyOrder]);
        assert_eq!(ordered().gets(1, 1, 1).gets(2, 2, 0).kinds(), [Kind::KeyOrder]);
    }

    #[test]
    fn delays_stored_locks_and_redrives_are_judged() {
        let story =
            || Story::new().with(|queue| (queue.has_waiting_jobs, queue.is_ordered) = (true, true));
        let delayed = |time| {
            story().then(Event::Delayed { id: 0, until: 2 * SECOND }).gets(time, 1, 0).kinds()
        };
        assert_eq!((delayed(1), delayed(2)), (vec![Kind::Early], vec![]));
        let both = story().gets(1, 1, 0).gets(2, 2, 0).says(3, 2, 0, Ack::Release);
        assert_eq!(both.says(4, 1, 0, Ack::Release).led(9, 2).kinds(), [Kind::TwoOwners]);
        let redriven = |times| {
            let records = (0..=times).map(|at| ((0, 0, at), 0, Some(7))).collect();
            let end = Event::Drained {
                queue: 0,
                ends: vec![1],
                records,
                dead_letters: vec![(job(0).0, 1, Some(0))],
            };
            story().gets(1, 1, 0).says(2, 1, 0, Ack::Reject).then(end).kinds()
        };
        assert_eq!(
            [0, 1, 2].map(redriven),
            [vec![Kind::NotRedriven], vec![], vec![Kind::RedrivenTwice]]
        );
    }

    #[test]
    fn only_committed_records_are_delivered() {
        let got = || Story::new().gets(1, 1, 0).says(2, 1, 0, Ack::Accept);
        assert_eq!(got().then(Event::Aborted(vec![0])).kinds(), [Kind::AbortedDelivered]);
        let other = Event::Written(vec![(job(0).0, 5, None)]);
        assert_eq!(got().then(other).kinds(), [Kind::WrongRecord]);
    }
}
