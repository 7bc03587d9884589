//! An Iceberg table, as the sink uses it. After an error, the sink loads it again.
//!
//! The table stores the pipeline's *position*: its offsets, and the epoch of the instance that may
//! write. An *instance* is one running copy of the pipeline. It *claims* the table by committing
//! the next epoch. *Upkeep* expires snapshots, and deletes unused files, including the *orphans*
//! that were uploaded but never committed.

use super::catalog::NewTable;
use super::contents::{Formats, unwritable};
use super::history::{self, HistoryOwnership};
use super::metadata::{Metadata, Update};
use super::other_pipelines::{self, OtherPipeline};
use super::retention::{AGE_PROPERTY, COUNT_PROPERTY};
use super::transaction::{SchemaVersion, Transaction};
use super::upkeep::Upkeep;
use super::view::{TableAccess, TableView};
use super::{Change, LiveFile, properties, schemas};
use crate::commit::{FileNames, Outcome, Position, Proposal, drive, stop_error};
use crate::files::{Codec, NameMapping};
use crate::store::Store;
use crate::types::{PartitionSpec, Schema};
use purlin_pipelines::{Error, Reply};
use std::sync::Arc;

pub(crate) struct Table {
    /// The table's metadata and files as they were last read, and the means to reach the table.
    view: TableView,
    /// The position that this writer last committed. Before its claim, it is the position that was
    /// read from the table.
    position: Position,
    /// Whether this instance has claimed the table, and so may commit.
    is_claimed: bool,
    /// Whether a failure may have left uncommitted files of this epoch.
    may_have_orphans: bool,
    /// Names the new files of this epoch.
    names: FileNames,
    columns: Columns,
    /// A cache of the Avro formats of manifests.
    formats: Formats,
    upkeep: Upkeep,
}

/// The schema and partition spec with which the sink writes its files. If another writer changes
/// them, the sink uses the new ones only after `Table::adopt`.
struct Columns {
    version: SchemaVersion,
    schema: Schema,
    spec: PartitionSpec,
}

impl Columns {
    fn of(metadata: &Metadata) -> Result<Self, Error> {
        let version = SchemaVersion::of(metadata);
        let spec = PartitionSpec::from_json(&metadata.find(
            "partition-specs",
            "spec-id",
            metadata.number("default-spec-id"),
        ));
        Ok(Self {
            version,
            schema: schemas::current(metadata).map_err(|error| unwritable(&error))?,
            spec: spec.map_err(|error| unwritable(&error))?,
        })
    }
}

impl Table {
    /// Opens the table. If it is missing and `new` describes it, it is created first.
    pub(super) async fn open(
        mut access: TableAccess,
        new: Option<&NewTable>,
    ) -> Result<Option<Self>, Error> {
        let mut metadata = access.load(None).await?;
        if let (None, Some(new)) = (&metadata, new) {
            access.catalog.create(new).await?;
            metadata = access.load(None).await?;
        }
        let Some(metadata) = metadata else { return Ok(None) };
        let view = TableView::new(access, metadata)?;
        Ok(Some(Self {
            position: view.position().clone(),
            is_claimed: false,
            may_have_orphans: false,
            names: view.names(0),
            columns: Columns::of(view.metadata())?,
            formats: Formats::default(),
            upkeep: Upkeep::default(),
            view,
        }))
    }

    pub(crate) fn position(&self) -> &Position {
        &self.position
    }

    pub(crate) fn schema(&self) -> &Schema {
        &self.columns.schema
    }

    /// Whether another pipeline has offsets in this table for a topic that is not among `topics`.
    pub(crate) fn has_other_sources(&self, topics: &[String]) -> bool {
        self.other_pipelines().iter().any(|other| other.may_read_other_topics(topics))
    }

    /// The highest field id that the table has assigned. New fields take ids above it.
    pub(crate) fn last_column_id(&self) -> i32 {
        self.columns.version.last_column_id as i32
    }

    pub(crate) fn spec(&self) -> &PartitionSpec {
        &self.columns.spec
    }

    pub(crate) fn store(&self) -> &Store {
        &self.view.access.store
    }

    pub(super) fn metadata(&self) -> &Metadata {
        self.view.metadata()
    }

    /// What new files are compressed with.
    pub(crate) fn codec(&self) -> Codec {
        properties::codec(&|key| self.metadata().property(key)).unwrap_or_default()
    }

