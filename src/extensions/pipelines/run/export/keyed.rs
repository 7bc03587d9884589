//! The extra steps of a pipeline whose sink keeps one row for each key. They keep each key's
//! records in order, and detect tombstones that compaction removed before the sink read them.
//!
//! A *round* reads a batch of records from the topics and writes it to the sink. `Export` is the
//! running pipeline. A *claim* is a partition that it reads, with the sink's progress there. A key
//! can be in several partitions if partitions were added to its topic, and `order` then decides
//! which of the key's records is the later one.

use super::super::partition_additions::PartitionAdditions;
use super::super::reader::Offsets;
use super::super::tombstones;
use super::Export;
use crate::connector::Partition;
use crate::error::Error;
use crate::record::Record;
use crate::run::task::best_effort;
use purlin_base::types::Offset;
use purlin_client_core::admin::TopicPartition;
use std::collections::VecDeque;

impl Export<'_> {
    /// Sets how far the next round may read.
    pub(super) async fn set_read_limits(&mut self) -> Result<(), Error> {
        let positions = self.written_offsets();
        let Some(order) = &mut self.order else { return Ok(()) };
        order
            .set_read_limits(&mut self.attempt, &mut self.reader, &mut *self.sink, &positions)
            .await
    }

    /// Leaves in `input` only those records of a round that may be written now.
    pub(super) async fn retain_writable(
        &mut self,
        input: &mut VecDeque<Record>,
    ) -> Result<(), Error> {
        let Some(order) = &mut self.order else { return Ok(()) };
        for topic in order.topics_to_reread(input) {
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

    /// Sets the offset from which the sink needs tombstones, in partitions of which the sink has
    /// read nothing. A tombstone is not needed if the sink can never have received the record that
    /// it deletes. If a leader cannot report that offset now, the sink needs all tombstones.
    pub(super) async fn set_needed_tombstones(
        &mut self,
        topic_partitions: &[TopicPartition],
    ) -> Result<(), Error> {
        if !self.needs_tombstones {
            return Ok(());
        }
        let cluster = self.attempt.cluster;
        for topic_partitions in topic_partitions.chunk_by(|a, b| a.0 == b.0) {
            let led_partitions = topic_partitions
                .iter()
                .filter(|(topic, index)| cluster.leader(topic, *index).is_some());
            let reported =
                best_effort(tombstones::query(cluster, &Vec::from_iter(led_partitions.cloned())))
                    .await;
            let mut reported = reported.transpose()?.unwrap_or_default();
            // Below `applied_below`, compaction has removed the records that tombstones delete.
            reported.retain(|_, reported| reported.applied_below > Offset::ZERO);
            if reported.is_empty() {
                continue;
            }
            let partition_additions = self.partition_additions(&topic_partitions[0].0).await?;
            let starts = match partition_additions.has_grown() {
                true => self.first_offsets(&topic_partitions[0]).await?,
                false => Vec::new(),
            };
            for (topic_partition, reported) in reported {
                let Some(claim) = self.claims.get_mut(&topic_partition) else { continue };
                // If partitions were added and the sink already has an offset here, the sink may
                // have received this partition's keys from the partitions that they were in before.
                // The sink then still needs all tombstones.
                if claim.stored.is_none() || !partition_additions.has_grown() {
                    claim.tombstones_from = tombstones::unneeded_below(
                        reported,
                        &partition_additions,
                        &starts,
                        topic_partition.1 as usize,
                    );
                }
            }
        }
        Ok(())
    }

    /// Fails if compaction has removed tombstones that the sink needs. With `deleted_records =
    /// "skip"`, it only warns.
    async fn check_tombstones(&mut self, input: &VecDeque<Record>) -> Result<(), Error> {
        // Only partitions with gaps in their offsets can have lost tombstones.
        let gaps = tombstones::with_gaps(input, &self.written_offsets(), &self.reader.positions());
        for (topic_partition, reported) in tombstones::query(self.attempt.cluster, &gaps).await? {
            let Some(claim) = self.claims.get_mut(&topic_partition) else { continue };
            let from = claim.next.max(claim.tombstones_from);
            if reported.removed_below <= from {
                continue;
            }
            let loss = tombstones::describe(&topic_partition, from, reported.removed_below);
            if !self.source.skips_deleted {
                let has_grown = self.partition_additions(&topic_partition.0).await?.has_grown();
                return Err(tombstones::loss_error(&loss, has_grown, self.source.start.is_some()));
            }
            purlin_base::warn!("{loss}");
            claim.tombstones_from = reported.removed_below;
        }
        Ok(())
    }

    /// Returns the offset of the next record to write in each partition.
    fn written_offsets(&self) -> Offsets {
        let mut offsets = Offsets::new();
        offsets.extend(
            self.claims
                .iter()
                .map(|(topic_partition, claim)| (topic_partition.clone(), claim.next)),
        );
        offsets
    }

    /// Loads what is known of the partitions that were added to the topic after its creation.
    async fn partition_additions(&self, topic: &str) -> Result<PartitionAdditions, Error> {
        let count = self.reader.partition_count(topic) as usize;
        PartitionAdditions::load(self.attempt.cluster, topic, count).await
    }

    /// Returns where the pipeline begins in each partition of the topic of `topic_partition`.
    async fn first_offsets(
        &mut self,
        topic_partition: &TopicPartition,
    ) -> Result<Vec<Offset>, Error> {
        let partition = self.reader.partition(topic_partition);
        let mut offsets = Vec::new();
        for index in 0..self.reader.partition_count(&topic_partition.0) {
            offsets.push(self.first_offset(&Partition { index, ..partition.clone() }).await?);
        }
        Ok(offsets)
    }
}
