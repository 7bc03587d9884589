//! Detects that the `parquet` sink's output folder is older or newer than its journal of commits,
//! which is stored beside the folder.
//!
//! If only one of the two is restored from a backup, the pipeline would skip rows or repeat them.
//! So the journal counts the commits that have files, and the folder has an empty file, its
//! *stamp*, with that count in its name.
//!
//! Invariant: a commit's stamp is created before the staged copy of any of its files is removed. A
//! file is staged (kept in a temporary directory) until it is committed and copied into the folder.

use super::Position;
use crate::store::Store;
use bytes::Bytes;
use purlin_base::ordered::SortDyn as _;
use purlin_pipelines::Error;

/// Reads and writes the stamps of one journal.
pub(crate) struct CommitStamps {
    store: Store,
    /// The directory of the stamps, which is inside the folder.
    directory: String,
    /// The start of a stamp's name. It has the journal's id, so that the stamps of an earlier
    /// journal do not count.
    prefix: String,
}

impl CommitStamps {
    pub(super) fn new(store: &Store, directory: &str, journal_id: &str) -> Self {
        let prefix = format!("commit-{journal_id}-");
        Self { store: store.clone(), directory: directory.to_owned(), prefix }
    }

    /// The number of commits that have had files, according to the journal entry `position`.
    pub(crate) fn count(position: &Position) -> u64 {
        position.state()["count"].as_u64().unwrap_or(0)
    }

    pub(crate) fn url(&self, count: u64) -> String {
        format!("{}/{}{count}", self.directory, self.prefix)
    }

    /// The counts of the stamps in the folder, in ascending order. There can be several, because a
    /// pipeline process can still write an old stamp after a newer process has replaced it.
    pub(crate) async fn list(&self) -> Result<Vec<u64>, Error> {
        let names = self.store.names(&self.directory).await?;
        let count = |name: &String| name.strip_prefix(&self.prefix)?.parse().ok();
        let mut counts: Vec<u64> = names.iter().filter_map(count).collect();
        counts.sort_dyn();
        Ok(counts)
    }

    /// Creates the stamp `count`, and removes the `others`.
    pub(crate) async fn replace(&self, others: &[u64], count: u64) -> Result<(), Error> {
        self.store.put(&self.url(count), Bytes::new()).await?;
        let old = others.iter().filter(|other| **other != count);
        self.store.remove(&Vec::from_iter(old.map(|old| self.url(*old)))).await
    }
}
