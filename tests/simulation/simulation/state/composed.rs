//! Sequences of faults that independent draws almost never line up. Each step is a fault of its
//! own, so the other faults of a run interleave with them, and shrinking can drop any.

use super::super::plan::FaultKind::{self, *};
use super::super::storage::{FileFault, Harm, Moment, Target};
use super::swarm::{Feature, Nemesis, between, pick};

/// Every sequence acts on this partition, which has each feature of the run.
const TOPIC: &str = "t";
const PARTITION: i32 = 0;
/// The longest sequence.
const SPAN_MS: i64 = 1_900;
/// Longer than a call and its replication.
const STEP_MS: i64 = 40;

fn writes(batches: u64) -> FaultKind {
    Writes { topic: TOPIC, partition: PARTITION, batches }
}

impl Nemesis<'_> {
    /// Draws one of the sequences that the run's features allow.
    pub(super) fn compose(&mut self) {
        use Feature::*;
        type Draw<'a> = fn(&mut Nemesis<'a>, i64);
        let all: [([Feature; 2], Draw<'_>); 4] = [
            ([Failovers, Corruption], Self::split_flush),
            ([Outages, Corruption], Self::corrupt_tail),
            ([Outages, DeleteRecords], Self::missed_deletion),
            ([Compaction, Corruption], Self::uneven_cleaners),
        ];
        let allowed = all.iter().filter(|(needs, _)| needs.iter().all(|one| self.swarm.has(*one)));
        let allowed: Vec<_> = allowed.map(|(_, draw)| *draw).collect();
        if !allowed.is_empty() {
            let at_ms = between(self.rng, 400, self.plan.calm_from_ms - SPAN_MS);
            pick(self.rng, &allowed)(self, at_ms);
        }
    }

    /// Reorders the replicas before `at_ms`, with the bad node at `rank`. The first is to lead.
    fn assign(&mut self, at_ms: i64, rank: usize) -> [i32; 3] {
        let mut replicas: Vec<i32> = (1..=3).filter(|node| *node != self.bad).take(2).collect();
        replicas.insert(rank, self.bad);
        let order = [replicas[0], replicas[1], replicas[2]];
        self.add(at_ms - 300, Move { topic: TOPIC, partition: PARTITION, replicas });
        self.add(at_ms - 200, PreferredLeaders);
        order
    }

    fn harm(&mut self, at_ms: i64, target: Target, harm: Harm, moment: Moment) {
        let file_fault = FileFault { node: self.bad, target, harm, moment };
        self.add(at_ms, FileFaultIn { log: format!("{TOPIC}-{PARTITION}"), file_fault });
    }

    /// The bad node flushes several batches at once, and a failover keeps only the first of them.
    /// It copies newer ones, and its write-ahead log then loses everything since the failover.
    fn split_flush(&mut self, at_ms: i64) {
        let rank = pick(self.rng, &[0, 2, 2]);
        let [leader, successor, last] = self.assign(at_ms, rank);
        let step = |steps: i64| at_ms + steps * STEP_MS;
        self.add(at_ms - 200, Quiet { for_ms: 1_200 });
        self.add(at_ms, SyncHangs { node: self.bad, for_ms: 3 * STEP_MS });
        self.add(at_ms, writes(1));
        self.add(step(1), Cut { from: leader, to: successor, for_ms: 4 * STEP_MS });
        let lost = 1 + self.rng.below(2);
        self.add(step(1), writes(lost));
        self.add(step(4), Backup { node: self.bad });
        let settled_ms = if leader == self.bad {
            self.add(step(1), Cut { from: leader, to: last, for_ms: 4 * STEP_MS });
            self.add(step(4), Isolate { node: leader, for_ms: 800 });
            step(4) + 1_200
        } else {
            let back_after_ms = between(self.rng, 100, 900);
            self.add(step(4), Kill { node: leader, back_after_ms });
            step(4) + 300
        };
        let newer = 2 + self.rng.below(5);
        self.add(settled_ms, writes(newer));
        let moment = pick(self.rng, &[Moment::QuickRestart, Moment::KillAll]);
        self.harm(settled_ms + 300, Target::Files(".wal"), Harm::OlderVersion, moment);
    }

    /// The followers crash one by one, while the bad node appends on. It stops with a damaged tail.
    fn corrupt_tail(&mut self, at_ms: i64) {
        let [_, first, second] = self.assign(at_ms, 0);
        for (steps, node) in [(0, first), (2, second)] {
            let back_after_ms = between(self.rng, 8 * STEP_MS, 700);
            self.add(at_ms + steps * STEP_MS, Kill { node, back_after_ms });
            let batches = self.rng.below(8);
            self.add(at_ms + steps * STEP_MS, writes(batches));
        }
        let harm = pick(self.rng, &[Harm::BitFlip, Harm::ZeroedBlock, Harm::Truncation]);
        let moment = pick(self.rng, &[Moment::CleanStop, Moment::KillAll]);
        // A start reads only the very end, so damage before that stays hidden.
        let target = pick(self.rng, &[Target::Tail, Target::LastSegment]);
        self.harm(at_ms + 6 * STEP_MS, target, harm, moment);
    }

    /// Extends the faults by `span_ms`, and returns when a sequence can begin.
    fn extend(&mut self, span_ms: i64) -> i64 {
        let at_ms = self.plan.calm_from_ms + 500;
        self.plan.calm_from_ms = at_ms + span_ms;
        at_ms
    }

    /// A leader crashes with uncommitted records. The others go on, and crash. The bad one is damaged,
    /// and the good one returns late.
    pub(super) fn sole_witness(&mut self, late_ms: i64) {
        let at_ms = self.extend(SPAN_MS);
        let [behind, bad, late] = self.assign(at_ms, 1);
        for to in [bad, late] {
            self.add(at_ms, Cut { from: behind, to, for_ms: 2 * STEP_MS });
        }
        self.add(at_ms, writes(4));
        self.add(at_ms + STEP_MS, Kill { node: behind, back_after_ms: SPAN_MS });
        self.add(at_ms + 600, Backup { node: bad });
        let (target, harm) = pick(
            self.rng,
            &[
                (Target::EpochStart, Harm::BitFlip),
                (Target::EpochStart, Harm::ZeroedBlock),
                (Target::Files(".wal"), Harm::BitFlip),
                (Target::Everything, Harm::OlderVersion),
            ],
        );
        let moment = pick(self.rng, &[Moment::KillAll, Moment::KillDuringBoot]);
        self.add(at_ms + 1_800, Late { node: late, for_ms: late_ms });
        self.harm(at_ms + 1_800, target, harm, moment);
    }

    /// The bad node is copied while it is stopped. In its next run, it commits records with one other
    /// node. Both stop cleanly, the copy or some of its files return, and the other node is late.
    pub(super) fn stopped_copy(&mut self) {
        use Target::*;
        let at_ms = self.extend(4_000);
        let rank = self.rng.below(2) as usize;
        let replicas = self.assign(at_ms, rank);
        let (bad, late, behind) = (self.bad, replicas[1 - rank], replicas[2]);
        self.add(at_ms, Terminate { node: bad, back_after_ms: 400 });
        self.add(at_ms + 350, Backup { node: bad });
        self.add(at_ms + 1_800, Terminate { node: behind, back_after_ms: 2_200 });
        self.add(at_ms + 3_000, writes(3));
        self.add(at_ms + 3_800, Late { node: late, for_ms: 10_000 });
        let (target, harm) = pick(
            self.rng,
            &[
                (Everything, Harm::OlderVersion),
                (PartitionDirectory, Harm::OlderVersion),
                (AnyKind, Harm::OlderVersion),
                (Tail, Harm::Truncation),
            ],
        );
        self.harm(at_ms + 3_800, target, harm, Moment::CleanStop);
    }

    /// The bad node is rolled back to a copy from the same run, while the other witness is late.
    /// A clean restart must not make that copy trusted.
    pub(super) fn restarted_copy(&mut self) {
        let at_ms = self.extend(4_000);
        let [bad, late, behind] = self.assign(at_ms, 0);
        self.add(at_ms, Kill { node: behind, back_after_ms: 1_600 });
        self.add(at_ms + 600, Backup { node: bad });
        self.add(at_ms + 900, writes(3));
        self.add(at_ms + 1_500, Late { node: late, for_ms: 10_000 });
        self.harm(at_ms + 1_500, Target::Everything, Harm::OlderVersion, Moment::KillAll);
        self.add(at_ms + 3_500, Terminate { node: bad, back_after_ms: 100 });
    }

    /// The bad node leads an epoch that nobody copies, and is backed up. The next leader commits
    /// older records in its place. All crash, and the backup returns.
    pub(super) fn stale_epoch(&mut self) {
        let at_ms = self.extend(5_000);
        let [first, bad, last] = self.assign(at_ms, 1);
        self.add(at_ms - 300, Quiet { for_ms: 5_300 });
        self.add(at_ms, Cut { from: first, to: bad, for_ms: 2 * STEP_MS });
        self.add(at_ms, writes(2));
        for node in [first, last] {
            self.add(at_ms, SlowMetadata { node, for_ms: 2_200 });
        }
        self.add(at_ms + STEP_MS, Kill { node: first, back_after_ms: STEP_MS });
        self.add(at_ms + 300, writes(6));
        self.add(at_ms + 450, Backup { node: bad });
        self.add(at_ms + 450, Pause { node: bad, for_ms: 1_900 });
        let end_ms = at_ms + between(self.rng, 3_000, 4_900);
        self.harm(end_ms, Target::Everything, Harm::OlderVersion, Moment::KillAll);
    }

    /// Records are deleted while one replica is down. The others crash, and all start.
    fn missed_deletion(&mut self, at_ms: i64) {
        let rank = self.rng.below(3) as usize;
        let replicas = self.assign(at_ms, rank);
        let node = pick(self.rng, &[replicas[0], replicas[0], replicas[1]]);
        let gap_ms = between(self.rng, 300, 700);
        // After new records, a longer log would win the election.
        self.add(at_ms - 200, Quiet { for_ms: gap_ms + 600 });
        self.add(at_ms, Kill { node, back_after_ms: gap_ms + 100 });
        self.add(at_ms + 3 * STEP_MS, DeleteRecords { topic: TOPIC, partition: PARTITION });
        self.add(at_ms + gap_ms, PowerCutAll { back_after_ms: 100 });
    }

    /// The followers stop compacting. Old segments of the bad node are damaged once it has dropped
    /// tombstones.
    fn uneven_cleaners(&mut self, at_ms: i64) {
        let rank = pick(self.rng, &[0, 0, 2]);
        let replicas = self.assign(at_ms, rank);
        let (end_ms, bad) = (self.plan.calm_from_ms, self.bad);
        for node in replicas.into_iter().skip(1).filter(|node| *node != bad) {
            self.add(0, CleanerStalls { node, for_ms: end_ms + 1_000 });
        }
        for _ in 0..=self.rng.below(3) {
            let target = pick(self.rng, &[Target::FirstSegment, Target::MiddleSegment]);
            let harm = pick(self.rng, &[Harm::BitFlip, Harm::ZeroedBlock]);
            let at_ms = between(self.rng, at_ms + SPAN_MS - 400, end_ms);
            self.harm(at_ms, target, harm, Moment::Running);
        }
    }
}
