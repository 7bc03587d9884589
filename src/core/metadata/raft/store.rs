//! The *state store*: keeps the metadata state that Raft has applied in sled, an embedded database,
//! so that a start need not replay the log.
//!
//! The store is one sled tree. The key `m` describes its content: cluster, node, last applied
//! entry, membership, and count and fingerprint of all records; keys that begin with `r` are the
//! records. Every batch of applied entries is one atomic sled batch. A thread of its own writes and
//! flushes (blocking flush only: sled's asynchronous one can hang), so that no runtime waits for
//! it.
//!
//! The store never holds the only copy of anything. If it does not open, fails its check or does
//! not fit the log, it is deleted and rebuilt. A failed write only disables it until the next
//! start.

use crate::messages::types::{LogId, Membership};
use crate::state::record::{Loader, RecordChange, fingerprint};
use crate::state::{Delta, State, codec, record};
use purlin_base::env::disk::{Disk as _, OpenMode, RealDisk};
use purlin_base::env::spawn;
use purlin_base::types::{ClusterId, NodeId};
use purlin_storage::limits::SCAN_BUFFER_BYTES;
use serde::{Deserialize, Serialize};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::{fmt, io};
use tokio::sync::{mpsc, oneshot};

/// Applied batches that may wait for the state store's thread.
const METADATA_STORE_QUEUE_MAX: usize = 64;
/// Bytes that the state store may cache.
const METADATA_STORE_CACHE_BYTES: u64 = 4 * 1024 * 1024;
/// Free space below which a node runs without sled, which handles a full disk badly.
const STATE_STORE_FREE_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// The format version of the value under `META_KEY`.
const META_FORMAT_VERSION: u8 = 1;
const META_KEY: &[u8] = b"m";
const RECORD_PREFIX: u8 = b'r';

/// A state, with the last entry and the membership that were applied to it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct AppliedState {
    pub(super) last: Option<LogId>,
    pub(super) membership: Membership,
    pub(super) state: State,
}

/// Who a store belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) cluster_id: ClusterId,
    pub(super) node_id: NodeId,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {}", self.node_id, self.cluster_id)
    }
}

/// The value under `META_KEY`, which describes the store's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Meta {
    owner: Owner,
    last: Option<LogId>,
    membership: Membership,
    records: Records,
}

/// A count and checksum of all records, so that a missing or changed one is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Records {
    count: u64,
    fingerprint: u64,
}

impl Records {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.count = self.count.wrapping_add(1);
        self.fingerprint = self.fingerprint.wrapping_add(fingerprint(key, value));
    }

    fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.count = self.count.wrapping_sub(1);
        self.fingerprint = self.fingerprint.wrapping_sub(fingerprint(key, value));
    }
}

/// Why a store can't be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    /// The directory could not be prepared.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// sled returned an error.
    #[error(transparent)]
    Sled(#[from] sled::Error),
    /// sled panicked, which corrupt files can make it do.
    #[error("it panicked")]
    Panicked,
    /// The content fails its check.
    #[error("{0}")]
    Corrupt(String),
    /// Another node, or a node of another cluster, wrote it.
    #[error("it belongs to {0}")]
    Foreign(Owner),
}

/// An open store.
#[derive(Debug)]
struct Store {
    db: sled::Db,
    owner: Owner,
    records: Records,
}

fn catch_sled_panic<T>(work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(StoreError::Panicked))
}

fn record_key(key: &[u8]) -> Vec<u8> {
    [&[RECORD_PREFIX], key].concat()
}

impl Store {
    fn open(dir: &Path, owner: Owner) -> Result<Self, StoreError> {
        RealDisk.create_dir_all(dir)?;
        remove_unfinished_snapshots(dir)?;
        catch_sled_panic(|| {
            let config = sled::Config::new()
                .path(dir)
                .cache_capacity(METADATA_STORE_CACHE_BYTES)
                // The store's thread decides when to flush.
                .flush_every_ms(None);
            Ok(Self { db: config.open()?, owner, records: Records::default() })
        })
    }

