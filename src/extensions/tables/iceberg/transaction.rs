//! The attempts to commit one change to an Iceberg table. Each attempt writes a snapshot on the
//! newest *base*, which is the table's metadata as it was last read.
//!
//! A pipeline's *position* is stored in the table with each commit. It has the pipeline's offsets,
//! and an *epoch* that a writer raises to fence earlier writers.

use super::contents::{Formats, READS_MAX, SnapshotContents, bins, corrupt, fetch};
use super::manifest::{self, Manifest, ManifestGroup, Writer};
use super::metadata::{CLOCK_KEY, Metadata, Snapshot, Update};
use super::summary::{FileTotals, summary};
use super::view::TableView;
use super::{Change, schemas};
use crate::commit::{Attempt, CLOCK_TOLERANCE_MS, CommitTarget, FileNames, Outcome, Position};
use crate::files::{Content, DataFile};
use crate::types::Schema;
use purlin_pipelines::{Error, Reply};
use serde_json::json;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most new files that one manifest lists.
const NEW_FILES_PER_MANIFEST_MAX: usize = 1_000;

/// Identifies a table's columns. It differs once any writer has changed them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SchemaVersion {
    pub(super) id: i64,
    pub(super) last_column_id: i64,
}

impl SchemaVersion {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self {
            id: metadata.number("current-schema-id"),
            last_column_id: metadata.number("last-column-id"),
        }
    }
}

/// What the last attempt has tried to store.
pub(super) struct AttemptedCommit {
    pub(super) position: Position,
    pub(super) schema: SchemaVersion,
}

/// The state that the attempts to commit one change share.
pub(super) struct Transaction<'a> {
    /// The table as it was last read, with the means to reload it and commit to it.
    view: &'a mut TableView,
    /// The cache of manifest formats.
    formats: &'a mut Formats,
    change: &'a Change,
    /// The files and the schema that the change was made for.
    planned_contents: SnapshotContents,
    schema: SchemaVersion,
    /// The manifests of the new files, once they are stored.
    added_manifests: Vec<Arc<Manifest>>,
    last_attempt: Option<AttemptedCommit>,
    /// The URLs of the manifests and manifest lists that all attempts have written.
    written_urls: Vec<String>,
    /// For each attempt, the URLs in `written_urls` that its snapshot refers to.
    urls_by_attempt: Vec<Vec<String>>,
    /// The sequence number of the last snapshot that was refused.
    refused_sequence: Option<i64>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(
        view: &'a mut TableView,
        formats: &'a mut Formats,
        change: &'a Change,
        schema: SchemaVersion,
    ) -> Self {
        Self {
            planned_contents: view.contents().clone(),
            view,
            formats,
            change,
            schema,
            added_manifests: Vec::new(),
            last_attempt: None,
            written_urls: Vec::new(),
            urls_by_attempt: Vec::new(),
            refused_sequence: None,
        }
    }

    /// Deletes the files of the attempts that were not committed, and returns the last attempt. The
    /// table's upkeep deletes only the unused files of earlier epochs, so these would otherwise
    /// stay until the pipeline takes a new epoch.
    pub(super) async fn end(mut self, outcome: Outcome) -> Option<AttemptedCommit> {
        let id = self.last_attempt.as_ref().map(|last_attempt| last_attempt.position.commit());
        let needed = match id.and_then(|id| self.view.metadata().snapshot(id)) {
            Some(committed_snapshot) => self
                .urls_by_attempt
                .into_iter()
                .find(|attempt| attempt.contains(&committed_snapshot.manifest_list)),
            None if outcome == Outcome::Conflict => {
                self.written_urls.extend(self.change.derived().map(|file| file.path.clone()));
                Some(Vec::new())
            }
            None => None,
        };
        if let Some(needed) = needed {
            self.written_urls.retain(|url| !needed.contains(url));
            if let Err(error) = self.view.access.store.remove(&self.written_urls).await {
                purlin_base::debug!("the files of failed attempts stay for now: {error}");
            }
        }
        self.last_attempt
    }

    /// The updates that make `schema` current. Fails if another writer has changed the columns.
    fn schema_updates(&self, schema: &Schema) -> Result<Vec<Update>, Error> {
        let metadata = self.view.metadata();
        // If another writer has changed the columns, the field ids in this change's data files may
        // now mean other columns. Those files must then be written again.
        if SchemaVersion::of(metadata) != self.schema {
            let name = &self.view.access.name;
            return Err(Error::Outage(format!(
                "another writer has changed the columns of {name}; writing the last rows again"
            )));
        }
        Ok(schemas::change_to(metadata, schema))
    }
}

