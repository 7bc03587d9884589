//! The `parquet` sink: plain files in a directory for each partition.
//!
//! The *folder* is the directory at `url`, and the *journal* is the log of commits, which holds the
//! offsets. A file is first *staged*: uploaded to a directory below the journal's. A commit lists
//! it, and then it is *published*: copied to its final path, and removed from staging. That ends
//! before the next commit, so only the last commit can have files left to publish.
//!
//! The folder has a *stamp*, an empty file whose name counts the commits with files. It reveals
//! that only the folder or only the journal was restored from a backup. An *instance* is one
//! process that runs the sink. It *claims* the journal, which fences earlier instances.

use super::mapper::{Format, Mapper, values_have_schemas};
use super::open_files::{Destination, OpenFiles};
use super::options::Options;
use super::{REQUESTS_MAX, check, fatal, rewrite};
use crate::commit::{CommitStamps, Journal, Position, WriterInstance};
use crate::rows::Row;
use crate::store::{self, Store, file_name};
use crate::types::{PartitionSpec, Scalar, Schema};
use futures::future::{BoxFuture, try_join_all};
use purlin_pipelines::events::Dialect;
use purlin_pipelines::{
    Advance, Bookmark, CommitInterval, Context, Error, Partition, Record, Reply, Rewrite,
    Rewritten, Settings, Sink, SinkConnector, StoredTopics, WriteError,
};
use serde_json::json;

/// The name of the staging directory, and the extension of the files in it.
const STAGED: &str = "staged";
/// The longest name of a directory on common file systems.
const DIRECTORY_NAME_BYTES_MAX: usize = 255;
/// The longest path of a partition. S3 allows 1,024 bytes with the prefix and the file's name.
const PATH_BYTES_MAX: usize = 600;

pub(crate) fn parse(settings: &mut Settings<'_>) -> Result<Box<dyn SinkConnector>, Error> {
    let url = settings.string("url")?;
    let url = url.ok_or_else(|| settings.missing("url", "url = \"s3://lake/orders\""))?;
    Ok(Box::new(Connector {
        url: store::parse_url(&url).map_err(|cause| settings.invalid("url", cause))?,
        store: Store::new(settings.boolean("instance_credentials")?.unwrap_or(false)),
        options: Options::parse(settings, false)?,
        instance: WriterInstance::default(),
    }))
}

struct Connector {
    url: String,
    store: Store,
    options: Options,
    instance: WriterInstance,
}

impl Connector {
    /// Reads the journal's last commit, if there is one, without claiming the journal.
    async fn inspect(&self, context: &Context) -> Result<Option<Position>, Error> {
        Journal::inspect(&self.store, &self.url, &context.pipeline).await
    }

    /// Fences earlier instances, and finishes or removes what they have staged.
    async fn claim(&self, context: &Context, purpose: ClaimPurpose) -> Result<OutputFolder, Error> {
        let journal = Journal::claim(&self.store, &self.url, &context.pipeline, &self.instance);
        let mut directory = self.directory(journal.await?);
        directory.recover(purpose).await?;
        Ok(directory)
    }

    fn directory(&self, journal: Journal) -> OutputFolder {
        let staging = format!("{}/{STAGED}", journal.directory());
        OutputFolder { url: self.url.clone(), staging, store: self.store.clone(), journal }
    }

    /// Fails if the stamp shows that the folder is older or newer than the journal, as after a
    /// restore of only one of them. Changes nothing.
    async fn check_journal_matches_folder(&self, context: &Context) -> Result<(), Error> {
        let find_mismatch = async || {
            let instance = WriterInstance::default();
            let journal = Journal::load(&self.store, &self.url, &context.pipeline, &instance);
            let directory = self.directory(journal.await?);
            let staged = self.store.list(&directory.staging, &|_| true).await?;
            let Some(stamps) = directory.journal.stamps() else { return Ok(None) };
            Ok::<_, Error>(directory.mismatch(&stamps, &stamps.list().await?, &staged))
        };
        // A running instance may commit between the reads, so a mismatch must be seen twice.
        match find_mismatch().await? {
            Some(cause) if find_mismatch().await?.as_ref() == Some(&cause) => {
                Err(Error::Fatal(cause))
            }
            _ => Ok(()),
        }
    }
}

