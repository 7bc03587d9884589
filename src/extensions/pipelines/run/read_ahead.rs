//! Reads ranges of a topic that the pipeline's own reader has yet to reach.

use super::attempt::Attempt;
use super::reader::{self, Reader};
use crate::error::Error;
use crate::limits::connect as limits;
use crate::record::Record;
use purlin_base::types::Offset;
use purlin_client_core::{Cluster, Consumer, ConsumerOptions, StartAt};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The longest wait before a read notices a shutdown, or a change in the pipeline's group.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A separate consumer that reads one range of offsets in each partition.
pub(super) struct ReadAhead(Consumer);

impl ReadAhead {
    /// Opens a consumer for `ranges`, which are indexed by partition.
    pub(super) async fn open(
        cluster: &Arc<Cluster>,
        topic: &str,
        ranges: &[Range<Offset>],
    ) -> Result<Self, Error> {
        let options = ConsumerOptions {
            fetch_bytes_max: limits::FETCH_BYTES,
            patience_ms: limits::CLIENT_RETRY_MS,
            // Deleted records are skipped silently, because the pipeline's own reader reports them.
            reset: Some(StartAt::Earliest),
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(cluster.clone(), options);
        let non_empty = || (0..).zip(ranges).filter(|(_, range)| !range.is_empty());
        let partitions: Vec<i32> = non_empty().map(|(partition, _)| partition).collect();
        if !partitions.is_empty() {
            consumer.assign(topic, &partitions, StartAt::Earliest).await?;
        }
        let name = Arc::from(topic);
        for (partition, range) in non_empty() {
            consumer.seek(&name, partition, range.start);
            consumer.stop_at(topic, partition, range.end);
        }
        Ok(Self(consumer))
    }

    /// Opens a consumer for a range of a single partition.
    pub(super) async fn open_one(
        cluster: &Arc<Cluster>,
        topic: &str,
        partition: usize,
        range: Range<Offset>,
    ) -> Result<Self, Error> {
        let mut ranges = vec![Offset::ZERO..Offset::ZERO; partition];
        ranges.push(range);
        Self::open(cluster, topic, &ranges).await
    }

    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    pub(super) fn stop_at(&mut self, topic: &str, partition: i32, end: Offset) {
        self.0.stop_at(topic, partition, end);
    }

    /// Returns the next batch, or `None` at the end of the ranges. If a `running` pipeline is
    /// given, the pipeline's own reader stays in its consumer group during the wait, and the result
    /// is also `None` once the pipeline shuts down.
    pub(super) async fn next(
        &mut self,
        mut running: Option<(&Attempt<'_>, &mut Reader)>,
    ) -> Result<Option<VecDeque<Record>>, Error> {
        loop {
            if let Some((attempt, reader)) = &mut running {
                if attempt.runner.options.shutdown.has_begun() {
                    return Ok(None);
                }
                reader.keep_membership()?;
            }
            if let Ok(batch) = tokio::time::timeout(POLL_INTERVAL, self.0.next()).await {
                let Some(batch) = batch? else { return Ok(None) };
                let mut records = VecDeque::new();
                reader::append(&mut records, batch)?;
                return Ok(Some(records));
            }
        }
    }
}
