//! An Iceberg table without a catalog. Its versions are the files `metadata/vN.metadata.json`, and
//! the *hint*, `version-hint.text`, tells readers the newest N.
//!
//! Writers never read the hint to find the table. A writer that was paused can overwrite the hint
//! with an outdated N. After writing the hint, each writer therefore lists the versions again, and
//! corrects the hint if it finds a newer one.

use super::catalog::{Catalog, CommitOutcome, NewTable, PRUNE_PROPERTY};
use super::metadata::{Metadata, Update};
use super::view::POSITION_PREFIX;
use crate::commit::{VERSIONS_KEPT, Versions, WriterInstance};
use crate::store::{Store, is_below};
use purlin_pipelines::{Error, Reply};

/// The end of the name of each metadata version.
const SUFFIX: &str = ".metadata.json";
const HINT: &str = "version-hint.text";

/// The most times in a row that the hint is rewritten because a newer version has appeared. It is
/// safe to stop then, because the writer of that version sets the hint too.
const HINT_WRITES_MAX: usize = 10;

/// A table that is accessed through its directory, in place of a catalog.
pub(super) struct Directory {
    store: Store,
    url: String,
    versions: Versions,
    /// This process's identity as a writer, with its clock.
    instance: WriterInstance,
    /// Whether this writer has just committed a version, and has not yet written the hint for it.
    has_committed: bool,
    /// Whether the half-written files of earlier runs have been deleted from `metadata`.
    has_removed_unfinished: bool,
    /// The first version that a Purlin pipeline wrote, or `None` until that has been looked up.
    first_pipeline_version: Option<u64>,
}

/// How many metadata versions stay, including the current one.
fn versions_kept(metadata: &Metadata) -> u64 {
    let previous = metadata
        .property("write.metadata.previous-versions-max")
        .and_then(|text| text.parse::<u32>().ok());
    previous.map_or(VERSIONS_KEPT, |count| u64::from(count.max(1)) + 1)
}

/// Whether a catalog named the file, as in `00012-UUID.metadata.json`. The number must have 5 to 7
/// digits. With 8, a temporary file named `UUID.metadata.json` could match, because a UUID has 8
/// characters before its first dash.
fn is_named_by_catalog(name: &str) -> bool {
    name.split_once('-')
        .is_some_and(|(number, _)| (5..8).contains(&number.len()) && number.parse::<u32>().is_ok())
}

/// Whether the text of a metadata version has the property in which a pipeline stores its offsets.
fn has_position(version: &[u8]) -> bool {
    String::from_utf8_lossy(version).contains(&format!("\"{POSITION_PREFIX}"))
}

impl Directory {
    pub(super) fn new(store: &Store, url: &str, instance: &WriterInstance) -> Self {
        Self {
            store: store.clone(),
            url: url.to_owned(),
            versions: Versions::new(store, format!("{url}/metadata"), SUFFIX),
            instance: instance.clone(),
            has_committed: false,
            has_removed_unfinished: false,
            first_pipeline_version: None,
        }
    }

    fn fatal_error(&self, cause: &str) -> Error {
        Error::Fatal(format!("table {} {cause}", self.url))
    }
}

impl Catalog for Directory {
    fn load<'a>(&'a mut self, known: Option<&'a Metadata>) -> Reply<'a, Option<Metadata>> {
        Box::pin(async move {
            let Some(content) = self.versions.load().await? else {
                if !self.versions.other_files().is_empty() {
                    return Err(self.fatal_error("has the metadata files of a catalog, or compressed ones; set `catalog` and `table` instead of `url`"));
                }
                return Ok(None);
            };
            // A table that a catalog has also changed is refused. Its two histories would share
            // files, and snapshot expiry in each would delete files that the other needs.
            if let Some(name) =
                self.versions.other_files().iter().find(|name| is_named_by_catalog(name))
            {
                return Err(self.fatal_error(&format!(
                    "was changed by a catalog, which wrote metadata/{}; set `catalog` and `table` instead of `url`, or remove such files if no catalog has the table any more",
                    name.escape_debug()
                )));
            }
            let metadata =
                Metadata::parse(std::str::from_utf8(&content).unwrap_or_default(), known);
            let metadata = metadata.map_err(|cause| self.fatal_error(&cause))?;
            // A table that was copied here is refused, because its snapshot expiry would delete
            // files of the original.
            let location = metadata.string("location");
            if !is_below(&format!("{location}/metadata"), &self.url) {
                return Err(self.fatal_error(&format!(
                    "was copied or moved from {}, where its files are still expected; use that `url`, or an empty directory",
                    location.escape_debug()
                )));
            }
            Ok(Some(metadata))
        })
    }

