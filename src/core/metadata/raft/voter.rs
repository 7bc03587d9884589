//! This member's part in the quorum beyond openraft: whether it trusts its storage and its leader.
//!
//! After a start, a voter's files may be an older copy, so it votes only as `rules` permits. A
//! member stops following for good once a leader contradicts an entry that it has applied.
//!
//! The *lease* is the time after a leader's last call during which a voter refuses to elect
//! another. The *cold start* lasts from this member's start until it has seen the quorum work. Two
//! logs hold different *histories* if they have committed different entries. A `Vote` is
//! openraft's: a term and a node, and it is `committed` once that node leads.

use super::super::state::{State, divergence_advice};
use super::super::{Image, RaftTiming};
use super::clean_stop::CleanStop;
use super::cold_start::ColdStart;
use super::divergence::{self, LocalView, RegistrationHistory};
use super::engine::Raft;
use super::history::{self, Conflicts};
use super::log_store::LogView;
use super::network::Network;
use super::rules::{self, OwnMembership, Trust, TrustStatus, Voters};
use crate::limits::METADATA_QUORUM_CHECK_MS;
use crate::limits::quorum::POLL_PAUSE_MS;
use crate::messages::types::{LogId, Membership, Vote, node_id, raft_id};
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::ordered::Tree;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a restarted voter waits for the other voters before it trusts its own files, as a
/// multiple of the lease.
pub(crate) const RESTART_LEASES: u32 = 8;

/// State shared by the RPC service and the background tasks of one member.
pub(crate) struct Voter {
    pub(super) id: u64,
    pub(super) raft: Raft,
    pub(super) network: Network,
    /// How far this member trusts its own files, and what it must catch up to first.
    trust_status: Mutex<TrustStatus>,
    leader_contact: Mutex<LeaderContact>,
    /// How a leader contradicted the entries that were applied here. Once this is set, the member
    /// follows no leader.
    divergence: OnceLock<String>,
    /// What this member waits for before it stands for election during the cold start.
    pub(super) cold_start: ColdStart,
    /// The voters whose history conflicted with this member's at the last pre-vote.
    pub(super) conflicts: Conflicts,
    /// The log id of the last committed membership change, as this member found it at its start.
    committed_membership_at_start: OnceLock<Option<LogId>>,
    /// The broker epoch with which this node was last unfenced before the start. A leader's
    /// snapshot that knows only an earlier epoch is of another history.
    served_epoch_at_start: OnceLock<Option<BrokerEpoch>>,
}

/// The last contact with a leader, or with a candidate that got this member's vote.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderContact {
    pub(super) at: Instant,
    /// Whether the leader's connections have closed since.
    pub(super) disconnected: bool,
}

impl fmt::Debug for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Voter").finish_non_exhaustive()
    }
}