    /// Passes on the sink's setting for whether upkeep expires old snapshots. `None` means that it
    /// is not set.
    pub(super) fn set_expires_history(&mut self, setting: Option<bool>) {
        self.upkeep.set_expires_history(setting);
    }

    /// What `purlin connect check` says about the snapshots of other engines, if there are any.
    pub(super) async fn describe_foreign_snapshots(&self, setting: Option<bool>) -> Option<String> {
        history::describe_foreign_snapshots(&self.view, setting).await
    }

    /// The live files that some pipeline wrote. It reads the table again, and changes nothing.
    pub(crate) async fn files_of_pipelines(&mut self) -> Result<Vec<Arc<LiveFile>>, Error> {
        self.view.reload().await?;
        let ownership = HistoryOwnership::of(&self.view, None);
        Ok(self
            .files()
            .filter(|file| ownership.is_written_by_pipeline(&file.path))
            .cloned()
            .collect())
    }

    /// Removes the limits on the age and number of snapshots that release 0.1.3 gave to every new
    /// table. After a failure, the next start tries again.
    pub(super) async fn remove_default_history_limits(&mut self) -> Result<(), Error> {
        if !properties::has_default_history(self.metadata()) {
            return Ok(());
        }
        match self
            .view
            .commit_metadata(&[AGE_PROPERTY, COUNT_PROPERTY].map(Update::RemoveProperty))
            .await
        {
            Ok(true) => purlin_base::warn!(
                "removed the property {AGE_PROPERTY}, so that the catalog expires snapshots"
            ),
            Ok(false) => {}
            Err(error) => purlin_base::warn!("the property {AGE_PROPERTY} stays for now: {error}"),
        }
        self.refresh().await
    }

    pub(crate) fn names(&self) -> &FileNames {
        &self.names
    }

    pub(crate) fn other_pipelines(&self) -> Vec<OtherPipeline> {
        other_pipelines::of(&self.view)
    }

    pub(crate) fn name_mapping(&self) -> Result<NameMapping, Error> {
        let json = self.view.metadata().property(NameMapping::PROPERTY);
        json.map_or(Ok(NameMapping::default()), NameMapping::parse).map_err(|error| {
            unwritable(&format!("its property {} is invalid: {error}", NameMapping::PROPERTY))
        })
    }

    /// The partition spec that a file was written with, or `None` if Purlin cannot parse that spec.
    pub(crate) fn spec_of(&self, file: &LiveFile) -> Option<PartitionSpec> {
        let json = self.view.metadata().find("partition-specs", "spec-id", file.spec_id.into());
        PartitionSpec::from_json(&json).ok()
    }

    /// The URL of a new Parquet file. Readers find its partition in the manifest, and not in its
    /// path.
    pub(crate) fn new_file(&self, label: &str) -> String {
        format!("{}/{}", self.view.data_directory(), self.names.file(label, "parquet"))
    }