impl CommitTarget for Transaction<'_> {
    fn stored(&self) -> &Position {
        self.view.position()
    }

    fn reload(&mut self) -> Reply<'_, ()> {
        // The cache of manifest formats is cleared. It is keyed by schema id, and a failed attempt
        // may have cached a new schema under an id that another writer has since committed for a
        // different one.
        *self.formats = Formats::default();
        self.view.reload()
    }

    fn attempt(&mut self, to: Position) -> Reply<'_, Attempt> {
        Box::pin(async move {
            if !self.change.applies(&self.planned_contents, self.view.contents()) {
                return Ok(Attempt::Inapplicable);
            }
            let view = &*self.view;
            let mut updates = Vec::new();
            let access = &view.access;
            let mut metadata = Cow::Borrowed(view.metadata());
            if let Some(schema) = &self.change.schema {
                updates = self.schema_updates(schema)?;
                metadata.to_mut().apply(&updates, 0);
            }
            let first_file = self.written_urls.len();
            let mut builder = SnapshotBuilder {
                view,
                metadata: &metadata,
                formats: self.formats,
                written_urls: &mut self.written_urls,
                // Files are named with the stored epoch, even in a claim, which is a commit that
                // takes the next epoch. The files of failed claims thus belong to an earlier epoch,
                // which allows the writer whose claim wins to delete them.
                names: view.names(view.position().epoch()),
                id: to.commit(),
                sequence: metadata.number("last-sequence-number") + 1,
            };
            self.added_manifests = if self.added_manifests.is_empty() {
                builder.write_new_manifests(&self.change.added).await?
            } else {
                self.added_manifests
                    .iter()
                    .map(|manifest| Arc::new(manifest.with_sequence(builder.sequence)))
                    .collect()
            };
            let (snapshot, contents) = builder.finish(self.change, &self.added_manifests).await?;
            let shared =
                self.added_manifests.iter().map(|manifest| manifest.list_entry.url().to_owned());
            self.urls_by_attempt
                .push(self.written_urls[first_file..].iter().cloned().chain(shared).collect());
            let sequence = snapshot.sequence;
            updates.extend([
                Update::Snapshot(snapshot),
                Update::Property(access.property(), to.to_json().to_string()),
            ]);
            let result = Some((to.commit(), contents));
            self.last_attempt =
                Some(AttemptedCommit { position: to, schema: SchemaVersion::of(&metadata) });
            let attempt = self.view.commit(&updates, result).await?;
            // If a commit to another branch has taken this sequence number, Java's catalogs refuse
            // the request as invalid instead of reporting a conflict. If this attempt had another
            // number than the previously refused one, other writers are committing. The refusal
            // then counts as a lost race, so that it does not make the commit fail for good.
            let lost_sequence_number = matches!(attempt, Attempt::Refused(_))
                && self
                    .refused_sequence
                    .replace(sequence)
                    .is_some_and(|earlier| earlier != sequence);
            Ok(if lost_sequence_number { Attempt::Raced } else { attempt })
        })
    }

    fn discard(&mut self) -> Reply<'_, ()> {
        self.written_urls.extend(self.change.added.iter().map(|file| file.path.clone()));
        Box::pin(self.view.access.store.remove(&self.written_urls))
    }
}

/// A snapshot whose files are being written.
struct SnapshotBuilder<'a> {
    view: &'a TableView,
    /// The base, with the new schema.
    metadata: &'a Metadata,
    formats: &'a mut Formats,
    /// The transaction's list of written URLs, to which each new file is added.
    written_urls: &'a mut Vec<String>,
    /// Generates the names of the new files.
    names: FileNames,
    id: i64,
    /// The new snapshot's sequence number.
    sequence: i64,
}

