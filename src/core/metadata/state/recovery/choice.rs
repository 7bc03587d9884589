//! Chooses the leader of a partition whose ISR is empty, by ranking the logs that its replicas have
//! reported. The ELR is the set of eligible leader replicas (KIP-966).
//!
//! An ELR member holds every committed record unless its storage is faulty. Log A *covers* log B if
//! B could follow A without truncating. With one faulty node, a log that covers two members' logs
//! is complete. A log is also complete if it covers the log of a member that stopped cleanly,
//! because that stop shows that the member is not the faulty node.
//!
//! The highest epoch alone does not decide: a leader can commit records of an earlier epoch, so a
//! replica outside the ELR may hold a newer epoch that was never committed. So may a replica whose
//! disk was rolled back. When a leader commits records of an earlier epoch, the metadata stores a
//! [`Commit`]. A log with such an uncommitted epoch lacks the records that the `Commit` names, and
//! is therefore not trusted.
//!
//! A report *confirms* the chosen log if it shows no records that the log lacks. A replica is
//! *retained* if it stays in the ELR after a controlled shutdown although the ISR still has its
//! minimum.
//!
//! A `Mutant` is a deliberate bug that tests can switch on.

use super::super::election::BrokerStatuses;
use super::super::model::Partition;
use super::report::{LogReport, Trust};
use super::status::Risk;
use purlin_base::types::bounds::Commit;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, Offset};
use std::cmp::Reverse;

/// A replica that has reported.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) node: NodeId,
    pub(super) log: &'a LogReport,
    /// Whether the reporting process can lead now. Otherwise its report is only evidence.
    pub(super) active: bool,
    /// Whether the node is to get no new replicas, for example because it is being drained. Among
    /// equal logs, such a candidate is chosen last.
    pub(super) draining: bool,
}

/// How long to wait for absent replicas before acting on a [`Choice`], shortest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    None,
    /// The choice is safe, and the absent replicas get a short time to report.
    ForAll,
    /// A second report is needed to confirm or repair the best log.
    ForSecond,
    /// The only ELR member that is present has a log that looks intact, and another member is
    /// absent.
    ForElrMember,
    /// An absent replica probably holds records that all present ones lack.
    ForOperator,
}

/// The best leader among the replicas that have reported so far.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) leader: NodeId,
    pub(super) wait: Wait,
    /// Why this choice may lose acknowledged records, or `None` if it is safe.
    pub(super) risk: Option<Risk>,
    /// The replicas that took no part in the election.
    pub(super) absent: Vec<NodeId>,
}

/// The settings that affect a [`Choice`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    /// The partition's minimum ISR size.
    pub(super) insync_min: usize,
    /// Whether the cluster waits for ever for an absent ELR member, however the present one
    /// stopped.
    pub(super) insists_on_elr_member: bool,
}

/// Chooses a leader among `reported`, which is in replica order. Returns `None` if no candidate can
/// lead.
pub(super) fn choose(
    partition: &Partition,
    commit: Option<Commit>,
    committed: Offset,
    policy: Policy,
    statuses: &BrokerStatuses,
    reported: &[Candidate<'_>],
) -> Option<Choice> {
    let inputs = ElectionInputs { partition, commit, committed, policy, statuses, reported };
    // `Trust::Continuous` means that the reporting process has itself been in the ISR, so its log
    // cannot have been replaced by an older copy.
    let continuous = inputs
        .active_candidates()
        .filter(|candidate| {
            candidate.log.trust == Trust::Continuous && partition.elr.contains(&candidate.node)
        })
        .filter(|candidate| candidate.log.corrupt == 0);
    if let Some(base) = most_complete(continuous) {
        // `base` may have led after losing records, which a replica that has returned still holds.
        let longest = inputs.longest_covering(base);
        let leader = if longest.log.end > base.log.end { longest } else { base };
        return Some(inputs.choice(leader, Wait::None, None));
    }
    if let Some(leader) = inputs.never_created() {
        return Some(inputs.choice(leader, Wait::None, None));
    }
    let trusted = || inputs.active_candidates().filter(|candidate| inputs.is_trusted(candidate));
    let intact = most_complete(trusted().filter(|candidate| candidate.log.corrupt == 0));
    match intact.or_else(|| most_complete(trusted())) {
        Some(base) => Some(inputs.choose_covering(base)),
        None => inputs.choose_least_lossy(),
    }
}

/// The inputs from which the leader of one partition is chosen.
struct ElectionInputs<'a> {
    partition: &'a Partition,
    commit: Option<Commit>,
    /// The offset below which records are known to be committed, because the log start, compaction
    /// or the remote tier has reached it.
    committed: Offset,
    policy: Policy,
    statuses: &'a BrokerStatuses,
    /// The replicas that have reported their logs, in replica order.
    reported: &'a [Candidate<'a>],
}

