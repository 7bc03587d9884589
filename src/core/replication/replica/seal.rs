//! A leader's part in a planned change of leader, which must lose no `acks=1` write.
//!
//! Once the successor has nearly caught up (it is *close*), the leader seals its log: it notes the
//! log end offset, and the change waits until the successor has everything below it. For a moment
//! writes are refused, so that no write stays only in the old leader's log and has to be sent
//! again. If the change takes longer or never comes, writes resume, but each is acknowledged only
//! once it is committed.
//!
//! ```text
//!  Open ── seal ──► Paused ── PAUSE_MS ──► CommitFirst ── SEAL_MS after the seal ──► Open
//! ```
//!
//! Invariant: while a seal lasts, every record that was acknowledged before its commit lies below
//! the sealed offset.
//!
//! A `Mutant` is a deliberate bug that tests switch on, to show that they detect it.

use super::{Leader, State};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use std::collections::BTreeMap;

/// The leader notes its log end when it begins to check a successor. The successor is close if it
/// reaches that offset within this time.
pub const CATCH_UP_MS_MAX: i64 = 1_000;
/// How long a sealed leader refuses writes.
pub const PAUSE_MS: i64 = 1_000;
/// For this long, another request to seal is taken for a retry, and pauses no writes.
pub const RETRY_MS: i64 = 10_000;
/// How long a seal lasts if the leader epoch does not change.
pub const SEAL_MS: i64 = 30_000;

const _: () = assert!(PAUSE_MS < RETRY_MS && 3 * RETRY_MS <= SEAL_MS);

/// How a leader treats a client's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WriteAdmission {
    /// It is acknowledged as the producer asked.
    Open,
    /// It is refused, and belongs to the next leader.
    Paused,
    /// It is acknowledged only after its commit, whatever the producer asked for.
    CommitFirst,
}

/// Whether a successor has reached the offset that a handover requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Drain {
    /// The successor has reached it, or that leadership is over.
    Done,
    /// The successor may still reach it.
    Pending,
    /// The successor lags too far to take over.
    Behind,
}

/// A leader epoch and an end offset. In that epoch, records below the offset were acknowledged
/// without waiting for their commit.
pub type Acknowledged = (LeaderEpoch, Offset);

/// The planned changes of leader that one replica knows of.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct HandoverState {
    /// The log end that a successor must reach to count as close.
    target: Option<LogEndMark>,
    /// The log end at which this leader sealed its log for a successor.
    seal: Option<LogEndMark>,
    shutdown_seal: Option<ShutdownSeal>,
    write_block: Option<WriteBlock>,
    /// The end of the records that were acknowledged without waiting for their commit.
    acknowledged: Option<Acknowledged>,
    /// The value of `acknowledged` when a planned change began, which that change must preserve.
    /// Truncating the log below it loses acknowledged writes.
    promised: Option<Acknowledged>,
    /// The offset that the most advanced in-sync follower had reached at the last call of `stop`.
    handed_over_upto: Option<Offset>,
    /// Whether the node is stopping. It then acknowledges only committed writes, even in a leader
    /// epoch that it gains meanwhile.
    is_stopping: bool,
    /// Whether most replicas have shut down in a planned way. One of them may be elected when they
    /// return, and it would lack the records that this leader has taken alone since.
    is_in_minority: bool,
}

/// The log end of a leadership at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LogEndMark {
    epoch: LeaderEpoch,
    end: Offset,
    at_ms: i64,
}

/// The seal that a leader sets for followers that are shutting down, so that they can copy its last
/// records first. No change of leader depends on it, so it ends once they are all back in sync.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ShutdownSeal {
    seal: LogEndMark,
    /// The broker epoch in which each of those replicas stopped.
    stopping_replicas: BTreeMap<NodeId, BrokerEpoch>,
}

impl ShutdownSeal {
    fn is_over(&self, state: &State) -> bool {
        state.leader().is_some_and(|leader| {
            self.stopping_replicas.iter().all(|(node, stopped)| {
                let registered = leader.progress(*node).and_then(|progress| progress.broker_epoch);
                registered > Some(*stopped) && leader.isr().contains(node)
            })
        })
    }
}

/// Refuses writes while the log is uploaded ahead of its topic's deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct WriteBlock {
    epoch: LeaderEpoch,
    end: Offset,
    until_ms: i64,
}

impl HandoverState {
    /// Refuses writes for `span_ms`. Returns the log end at which the refusals began.
    pub(crate) fn close(&mut self, state: &State, now_ms: i64, span_ms: u32) -> Offset {
        let epoch = state.leader_epoch();
        let until_ms = now_ms + i64::from(span_ms);
        self.write_block
            .take_if(|write_block| write_block.epoch != epoch || write_block.until_ms <= now_ms);
        let write_block =
            self.write_block.get_or_insert(WriteBlock { epoch, end: state.log.end, until_ms });
        write_block.until_ms = write_block.until_ms.max(until_ms);
        write_block.end
    }

