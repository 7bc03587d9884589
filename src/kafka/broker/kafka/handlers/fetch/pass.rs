//! Keeps the per-partition results (*rows*) of one Fetch request across its waits for records.
//!
//! A row is *idle* if it has no records, backlog, error or redirect, and so stays the same until
//! its partition changes. A *backlog* is readable records that the row does not return, and a
//! *redirect* sends the client to another replica. Only idle rows survive a wait, so a waiting
//! fetch holds no records. The other partitions are read again when the fetch wakes.

use ahash::HashMap;

use super::Row;
use super::read::{Limits, Reader};
use crate::kafka::fetch_session::{FetchPlan, PartitionKey};
use crate::kafka::fetch_watch::DuePartitions;
use purlin_base::env::budget::Lease;

/// The rows that one fetch has read so far, and the memory of their records.
pub(super) struct FetchPass<'a> {
    /// The partitions that the fetch wants, and the watch that reports their changes.
    plan: &'a mut FetchPlan,
    /// One row for each of `plan.wanted`; `None` until it is read.
    rows: Vec<Option<Row>>,
    /// Each partition's position in `rows`. The map is filled only after a wait, since a first read
    /// does not need it.
    row_indexes: HashMap<PartitionKey, usize>,
    /// The memory that is reserved for the rows' records.
    lease: Option<Lease>,
}

impl<'a> FetchPass<'a> {
    pub(super) fn new(plan: &'a mut FetchPlan) -> Self {
        Self { plan, rows: Vec::new(), row_indexes: HashMap::default(), lease: None }
    }

    /// Reads the partitions that have no row, or have changed.
    pub(super) async fn read(&mut self, reader: &Reader<'_>, limits: &Limits) {
        let due = self.plan.watch.take_due(reader.inputs());
        let keys = self.plan.wanted.iter().enumerate().take(self.rows.len());
        self.row_indexes
            .extend(keys.skip(self.row_indexes.len()).map(|(at, (key, _))| (key.clone(), at)));
        match &due {
            DuePartitions::All => self.rows.clear(),
            DuePartitions::Only(keys) => {
                for index in keys.iter().filter_map(|key| self.row_indexes.get(key)) {
                    self.rows[*index] = None;
                }
            }
        }
        let mut selected = reader.broker.sessions.select(self.plan, &due);
        if self.plan.wanted.is_empty() {
            self.plan.wanted = selected;
        } else {
            selected.retain(|(key, _)| !self.row_indexes.contains_key(key));
            self.plan.wanted.append(&mut selected);
        }
        self.rows.resize_with(self.plan.wanted.len(), || None);
        self.lease = reader.read(limits, &self.plan.wanted, &mut self.rows).await;
    }

    /// In read-only mode (without a metadata quorum), sends the client to another replica for each
    /// partition in which it has read to the end and then waited for a while.
    pub(super) fn redirect_idle_partitions(&mut self, reader: &Reader<'_>) {
        reader.redirect_idle_partitions(&self.plan.wanted, &mut self.rows);
    }

    /// Whether the response must go now, because it has enough records, or a row with an error, a
    /// divergence or a redirect.
    pub(super) fn is_enough(&self, bytes_min: usize) -> bool {
        let rows = || self.rows.iter().flatten();
        let bytes: usize = rows().map(Row::record_bytes).sum();
        // Records that were readable but not returned (the backlog) count towards `bytes_min`,
        // because waiting would not add them to the response. A backlog is common, since whole
        // batches seldom fill a limit exactly, and a read stops at the end of its segment.
        let available = |row: &Row| row.backlog.unwrap_or(0).max(row.record_bytes());
        let available = rows().map(available).fold(0, usize::saturating_add);
        let count = self.plan.partition_count;
        let is_full = rows().filter(|row| row.backlog.is_some()).count() == count;
        let has_enough = bytes >= bytes_min || (bytes > 0 && (available >= bytes_min || is_full));
        count == 0 || has_enough || rows().any(Row::is_urgent)
    }

    /// Whether there are no records yet, but some are being downloaded from tiered storage.
    pub(super) fn has_only_downloads(&self) -> bool {
        let rows = || self.rows.iter().flatten();
        rows().any(|row| row.is_loading) && rows().all(|row| row.record_bytes() == 0)
    }

    /// Prepares to wait: releases the records, and watches the partitions that were just read.
    /// Returns whether all of them could be watched.
    pub(super) fn watch(&mut self) -> bool {
        let mut all_watched = true;
        for ((key, _), slot) in self.plan.wanted.iter().zip(&mut self.rows) {
            if let Some((partition, seen_changes)) = slot.as_mut().and_then(|row| row.source.take())
            {
                all_watched &= self.plan.watch.watch(key, &partition, seen_changes);
            }
            slot.take_if(|row| !row.is_idle());
        }
        self.lease = None;
        all_watched
    }

    /// Waits until a watched partition changes.
    pub(super) async fn changed(&self) {
        self.plan.watch.changed().await;
    }

    /// Returns the rows of the response. In a fetch session, each partition is then either watched
    /// for changes, or marked to be read again by the next request.
    pub(super) fn finish(self) -> (Vec<(PartitionKey, Row)>, Option<Lease>) {
        let plan = &*self.plan;
        let rows = plan.wanted.iter().zip(self.rows).filter_map(|((key, _), row)| {
            let mut row = row?;
            match row.source.take() {
                _ if !plan.has_session() => {}
                // This partition is read again next time even if it does not change, because a
                // client may discard records and ask for the same offset again.
                _ if !row.is_idle() => plan.watch.mark(key),
                Some((partition, seen_changes)) => {
                    _ = plan.watch.watch(key, &partition, seen_changes)
                }
                None => {}
            }
            Some((key.clone(), row))
        });
        let mut all = Vec::with_capacity(plan.wanted.len());
        all.extend(rows);
        (all, self.lease)
    }
}