impl<'a> ElectionInputs<'a> {
    /// The candidates that can lead now.
    fn active_candidates(&self) -> impl Iterator<Item = Candidate<'a>> {
        self.reported.iter().copied().filter(|candidate| candidate.active)
    }

    /// Replicas with working storage that cannot be elected yet.
    fn absent_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.partition.replicas.iter().copied().filter(|id| {
            !self.partition.offline.contains(id)
                && !self.active_candidates().any(|candidate| candidate.node == *id)
        })
    }

    /// Replicas whose node runs, but has yet to report them. That includes offline ones: a node may
    /// be reopening a replica that it has taken offline, and in the metadata that looks the same as
    /// a failed replica.
    fn awaited_on_running_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.partition.replicas.iter().copied().filter(|id| {
            self.statuses.is_active(*id)
                && !self.active_candidates().any(|candidate| candidate.node == *id)
                && !Mutant::ReopeningNotAwaited.is_active()
        })
    }

    /// The ELR members whose reports confirm a log. If the minimum ISR is one and the last leader
    /// is back with a trusted log, members in controlled shutdown are left out. They were only
    /// retained, and must not delay that leader's return.
    fn confirming_members(&self) -> Vec<NodeId> {
        let last = self.partition.leader_last_known;
        let ignores_retained = self.policy.insync_min == 1
            && self
                .active_candidates()
                .any(|candidate| Some(candidate.node) == last && self.is_trusted(&candidate))
            && !Mutant::RetainedWitnessAwaited.is_active();
        let is_ignored = |id: &NodeId| ignores_retained && self.statuses.get(*id).stopping;
        self.partition.elr.iter().copied().filter(|id| !is_ignored(id)).collect()
    }

    /// The ELR or, once that is empty, the last leader.
    fn eligible_replicas(&self) -> &[NodeId] {
        if self.partition.elr.is_empty() {
            self.partition.leader_last_known.as_slice()
        } else {
            &self.partition.elr
        }
    }

    /// Whether the candidate should have every committed record, and nothing shows otherwise.
    fn is_trusted(&self, candidate: &Candidate<'_>) -> bool {
        self.claims_completeness(candidate) && !self.lacks_committed(candidate)
    }

    /// Whether the candidate is eligible, and reports no loss of its own.
    fn claims_completeness(&self, candidate: &Candidate<'_>) -> bool {
        (self.eligible_replicas().contains(&candidate.node)
            || Mutant::IneligibleLogTrusted.is_active())
            && (candidate.log.trust != Trust::Incomplete || Mutant::KnownLossIgnored.is_active())
    }

    /// Whether the metadata or another replica knows of committed records that `candidate` lacks.
    fn lacks_committed(&self, candidate: &Candidate<'_>) -> bool {
        if self.commit.is_some_and(|commit| candidate.log.lacks(commit)) {
            return true;
        }
        self.reported.iter().any(|other| {
            let committed = other.log.high_watermark;
            // The high watermark of `other` counts only if `other` is current. An unclean election
            // since may have given up the records below it, and `candidate` then rightly lacks
            // them.
            let current = self.claims_completeness(other)
                || other.log.epoch_before(committed) >= candidate.log.last_epoch();
            // If `other` has a corrupt range, that may hide the start of an epoch. Its epochs are
            // then not compared, and `candidate` only has to reach its high watermark.
            let lacks = match other.log.corrupt {
                0 => !candidate.log.contains(other.log, committed),
                _ => candidate.log.end < committed,
            };
            current && lacks && !Mutant::OtherWatermarksIgnored.is_active()
        })
    }

    /// Handles a crash during the partition's creation. It applies if one of three or more logs is
    /// corrupt, all others were missing, and no replica knows of a commit. It returns the intact
    /// ELR member with the longest log. The corrupt log is on the faulty node, so the others
    /// crashed before they created the log, and have lost nothing.
    ///
    /// The others may have fetched from the corrupt replica since. In that case this returns `None`
    /// while the corrupt replica is trusted, so that it leads and the others may repair it. Once it
    /// is not trusted, an intact replica leads, because none could ever fetch past the corrupt
    /// range.
    fn never_created(&self) -> Option<Candidate<'a>> {
        let (intact, corrupt): (Vec<_>, Vec<_>) =
            self.active_candidates().partition(|candidate| candidate.log.corrupt == 0);
        let [faulty] = corrupt[..] else { return None };
        let are_empty = intact.iter().all(|candidate| candidate.log.end == Offset::ZERO);
        let are_copies = self.committed == Offset::ZERO
            && !Mutant::LateCopiesIgnored.is_active()
            && intact.iter().all(|candidate| {
                candidate.log.trust == Trust::Incomplete && faulty.log.covers(candidate.log)
            });
        let applies = intact.len() >= 2
            && intact.len() + 1 == self.partition.replicas.len()
            && self.commit.is_none()
            && self
                .active_candidates()
                .all(|candidate| candidate.log.high_watermark == Offset::ZERO)
            && (are_empty || (are_copies && !self.is_trusted(&faulty)));
        intact
            .into_iter()
            .filter(|candidate| applies && self.partition.elr.contains(&candidate.node))
            .min_by_key(|candidate| Reverse(candidate.log.end))
    }

    /// The longest log that covers the trusted `base`, in case `base` was silently truncated.
    fn longest_covering(&self, base: Candidate<'a>) -> Candidate<'a> {
        let covering = || {
            self.active_candidates()
                .filter(|candidate| {
                    candidate.log.covers(base.log) && candidate.log.corrupt <= base.log.corrupt
                })
                // If retention has emptied `base`, it has no epoch to compare, so any longer log
                // seems to cover it, even a diverged one. A candidate must then be trusted itself,
                // or start at or after the end of `base`.
                .filter(|candidate| {
                    !base.log.epochs.is_empty()
                        || candidate.log.start >= base.log.end
                        || self.is_trusted(candidate)
                })
        };
        let has_no_known_loss =
            |candidate: &Candidate<'_>| candidate.log.trust != Trust::Incomplete;
        let is_alone = covering().filter(has_no_known_loss).count() < 2;
        // A log with a known loss qualifies only if at most one covering log has none, and if it
        // starts no later than `base`, because a leader imposes its log start on the followers.
        let fits = |candidate: &Candidate<'_>| {
            has_no_known_loss(candidate) || (is_alone && candidate.log.start <= base.log.start)
        };
        let longest = most_complete(covering().filter(fits));
        longest.filter(|_| !Mutant::LongerLogIgnored.is_active()).unwrap_or(base)
    }

    /// Elects the longest log that covers `base`, after a wait that depends on the reports which
    /// confirm it.
    fn choose_covering(&self, base: Candidate<'a>) -> Choice {
        let leader = self.longest_covering(base);
        let elr = self.confirming_members();
        let compared = || {
            self.reported
                .iter()
                .filter(|candidate| candidate.active || leader.log.covers(candidate.log))
        };
        let from_elr = compared().filter(|candidate| elr.contains(&candidate.node)).count();
        let needed = if Mutant::OneWitnessConfirms.is_active() { 1 } else { elr.len().clamp(1, 2) };
        let confirmed = from_elr >= needed && compared().count() >= 2;
        let is_sole_elr_member =
            self.active_candidates().filter(|candidate| elr.contains(&candidate.node)).count() < 2
                && self.absent_replicas().any(|id| elr.contains(&id))
                && !Mutant::SoleWitnessLeads.is_active();
        // A report can confirm the end of a log, but only its replica can repair a corrupt range.
        let is_corrupt = leader.log.corrupt > 0
            || (!confirmed && (base.log.corrupt > 0 || base.log.trust == Trust::Suspect));
        let is_proven = self.is_proven_by_clean_stop(leader)
            && !(is_sole_elr_member && self.policy.insists_on_elr_member);
        let (wait, risk) = match self.absent_replicas().next() {
            None => (Wait::None, None),
            Some(_) if is_sole_elr_member && is_corrupt => {
                (Wait::ForOperator, Some(Risk::Unconfirmed))
            }
            Some(_) if confirmed || is_proven => (Wait::ForAll, None),
            Some(_) if is_sole_elr_member => (Wait::ForElrMember, Some(Risk::Unconfirmed)),
            Some(_) => (Wait::ForSecond, Some(Risk::Unconfirmed)),
        };
        let (wait, risk) = match self.awaited_on_running_nodes().next() {
            None => (wait, risk),
            Some(_) if !confirmed && !is_proven => {
                (wait.max(Wait::ForSecond), Some(Risk::Unconfirmed))
            }
            Some(_) if is_corrupt => (wait.max(Wait::ForSecond), risk),
            Some(_) => (wait.max(Wait::ForAll), risk),
        };
        self.choice(leader, wait, if elr.is_empty() { Some(Risk::NoEligibleLog) } else { risk })
    }

    /// Whether a clean stop shows that `leader` has every acknowledged record.
    ///
    /// An ELR member that stopped cleanly has every committed record. But the last leader may have
    /// acknowledged `acks=1` writes after that member left the ISR. That is ruled out in three
    /// cases. The member was itself the last leader. Or a majority of the replicas is present,
    /// because a leader stops acknowledging once a member's stop leaves it with a minority. Or the
    /// minimum ISR is one, so that the ELR members left the ISR together with the leader, or were
    /// retained.
    fn is_proven_by_clean_stop(&self, leader: Candidate<'_>) -> bool {
        let Partition { replicas, elr, leader_last_known, .. } = self.partition;
        let no_later_acks = self.policy.insync_min == 1
            || 2 * self.active_candidates().count() > replicas.len()
            || Mutant::StopVouchesAlone.is_active();
        self.active_candidates().any(|candidate| {
            candidate.log.trust == Trust::Stopped
                && candidate.log.corrupt == 0
                && elr.contains(&candidate.node)
                && self.is_trusted(&candidate)
                && leader.log.covers(candidate.log)
                && (no_later_acks || *leader_last_known == Some(candidate.node))
        })
    }

    /// Elects the replica that loses least, when no active one is known to be complete.
    fn choose_least_lossy(&self) -> Option<Choice> {
        let leader = most_complete(self.active_candidates())?;
        let ruled_out = |id: &NodeId| {
            self.reported
                .iter()
                .any(|candidate| candidate.node == *id && !self.is_trusted(candidate))
        };
        let wait = if !self.eligible_replicas().iter().all(ruled_out) {
            Wait::ForOperator
        } else if self.absent_replicas().next().is_none() {
            Wait::None
        } else if leader.log.trust == Trust::Incomplete || self.lacks_committed(&leader) {
            Wait::ForOperator
        } else {
            Wait::ForSecond
        };
        let wait = if self.awaited_on_running_nodes().next().is_some() {
            wait.max(Wait::ForSecond)
        } else {
            wait
        };
        // A crash during topic creation leaves every replica without a directory.
        let never_written = wait == Wait::None && leader.log.end == Offset::ZERO;
        Some(self.choice(leader, wait, (!never_written).then_some(Risk::NoEligibleLog)))
    }

    fn choice(&self, leader: Candidate<'_>, wait: Wait, risk: Option<Risk>) -> Choice {
        let mut absent: Vec<NodeId> = self.absent_replicas().collect();
        if risk.is_some() {
            // Offline replicas on running nodes are listed as absent too, because an absent replica
            // saves the records that it has to truncate when it returns. They may be the
            // acknowledged records that this election loses.
            absent.extend(
                self.awaited_on_running_nodes().filter(|id| self.partition.offline.contains(id)),
            );
        }
        Choice { leader: leader.node, wait, risk, absent }
    }
}

/// The log with the highest last epoch and end. Among equal logs the first wins, which is the
/// preferred leader if it is present.
fn most_complete<'a>(candidates: impl Iterator<Item = Candidate<'a>>) -> Option<Candidate<'a>> {
    let all: Vec<_> = candidates.collect();
    // A log that another one extends is ruled out first. A log that retention has emptied has no
    // epoch, so the ranking by epoch would otherwise put it below a shorter log that still has
    // records.
    let is_extended_by_another = |log: &LogReport| {
        all.iter().any(|candidate| candidate.log.end > log.end && candidate.log.covers(log))
    };
    all.iter().copied().filter(|candidate| !is_extended_by_another(candidate.log)).min_by_key(
        |candidate| {
            let log = candidate.log;
            let incomplete = log.trust == Trust::Incomplete;
            (Reverse((log.last_epoch(), log.end)), log.corrupt, incomplete, candidate.draining)
        },
    )
}
