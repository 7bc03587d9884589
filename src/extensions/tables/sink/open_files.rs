//! The Parquet files that a table sink is writing for its next commit. Each table partition has one
//! open file, and all share one memory budget.

use super::encoding::Encoding;
use super::mapper::Format;
use super::{FILE_BYTES, REQUESTS_MAX, fatal};
use crate::files::{Codec, Content, DataFile, FileWriter};
use crate::rows::{Batch, Run};
use crate::store::{Store, Upload};
use crate::types::Partition;
use bytes::Bytes;
use futures::future::try_join_all;
use purlin_pipelines::Error;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory budget that all open files share.
const MEMORY_BYTES_MAX: usize = 96 << 20;
const OPEN_FILES_MAX: usize = 4_096;
/// To free memory, a file with less than this is closed, and a larger one ends its row group.
const ROW_GROUP_BYTES_MIN: usize = 1 << 20;
/// Memory is freed from the file with the highest product of size and weight. Its weight is `1 +
/// idle_bytes / IDLE_WEIGHT_STEP_BYTES`, where `idle_bytes` is what other files have received since
/// its last row.
///
/// The weight matters when a backlog is written to daily partitions. Without it, the idle files of
/// past days would keep the memory that the current day's file needs.
const IDLE_WEIGHT_STEP_BYTES: u64 = 8 << 20;
/// `free_memory` closes the file that it picks if other files have received this many bytes since
/// its last row. An open file keeps the metadata of its ended row groups for the Parquet footer,
/// and that of idle files would fill the budget. It would also make the process grow, because the
/// allocator cannot place it in the memory that rows have freed on another thread.
const CLOSE_AFTER_IDLE_BYTES: u64 = 4 * IDLE_WEIGHT_STEP_BYTES;
/// The most bytes of closed files that wait to be uploaded together.
const UNSENT_BYTES_MAX: usize = 16 << 20;
/// This many closed files force a commit.
const CLOSED_FILES_MAX: usize = 1_000;
/// The most column metrics in all files of a commit. Further files get none, so filtered scans
/// cannot skip them.
const COLUMN_METRICS_MAX: usize = 250_000;

/// Where a sink puts new files.
pub(super) trait Destination: Sync {
    fn store(&self) -> &Store;

    /// The URL for a new data file, whose name may include `label`.
    fn new_url(&self, label: &str) -> String;

    fn codec(&self) -> Codec {
        Codec::default()
    }
}

#[derive(Default)]
pub(super) struct OpenFiles {
    /// The format that all open files have.
    format: Option<Arc<Format>>,
    open: BTreeMap<Partition, OpenFile>,
    /// The memory that the open files use together.
    memory_bytes: usize,
    /// The bytes of rows that all files have received. It is the clock by which a file's idle time
    /// is measured.
    pushed_bytes: u64,
    /// The finished files of the next commit.
    closed: Vec<DataFile>,
    /// The number of column metrics (per-column statistics) of the closed files.
    column_metrics: usize,
    /// The uploads of closed files that are not complete yet.
    unsent: Vec<Upload>,
}

/// A data file that is uploaded while it is written.
pub(super) struct OpenFile {
    pub(super) writer: FileWriter,
    /// The previous row group, while another thread encodes it.
    encoding: Option<Encoding>,
    upload: Upload,
    url: String,
    /// The id of the Iceberg partition spec that the file is written for.
    spec_id: i32,
    /// The value that [`OpenFiles::pushed_bytes`] had after this file's last row.
    pushed_bytes_at_last_row: u64,
}

impl OpenFile {
    pub(super) fn new(to: &dyn Destination, writer: FileWriter, label: &str, spec_id: i32) -> Self {
        let url = to.new_url(label);
        Self {
            writer,
            encoding: None,
            upload: to.store().upload(&url),
            url,
            spec_id,
            pushed_bytes_at_last_row: 0,
        }
    }

    fn encoding_bytes(&self) -> usize {
        self.encoding.as_ref().map_or(0, Encoding::bytes)
    }

    fn memory_bytes(&self) -> usize {
        self.writer.memory_bytes() + 2 * self.encoding_bytes() + self.upload.buffered()
    }

    /// Makes room for `bytes` of column values, by ending the open row group if they do not fit.
    pub(super) async fn ensure_capacity(&mut self, bytes: usize) -> Result<(), Error> {
        if !self.writer.has_capacity(bytes) {
            Box::pin(self.end_row_group()).await?;
        }
        Ok(())
    }

    /// Starts to encode the open row group, and waits for the one before.
    async fn end_row_group(&mut self) -> Result<(), Error> {
        let next = Encoding::start(self.writer.take_row_group())?;
        self.upload_encoded_row_group().await?;
        self.encoding = next;
        // If this group may fill the file, it is awaited now, so that the file's real size is known
        // before more rows arrive.
        if self.writer.written_bytes() + self.encoding_bytes() as u64 >= FILE_BYTES {
            self.upload_encoded_row_group().await?;
        }
        Ok(())
    }

    /// Waits until the previous row group is encoded, and passes it to the upload.
    async fn upload_encoded_row_group(&mut self) -> Result<(), Error> {
        let Some(encoding) = self.encoding.take() else { return Ok(()) };
        // The pipeline reports its status and notices signals only when this task yields.
        tokio::task::yield_now().await;
        self.writer.append(encoding.finish().await?).map_err(fatal)?;
        self.upload.write(self.writer.drain()).await
    }
}

