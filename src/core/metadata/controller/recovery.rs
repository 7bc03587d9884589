//! The controller's task that elects leaders for partitions without an in-sync replica, by
//! comparing the logs that the replicas report.
//!
//! It is a separate task from the heartbeat loop, so even thousands of elections do not delay the
//! brokers' heartbeats. It may safely decide from outdated metadata, because applying an election
//! checks the epochs that it was based on.

use super::super::Error;
use super::super::controller::proposer::{ProposalResult, Proposer};
use super::super::peers::Peers;
use super::super::state::proposal::Extension;
use super::super::state::recovery::{ElectRecovered, LogReports, Recovery};
use super::super::state::{Command, ElectLeaders, ElectionResult, Response};
use crate::limits::recovery::REPEAT_MS;
use crate::limits::{CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use purlin_base::env::clock::Clock;
use purlin_base::env::running::RunningInstant;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_rpc::ProbeResponse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The interval between probes of fenced brokers, and between checks for elections that are due.
const CHECK_INTERVAL: Duration = Duration::from_millis(REPEAT_MS);
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);

/// Passes the replicas' reports to [`Recovery`], and proposes the elections that it decides on.
#[derive(Debug)]
pub(super) struct RecoveryElector {
    proposer: Arc<Proposer>,
    clock: Arc<dyn Clock>,
    /// The moment from which `now_ms` counts.
    began: RunningInstant,
    /// The reports and timers from which the elections are decided.
    recovery: Mutex<Recovery>,
    /// Wakes the task when a node has reported its logs.
    reported: Notify,
}

impl RecoveryElector {
    /// Starts the task, which ends with openraft.
    pub(super) fn start(
        proposer: Arc<Proposer>,
        peers: Arc<dyn Peers>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let (recovery, reported) = Default::default();
        let elector =
            Arc::new(Self { proposer, clock, began: RunningInstant::now(), recovery, reported });
        let task = Arc::clone(&elector);
        spawn::spawn("recovery elections", async move {
            tokio::select! {
                () = task.reset_on_term_change() => {}
                () = task.elect_when_due() => {}
                () = task.probe_fenced(&*peers) => {}
            }
        });
        elector
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records a node's reports on its logs of leaderless partitions. Fails unless this node leads.
    pub(super) fn report(&self, reports: LogReports) -> Result<(), Error> {
        if !self.proposer.leads() {
            return Err(self.proposer.not_controller());
        }
        self.recovery.lock().report(
            self.now_ms(),
            self.proposer.publisher.image().state(),
            reports,
        );
        self.reported.notify_one();
        Ok(())
    }

    /// Runs an operator's unclean election. In each partition whose replicas have reported their
    /// logs, the most complete one is elected first. The plain `ElectLeaders` command then handles
    /// the other partitions.
    pub(super) async fn force(&self, command: ElectLeaders) -> Result<ProposalResult, Error> {
        let named: Option<BTreeSet<_>> = (command.partitions.as_ref()).map(|partitions| {
            partitions.iter().map(|(topic, index)| (topic.as_str(), *index)).collect_tree()
        });
        let image = self.proposer.publisher.image();
        let forced_elections = self.recovery.lock().forced_elections(
            image.state(),
            self.clock.now(),
            |topic, index| named.as_ref().is_none_or(|named| named.contains(&(topic, index))),
        );
        let elected = match forced_elections {
            Some(forced_elections) => self.propose(forced_elections).await?,
            None => Vec::new(),
        };
        let covers_all_partitions = named.is_none();
        let mut written =
            self.proposer.write(Command::ElectLeaders(command), PROPOSAL_TIMEOUT).await?;
        match &mut written.response {
            Response::ElectLeaders(results) if covers_all_partitions => results.extend(elected),
            Response::ElectLeaders(results) => {
                let elected_partitions: BTreeSet<_> = elected
                    .into_iter()
                    .map(|election| (election.topic, election.partition))
                    .collect_tree();
                for result in results {
                    if elected_partitions.contains(&(result.topic.clone(), result.partition)) {
                        result.outcome = Ok(());
                    }
                }
            }
            other => unreachable!("invariant: ElectLeaders is answered in kind, not {other:?}"),
        }
        Ok(written)
    }

    async fn propose(&self, command: ElectRecovered) -> Result<Vec<ElectionResult>, Error> {
        let risky = command.risky_count();
        if risky > 0 {
            purlin_base::warn!(
                partitions = risky,
                "electing leaders that may lack acknowledged records; see `purlin cluster health`"
            );
        }
        let proposal = Extension::ElectRecovered(command);
        match self.proposer.write(proposal, PROPOSAL_TIMEOUT).await?.response {
            Response::ElectLeaders(elected) => {
                purlin_base::info!(
                    partitions = elected.len(),
                    "elected the most complete replicas"
                );
                Ok(elected)
            }
            other => unreachable!("invariant: ElectRecovered lists its elections, not {other:?}"),
        }
    }

    /// Discards the reports and timers of an earlier term.
    async fn reset_on_term_change(&self) {
        let mut roles = self.proposer.raft.role_changes();
        let mut vote = self.proposer.raft.roles().vote;
        while roles.changed().await.is_ok() {
            let before = std::mem::replace(&mut vote, self.proposer.raft.roles().vote);
            if before != vote {
                *self.recovery.lock() = Recovery::default();
            }
        }
    }

    /// Proposes each election as soon as `Recovery` says that it is due.
    async fn elect_when_due(&self) {
        loop {
            if !self.proposer.leads() {
                // The reports and timers are reset while this node does not lead. No replica can
                // report then, so that time must not count towards an election's wait for reports.
                *self.recovery.lock() = Recovery::default();
            }
            let image = self.proposer.publisher.image();
            let due = self.recovery.lock().due(self.now_ms(), image.state(), self.clock.now());
            let Some(due) = due else {
                tokio::select! {
                    () = self.reported.notified() => {}
                    () = coalesced_timer::sleep(CHECK_INTERVAL) => {}
                }
                continue;
            };
            if let Err(error) = self.propose(due).await {
                purlin_base::info!(%error, "recovery elections were not committed; retrying");
            }
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    }

    /// Probes the fenced brokers, to find those that run but are still opening their logs and so
    /// send no heartbeats yet. Elections wait longer for their reports.
    async fn probe_fenced(&self, peers: &dyn Peers) {
        loop {
            coalesced_timer::sleep(CHECK_INTERVAL).await;
            if self.recovery.lock().is_idle() {
                continue;
            }
            let image = self.proposer.publisher.image();
            let mut probes = Vec::new();
            for broker in image.brokers().filter(|broker| broker.fenced) {
                probes.push(async {
                    if let ProbeResponse::Responds(process) = peers.probe(&broker.rpc).await {
                        let now_ms = self.now_ms();
                        self.recovery.lock().note_probe_result(
                            now_ms,
                            image.state(),
                            broker.id,
                            process.incarnation,
                        );
                    }
                });
            }
            futures::future::join_all(probes).await;
        }
    }
}
