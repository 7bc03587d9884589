//! Clients of the tiered topics: they watch the tier's offsets, read uncommitted, and seek by time.
//!
//! They are part of a torture run, and record what they see for a checker. `record_reached` counts
//! a rare state that the run has reached, for the coverage report.

use super::context::Context;
use super::readers::bounds;
use super::scan::Replica;
use super::shared::{PARTITIONS, Role, Topic};
use crate::check::{CORRUPT_READ, Event, Reading, Source, TierOffsets};
use crate::random_choice::remove_random;
use crate::workload::tier::{FIRST_PENDING, LAST_TIERED, LOCAL_START, LOG_START, Leader, Tiering};
use purlin_base::env::rng::Seeded;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::{Cluster, Error};

/// Look-ups by time after each uncommitted read.
const SEEKS: usize = 4;

/// Watches and reads the tiered topics.
pub(super) struct TierClient {
    context: Context,
}

impl TierClient {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone() }
    }

    /// Enables tiering on an existing topic, the one with unlimited retention (`Role::Log`). It
    /// first waits, so that the topic already has a few segments.
    pub(super) async fn enable_late(self, tiering: Tiering) {
        let topic = Resource::Topic(self.context.name(Role::Log));
        let changes = tiering.configs().map(|(key, to)| ConfigChange::Set(key.into(), to.into()));
        let mut is_running = self.context.sleep_unless_over(4_000).await;
        loop {
            if let Ok(admin) = self.context.admin().await
                && admin.alter_configs(&topic, &changes, false).await.is_ok()
            {
                return self.context.record_reached("existing topic tiered");
            }
            // The loop gives up only after an attempt that was made once the run was over, when all
            // faults are healed.
            if !is_running {
                return;
            }
            is_running = self.context.sleep_unless_over(500).await;
        }
    }

    /// Records the offsets of every tiered partition periodically, until the run is over.
    pub(super) async fn watch_tiers(self) {
        while self.context.sleep_unless_over(700).await {
            let Ok(cluster) = self.context.world.cluster("torture-state").await else { continue };
            for topic in self.context.tiered_topics() {
                for index in 0..PARTITIONS {
                    // A leader that does not respond is left for the next round.
                    let _ = self.record_offsets(&cluster, &topic, index).await;
                }
            }
        }
    }

    /// Asks a partition's leader where its local and remote records begin and end, and records
    /// that.
    async fn record_offsets(
        &self,
        cluster: &Cluster,
        topic: &Topic,
        index: i32,
    ) -> Result<(), Error> {
        let leader = Leader::of(cluster, &topic.name, index).await?;
        // The offsets must be requested in this order, because the checker compares earlier ones
        // with later ones.
        let offsets = TierOffsets {
            place: topic.partition(index),
            node: leader.node.0,
            leader_epoch: leader.epoch.0,
            began: self.context.now(),
            log_start: leader.offset(LOG_START).await?,
            local_start: leader.offset(LOCAL_START).await?,
            pending: leader.offset(FIRST_PENDING).await?,
            tiered: leader.offset(LAST_TIERED).await?,
            stable: leader.stable_offset().await?,
            later_log_start: leader.offset(LOG_START).await?,
        };
        if (1..offsets.local_start).contains(&offsets.later_log_start) {
            self.context.record_reached(match topic.role {
                Role::Expiring => "remote records expired",
                _ => "remote records deleted",
            });
        }
        self.context.record(&Event::Tier(offsets));
        Ok(())
    }

    /// Runs `read_and_seek` on random tiered partitions, until the run is over.
    pub(super) async fn seek_periodically(self) {
        let mut rng = self.context.new_rng();
        while self.context.sleep_unless_over(2_000).await {
            let topic = remove_random(&mut self.context.tiered_topics(), &mut rng);
            let index = remove_random(&mut Vec::from_iter(0..PARTITIONS), &mut rng);
            let outcome = self.read_and_seek(&topic, index, &mut rng).await;
            if let Err(error @ Error::Corrupt { .. }) = outcome {
                self.context.world.recorder.fault(CORRUPT_READ, error.to_string(), true);
            }
        }
    }

    /// Reads uncommitted from the log start, and looks up times near those of the records.
    async fn read_and_seek(
        &self,
        topic: &Topic,
        index: i32,
        rng: &mut Seeded,
    ) -> Result<(), Error> {
        let cluster = self.context.world.cluster("torture-state").await?;
        let topic_partition = topic.partition(index);
        let began = self.context.now();
        let leader = Leader::of(&cluster, &topic.name, index).await?;
        let local_start = leader.offset(LOCAL_START).await?;
        let replica = Replica::on(&cluster, leader.node, topic, index).await?.uncommitted();
        let scan = replica.scan(&bounds(&cluster, &topic_partition).await?).await?;
        if scan.start < local_start {
            self.context.record_reached("remote records read uncommitted");
        }
        self.context.record(&Event::ReadUncommitted(Reading {
            observer: format!("node {}", leader.node),
            source: Source::Leader,
            place: topic_partition.clone(),
            began,
            ended: self.context.now(),
            start: scan.start,
            end: scan.end,
            records: scan.records,
        }));
        let mut targets = scan.timestamps.clone();
        for _ in 0..SEEKS.min(targets.len()) {
            let timestamp = remove_random(&mut targets, rng).1 + rng.below(3).cast_signed() - 1;
            let found = leader.offset(timestamp).await?;
            let start = leader.offset(LOG_START).await?;
            if (start..local_start).contains(&found) {
                self.context.record_reached("remote record found by time");
            }
            // Only two records can contradict the result, so only they are recorded: the first at
            // or after the timestamp, and the one that was found.
            let kept = || scan.timestamps.iter().copied().filter(|(offset, _)| *offset >= start);
            let first = kept().find(|(_, time)| *time >= timestamp);
            let records =
                first.into_iter().chain(kept().find(|record| record.0 == found)).collect();
            self.context.record(&Event::Sought {
                place: topic_partition.clone(),
                timestamp,
                found,
                records,
            });
        }
        Ok(())
    }
}