impl OpenFiles {
    pub(super) async fn extend(
        &mut self,
        to: &dyn Destination,
        format: &Arc<Format>,
        batches: Vec<Batch>,
    ) -> Result<(), Error> {
        for batch in batches {
            for run in batch.runs() {
                self.push(to, format, run).await?;
            }
        }
        Ok(())
    }

    /// Appends a run, which is consecutive rows of one table partition, to that partition's file. A
    /// change of `format` first closes all open files.
    pub(super) async fn push(
        &mut self,
        to: &dyn Destination,
        format: &Arc<Format>,
        run: Run<'_>,
    ) -> Result<(), Error> {
        if !self.format.as_ref().is_some_and(|open| Arc::ptr_eq(open, format)) {
            Box::pin(self.close_all()).await?;
            self.format = Some(format.clone());
        }
        let file = match self.open.get_mut(run.partition) {
            Some(file) => {
                self.memory_bytes -= file.memory_bytes();
                file
            }
            None => {
                let file = OpenFile::new(
                    to,
                    FileWriter::new(&format.layout, to.codec()),
                    &format.label,
                    format.spec.id,
                );
                self.open.entry(run.partition.clone()).or_insert(file)
            }
        };
        file.ensure_capacity(run.cells.len()).await?;
        file.writer.push(run.cells, run.rows);
        self.pushed_bytes += run.cells.len() as u64;
        file.pushed_bytes_at_last_row = self.pushed_bytes;
        self.memory_bytes += file.memory_bytes();
        if file.writer.written_bytes() >= FILE_BYTES {
            Box::pin(self.close(run.partition)).await?;
        }
        while self.memory_bytes > MEMORY_BYTES_MAX || self.open.len() > OPEN_FILES_MAX {
            Box::pin(self.free_memory()).await?;
        }
        Ok(())
    }

    /// Picks the file that is largest, weighted by its idle time, and ends its row group or closes
    /// it.
    async fn free_memory(&mut self) -> Result<(), Error> {
        let largest = self.open.iter_mut().max_by_key(|(_, file)| {
            file.memory_bytes() as u64
                * (1 + (self.pushed_bytes - file.pushed_bytes_at_last_row) / IDLE_WEIGHT_STEP_BYTES)
        });
        let (partition, file) = largest.expect("invariant: only open files take memory");
        let before = file.memory_bytes();
        if file.encoding.is_none() && file.writer.memory_bytes() >= ROW_GROUP_BYTES_MIN {
            file.end_row_group().await?;
        }
        file.upload_encoded_row_group().await?;
        self.memory_bytes = self.memory_bytes - before + file.memory_bytes();
        if file.memory_bytes() < before
            && self.pushed_bytes - file.pushed_bytes_at_last_row < CLOSE_AFTER_IDLE_BYTES
        {
            return Ok(());
        }
        let partition = partition.clone();
        self.close(&partition).await
    }

    async fn close(&mut self, partition: &Partition) -> Result<(), Error> {
        let (partition, file) = self.open.remove_entry(partition).expect("invariant: it is open");
        self.memory_bytes -= file.memory_bytes();
        self.add(file, partition).await
    }

    async fn close_all(&mut self) -> Result<(), Error> {
        self.memory_bytes = 0;
        while let Some((partition, file)) = self.open.pop_first() {
            // The next file is encoded while this one is completed.
            if let Some(next) = self.open.values_mut().next() {
                next.end_row_group().await?;
            }
            self.add(file, partition).await?;
        }
        Ok(())
    }

    /// Ends a data file, and makes it a part of the commit.
    pub(super) async fn add(
        &mut self,
        mut file: OpenFile,
        partition: Partition,
    ) -> Result<(), Error> {
        file.end_row_group().await?;
        file.upload_encoded_row_group().await?;
        let OpenFile { writer, upload, url: path, spec_id, .. } = file;
        let (rest, mut metrics) = writer.finish().map_err(fatal)?;
        self.column_metrics += metrics.columns.len();
        if self.column_metrics > COLUMN_METRICS_MAX {
            metrics.columns = Vec::new();
        }
        let file = DataFile { content: Content::Data, path, spec_id, partition, metrics };
        self.add_encoded(file, upload, rest).await
    }

    /// Makes an encoded file a part of the commit. `rest` is the end of the file, which `upload`
    /// has not received yet.
    pub(super) async fn add_encoded(
        &mut self,
        file: DataFile,
        mut upload: Upload,
        rest: Bytes,
    ) -> Result<(), Error> {
        tokio::task::yield_now().await;
        upload.write(rest).await?;
        self.closed.push(file);
        self.unsent.push(upload);
        let unsent_bytes: usize = self.unsent.iter().map(Upload::buffered).sum();
        if self.unsent.len() >= REQUESTS_MAX || unsent_bytes >= UNSENT_BYTES_MAX {
            self.finish_uploads().await?;
        }
        Ok(())
    }

    /// Completes the uploads in `unsent`.
    async fn finish_uploads(&mut self) -> Result<(), Error> {
        try_join_all(self.unsent.drain(..).map(Upload::finish)).await.map(drop)
    }

    pub(super) fn wants_commit(&self) -> bool {
        self.closed.len() >= CLOSED_FILES_MAX || self.column_metrics >= COLUMN_METRICS_MAX / 2
    }

    /// Ends and stores all files, and returns them.
    pub(super) async fn finish(&mut self) -> Result<Vec<DataFile>, Error> {
        self.close_all().await?;
        self.finish_uploads().await?;
        Ok(std::mem::take(self).closed)
    }
}
