//! Simulates one share-partition with its log, *store* (share coordinator), dead-letter topics,
//! leaders and members. Leaders follow the protocol of the real `Queue`, one step at a time, so
//! that anything can happen between two steps.
//!
//! A *job* is a record of the log. A (dead) *letter* is the copy of a job that the group has given
//! up on. A *deposit* is a call that appends letters to the dead-letter topic.

mod receipts;

use super::super::append_letters::is_due;
use super::super::state::{
    AckKind, Acquisition, Batch, Mark, Owner, Policy, Route, SharePartition, Stored, StoredRange,
    StoredState, is_missing,
};
use super::super::{pages, stored};
use super::checker::{CheckResult, Delivery, DeliveryChecker, LockId};
use super::redrive::Redrives;
use crate::delivery::state::{KeyHash, Scan, ScannedRecord};
use bytes::Bytes;
use purlin_admin_api::receipts::Holder;
use purlin_base::env::rng::Seeded;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_coordinator::group::{Topic, Topics};
use purlin_coordinator::share::pure::{self, Operation, Outcome, Store};
use purlin_coordinator::share::{ExpiredCount, Key, StateError, Token};
use receipts::{PendingReceiptAck, Receipt};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const TOPIC: TopicId = TopicId([1; 16]);
const DEAD_LETTERS: [TopicId; 2] = [TopicId([2; 16]), TopicId([3; 16])];
/// The metadata that every page of the job index gets. That index has the key hashes and delivery
/// times of waiting jobs.
const PAGE_METADATA: pages::PageMetadata =
    pages::PageMetadata { leader_epoch: LeaderEpoch(0), seed: [0; 16], longest_delay: None };
const MEMBERS: usize = 3;
/// The number of steps at the start of a run in which records are produced and faults occur.
const STEPS_WITH_FAULTS: u64 = 1_500;
/// The number of steps after which a run fails if records are still unfinished.
const STEPS_MAX: u64 = 100_000;

/// The rare situations that the runs must reach, to show that they test them.
pub(super) const RARE: [&str; 24] = [
    "a receipt outlives its leader",
    "a receipt is lost",
    "a receipt waits for its earlier acknowledgement",
    "a new leader finds delayed jobs in the index",
    "a fetch passes unreadable jobs",
    "a redriven batch is fenced",
    "a redrive is fenced",
    "a redriven batch arrives twice",
    "a delayed record is delivered",
    "a letter is redriven",
    "a lock is taken back",
    "a member follows a planned move",
    "too many records wait",
    "a deletion is held back",
    "a late letter is refused",
    "a letter is deleted",
    "a letter is found in a former topic",
    "a deposed leader is fenced",
    "a failed write is applied later",
    "a letter is found instead of written",
    "a new leader finds dead letters due",
    "a removed record is acknowledged",
    "an acknowledgement is undone",
    "an expired lock refuses an acknowledgement",
];

/// What a run can leave out, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Safeguard {
    /// Letters at or after a stored *mark* are not deleted. The mark is a position in the
    /// dead-letter topic, from which a deposit searches for letters that an earlier attempt has
    /// already appended.
    Hold,
    /// Before a deposit appends letters, it asks the store whether they are still *due*, which
    /// means that they have yet to be written.
    Fence,
    /// Before a leader searches a former dead-letter topic for the last time, it stores the mark as
    /// sealed, which refuses further letters there.
    Seal,
    /// A *redrive* writes letters back to the log, and first stores each batch as its *intent*. The
    /// intent also lists the letters that were later left out as invalid, because an earlier
    /// attempt that included them may have been written.
    OmittedLetters,
    /// Only the latest redrive can clear the intent.
    FencedClose,
    /// If a redrive skips all letters of a batch, it fences the batch's producer epoch, so that an
    /// earlier attempt that is still on its way cannot be appended.
    FencedBatch,
    /// With key order, locks are stored, so that the next leader respects them.
    StoredLocks,
}

/// The only partition of one dead-letter topic.
#[derive(Default)]
struct DeadLetterLog {
    /// For each position, the offset of the letter's job in the log. `None` is a deleted letter, or
    /// a record of another source.
    letters: Vec<Option<Offset>>,
    /// The letters below this position may be deleted.
    deletable_below: usize,
    /// The simulated redrives of this topic's letters.
    redrives: Redrives,
}

/// Stands in for the metadata, in which every topic id exists and has one partition.
struct FakeTopics;

