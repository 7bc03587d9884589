//! Rewrites the *outdated* Parquet files: those of release 0.1.3, whose footers declare a sort
//! order for floats that older readers refuse.
//!
//! An Iceberg table gets new files by commits that keep its rows. The files in a `parquet` sink's
//! folder are replaced under their names, each atomically. Both kinds of rewrite can be interrupted
//! at any time, and continue when they are run again.

use super::inventory::FileInventory;
use super::open_files::{Destination, OpenFile, OpenFiles};
use super::stored_file::{StoredFile, unreadable};
use super::{FILE_BYTES, REQUESTS_MAX, merge};
use crate::files::{Content, FileWriter, Layout};
use crate::iceberg::{LiveFile, Location, Outcome, Table, TablePolicy};
use crate::store::{Store, file_name};
use futures::future::try_join_all;
use purlin_pipelines::{Error, Rewrite, Rewritten};
use std::collections::BTreeSet;

/// The most files that one commit replaces.
const FILES_MAX: usize = 100;

/// How many commits in a row may conflict with other writers.
const CONFLICTS_MAX: u32 = 10;

/// Rewrites the outdated files that `pipeline` wrote to the Iceberg table at `location`.
pub(super) async fn table(
    location: &Location,
    policy: &TablePolicy,
    pipeline: &str,
    request: Rewrite<'_>,
) -> Result<Rewritten, Error> {
    // A missing table is only a warning. A topic without records may have no table yet, and that
    // must not keep the pipeline's other tables from being rewritten.
    let Some(mut table) = location.load(pipeline).await? else {
        purlin_base::warn!("table {location} does not exist");
        return Ok(Rewritten::default());
    };
    let mut summary = Rewritten::default();
    let mut outdated = BTreeSet::new();
    let mut files = table.files_of_pipelines().await?;
    files.retain(|file| file.content == Content::Data);
    for batch in files.chunks(REQUESTS_MAX) {
        let opened =
            try_join_all(batch.iter().map(|file| StoredFile::open(table.store(), file))).await?;
        let outdated_files =
            batch.iter().zip(opened).filter(|(_, stored)| stored.footer.has_total_order());
        outdated.extend(outdated_files.map(|(file, _)| file.path.clone()));
        summary.examined += batch.len() as u64;
        (request.progress)(&summary);
    }
    // Only the files that this pipeline wrote are rewritten. A file's name says which pipeline its
    // rows came from, and a new file is named after this pipeline, so another pipeline's rows would
    // then pass for this one's. `label` returns `None` for any other file.
    let inventory = FileInventory::of(&table);
    let items = inventory.data.iter().filter(|item| outdated.contains(&item.file.path));
    let items =
        items.filter(|item| item.is_readable() && table.names().label(&item.file.path).is_some());
    let pipeline_files = Vec::from_iter(items.map(|item| &item.file));
    warn_of_skipped_files(&table, &inventory, &outdated);
    if request.is_dry_run {
        summary.files = pipeline_files.len() as u64;
        summary.bytes = pipeline_files.iter().map(|file| file.bytes).sum();
        summary.left = outdated.len() as u64 - summary.files;
        return Ok(summary);
    }
    if !pipeline_files.is_empty() {
        location.claim(&mut table, policy).await?;
        replace_all(&mut table, &outdated, &mut summary, request).await?;
    }
    summary.left = table.files().filter(|file| outdated.contains(&file.path)).count() as u64;
    Ok(summary)
}

/// Warns of the outdated files that this pipeline cannot rewrite.
fn warn_of_skipped_files(table: &Table, inventory: &FileInventory, outdated: &BTreeSet<String>) {
    for other in table.other_pipelines() {
        if outdated.iter().any(|path| other.has_written(path)) {
            purlin_base::warn!(
                "pipeline {0} wrote some of the files; run the command on a file with name = \"{0}\" too",
                other.pipeline
            );
        }
    }
    if inventory.data.iter().any(|item| !item.is_readable() && outdated.contains(&item.file.path)) {
        purlin_base::warn!(
            "some files have deletes that the sink cannot apply; compact them with the engine that wrote those"
        );
    }
}

