//! The leader's state: how a replica becomes leader, and tracks its followers' progress.
//!
//! Progress counts only in the leader epoch and broker epoch in which it was reported, because a
//! follower may have truncated or lost its log since an earlier one.
//!
//! A `Mutant` is a bug that only a test can switch on, to check that the bug is detected.

use super::catch_up::CatchUp;
use super::isr::Isr;
use super::{CommitRule, Effect, LogView, Role, State, isr, watermark};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one leadership.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Leader {
    pub(super) epoch: LeaderEpoch,
    /// The log end offset at the election.
    pub(super) epoch_start: Offset,
    pub(super) isr: Isr,
    /// Every other replica.
    pub(super) followers: BTreeMap<NodeId, Progress>,
}

/// What a leader knows of one follower, all of it learnt in this leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Progress {
    /// The follower's current broker epoch; `None` while it is fenced or unknown.
    pub broker_epoch: Option<BrokerEpoch>,
    /// The broker epoch in which this progress was reported. It is kept during fencing.
    reported_in_broker_epoch: Option<BrokerEpoch>,
    /// The end of its log; `None` until it fetched in this epoch.
    pub end: Option<Offset>,
    /// The offset below which the follower's log is on disk.
    pub flushed: Option<Offset>,
    /// When it last had everything that the leader had.
    pub caught_up_ms: i64,
    /// The leader's log end at an earlier fetch of this follower, and the time of that fetch. Once
    /// the follower reaches that offset, it counts as having been caught up at that time.
    leader_end_at_earlier_fetch: Option<(Offset, i64)>,
    /// Whether the follower has fetched from below its earlier log end, which means that it lost
    /// records. A flush report from before the loss may still arrive, so such reports are ignored
    /// until a fetch has shown progress.
    has_lost_records: bool,
    /// When a periodic check first saw that the follower has unflushed records. It is reset
    /// whenever `flushed` advances.
    unflushed_since_ms: Option<i64>,
    /// Whether `unflushed_since_ms` is longer ago than `replica.lag.time.max.ms`.
    pub(super) flush_overdue: bool,
    /// Whether commits briefly wait for this follower, so that it can join the ISR.
    pub(super) catch_up: CatchUp,
}

/// The offsets that a follower sent in a fetch, or in a flush report between fetches.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report {
    pub(super) broker_epoch: BrokerEpoch,
    /// The follower's log end offset.
    pub(super) end: Offset,
    /// The offset below which the follower's log is on disk.
    pub(super) flushed: Offset,
    pub(super) now_ms: i64,
    /// Whether it came with a fetch, which the leader has checked against its own log.
    pub(super) fetch: bool,
}

impl Leader {
    /// The epoch of this leadership.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The log end offset at the election.
    #[must_use]
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// The ISR that the controller decided on.
    #[must_use]
    pub fn isr(&self) -> &BTreeSet<NodeId> {
        &self.isr.decided
    }

    /// The ISR together with a pending proposal: the replicas that a commit must wait for.
    #[must_use]
    pub fn isr_maximal(&self) -> BTreeSet<NodeId> {
        self.isr.maximal().collect_tree()
    }

    /// Whether `node` is in [`Self::isr_maximal`].
    pub(crate) fn waits_for(&self, node: NodeId) -> bool {
        self.isr.counts(node)
    }

    /// The log end offset of a follower that cannot be elected. No commit depends on what it has
    /// above that offset. Returns `None` if the offset is unknown, or if the follower is in the
    /// ISR, a pending proposal or the eligible leader replicas (KIP-966).
    #[must_use]
    pub fn unneeded_above(&self, follower: NodeId) -> Option<Offset> {
        let counts = self.waits_for(follower) || self.isr.elr.contains(&follower);
        if counts { None } else { self.followers.get(&follower)?.end }
    }

    /// The version of replicas and ISR.
    #[must_use]
    pub fn partition_epoch(&self) -> PartitionEpoch {
        self.isr.partition_epoch
    }

    /// How many replicas there are, this one included.
    #[must_use]
    pub fn replica_count(&self) -> usize {
        self.followers.len() + 1
    }

