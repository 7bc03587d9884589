//! The `parquet` sink's commit log, called the *journal*. It is a series of numbered files, each
//! with one position. A position has the pipeline's offsets, and the epoch of the instance that may
//! write.
//!
//! The *folder* is the directory of the sink's Parquet files. The journal is either inside the
//! folder or beside it (see `JournalLocations`). In the second case, an empty `v1.json` inside the
//! folder, the *marker*, says so. An *instance* is one process that runs the pipeline.

use super::instance::dropped_error;
use super::journal_location::JournalLocations;
use super::{
    Attempt, CommitStamps, CommitTarget, FileNames, Position, Proposal, VERSIONS_KEPT, Versions,
    WriterInstance, drive, stop_error,
};
use crate::store::Store;
use bytes::Bytes;
use purlin_pipelines::{Advance, Error, Reply};
use serde_json::{Value, json};

/// One instance's handle to a journal, with the entry that it last read or wrote.
pub(crate) struct Journal {
    /// The journal's numbered files.
    versions: Versions,
    store: Store,
    /// The URL of the marker, if the journal is beside the folder.
    marker: Option<String>,
    instance: WriterInstance,
    /// A random id that distinguishes this journal from an earlier one in the same location.
    id: String,
    /// The position in the newest known entry. Its epoch is 0 if there is no entry.
    position: Position,
    /// Names the Parquet files that this instance writes.
    names: FileNames,
}

/// How often an instance tries to create a journal while other instances do the same.
const CREATE_ATTEMPTS_MAX: usize = 5;

impl Journal {
    /// Returns a handle to the journal in `directory`, without reading or writing anything.
    fn unloaded_at(
        store: &Store,
        directory: &str,
        pipeline: &str,
        instance: &WriterInstance,
    ) -> Self {
        Self {
            versions: Versions::new(store, directory.to_owned(), ".json"),
            store: store.clone(),
            marker: None,
            instance: instance.clone(),
            id: instance.new_uuid(),
            position: Position::default(),
            names: FileNames::new(pipeline, "", 0, instance),
        }
    }

    /// Loads the folder's journal for reading. If there is none, it returns an empty journal that
    /// is located inside the folder.
    pub(crate) async fn load(
        store: &Store,
        url: &str,
        pipeline: &str,
        instance: &WriterInstance,
    ) -> Result<Self, Error> {
        let locations = JournalLocations::new(url, pipeline);
        let mut journal = Self::unloaded_at(store, &locations.inside, pipeline, instance);
        let mut content = journal.versions.load().await?;
        if let Some(beside) =
            locations.beside.as_ref().filter(|_| journal.is_marker(content.as_ref()))
        {
            journal = Self {
                marker: Some(locations.marker()),
                ..Self::unloaded_at(store, beside, pipeline, instance)
            };
            content = journal.versions.load().await?;
            if content.is_none() {
                return Err(Error::Fatal(format!(
                    "{beside} is missing, which has the offsets of the files in {url}; if the folder was \
                     moved, move that too, or delete {} to write the whole topic again",
                    locations.inside
                )));
            }
        }
        journal.apply_content(content)?;
        Ok(journal)
    }

    /// Whether `content`, which was just loaded, is the marker instead of a journal entry.
    fn is_marker(&self, content: Option<&Bytes>) -> bool {
        self.marker.is_none() && self.versions.number() == 1 && content.is_some_and(Bytes::is_empty)
    }

    /// Takes the id and the position from a loaded journal entry. Fails if the instance knew this
    /// journal under another id.
    fn apply_content(&mut self, content: Option<Bytes>) -> Result<(), Error> {
        let Some(content) = content else {
            return self.instance.check_destination_id(self.directory(), None);
        };
        let json: Value = serde_json::from_slice(&content).unwrap_or_default();
        let (Some(id), Some(position)) =
            (json["id"].as_str(), Position::from_json(&json["position"]))
        else {
            let url = self.versions.url(self.versions.number());
            return Err(Error::Fatal(format!("{url} is corrupt, or needs a newer Purlin")));
        };
        (self.id, self.position) = (id.to_owned(), position);
        self.instance.check_destination_id(self.directory(), Some(id))
    }