/// Why an instance takes over the destination.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimPurpose {
    Write,
    /// The journal's offsets are about to be dropped, so a stamp that does not match them is no
    /// error.
    Delete,
}

/// Continues from the stored schema, so that no column has two incompatible types.
async fn resume_schema(
    mapper: &mut Mapper,
    position: &Position,
    context: &Context,
) -> Result<(), Error> {
    let mut schema = match &position.state()["schema"] {
        serde_json::Value::Null => return Ok(()),
        json => Schema::from_json(json).map_err(fatal)?,
    };
    // `partition_by` may name a column that the stored schema lacks. The schema is then evolved
    // with the topics' latest schemas, and with the setting `columns`, until it has all such
    // columns.
    let items = mapper.options().partitions();
    let subjects = context.topics.iter().filter(|_| values_have_schemas(context));
    for subject in subjects.map(|topic| Some(format!("{topic}-value"))).chain([None]) {
        if items.iter().all(|item| schema.named(&item.column).is_some()) {
            break;
        }
        let source = match subject {
            Some(subject) => match mapper.latest(&subject).await {
                Err(Error::Fatal(_)) => continue,
                source => source?,
            },
            None => None,
        };
        mapper.adopt(&schema, Some(&PartitionSpec::default()), 0)?;
        mapper.prepare_source(&source).await?;
        schema = mapper.format().map_or(schema, |format| format.schema().clone());
    }
    mapper.adopt(&schema, None, 0)
}

impl SinkConnector for Connector {
    fn summary(&self) -> String {
        format!("parquet {}", self.url)
    }

    fn is_shared(&self) -> bool {
        false
    }

    fn commit_interval(&self) -> CommitInterval {
        CommitInterval::TABLE
    }

    fn is_typed(&self) -> bool {
        true
    }

    fn dialect(&self) -> Option<Dialect> {
        Some(self.options.dialect)
    }

    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>> {
        Box::pin(async move {
            let mut mapper = Mapper::open(&self.options, context).await?;
            if let Some(position) = self.inspect(context).await? {
                resume_schema(&mut mapper, &position, context).await?;
                self.check_journal_matches_folder(context).await?;
            }
            let mut lines = vec![format!("files go to {}", self.url)];
            lines.extend(check::columns(&mut mapper, context, validate_partition_path).await?);
            let path = self.url.trim_start_matches("file://").replace('\'', "''");
            lines.push(check::query(&format!(
                "SELECT * FROM read_parquet('{path}/**/*.parquet', union_by_name = true)"
            )));
            Ok(lines)
        })
    }

    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>> {
        Box::pin(async move {
            let mut mapper = Mapper::open(&self.options, context).await?;
            // The settings are checked against the stored schema before the claim, so that bad
            // settings do not fence a working instance.
            if let Some(position) = self.inspect(context).await? {
                resume_schema(&mut mapper, &position, context).await?;
            }
            if !values_have_schemas(context) {
                mapper.prepare_source(&None).await?;
            }
            let directory = self.claim(context, ClaimPurpose::Write).await?;
            resume_schema(&mut mapper, directory.journal.position(), context).await?;
            Ok(Box::new(Writer { directory, mapper, files: OpenFiles::default() }) as _)
        })
    }

    fn external_state(&self, _context: &Context) -> Option<String> {
        Some(format!("offsets of the files in {}", self.url))
    }

    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()> {
        Box::pin(async move {
            if self.inspect(context).await?.is_none() {
                return Ok(());
            }
            self.claim(context, ClaimPurpose::Delete).await?;
            Journal::forget(&self.store, &self.url, &context.pipeline).await
        })
    }