    /// What is known of one of the other replicas.
    #[must_use]
    pub fn progress(&self, node: NodeId) -> Option<&Progress> {
        self.followers.get(&node)
    }

    /// The other replicas, in order of their ids.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.followers.iter().map(|(node, progress)| (*node, progress))
    }
}

impl Progress {
    /// The progress of a follower that has not reported yet.
    fn unknown(broker_epoch: Option<BrokerEpoch>, now_ms: i64) -> Self {
        // A new leader gives everybody the full lag time before it proposes a smaller ISR.
        Self {
            broker_epoch,
            reported_in_broker_epoch: broker_epoch,
            end: None,
            flushed: None,
            caught_up_ms: now_ms,
            leader_end_at_earlier_fetch: None,
            has_lost_records: false,
            unflushed_since_ms: None,
            flush_overdue: false,
            catch_up: CatchUp::default(),
        }
    }

    /// Whether a flush report would count. Otherwise the follower must repeat it in a fetch.
    pub(crate) fn accepts_reports(&self) -> bool {
        self.end.is_some() && (!self.has_lost_records || Mutant::ReportAfterLossCounted.is_active())
    }

    /// Sets `flush_overdue` if the follower's flush has made no progress for `lag_ms_max`. A
    /// follower that fetches but does not flush holds the high watermark back, so it counts as
    /// lagging.
    pub(super) fn check_flush(&mut self, now_ms: i64, lag_ms_max: i64, commit_rule: CommitRule) {
        let awaited = self.flushed < self.end && commit_rule.awaits(self.flushed);
        let since_ms = self.unflushed_since_ms.unwrap_or(now_ms);
        self.unflushed_since_ms = awaited.then_some(since_ms);
        self.flush_overdue = awaited
            && now_ms.saturating_sub(since_ms) > lag_ms_max
            && !Mutant::LagByLogEnd.is_active();
    }

    /// Records a report. Within a leader epoch only a fetch may move the offsets back, which means
    /// that the follower has lost records. A flush report may merely be late.
    fn note(&mut self, report: Report, log: LogView) {
        if report.end >= log.end {
            self.caught_up_ms = self.caught_up_ms.max(report.now_ms);
        } else if let Some((earlier_end, at_ms)) = self.leader_end_at_earlier_fetch
            && report.end >= earlier_end
        {
            self.caught_up_ms = self.caught_up_ms.max(at_ms);
        }
        let flushed = Some(report.flushed.min(report.end));
        if flushed > self.flushed || report.flushed >= report.end {
            (self.unflushed_since_ms, self.flush_overdue) = (None, false);
        }
        if report.fetch {
            // `leader_end_at_earlier_fetch` is kept until the follower reaches its offset, which
            // takes several fetches if they are pipelined.
            let unreached = self
                .leader_end_at_earlier_fetch
                .filter(|(earlier_end, _)| report.end < *earlier_end);
            self.leader_end_at_earlier_fetch = unreached.or(Some((log.end, report.now_ms)));
            let is_truncated = self.end > Some(report.end);
            self.has_lost_records =
                is_truncated || (self.has_lost_records && self.end == Some(report.end));
            self.flushed = if is_truncated { flushed } else { self.flushed.max(flushed) };
            self.end = Some(report.end);
        } else {
            self.flushed = self.flushed.max(flushed);
            self.end = self.end.max(Some(report.end));
        }
    }
}

