//! The workload `state`: compaction, transactions, deletion, moves and backups at once, with every
//! replica and every restored backup read back for the reference model.
//!
//! Invariant: a request is in the history before it is sent, and only a definite response follows it.

mod backups;
mod commands;
mod expiry;
mod operator;
mod points;
mod protection;
mod readers;
mod scan;
mod standby;
mod swarm;
mod tiers;
mod writers;

pub(crate) use commands::Tools;
pub(crate) use swarm::Swarm;

use super::{REST, World};
use crate::check::{Event, PartitionIncarnation, REACHED, STATE, UNREADABLE};
use purlin_base::env::rng::Seeded;
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::{NodeId, TopicId};
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{Admin, Error};
use purlin_settings::topic::REMOTE_SNAPSHOT_ENABLE;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use swarm::Feature;
use tokio::task::JoinHandle;

/// The partitions of each topic.
const PARTITIONS: i32 = 2;

/// A margin for the different rounding of the history's clock and the wall clock.
const ROUNDING_MS: i64 = 10;

/// `retention.ms` of the topic whose records expire.
const RETENTION_MS: i64 = 15_000;

/// What a topic is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// A compacted topic.
    Table,
    /// A compacted topic whose records can also be deleted.
    Mixed,
    /// The unlimited topic, which keeps every record that no client deletes.
    Log,
    Expiring,
    /// A compacted topic that its only writer deletes and creates again.
    Recreated,
}

impl Role {
    fn is_compacted(self) -> bool {
        matches!(self, Self::Table | Self::Mixed | Self::Recreated)
    }
}

/// One incarnation of a topic.
#[derive(Debug, Clone)]
struct Topic {
    role: Role,
    name: String,
    id: TopicId,
    /// Whether it is tiered, or will be during the run.
    is_tiered: bool,
}

impl Topic {
    fn place(&self, index: i32) -> PartitionIncarnation {
        let incarnation = u128::from_be_bytes(self.id.0) as u64;
        PartitionIncarnation { topic: self.name.clone(), incarnation, index }
    }
}

/// What the processes of the workload share.
#[derive(Debug)]
pub(crate) struct State {
    swarm: Swarm,
    tools: Tools,
    /// The next id of a write, a transaction or an offset commit.
    ids: AtomicU64,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The current topic of each role. One is missing while it is being recreated.
    topics: BTreeMap<Role, Topic>,
    /// Groups that commit outside transactions, and those that commit within.
    groups: BTreeSet<String>,
    transactional_groups: BTreeSet<String>,
    /// Acknowledged tombstones that have not yet been seen to expire, by id.
    tombstones: BTreeMap<u64, writers::Tombstone>,
    /// Each wiped node with its successor, in order.
    replaced: Vec<(NodeId, NodeId)>,
    has_written: bool,
    /// The standby cluster, which is kept here between the end of the load and the final reads.
    standby: Option<standby::Standby>,
    /// Writers wait until this time of the history.
    paused_until: i64,
}

impl State {
    pub(crate) fn new(swarm: Swarm, tools: Tools) -> Arc<Self> {
        Arc::new(Self { swarm, tools, ids: AtomicU64::new(1), known: Mutex::default() })
    }
}

/// Runs the clients of the workload.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    world: Arc<World>,
    state: Arc<State>,
}

impl Run {
    /// The workload of this run, or `None` if the run lacks it.
    pub(crate) fn of(world: &Arc<World>) -> Option<Self> {
        Some(Self { world: Arc::clone(world), state: world.load.state.clone()? })
    }

    pub(super) async fn create_topics(&self) -> Result<(), Error> {
        let admin = self.admin().await?;
        let mut roles = vec![Role::Table, Role::Mixed, Role::Log];
        roles.extend(self.has(Feature::Retention).then_some(Role::Expiring));
        roles.extend(self.has(Feature::Recreation).then_some(Role::Recreated));
        for role in roles {
            self.create(&admin, role).await?;
        }
        Ok(())
    }

    async fn create(&self, admin: &Admin, role: Role) -> Result<(), Error> {
        let swarm = &self.state.swarm;
        let tiering = self.world.load.tiering.filter(|_| !role.is_compacted());
        // Logs that keep all their segments roll less often.
        let scale = if role == Role::Log && tiering.is_none() { 4 } else { 1 };
        let mut configs = vec![
            ("segment.bytes", (swarm.segment_bytes * scale).to_string()),
            ("segment.ms", (swarm.segment_ms * scale).to_string()),
            ("min.cleanable.dirty.ratio", "0.01".to_owned()),
        ];
        configs.extend(self.world.can_spare_one().then(|| ("min.insync.replicas", "2".to_owned())));
        configs.extend(match role {
            Role::Table | Role::Recreated => Some(("cleanup.policy", "compact".to_owned())),
            Role::Mixed => Some(("cleanup.policy", "compact,delete".to_owned())),
            Role::Expiring => Some(("retention.ms", RETENTION_MS.to_string())),
            Role::Log => None,
        });
        if let Some(tiering) =
            tiering.filter(|tiering| role != Role::Log || !tiering.is_enabled_late)
        {
            configs.extend(tiering.configs().map(|(key, value)| (key, value.to_owned())));
        }
        if self.world.load.tiering.is_some() && role.is_compacted() {
            configs.push((REMOTE_SNAPSHOT_ENABLE.name, true.to_string()));
        }
        let new = NewTopic {
            name: self.name(role),
            partitions: Some(PARTITIONS),
            replication_factor: self.world.load.replicas,
            configs: configs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        };
        let id = admin.create_topic(&new, false).await?.id;
        let topic = Topic { role, id, name: new.name, is_tiered: tiering.is_some() };
        let delete_retention_ms = swarm.delete_retention_ms.cast_signed();
        for index in 0..PARTITIONS {
            self.note(&Event::Created {
                place: topic.place(index),
                delete_retention_ms: role.is_compacted().then_some(delete_retention_ms),
                retention_ms: (role == Role::Expiring).then_some(RETENTION_MS - ROUNDING_MS),
            });
        }
        self.known().topics.insert(role, topic);
        Ok(())
    }

