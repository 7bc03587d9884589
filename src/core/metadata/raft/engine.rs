//! Configures and wraps openraft (the *engine*) for the metadata Raft group.
//!
//! openraft has one lease for two purposes. A follower votes for nobody else during it, so fast
//! failover needs it short. A leader rejects proposals unless a quorum has acknowledged a call that
//! was *sent* within it, so long round trips and slow syncs need it long. Here openraft gets the
//! long one, and [`Raft::vote`] applies the short one (decision 020).

use super::super::{MetadataOptions, RaftTiming};
use super::log_store::LogStore;
use super::machine::Machine;
use super::network::Network;
use crate::limits::RAFT_APPEND_MS_MAX;
use crate::messages::consensus::{
    AppendRequest, AppendResponse, Release, VoteRequest, VoteResponse,
};
use crate::messages::types::{
    LogId, Members, Membership, Snapshot, TypeConfig, Vote, log_id, raft_id,
};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::{
    EntryPayload, Instant as _, LinearizerOption, Precondition, ServerState, SnapshotPolicy,
    StepDownPolicy,
};
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{RwLock, watch};

type Engine = openraft::Raft<TypeConfig, Machine>;
/// A member's view of the vote, the leader and the members.
type Roles = RaftServerMetrics<TypeConfig>;
type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// One member's engine. The calls of other members must go through the methods here.
#[derive(Debug, Clone)]
pub(crate) struct Raft {
    engine: Engine,
    timing: RaftTiming,
    /// Appends take this lock shared. A vote takes it exclusively, so that nothing renews the lease
    /// between the check and the vote.
    vote_lock: Arc<RwLock<()>>,
    /// Signals each change of `Roles`, apart from heartbeats.
    changes: watch::Receiver<()>,
    /// A `Release` is a leader's announcement that it has given up its role, which ends its lease.
    /// This holds the latest one.
    last_release: watch::Sender<Option<Release>>,
}

impl Deref for Raft {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        &self.engine
    }
}

fn config(options: &MetadataOptions) -> openraft::Config {
    let timing = options.timing;
    // Heartbeats are sent at 1.5 times the configured interval, as in every earlier release. The
    // election timeouts allow for that.
    let heartbeat_ms = timing.heartbeat_ms * 3 / 2;
    openraft::Config {
        cluster_name: "metadata".to_owned(),
        heartbeat_interval: heartbeat_ms,
        // Entries and confirmations of leadership count as heartbeats.
        heartbeat_min_interval: Some(heartbeat_ms),
        // openraft uses `election_timeout_max` as its lease, so both timeouts are set long. They
        // start no elections: `campaign` does that, by its own timeouts.
        election_timeout_min: RAFT_APPEND_MS_MAX + timing.election_ms_min,
        election_timeout_max: RAFT_APPEND_MS_MAX + timing.election_ms_max,
        enable_elect: false,
        enable_pre_vote: Some(false),
        enable_leader_restore: Some(false),
        // A removed leader sends the commit first, and then transfers its leadership. If the
        // metadata version lacks `Feature::LeaderTransfer`, it does not announce the transfer, and
        // the others elect a leader as if this one had died.
        removed_leader_step_down: StepDownPolicy::After(heartbeat_ms),
        // Entries are written one at a time, so that a leader syncs each entry before it writes the
        // next. If the `inspect` module finds an entry that this node wrote as the leader, it
        // concludes that all earlier entries were durable.
        api_batch_capacity: Some(1),
        max_append_entries: Some(1),
        // Each entry is replicated as soon as it is appended. A queue of proposals would otherwise
        // hold back replication and heartbeats until all of them were synced.
        broadcast_submitted_on_append: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshots.every_entries),
        max_in_snapshot_log_to_keep: options.snapshots.entries_kept,
        // A purge only follows a new snapshot, which costs more, so batching would save nothing.
        purge_batch_size: 1,
        ..openraft::Config::default()
    }
}