    fn rewrite<'a>(&'a self, context: &'a Context, request: Rewrite<'a>) -> Reply<'a, Rewritten> {
        Box::pin(async move {
            // The last commit of a run that was killed may have files left to publish.
            if !request.is_dry_run && self.inspect(context).await?.is_some() {
                self.claim(context, ClaimPurpose::Write).await?;
            }
            rewrite::folder(&self.store, &self.url, request).await
        })
    }
}

/// Rejects a row whose partition has too long a path. Its file could be committed, but never
/// published.
fn validate_partition_path(format: &Format, row: &Row) -> Result<(), String> {
    // The path is built only for long values. A short one always fits, because escaping makes it at
    // most four times as long.
    let may_be_long = |value: &Scalar| match value {
        Scalar::String(text) => text.len() > 24,
        Scalar::Bytes(bytes) => bytes.len() > 24,
        _ => false,
    };
    if row.partition().iter().flatten().any(may_be_long) {
        let path = format.spec.path(format.schema(), row.partition());
        if path.len() > PATH_BYTES_MAX
            || path.split('/').any(|segment| segment.len() > DIRECTORY_NAME_BYTES_MAX)
        {
            return Err("its value for `partition_by` is too long for a directory's name".into());
        }
    }
    Ok(())
}

/// The folder at `url`, with its journal and its staging directory.
struct OutputFolder {
    url: String,
    /// The URL of the staging directory.
    staging: String,
    store: Store,
    journal: Journal,
}

impl Destination for OutputFolder {
    fn store(&self) -> &Store {
        &self.store
    }

    fn new_url(&self, label: &str) -> String {
        format!("{}/{}", self.staging, self.journal.names().file(label, STAGED))
    }
}

impl OutputFolder {
    /// Each file of the last commit: its staged URL, and its final one.
    fn last_commit_urls(&self) -> Vec<(String, String)> {
        let paths = self.journal.position().state()["files"].as_array().into_iter().flatten();
        let urls = |path| {
            let staged = format!("{}/{}.{STAGED}", self.staging, file_name(path));
            (staged, format!("{}/{path}.parquet", self.url))
        };
        paths.filter_map(serde_json::Value::as_str).map(urls).collect()
    }

    /// Returns an error message if the stamp shows that the folder is older or newer than the
    /// journal. `staged` must have been listed before the stamps in `stamp_counts`.
    fn mismatch(
        &self,
        stamps: &CommitStamps,
        stamp_counts: &[u64],
        staged: &[String],
    ) -> Option<String> {
        let last = stamp_counts.last().copied().unwrap_or(0);
        let count = CommitStamps::count(self.journal.position());
        let files = self.last_commit_urls();
        let is_untouched = !files.is_empty() && files.iter().all(|(url, _)| staged.contains(url));
        if last == count || (last + 1 == count && is_untouched) {
            return None;
        }
        let url = &self.url;
        let offsets = self.journal.directory();
        let stamp = stamps.url(last);
        let wanted = stamps.url(count);
        let (age, effect, override_step) = match last < count {
            true => ("older", "missing", format!("create {wanted} as an empty file")),
            false => ("newer", "repeated", format!("rename {stamp} to {wanted}")),
        };
        Some(format!(
            "{url} is {age} than its offsets in {offsets}, so rows would be {effect}; restore both from \
             the same time, or delete {url} to write the whole topic again; to go on regardless, {override_step}"
        ))
    }

    /// Copies staged files to their final URLs, and unstages them. A file that is no longer staged
    /// has been published, and a user may have deleted it since.
    async fn publish(&self, files: &[(String, String)]) -> Result<(), Error> {
        for files in files.chunks(REQUESTS_MAX) {
            try_join_all(files.iter().map(|(staged, url)| self.store.copy(staged, url))).await?;
            let staged: Vec<String> = files.iter().map(|(staged, _)| staged.clone()).collect();
            self.store.remove(&staged).await?;
        }
        Ok(())
    }