    /// Checks whether `successor` is close enough for a seal. Writes go on.
    pub fn approach(
        &mut self,
        state: &State,
        epoch: LeaderEpoch,
        successor: NodeId,
        now_ms: i64,
    ) -> Drain {
        with_leader(state, epoch, |leader| {
            let lacks = |end| missing_offset_count(state, leader, successor, end) > 0;
            if !lacks(state.log.end) {
                return Drain::Done;
            }
            let is_old = |target: &LogEndMark| now_ms - target.at_ms > CATCH_UP_MS_MAX;
            // An old target that the successor has reached is replaced, because it does not show
            // how far the successor lags now.
            self.target
                .take_if(|target| target.epoch != epoch || (is_old(target) && !lacks(target.end)));
            let target =
                self.target.get_or_insert(LogEndMark { epoch, end: state.log.end, at_ms: now_ms });
            match (lacks(target.end), is_old(target)) {
                (false, _) => Drain::Done,
                (true, false) => Drain::Pending,
                (true, true) => Drain::Behind,
            }
        })
    }

    /// Seals the leadership of `epoch`, and checks whether `successor` has reached the seal.
    pub fn drain_to(
        &mut self,
        state: &State,
        epoch: LeaderEpoch,
        successor: NodeId,
        now_ms: i64,
    ) -> Drain {
        with_leader(state, epoch, |leader| {
            let end = self.seal(state, now_ms);
            drain_status(state, leader, successor, end)
        })
    }

    /// Seals the log so that a follower that is shutting down can copy the last records, and checks
    /// whether it has them. The follower is given with its broker epoch.
    pub fn collect(
        &mut self,
        state: &State,
        epoch: LeaderEpoch,
        stopping_replica: (NodeId, BrokerEpoch),
        now_ms: i64,
    ) -> Drain {
        let (node, registration) = stopping_replica;
        with_leader(state, epoch, |leader| {
            let previous =
                self.shutdown_seal.take().filter(|previous| previous.seal.epoch == epoch);
            let is_retry = |previous: &&ShutdownSeal| {
                previous.stopping_replicas.get(&node) >= Some(&registration)
                    && now_ms - previous.seal.at_ms < RETRY_MS
            };
            // If this leader can commit without the stopping replica, the seal is backdated to skip
            // its pause, because no other leader would take the refused writes.
            let can_commit = state.has_enough_replicas() && !leader.waits_for(node);
            let at_ms = if can_commit { now_ms - PAUSE_MS } else { now_ms };
            let new = LogEndMark { epoch, end: state.log.end, at_ms };
            let seal = previous.as_ref().filter(is_retry).map_or(new, |previous| previous.seal);
            let current = previous.filter(|previous| now_ms - previous.seal.at_ms < SEAL_MS);
            let mut stopping_replicas =
                current.map(|previous| previous.stopping_replicas).unwrap_or_default();
            let stopped = stopping_replicas.entry(node).or_insert(registration);
            *stopped = registration.max(*stopped);
            self.shutdown_seal = Some(ShutdownSeal { seal, stopping_replicas });
            self.promised = self.promised.max(self.acknowledged);
            drain_status(state, leader, node, seal.end)
        })
    }

    /// Seals the log until the process ends. Returns the followers that may lead next, each with
    /// the number of offsets that it lacks below the seal. Returns `None` unless this replica is a
    /// leader with followers.
    pub fn stop(&mut self, state: &State, now_ms: i64) -> Option<Vec<(NodeId, i64)>> {
        let lacking = state.leader().filter(|leader| leader.replica_count() > 1).map(|leader| {
            let end = self.seal(state, now_ms);
            let followers = leader.followers().map(|(node, _)| node);
            let in_sync = followers.filter(|node| leader.waits_for(*node));
            let mut lacking: Vec<_> = in_sync
                .map(|node| (node, missing_offset_count(state, leader, node, end)))
                .collect();
            self.handed_over_upto = lacking.iter().map(|(_, count)| end.plus(-count)).max();
            // The eligible leader replicas (the ELR) may be waited for too, because one may lead
            // next. If their shutdowns left this leader in the minority, they may still be copying
            // its last records. That is worth the wait, because a replica that then stops cleanly
            // is known to have kept what it copied.
            let may_still_copy =
                self.is_in_minority && !Mutant::LastRecordsNotCollected.is_active();
            let must_rejoin = lacking.is_empty() && !self.is_in_minority;
            let has_tail = (may_still_copy || must_rejoin) && state.high_watermark < end;
            let eligible = leader.followers().filter(|(node, progress)| {
                has_tail && leader.isr.elr.contains(node) && progress.broker_epoch.is_some()
            });
            // If no follower is in sync (`must_rejoin`), an eligible replica is reported as lacking
            // at least one offset, because it can take over only once it is in the ISR again.
            let lacks =
                |node| missing_offset_count(state, leader, node, end).max(i64::from(must_rejoin));
            lacking.extend(eligible.map(|(node, _)| (node, lacks(node))));
            // The records from before this leader's epoch are promised too, because the previous
            // leader may have acknowledged them to `acks=1` producers, and they may still be
            // uncommitted.
            self.promised = self.promised.max(Some((leader.epoch, leader.epoch_start)));
            lacking
        });
        self.is_stopping = true;
        lacking
    }