impl Voter {
    pub(super) fn new(
        id: u64,
        raft: Raft,
        network: Network,
        trust: Trust,
        stop: Option<CleanStop>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            raft,
            network,
            trust_status: Mutex::new(TrustStatus { trust, target: None }),
            leader_contact: Mutex::new(LeaderContact { at: Instant::now(), disconnected: false }),
            divergence: OnceLock::new(),
            cold_start: ColdStart::after(stop),
            conflicts: Conflicts::default(),
            committed_membership_at_start: OnceLock::new(),
            served_epoch_at_start: OnceLock::new(),
        })
    }

    /// Starts the background tasks, which end with openraft. `stored` is the metadata that the
    /// previous run left on disk.
    pub(crate) async fn start(self: &Arc<Self>, stored: &Image) {
        self.cold_start
            .remember_alive_nodes(stored.brokers_alive().map(|broker| raft_id(broker.id)));
        let committed =
            self.raft.with_raft_state(|state| *state.membership_state.committed().log_id());
        let committed = committed.await.ok().flatten();
        self.served_epoch_at_start.get_or_init(|| stored.state().last_served(node_id(self.id)));
        self.committed_membership_at_start.get_or_init(|| committed);
        self.compare_with_learners().await;
        let this = Arc::clone(self);
        spawn::spawn("metadata voter", async move {
            let mut changes = this.raft.role_changes();
            let work = async {
                tokio::join!(
                    this.establish_trust(),
                    this.campaign(),
                    this.run_periodic_checks(),
                    this.end_failed_transfers()
                )
            };
            tokio::select! {
                _ = work => {}
                () = async { while changes.changed().await.is_ok() {} } => {}
            }
        });
    }

    pub(super) fn log(&self) -> &LogView {
        &self.network.log
    }

    pub(super) fn timing(&self) -> RaftTiming {
        self.network.timing
    }

    pub(super) fn membership(&self) -> Arc<Membership> {
        self.raft.membership()
    }

    pub(super) fn voters(&self) -> Voters {
        self.membership().membership().get_joint_config().clone()
    }

    /// This member's role according to its own log, or `None` if openraft has stopped.
    pub(super) async fn own_membership(&self) -> Option<OwnMembership> {
        let id = self.id;
        let last = self.log().last();
        let reading = self.raft.with_raft_state(move |state| OwnMembership {
            is_voter: state.membership_state.effective().voter_ids().any(|voter| voter == id),
            last,
            committed: state.local_committed().copied(),
            committed_change: *state.membership_state.committed().log_id(),
        });
        reading.await.ok()
    }

    pub(super) fn trust_status(&self) -> MutexGuard<'_, TrustStatus> {
        self.trust_status.lock()
    }

    pub(super) fn leader_contact(&self) -> MutexGuard<'_, LeaderContact> {
        self.leader_contact.lock()
    }

    /// Restarts the election timeout, unless the sender's vote is out of date.
    pub(super) fn note_leader_contact(&self, sender: Vote) {
        if sender >= self.log().vote() {
            *self.leader_contact() = LeaderContact { at: Instant::now(), disconnected: false };
            if sender.committed {
                let leader = node_id(sender.leader_id.node_id);
                // `silence` is how long the leader must go unheard before an election. It is zero
                // after a release, in which the leader gives up its role and ends its lease early.
                let silence =
                    if self.is_released() { Duration::ZERO } else { self.timing().lease() };
                self.network.contacts.note_followed_leader(leader, silence);
            }
        }
    }

    /// Records that a node's connections closed. If it is the leader, this member stands for
    /// election soon after the lease ends, without the usual election timeout on top.
    pub(crate) fn suspect(&self, node: NodeId) {
        if node_id(self.log().vote().leader_id.node_id) == node {
            self.leader_contact().disconnected = true;
        }
    }

    /// Whether another member could take over from this one.
    pub(crate) fn has_other_voters(&self) -> bool {
        self.membership().voter_ids().any(|id| id != self.id)
    }

    /// Records whether most voters cannot connect to this member, which must then not lead.
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        self.network.flags.cut_off.store(is_cut_off, Ordering::Relaxed);
    }

    pub(super) fn leads(&self) -> bool {
        let vote = self.log().vote();
        vote.committed && vote.leader_id.node_id == self.id
    }

    /// Whether this member has heard from a leader within the lease, or is itself a leader that
    /// still works with its quorum. A leader that has released (given up) its role does not count.
    pub(super) fn knows_working_leader(&self) -> bool {
        let lease = self.timing().lease();
        if self.is_released() {
            return false;
        }
        if !self.leads() {
            return self.leader_contact().at.elapsed() <= lease;
        }
        if self.network.flags.cut_off.load(Ordering::Relaxed) {
            return false;
        }
        // A leader that has written recently counts as working even without responses, because
        // openraft sends no heartbeats while it waits for a sync.
        self.log().activity().wrote_within(lease)
            || self.raft.time_since_quorum_ack().is_some_and(|silence| silence <= 2 * lease)
    }

    /// Whether a fault of its own keeps this member out of elections.
    pub(super) fn is_faulty(&self) -> bool {
        self.is_recovering() || self.log().is_stalled() || self.failure().is_some()
    }

    /// Whether this member lost state, and has not caught up yet.
    pub(crate) fn is_recovering(&self) -> bool {
        self.trust_status().trust == Trust::Lost
    }

    /// The other members that lack entries which they once held.
    pub(crate) fn rolled_back(&self) -> Vec<NodeId> {
        self.log().progress().rolled_back().into_iter().map(node_id).collect()
    }

    pub(crate) fn configure_cold_start(&self, setting: &str) {
        self.cold_start.configure(setting);
    }

    /// The members that this voter waits for before it stands for election.
    pub(crate) fn awaited(&self) -> Vec<NodeId> {
        self.cold_start.awaited().into_iter().map(node_id).collect()
    }

    /// The voters whose history conflicted with this member's at the last pre-vote.
    pub(crate) fn conflicting_voters(&self) -> Vec<NodeId> {
        self.conflicts.nodes()
    }

    /// What this member knows of itself, for the rules that tell histories apart.
    pub(super) fn local_view(&self) -> LocalView {
        let applied = self.raft.last_applied();
        LocalView {
            vote: self.log().vote(),
            last: self.log().last(),
            applied,
            has_quorum: self.cold_start.is_over() && self.knows_working_leader(),
            is_recovering: self.is_recovering(),
        }
    }

    /// Whether this member has a working quorum, and `sender` is a leader whose log conflicts with
    /// that quorum's.
    pub(super) async fn is_foreign_leader(&self, sender: Vote) -> bool {
        self.local_view().must_verify_leader(sender)
            && history::conflicts(self, sender.leader_id.node_id).await == Some(true)
    }

    /// Why this member has stopped for good, if it has.
    pub(crate) fn failure(&self) -> Option<String> {
        self.divergence().or_else(|| self.raft.failure())
    }

    /// How the leader contradicted entries that were applied here, if it did.
    pub(crate) fn divergence(&self) -> Option<String> {
        self.divergence.get().cloned()
    }

    /// Rejects a leader whose log contradicts applied entries, which openraft assumes impossible.
    pub(super) fn check_history(
        &self,
        sender: Vote,
        entries: impl Iterator<Item = LogId>,
    ) -> Result<(), String> {
        let mut local_view = self.local_view();
        // The last committed membership change counts as applied, because the applied state may lag
        // after a crash.
        local_view.applied =
            local_view.applied.max(self.committed_membership_at_start.get().copied().flatten());
        if let Some((applied, other)) = local_view.contradiction(sender, entries) {
            return Err(self.diverged(&format!(
                "this node applied metadata entry {applied}, but the controller has {other}"
            )));
        }
        self.divergence().map_or(Ok(()), Err)
    }

    /// Stops this member for good if a leader of an earlier term has committed another history,
    /// which means that its quorum has gone on without this member. If this member kept running,
    /// its higher term would depose that leader, and the quorum would stop instead of this member.
    pub(super) async fn check_earlier_leader(
        &self,
        sender: Vote,
        committed: Option<LogId>,
    ) -> Result<(), String> {
        let local_view = self.local_view();
        let Some(leader_commit) = committed else { return Ok(()) };
        let Some(index) = local_view.index_to_compare(sender, leader_commit) else { return Ok(()) };
        let log = self.log().clone();
        let entry_at_index =
            spawn::blocking("metadata history", move || log.id_at(index)).await.flatten();
        match local_view.contradicted_entry(entry_at_index, leader_commit) {
            Some(local) => Err(self.diverged(&format!(
                "this node applied metadata entry {local}, but the controller has committed {leader_commit}"
            ))),
            None => Ok(()),
        }
    }

    /// Whether the metadata says that the member `id` holds another history.
    pub(super) fn is_known_as_diverged(&self, id: u64) -> bool {
        let image = self.log().image();
        divergence::is_barred(
            image.is_some_and(|image| image.state().diverged_nodes().contains(&node_id(id))),
        )
    }

    /// Rejects a snapshot of another history. The leader has purged the entries that would
    /// contradict this member's, so [`Self::check_history`] cannot tell.
    pub(super) fn check_snapshot(&self, last: Option<LogId>, state: &State) -> Result<(), String> {
        let node = node_id(self.id);
        // The view is read first, so that the image contains every entry that the view counts as
        // applied. Otherwise a registration that is applied between the two reads would be missing
        // from the image, and the leader's snapshot would seem to be of another history.
        let local_view = self.local_view();
        let local = self.log().image().map(|image| RegistrationHistory::of(image.state(), node));
        let local = RegistrationHistory {
            served: self.served_epoch_at_start.get().copied().flatten(),
            ..local.unwrap_or_default()
        };
        let checked =
            local_view.check_snapshot(&local, last, &RegistrationHistory::of(state, node));
        checked.map_err(|evidence| self.diverged(&evidence.to_string()))
    }

    /// Stops following, and returns the reason.
    fn diverged(&self, evidence: &str) -> String {
        let reason = format!("{evidence}: {}", divergence_advice(&[node_id(self.id)]));
        // A recovering member only refuses this call and does not stop for good, because it may
        // have forgotten its vote and be hearing from a deposed leader.
        if !self.is_recovering() && self.divergence.set(reason.clone()).is_ok() {
            purlin_base::error!("{reason}");
        }
        reason
    }

    /// Checks a sole voter against its learners. If one has more entries, this directory is an
    /// older copy, perhaps from before the others became voters, and must not lead.
    async fn compare_with_learners(&self) {
        // This empty call waits for openraft to respond, because only then is the membership that
        // it reports valid.
        let _ = self.raft.with_raft_state(|_| ()).await;
        let membership = self.membership();
        if !membership.voter_ids().eq([self.id]) {
            return;
        }
        let learners = membership.nodes().filter(|(id, _)| **id != self.id);
        let mut calls = Vec::new();
        for (id, peer) in learners {
            calls.push(timeout(self.timing().overdue(), self.query(*id, &peer.rpc)));
        }
        let responses = futures::future::join_all(calls).await;
        let is_any_absent = responses.iter().any(|response| !matches!(response, Ok(Some(_))));
        for response in responses {
            if let Ok(Some((node, Some(report)))) = response
                && rules::is_behind_learner(self.log().last(), &report)
            {
                purlin_base::error!(
                    node,
                    "this node's metadata was rolled back: another node has later entries. \
                     Waiting for a controller; if this node is the only voter, restore a newer copy"
                );
                self.trust_status().trust = Trust::Lost;
            }
        }
        if is_any_absent && !self.is_recovering() {
            self.skip_terms(true).await;
        }
    }

    /// Skips terms before an election if necessary, so that a member on an old copy of its files
    /// does not reuse a term. `misses_a_term` says that some member has not reported its term.
    pub(super) async fn skip_terms(&self, misses_a_term: bool) {
        let vote = self.log().vote();
        let now = self.network.clock.now();
        if let Some(term) = self.cold_start.fresh_term(self.id, vote, misses_a_term, now) {
            self.raft.raise_own_vote(Vote::new(term, 0)).await;
        }
    }

    /// Catches up with the other voters after a start, and then lets this member trust its files.
    async fn establish_trust(&self) {
        let trust = self.trust_status().trust;
        if !trust.is_pending() {
            return;
        }
        let restored = if trust.may_time_out() {
            let limit = self.timing().lease() * RESTART_LEASES;
            timeout(limit, self.catch_up()).await.unwrap_or(Trust::Assumed)
        } else {
            self.catch_up().await
        };
        if trust == Trust::Lost {
            let log = self.log().clone();
            let ended = spawn::blocking("metadata recovery", move || log.end_recovery()).await;
            if let Some(Err(error)) = ended {
                purlin_base::warn!(%error, "the next start repeats the metadata recovery");
            }
            purlin_base::info!("metadata recovered from the other nodes; voting again");
        }
        self.trust_status().trust = restored;
    }

    /// Asks the other voters how far the log reaches, and waits until this member's log has caught
    /// up. Returns how far its files can then be trusted.
    async fn catch_up(&self) -> Trust {
        loop {
            let voters = self.voters();
            let trust_status = self.trust_status().clone();
            if trust_status.needs_target(&voters) {
                self.trust_status().target = None;
                let enough = |poll: &_| trust_status.target_of(self.id, &voters, poll).is_some();
                let poll = self.poll(Duration::ZERO, enough).await;
                self.trust_status().target = trust_status.target_of(self.id, &voters, &poll);
            } else if let Some(trust) = trust_status.caught_up(self.log().vote(), self.log().last())
            {
                // This call queues behind the append in flight, so the entries are durable when it
                // returns.
                let current = self.raft.with_raft_state(|state| {
                    state.membership_state.effective().membership().get_joint_config().clone()
                });
                if current.await.is_ok_and(|current| current == voters) {
                    return trust;
                }
            }
            sleep(Duration::from_millis(POLL_PAUSE_MS)).await;
        }
    }

    /// Runs the periodic checks. It ignores the errors of openraft's triggers, which mean that it
    /// has stopped.
    async fn run_periodic_checks(&self) {
        loop {
            let stalled = self.log().is_stalled();
            // A leader that cannot work is muted: it sends no appends, so the others replace it. It
            // cannot resign, because openraft steps down only for a higher vote.
            let cut_off = self.network.flags.cut_off.load(Ordering::Relaxed);
            let mute = (stalled || cut_off) && self.membership().voter_ids().count() > 1;
            match (self.network.flags.muted.swap(mute, Ordering::Relaxed), mute) {
                (false, true) if stalled => {
                    purlin_base::error!("metadata writes are stalled; leaving the quorum");
                }
                (false, true) => {
                    purlin_base::error!("most voters cannot connect; leaving the quorum")
                }
                (true, false) => purlin_base::info!("rejoining the quorum"),
                _ => {}
            }
            if !stalled {
                self.snapshot_changed_voters().await;
                self.compact_unreadable_entries().await;
            }
            coalesced_timer::sleep(Duration::from_millis(METADATA_QUORUM_CHECK_MS)).await;
        }
    }

    /// Takes a snapshot once a change of the voters is applied, so that this member still knows the
    /// voters if it loses its log.
    async fn snapshot_changed_voters(&self) {
        let membership = self.membership();
        let voters = membership.membership().get_joint_config();
        let applied = self.raft.last_applied();
        let recorded = self.log().snapshot_voters().unwrap_or_else(|| vec![Tree::of([self.id])]);
        if voters.len() == 1 && applied >= *membership.log_id() && recorded != *voters {
            let _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Replaces entries that became unreadable with a snapshot of the state in memory.
    async fn compact_unreadable_entries(&self) {
        let Some(index) = self.log().unreadable() else { return };
        let snapshot = self.raft.report().snapshot;
        let _ = match snapshot.filter(|snapshot| snapshot.index >= index) {
            Some(snapshot) => self.raft.trigger().purge_log(snapshot.index).await,
            None => self.raft.trigger().snapshot().await,
        };
    }
}
