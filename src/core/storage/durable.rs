//! `durable-offsets`: a checksummed record of how far each log of a data directory was flushed.
//!
//! An entry is overwritten after every flush and before the acknowledgement, without a sync of its
//! own. It is exact after the process is killed, and a lower bound after a power loss. It is synced
//! before a truncation or deletion, so it never promises records that were removed on purpose.
//! A missing or corrupt entry only costs evidence.

use super::core::Log;
use super::dir::LogDir;
use super::error::Error;
use super::moves::MoveWatch;
use super::slots::Row;
use bytes::{Buf as _, BufMut as _};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::path::Path;
use std::sync::Arc;

pub(super) type Key = (TopicId, PartitionIndex);

/// The key of the log in `dir`, if it belongs to a topic.
pub(super) fn key_of(topic_id: Option<TopicId>, dir: &Path) -> Option<Key> {
    Some((topic_id?, TopicPartition::parse(dir.file_name()?.to_str()?)?.partition))
}

/// One log's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Durable {
    pub(super) start: Offset,
    /// Base offset of the segment that holds `start`.
    pub(super) first_base: Offset,
    pub(super) flushed: Offset,
    /// Leader epoch of the record before `flushed`.
    pub(super) last_epoch: LeaderEpoch,
    /// Below this, the leader epoch checkpoint with the checksum `epochs_crc` is right.
    pub(super) recovery_point: Offset,
    pub(super) epochs_crc: u32,
}

pub(super) fn put_key((topic, partition): Key, out: &mut &mut [u8]) {
    out.put_slice(&topic.0);
    out.put_i32_le(partition.0);
}

pub(super) fn get_key(bytes: &mut &[u8]) -> Key {
    (TopicId(bytes.get_u128().to_be_bytes()), PartitionIndex(bytes.get_i32_le()))
}

impl Row for Durable {
    type Key = Key;
    const FILE: &str = "durable-offsets";

    fn encode(&self, key: Key, mut out: &mut [u8]) {
        put_key(key, &mut out);
        for offset in [self.start, self.first_base, self.flushed, self.recovery_point] {
            out.put_i64_le(offset.0);
        }
        out.put_i32_le(self.last_epoch.0);
        out.put_u32_le(self.epochs_crc);
    }

    fn decode(mut rest: &[u8]) -> (Key, Self) {
        let key = get_key(&mut rest);
        let [start, first_base, flushed, recovery_point] =
            [(); 4].map(|()| Offset(rest.get_i64_le()));
        let last_epoch = LeaderEpoch(rest.get_i32_le());
        let epochs_crc = rest.get_u32_le();
        (key, Self { start, first_base, flushed, last_epoch, recovery_point, epochs_crc })
    }
}

/// An entry that was prepared under the log's lock, to be written without it.
#[derive(Debug)]
pub struct DurableUpdate {
    shared: Arc<super::Shared>,
    key: Key,
    entry: Durable,
    moves: MoveWatch,
}

impl DurableUpdate {
    /// Writes the entry, unless the log was truncated or flushed further in the meantime.
    pub fn write(self) {
        log_failure(self.shared.durable.update(self.key, |old| self.apply(old)).map(drop));
    }

    /// As [`Self::write`], for logs of one data directory. Returns whether all were written.
    pub(super) fn write_all(updates: &[&Self]) -> bool {
        let Some(first) = updates.first() else { return false };
        let changes =
            updates.iter().map(|one| (one.key, |old| one.apply(Some(old)).unwrap_or(old)));
        let written = first.shared.durable.update_all(changes);
        let is_complete = matches!(written, Ok(count) if count == updates.len());
        log_failure(written.map(drop));
        is_complete
    }

    fn apply(&self, old: Option<Durable>) -> Option<Durable> {
        match old {
            _ if self.moves.has_moved() => old,
            Some(newer) if newer.flushed > self.entry.flushed => old,
            Some(Durable { start, first_base, .. }) => {
                Some(Durable { start, first_base, ..self.entry })
            }
            None => Some(self.entry),
        }
    }
}

fn log_failure(written: Result<(), Error>) {
    if let Err(error) = written {
        purlin_base::debug!(%error, "the flushed offset was not recorded");
    }
}

impl Log {
    /// Prepares to record that the log is flushed, counting a flush in progress if `is_synced`.
    pub fn durable_update(&self, is_synced: bool) -> Option<DurableUpdate> {
        if self.failure().is_some() || !self.dir.has_full_layout() {
            return None;
        }
        let synced = self.unsynced.in_flight().filter(|_| is_synced);
        let flushed =
            synced.map_or(self.segments.flushed(), |synced| synced.max(self.segments.flushed()));
        Some(DurableUpdate {
            shared: Arc::clone(&self.dir.shared),
            key: self.dir.key?,
            entry: Durable {
                start: self.segments.start(),
                first_base: self
                    .segments
                    .get(self.segments.index_of(self.segments.start()))?
                    .base(),
                flushed,
                last_epoch: self.epochs.epoch_for(flushed.plus(-1)).unwrap_or(LeaderEpoch::NONE),
                recovery_point: self.recovery_point(),
                epochs_crc: self.checkpoints.epochs_crc(),
            },
            moves: self.moves.watch(),
        })
    }

    /// Records the flushed offset.
    pub(super) fn record_flushed(&self) {
        if let Some(update) = self.durable_update(false) {
            update.write();
        }
    }

    /// Withdraws the promise for offsets below `start`, before they are deleted.
    pub(super) fn raise_durable_start(&self, start: Offset) -> Result<(), Error> {
        let first_base = self.segments[self.segments.index_of(start)].base();
        self.dir.change_durable(|old| Some(Durable { start, first_base, ..old }))
    }
}

impl LogDir {
    /// Withdraws the promise for offsets from `end` on, before they are truncated.
    pub(super) fn lower_durable(&self, end: Offset) -> Result<(), Error> {
        self.change_durable(|old| {
            let last_epoch = if end < old.flushed { LeaderEpoch::NONE } else { old.last_epoch };
            let flushed = old.flushed.min(end);
            let recovery_point = old.recovery_point.min(end);
            Some(Durable { flushed, last_epoch, recovery_point, ..old })
        })?;
        self.shared.epoch_starts.withdraw(self.key, end)
    }

    /// Changes or removes the log's entry durably, if it has one.
    pub(super) fn change_durable(
        &self,
        change: impl FnOnce(Durable) -> Option<Durable>,
    ) -> Result<(), Error> {
        let table = &self.shared.durable;
        match self.key {
            Some(key) if table.update(key, |old| old.and_then(change))? => table.sync(),
            _ => Ok(()),
        }
    }
}
