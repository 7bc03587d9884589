//! Where the `parquet` sink keeps its journal (its log of commits) and its staged files (uploads
//! that readers must not see yet). The *folder* is the directory of the sink's Parquet files.
//!
//! Polars reads every non-empty file below a folder as data, and would fail on a journal there. So
//! a new journal is beside the folder, in `_FOLDER.purlin/PIPELINE`, which readers of the parent
//! directory skip because its name starts with an underscore. Release 0.1.3 kept the journal inside
//! the folder, in `FOLDER/_purlin/PIPELINE`. A new journal also goes there if the location beside
//! the folder cannot be used.
//!
//! The file `FOLDER/_purlin/PIPELINE/v1.json` tells which location is in use, so the pipeline
//! process that creates that file decides. If the file is empty, it is a *marker*, and the journal
//! is beside the folder. The marker is created after that journal, and is deleted with the folder.
//! Release 0.1.3 fails when it reads a marker. Without the marker, that release would start a new
//! journal and write every row again.

use super::WriterInstance;
use crate::store::{Store, is_bucket};
use bytes::Bytes;
use purlin_pipelines::Error;

/// The possible locations of one pipeline's journal.
pub(super) struct JournalLocations {
    /// The location inside the folder.
    pub(super) inside: String,
    /// The location beside the folder. It is `None` if the folder is a whole bucket.
    pub(super) beside: Option<String>,
}

impl JournalLocations {
    pub(super) fn new(url: &str, pipeline: &str) -> Self {
        let parent_and_name = url.rsplit_once('/').filter(|_| !is_bucket(url));
        Self {
            inside: format!("{url}/_purlin/{pipeline}"),
            beside: parent_and_name
                .map(|(parent, name)| format!("{parent}/_{name}.purlin/{pipeline}")),
        }
    }

    /// The URL of the `v1.json` inside the folder, which is a marker if it is empty.
    pub(super) fn marker(&self) -> String {
        format!("{}/v1.json", self.inside)
    }

    /// Tests that a file can be staged in `location`, and published from there. That can fail if
    /// the writer has rights only inside the folder, or if the folder is a mount point.
    pub(super) async fn probe(
        &self,
        location: &str,
        store: &Store,
        instance: &WriterInstance,
    ) -> Result<(), Error> {
        let name = format!("probe-{:016x}", instance.new_id());
        let urls = [format!("{location}/{name}"), format!("{}/{name}-copy", self.inside)];
        store.put(&urls[0], Bytes::new()).await?;
        let copied = store.copy(&urls[0], &urls[1]).await;
        let removed = store.remove(&urls).await;
        copied.and(removed)
    }
}