/// Signals real role changes only. openraft reports each heartbeat to a follower as a change, which
/// would wake every watcher.
fn spawn_role_change_filter(engine: &Engine) -> watch::Receiver<()> {
    let (changed, changes) = watch::channel(());
    let mut metrics = engine.server_metrics();
    spawn::spawn("metadata roles", async move {
        let mut last_roles = None;
        loop {
            let roles = Roles { last_leader_contact: None, ..metrics.borrow_and_update().clone() };
            if last_roles.as_ref() != Some(&roles) {
                last_roles = Some(roles);
                changed.send_replace(());
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
    changes
}

/// The next voter configuration on the way to `goal`: first the joint one, and then `goal` alone.
fn next_voter_config(current: &[BTreeSet<u64>], goal: &BTreeSet<u64>) -> Vec<BTreeSet<u64>> {
    let latest = current.last().filter(|_| !current.contains(goal));
    latest.into_iter().chain([goal]).cloned().collect()
}

impl Raft {
    /// Starts the engine on the current runtime.
    pub(super) async fn start(
        options: &MetadataOptions,
        network: Network,
        log: LogStore,
        machine: Machine,
    ) -> Result<Self, String> {
        let config = Arc::new(config(options).validate().map_err(|error| error.to_string())?);
        let engine = Engine::new(raft_id(options.node_id), config, network, log, machine).await;
        let engine = engine.map_err(|error| error.to_string())?;
        let changes = spawn_role_change_filter(&engine);
        let last_release = watch::Sender::new(None);
        Ok(Self {
            engine,
            timing: options.timing,
            vote_lock: Arc::default(),
            changes,
            last_release,
        })
    }

    /// Everything that the engine last reported.
    pub(crate) fn report(&self) -> RaftMetrics<TypeConfig> {
        self.engine.metrics().borrow_watched().clone()
    }

    /// The vote, the leader and the members.
    pub(crate) fn roles(&self) -> Roles {
        self.engine.server_metrics().borrow_watched().clone()
    }

    /// Signals each later change of [`Self::roles`], and closes when the engine ends.
    pub(crate) fn role_changes(&self) -> watch::Receiver<()> {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        changes
    }

    /// The latest membership in the log, which may be uncommitted.
    pub(crate) fn membership(&self) -> Arc<Membership> {
        Arc::clone(&self.engine.server_metrics().borrow_watched().membership_config)
    }

    pub(super) fn last_applied(&self) -> Option<LogId> {
        self.engine.data_metrics().borrow_watched().last_applied
    }

    /// Why the engine has ended, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        self.engine.metrics().borrow_watched().running_state.as_ref().err().map(Fatal::to_string)
    }

    /// The age of the last call that a quorum acknowledged to this leader.
    #[expect(
        deprecated,
        reason = "an instant would age during a sync, when the engine reads no acknowledgements"
    )]
    pub(crate) fn time_since_quorum_ack(&self) -> Option<Duration> {
        let silent_ms = self.engine.data_metrics().borrow_watched().millis_since_quorum_ack;
        silent_ms.map(Duration::from_millis)
    }

    /// Waits while this member is a leader to which no quorum has responded yet, because openraft
    /// rejects proposals until then.
    pub(crate) async fn await_first_quorum(&self) {
        let mut metrics = self.engine.metrics();
        while self.roles().state == ServerState::Leader
            && self.time_since_quorum_ack().is_none()
            && metrics.changed().await.is_ok()
        {}
    }

    /// Waits until this leader has applied everything that was committed before its term. Its first
    /// heartbeats count as the proof that it leads, which saves a round trip.
    pub(crate) async fn catch_up(
        &self,
    ) -> Result<(), RaftError<TypeConfig, LinearizableReadError<TypeConfig>>> {
        let recent = LinearizerOption::new(Some(self.timing.lease()), true);
        self.engine
            .ensure_linearizable(recent.with_wait_timeout(self.timing.overdue()))
            .await
            .map(drop)
    }

    /// Changes the voters, and keeps the previous ones as learners.
    ///
    /// openraft would skip the joint membership if the old and new quorums intersect. But a demoted
    /// voter may vote for a candidate whose log is shorter than its own, and that is safe only if
    /// every change of voters is joint: see `rules::OwnMembership`.
    pub(crate) async fn change_voters(&self, goal: &BTreeSet<u64>) -> Result<(), String> {
        let mut current = Membership::clone(&self.membership());
        loop {
            let voters = next_voter_config(current.get_joint_config(), goal);
            let nodes: BTreeMap<_, _> =
                current.nodes().map(|(id, peer)| (*id, peer.clone())).collect_tree();
            let next = Members::new(voters, nodes).map_err(|error| error.to_string())?;
            let written = self.replace_members(&current, next.clone()).await;
            current = Membership::new(Some(written.map_err(|error| error.to_string())?), next);
            if current.get_joint_config().len() == 1 {
                return Ok(());
            }
        }
    }

    /// Commits the membership `new`, unless `old` is no longer the latest one.
    async fn replace_members(&self, old: &Membership, new: Members) -> Result<LogId, WriteError> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *old.log_id() };
        Ok(self.engine.append_membership(new, EntryPayload::Blank, [unchanged]).await?.log_id)
    }

    /// Records a leader's announcement that it has given up its role. That ends its lease, so this
    /// member may vote for a successor at once.
    pub(super) fn release(&self, release: Release) {
        self.last_release.send_replace(Some(release));
    }

    /// The last announcement that `release` has recorded.
    pub(super) fn last_release(&self) -> Option<Release> {
        *self.last_release.borrow()
    }

    /// Signals each later [`Self::release`].
    pub(super) fn release_changes(&self) -> watch::Receiver<Option<Release>> {
        self.last_release.subscribe()
    }

    /// Responds to a candidate, once the vote is durable.
    pub(super) async fn vote(
        &self,
        request: VoteRequest,
    ) -> Result<VoteResponse, RaftError<TypeConfig>> {
        self.process_vote(request, Some(self.timing.lease())).await
    }

    /// Durably raises this member's own vote to `vote`. A candidate does this to skip terms before
    /// it stands. The lease and the log comparison are bypassed. Otherwise a late append from the
    /// old leader could make openraft refuse the vote, and the candidate would stand in too low a
    /// term.
    pub(super) async fn raise_own_vote(&self, vote: Vote) {
        // The request claims the longest possible log, so that it passes the log comparison. That
        // elects nobody, because no candidate gets the response.
        let longest = log_id(u64::MAX, u64::MAX, u64::MAX);
        // An error means that openraft has stopped.
        let _ = self.process_vote(VoteRequest::new(vote, Some(longest)), None).await;
    }

    /// Passes a vote request to openraft. It is refused if this member's vote was renewed within
    /// `lease`, unless that leader has given up its role. `None` skips this check.
    async fn process_vote(
        &self,
        request: VoteRequest,
        lease: Option<Duration>,
    ) -> Result<VoteResponse, RaftError<TypeConfig>> {
        let _guard = self.vote_lock.write().await;
        let last_release = self.last_release();
        let expired = self.engine.with_raft_state(move |state| {
            let vote = *state.vote_ref();
            let lease = lease.filter(|_| !last_release.is_some_and(|release| release.ends(vote)));
            let age = state.vote_last_modified().map(|at| at.elapsed());
            let is_leased = age.zip(lease).is_some_and(|(age, lease)| age <= lease);
            (!is_leased).then_some(vote)
        });
        let request = openraft::raft::VoteRequest {
            vote: request.vote,
            last_log_id: request.last_log_id,
            // Naming the member's current vote here makes openraft ignore its own, long lease,
            // provided that the member still has that vote.
            leadership_transfer_from: expired.await.map_err(RaftError::Fatal)?,
        };
        let response = self.engine.vote(request).await?;
        Ok(VoteResponse::new(response.vote, response.last_log_id, response.vote_granted))
    }

    /// Responds to a leader, once the entries are durable.
    pub(super) async fn append_entries(
        &self,
        request: AppendRequest,
    ) -> Result<AppendResponse, RaftError<TypeConfig>> {
        let AppendRequest { vote, prev_log_id, entries, leader_commit } = request;
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        let _guard = self.vote_lock.read().await;
        Ok(match self.engine.append_entries(request).await? {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        })
    }

    /// Returns this member's vote, once the snapshot is durable or refused.
    pub(super) async fn install_full_snapshot(
        &self,
        sender: Vote,
        snapshot: Snapshot,
    ) -> Result<Vote, Fatal<TypeConfig>> {
        let _guard = self.vote_lock.read().await;
        Ok(self.engine.install_full_snapshot(sender, snapshot).await?.vote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_voters_goes_through_a_joint_membership() {
        let three = BTreeSet::from([1, 2, 3]);
        let four = BTreeSet::from([1, 2, 3, 4]);
        let other = BTreeSet::from([2, 3, 5]);
        let joint = [four.clone(), three.clone()];
        assert_eq!(next_voter_config(std::slice::from_ref(&four), &three), joint);
        assert_eq!(next_voter_config(&joint, &three), std::slice::from_ref(&three));
        assert_eq!(next_voter_config(&joint, &other), [three, other]);
    }
}