/// Makes this replica the leader, or updates its replicas and ISR within the same epoch.
pub(super) fn lead(
    state: &mut State,
    epoch: LeaderEpoch,
    replicas: &[(NodeId, Option<BrokerEpoch>)],
    isr: Isr,
    now_ms: i64,
    effects: &mut Vec<Effect>,
) {
    if epoch < state.leader_epoch() && !Mutant::OlderLeadershipTaken.is_active() {
        return;
    }
    let same_leadership = state.leader().is_some_and(|leader| leader.epoch == epoch);
    let others = replicas.iter().filter(|(node, _)| *node != state.node);
    if same_leadership {
        let Role::Leader(leader) = &mut state.role else { return };
        if isr.partition_epoch < leader.isr.partition_epoch {
            return;
        }
        let kept_progress = |node: &NodeId, broker_epoch: Option<BrokerEpoch>| {
            let progress = leader.followers.get(node).copied()?;
            // A follower with a new broker epoch may have lost its log. Other progress must be
            // kept, because a follower that has everything does not report it again. A replica that
            // was removed and added again has lost its log too, but needs no check here: each
            // removal raises the leader epoch, which discards all progress.
            let same = broker_epoch.is_none() || broker_epoch == progress.reported_in_broker_epoch;
            let same = same || Mutant::ProgressKeptOverRegistration.is_active();
            same.then_some(Progress { broker_epoch, ..progress })
        };
        let followers: BTreeMap<_, _> = others
            .map(|(node, broker_epoch)| {
                let unknown = || Progress::unknown(*broker_epoch, now_ms);
                (*node, kept_progress(node, *broker_epoch).unwrap_or_else(unknown))
            })
            .collect_tree();
        // An earlier refusal of an ISR change is forgotten if a broker epoch has changed. The
        // controller refuses to add a stopping follower, but may accept it after its restart.
        let was_registered = |(node, updated): (&NodeId, &Progress)| {
            leader
                .followers
                .get(node)
                .is_some_and(|previous| previous.broker_epoch == updated.broker_epoch)
        };
        leader.isr.refused &= followers.iter().all(was_registered);
        leader.followers = followers;
        leader.isr.decide(isr.decided, isr.elr, isr.partition_epoch);
    } else {
        // If this node also led in an older epoch, the requests that still wait in that epoch are
        // told that their leadership is over.
        if state.leader().is_some() {
            effects.push(Effect::LeadershipLost);
        }
        let mut followers: BTreeMap<_, _> = others
            .map(|(node, broker_epoch)| (*node, Progress::unknown(*broker_epoch, now_ms)))
            .collect_tree();
        if Mutant::ProgressKeptOverEpochs.is_active() {
            followers.extend(state.leader().into_iter().flat_map(|old| old.followers.clone()));
        }
        let epoch_start = state.log.end;
        state.role = Role::Leader(Leader { epoch, epoch_start, isr, followers });
        if !Mutant::EpochNotRecordedAtElection.is_active() {
            effects.push(Effect::RecordEpoch { epoch, start: epoch_start });
        }
        // Records that an earlier role left unflushed may hold back the high watermark.
        if state.log.flushed < state.log.end {
            effects.push(Effect::RequestFlush);
        }
    }
    watermark::advance(state, effects);
    if same_leadership {
        // All followers are reconsidered for the ISR, because one that caught up while another
        // proposal was pending will not report again.
        isr::reconsider_all_followers(state, effects);
    }
}

/// Applies a follower's fetch or flush report, and advances the high watermark.
pub(super) fn on_follower_report(
    state: &mut State,
    follower: NodeId,
    leader_epoch: LeaderEpoch,
    report: Report,
    effects: &mut Vec<Effect>,
) {
    if count(state, follower, leader_epoch, report, effects) {
        watermark::advance(state, effects);
    }
}

/// As [`on_follower_report`], but leaves the high watermark to the caller. Returns whether the
/// report counts.
pub(super) fn count(
    state: &mut State,
    follower: NodeId,
    leader_epoch: LeaderEpoch,
    report: Report,
    effects: &mut Vec<Effect>,
) -> bool {
    let log = state.log;
    let Role::Leader(leader) = &mut state.role else { return false };
    let stale = leader_epoch != leader.epoch && !Mutant::OldEpochFetchCounted.is_active();
    if stale || report.end > log.end {
        return false;
    }
    let Some(progress) = leader.followers.get_mut(&follower) else { return false };
    let current = progress.broker_epoch == Some(report.broker_epoch);
    if !current && !Mutant::BrokerEpochNotCheckedOnFetch.is_active() {
        return false;
    }
    // A flush report may predate the follower's truncation of divergent records. Only a fetch in
    // this epoch shows that the truncation is done.
    let is_premature = !report.fetch && !progress.accepts_reports();
    if is_premature && !Mutant::ReportBeforeFetchCounted.is_active() {
        return false;
    }
    progress.note(report, log);
    isr::propose_removal_if_lost(state, follower, effects);
    isr::consider_joining(state, follower, effects);
    true
}
