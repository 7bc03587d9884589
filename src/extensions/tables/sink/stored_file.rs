//! Reads the files of a table, a row group at a time.

use super::inventory::InventoryEntry;
use super::open_files::OpenFile;
use crate::files::{Footer, NameMapping, read_position_deletes};
use crate::iceberg::LiveFile;
use crate::store::Store;
use bytes::Bytes;
use purlin_pipelines::Error;
use std::fmt::Display;
use std::ops::Range;

/// The first request takes this much from a file's end, and so all of a small file.
const TAIL_BYTES: u64 = 1 << 20;
/// The most bytes that one request reads. Iceberg for Java ends a row group at 128 MiB.
const RANGE_BYTES_MAX: u64 = 192 << 20;

/// A data file whose footer has been read.
pub(super) struct StoredFile<'a> {
    pub(super) footer: Footer,
    store: &'a Store,
    file: &'a LiveFile,
    /// The end of the file, which was fetched with the footer. Reads within it need no request.
    tail: Bytes,
}

/// The fatal error for a file that cannot be read.
pub(super) fn unreadable(file: &LiveFile, cause: &dyn Display) -> Error {
    Error::Fatal(format!("cannot read {}: {cause}", file.path.escape_debug()))
}

fn require_parquet(file: &LiveFile) -> Result<(), Error> {
    let cause = "it is no Parquet file; rewrite it with the engine that wrote it";
    if file.is_parquet { Ok(()) } else { Err(unreadable(file, &cause)) }
}

async fn fetch(store: &Store, file: &LiveFile, range: Range<u64>) -> Result<Bytes, Error> {
    if range.end.saturating_sub(range.start) > RANGE_BYTES_MAX {
        return Err(unreadable(file, &"a row group is too large; rewrite it with smaller ones"));
    }
    store.get_range(&file.path, range).await
}

impl<'a> StoredFile<'a> {
    pub(super) async fn open(store: &'a Store, file: &'a LiveFile) -> Result<Self, Error> {
        require_parquet(file)?;
        let last = |bytes| file.bytes.saturating_sub(bytes)..file.bytes;
        let mut tail = fetch(store, file, last(TAIL_BYTES)).await?;
        let length = Footer::length(&tail).map_err(|cause| unreadable(file, &cause))?;
        if length > TAIL_BYTES {
            tail = fetch(store, file, last(length)).await?;
        }
        let footer = Footer::parse(&tail).map_err(|cause| unreadable(file, &cause))?;
        Ok(Self { footer, store, file, tail })
    }

    /// Sets the table's name mapping, by which columns without field ids are found.
    pub(super) fn mapped(mut self, mapping: &NameMapping) -> Self {
        self.footer.set_mapping(mapping);
        self
    }

    pub(super) async fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        tokio::task::yield_now().await;
        if range.start > range.end || range.end > self.file.bytes {
            return Err(unreadable(self.file, &"its footer points past its end"));
        }
        let tail_start = self.file.bytes.saturating_sub(self.tail.len() as u64);
        match range.start.checked_sub(tail_start) {
            Some(start) => Ok(self.tail.slice(start as usize..(range.end - tail_start) as usize)),
            None => fetch(self.store, self.file, range).await,
        }
    }

    /// Appends the rows to `output`, except for those at the ascending positions `deleted`.
    pub(super) async fn copy_to(
        &self,
        output: &mut OpenFile,
        deleted: &[u64],
    ) -> Result<(), Error> {
        let expected = output.writer.rows() + self.file.rows - deleted.len() as u64;
        for group in 0..self.footer.row_groups() {
            output.ensure_capacity(self.footer.decoded_bytes(group)).await?;
            let bytes = self.read(self.footer.range(group)).await?;
            let copied = output.writer.copy(&self.footer, group, &bytes, deleted);
            copied.map_err(|cause| unreadable(self.file, &cause))?;
        }
        if output.writer.rows() != expected {
            return Err(unreadable(
                self.file,
                &"it has another number of rows than its manifest says",
            ));
        }
        Ok(())
    }

    pub(super) async fn read_all(&self, ranges: Vec<Range<u64>>) -> Result<Vec<Bytes>, Error> {
        let mut chunks = Vec::new();
        for range in ranges {
            chunks.push(self.read(range).await?);
        }
        Ok(chunks)
    }
}

/// The positions of a data file's deleted rows, ascending.
pub(super) async fn deleted_rows(store: &Store, item: &InventoryEntry) -> Result<Vec<u64>, Error> {
    let mut positions = Vec::new();
    for file in &item.position_deletes {
        require_parquet(file)?;
        let deletes = read_position_deletes(&store.get(&file.path).await?);
        let mut deletes = deletes.map_err(|cause| unreadable(file, &cause))?;
        positions.extend(deletes.remove(&item.file.path).unwrap_or_default());
    }
    positions.retain(|position| *position < item.file.rows);
    positions.sort_unstable();
    positions.dedup();
    Ok(positions)
}