impl Topics for FakeTopics {
    fn by_name(&self, _: &str) -> Option<Topic> {
        None
    }

    fn by_id(&self, id: TopicId) -> Option<Topic> {
        Some(Topic { name: "jobs".into(), id, partition_count: 1 })
    }

    fn each_name(&self, _: &mut dyn FnMut(&str)) {}
}

fn key() -> Key {
    Key { group: "workers".into(), topic: TOPIC, partition: PartitionIndex(0) }
}

/// The lock owner for a member's number. Numbers from `MEMBERS` on stand for holders of *receipts*,
/// which are the locks of workers that have no share session.
fn owner(member: usize) -> Owner {
    if member >= MEMBERS {
        return Owner::receipt(Holder(member as u64));
    }
    Owner { member: member as u64, session: 1 + member as u64 }
}

/// A member's request that waits for a call to the store.
enum Ticket {
    /// An acknowledgement by receipt.
    Receipt(PendingReceiptAck),
    /// A fetch that has acquired records, whose locks end at `until_ms` and must be stored first.
    Locks { member: usize, requested_in: u64, until_ms: i64, acquisition: Acquisition },
    /// A fetch, sent in the step `requested_in`, that waits for the store to confirm the leader.
    Fetch { member: usize, requested_in: u64 },
    /// A member's acknowledgements, by offset, which must be stored before the response.
    Acks { member: usize, acks: Vec<(i64, AckKind)>, now_ms: i64 },
}

/// A leader's call to the store, with the requests that wait for its result.
struct Call {
    id: u64,
    is_write: bool,
    tickets: Vec<Ticket>,
}

/// One leader of the share-partition. It may go on running after it was deposed.
struct Leader {
    state: SharePartition,
    /// The fencing token that the store issued when this leader loaded the share-partition.
    token: Token,
    /// The number of its latest write to the store.
    sequence: u64,
    tickets: Vec<Ticket>,
    /// Its call to the store that is in flight.
    call: Option<Call>,
    /// The dead-letter topic in its metadata, which may be stale.
    destination: TopicId,
    /// The id of its call with dead letters.
    deposit: Option<u64>,
    /// The fetches that may acquire records, because the store has confirmed this leader. Each is a
    /// member and the step in which it asked.
    confirmed_fetches: Vec<(usize, u64)>,
    /// Records that reach their members at the end of this step.
    sent: Vec<Delivery>,
    /// The offsets that each member has yet to acknowledge.
    held: [BTreeSet<i64>; MEMBERS],
}

/// A call or a response on the simulated network.
#[derive(Clone)]
enum Message {
    /// A leader's call to the store.
    Store(Operation),
    /// The store's response.
    Stored(Result<(), StateError>),
    /// A call that appends the letters of the jobs at these offsets.
    Deposit { token: Token, mark: Mark, letters: Vec<Offset> },
    /// The response to a deposit.
    Deposited {
        /// The jobs whose letters were found or appended.
        written: BTreeSet<Offset>,
        /// The jobs whose letters were refused, because they are no longer due.
        finished: BTreeSet<Offset>,
        /// The position in the dead-letter topic up to which the deposit has searched.
        searched_to: Offset,
        /// Whether this was the last search of a former topic, after which the mark is cleared.
        was_last_search: bool,
    },
}

