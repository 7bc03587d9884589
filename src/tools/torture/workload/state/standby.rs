//! The standby of the torture workload `state`: a second cluster that mirrors the workload's
//! topics, while its own nodes are killed and the mirror is paused.
//!
//! Its replicas are checked as followers of the first cluster. After the last write it is promoted,
//! and must hold everything.

use super::context::Context;
use super::protection::Protection;
use super::readers::{ReplicaReader, bounds};
use super::scan::Replica;
use super::shared::PARTITIONS;
use super::standby_cluster::Standby;
use super::target::Failure;
use crate::check::{BAD_MIRROR, Event, Reading, Source};
use crate::workload::retry_until;
use purlin_client_core::Admin;
use std::time::{Duration, Instant};

/// The number of nodes in the standby.
const NODES: u64 = 3;

/// Starts the standby, injects its faults and promotes it.
pub(super) struct StandbyDriver {
    context: Context,
    /// Turns the mirror's protection on and off, and checks that it works. A protected mirror keeps
    /// the records that its source deletes.
    protection: Protection,
    /// Reads the groups' committed offsets from the promoted standby.
    reader: ReplicaReader,
}

impl StandbyDriver {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            protection: Protection::new(context),
            reader: ReplicaReader::new(context),
        }
    }

    /// Runs the standby until the workload is over, and then stores it for `promote_standby`.
    pub(super) async fn run_standby(self) {
        let mut standby = Standby::new(
            self.context.state.tools.clone(),
            self.context.state.swarm.node_settings(),
        );
        if let Err(error) = self.inject_faults(&mut standby).await {
            return self.context.world.recorder.fault(BAD_MIRROR, error.to_string(), true);
        }
        self.context.known().standby = Some(standby);
    }

    /// Starts the nodes and the mirror. Until the workload is over, it then reads the replicas, and
    /// either kills and restarts a node or pauses the mirror.
    async fn inject_faults(&self, standby: &mut Standby) -> Result<(), Failure> {
        for number in 0..NODES {
            standby.start(number).await?;
        }
        let tools = &self.context.state.tools;
        let topics =
            Vec::from_iter(self.context.permanent_topics().into_iter().map(|topic| topic.name))
                .join(",");
        let mut flags = vec!["--from", &tools.bootstrap, "--topic", &topics];
        flags.extend(
            tools
                .command_config
                .iter()
                .filter_map(|path| path.to_str())
                .flat_map(|path| ["--from-config", path]),
        );
        let soon = || Instant::now() + Duration::from_secs(120);
        standby.mirror_until("create", &flags, soon()).await?;
        self.protection.protect(standby, soon()).await?;
        let mut rng = self.context.new_rng();
        while self.context.sleep_unless_over(3_000 + rng.below(6_000)).await {
            // Errors are ignored, because faults may keep a replica from being read.
            let _ = self.read_standby(standby, Source::Follower).await;
            let _ = self.protection.read_protected(standby).await;
            if rng.chance(25) {
                match standby.protected_since {
                    Some(_) => self.protection.lift_protection(standby, soon()).await?,
                    None => self.protection.protect(standby, soon()).await?,
                }
            }
            if rng.chance(70) {
                standby.start(rng.below(NODES)).await?;
                self.context.record_reached("standby node killed");
                continue;
            }
            standby.mirror_until("pause", &[], soon()).await?;
            self.context.sleep_unless_over(rng.below(20_000)).await;
            standby.mirror_until("resume", &[], soon()).await?;
            self.context.record_reached("mirror paused");
        }
        Ok(())
    }

    /// Promotes the standby, and reads its records and groups for the final check.
    pub(super) async fn promote_standby(&self, within: Duration) {
        let standby = self.context.known().standby.take();
        let promote = async {
            let mut standby = standby.ok_or("the standby did not start")?;
            self.protection.end_protection(&mut standby, Instant::now() + within).await?;
            let until = Instant::now() + within;
            // The promotion waives differences in settings, because faults change the settings of
            // the first cluster's nodes.
            standby.mirror_until("promote", &["--waive", "setting:*"], until).await?;
            standby.mirror("verify", &[]).await?;
            let read = || self.read_standby(&standby, Source::Final);
            retry_until(until, Duration::from_millis(200), read).await?;
            let admin = Admin::new(standby.connect().await?);
            for group in self.context.groups() {
                self.reader
                    .read_group(
                        &admin,
                        &group,
                        Some(("the standby", &(self.context.now()..self.context.now()))),
                    )
                    .await?;
            }
            Ok::<_, Failure>(())
        };
        match promote.await {
            Ok(()) => self.context.record_reached("standby promoted"),
            Err(error) => self.context.world.recorder.fault(BAD_MIRROR, error.to_string(), true),
        }
    }

    /// Records what each replica of the standby holds. `source` is the kind of reading, which
    /// decides how it is checked.
    async fn read_standby(&self, standby: &Standby, source: Source) -> Result<(), Failure> {
        let cluster = standby.connect().await?;
        // Compacted topics are read only in the final read, because their copies are guaranteed to
        // be complete only once they have caught up and been verified.
        for topic in self
            .context
            .permanent_topics()
            .iter()
            .filter(|topic| source == Source::Final || !topic.role.is_compacted())
        {
            let info = cluster.require_topic(&topic.name).await?;
            for (index, partition) in (0..PARTITIONS).zip(&info.partitions) {
                let topic_partition = topic.partition(index);
                let began = self.context.now();
                let bounds = bounds(&cluster, &topic_partition).await?;
                for node in &partition.replicas {
                    let scan =
                        Replica::on(&cluster, *node, topic, index).await?.scan(&bounds).await?;
                    if source == Source::Final && scan.end < bounds.end {
                        return Err(format!("node {node} of the standby stays behind").into());
                    }
                    self.context.record(&Event::Read(Reading {
                        observer: format!("node {node} of the standby"),
                        source,
                        place: topic_partition.clone(),
                        began,
                        ended: self.context.now(),
                        start: scan.start,
                        end: scan.end,
                        records: scan.records,
                    }));
                }
            }
        }
        self.context.record_reached("standby read");
        Ok(())
    }
}
