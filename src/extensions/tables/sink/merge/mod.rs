//! Merges the small data files of an Iceberg table, and rewrites those in which many rows have been
//! deleted.
//!
//! A *pipeline* writes a topic's records to the table. A *conflict* is a commit that fails because
//! another writer has changed the table. A *label* is the part of a file's name that stands for its
//! schema.

mod plan;

use super::inventory::{FileInventory, InventoryEntry};
use super::mapper::label_of;
use super::open_files::{OpenFile, OpenFiles};
use super::stored_file::{StoredFile, deleted_rows, unreadable};
use super::upsert::Upserts;
use crate::files::{DataFile, FileWriter, Layout};
use crate::iceberg::{Change, OtherPipeline, Outcome, Table};
use plan::Candidate;
use purlin_pipelines::{Error, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a file that could not be merged is left alone.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// After this many conflicts in a row, `step` reports no more work, so that the pipeline does not
/// wait for its merges.
const CONFLICTS_MAX: u32 = 3;

/// Plans and commits the merges of one pipeline's table.
pub(super) struct Merger {
    /// The pipeline's status, which shows the last error.
    report: Arc<Report>,
    /// When the merge of each file last failed, by its URL. Such a file is skipped for a while, so
    /// that it stops neither new rows nor other merges.
    failed: BTreeMap<String, Instant>,
    /// The number of conflicts since the last successful commit.
    conflicts: u32,
}

impl Merger {
    pub(super) fn new(report: Arc<Report>) -> Self {
        Self { report, failed: BTreeMap::new(), conflicts: 0 }
    }

    /// Makes at most one commit, and returns whether there may be more to do.
    pub(super) async fn step(
        &mut self,
        table: &mut Table,
        upserts: Option<&Upserts>,
    ) -> Result<bool, Error> {
        self.failed.retain(|_, since| since.elapsed() < RETRY_AFTER);
        let inventory = FileInventory::of(table);
        let jobs = self.jobs(table, &inventory, upserts);
        let mut added = Vec::new();
        let mut replaced = BTreeSet::new();
        for inputs in &jobs {
            let Some(output) = self.merge(table, inputs).await else { continue };
            match store(output, inputs[0]).await {
                Ok(files) => added.extend(files),
                Err(error) => {
                    self.postpone(&mut inputs.iter().map(|item| &*item.file.path), &error);
                    continue;
                }
            }
            replaced.extend(inputs.iter().map(|item| item.file.path.as_str()));
        }
        if replaced.is_empty() {
            return Ok(!jobs.is_empty());
        }
        let change = replacement(&inventory, &replaced, added);
        match table.try_rewrite(&change).await? {
            Ok(Outcome::Done) => self.conflicts = 0,
            Ok(Outcome::Conflict) => self.conflicts += 1,
            Err(error) => self.postpone(&mut replaced.into_iter(), &error),
        }
        Ok(self.conflicts < CONFLICTS_MAX)
    }

    /// Reports `error`, and excludes the files at `paths` from merges for `RETRY_AFTER`.
    fn postpone(&mut self, paths: &mut dyn Iterator<Item = &str>, error: &Error) {
        let text = format!("a file stays unmerged for now: {error}");
        purlin_base::warn!("{text}");
        self.report.set_last_error(&text);
        self.failed.extend(paths.map(|path| (path.to_owned(), Instant::now())));
    }

    /// Plans the next commit. Each job lists the input files of one new file.
    fn jobs<'a>(
        &self,
        table: &Table,
        inventory: &'a FileInventory,
        upserts: Option<&Upserts>,
    ) -> Vec<Vec<&'a InventoryEntry>> {
        let mut groups = BTreeMap::new();
        let mut items = Vec::new();
        let mut candidates = Vec::new();
        // If other pipelines write to the table, only this pipeline's own files are rewritten. A
        // file's name says which pipeline wrote it, and a truncation may use the names to find one
        // pipeline's rows. Rewriting another pipeline's file would put its rows under this
        // pipeline's name.
        let is_shared = table.other_pipelines().iter().any(OtherPipeline::is_active);
        for item in &inventory.data {
            let file = &*item.file;
            let label = table.names().label(&file.path);
            if !item.is_readable()
                || (is_shared && label.is_none())
                || self.failed.contains_key(&file.path)
            {
                continue;
            }
            let group = label.map(|label| {
                *groups.entry((label, file.spec_id, &file.partition)).or_insert(items.len())
            });
            let deleted_rows = upserts.map_or(0, |upserts| upserts.deleted_rows(&file.path));
            candidates.push(Candidate { group, bytes: file.bytes, rows: file.rows, deleted_rows });
            items.push(item);
        }
        let jobs = plan::plan(&candidates).into_iter();
        jobs.map(|inputs| inputs.into_iter().map(|index| items[index]).collect()).collect()
    }

    /// Copies the remaining rows of `inputs` into one new file. If an input cannot be copied, that
    /// input is postponed and the result is `None`.
    async fn merge(&mut self, table: &Table, inputs: &[&InventoryEntry]) -> Option<OpenFile> {
        let mut output = None;
        for item in inputs {
            if let Err(error) = copy(table, item, &mut output).await {
                self.postpone(&mut std::iter::once(&*item.file.path), &error);
                return None;
            }
        }
        output
    }
}

/// The change that puts `added` in place of the data files `replaced`, and of their deletes.
pub(super) fn replacement(
    inventory: &FileInventory,
    replaced: &BTreeSet<&str>,
    added: Vec<DataFile>,
) -> Change {
    let mut removed = inventory.unneeded_delete_files(replaced);
    // If delete files are removed, any concurrent change of files is a conflict, because a rollback
    // could bring back a data file that needs them.
    let exclusive = !removed.is_empty();
    removed.extend(replaced.iter().map(|path| (*path).to_owned()));
    Change { added, removed, is_rewrite: true, exclusive, ..Change::default() }
}

/// Uploads one merged file separately, so that a failure does not affect the other files.
pub(super) async fn store(
    output: OpenFile,
    first: &InventoryEntry,
) -> Result<Vec<DataFile>, Error> {
    let mut files = OpenFiles::default();
    if output.writer.rows() > 0 {
        files.add(output, first.file.partition.clone()).await?;
    }
    files.finish().await
}

/// Appends the remaining rows of a file to `output`, which takes the columns of its first input.
pub(super) async fn copy(
    table: &Table,
    item: &InventoryEntry,
    output: &mut Option<OpenFile>,
) -> Result<(), Error> {
    let file = &*item.file;
    let input = StoredFile::open(table.store(), file).await?;
    let deleted = deleted_rows(table.store(), item).await?;
    let output = match output {
        Some(output) => output,
        None => {
            // Not every engine stores the schema in the footer, so the table's is the fallback. The
            // copy fails if the file has other columns.
            let schema = input.footer.schema().unwrap_or_else(|_| table.schema().clone());
            let layout = Layout::new(&schema).map_err(|cause| unreadable(file, &cause))?;
            let label =
                table.names().label(&file.path).map_or_else(|| label_of(&schema), str::to_owned);
            output.insert(OpenFile::new(
                table,
                FileWriter::new(&layout, table.codec()),
                &label,
                file.spec_id,
            ))
        }
    };
    input.copy_to(output, &deleted).await
}