    /// What is stored, if anything.
    fn load(&mut self) -> Result<Option<AppliedState>, StoreError> {
        let owner = self.owner;
        let db = &self.db;
        let loaded = catch_sled_panic(|| {
            let corrupted = |what: String| StoreError::Corrupt(what);
            let Some(meta) = db.get(META_KEY)? else { return Ok(None) };
            let meta: Meta = codec::decode(META_FORMAT_VERSION, &meta)
                .map_err(|error| corrupted(error.to_string()))?;
            if meta.owner != owner {
                return Err(StoreError::Foreign(meta.owner));
            }
            let mut loader = Loader::default();
            let mut records = Records::default();
            for pair in db.scan_prefix([RECORD_PREFIX]) {
                let (key, value) = pair?;
                let key = &key[1..];
                records.add(key, &value);
                loader.add(key, &value).map_err(|error| corrupted(error.to_string()))?;
            }
            if records != meta.records {
                return Err(corrupted(format!("it holds {records:?}, not {:?}", meta.records)));
            }
            let state = loader.finish().map_err(|error| corrupted(error.to_string()))?;
            let applied = AppliedState { last: meta.last, membership: meta.membership, state };
            Ok(Some((applied, records)))
        })?;
        Ok(loaded.map(|(applied, records)| {
            self.records = records;
            applied
        }))
    }

    fn write(&mut self, step: &Step) -> Result<(), StoreError> {
        let mut batch = sled::Batch::default();
        let mut records = self.records;
        let changes = record::changes(&step.before, &step.after.state, &step.delta);
        for RecordChange { key, before, after } in changes {
            if let Some(before) = before {
                records.remove(&key, &before);
            }
            match after {
                Some(after) => {
                    records.add(&key, &after);
                    batch.insert(record_key(&key), after);
                }
                None => batch.remove(record_key(&key)),
            }
        }
        self.apply(batch, records, &step.after)
    }

    /// Replaces everything.
    fn reset(&mut self, applied: &AppliedState) -> Result<(), StoreError> {
        let db = &self.db;
        catch_sled_panic(|| Ok(db.clear()?))?;
        let mut batch = sled::Batch::default();
        let mut records = Records::default();
        record::visit(&applied.state, |key, value| {
            records.add(&key, &value);
            batch.insert(record_key(&key), value);
        });
        self.apply(batch, records, applied)
    }

    fn apply(
        &mut self,
        mut batch: sled::Batch,
        records: Records,
        applied: &AppliedState,
    ) -> Result<(), StoreError> {
        let meta = Meta {
            owner: self.owner,
            last: applied.last,
            membership: applied.membership.clone(),
            records,
        };
        batch.insert(META_KEY, codec::encode(META_FORMAT_VERSION, &meta));
        let db = &self.db;
        catch_sled_panic(|| Ok(db.apply_batch(batch)?))?;
        self.records = records;
        Ok(())
    }

    fn flush(&self) -> Result<(), StoreError> {
        let db = &self.db;
        catch_sled_panic(|| {
            db.flush()?;
            Ok(())
        })
    }
}

/// Removes the snapshot files that sled had not finished. sled writes them under a name that its
/// reader mistakes for that of a finished one. After a kill during such a write, the store would
/// otherwise never open again.
fn remove_unfinished_snapshots(dir: &Path) -> io::Result<()> {
    for entry in RealDisk.list(dir)? {
        if entry.name.starts_with("snap.") && entry.name.ends_with(".generating") {
            RealDisk.remove_file(&dir.join(entry.name))?;
        }
    }
    Ok(())
}

/// The change from one applied state to the next.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) before: State,
    /// Which parts of the state have changed.
    pub(super) delta: Delta,
    pub(super) after: AppliedState,
}

/// A request to the store's thread.
enum Job {
    Write(Box<Step>),
    /// Replaces the whole content with this state.
    Reset(Box<AppliedState>),
    /// Flushes the store, and then signals the sender.
    Flush(oneshot::Sender<()>),
}

