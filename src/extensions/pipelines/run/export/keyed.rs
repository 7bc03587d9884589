//! The steps of a round that only a keyed sink needs: the order of its keys, and all their deletions.

use super::super::growths::Growths;
use super::super::reader::Offsets;
use super::super::tombstones;
use super::Export;
use crate::connector::Partition;
use crate::error::Error;
use crate::record::Record;
use crate::run::task::best_effort;
use purlin_base::types::Offset;
use std::collections::VecDeque;

impl Export<'_> {
    /// Sets how far the next round may read.
    pub(super) async fn steer(&mut self) -> Result<(), Error> {
        let positions = self.written();
        let Some(order) = &mut self.order else { return Ok(()) };
        order.steer(&mut self.attempt, &mut self.reader, &mut *self.sink, &positions).await
    }

    /// Leaves in `input` only those records of a round that may be written now.
    pub(super) async fn screen(&mut self, input: &mut VecDeque<Record>) -> Result<(), Error> {
        let Some(order) = &mut self.order else { return Ok(()) };
        for topic in order.screen(input) {
            input.retain(|record| record.origin.name() != topic);
            for (topic_partition, claim) in
                self.claims.iter().filter(|((name, _), _)| *name == topic)
            {
                self.reader.seek(topic_partition, claim.next);
            }
        }
        if self.needs_tombstones {
            self.check_tombstones(input).await?;
        }
        self.order.iter().for_each(|order| order.drop_obsolete(input));
        Ok(())
    }

    /// Notes which tombstones the sink does not need in partitions of which it has read nothing. Where
    /// a leader cannot tell now, it needs all.
    pub(super) async fn waive_tombstones(
        &mut self,
        topic_partitions: &[(String, i32)],
    ) -> Result<(), Error> {
        if !self.needs_tombstones {
            return Ok(());
        }
        let cluster = self.attempt.cluster;
        for topic_partitions in topic_partitions.chunk_by(|a, b| a.0 == b.0) {
            let led = topic_partitions
                .iter()
                .filter(|(topic, index)| cluster.leader(topic, *index).is_some());
            let reported =
                best_effort(tombstones::query(cluster, &Vec::from_iter(led.cloned()))).await;
            let mut reported = reported.transpose()?.unwrap_or_default();
            reported.retain(|_, reported| reported.applied_below > Offset::ZERO);
            if reported.is_empty() {
                continue;
            }
            let growths = self.growths(&topic_partitions[0].0).await?;
            let starts = match growths.has_grown() {
                true => self.first_offsets(&topic_partitions[0]).await?,
                false => Vec::new(),
            };
            for (topic_partition, reported) in reported {
                let Some(claim) = self.claims.get_mut(&topic_partition) else { continue };
                // A sink that has begun may have the partition's keys from other partitions.
                if claim.stored.is_none() || !growths.has_grown() {
                    claim.tombstones_from = tombstones::needless_below(
                        reported,
                        &growths,
                        &starts,
                        topic_partition.1 as usize,
                    );
                }
            }
        }
        Ok(())
    }

    async fn check_tombstones(&mut self, input: &VecDeque<Record>) -> Result<(), Error> {
        let gaps = tombstones::with_gaps(input, &self.written(), &self.reader.positions());
        for (topic_partition, reported) in tombstones::query(self.attempt.cluster, &gaps).await? {
            let Some(claim) = self.claims.get_mut(&topic_partition) else { continue };
            let from = claim.next.max(claim.tombstones_from);
            if reported.removed_below <= from {
                continue;
            }
            let loss = tombstones::describe(&topic_partition, from, reported.removed_below);
            if !self.source.skips_deleted {
                let has_grown = self.growths(&topic_partition.0).await?.has_grown();
                return Err(tombstones::stop(&loss, has_grown, self.source.start.is_some()));
            }
            purlin_base::warn!("{loss}");
            claim.tombstones_from = reported.removed_below;
        }
        Ok(())
    }

    /// The offsets after what the sink was given.
    fn written(&self) -> Offsets {
        let mut offsets = Offsets::new();
        offsets.extend(
            self.claims
                .iter()
                .map(|(topic_partition, claim)| (topic_partition.clone(), claim.next)),
        );
        offsets
    }

    async fn growths(&self, topic: &str) -> Result<Growths, Error> {
        let count = self.reader.partition_count(topic) as usize;
        Growths::load(self.attempt.cluster, topic, count).await
    }

    /// Where the pipeline begins in each partition of this one's topic.
    async fn first_offsets(
        &mut self,
        topic_partition: &(String, i32),
    ) -> Result<Vec<Offset>, Error> {
        let one = self.reader.partition(topic_partition);
        let mut offsets = Vec::new();
        for index in 0..self.reader.partition_count(&topic_partition.0) {
            offsets.push(self.first_offset(&Partition { index, ..one.clone() }).await?);
        }
        Ok(offsets)
    }
}
