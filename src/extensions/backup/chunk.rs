//! Writes and reads the chunk files of a backup, in a directory or an object store's bucket. A
//! chunk holds consecutive record batches of one partition. The backup's manifest lists it with its
//! offsets, size and checksum.

use super::format::Chunk;
use super::store::Files;
use super::{Error, Store};
use crate::limits::{CHUNK_BYTES, READ_BYTES};
use bytes::{Bytes, BytesMut};
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::{rng, spawn};
use purlin_base::limits::STORED_BATCH_BYTES_MAX;
use purlin_base::protocol::records::{BatchError, BatchHeader};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs, TopicId};
use purlin_bucket::Bucket;
use purlin_records::copying::{self, Selection};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// In a bucket, a chunk is closed at this size, because it is buffered in memory and sent in one
/// request.
const BUCKET_CHUNK_BYTES: u64 = 16 * 1024 * 1024;
/// Bytes that are read from a chunk in a bucket at a time.
const BUCKET_READ_BYTES: usize = 8 * 1024 * 1024;
/// A chunk file is also closed at this age, because an interrupted backup resumes only after its
/// last closed chunk.
const CHUNK_AGE_MS_MAX: u64 = 10_000;

/// Where a chunk is written to.
#[derive(Debug)]
enum Sink {
    File {
        disk: Arc<dyn Disk>,
        file: Arc<dyn DiskFile>,
    },
    /// An object is buffered and sent whole, because the parts of an interrupted upload would stay,
    /// and be billed.
    Object {
        bucket: Bucket,
        name: String,
        buffer: Vec<u8>,
    },
}

/// Writes one chunk, which the manifest does not list yet.
#[derive(Debug)]
pub(super) struct ChunkWriter {
    sink: Sink,
    path: PathBuf,
    /// The manifest's entry for the chunk, which describes what was appended so far.
    chunk: Chunk,
    /// When the chunk was created.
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
        let sink = match &store.files {
            Files::Directory(directory) => {
                let disk = Arc::clone(&directory.disk);
                let file = disk.open(&path, OpenMode::CreateNew).map_err(Error::io(&path))?;
                Sink::File { disk, file }
            }
            Files::Remote(remote) => {
                let bucket = remote.bucket.clone();
                let name = remote.name(&path);
                Sink::Object { bucket, name, buffer: Vec::new() }
            }
        };
        Ok(Self { sink, path, chunk, opened: Instant::now() })
    }

    /// Appends whole batches, which `selection` describes.
    pub(super) fn append(&mut self, selection: &Selection, bytes: &[u8]) -> Result<(), Error> {
        let chunk = &mut self.chunk;
        match &mut self.sink {
            Sink::File { file, .. } => {
                file.write_all_at(bytes, chunk.bytes).map_err(Error::io(&self.path))?;
            }
            Sink::Object { buffer, .. } => buffer.extend_from_slice(bytes),
        }
        chunk.bytes += bytes.len() as u64;
        chunk.crc32c = crc32c::crc32c_append(chunk.crc32c, bytes);
        chunk.records += selection.records();
        chunk.max_timestamp = chunk.max_timestamp.max(selection.max_timestamp());
        if let Some(last) = selection.headers.last() {
            (chunk.next, chunk.last_epoch) = (last.next_offset(), last.leader_epoch);
        }
        Ok(())
    }

    /// Whether the chunk is large or old enough to be closed.
    pub(super) fn is_full(&self) -> bool {
        let limit = match self.sink {
            Sink::File { .. } => CHUNK_BYTES,
            Sink::Object { .. } => BUCKET_CHUNK_BYTES,
        };
        self.chunk.bytes >= limit
            || self.opened.elapsed() >= Duration::from_millis(CHUNK_AGE_MS_MAX)
    }

    /// Makes the file and its name durable.
    pub(super) async fn finish(self) -> Result<Chunk, Error> {
        let result = match self.sink {
            Sink::File { disk, file } => {
                let dir = self.path.parent().unwrap_or(&self.path).to_owned();
                let sync = move || file.sync_data().and_then(|()| disk.sync_dir(&dir));
                let panicked = || Error::Interrupted("syncing a file failed".to_owned());
                spawn::blocking("sync a chunk", sync).await.ok_or_else(panicked)?
            }
            Sink::Object { bucket, name, buffer } => bucket.put(&name, buffer.into()).await,
        };
        result.map(|()| self.chunk).map_err(Error::io(&self.path))
    }
}