/// Sends what was applied to the store's thread, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct StoreWriter(Option<mpsc::Sender<Job>>);

impl StoreWriter {
    /// A writer that discards everything, for a node whose store can't be used.
    pub(super) fn none() -> Self {
        Self(None)
    }

    pub(super) async fn write(&self, step: Step) {
        self.send(Job::Write(Box::new(step))).await;
    }

    pub(super) async fn reset(&self, applied: AppliedState) {
        self.send(Job::Reset(Box::new(applied))).await;
    }

    /// Waits until sled has flushed everything that was sent before.
    pub(super) async fn flush(&self) {
        #[cfg(test)]
        let _held = super::tests::hold_clock();
        let (done, wait) = oneshot::channel();
        self.send(Job::Flush(done)).await;
        // An error means that the thread is gone: there is nothing to wait for.
        let _ = wait.await;
    }

    async fn send(&self, job: Job) {
        if let Some(sender) = &self.0 {
            #[cfg(test)]
            let _held = (sender.capacity() == 0).then(super::tests::hold_clock);
            // An error means that the store has failed. Its thread logs that, and the next start
            // rebuilds it.
            let _ = sender.send(job).await;
        }
    }
}

/// A store that is open, but has no writer thread yet. Its state must first be compared with the
/// log.
#[derive(Debug)]
pub(super) struct OpenStore {
    store: Store,
    dir: PathBuf,
    /// The stored state, or `None` if the store is new.
    pub(super) applied: Option<AppliedState>,
}

/// Opens the store in `dir`, and recreates it if it is unusable. If that fails too, the node runs
/// without one.
///
/// # Errors
/// Returns the actual owner if that is not `owner`. The directory is then another node's, or its
/// `meta.properties` was changed, and going on would mix two clusters.
pub(super) fn open(dir: &Path, owner: Owner) -> Result<Option<OpenStore>, Owner> {
    let space = RealDisk.space(dir.parent().unwrap_or(dir));
    if space.is_ok_and(|space| space.available_bytes < STATE_STORE_FREE_BYTES_MIN) {
        purlin_base::warn!("the disk is full; running without the metadata state store");
        return Ok(None);
    }
    match open_and_load(dir, owner) {
        Ok(open) => return Ok(Some(open)),
        Err(StoreError::Foreign(found)) => return Err(found),
        Err(StoreError::Sled(sled::Error::Io(error)))
            if error.to_string().contains("could not acquire lock") =>
        {
            purlin_base::warn!(%error, "the metadata state store is in use by another process");
            return Ok(None);
        }
        Err(error) => {
            purlin_base::warn!(%error, "the metadata state store is unusable; recreating it");
        }
    }
    let removed = RealDisk.remove_dir_all(dir).map_err(StoreError::from);
    Ok(removed.and_then(|()| open_and_load(dir, owner)).map_or_else(
        |error| {
            purlin_base::error!(%error, "no metadata state store; starts will take longer");
            None
        },
        Some,
    ))
}

/// Reads the store in `dir` without changing it. The inner error is the actual owner, if that is
/// not `owner`. It opens a temporary copy, because sled rewrites the files that it opens.
pub(super) fn peek(dir: &Path, owner: Owner) -> io::Result<Result<Option<AppliedState>, Owner>> {
    if RealDisk.list(dir).is_err() {
        return Ok(Ok(None));
    }
    let copy = dir.with_extension("tmp");
    // A copy is left over only if an earlier call was killed.
    let _ = RealDisk.remove_dir_all(&copy);
    let loaded = copy_dir(dir, &copy)
        .map(|()| catch_sled_panic(|| open_and_load(&copy, owner).map(|open| open.applied)));
    let _ = RealDisk.remove_dir_all(&copy);
    Ok(match loaded? {
        Err(StoreError::Foreign(found)) => Err(found),
        loaded => Ok(loaded.unwrap_or(None)),
    })
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    RealDisk.create_dir_all(to)?;
    let mut buffer = vec![0; SCAN_BUFFER_BYTES];
    for entry in RealDisk.list(from)? {
        let from = from.join(&entry.name);
        let to = to.join(&entry.name);
        if entry.is_dir {
            copy_dir(&from, &to)?;
            continue;
        }
        let source = RealDisk.open(&from, OpenMode::Read)?;
        let target = RealDisk.open(&to, OpenMode::CreateOrTruncate)?;
        for at in (0..source.len()?).step_by(buffer.len()) {
            let read = source.read_at(&mut buffer, at)?;
            target.write_all_at(&buffer[..read], at)?;
        }
    }
    Ok(())
}

