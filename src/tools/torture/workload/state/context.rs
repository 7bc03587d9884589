//! What every process of the workload `state` uses: the topics, the history and its clock. A
//! process is one client task, and the history is the record of events that is checked after the
//! run. A topic's role is what the workload uses it for. The swarm is the set of features and topic
//! settings that the run's seed draws.

use super::State;
use super::shared::{KnownState, PARTITIONS, ROUNDING_MS, Role, Topic};
use super::swarm::Feature;
use crate::check::{Event, REACHED, STATE};
use crate::workload::World;
use crate::workload::options::RETRY_BACKOFF;
use purlin_base::env::rng::Seeded;
use purlin_base::env::sync::MutexGuard;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{Admin, Error};
use purlin_settings::topic::REMOTE_SNAPSHOT_ENABLE;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// `retention.ms` of the topic whose records expire.
const RETENTION_MS: i64 = 15_000;

/// Commits go to a new group this often, which keeps each group's history short.
const GROUP_MS: i64 = 30_000;

/// A handle on the run and on the workload's shared state.
#[derive(Debug, Clone)]
pub(super) struct Context {
    /// What all workloads of the run share, such as its load settings and its history.
    pub(super) world: Arc<World>,
    pub(super) state: Arc<State>,
}

impl Context {
    /// Creates the topic that has this role, and records its partitions in the history.
    pub(super) async fn create(&self, admin: &Admin, role: Role) -> Result<(), Error> {
        let swarm = &self.state.swarm;
        let tiering = self.world.load.tiering.filter(|_| !role.is_compacted());
        // Logs that keep all their segments roll less often.
        let scale = if role == Role::Log && tiering.is_none() { 4 } else { 1 };
        let mut configs = vec![
            ("segment.bytes", (swarm.segment_bytes * scale).to_string()),
            ("segment.ms", (swarm.segment_ms * scale).to_string()),
            ("min.cleanable.dirty.ratio", "0.01".to_owned()),
        ];
        configs.extend(
            self.world.tolerates_replica_loss().then(|| ("min.insync.replicas", "2".to_owned())),
        );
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
            self.record(&Event::Created {
                place: topic.partition(index),
                delete_retention_ms: role.is_compacted().then_some(delete_retention_ms),
                retention_ms: (role == Role::Expiring).then_some(RETENTION_MS - ROUNDING_MS),
            });
        }
        self.known().topics.insert(role, topic);
        Ok(())
    }

    /// Whether the run's seed has enabled this optional feature.
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.state.swarm.has(feature)
    }

    /// Locks what the workload's clients know of the current topics, groups and tombstones.
    pub(super) fn known(&self) -> MutexGuard<'_, KnownState> {
        // No update is left half done while this lock is held.
        self.state.known.lock()
    }

    /// The name of the topic that has this role.
    pub(super) fn name(&self, role: Role) -> String {
        format!("{}-{role:?}", self.world.name).to_lowercase()
    }

    pub(super) fn topic(&self, role: Role) -> Option<Topic> {
        self.known().topics.get(&role).cloned()
    }

    pub(super) fn topics(&self) -> Vec<Topic> {
        self.known().topics.values().cloned().collect()
    }

    /// All topics except the one that is repeatedly deleted and created again.
    pub(super) fn permanent_topics(&self) -> Vec<Topic> {
        self.topics().into_iter().filter(|topic| topic.role != Role::Recreated).collect()
    }

    /// Returns a number that no other call in this workload gets.
    pub(super) fn next_id(&self) -> u64 {
        self.state.ids.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn new_rng(&self) -> Seeded {
        self.world.new_rng(self.world.new_process())
    }

    /// Milliseconds since the start of the run.
    pub(super) fn now(&self) -> i64 {
        self.world.recorder.elapsed_ms()
    }

    pub(super) fn record(&self, event: &Event) {
        self.world.recorder.event(STATE, event);
    }

    /// Records that the run reached a rare state, for the report's coverage counts.
    pub(super) fn record_reached(&self, state: &str) {
        self.world.recorder.fault(REACHED, state, true);
    }

    pub(super) async fn admin(&self) -> Result<Admin, Error> {
        self.world.admin("torture-state").await
    }

    /// Waits for `ms` milliseconds. Returns false once the run is over.
    pub(super) async fn sleep_unless_over(&self, ms: u64) -> bool {
        let until = Instant::now() + Duration::from_millis(ms);
        while !self.world.is_over() && Instant::now() < until {
            tokio::time::sleep(RETRY_BACKOFF.min(until.saturating_duration_since(Instant::now())))
                .await;
        }
        !self.world.is_over()
    }

    /// The names of the known consumer groups, including those that commit in transactions.
    pub(super) fn groups(&self) -> Vec<String> {
        let known = self.known();
        known.groups.iter().chain(&known.transactional_groups).cloned().collect()
    }

    /// The suffix of the names of the groups that commit now.
    pub(super) fn group_suffix(&self) -> String {
        format!("-{}", self.now() / GROUP_MS)
    }

    pub(super) fn tiered_topics(&self) -> Vec<Topic> {
        self.topics().into_iter().filter(|topic| topic.is_tiered).collect()
    }
}
