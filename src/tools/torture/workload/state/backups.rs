//! Takes backups under load, restores each snapshot into a new node, and reads it there.
//!
//! This belongs to the torture workload `state`. What is read goes into the run's history, where
//! the reference model checks it. A *snapshot* is the result of one backup. `record_reached` counts
//! a rare state for the coverage report, and a `CAVEAT` makes the run inconclusive.

use super::context::Context;
use super::expiry::{self, ExpiryCheck};
use super::readers::{ReplicaReader, bounds};
use super::scan::Replica;
use super::shared::{Role, Topic};
use super::target::{Failure, connect_to_target};
use crate::check::{BAD_BACKUP, CAVEAT, Event, Reading, Source};
use crate::workload::share;
use purlin_base::types::TopicId;
use purlin_client_core::{Admin, Cluster};
use serde::Deserialize;
use std::fs;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A `--max-rate` that is slow enough for compaction to overtake a backup of these topics.
const SLOW_RATE: &str = "16384";

/// The most consumer groups whose offsets are read from each restored snapshot.
const GROUPS_MAX: usize = 4;

/// The part of a snapshot's manifest that says what it claims to hold.
#[derive(Deserialize)]
pub(super) struct Manifest {
    /// Whether the snapshot claims to hold each transaction wholly or not at all.
    pub(super) atomic: bool,
    pub(super) topics: Vec<SavedTopic>,
}

/// A topic as the snapshot's manifest lists it.
#[derive(Deserialize)]
pub(super) struct SavedTopic {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) partitions: Vec<SavedPartition>,
}

#[derive(Deserialize)]
pub(super) struct SavedPartition {
    /// The offset up to which the snapshot holds the partition.
    pub(super) end: i64,
}

/// Takes backups, restores them and reads the result.
pub(super) struct Backups {
    context: Context,
    /// Watches retention on the node that a backup was restored into.
    expiry: ExpiryCheck,
    reader: ReplicaReader,
}