fn open_and_load(dir: &Path, owner: Owner) -> Result<OpenStore, StoreError> {
    let mut store = Store::open(dir, owner)?;
    let applied = store.load()?;
    Ok(OpenStore { store, dir: dir.to_owned(), applied })
}

impl OpenStore {
    /// Starts the store's writer thread. If `reset` is given, that state first replaces the store's
    /// content.
    pub(super) fn start(
        self,
        reset: Option<AppliedState>,
    ) -> (StoreWriter, Option<std::thread::JoinHandle<()>>) {
        let (sender, receiver) = mpsc::channel(METADATA_STORE_QUEUE_MAX);
        let Self { store, dir, applied: _ } = self;
        match spawn::thread("metadata-store", move || run(store, &dir, reset, receiver)) {
            Ok(thread) => (StoreWriter(Some(sender)), Some(thread)),
            Err(error) => {
                purlin_base::error!(%error, "no thread for the metadata state store");
                (StoreWriter::none(), None)
            }
        }
    }
}

/// The store's thread. It runs jobs until the writer is dropped or a job fails, and deletes the
/// store after a failure.
fn run(mut store: Store, dir: &Path, reset: Option<AppliedState>, mut jobs: mpsc::Receiver<Job>) {
    let mut result = match reset {
        Some(applied) => store.reset(&applied),
        None => Ok(()),
    };
    while result.is_ok() {
        let Some(job) = jobs.blocking_recv() else { break };
        result = match job {
            // With no job waiting, the write is flushed at once. If the Raft log later loses
            // entries, `purlin log repair` can continue from the state that the store has flushed.
            Job::Write(step) if jobs.is_empty() => store.write(&step).and_then(|()| store.flush()),
            Job::Write(step) => store.write(&step),
            Job::Reset(applied) => store.reset(&applied),
            Job::Flush(done) => {
                let flushed = store.flush();
                // The caller may have been shut down meanwhile.
                let _ = done.send(());
                flushed
            }
        };
    }
    let result = result.and_then(|()| store.flush());
    // Dropping the store ends sled's own threads and releases its lock on the directory.
    let _ = catch_unwind(AssertUnwindSafe(move || drop(store)));
    if let Err(error) = result {
        purlin_base::error!(dir = %dir.display(), %error, "the metadata state store failed; it is recreated at the next start");
        if let Err(error) = RealDisk.remove_dir_all(dir) {
            purlin_base::warn!(dir = %dir.display(), %error, "its directory could not be removed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::log_id;

    /// The format of version 1. If this fails, stores are thrown away and made anew.
    #[test]
    fn golden_bytes_of_the_stores_own_record() {
        let owner = Owner { cluster_id: ClusterId([7; 16]), node_id: NodeId(3) };
        let last = Some(log_id(4, 3, 300));
        let records = Records { count: 2, fingerprint: 9 };
        let meta = Meta { owner, last, membership: Membership::default(), records };
        let id = r"\x07".repeat(16);
        assert_eq!(
            codec::encode(META_FORMAT_VERSION, &meta).escape_ascii().to_string(),
            format!(r"\x01{id}\x06\x01\x04\x03\xfb,\x01\x00\x00\x00\x02\t")
        );
    }
}
