//! Numbered commits in a directory: the writer that creates `vN` has committed on top of `vN-1`.
//! The *base* is the version that was last read or written, on which the next commit builds.
//!
//! Old versions are deleted. A writer that was paused for long can therefore create a `vN` that has
//! existed before, and its write succeeds although others have committed far beyond it. The highest
//! version is never deleted, so a listing of the directory exposes such a stale write. Writers and
//! readers thus trust a version only if a listing made afterwards shows no higher one.

use super::instance::dropped_error;
use super::{Bug, WriterInstance};
use crate::store::Store;
use bytes::Bytes;
use purlin_base::ordered::SortDyn as _;
use purlin_bucket::Version;
use purlin_pipelines::Error;

/// How many versions are kept, unless a table's properties give another number.
pub(crate) const VERSIONS_KEPT: u64 = 100;

/// How often a reader lists the versions before it gives up, if a writer keeps adding more.
const LISTINGS_MAX: usize = 50;

/// A store is refused if this many create-if-absent writes of the probe file all succeed. On a
/// working store the second write normally fails, but it can succeed if another instance has just
/// deleted the file.
const PROBES: usize = 5;

/// The name of the file with which the store's conditional writes are tested.
const PROBE: &str = "purlin-probe";

/// The numbered versions in one directory.
pub(crate) struct Versions {
    store: Store,
    directory: String,
    /// What follows `vN` in the name of a version's file.
    suffix: &'static str,
    base: Option<Base>,
    /// The numbers in the last listing, in ascending order.
    listed: Vec<u64>,
    /// The names in the last listing that have the suffix, but are not versions.
    other_files: Vec<String>,
}

/// The version that was last read or written.
struct Base {
    number: u64,
    content: Bytes,
    /// The store's identifier of this write of the file, such as an ETag.
    tag: Version,
}

impl Versions {
    pub(crate) fn new(store: &Store, directory: String, suffix: &'static str) -> Self {
        Self {
            store: store.clone(),
            directory,
            suffix,
            base: None,
            listed: Vec::new(),
            other_files: Vec::new(),
        }
    }

    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// The number of the base, or 0.
    pub(crate) fn number(&self) -> u64 {
        self.base.as_ref().map_or(0, |base| base.number)
    }

    pub(crate) fn url(&self, number: u64) -> String {
        format!("{}/v{number}{}", self.directory, self.suffix)
    }

    /// The files in the last listing that have the suffix, but are not versions.
    pub(crate) fn other_files(&self) -> &[String] {
        &self.other_files
    }

    fn parse(&self, name: &str) -> Option<u64> {
        name.strip_prefix('v')?.strip_suffix(self.suffix)?.parse().ok()
    }

    /// Lists the versions, and returns the highest number, or 0.
    pub(crate) async fn highest(&mut self) -> Result<u64, Error> {
        let mut names = self.store.names(&self.directory).await?;
        self.listed = names.iter().filter_map(|name| self.parse(name)).collect();
        self.listed.sort_dyn();
        names.retain(|name| name.ends_with(self.suffix) && self.parse(name).is_none());
        self.other_files = names;
        Ok(self.listed.last().copied().unwrap_or(0))
    }

    /// Makes the newest version the base, and returns its content.
    pub(crate) async fn load(&mut self) -> Result<Option<Bytes>, Error> {
        let mut number = self.highest().await?;
        if number > 0 && number == self.number() && self.has_base().await? {
            return Ok(self.base.as_ref().map(|base| base.content.clone()));
        }
        for _ in 0..LISTINGS_MAX {
            let fetched =
                if number == 0 { None } else { self.store.find(&self.url(number)).await? };
            let highest = self.highest().await?;
            if highest == number && (number == 0 || fetched.is_some()) {
                self.base = fetched.map(|(content, tag)| Base { number, content, tag });
                return Ok(self.base.as_ref().map(|base| base.content.clone()));
            }
            number = highest;
        }
        Err(Error::Outage(format!("{} changes faster than it can be read", self.directory)))
    }

    /// Whether the base is still stored. If it is not, the table may have been dropped, and writing
    /// the next version would revive it.
    async fn has_base(&self) -> Result<bool, Error> {
        let Some(base) = &self.base else { return Ok(true) };
        let url = self.url(base.number);
        // If the directory was restored from a backup, the same file has a new tag. The base
        // therefore also counts as stored if the content is the same.
        Ok(self.store.version(&url).await?.as_ref() == Some(&base.tag)
            || self.store.find(&url).await?.is_some_and(|(content, _)| content == base.content))
    }

