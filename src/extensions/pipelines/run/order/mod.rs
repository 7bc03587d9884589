//! Delivers each key's records in order, even if the key has moved to another partition. A sink
//! that keeps one row for each key needs that.
//!
//! When partitions are added, the cluster records the end offset of each existing partition: the
//! *recorded ends*. A record is *displaced* if it is outside the partition that its key hashes to.
//! In the diagram, a letter is a key, and a digit counts that key's records.
//!
//! ```text
//!              recorded ends
//! partition 0  a1 b1 a2 | a3 b3     a3 is from a producer that had not noticed the new partition
//! partition 1           | a4 a5     a4 waits for the recorded ends, and then for a3
//! ```
//!
//! The topic is read in *windows*. A window is a range of offsets in each partition, and the sink's
//! reader is stopped at the end of each range.
//! - No window crosses the ends that the cluster has recorded for an addition of partitions
//!   (`partition_additions`).
//! - While displaced records keep appearing, and for a while after partitions are added, each
//!   window's keys are scanned before its records are delivered (`scan`). A record then waits for
//!   the earlier records of its key in other partitions (`moves`, `gates`).
//! - Otherwise the window has no end. The first displaced record closes the window, and is not
//!   applied until it has been scanned and read again.
//!
//! Nothing is stored. Everything follows from the log and the sink's offsets, so restarts change
//! nothing, and instances that share a topic wait for each other's stored offsets.

mod gates;
mod moves;
mod scan;
mod topic;

use super::attempt::Attempt;
use super::reader::{Offsets, Reader};
use crate::connector::Sink;
use crate::error::Error;
use crate::pipeline::MovedKeys;
use crate::record::Record;
use scan::Scanner;
use std::collections::{BTreeMap, VecDeque};
use topic::TopicOrder;

/// Keeps each key's records in order, in every source topic that has several partitions.
pub(super) struct KeyOrder {
    /// What to do if a key occurs in several partitions and the order of its records is unknown.
    policy: MovedKeys,
    topics: BTreeMap<String, TopicOrder>,
}

impl KeyOrder {
    pub(super) fn new(policy: MovedKeys) -> Self {
        Self { policy, topics: BTreeMap::new() }
    }

    /// Forgets the windows, after the sink's positions have moved other than by reading.
    pub(super) fn reset(&mut self) {
        self.topics.clear();
    }

    /// Sets how far the reader may read in each partition. `positions` are the offsets up to which
    /// this instance has written to the sink, and the reader must be at them too.
    pub(super) async fn set_read_limits(
        &mut self,
        attempt: &mut Attempt<'_>,
        reader: &mut Reader,
        sink: &mut dyn Sink,
        positions: &Offsets,
    ) -> Result<(), Error> {
        let mut next_poll = Vec::new();
        for topic in reader.topic_ids().keys() {
            let count = reader.partition_count(topic) as usize;
            let own_positions = positions.range((topic.clone(), 0)..=(topic.clone(), i32::MAX));
            let own_positions = Vec::from_iter(
                own_positions.map(|((_, index), offset)| (*index as usize, *offset)),
            );
            if count < 2 || own_positions.is_empty() {
                continue;
            }
            if !self.topics.contains_key(topic) {
                let order = TopicOrder::open(attempt.cluster, topic, count, self.policy).await?;
                self.topics.insert(topic.clone(), order);
            }
            let order = self.topics.get_mut(topic).expect("invariant: it was inserted above");
            order.advance(&mut Scanner { attempt, reader, topic }, sink, &own_positions).await?;
            for (index, position) in own_positions {
                reader.stop_at(&(topic.clone(), index as i32), position, order.limit(index));
            }
            next_poll.push(order.next_poll());
        }
        if let Some(next_poll) = next_poll.into_iter().min().filter(|_| reader.is_stopped()) {
            tokio::time::sleep_until(next_poll).await;
        }
        Ok(())
    }

    /// The topics whose records in `input` must be read again, because they need a scan first.
    pub(super) fn topics_to_reread(&mut self, input: &VecDeque<Record>) -> Vec<String> {
        let mut closed = Vec::new();
        for (topic, order) in &mut self.topics {
            if order.close_window_if_displaced(
                input.iter().filter(|record| record.origin.name() == topic),
            ) {
                closed.push(topic.clone());
            }
        }
        closed
    }

    /// Removes each record for whose key the sink already has a later record.
    pub(super) fn drop_obsolete(&self, input: &mut VecDeque<Record>) {
        for (topic, order) in self.topics.iter().filter(|(_, order)| order.has_obsolete()) {
            input.retain(|record| record.origin.name() != topic || !order.is_obsolete(record));
        }
    }
}