impl SnapshotBuilder<'_> {
    /// Returns the URL for a new file in the manifest directory, and adds it to `written_urls`.
    fn new_url(&mut self, name: &str) -> String {
        let url = format!("{}/{name}", self.view.manifest_directory());
        self.written_urls.push(url.clone());
        url
    }

    fn writer(&mut self, group: ManifestGroup) -> Result<Writer, Error> {
        Ok(Writer::new(
            self.formats.get(self.metadata, group.spec_id)?,
            group.holds_deletes,
            self.id,
            self.sequence,
        ))
    }

    /// Finishes the manifest, and uploads it.
    async fn store(&mut self, writer: Writer) -> Result<Arc<Manifest>, Error> {
        let url = self.new_url(&self.names.manifest());
        let (manifest, file) = writer.finish(&url);
        self.view.access.store.put(&url, file).await?;
        Ok(Arc::new(manifest))
    }

    /// Writes the manifests that list the new `files`.
    async fn write_new_manifests(
        &mut self,
        files: &[DataFile],
    ) -> Result<Vec<Arc<Manifest>>, Error> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        let mut manifests = Vec::new();
        for file in files {
            let group = ManifestGroup {
                spec_id: file.spec_id,
                holds_deletes: file.content != Content::Data,
            };
            groups.entry(group).or_default().push(file);
        }
        for (group, files) in groups {
            for files in files.chunks(NEW_FILES_PER_MANIFEST_MAX) {
                let mut writer = self.writer(group)?;
                if files.iter().any(|file| writer.add(file).is_none()) {
                    return Err(Error::Outage(
                        "the table's partitions have changed; writing the last rows again".into(),
                    ));
                }
                manifests.push(self.store(writer).await?);
            }
        }
        Ok(manifests)
    }

    /// Combines the manifests in `bin` into one, and marks the `removed` files as deleted. The
    /// manifests must have the same partition spec and kind of content.
    async fn rewrite(
        &mut self,
        bin: &[Arc<Manifest>],
        removed: &BTreeSet<&str>,
    ) -> Result<Arc<Manifest>, Error> {
        let mut writer = self.writer(bin[0].list_entry.group())?;
        for batch in bin.chunks(READS_MAX) {
            let urls = batch.iter().map(|manifest| manifest.list_entry.url()).collect();
            for (manifest, file) in batch.iter().zip(fetch(&self.view.access.store, urls).await?) {
                writer
                    .copy_live_entries(&manifest.list_entry, file, removed)
                    .ok_or_else(|| corrupt(manifest.list_entry.url()))?;
            }
        }
        self.store(writer).await
    }

    /// Rewrites the manifests that `change` affects, and uploads the manifest list. Returns the
    /// snapshot and its files, without committing it.
    async fn finish(
        mut self,
        change: &Change,
        added: &[Arc<Manifest>],
    ) -> Result<(Arc<Snapshot>, SnapshotContents), Error> {
        let base = self.view.contents();
        let paths = change.removed();
        let has_removed_file = |manifest: &&Arc<Manifest>| {
            manifest.files.iter().any(|file| paths.contains(&*file.path))
        };
        let bins = match (paths.is_empty(), change.is_rewrite) {
            (true, true) => base.merges(self.metadata),
            (true, false) => Vec::new(),
            (false, _) => bins(base.manifests.iter().filter(has_removed_file).cloned().collect()),
        };
        let mut manifests = added.to_vec();
        for bin in &bins {
            manifests.push(self.rewrite(bin, &paths).await?);
        }
        let rewritten = bins.concat();
        let is_kept = |manifest: &&Arc<Manifest>| {
            !manifest.files.is_empty()
                && !rewritten.iter().any(|other| Arc::ptr_eq(manifest, other))
        };
        manifests.extend(base.manifests.iter().filter(is_kept).cloned());

        let list = self.new_url(&self.names.manifest_list(self.id));
        let parent = self.metadata.current().map(|snapshot| snapshot.id);
        self.view
            .access
            .store
            .put(&list, manifest::write_list(&manifests, self.id, parent, self.sequence))
            .await?;

        let sum = |all: &[Arc<Manifest>]| {
            all.iter().map(|manifest| manifest.totals).fold(FileTotals::default(), FileTotals::plus)
        };
        let removed = FileTotals::of(
            &mut rewritten
                .iter()
                .flat_map(|manifest| &manifest.files)
                .filter(|file| paths.contains(&*file.path)),
        );
        let now_ms = self.view.access.instance.now_ms();
        let time_ms = self.metadata.next_time_ms(now_ms);
        let mut json = json!({
            "snapshot-id": self.id,
            "sequence-number": self.sequence,
            "timestamp-ms": time_ms,
            "manifest-list": list,
            "schema-id": self.metadata.number("current-schema-id"),
            "summary": summary(change.is_rewrite, sum(added), removed, sum(&manifests)),
        });
        if time_ms.saturating_sub(now_ms) > CLOCK_TOLERANCE_MS {
            json["summary"][CLOCK_KEY] = now_ms.to_string().into();
        }
        if let Some(parent) = parent {
            json["parent-snapshot-id"] = parent.into();
        }
        let snapshot =
            Snapshot::parse(&json.to_string()).expect("invariant: it has the required fields");
        Ok((snapshot, SnapshotContents { list, manifests }))
    }
}