    fn create<'a>(&'a mut self, table: &'a NewTable) -> Reply<'a, ()> {
        Box::pin(async {
            self.probe().await?;
            let first =
                table.first_metadata(&self.instance.new_uuid(), &self.url, self.instance.now_ms());
            self.has_committed = self.versions.append(first.into()).await?;
            self.publish().await
        })
    }

    fn commit<'a>(
        &'a mut self,
        base: &'a Metadata,
        updates: &'a [Update],
    ) -> Reply<'a, CommitOutcome> {
        Box::pin(async {
            // If this machine's clock was found to be ahead of the store's, that skew is subtracted
            // from each snapshot's time. The probe measures it again, because the clock may have
            // been corrected since, and the old skew would then date every snapshot too early.
            if self.instance.is_clock_ahead() {
                self.probe().await?;
            }
            let mut next = base.clone();
            next.add_to_metadata_log(
                &self.versions.url(self.versions.number()),
                versions_kept(base) as usize - 1,
            );
            next.apply(updates, self.instance.now_ms());
            self.has_committed = self.versions.append(next.to_text().into()).await?;
            Ok(self.has_committed.then_some(next).into())
        })
    }

    /// Manifests get their own directory, because every commit lists `metadata`, which must not get
    /// slower as they pile up.
    fn manifest_subdirectory(&self) -> &'static str {
        "/manifests"
    }

    fn probe(&self) -> Reply<'_, ()> {
        Box::pin(async {
            if let Some(skew_ms) = self.versions.probe(&self.instance).await? {
                self.instance.record_clock_skew(skew_ms, "store");
            }
            Ok(())
        })
    }

    fn publish(&mut self) -> Reply<'_, ()> {
        Box::pin(async {
            let url = format!("{}/{HINT}", self.versions.directory());
            let mut number = self.versions.number();
            if !std::mem::take(&mut self.has_committed) {
                let hint = self.store.find(&url).await?;
                number = self.versions.highest().await?;
                if number == 0 || hint.is_some_and(|(text, _)| text == number.to_string()) {
                    return Ok(());
                }
            }
            for _ in 0..HINT_WRITES_MAX {
                // The hint has no final newline, because readers fail on one.
                self.store.put(&url, number.to_string().into()).await?;
                let highest = self.versions.highest().await?;
                if highest <= number {
                    break;
                }
                number = highest;
            }
            Ok(())
        })
    }

    fn prune<'a>(&'a mut self, current: &'a Metadata) -> Reply<'a, ()> {
        Box::pin(async {
            if !self.has_removed_unfinished {
                let is_obsolete = |name: &str| name == HINT || self.versions.is_superseded(name);
                self.store.remove_unfinished(self.versions.directory(), &is_obsolete).await?;
                self.has_removed_unfinished = true;
            }
            let first = match (current.flag(PRUNE_PROPERTY), self.first_pipeline_version) {
                (Some(false), _) => return Ok(()),
                (Some(true), _) => 0,
                // Without the property, the table was created by another engine, and nobody has
                // asked to delete that engine's versions. Only the versions from a pipeline's first
                // commit on are therefore deleted.
                (None, Some(first)) => first,
                (None, None) => *self
                    .first_pipeline_version
                    .insert(self.versions.first_matching(has_position).await?),
            };
            self.versions.prune(first, versions_kept(current)).await
        })
    }
}
