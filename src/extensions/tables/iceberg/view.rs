//! A writer's view of a table: the metadata that it last read or wrote, the live files, and the
//! pipeline's *position*, which is its offsets and the epoch of the instance (the pipeline process)
//! that may write.

use super::catalog::{Catalog, CommitOutcome};
use super::contents::SnapshotContents;
use super::metadata::{Metadata, Update};
use crate::commit::{Attempt, FileNames, Position, WriterInstance};
use crate::store::Store;
use purlin_pipelines::{Error, Reply};

/// The prefix of the table property that holds a pipeline's position. The pipeline's name follows
/// it.
pub(super) const POSITION_PREFIX: &str = "purlin.pipeline.";

/// The catalog and the store through which a pipeline reaches a table. The table need not exist.
pub(super) struct TableAccess {
    pub(super) catalog: Box<dyn Catalog>,
    pub(super) store: Store,
    /// This process's identity as a writer.
    pub(super) instance: WriterInstance,
    /// The table's name in messages, as in `table shop.orders`.
    pub(super) name: String,
    pub(super) pipeline: String,
}

impl TableAccess {
    /// Loads the current metadata, if the table exists. Fails if the table is not the one that this
    /// instance has seen before.
    pub(super) async fn load(
        &mut self,
        known: Option<&Metadata>,
    ) -> Result<Option<Metadata>, Error> {
        let metadata = self.catalog.load(known).await?;
        self.instance.check_destination_id(
            &self.name,
            metadata.as_ref().map(|metadata| metadata.string("table-uuid")).as_deref(),
        )?;
        Ok(metadata)
    }

    /// The key of the table property that holds this pipeline's position.
    pub(super) fn property(&self) -> String {
        format!("{POSITION_PREFIX}{}", self.pipeline)
    }

    fn position(&self, metadata: &Metadata) -> Result<Position, Error> {
        let key = self.property();
        let Some(text) = metadata.property(&key) else { return Ok(Position::default()) };
        Position::from_json(&serde_json::from_str(text).unwrap_or_default()).ok_or_else(|| {
            Error::Fatal(format!(
                "the property {key} of {} is corrupt, or needs a newer Purlin",
                self.name
            ))
        })
    }
}

/// One writer's cached state of an existing table.
pub(super) struct TableView {
    pub(super) access: TableAccess,
    metadata: Metadata,
    position: Position,
    /// The live files of the current snapshot.
    contents: SnapshotContents,
    /// The id and the contents of the snapshot in the last attempt to commit, which may yet turn
    /// out to have succeeded.
    attempted: Option<(i64, SnapshotContents)>,
    /// Whether the fields above may be outdated, because a reload or a commit has not succeeded.
    /// `commit` then reports a race without calling the catalog, until the view is reloaded.
    is_stale: bool,
    /// The id of this pipeline's last commit that was found to be undone by a rollback of the
    /// table. It keeps the warning about that rollback from being repeated.
    rolled_back: i64,
}

impl TableView {
    /// Creates a view, which has no contents until it is reloaded.
    pub(super) fn new(access: TableAccess, metadata: Metadata) -> Result<Self, Error> {
        Ok(Self {
            position: access.position(&metadata)?,
            access,
            metadata,
            contents: SnapshotContents::default(),
            attempted: None,
            is_stale: true,
            rolled_back: 0,
        })
    }

    pub(super) fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    pub(super) fn position(&self) -> &Position {
        &self.position
    }

    pub(super) fn contents(&self) -> &SnapshotContents {
        &self.contents
    }

    pub(super) fn location(&self) -> String {
        self.metadata.string("location").trim_end_matches('/').to_owned()
    }

    /// The generator of names for the files that this instance writes in `epoch`.
    pub(super) fn names(&self, epoch: u64) -> FileNames {
        FileNames::new(
            &self.access.pipeline,
            &self.metadata.string("table-uuid"),
            epoch,
            &self.access.instance,
        )
    }

    /// The directory for `kind`, which is `data` or `metadata`. A table property can override it.
    fn directory(&self, kind: &str) -> String {
        let chosen = self.metadata.property(&format!("write.{kind}.path"));
        chosen.map_or_else(
            || format!("{}/{kind}", self.location()),
            |path| path.trim_end_matches('/').to_owned(),
        )
    }

    pub(super) fn data_directory(&self) -> String {
        self.directory("data")
    }

    pub(super) fn manifest_directory(&self) -> String {
        self.directory("metadata") + self.access.catalog.manifest_subdirectory()
    }

    /// Reads the table's current metadata from the catalog, and updates the view.
    pub(super) fn reload(&mut self) -> Reply<'_, ()> {
        Box::pin(async {
            self.is_stale = true;
            let metadata = self
                .access
                .load(Some(&self.metadata))
                .await?
                .expect("invariant: a known table that is missing fails to load");
            let commit = self.access.position(&metadata)?.commit();
            if commit != self.rolled_back && metadata.is_rolled_back(commit) {
                self.rolled_back = commit;
                purlin_base::warn!(
                    "{} was rolled back; the rows that it lost stay out, and the pipeline continues after them",
                    self.access.name
                );
            }
            self.accept(metadata).await
        })
    }

    /// Makes one attempt to commit `updates`. If they add a snapshot, `result` has its id and
    /// contents.
    pub(super) async fn commit(
        &mut self,
        updates: &[Update],
        result: Option<(i64, SnapshotContents)>,
    ) -> Result<Attempt, Error> {
        if std::mem::replace(&mut self.is_stale, true) {
            return Ok(Attempt::Raced);
        }
        self.attempted = result;
        match self.access.catalog.commit(&self.metadata, updates).await? {
            CommitOutcome::Accepted(metadata) => {
                self.accept(metadata).await.map(|()| Attempt::Committed)
            }
            CommitOutcome::Raced => Ok(Attempt::Raced),
            CommitOutcome::Refused(cause) => Ok(Attempt::Refused(cause)),
            CommitOutcome::Denied(cause) => Ok(Attempt::Denied(cause)),
        }
    }

    /// Makes one attempt at a commit without a snapshot. Unless that returns `true`, the view must
    /// be reloaded.
    pub(super) async fn commit_metadata(&mut self, updates: &[Update]) -> Result<bool, Error> {
        match self.commit(updates, None).await? {
            Attempt::Refused(cause) => Err(Error::Fatal(cause)),
            Attempt::Denied(cause) => Err(Error::Outage(cause)),
            attempt => Ok(matches!(attempt, Attempt::Committed)),
        }
    }

    /// Makes `metadata` the view's metadata, and updates the position and the contents to match.
    async fn accept(&mut self, metadata: Metadata) -> Result<(), Error> {
        let position = self.access.position(&metadata)?;
        if let Some((_, contents)) =
            self.attempted.take_if(|(commit, _)| *commit == position.commit())
        {
            self.contents = contents;
        }
        if metadata.current().map_or("", |snapshot| &snapshot.manifest_list) != self.contents.list {
            self.contents = Box::pin(self.contents.load(&self.access.store, &metadata)).await?;
        }
        (self.metadata, self.position, self.is_stale) = (metadata, position, false);
        Ok(())
    }

    /// Deletes old metadata files.
    pub(super) fn prune(&mut self) -> Reply<'_, ()> {
        self.access.catalog.prune(&self.metadata)
    }
}