    /// The live data and delete files, once the table was claimed or refreshed.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.view.contents().files()
    }

    /// Takes over another writer's schema and spec. Returns whether either has changed.
    pub(crate) fn adopt(&mut self) -> Result<bool, Error> {
        let metadata = self.view.metadata();
        let has_changed = SchemaVersion::of(metadata) != self.columns.version
            || metadata.number("default-spec-id") != i64::from(self.columns.spec.id);
        if has_changed {
            self.columns = Columns::of(metadata)?;
        }
        Ok(has_changed)
    }

    /// Commits the next epoch, which fences other instances. Those may have moved the position
    /// before that commit, so it can differ from the one that was read earlier.
    ///
    /// After an outage, an instance that still owns the stored epoch keeps it. Each new epoch adds
    /// a snapshot, so an epoch for each retry would push useful snapshots out of the history. A
    /// commit that this instance sent before the outage may still reach the catalog afterwards. The
    /// next commit then fails, because the stored position is no longer the one that this instance
    /// expects.
    pub(super) async fn claim(&mut self) -> Result<(), Error> {
        self.view.access.catalog.probe().await?;
        self.view.reload().await?;
        if !self.view.access.instance.owns_epoch(self.view.position()) {
            return self.take_next_epoch().await;
        }
        (self.position, self.may_have_orphans) = (self.view.position().clone(), true);
        self.begin_epoch().await
    }

    /// Claims the next epoch if a failure may have left orphans in this one, because upkeep deletes
    /// only the orphans of earlier epochs. The caller must have no uploaded file that it still
    /// means to commit, since that would count as an orphan too.
    pub(crate) async fn end_epoch_if_orphans_possible(&mut self) -> Result<(), Error> {
        if std::mem::take(&mut self.may_have_orphans) {
            let expected_position = self.position.clone();
            self.take_next_epoch().await?;
            // This fails if a delayed commit has moved the offsets, because the sink has not seen
            // what that commit added.
            expected_position.check_same_offsets(&self.position).map_err(stop_error)?;
            self.upkeep.schedule_sweep();
        }
        Ok(())
    }

    async fn take_next_epoch(&mut self) -> Result<(), Error> {
        let claim = self.view.access.instance.claim(&self.position);
        self.commit_with_retries(&claim, &Change::default()).await?;
        self.view.access.instance.record_claim(&self.position);
        self.begin_epoch().await
    }

    /// Starts to write under the epoch in `position`.
    async fn begin_epoch(&mut self) -> Result<(), Error> {
        (self.names, self.is_claimed) = (self.view.names(self.position.epoch()), true);
        self.view.access.catalog.publish().await
    }

    /// Drops the pipeline's offsets and state, and fences its running instances.
    pub(super) async fn forget(mut self) -> Result<(), Error> {
        self.view.reload().await?;
        let forget = self.view.access.instance.forget(false);
        self.commit_with_retries(&forget, &Change::default()).await?;
        self.view.access.catalog.publish().await
    }

    /// Reads other writers' commits. Fails if another instance has taken over.
    pub(crate) async fn refresh(&mut self) -> Result<(), Error> {
        self.view.reload().await?;
        self.position.check(self.view.position()).map_err(stop_error)?;
        self.view.access.catalog.publish().await
    }

    /// Commits `change`, which must have been planned against the table's current `files`. A
    /// conflict deletes its [derived files](Change::derived).
    pub(crate) async fn commit(&mut self, change: &Change) -> Result<Outcome, Error> {
        assert!(self.is_claimed, "invariant: a writer claims an epoch before it commits");
        let id = self.view.access.instance.new_id();
        let proposal =
            Proposal::advance(&self.position, id, &change.advances, change.state.clone());
        let outcome = self.commit_with_retries(&proposal.map_err(stop_error)?, change).await?;
        self.view.access.catalog.publish().await?;
        Ok(outcome)
    }

    /// Commits a change that rewrites files without changing the table's rows. The inner error
    /// means that only this change failed, and the writer can continue.
    pub(crate) async fn try_rewrite(
        &mut self,
        change: &Change,
    ) -> Result<Result<Outcome, Error>, Error> {
        let result = self.commit(change).await;
        if result.is_err() {
            self.may_have_orphans = true;
            self.refresh().await?;
        }
        Ok(result)
    }

    /// Retries a commit until its outcome is known, and takes over the new position and schema.
    fn commit_with_retries<'a>(
        &'a mut self,
        proposal: &'a Proposal,
        change: &'a Change,
    ) -> Reply<'a, Outcome> {
        Box::pin(async {
            let mut transaction =
                Transaction::new(&mut self.view, &mut self.formats, change, self.columns.version);
            let outcome = drive(&mut transaction, proposal).await?;
            if let (Outcome::Done, Some(attempted)) = (outcome, transaction.end(outcome).await) {
                self.position = attempted.position;
                if let Some(schema) = &change.schema {
                    self.columns.schema =
                        Schema { id: attempted.schema.id as i32, ..schema.clone() };
                    (self.columns.version, self.formats) = (attempted.schema, Formats::default());
                }
            }
            Ok(outcome)
        })
    }

    /// A failure of the upkeep that has not stopped the pipeline.
    pub(crate) fn take_warning(&mut self) -> Option<String> {
        self.upkeep.take_warning()
    }

    /// Deletes old metadata files, as [`Self::upkeep`] also does.
    pub(crate) async fn prune(&mut self) {
        self.upkeep.prune(&mut self.view).await;
    }

    /// Runs one bounded step of upkeep. The work is normally done at intervals, but `is_last`
    /// starts it at once, for a run that is ending. Returns whether more work is left.
    pub(crate) async fn upkeep(&mut self, is_last: bool) -> Result<bool, Error> {
        if self.upkeep.may_merge() && !self.view.contents().merges(self.view.metadata()).is_empty()
        {
            let change = Change { is_rewrite: true, ..Change::default() };
            if let Err(error) = self.try_rewrite(&change).await? {
                self.upkeep.postpone_merging(&error);
            }
        }
        self.upkeep.step(&mut self.view, &self.position, &self.names, is_last).await
    }
}