    /// Starts the processes. They end after [`World::stop`].
    pub(super) fn start(&self) -> Vec<JoinHandle<Option<()>>> {
        let mut running = vec![
            spawn::spawn("torture replicas", self.clone().read_replicas()),
            spawn::spawn("torture audit", self.clone().audit_often()),
        ];
        for topic in self.topics() {
            running.push(spawn::spawn("torture keys", self.clone().write(topic.role)));
        }
        for slot in (0..writers::SLOTS).filter(|_| self.has(Feature::Transactions)) {
            running.push(spawn::spawn("torture transactions", self.clone().transact(slot)));
        }
        if self.has(Feature::DeleteRecords) {
            running.push(spawn::spawn("torture deletions", self.clone().delete_often()));
        }
        if self.state.tools.is_mirrored {
            running.push(spawn::spawn("torture standby", self.clone().keep_standby()));
        }
        if self.has(Feature::Moves) {
            running.push(spawn::spawn("torture moves", self.clone().move_often()));
        }
        if self.has(Feature::Backups) {
            running.push(spawn::spawn("torture backups", self.clone().back_up_often()));
        }
        if let Some(tiering) = self.world.load.tiering {
            running.push(spawn::spawn("torture tiers", self.clone().watch_tiers()));
            running.push(spawn::spawn("torture seeks", self.clone().seek_often()));
            running.push(spawn::spawn("torture points", self.clone().restore_points_often()));
            if tiering.is_enabled_late {
                running.push(spawn::spawn("torture tiers", self.clone().enable_late(tiering)));
            }
        }
        running
    }

    /// After the load: reads every replica and group, audits, and restores a last backup.
    pub(crate) async fn finish(&self, timeout: Duration) {
        if !self.write_everywhere(Instant::now() + timeout).await {
            let what = "a partition of the workload State accepts no writes after all faults";
            self.world.recorder.fault(UNREADABLE, what, true);
        }
        for topic in self.tiered_topics() {
            self.world.expect_uploaded(&topic.name, PARTITIONS).await;
        }
        if let Err(error) = self.read_everything(timeout).await {
            self.world.recorder.fault(UNREADABLE, error, true);
            return;
        }
        self.audit_finally().await;
        if self.has(Feature::Backups) {
            self.back_up_finally().await;
        }
        if self.state.tools.is_mirrored {
            self.promote_standby(timeout).await;
        }
    }

    /// How long it takes until a tombstone that is written now has expired.
    pub(crate) fn expiry(&self) -> Duration {
        let swarm = &self.state.swarm;
        Duration::from_millis(swarm.delete_retention_ms + 3 * swarm.segment_ms + 2_000)
    }

    pub(super) fn has_written(&self) -> bool {
        self.known().has_written
    }

    fn has(&self, feature: Feature) -> bool {
        self.state.swarm.has(feature)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // No update is left half done while this lock is held.
        self.state.known.lock()
    }

    fn name(&self, role: Role) -> String {
        format!("{}-{role:?}", self.world.name).to_lowercase()
    }

    fn topic(&self, role: Role) -> Option<Topic> {
        self.known().topics.get(&role).cloned()
    }

    fn topics(&self) -> Vec<Topic> {
        self.known().topics.values().cloned().collect()
    }

    /// The topics that keep their id.
    fn lasting_topics(&self) -> Vec<Topic> {
        self.topics().into_iter().filter(|topic| topic.role != Role::Recreated).collect()
    }

    fn next_id(&self) -> u64 {
        self.state.ids.fetch_add(1, Ordering::Relaxed)
    }

    fn chance(&self) -> Seeded {
        self.world.chance(self.world.new_process())
    }

    fn now(&self) -> i64 {
        self.world.recorder.elapsed_ms()
    }

    fn note(&self, event: &Event) {
        self.world.recorder.event(STATE, event);
    }

    fn reached(&self, state: &str) {
        self.world.recorder.fault(REACHED, state, true);
    }

    async fn admin(&self) -> Result<Admin, Error> {
        self.world.admin("torture-state").await
    }

    /// Waits for `ms` milliseconds. Returns false once the run is over.
    async fn rest(&self, ms: u64) -> bool {
        let until = Instant::now() + Duration::from_millis(ms);
        while !self.world.is_over() && Instant::now() < until {
            tokio::time::sleep(REST.min(until.saturating_duration_since(Instant::now()))).await;
        }
        !self.world.is_over()
    }
}
