//! Validates clients' commands against the controller's current state, then proposes them.
//!
//! Invariant: a command's effect (its plan) is computed on the blocking pool. Raft and the
//! heartbeats share two threads with this code, and placing thousands of partitions takes longer
//! than an election timeout.

use super::super::controller::proposer::{ProposalResult, Proposer};
use super::super::state::configs::{defaults, voters};
use super::super::state::{
    self, Command, Delta, Refusal, RefusalKind, Response, UnregisterBroker, features, growth,
    validated,
};
use super::super::{Error, Image};
use super::membership;
use super::membership::succession::{Succession, SuccessorCriteria};
use crate::limits::{CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use purlin_base::env::spawn;
use purlin_base::types::{NodeId, TimestampMs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);

/// Serialises validated commands, so that each sees the effect of those before it.
#[derive(Debug)]
pub(super) struct Validator {
    validation_lock: Arc<Mutex<()>>,
    /// This node's `purlin.metadata.voters`.
    pub(super) configured_voters: usize,
    /// Hands the controller's role to another voter.
    pub(super) succession: Succession,
}

/// Holds the validation lock until it is dropped and its blocking work has ended.
struct ValidationGuard(Arc<OwnedMutexGuard<()>>);

impl ValidationGuard {
    async fn take(lock: &Arc<Mutex<()>>) -> Self {
        Self(Arc::new(Arc::clone(lock).lock_owned().await))
    }

    /// Runs `work` on the blocking pool. The work keeps the lock if its caller gives up, so
    /// abandoned requests cannot fill the pool that Raft needs for its disk.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let guard = Arc::clone(&self.0);
        let done = spawn::blocking("validation", move || {
            let _guard = guard;
            work()
        });
        done.await
            .ok_or_else(|| Error::Failed("validation failed; see the controller's log".to_owned()))
    }

    /// As [`Self::run`], but fails if the term changes meanwhile, because another controller may
    /// have changed the state that the plan is based on.
    async fn run_in_same_term<T: Send + 'static>(
        &self,
        proposer: &Proposer,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let vote = proposer.raft.roles().vote;
        let plan = self.run(work).await?;
        let is_current = proposer.raft.roles().vote == vote;
        if is_current { Ok(plan) } else { Err(proposer.not_controller()) }
    }
}

impl Validator {
    pub(super) fn new(configured_voters: usize, succession: Succession) -> Self {
        Self { validation_lock: Arc::default(), configured_voters, succession }
    }

    /// Stores the desired number of voters in the metadata, if it is missing. The controller that
    /// raises the metadata version normally stores it, but may have failed before that.
    pub(super) async fn ensure_voters_stored(&self, proposer: &Proposer) {
        if !voters::is_missing(proposer.publisher.image().state()) {
            return;
        }
        if let Ok(_guard) = timeout(TIMEOUT, self.validation_lock.lock()).await {
            self.store_voters(proposer).await;
        }
    }

    /// Stores the number of voters that this node aims at, unless the metadata has a number
    /// already. The caller holds the validation lock.
    async fn store_voters(&self, proposer: &Proposer) {
        if !matches!(timeout(TIMEOUT, wait_until_log_applied(proposer)).await, Ok(Ok(_))) {
            return;
        }
        let image = proposer.publisher.image();
        if !voters::is_missing(image.state()) {
            return;
        }
        let count =
            membership::cluster_view(proposer, image.state(), self.configured_voters).target;
        let (entry, _) = validated::validate(image.state(), &voters::store(count));
        if let Err(error) = proposer.write(entry, TIMEOUT).await {
            purlin_base::info!(%error, "the number of voters was not stored; trying again");
        }
    }

    pub(super) async fn propose(
        &self,
        proposer: &Proposer,
        command: Command,
        now: TimestampMs,
    ) -> Result<ProposalResult, Error> {
        let needs_validation =
            matches!(command, Command::UpdateFeatures(_) | Command::UnregisterBroker(_))
                || validated::needs_validation(&command);
        if !needs_validation {
            return proposer.write(command, TIMEOUT).await;
        }
        let written = timeout(TIMEOUT, self.validate_and_write(proposer, command, now)).await;
        written.map_err(|_| Error::Timeout(METADATA_PROPOSAL_TIMEOUT_MS))?
    }

    async fn validate_and_write(
        &self,
        proposer: &Proposer,
        command: Command,
        now: TimestampMs,
    ) -> Result<ProposalResult, Error> {
        let guard = while_leading(proposer, ValidationGuard::take(&self.validation_lock)).await?;
        let log_end = wait_until_log_applied(proposer).await?;
        let image = proposer.publisher.image();
        if let Command::UpdateFeatures(update) = &command {
            let Err(refusal) = features::check_upgrade(image.state(), update) else {
                let written = proposer.write(command, TIMEOUT).await?;
                // The number of voters is stored at once, so that the setting of the cluster's
                // first node is recorded before another node can join.
                self.store_voters(proposer).await;
                return Ok(written);
            };
            let response = Response::UpdateFeatures(vec![Err(refusal); update.levels.len()]);
            return Ok(ProposalResult { response, applied_count: image.applied_count() });
        }
        if let Command::UnregisterBroker(removal) = &command {
            let node = removal.node_id;
            return unregister(proposer, &self.succession, &guard, &image, log_end, node, now)
                .await;
        }
        write_validated(proposer, &guard, image.state(), command, now).await
    }
}