impl Backups {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            expiry: ExpiryCheck::new(context),
            reader: ReplicaReader::new(context),
        }
    }

    pub(super) async fn back_up_periodically(self) {
        let mut rng = self.context.new_rng();
        let has_little_data =
            self.context.world.load.workloads.is_empty() && !self.context.world.load.has_txn;
        while self.context.sleep_unless_over(2_000 + rng.below(6_000)).await {
            let mut flags: Vec<&str> = Vec::new();
            flags.extend(rng.chance(25).then_some("--full"));
            if has_little_data && rng.chance(50) {
                flags.extend(["--max-rate", SLOW_RATE]);
            }
            let limit = rng.chance(10).then(|| Duration::from_millis(rng.below(3_000)));
            // Faults may keep a backup from finishing. The next one resumes it.
            if self.back_up(&flags, limit).await.is_err() {
                self.context.record_reached("backup interrupted");
            }
        }
    }

    /// Takes the last backup, after all faults have ended. Its failure is recorded as a bug.
    pub(super) async fn back_up_finally(&self) {
        if let Err(output_text) = self.back_up(&[], None).await {
            let what = format!("a backup fails after all faults: {output_text}");
            self.context.world.recorder.fault(BAD_BACKUP, what, true);
        }
    }

    /// Takes a backup, restores it and reads it. The backup command is killed after `limit`. The
    /// error has the output of a backup that did not finish.
    async fn back_up(&self, flags: &[&str], limit: Option<Duration>) -> Result<(), String> {
        let tools = &self.context.state.tools;
        let folder = tools.backup_folder().to_string_lossy().into_owned();
        let mut words = vec!["cluster", "backup", &folder, "--without-access", "-o", "json"];
        words.extend(["--retry-timeout", "10", "--allow-partial-transactions"].iter().chain(flags));
        let began = self.context.now();
        let command_output = tools.run_on_cluster("backup", &words, limit).await;
        let taken = began..self.context.now();
        let report = command_output
            .json()
            .filter(|_| command_output.code == Some(0))
            .ok_or_else(|| command_output.summary())?;
        if report["copied_bytes"].as_u64() < report["bytes"].as_u64() {
            self.context.record_reached("backup was incremental");
        }
        let number = report["snapshot"].as_u64().unwrap_or_default();
        let mut settings = vec![expiry::NODE_SETTING];
        // The run's share groups have record locks as short as one second. With its default
        // minimum, the new node would reject that config when it is restored.
        settings.extend(self.context.world.load.share.is_some().then_some(share::SHORT_LOCKS));
        let (_node, address) = match tools.start_target(&settings).await {
            Ok(target) => target,
            Err(error) => {
                let what = format!("snapshot {number} was not restored: {error}");
                self.context.world.recorder.fault(CAVEAT, what, true);
                return Ok(());
            }
        };
        let target = address.to_string();
        let mut words = vec!["cluster", "restore", &folder, "-b", &target];
        words.extend(["-c", "retention.ms=-1", "-c", "min.insync.replicas=1"]);
        if self.context.world.load.tiering.is_some() {
            // The new node has no bucket.
            words.extend(["-c", "remote.storage.enable=false"]);
        }
        let pause = self.expiry.wait_for_backup_age(taken.end).await;
        let command_output = tools.run("restore", &words).await;
        let result = match (command_output.code, connect_to_target(address).await) {
            (Some(0), Ok(cluster)) => self.read_restored(cluster, number, &taken, &pause).await,
            (Some(0), Err(error)) => Err(error.into()),
            _ => Err(command_output.summary().into()),
        };
        match result {
            Ok(()) => self.context.record_reached("snapshot restored"),
            Err(error) => {
                let what = format!("snapshot {number} does not restore: {error}");
                self.context.world.recorder.fault(BAD_BACKUP, what, true);
            }
        }
        Ok(())
    }

    /// Reads the topics and groups of restored snapshot `number`, and checks its retention. `taken`
    /// is when the backup ran, and `pause` the time between the backup and the restore.
    async fn read_restored(
        &self,
        cluster: Arc<Cluster>,
        number: u64,
        taken: &Range<i64>,
        pause: &Range<i64>,
    ) -> Result<(), Failure> {
        let path = self.context.state.tools.backup_folder().join(format!("snapshots/{number:06}"));
        let text = fs::read_to_string(path)?;
        let manifest: Manifest = serde_json::from_str(text.split_once('\n').unwrap_or_default().1)?;
        let observer = format!("snapshot {number}");
        self.read_restored_topics(&cluster, &manifest, &observer, taken).await?;
        // Only groups that commit outside transactions are checked, because a backup does not wait
        // for the offsets of a transaction that is committing.
        let groups: Vec<_> =
            self.context.known().groups.iter().rev().take(GROUPS_MAX).cloned().collect();
        let admin = Admin::new(Arc::clone(&cluster));
        for group in groups {
            self.reader.read_group(&admin, &group, Some((observer.as_str(), taken))).await?;
        }
        self.expiry.watch_expiry(&cluster, &observer, pause).await
    }

    /// Reads each restored partition, and records it under the name `observer` as a read during
    /// `taken`.
    pub(super) async fn read_restored_topics(
        &self,
        cluster: &Arc<Cluster>,
        manifest: &Manifest,
        observer: &str,
        taken: &Range<i64>,
    ) -> Result<(), Failure> {
        let mut readings = Vec::new();
        // A reading is what the model checks of one partition, and it ends at the first transaction
        // that the restore aborted. `later` collects the ids of the restored records beyond that
        // end.
        let mut later = Vec::new();
        let mut roles: Vec<Role> =
            self.context.permanent_topics().iter().map(|topic| topic.role).collect();
        roles.push(Role::Recreated);
        for role in roles {
            let name = self.context.name(role);
            let saved = match manifest.topics.iter().find(|topic| topic.name == name) {
                Some(saved) => saved,
                None if role == Role::Recreated => continue,
                None => return Err(format!("it lacks topic {name}").into()),
            };
            let id = TopicId::parse(&saved.id).ok_or("a topic id is invalid")?;
            let restored = cluster.require_topic(&name).await?;
            let original = Topic { role, name, id, is_tiered: false };
            let topic = Topic { id: restored.id, ..original.clone() };
            for (index, partition) in (0..).zip(&saved.partitions) {
                let topic_partition = original.partition(index);
                let bounds = bounds(cluster, &topic_partition).await?;
                let node = cluster.leader(&topic.name, index).ok_or("it has no leader")?.0;
                let scan = Replica::on(cluster, node, &topic, index).await?.scan(&bounds).await?;
                if scan.end < partition.end {
                    let name = &topic.name;
                    let end = scan.end;
                    let saved = partition.end;
                    return Err(format!("{name}-{index} ends at {end}, before {saved}").into());
                }
                // The restore aborts transactions that were open at the snapshot's end, but the
                // source may have committed them later. So the reading ends where the first of them
                // begins.
                let aborted = scan.aborts.range(partition.end..).map(|(_, first)| *first).min();
                if aborted.is_some() {
                    self.context.record_reached("restore aborted a transaction");
                }
                if role.is_compacted() && scan.reached.contains("compacted log read") {
                    self.context.record_reached("backup read compacted offsets");
                }
                let end = aborted.unwrap_or(partition.end).max(scan.start);
                let mut records = scan.records;
                let stable = records.partition_point(|row| row.0 < end);
                later.extend(records.drain(stable..).map(|row| row.1));
                readings.push(Reading {
                    observer: observer.to_owned(),
                    source: Source::Backup,
                    place: topic_partition,
                    began: taken.start,
                    ended: taken.end,
                    start: scan.start,
                    end,
                    records,
                });
            }
        }
        self.context.record(&Event::Restored { atomic: manifest.atomic, readings, later });
        Ok(())
    }
}
