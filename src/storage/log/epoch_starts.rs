//! `epoch-starts`: a checksummed record of the batches that begin a leader epoch.
//!
//! A batch's checksum omits its epoch, and `leader-epoch-checkpoint` is only written now and then.
//! This file covers the time between, with one sync for all logs after a failover.
//!
//! Invariants:
//! - An entry is durable before its batch counts as flushed.
//! - It is removed durably before its batch is truncated.

use super::durable::{Key, get_key, put_key};
use super::error::Error;
use super::slots::{Row, Slots};
use crate::env::disk::{Disk, DiskFile};
use crate::types::{LeaderEpoch, Offset};
use bytes::{Buf as _, BufMut as _};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// One log's epochs, by the base offset of their first batch.
pub(super) type Starts = BTreeMap<Offset, LeaderEpoch>;

impl Row for LeaderEpoch {
    type Key = (Key, Offset);
    const FILE: &str = "epoch-starts";

    fn encode(&self, (log, start): Self::Key, mut out: &mut [u8]) {
        put_key(log, &mut out);
        out.put_i64_le(start.0);
        out.put_i32_le(self.0);
    }

    fn decode(mut bytes: &[u8]) -> (Self::Key, Self) {
        ((get_key(&mut bytes), Offset(bytes.get_i64_le())), Self(bytes.get_i32_le()))
    }
}

#[derive(Debug)]
pub(super) struct EpochStarts(Slots<LeaderEpoch>);

impl EpochStarts {
    pub(super) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self(Slots::new(disk, data_dir))
    }

    pub(super) fn of(&self, log: Option<Key>) -> Result<Starts, Error> {
        let Some(log) = log else { return Ok(Starts::new()) };
        let entries = self.0.entries((log, Offset::ZERO)..(log, Offset(i64::MAX)))?;
        Ok(entries.into_iter().map(|((_, start), epoch)| (start, epoch)).collect())
    }

    /// Opens the file, so that no append needs a descriptor for it.
    pub(super) fn prepare(&self) -> Result<(), Error> {
        self.0.handle().map(drop)
    }

    /// Adds an epoch, unless it is the newest. Drops those that the checkpoint has, below
    /// `saved_upto`, except for the one that now ends. Returns the file if it needs a sync.
    pub(super) fn record(
        &self,
        log: Key,
        (epoch, start): (LeaderEpoch, Offset),
        saved_upto: Offset,
    ) -> Result<Option<Arc<dyn DiskFile>>, Error> {
        let mut older = self.of(Some(log))?;
        if older.pop_last().is_some_and(|(_, newest)| newest == epoch) {
            return Ok(None);
        }
        for (saved, _) in older.range(..saved_upto) {
            self.0.update((log, *saved), |_| None)?;
        }
        self.0.update((log, start), |_| Some(epoch))?;
        self.0.handle().map(Some)
    }

    /// Durably removes the epochs that begin at `end` or later.
    pub(super) fn withdraw(&self, log: Option<Key>, end: Offset) -> Result<(), Error> {
        let later = self.of(log)?.split_off(&end);
        let Some(log) = log.filter(|_| !later.is_empty()) else { return Ok(()) };
        for start in later.into_keys().rev() {
            self.0.update((log, start), |_| None)?;
        }
        self.0.sync()
    }

    pub(super) fn retain(&self, keep: impl Fn(Key) -> bool) -> Result<(), Error> {
        self.0.retain(|(log, _)| keep(log))
    }
}