/// Waits until the whole log is applied, because a new leader's state lags it. Returns the log's
/// end index.
async fn wait_until_log_applied(proposer: &Proposer) -> Result<u64, Error> {
    let log_end = proposer.log.last().map_or(0, |last| last.index + 1);
    while_leading(proposer, proposer.publisher.wait_applied(log_end)).await?;
    Ok(log_end)
}

/// Removes a node. It first moves the controller's role and the node's vote elsewhere. If the
/// removal would change the effective defaults for retention or cleanup, it stores the present ones
/// as cluster configs.
async fn unregister(
    proposer: &Proposer,
    succession: &Succession,
    guard: &ValidationGuard,
    image: &Image,
    log_end: u64,
    node: NodeId,
    now: TimestampMs,
) -> Result<ProposalResult, Error> {
    let command = Command::UnregisterBroker(UnregisterBroker { node_id: node });
    let mut after = image.state().clone();
    let removal = command.clone();
    let dry_run = move || {
        let response = state::apply(&mut after, log_end, removal, &mut Delta::default());
        (after, response)
    };
    let (after, response) = guard.run_in_same_term(proposer, dry_run).await?;
    if response != Response::UnregisterBroker(Ok(())) {
        return Ok(ProposalResult { response, applied_count: image.applied_count() });
    }
    // A controller that is to be removed hands over its role, and the caller retries with the
    // successor. A removed node stops at once, so it should not commit its own removal.
    if node == proposer.node_id
        && Box::pin(succession.transfer_leadership(SuccessorCriteria::Any)).await
    {
        return Err(proposer.not_controller());
    }
    let Some(_guard) = while_leading(proposer, membership::withdraw_vote(proposer, node)).await?
    else {
        let message = format!(
            "the metadata quorum needs the vote of node {node}, because too few other nodes are up \
             to date; start those that are down, and remove it then"
        );
        let refusal = Refusal::new(RefusalKind::PolicyViolation, message);
        let response = Response::UnregisterBroker(Err(refusal));
        return Ok(ProposalResult { response, applied_count: image.applied_count() });
    };
    if let Some(retention) = defaults::retention(image.state(), &after) {
        let written = write_validated(proposer, guard, image.state(), retention, now).await?;
        if let Response::AlterConfigs(outcomes) = &written.response
            && let Some(refused) = outcomes.iter().find(|outcome| outcome.is_err())
        {
            return Ok(ProposalResult {
                response: Response::UnregisterBroker(refused.clone()),
                ..written
            });
        }
    }
    let written = proposer.write(command, TIMEOUT).await?;
    // The membership lock is held until the removal is applied, because until then the `membership`
    // module, which chooses the voters, would give the node its vote back.
    proposer.publisher.wait_applied(written.applied_count).await;
    Ok(written)
}

/// Validates `command` against `state`, and commits the entry that results.
async fn write_validated(
    proposer: &Proposer,
    guard: &ValidationGuard,
    state: &state::State,
    command: Command,
    now: TimestampMs,
) -> Result<ProposalResult, Error> {
    let before = state.clone();
    let validate = move || validated::validate(&before, &command);
    let (entry, response) = guard.run_in_same_term(proposer, validate).await?;
    // The entry is committed even if validation refused every item, because the commit proves that
    // this node is still the controller. A deposed controller could otherwise refuse a request on
    // the basis of outdated metadata.
    let written = proposer.write(growth::with_timestamp(entry, now), TIMEOUT).await?;
    Ok(ProposalResult {
        response: validated::with_conflicts(response, written.response),
        ..written
    })
}

/// Waits, unless this node stops leading first. The caller may then retry elsewhere.
pub(super) async fn while_leading<T>(
    proposer: &Proposer,
    wait: impl Future<Output = T>,
) -> Result<T, Error> {
    let mut wait = std::pin::pin!(wait);
    while proposer.leads() {
        if let Ok(value) = timeout(Duration::from_millis(CONTROL_RETRY_MS), &mut wait).await {
            return Ok(value);
        }
    }
    Err(proposer.not_controller())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    /// The runtime has one thread, so planning on it would never be released.
    #[tokio::test]
    async fn planning_leaves_the_runtime_free_and_keeps_the_turn_when_its_caller_gives_up() {
        let lock = Arc::<Mutex<()>>::default();
        let (begin, begun) = oneshot::channel();
        let (release, released) = std::sync::mpsc::sync_channel::<()>(1);
        let guard = ValidationGuard::take(&lock).await;
        let work = move || {
            begin.send(()).expect("awaited");
            released.recv_timeout(Duration::from_secs(60))
        };
        tokio::select! {
            _ = guard.run(work) => panic!("the work was not released"),
            _ = begun => {}
        }
        drop(guard);
        assert!(lock.try_lock().is_err());
        release.send(()).expect("the work waits");
        assert_eq!(ValidationGuard::take(&lock).await.run(|| 7).await.ok(), Some(7));
    }
}