    /// Notes that the records below `end` are acknowledged without waiting for their commit.
    pub fn note_acknowledged(&mut self, epoch: LeaderEpoch, end: Offset) {
        self.acknowledged = self.acknowledged.max(Some((epoch, end)));
    }

    /// The records that were acknowledged before a planned change, and may not be committed yet.
    #[must_use]
    pub fn promised(&self, state: &State) -> Option<Acknowledged> {
        self.promised.filter(|(_, end)| *end > state.high_watermark)
    }

    /// The offset from which no in-sync follower had this leader's records when it stopped.
    pub(crate) fn handed_over_upto(&self) -> Option<Offset> {
        self.handed_over_upto
    }

    /// Restores, after a restart, the value that [`Self::promised`] returned before it.
    pub(crate) fn restore(&mut self, promised: Acknowledged) {
        self.promised = self.promised.max(Some(promised));
    }

    /// Sets whether most replicas have shut down in a planned way. If so, this leader acknowledges
    /// only committed writes.
    pub fn set_in_minority(&mut self, is_in_minority: bool) {
        self.is_in_minority = is_in_minority;
    }

    /// Decides how a write is treated now. Every write calls this, so it reads the clock only under
    /// a seal or a write block.
    pub fn write_admission(&self, state: &State, now_ms: impl Fn() -> i64) -> WriteAdmission {
        if self.write_block.is_some_and(|write_block| now_ms() < write_block.until_ms) {
            return WriteAdmission::Paused;
        }
        let shutdown_seal =
            self.shutdown_seal.as_ref().filter(|shutdown_seal| !shutdown_seal.is_over(state));
        let seals =
            self.seal.into_iter().chain(shutdown_seal.map(|shutdown_seal| shutdown_seal.seal));
        let seal =
            seals.filter(|seal| seal.epoch == state.leader_epoch()).max_by_key(|seal| seal.at_ms);
        match seal.map(|seal| now_ms() - seal.at_ms) {
            Some(..PAUSE_MS) => WriteAdmission::Paused,
            Some(PAUSE_MS..SEAL_MS) if !Mutant::SealEndsWithPause.is_active() => {
                WriteAdmission::CommitFirst
            }
            _ if (self.is_stopping || self.is_in_minority)
                && !Mutant::StoppingLeaderAcknowledges.is_active() =>
            {
                WriteAdmission::CommitFirst
            }
            _ => WriteAdmission::Open,
        }
    }

    /// The sealed leader epoch, which may be over already, and the milliseconds left of its pause.
    pub(crate) fn pause(&self, now_ms: i64) -> Option<(LeaderEpoch, u64)> {
        let for_shutdown = self.shutdown_seal.as_ref().map(|shutdown_seal| shutdown_seal.seal);
        let seal = self.seal.into_iter().chain(for_shutdown).max_by_key(|seal| seal.at_ms)?;
        Some((seal.epoch, u64::try_from(seal.at_ms + PAUSE_MS - now_ms).ok()?))
    }

    /// Seals the log, or reuses a recent seal of this epoch. Returns the offset below which the
    /// successor needs every record.
    fn seal(&mut self, state: &State, now_ms: i64) -> Offset {
        let epoch = state.leader_epoch();
        // A stopping leader never replaces its seal, because it has acknowledged only committed
        // records since then.
        let is_old = |seal: &LogEndMark| !self.is_stopping && now_ms - seal.at_ms >= RETRY_MS;
        self.seal.take_if(|seal| seal.epoch != epoch || is_old(seal));
        self.promised = self.promised.max(self.acknowledged);
        self.seal.get_or_insert(LogEndMark { epoch, end: state.log.end, at_ms: now_ms }).end
    }
}

/// Calls `inspect` if this replica leads in `epoch`. Returns `Pending` if that epoch has yet to
/// begin here, and otherwise `Done`.
fn with_leader(state: &State, epoch: LeaderEpoch, inspect: impl FnOnce(&Leader) -> Drain) -> Drain {
    match state.leader() {
        _ if state.leader_epoch() < epoch => Drain::Pending,
        Some(leader) if leader.epoch == epoch => inspect(leader),
        _ => Drain::Done,
    }
}

/// Returns `Done` if the follower `node` has every record below `end`, and otherwise `Pending`.
fn drain_status(state: &State, leader: &Leader, node: NodeId, end: Offset) -> Drain {
    let is_behind = missing_offset_count(state, leader, node, end) > 0;
    if is_behind && !Mutant::SealNotAwaited.is_active() { Drain::Pending } else { Drain::Done }
}

/// How many offsets below `end` a follower may lack.
fn missing_offset_count(state: &State, leader: &Leader, node: NodeId, end: Offset) -> i64 {
    let fetched = leader.progress(node).and_then(|progress| progress.end);
    // An idle follower may not have fetched in this epoch yet.
    let committed = leader.waits_for(node).then_some(state.high_watermark);
    (end.0 - fetched.max(committed).map_or(-1, |reached| reached.0)).max(0)
}