/// Replaces this pipeline's `outdated` files with new ones, in as many commits as it takes.
async fn replace_all(
    table: &mut Table,
    outdated: &BTreeSet<String>,
    summary: &mut Rewritten,
    request: Rewrite<'_>,
) -> Result<(), Error> {
    let mut conflicts = 0;
    while conflicts < CONFLICTS_MAX {
        let inventory = FileInventory::of(table);
        let mut added = Vec::new();
        let mut replaced = BTreeSet::new();
        let mut bytes = 0;
        for item in &inventory.data {
            let path = item.file.path.as_str();
            if bytes >= FILE_BYTES || replaced.len() >= FILES_MAX {
                break;
            }
            if !outdated.contains(path)
                || !item.is_readable()
                || table.names().label(path).is_none()
            {
                continue;
            }
            let mut output = None;
            merge::copy(table, item, &mut output).await?;
            if let Some(output) = output {
                added.extend(merge::store(output, item).await?);
            }
            replaced.insert(path);
            bytes += item.file.bytes;
        }
        if replaced.is_empty() {
            return Ok(());
        }
        if table.commit(&merge::replacement(&inventory, &replaced, added)).await?
            == Outcome::Conflict
        {
            conflicts += 1;
            continue;
        }
        conflicts = 0;
        summary.files += replaced.len() as u64;
        summary.bytes += bytes;
        (request.progress)(summary);
    }
    Err(Error::Outage("other writers keep changing the table; run the command again".to_owned()))
}

/// The location of a file that replaces another.
struct InPlace<'a> {
    store: &'a Store,
    url: &'a str,
}

impl Destination for InPlace<'_> {
    fn store(&self) -> &Store {
        self.store
    }

    fn new_url(&self, _label: &str) -> String {
        self.url.to_owned()
    }
}

/// Rewrites the outdated files in the folder `url` of a `parquet` sink.
pub(super) async fn folder(
    store: &Store,
    url: &str,
    request: Rewrite<'_>,
) -> Result<Rewritten, Error> {
    // Files in a `data` directory are skipped. They may belong to an Iceberg table below the
    // folder. Its manifests record each file's size, which a rewrite in place would change.
    let is_data = |file: &str| file.ends_with(".parquet") && !file[url.len()..].contains("/data/");
    let urls = store.list(url, &is_data).await?;
    if urls.is_empty() {
        purlin_base::warn!("{url} has no Parquet files");
    }
    let mut summary = Rewritten::default();
    for path in urls {
        let Some(bytes) = store.size(&path).await?.filter(|bytes| *bytes > 0) else { continue };
        let file = LiveFile {
            path,
            content: Content::Data,
            is_parquet: true,
            spec_id: 0,
            partition: Vec::new(),
            rows: 0,
            bytes,
            sequence: 0,
            targets: None,
        };
        summary.examined += 1;
        match replace(store, file, request.is_dry_run).await {
            Ok(true) => (summary.files, summary.bytes) = (summary.files + 1, summary.bytes + bytes),
            Ok(false) => {}
            // One corrupt file must not keep the others from their repair.
            Err(Error::Fatal(cause)) => {
                purlin_base::warn!("{cause}");
                summary.left += 1;
            }
            Err(error) => return Err(error),
        }
        (request.progress)(&summary);
    }
    Ok(summary)
}

/// Rewrites the file if it is an outdated one of Purlin's, except in a dry run. Returns whether it
/// is outdated.
async fn replace(store: &Store, mut file: LiveFile, is_dry_run: bool) -> Result<bool, Error> {
    let footer = StoredFile::open(store, &file).await?.footer;
    let Some(schema) = footer.schema().ok().filter(|_| footer.has_total_order()) else {
        return Ok(false);
    };
    let layout = Layout::new(&schema).map_err(|cause| unreadable(&file, &cause))?;
    if is_dry_run {
        return Ok(true);
    }
    file.rows = (0..footer.row_groups()).map(|group| footer.rows(group)).sum();
    let name = file_name(&file.path);
    let directory = file.path[..file.path.len() - name.len()].trim_end_matches('/');
    // An earlier run that was interrupted may have left a part of the new file, which is removed.
    store.remove_unfinished(directory, &|unfinished| unfinished == name).await?;
    let in_place = InPlace { store, url: &file.path };
    let mut output = OpenFile::new(&in_place, FileWriter::new(&layout, in_place.codec()), "", 0);
    StoredFile::open(store, &file).await?.copy_to(&mut output, &[]).await?;
    let mut files = OpenFiles::default();
    files.add(output, Vec::new()).await?;
    files.finish().await.map(|_| true)
}
