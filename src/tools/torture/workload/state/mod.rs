//! The workload `state` runs compaction, transactions, deletion, moves and backups at the same
//! time. It reads back every replica and every restored backup, so that the checker can compare
//! their contents with a reference model. *Moves* are reassignments of partitions. The *standby* is
//! a second cluster that mirrors this one, and the *swarm* is the run's random choice of features
//! and settings.
//!
//! Invariant: a request is recorded in the history before it is sent. Its outcome is recorded only
//! if the response is definite.

mod audit;
mod backups;
mod commands;
mod context;
mod expiry;
mod operator;
mod points;
mod protection;
mod readers;
mod scan;
mod shared;
mod standby;
mod standby_cluster;
mod swarm;
mod target;
mod tiers;
mod writers;

pub(crate) use commands::CommandRunner;
pub(crate) use shared::State;
pub(crate) use swarm::Swarm;

use super::World;
use crate::check::UNREADABLE;
use audit::Auditor;
use backups::Backups;
use context::Context;
use operator::TopicOperator;
use points::RestorePoints;
use purlin_base::env::spawn;
use purlin_client_core::Error;
use readers::ReplicaReader;
use shared::{PARTITIONS, Role};
use standby::StandbyDriver;
use std::sync::Arc;
use std::time::{Duration, Instant};
use swarm::Feature;
use tiers::TierClient;
use tokio::task::JoinHandle;
use writers::Writer;

/// Starts the clients of the workload, and runs its final checks.
#[derive(Debug)]
pub(crate) struct StateWorkload {
    context: Context,
}

impl StateWorkload {
    /// The workload of this run, or `None` if the run lacks it.
    pub(crate) fn of(world: &Arc<World>) -> Option<Self> {
        let context = Context { world: Arc::clone(world), state: world.load.state.clone()? };
        Some(Self { context })
    }

    /// Creates one topic for each role, which is a kind of topic, that this run uses.
    pub(super) async fn create_topics(&self) -> Result<(), Error> {
        let admin = self.context.admin().await?;
        let mut roles = vec![Role::Table, Role::Mixed, Role::Log];
        roles.extend(self.context.has(Feature::Retention).then_some(Role::Expiring));
        roles.extend(self.context.has(Feature::Recreation).then_some(Role::Recreated));
        for role in roles {
            self.context.create(&admin, role).await?;
        }
        Ok(())
    }

    /// Starts the processes. They end after [`World::stop`].
    pub(super) fn start(&self) -> Vec<JoinHandle<Option<()>>> {
        let mut running = vec![
            spawn::spawn("torture replicas", self.reader().read_replicas()),
            spawn::spawn("torture audit", Auditor::new(&self.context).audit_periodically()),
        ];
        for topic in self.context.topics() {
            running.push(spawn::spawn("torture keys", self.writer().write(topic.role)));
        }
        for slot in (0..writers::SLOTS).filter(|_| self.context.has(Feature::Transactions)) {
            running.push(spawn::spawn("torture transactions", self.writer().transact(slot)));
        }
        if self.context.has(Feature::DeleteRecords) {
            running.push(spawn::spawn("torture deletions", self.operator().delete_periodically()));
        }
        if self.context.state.tools.is_mirrored {
            running.push(spawn::spawn(
                "torture standby",
                StandbyDriver::new(&self.context).run_standby(),
            ));
        }
        if self.context.has(Feature::Moves) {
            running.push(spawn::spawn("torture moves", self.operator().move_periodically()));
        }
        if self.context.has(Feature::Backups) {
            running.push(spawn::spawn(
                "torture backups",
                Backups::new(&self.context).back_up_periodically(),
            ));
        }
        if let Some(tiering) = self.context.world.load.tiering {
            running
                .push(spawn::spawn("torture tiers", TierClient::new(&self.context).watch_tiers()));
            running.push(spawn::spawn(
                "torture seeks",
                TierClient::new(&self.context).seek_periodically(),
            ));
            running.push(spawn::spawn(
                "torture points",
                RestorePoints::new(&self.context).restore_points_periodically(),
            ));
            if tiering.is_enabled_late {
                running.push(spawn::spawn(
                    "torture tiers",
                    TierClient::new(&self.context).enable_late(tiering),
                ));
            }
        }
        running
    }

    /// After the load: reads every replica and group, audits, and restores a last backup.
    pub(crate) async fn finish(&self, timeout: Duration) {
        if !self.writer().write_everywhere(Instant::now() + timeout).await {
            let what = "a partition of the workload State accepts no writes after all faults";
            self.context.world.recorder.fault(UNREADABLE, what, true);
        }
        for topic in self.context.tiered_topics() {
            self.context.world.expect_uploaded(&topic.name, PARTITIONS).await;
        }
        if let Err(error) = self.reader().read_everything(timeout).await {
            self.context.world.recorder.fault(UNREADABLE, error, true);
            return;
        }
        Auditor::new(&self.context).audit_finally().await;
        if self.context.has(Feature::Backups) {
            Backups::new(&self.context).back_up_finally().await;
        }
        if self.context.state.tools.is_mirrored {
            StandbyDriver::new(&self.context).promote_standby(timeout).await;
        }
    }

    /// How long it takes until a tombstone that is written now has expired.
    pub(crate) fn expiry(&self) -> Duration {
        let swarm = &self.context.state.swarm;
        Duration::from_millis(swarm.delete_retention_ms + 3 * swarm.segment_ms + 2_000)
    }

    pub(super) fn has_written(&self) -> bool {
        self.context.known().has_written
    }

    pub(crate) fn writer(&self) -> Writer {
        Writer::new(&self.context)
    }

    pub(crate) fn reader(&self) -> ReplicaReader {
        ReplicaReader::new(&self.context)
    }

    /// The client that deletes records and moves partitions, as an operator would.
    pub(crate) fn operator(&self) -> TopicOperator {
        TopicOperator::new(&self.context)
    }
}