/// The whole state of one simulated run.
pub(super) struct World {
    random: Seeded,
    pub(super) policy: Policy,
    has_faults: bool,
    step: u64,
    now_ms: i64,
    /// The batches, and whether each is deliverable.
    log: Vec<(Range<i64>, bool)>,
    log_start: i64,
    log_end: i64,
    store: Store,
    /// The keys and values that the store has written, from which it recovers after a crash.
    store_log: Vec<(Bytes, Option<Bytes>)>,
    dead_letters: BTreeMap<TopicId, DeadLetterLog>,
    destination: TopicId,
    epoch: i32,
    /// The running leaders, keyed by the step that started them. The last one is current, unless it
    /// has crashed.
    leaders: BTreeMap<usize, Leader>,
    /// The key of the newest leader in `leaders`.
    current: usize,
    /// The messages in flight, each with the id of its leader and the id of its call.
    network: Vec<(usize, u64, Message)>,
    /// Deposits that arrive long after their calls have timed out.
    late_deposits: Vec<(usize, u64, Message)>,
    /// The safeguard that this run leaves out.
    pub(super) omitted: Option<Safeguard>,
    /// Whether member 0 stands for workers with receipts.
    has_receipts: bool,
    receipts: Vec<Receipt>,
    /// The checker's verdicts on the responses to receipt acknowledgements in this step.
    outcomes: Vec<CheckResult>,
    checker: DeliveryChecker,
    /// How often each of the `RARE` states has occurred.
    pub(super) reached: BTreeMap<&'static str, u64>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Seeded::new(seed);
        let policy = Policy {
            lock_ms: 50 + 100 * random.below(4).cast_signed(),
            delivery_limit: 2 + random.below(4) as u16,
            locks_max: 4 + random.below(30).cast_signed(),
            may_renew: true,
            backoff_ms: if random.chance(50) { 10 } else { 0 },
            backoff_ms_max: 60,
            is_ordered: random.chance(50),
            has_dead_letters: true,
            has_delays: random.chance(50),
            tracked_max: if random.chance(30) { 12 } else { 1_000 },
        };
        let mut world = Self {
            random,
            policy,
            has_faults: true,
            step: 0,
            now_ms: 0,
            log: Vec::new(),
            log_start: 0,
            log_end: 0,
            store: Store::default(),
            store_log: Vec::new(),
            dead_letters: DEAD_LETTERS.map(|id| (id, DeadLetterLog::default())).into(),
            destination: DEAD_LETTERS[0],
            epoch: 0,
            leaders: BTreeMap::new(),
            current: 0,
            network: Vec::new(),
            late_deposits: Vec::new(),
            omitted: None,
            has_receipts: seed.is_multiple_of(2),
            receipts: Vec::new(),
            outcomes: Vec::new(),
            checker: DeliveryChecker::new(policy.is_ordered),
            reached: BTreeMap::new(),
        };
        world
            .apply(Operation::Reset { key: key(), start: Some(Offset(0)), finished: vec![] })
            .unwrap();
        world
    }

    pub(super) fn run(&mut self) -> CheckResult {
        while self.has_faults || !self.is_drained() {
            self.step += 1;
            self.has_faults = self.step < STEPS_WITH_FAULTS;
            if self.step > STEPS_MAX {
                return Err("the backlog does not drain".to_owned());
            }
            self.step()
                .and_then(|()| self.redrive())
                .map_err(|violation| format!("step {}: {violation}", self.step))?;
        }
        // Calls that arrive even now must change nothing.
        self.network.append(&mut self.late_deposits);
        while !self.network.is_empty() {
            self.receive(0)?;
        }
        self.checker.finish()
    }

    /// Whether the current leader has finished every record of the log.
    fn is_drained(&self) -> bool {
        self.leaders.get(&self.current).is_some_and(|leader| leader.state.start().0 == self.log_end)
    }

    /// Draws a random number below `bound`.
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    /// Counts an occurrence of one of the `RARE` states.
    fn reach(&mut self, name: &'static str) {
        *self.reached.entry(name).or_default() += 1;
    }

    fn apply(&mut self, operation: Operation) -> Result<Outcome, StateError> {
        let mut batch = pure::Batch::default();
        let outcome = self.store.apply(&FakeTopics, operation, &mut batch);
        self.store_log.extend(batch.records.into_iter().map(|record| (record.key, record.value)));
        outcome
    }

    fn step(&mut self) -> CheckResult {
        if !self.leaders.contains_key(&self.current) {
            self.elect();
        }
        let index = self.below(self.leaders.len());
        let id = *self.leaders.keys().nth(index).unwrap();
        let now_ms = self.now_ms;
        let log_start = Offset(self.log_start);
        self.leader(id).state.set_wall_time(TimestampMs(now_ms));
        self.leader(id).state.advance(now_ms, log_start);
        let member = self.below(MEMBERS);
        let has_receipts = self.has_receipts && member == 0;
        match self.below(100) {
            0..10 => {
                let requested_in = self.step;
                let member = if has_receipts { MEMBERS + requested_in as usize } else { member };
                self.leader(id).tickets.push(Ticket::Fetch { member, requested_in });
            }
            10..22 => self.acquire_for_fetch(id)?,
            22..40 if has_receipts => self.use_receipts(id),
            22..40 => self.acknowledge(id, member),
            40..52 => self.call_store(id),
            52..60 => self.send_letters(id),
            60..64 if self.has_faults => self.disturb_dead_letters(id),
            60..87 if !self.network.is_empty() => {
                let index = self.below(self.network.len());
                self.receive(index)?;
            }
            87..92 => self.now_ms += self.below(20) as i64,
            92..95 if self.has_faults => self.produce(),
            95.. if self.has_faults => self.inject_fault(id, member),
            _ => {}
        }
        self.outcomes.drain(..).collect::<CheckResult>()?;
        let sent: Vec<_> =
            self.leaders.values_mut().flat_map(|leader| leader.sent.drain(..)).collect();
        for one in sent {
            self.checker.deliver(&one)?;
            if one.member < MEMBERS {
                self.leader(one.leader).held[one.member].insert(one.offset);
            } else {
                self.checker.issue_receipt(&one)?;
                self.receipts.push(Receipt {
                    leader: one.leader,
                    holder: one.member,
                    offset: one.offset,
                });
            }
            if self.checker.delays.contains_key(&one.offset) {
                self.reach("a delayed record is delivered");
            }
        }
        Ok(())
    }

    fn leader(&mut self, id: usize) -> &mut Leader {
        self.leaders.get_mut(&id).unwrap()
    }

    fn elect(&mut self) {
        // The epoch usually rises. If it does not, the same node loads the share-partition again.
        self.epoch += i32::from(self.random.chance(80));
        let claim = Operation::Load { key: key(), leader_epoch: LeaderEpoch(self.epoch) };
        let Ok(Outcome::Loaded(claimed, _)) = self.apply(claim) else { panic!("no claim") };
        let Stored { start, ranges, mark } = stored::from_claim(&claimed, claimed.start.unwrap());
        let forgets_locks = self.omitted == Some(Safeguard::StoredLocks);
        let ranges = ranges.map(move |range| match range.state {
            StoredState::Acquired { .. } if forgets_locks => {
                StoredRange { state: StoredState::Available, ..range }
            }
            _ => range,
        });
        let stored = Stored { start, ranges, mark };
        let read = Operation::ReadIndex { key: key(), token: claimed.token, from: Offset::ZERO };
        let Ok(Outcome::Index { pages, .. }) = self.apply(read) else { panic!("no index") };
        let end = Offset(self.log_end);
        let pages = pages.iter().map(|page| pages::decode(page, PAGE_METADATA.seed, |_| end));
        let state = SharePartition::load(stored, pages, self.policy, end, self.now_ms);
        if state.counts(end).delayed > 0 {
            self.reach("a new leader finds delayed jobs in the index");
        }
        if state.dead_letters().next().is_some() {
            self.reach("a new leader finds dead letters due");
        }
        self.current = self.step as usize;
        let leader = Leader {
            state,
            token: claimed.token,
            sequence: 0,
            tickets: Vec::new(),
            call: None,
            destination: self.destination,
            deposit: None,
            confirmed_fetches: Vec::new(),
            sent: Vec::new(),
            held: Default::default(),
        };
        self.leaders.insert(self.current, leader);
    }

    fn produce(&mut self) {
        let offsets = self.log_end..self.log_end + 1 + self.below(6) as i64;
        let is_deliverable = self.random.chance(85);
        for offset in offsets.clone().filter(|_| is_deliverable) {
            let key = self.random.below(6).checked_sub(1);
            self.checker.records.insert(offset, key);
            if self.policy.has_delays && self.random.chance(30) {
                self.checker
                    .delays
                    .insert(offset, self.now_ms + self.random.below(600).cast_signed());
            }
        }
        self.log_end = offsets.end;
        self.log.push((offsets, is_deliverable));
    }

    /// The old leader stops at once, and its members take their records to the new one.
    fn move_leader(&mut self) {
        let old = self.leaders.remove(&self.current);
        self.elect();
        if let Some(old) = old.filter(|_| self.policy.is_ordered) {
            self.leader(self.current).held = old.held;
            self.reach("a member follows a planned move");
        }
    }

    /// Advances the redrives, which end with the faults. Each record that they write is a new job.
    fn redrive(&mut self) -> CheckResult {
        for DeadLetterLog { letters, redrives, .. } in self.dead_letters.values_mut() {
            if self.step == STEPS_WITH_FAULTS {
                redrives.finish(letters)?;
            } else if self.has_faults && !letters.is_empty() {
                redrives.step(&mut self.random, letters)?;
            }
            for Offset(source) in redrives.jobs.drain(..) {
                self.checker.records.insert(self.log_end, self.checker.records[&source]);
                self.log.push((self.log_end..self.log_end + 1, true));
                self.log_end += 1;
            }
            for name in redrives.reached.drain(..) {
                *self.reached.entry(name).or_default() += 1;
            }
        }
        Ok(())
    }

    /// Injects one random fault, which may concern leader `id` or `member`.
    fn inject_fault(&mut self, id: usize, member: usize) {
        match self.below(100) {
            0..6 => drop(self.leaders.remove(&id)),
            6..14 if self.current != self.step as usize => self.elect(),
            14..20 => {
                self.store = Store::default();
                for (key, value) in self.store_log.clone() {
                    self.store.replay(key, value).unwrap();
                }
            }
            20..24 if self.current != self.step as usize => self.move_leader(),
            24..40 => self.end_call(id, Err(StateError::Unavailable)),
            40..52 => self.leader(id).deposit = None,
            52..62 if !self.network.is_empty() => {
                let index = self.below(self.network.len());
                let (id, call, _) = self.network.remove(index);
                self.time_out(id, call);
            }
            62..78 if !self.network.is_empty() => {
                let index = self.below(self.network.len());
                self.network.push(self.network[index].clone());
            }
            78..86 => {
                let leader = self.leader(id);
                leader.state.release_all(owner(member));
                leader.held[member].clear();
                // Its responses are lost with its connection.
                let lists = leader
                    .call
                    .iter_mut()
                    .map(|call| &mut call.tickets)
                    .chain([&mut leader.tickets]);
                lists.for_each(|all| {
                    all.retain(
                        |ticket| !matches!(ticket, Ticket::Locks { member: to, .. } if *to == member),
                    )
                });
                self.checker.disconnect(id, member);
            }
            86..90 => self.now_ms += self.policy.lock_ms,
            90..95 => self.dead_letter_log(self.destination).letters.push(None),
            95 => {
                let end = (self.log_start + self.below(20) as i64).min(self.log_end);
                self.checker.removed.extend(self.log_start..end);
                self.log_start = end;
            }
            // Compaction removes a batch or one record, but keeps the last batch.
            96.. if self.log.len() > 1 => {
                let index = self.below(self.log.len() - 1);
                let offsets = self.log[index].0.clone();
                if self.random.chance(50) {
                    self.checker.removed.extend(offsets);
                    self.log.remove(index);
                } else {
                    self.checker.removed.insert(offsets.start);
                }
            }
            _ => {}
        }
    }

    fn time_out(&mut self, id: usize, call: u64) {
        let Some(leader) = self.leaders.get_mut(&id) else { return };
        leader.deposit.take_if(|deposit| *deposit == call);
        if leader.call.as_ref().is_some_and(|pending| pending.id == call) {
            self.end_call(id, Err(StateError::Unavailable));
        }
    }

    fn read(&mut self, from: Offset) -> Vec<Batch> {
        let count = 1 + self.below(4);

        let batch = |(offsets, is_deliverable): &(Range<i64>, bool)| Batch {
            offsets: Offset(offsets.start)..Offset(offsets.end),
            is_deliverable: *is_deliverable,
        };
        self.log.iter().filter(|(offsets, _)| offsets.end > from.0).take(count).map(batch).collect()
    }

    /// Reads the keys and delivery times of a few batches, for the job index.
    fn scan(&mut self, from: Offset) -> Option<Scan> {
        let end = self.read(from).last()?.offsets.end;
        let DeliveryChecker { records, removed, delays, .. } = &self.checker;
        let present = records.range(from.0..end.0).filter(|(at, _)| !removed.contains(at));
        let seen = |(at, key): (&i64, &Option<u64>)| ScannedRecord {
            offset: Offset(*at),
            key: key.and_then(|key| KeyHash::new(key + 1)),
            deliver_at: delays.get(at).copied().map(TimestampMs),
        };
        Some(Scan { offsets: from..end, records: present.map(seen).collect() })
    }

    /// Lets leader `id` acquire records for one fetch whose call to the store has succeeded.
    fn acquire_for_fetch(&mut self, id: usize) -> CheckResult {
        let Some((member, requested_in)) = self.leader(id).confirmed_fetches.pop() else {
            return Ok(());
        };
        let count = 1 + self.below(8) as i64;
        let is_exact = self.random.chance(50);
        let mut acquisition =
            Acquisition::new(owner(member), count, is_exact, self.random.chance(90));
        let now_ms = self.now_ms;
        let end = Offset(self.log_end);
        self.leader(id).state.begin(&mut acquisition);
        if self.has_faults && self.step.is_multiple_of(11) {
            let state = &mut self.leader(id).state;
            state.resume_fetch_at(&mut acquisition, state.next_offset_to_read());
            self.reach("a fetch passes unreadable jobs");
        }
        while let Some(scan) =
            self.leader(id).state.unread(&acquisition).and_then(|unread| self.scan(unread.start))
        {
            self.leader(id).state.apply_scan(&acquisition, &scan);
        }
        if self.leader(id).state.is_full(end) {
            self.reach("too many records wait");
        }
        while let Some(wanted) = self.leader(id).state.next_read_range(&acquisition) {
            if wanted.start.0 < self.log_start {
                return Err(format!("a read at {} is below the log start", wanted.start));
            }

            let batches = self.read(wanted.start);
            if batches.is_empty() {
                break;
            }
            self.leader(id).state.acquire(&mut acquisition, wanted.start, &batches, now_ms);
        }
        if is_exact && acquisition.records() > count {
            return Err(format!("{} records exceed the limit of {count}", acquisition.records()));
        }
        let until_ms = now_ms + self.policy.lock_ms;
        let last = acquisition
            .acquired()
            .iter()
            .filter(|acquired| acquired.deliveries >= self.policy.delivery_limit);
        self.checker
            .given_up
            .extend(last.flat_map(|acquired| acquired.offsets.start.0..acquired.offsets.end.0));
        let must_wait = self.leader(id).state.end(&acquisition);
        let ticket = Ticket::Locks { member, requested_in, until_ms, acquisition };
        if must_wait {
            self.leader(id).tickets.push(ticket);
        } else {
            self.respond(id, ticket, true);
        }
        Ok(())
    }

    fn acknowledge(&mut self, id: usize, member: usize) {
        // A connection has one request in flight.
        let leader = self.leader(id);
        let mut tickets = leader.call.iter().flat_map(|call| &call.tickets).chain(&leader.tickets);
        if tickets.any(|ticket| matches!(ticket, Ticket::Locks { member: to, .. } if *to == member))
        {
            return;
        }
        let mut acks = Vec::new();
        for offset in self.leader(id).held[member].clone() {
            let kind = match self.below(100) {
                0..20 => continue,
                _ if self.checker.removed.contains(&offset) => AckKind::Gap,
                20..35 if self.has_faults => AckKind::Release,
                35..50 if self.has_faults => AckKind::Reject,
                50..55 => AckKind::Renew,
                _ => AckKind::Accept,
            };
            acks.push((offset, kind));
        }
        let ranges = acks.iter().map(|(at, kind)| (Offset(*at)..Offset(at + 1), *kind));
        let ranges: Vec<_> = ranges.collect();
        let now_ms = self.now_ms;
        let leader = self.leader(id);
        let result = leader.state.acknowledge(owner(member), &ranges, now_ms);
        for (offset, _) in acks.iter().filter(|ack| result.is_err() || ack.1 != AckKind::Renew) {
            leader.held[member].remove(offset);
        }
        let Ok(needs_write) = result else {
            return self.reach("an expired lock refuses an acknowledgement");
        };
        for (offset, kind) in acks.clone() {
            let lock = LockId { leader: id, member, offset };
            self.checker.given_up.extend((kind == AckKind::Reject).then_some(offset));
            if kind != AckKind::Renew {
                self.checker.acknowledge(lock, kind == AckKind::Accept, now_ms);
            }
            if kind == AckKind::Gap {
                self.reach("a removed record is acknowledged");
            }
        }

        let ticket = Ticket::Acks { member, acks, now_ms };
        if needs_write {
            self.leader(id).tickets.push(ticket);
        } else {
            self.respond(id, ticket, true);
        }
    }

    fn call_store(&mut self, id: usize) {
        let call = self.step;
        let leader = self.leader(id);
        if leader.call.is_some() {
            return;
        }
        if call.is_multiple_of(3) {
            leader.state.refresh_index();
        }
        let changes = leader.state.begin_write();
        let operation = match &changes {
            Some(changes) => {
                leader.sequence += 1;
                let write = stored::to_write(changes, key(), leader.token, leader.sequence);
                let pages = leader
                    .state
                    .take_pages()
                    .into_iter()
                    .map(|page| pages::encode(&page, &PAGE_METADATA));
                Operation::WriteIndex(write, ExpiredCount::default(), pages.collect())
            }
            None if leader.tickets.is_empty() => return,
            None => Operation::Check { key: key(), token: leader.token },
        };
        let tickets = std::mem::take(&mut leader.tickets);
        leader.call = Some(Call { id: call, is_write: changes.is_some(), tickets });
        self.network.push((id, call, Message::Store(operation)));
    }

    fn end_call(&mut self, id: usize, result: Result<(), StateError>) {
        let leader = self.leader(id);
        let Some(call) = leader.call.take() else { return };
        if call.is_write {
            leader.state.end_write(result.is_ok());
        }
        for ticket in call.tickets {
            self.respond(id, ticket, result.is_ok());
        }
        if result == Err(StateError::Fenced) {
            self.leaders.remove(&id);
            self.reach("a deposed leader is fenced");
        }
    }

    fn respond(&mut self, id: usize, ticket: Ticket, is_ok: bool) {
        match ticket {
            Ticket::Fetch { member, requested_in } if is_ok => {
                self.leader(id).confirmed_fetches.push((member, requested_in));
            }
            Ticket::Receipt(redeeming) if is_ok => self.redeemed(id, redeeming),
            Ticket::Fetch { .. } | Ticket::Receipt(_) => {}
            Ticket::Locks { member, requested_in, until_ms, acquisition }
                if is_ok && until_ms > self.now_ms =>
            {
                let step = self.step;
                let now_ms = self.now_ms;
                let offsets = acquisition
                    .acquired()
                    .iter()
                    .flat_map(|acquired| acquired.offsets.start.0..acquired.offsets.end.0);
                self.leader(id).sent.extend(offsets.map(|offset| Delivery {
                    leader: id,
                    member,
                    offset,
                    requested_in,
                    step,
                    now_ms,
                    until_ms,
                }));
            }
            Ticket::Locks { member, acquisition, .. } => {
                self.leader(id).state.revoke(owner(member), acquisition.acquired());
                self.reach("a lock is taken back");
            }
            Ticket::Acks { member, acks, now_ms } => {
                for (offset, kind) in acks {
                    let lock = LockId { leader: id, member, offset };
                    if kind == AckKind::Renew {
                        if is_ok {
                            self.checker.renew(lock, now_ms, now_ms + self.policy.lock_ms);
                        }
                    } else if is_ok {
                        self.checker.confirm(lock, kind == AckKind::Accept, self.step);
                    } else if self.policy.is_ordered
                        && matches!(kind, AckKind::Accept | AckKind::Gap)
                    {
                        self.checker.confirm(lock, false, self.step);
                    } else {
                        self.checker.refuse(lock);
                        self.leader(id).held[member].insert(offset);
                        self.reach("an acknowledgement is undone");
                    }
                }
            }
        }
    }

    fn dead_letter_log(&mut self, topic: TopicId) -> &mut DeadLetterLog {
        self.dead_letters.get_mut(&topic).unwrap()
    }

    /// Changes the dead-letter topic, updates the position below which letters may be deleted,
    /// deletes such letters, or lets a delayed deposit arrive.
    fn disturb_dead_letters(&mut self, id: usize) {
        let topic = DEAD_LETTERS[self.below(2)];
        match self.below(10) {
            0..2 => self.destination = topic,
            2..4 => self.leader(id).destination = self.destination,
            4..6 => {
                let end = self.dead_letter_log(topic).letters.len();
                let Ok(Outcome::Holds(holds)) = self.apply(Operation::Holds) else { panic!() };
                let mark = holds.get(&PartitionId::new(topic, PartitionIndex(0)));
                let mark = mark.filter(|_| self.omitted != Some(Safeguard::Hold));
                self.dead_letter_log(topic).deletable_below =
                    mark.map_or(end, |at| end.min(at.0 as usize));
                if self.dead_letter_log(topic).deletable_below < end {
                    self.reach("a deletion is held back");
                }
            }
            // Retention deletes from the start, and compaction anywhere.
            6..8 => {
                let deletable_below = self.dead_letter_log(topic).deletable_below;
                let from = self.below(2) * self.below(deletable_below + 1);
                let letters = self.dead_letter_log(topic).letters[from..deletable_below].iter_mut();
                if letters.filter_map(Option::take).count() > 0 {
                    self.reach("a letter is deleted");
                }
            }
            _ => self.network.extend(self.late_deposits.pop()),
        }
    }

    /// Lets leader `id` choose a mark, or send a deposit with some of its due letters.
    fn send_letters(&mut self, id: usize) {
        let call = self.step;
        let count = 1 + self.below(4);
        let topic = self.leader(id).destination;
        let seals = self.omitted != Some(Safeguard::Seal);
        let offset = Offset(self.dead_letter_log(topic).letters.len() as i64);
        let leader = self.leader(id);
        let letters: Vec<_> =
            leader.state.dead_letters().take(count).map(|letter| letter.offset).collect();
        if letters.is_empty() || leader.deposit.is_some() {
            return;
        }
        let route = match leader.state.mark.get() {
            Some((mark, true)) if !seals && mark.topic != topic => Route::Leave(mark),
            _ => leader.state.mark.route(topic),
        };
        let (mark, letters) = match route {
            Route::Choose => {
                let mark = Mark { topic, partition: PartitionIndex(0), offset, is_sealed: false };
                return leader.state.mark.set(Some(mark));
            }
            Route::Wait => return,
            Route::Send(mark) => (mark, letters),
            Route::Leave(mark) => (mark, Vec::new()),
        };
        let message = (id, call, Message::Deposit { token: leader.token, mark, letters });
        if self.has_faults && self.random.chance(50) {
            self.late_deposits.push(message);
        } else {
            self.leader(id).deposit = Some(call);
            self.network.push(message);
        }
    }

    /// Carries out a deposit at the dead-letter topic, and returns its response.
    fn deposit(&mut self, token: Token, mark: Mark, letters: &[Offset]) -> Result<Message, String> {
        let topic = mark.topic;
        let from = mark.offset.0 as usize;
        let end = self.dead_letter_log(topic).letters.len();
        let to = if self.random.chance(10) { end.min(from + 2) } else { end };
        let searched = &self.dead_letter_log(topic).letters[from..to];
        let mut written: BTreeSet<_> = searched.iter().flatten().copied().collect();
        if mark.is_sealed && !written.is_empty() {
            self.reach("a letter is found in a former topic");
        }
        let mut finished = BTreeSet::new();
        if to < end {
            let searched_to = Offset(to as i64);
            return Ok(Message::Deposited {
                written,
                finished,
                searched_to,
                was_last_search: false,
            });
        }
        let query = Operation::DueLettersIn {
            key: key(),
            token,
            topic,
            first: Offset::ZERO,
            last: Offset(i64::MAX),
        };
        let due = match self.apply(query) {
            Ok(Outcome::DueLetters(due)) => Some(due),
            _ => None,
        };
        for &offset in letters {
            if !is_missing(&written, offset) {
                self.reach("a letter is found instead of written");
            } else if due.as_ref().is_some_and(|due| is_due(due, offset))
                || self.omitted == Some(Safeguard::Fence)
            {
                self.checker.dead_letter(offset.0)?;
                self.dead_letter_log(topic).letters.push(Some(offset));
                written.insert(offset);
            } else {
                finished.extend(due.is_some().then_some(offset));
                self.reach("a late letter is refused");
            }
        }
        let searched_to = Offset(self.dead_letter_log(topic).letters.len() as i64);
        Ok(Message::Deposited {
            written,
            finished,
            searched_to,
            was_last_search: letters.is_empty(),
        })
    }

    fn receive(&mut self, index: usize) -> CheckResult {
        let (id, call, message) = self.network.remove(index);
        let is_awaited = self.leaders.get(&id).is_some_and(|leader| {
            leader.deposit == Some(call)
                || leader.call.as_ref().is_some_and(|pending| pending.id == call)
        });
        match message {
            Message::Store(operation) => {
                let before = self.store_log.len();
                let result = self.apply(operation).map(drop);
                if !is_awaited && self.store_log.len() > before {
                    self.reach("a failed write is applied later");
                }
                self.network.push((id, call, Message::Stored(result)));
            }
            Message::Deposit { token, mark, letters } => {
                let response = self.deposit(token, mark, &letters)?;
                self.network.push((id, call, response));
            }
            _ if !is_awaited => {}
            Message::Stored(result) => self.end_call(id, result),
            Message::Deposited { written, finished, searched_to, was_last_search } => {
                let leader = self.leader(id);
                leader.deposit = None;
                leader.state.archive(&finished);
                leader.state.dead_lettered(&written, searched_to);
                if was_last_search {
                    leader.state.mark.set(None);
                }
            }
        }
        Ok(())
    }
}
