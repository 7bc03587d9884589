//! Writing and reading chunk files, one batch at a time.

use super::format::Chunk;
use super::{Error, Store};
use crate::env::disk::{Disk, DiskFile, OpenMode};
use crate::env::rng;
use crate::limits::backup::{CHUNK_BYTES, CHUNK_MS, READ_BYTES};
use crate::limits::storage::STORED_BATCH_BYTES_MAX;
use crate::protocol::records::{BatchError, BatchHeader};
use crate::types::{LeaderEpoch, Offset, TimestampMs, TopicId};
use bytes::{Bytes, BytesMut};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The application records of a batch; a marker has none.
pub(super) fn record_count(header: &BatchHeader) -> u64 {
    if header.is_control() { 0 } else { u64::from(header.record_count.unsigned_abs()) }
}

/// A chunk file that no manifest names yet.
#[derive(Debug)]
pub(super) struct ChunkWriter {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    chunk: Chunk,
    opened: Instant,
}

impl ChunkWriter {
    pub(super) fn create(
        store: &Store,
        topic: TopicId,
        partition: i32,
        first: Offset,
    ) -> Result<Self, Error> {
        let chunk = Chunk {
            id: rng::positive_i32().unsigned_abs(),
            first,
            next: first,
            bytes: 0,
            crc32c: 0,
            records: 0,
            last_epoch: LeaderEpoch::NONE,
            max_timestamp: TimestampMs::NONE,
        };
        let path = store.chunk_path(topic, partition, &chunk);
        let file = store.disk.open(&path, OpenMode::CreateNew).map_err(Error::io(&path))?;
        Ok(Self { disk: Arc::clone(&store.disk), file, path, chunk, opened: Instant::now() })
    }

    /// Appends whole batches, given with their headers.
    pub(super) fn append(&mut self, headers: &[BatchHeader], bytes: &[u8]) -> Result<(), Error> {
        let chunk = &mut self.chunk;
        self.file.write_all_at(bytes, chunk.bytes).map_err(Error::io(&self.path))?;
        chunk.bytes += bytes.len() as u64;
        chunk.crc32c = crc32c::crc32c_append(chunk.crc32c, bytes);
        for header in headers {
            chunk.next = header.next_offset();
            chunk.records += record_count(header);
            chunk.last_epoch = header.leader_epoch;
            chunk.max_timestamp = chunk.max_timestamp.max(header.max_timestamp);
        }
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.chunk.bytes >= CHUNK_BYTES || self.opened.elapsed() >= Duration::from_millis(CHUNK_MS)
    }

    /// Makes the file and its name durable. Blocks.
    pub(super) fn finish(self) -> Result<Chunk, Error> {
        self.file.sync_data().map_err(Error::io(&self.path))?;
        if let Some(dir) = self.path.parent() {
            self.disk.sync_dir(dir).map_err(Error::io(dir))?;
        }
        Ok(self.chunk)
    }
}

/// Reads a chunk file and checks it against its manifest entry.
#[derive(Debug)]
pub(super) struct ChunkReader<'a> {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    chunk: &'a Chunk,
    buffer: BytesMut,
    /// Bytes read from the file, and their checksum.
    position: u64,
    crc32c: u32,
    next: Offset,
}

impl<'a> ChunkReader<'a> {
    pub(super) fn open(
        store: &Store,
        topic: TopicId,
        partition: i32,
        chunk: &'a Chunk,
    ) -> Result<Self, Error> {
        let path = store.chunk_path(topic, partition, chunk);
        let file = store.disk.open(&path, OpenMode::Read).map_err(Error::reading(&path))?;
        let length = file.len().map_err(Error::io(&path))?;
        if length != chunk.bytes {
            let cause = format!("the file has {length} bytes instead of {}", chunk.bytes);
            return Err(Error::corrupt(&path, cause));
        }
        let buffer = BytesMut::new();
        Ok(Self { file, path, chunk, buffer, position: 0, crc32c: 0, next: chunk.first })
    }

    /// The next batch with a valid checksum. Only `None` confirms the file's own checksum.
    pub(super) fn next_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, Error> {
        self.fill(BatchHeader::SIZE)?;
        if self.buffer.is_empty() {
            if self.crc32c != self.chunk.crc32c || self.next != self.chunk.next {
                return Err(Error::corrupt(&self.path, "the checksum does not match"));
            }
            return Ok(None);
        }
        let length = BatchHeader::parse(&self.buffer).map_err(|e| self.corrupt(&e))?.total_bytes();
        self.fill(length.min(STORED_BATCH_BYTES_MAX))?;
        let header = BatchHeader::parse_checked(&self.buffer).map_err(|e| self.corrupt(&e))?;
        if header.base_offset < self.next
            || header.last_offset_delta < 0
            || header.next_offset() > self.chunk.next
        {
            return Err(self.corrupt(&BatchError::Malformed("its offsets are out of order")));
        }
        self.next = header.next_offset();
        Ok(Some((header, self.buffer.split_to(length).freeze())))
    }

    fn corrupt(&self, error: &BatchError) -> Error {
        let at = self.position - self.buffer.len() as u64;
        Error::corrupt(&self.path, format!("at byte {at}: {error}"))
    }

    /// Reads until the buffer has `wanted` bytes or the file ends.
    fn fill(&mut self, wanted: usize) -> Result<(), Error> {
        let have = self.buffer.len();
        if have >= wanted {
            return Ok(());
        }
        let left = usize::try_from(self.chunk.bytes - self.position).unwrap_or(usize::MAX);
        self.buffer.resize(have + (wanted - have).max(READ_BYTES).min(left), 0);
        let read = self.file.read_at(&mut self.buffer[have..], self.position);
        let count = read.map_err(Error::io(&self.path))?;
        self.buffer.truncate(have + count);
        self.position += count as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &self.buffer[have..]);
        Ok(())
    }
}
