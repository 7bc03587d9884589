//! Clients of the tiered topics: they watch the tier's offsets, read uncommitted, and seek by time.

use super::super::tier::{FIRST_PENDING, LAST_TIERED, LOCAL_START, LOG_START, Leader, Tiering};
use super::readers::bounds;
use super::scan::Replica;
use super::{PARTITIONS, Role, Run, Topic};
use crate::chance::take;
use crate::check::{CORRUPT_READ, Event, Reading, Source, TierOffsets};
use purlin_base::env::rng::Seeded;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::{Cluster, Error};

/// Look-ups by time after each uncommitted read.
const SEEKS: usize = 4;

impl Run {
    pub(super) fn tiered_topics(&self) -> Vec<Topic> {
        self.topics().into_iter().filter(|topic| topic.is_tiered).collect()
    }

    /// Tiers the unlimited topic once it has a few segments.
    pub(super) async fn enable_late(self, tiering: Tiering) {
        let topic = Resource::Topic(self.name(Role::Log));
        let changes = tiering.configs().map(|(key, to)| ConfigChange::Set(key.into(), to.into()));
        let mut goes_on = self.rest(4_000).await;
        loop {
            if let Ok(admin) = self.admin().await
                && admin.alter_configs(&topic, &changes, false).await.is_ok()
            {
                return self.reached("existing topic tiered");
            }
            // The last attempt comes after all faults.
            if !goes_on {
                return;
            }
            goes_on = self.rest(500).await;
        }
    }

    pub(super) async fn watch_tiers(self) {
        while self.rest(700).await {
            let Ok(cluster) = self.world.cluster("torture-state").await else { continue };
            for topic in self.tiered_topics() {
                for index in 0..PARTITIONS {
                    // A leader that does not respond is left for the next round.
                    let _ = self.note_offsets(&cluster, &topic, index).await;
                }
            }
        }
    }

    async fn note_offsets(
        &self,
        cluster: &Cluster,
        topic: &Topic,
        index: i32,
    ) -> Result<(), Error> {
        let leader = Leader::of(cluster, &topic.name, index).await?;
        // The model relies on this order.
        let offsets = TierOffsets {
            place: topic.place(index),
            node: leader.node.0,
            leader_epoch: leader.epoch.0,
            began: self.now(),
            log_start: leader.offset(LOG_START).await?,
            local_start: leader.offset(LOCAL_START).await?,
            pending: leader.offset(FIRST_PENDING).await?,
            tiered: leader.offset(LAST_TIERED).await?,
            stable: leader.stable_offset().await?,
            later_log_start: leader.offset(LOG_START).await?,
        };
        if (1..offsets.local_start).contains(&offsets.later_log_start) {
            self.reached(match topic.role {
                Role::Expiring => "remote records expired",
                _ => "remote records deleted",
            });
        }
        self.note(&Event::Tier(offsets));
        Ok(())
    }

    pub(super) async fn seek_often(self) {
        let mut chance = self.chance();
        while self.rest(2_000).await {
            let topic = take(&mut self.tiered_topics(), &mut chance);
            let index = take(&mut Vec::from_iter(0..PARTITIONS), &mut chance);
            let outcome = self.read_and_seek(&topic, index, &mut chance).await;
            if let Err(error @ Error::Corrupt { .. }) = outcome {
                self.world.recorder.fault(CORRUPT_READ, error.to_string(), true);
            }
        }
    }

    /// Reads uncommitted from the log start, and looks up times near those of the records.
    async fn read_and_seek(
        &self,
        topic: &Topic,
        index: i32,
        chance: &mut Seeded,
    ) -> Result<(), Error> {
        let cluster = self.world.cluster("torture-state").await?;
        let place = topic.place(index);
        let began = self.now();
        let leader = Leader::of(&cluster, &topic.name, index).await?;
        let local_start = leader.offset(LOCAL_START).await?;
        let replica = Replica::on(&cluster, leader.node, topic, index).await?.uncommitted();
        let scan = replica.scan(&bounds(&cluster, &place).await?).await?;
        if scan.start < local_start {
            self.reached("remote records read uncommitted");
        }
        self.note(&Event::ReadUncommitted(Reading {
            observer: format!("node {}", leader.node),
            source: Source::Leader,
            place: place.clone(),
            began,
            ended: self.now(),
            start: scan.start,
            end: scan.end,
            records: scan.records,
        }));
        let mut targets = scan.timestamps.clone();
        for _ in 0..SEEKS.min(targets.len()) {
            let timestamp = take(&mut targets, chance).1 + chance.below(3).cast_signed() - 1;
            let found = leader.offset(timestamp).await?;
            let start = leader.offset(LOG_START).await?;
            if (start..local_start).contains(&found) {
                self.reached("remote record found by time");
            }
            // Only these two records can contradict the result.
            let kept = || scan.timestamps.iter().copied().filter(|(offset, _)| *offset >= start);
            let first = kept().find(|(_, time)| *time >= timestamp);
            let records =
                first.into_iter().chain(kept().find(|record| record.0 == found)).collect();
            self.note(&Event::Sought { place: place.clone(), timestamp, found, records });
        }
        Ok(())
    }
}