/// Where a chunk is read from.
#[derive(Debug)]
enum Source<'a> {
    File(Arc<dyn DiskFile>),
    Object { bucket: &'a Bucket, name: String },
}

impl Source<'_> {
    async fn len(&self) -> io::Result<u64> {
        match self {
            Self::File(file) => file.len(),
            Self::Object { bucket, name } => bucket
                .head(name)
                .await?
                .map(|object| object.bytes)
                .ok_or_else(|| ErrorKind::NotFound.into()),
        }
    }
}

/// Reads a chunk file and checks it against its manifest entry.
#[derive(Debug)]
pub(super) struct ChunkReader<'a> {
    source: Source<'a>,
    path: PathBuf,
    chunk: &'a Chunk,
    buffer: BytesMut,
    /// The number of bytes that were read from the file so far.
    position: u64,
    /// The checksum of those bytes.
    crc32c: u32,
    /// The offset after the last batch that was returned.
    next: Offset,
}

impl<'a> ChunkReader<'a> {
    pub(super) async fn open(
        store: &'a Store,
        topic: TopicId,
        partition: i32,
        chunk: &'a Chunk,
    ) -> Result<Self, Error> {
        let path = store.chunk_path(topic, partition, chunk);
        let source = match &store.files {
            Files::Directory(directory) => {
                let file = directory.disk.open(&path, OpenMode::Read);
                Source::File(file.map_err(Error::reading(&path))?)
            }
            Files::Remote(remote) => {
                Source::Object { bucket: &remote.bucket, name: remote.name(&path) }
            }
        };
        let length = source.len().await.map_err(Error::reading(&path))?;
        if length != chunk.bytes {
            let cause = format!("the file has {length} bytes instead of {}", chunk.bytes);
            return Err(Error::corrupt(&path, cause));
        }
        let buffer = BytesMut::new();
        Ok(Self { source, path, chunk, buffer, position: 0, crc32c: 0, next: chunk.first })
    }

    /// The next batches, each with a valid checksum. The checksum of the whole file is verified
    /// only by the last call, which returns `None`.
    pub(super) async fn next_batches(&mut self) -> Result<Option<Bytes>, Error> {
        self.fill(BatchHeader::SIZE).await?;
        if self.buffer.is_empty() {
            if self.crc32c != self.chunk.crc32c || self.next != self.chunk.next {
                return Err(Error::corrupt(&self.path, "the checksum does not match"));
            }
            return Ok(None);
        }
        let length = BatchHeader::parse(&self.buffer).map_err(|e| self.corrupt(&e))?.total_bytes();
        self.fill(length.min(STORED_BATCH_BYTES_MAX)).await?;
        let mut offsets = self.next..self.chunk.next;
        let size = copying::check(&self.buffer, &mut offsets).map_err(|e| self.corrupt(&e))?;
        self.next = offsets.start;
        Ok(Some(self.buffer.split_to(size).freeze()))
    }

    fn corrupt(&self, error: &BatchError) -> Error {
        let at = self.position - self.buffer.len() as u64;
        Error::corrupt(&self.path, format!("at byte {at}: {error}"))
    }

    /// Reads until the buffer has `wanted` bytes or the file ends.
    async fn fill(&mut self, wanted: usize) -> Result<(), Error> {
        let have = self.buffer.len();
        let left = usize::try_from(self.chunk.bytes - self.position).unwrap_or(usize::MAX);
        if have >= wanted || left == 0 {
            return Ok(());
        }
        match &self.source {
            Source::File(file) => {
                self.buffer.resize(have + (wanted - have).max(READ_BYTES).min(left), 0);
                let read = file.read_at(&mut self.buffer[have..], self.position);
                self.buffer.truncate(have + read.map_err(Error::io(&self.path))?);
            }
            Source::Object { bucket, name } => {
                let count = (wanted - have).max(BUCKET_READ_BYTES).min(left);
                let read = bucket.get_range(name, self.position..self.position + count as u64);
                self.buffer.extend_from_slice(&read.await.map_err(Error::reading(&self.path))?);
            }
        }
        self.position += (self.buffer.len() - have) as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &self.buffer[have..]);
        Ok(())
    }
}