    /// Checks the folder's stamp, publishes the rest of the last commit, and removes the other
    /// files that earlier instances have staged.
    async fn recover(&mut self, purpose: ClaimPurpose) -> Result<(), Error> {
        let names = self.journal.names().clone();
        let is_old = |url: &str| names.is_of_earlier_epoch(url);
        let staged = self.store.list(&self.staging, &is_old).await?;
        if let Some(stamps) = self.journal.stamps() {
            let stamp_counts = stamps.list().await?;
            let count = CommitStamps::count(self.journal.position());
            if stamp_counts != [count] && (count > 0 || !stamp_counts.is_empty()) {
                let mismatch = self.mismatch(&stamps, &stamp_counts, &staged);
                // A newer instance may have written the stamps. In that case, this fails as fenced.
                self.journal.refresh().await?;
                if let Some(cause) = mismatch.filter(|_| purpose == ClaimPurpose::Write) {
                    return Err(Error::Fatal(cause));
                }
                stamps.replace(&stamp_counts, count).await?;
            }
        }
        let mut unpublished = self.last_commit_urls();
        unpublished.retain(|(url, _)| staged.contains(url));
        self.publish(&unpublished).await?;
        self.store.remove(&staged).await?;
        // Unfinished files are sought in the whole folder only if the last commit had files left to
        // publish, because only an interrupted `publish` leaves any outside the staging directory.
        let directory = if unpublished.is_empty() { &self.staging } else { &self.url };
        self.store.remove_unfinished(directory, &is_old).await
    }
}

/// The running sink.
struct Writer {
    directory: OutputFolder,
    /// Converts records to rows, and holds the current schema.
    mapper: Mapper,
    files: OpenFiles,
}

impl Sink for Writer {
    fn topics(&mut self) -> Reply<'_, StoredTopics> {
        Box::pin(async { Ok(self.directory.journal.position().topics()) })
    }

    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>> {
        Box::pin(async { Ok(self.directory.journal.position().bookmark(partition)) })
    }

    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        _advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        Box::pin(async move {
            self.mapper.prepare(records).await?;
            let rows = self.mapper.rows(records, validate_partition_path);
            let rows = self.mapper.recheck_rejection(rows).await?;
            self.mapper.accept();
            let Some(format) = self.mapper.format() else { return Ok(()) };
            Ok(self.files.extend(&self.directory, format, rows).await?)
        })
    }

    fn wants_commit(&self) -> bool {
        self.files.wants_commit() || self.mapper.is_full()
    }

    fn commit<'a>(&'a mut self, advances: &'a [Advance]) -> Reply<'a, ()> {
        Box::pin(async move {
            self.mapper.discard();
            let files = self.files.finish().await?;
            let count = CommitStamps::count(self.directory.journal.position())
                + u64::from(!files.is_empty());
            let state = self.mapper.format().map(|format| {
                let paths = files.iter().map(|file| {
                    let name = file_name(&file.path).trim_end_matches(STAGED).trim_end_matches('.');
                    match format.spec.path(format.schema(), &file.partition).as_str() {
                        "" => name.to_owned(),
                        directory => format!("{directory}/{name}"),
                    }
                });
                let paths: Vec<String> = paths.collect();
                json!({ "schema": format.schema().to_json(), "files": paths, "count": count })
            });
            self.directory.journal.commit(advances, state.unwrap_or_default()).await?;
            self.mapper.committed();
            if let Some(stamps) = self.directory.journal.stamps().filter(|_| !files.is_empty()) {
                stamps.replace(&[count - 1], count).await?;
            }
            self.directory.publish(&self.directory.last_commit_urls()).await
        })
    }

    /// Reloads the journal, so that an idle instance notices when another one has taken over.
    fn upkeep(&mut self, _is_last: bool) -> Reply<'_, bool> {
        Box::pin(async { self.directory.journal.refresh().await.map(|()| false) })
    }
}