    /// Commits on top of the base. Returns `true` if the commit is known to have succeeded. After
    /// `false`, the outcome is unknown, and the caller must load the newest version to learn it.
    pub(crate) async fn append(&mut self, content: Bytes) -> Result<bool, Error> {
        if !self.has_base().await? {
            return Ok(false);
        }
        let number = self.number().saturating_add(1);
        let Some(tag) = self.store.create(&self.url(number), content.clone()).await? else {
            return Ok(false);
        };
        // If the base has vanished, the table was dropped. A listing is not atomic and may miss a
        // file, so a listing that lacks the base is repeated once. `is_trusted` is true only if a
        // test has planted the bug that skips these checks.
        for _ in 0..2 {
            let is_trusted = Bug::TrustRecreatedVersion.is_planted();
            if self.highest().await? != number && !is_trusted {
                return Ok(false);
            }
            if number == 1 || self.listed.contains(&(number - 1)) || is_trusted {
                self.base = Some(Base { number, content, tag });
                return Ok(true);
            }
        }
        Err(dropped_error(&self.directory))
    }

    /// The lowest number among the listed versions whose content passes `test`, or the base's
    /// number if none does. The search is binary, so if a version passes, all later ones must pass
    /// too.
    pub(crate) async fn first_matching(&self, test: fn(&[u8]) -> bool) -> Result<u64, Error> {
        let mut low = 0;
        let mut high = self.listed.len();
        while low < high {
            let middle = low.midpoint(high);
            let fetched = self.store.find(&self.url(self.listed[middle])).await?;
            if fetched.is_some_and(|(content, _)| test(&content)) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(self.listed.get(low).copied().unwrap_or(self.number()))
    }

    /// Deletes the versions from `first` on, except for the last `kept`.
    pub(crate) async fn prune(&mut self, first: u64, kept: u64) -> Result<(), Error> {
        let last = self.number().saturating_sub(kept.max(2));
        let count = self.listed.partition_point(|number| *number <= last);
        let start = self.listed[..count].partition_point(|number| *number < first);
        let urls: Vec<String> =
            self.listed[start..count].iter().map(|number| self.url(*number)).collect();
        self.store.remove(&urls).await?;
        self.listed.drain(start..count);
        Ok(())
    }

    /// Whether a half-written file of this name can no longer become a commit.
    pub(crate) fn is_superseded(&self, name: &str) -> bool {
        name == PROBE || self.parse(name).is_some_and(|number| number <= self.number())
    }

    /// Refuses a store that lets two writers create one file. Returns how far the instance's clock
    /// is ahead of the store's, if that could be measured.
    pub(crate) async fn probe(&self, instance: &WriterInstance) -> Result<Option<i64>, Error> {
        let url = format!("{}/{PROBE}", self.directory);
        let mut is_safe = false;
        // The skew is `sent_ms` minus the store's time of the probe file. Read after the request,
        // `sent_ms` would include the request's delay, and make this machine's clock seem ahead.
        let sent_ms = instance.clock_ms();
        let mut is_fresh = false;
        for _ in 0..PROBES {
            is_safe = match self.store.create(&url, instance.new_uuid().into()).await {
                Err(error) if error.to_string().replace(' ', "").contains("NotImplemented") => {
                    break;
                }
                created => created?.is_none(),
            };
            if is_safe {
                break;
            }
            is_fresh = true;
        }
        // The file's time is used only if this call wrote it. A file left by an earlier probe is
        // older.
        let stored_ms = if is_fresh { self.store.modified_ms(&url).await? } else { None };
        // A failure to delete the probe file is ignored, because a writer without the right to
        // delete can still commit.
        if let Err(error) = self.store.remove(&[url]).await {
            purlin_base::debug!("{error}");
        }
        if is_safe {
            return Ok(stored_ms.filter(|ms| *ms > 0).map(|ms| sent_ms - ms));
        }
        Err(Error::Fatal(format!(
            "the store of {} has no conditional writes (If-None-Match), so commits could overwrite \
             each other; use another store, or an Iceberg table with a `catalog`",
            self.directory
        )))
    }
}