    /// As [`Self::load`], but first creates a missing journal beside the folder, if that is
    /// possible.
    async fn load_or_create(
        store: &Store,
        url: &str,
        pipeline: &str,
        instance: &WriterInstance,
    ) -> Result<Self, Error> {
        let locations = JournalLocations::new(url, pipeline);
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let journal = Self::load(store, url, pipeline, instance).await?;
            journal.versions.probe(instance).await?;
            let Some(beside) = locations.beside.as_ref().filter(|_| journal.position.epoch() == 0)
            else {
                return Ok(journal);
            };
            if locations.probe(beside, store, instance).await.is_err() {
                // A probe is a test write. It fails beside the folder if this instance has rights
                // only inside it, but also during an outage of the whole store. To rule out an
                // outage, a probe inside the folder must succeed. If a second probe beside the
                // folder then fails too, the journal goes inside.
                locations.probe(&locations.inside, store, instance).await?;
                if let Err(error) = locations.probe(beside, store, instance).await {
                    purlin_base::warn!(
                        "the offsets go into {}, so give Polars {url}/**/*.parquet instead of the folder: {error}",
                        locations.inside
                    );
                    return Ok(journal);
                }
            }
            Self::unloaded_at(store, beside, pipeline, &instance.sibling())
                .initialize(url, pipeline)
                .await?;
        }
        Err(Error::Outage(format!("other instances are starting to write to {url}")))
    }

    /// Commits a new epoch without offsets to this journal, and creates its marker. A journal
    /// without a marker is taken to be left over from a deleted folder.
    ///
    /// The newest entry is read before the marker is checked, so that the commit fails if another
    /// instance has claimed the journal since.
    async fn initialize(mut self, url: &str, pipeline: &str) -> Result<(), Error> {
        let locations = JournalLocations::new(url, pipeline);
        let marker = locations.marker();
        self.reload().await?;
        if self.store.exists(&marker).await? {
            return Ok(());
        }
        // A tool that cleans up or copies the folder can drop the marker, because it is an empty
        // file. A journal with offsets is therefore not reset while the folder has files of this
        // pipeline. A reset would write every row again.
        let names = FileNames::new(pipeline, &self.id, 0, &self.instance);
        let is_pipeline_file = |file: &str| names.label(file).is_some();
        if !self.position.topics().is_empty()
            && !self.store.list(url, &is_pipeline_file).await?.is_empty()
        {
            let stamp = CommitStamps::new(&self.store, &locations.inside, &self.id);
            return Err(Error::Fatal(format!(
                "{marker} is missing, but {url} has files of this pipeline; to continue after them, create \
                 it and {} as empty files, or delete {} to write the whole topic again",
                stamp.url(CommitStamps::count(&self.position)),
                self.directory()
            )));
        }
        if matches!(self.attempt(self.instance.restart(&self.position)).await?, Attempt::Committed)
        {
            self.store.create(&marker, Bytes::new()).await?;
        }
        Ok(())
    }

    /// Fails if the marker is gone, which means that the folder was deleted while the journal
    /// beside it survived.
    async fn require_folder(&self) -> Result<(), Error> {
        match &self.marker {
            Some(marker) if !self.store.exists(marker).await? => Err(dropped_error(marker)),
            _ => Ok(()),
        }
    }

    /// The stored position, if there is one. Changes nothing.
    pub(crate) async fn inspect(
        store: &Store,
        url: &str,
        pipeline: &str,
    ) -> Result<Option<Position>, Error> {
        let journal = Self::load(store, url, pipeline, &WriterInstance::default()).await?;
        Ok(Some(journal.position).filter(|position| position.epoch() > 0))
    }

    /// Opens or creates the journal, and fences earlier instances.
    pub(crate) async fn claim(
        store: &Store,
        url: &str,
        pipeline: &str,
        instance: &WriterInstance,
    ) -> Result<Self, Error> {
        let mut journal = Self::load_or_create(store, url, pipeline, instance).await?;
        let claim = instance.claim(&journal.position);
        drive(&mut journal, &claim).await?;
        instance.check_destination_id(journal.directory(), Some(&journal.id))?;
        instance.record_claim(&journal.position);
        journal.names = FileNames::new(pipeline, &journal.id, journal.position.epoch(), instance);
        store
            .remove_unfinished(journal.directory(), &|name| journal.versions.is_superseded(name))
            .await?;
        Ok(journal)
    }

    /// Drops the offsets, and fences running instances. The sink's own state is stored with the
    /// offsets, but it is kept, because it names committed files.
    pub(crate) async fn forget(store: &Store, url: &str, pipeline: &str) -> Result<(), Error> {
        let instance = WriterInstance::default();
        let mut journal = Self::load(store, url, pipeline, &instance).await?;
        drive(&mut journal, &instance.forget(true)).await.map(drop)
    }

    pub(crate) fn position(&self) -> &Position {
        &self.position
    }

    pub(crate) fn names(&self) -> &FileNames {
        &self.names
    }

    /// Returns the folder's stamps, which are empty files whose names count the commits. They
    /// reveal if only the folder or only the journal was restored from a backup. Returns `None` if
    /// the journal is inside the folder, and so is restored together with it.
    pub(crate) fn stamps(&self) -> Option<CommitStamps> {
        let (inside, _) = self.marker.as_ref()?.rsplit_once('/')?;
        Some(CommitStamps::new(&self.store, inside, &self.id))
    }

    pub(crate) fn directory(&self) -> &str {
        self.versions.directory()
    }

    /// Appends an entry that moves the offsets by `advances` and stores the sink's `state`. Then it
    /// deletes old entries.
    pub(crate) async fn commit(&mut self, advances: &[Advance], state: Value) -> Result<(), Error> {
        self.require_folder().await?;
        let proposal =
            Proposal::advance(&self.position, self.instance.new_id(), advances, Some(state));
        drive(self, &proposal.map_err(stop_error)?).await?;
        if let Err(error) = self.versions.prune(0, VERSIONS_KEPT).await {
            purlin_base::warn!("old commits stay for now: {error}");
        }
        Ok(())
    }

    /// Reloads the journal, and fails if another instance has taken over.
    pub(crate) async fn refresh(&mut self) -> Result<(), Error> {
        self.require_folder().await?;
        let expected_position = self.position.clone();
        self.reload().await?;
        expected_position.check(&self.position).map_err(stop_error)
    }
}

impl CommitTarget for Journal {
    fn stored(&self) -> &Position {
        &self.position
    }

    fn reload(&mut self) -> Reply<'_, ()> {
        Box::pin(async {
            let content = self.versions.load().await?;
            if self.is_marker(content.as_ref()) {
                return Err(Error::Outage("another instance has started first".to_owned()));
            }
            self.apply_content(content)
        })
    }

    fn attempt(&mut self, to: Position) -> Reply<'_, Attempt> {
        Box::pin(async {
            let content = json!({ "id": self.id, "position": to.to_json() }).to_string();
            if !self.versions.append(content.into()).await? {
                return Ok(Attempt::Raced);
            }
            self.position = to;
            Ok(Attempt::Committed)
        })
    }
}
