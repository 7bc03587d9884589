//! A segment file whose last bytes may still be in memory.
//!
//! Appended batches wait in a queue until a sync or the background writer writes them. The `Stage`
//! holds that writer, and the memory budget of all files' queues. A reservation preallocates disk
//! blocks, so that writing the queue cannot fail for lack of space. A direct write bypasses the
//! page cache.
//!
//! A `Mutant` is a deliberate bug that tests can switch on.

use super::Stage;
use crate::directory::wal::buffer::misalignment;
use crate::error::{StagedWriteError, is_descriptor_shortage, is_full};
use crate::file::group::Group;
use crate::limits::wal::{
    DIRECT_ALIGNMENT_BYTES, DIRECT_WRITE_BYTES_MIN, RESERVED_BYTES_MIN, STAGE_WRITE_BYTES_MAX,
};
use bytes::Bytes;
use purlin_base::env::disk::{DiskFile, FileIdentity};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The size limit of one write through the page cache. It is small, so that the kernel's copy finds
/// the bytes in the processor's cache.
const CACHED_WRITE_BYTES_MAX: u64 = 128 * 1024;
/// From this mean batch size on, a vectored write is faster than copying the batches into one
/// buffer.
const VECTORED_BATCH_BYTES_MIN: u64 = 2 * 1024;
/// The approximate size of one vectored write of queued batches.
const VECTORED_WRITE_BYTES: u64 = 512 * 1024;

/// A segment file with its queue. Reads behave as if the queued bytes were already written.
#[derive(Debug)]
pub(crate) struct StagedFile {
    file: Arc<dyn DiskFile>,
    /// `None` for a log that never queues.
    stage: Option<Arc<Stage>>,
    /// This lock is held while the queue is written, and is taken before `queue`.
    writing: std::sync::Mutex<()>,
    /// This lock is never held during I/O.
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Where the batches belong in the file.
    bytes: Range<u64>,
    batches: Vec<Bytes>,
    /// Writes up to here cannot fail for lack of space.
    reserved_end: u64,
    /// Whether a reservation failed for a lasting reason, so that no more are tried.
    cannot_reserve: bool,
    /// Whether the batches should end up in the page cache.
    is_cached: bool,
    /// Whether the file is on the background writer's list of files to write.
    is_in_backlog: bool,
    /// Whether the last write failed. Appends then bypass the queue, and so report the error.
    is_failing: bool,
    /// Whether a queued batch may be a slice of a request's buffer, which keeps all of that in
    /// memory.
    pins_request_buffers: bool,
}

impl Queue {
    /// Copies the queued batches, so that they no longer keep their requests' buffers in memory.
    fn unpin_request_buffers(&mut self) {
        if std::mem::take(&mut self.pins_request_buffers) {
            self.batches.iter_mut().for_each(|batch| *batch = Bytes::copy_from_slice(batch));
        }
    }
}

/// How a batch is queued.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PushOptions {
    /// Whether the batch should end up in the page cache.
    pub(crate) is_cached: bool,
    /// Whether the batch may be queued without a reservation of disk space. This is for small
    /// appends to a closed file, whose write is deferred so that the file need not be reopened.
    pub(crate) is_deferred: bool,
}

impl StagedFile {
    pub(crate) fn new(file: Arc<dyn DiskFile>, stage: Option<Arc<Stage>>) -> Arc<Self> {
        Arc::new(Self { file, stage, writing: Default::default(), queue: Mutex::default() })
    }

    /// Whether a reservation is needed, and possible, before bytes up to `end` can be queued.
    pub(crate) fn lacks_space_for(&self, end: u64) -> bool {
        let queue = self.queue.lock();
        end > queue.reserved_end && !queue.cannot_reserve
    }

    pub(crate) fn queued_bytes(&self) -> u64 {
        let queue = self.queue.lock();
        queue.bytes.end - queue.bytes.start
    }

    /// Whether writing the queue can be put off. That is so if the file's descriptor is closed, and
    /// the queue, even with `added_bytes` more, is too small to be worth reopening the file.
    pub(crate) fn can_defer(&self, added_bytes: u64) -> bool {
        !self.file.has_descriptor() && self.queued_bytes() + added_bytes <= RESERVED_BYTES_MIN
    }

    /// Queues `bytes` for `position`, the end of the batches so far, without a system call. Returns
    /// false if they were not queued, and the caller then has to write them itself.
    pub(crate) fn push(
        self: &Arc<Self>,
        bytes: &Bytes,
        position: u64,
        PushOptions { is_cached, is_deferred }: PushOptions,
    ) -> bool {
        let Some(stage) = &self.stage else { return false };
        let length = bytes.len() as u64;
        let mut queue = self.queue.lock();
        let has_space = is_deferred
            || position + length <= queue.reserved_end
            || Mutant::StagedWithoutSpace.is_active();
        let continues = queue.batches.is_empty() || queue.bytes.end == position;
        assert!(continues, "position {position} after queued bytes {:?}", queue.bytes);
        if !has_space || queue.is_failing || !stage.charge(length) {
            return false;
        }
        let start = if queue.batches.is_empty() { position } else { queue.bytes.start };
        queue.bytes = start..position + length;
        // A deferred batch stays queued for long. It is copied, so that it does not keep its
        // request's whole buffer in memory meanwhile.
        queue.batches.push(if is_deferred { Bytes::copy_from_slice(bytes) } else { bytes.clone() });
        queue.pins_request_buffers |= !is_deferred;
        queue.is_cached = is_cached;
        let is_new = !std::mem::replace(&mut queue.is_in_backlog, true);
        drop(queue);
        if is_new {
            stage.schedule_write(Arc::downgrade(self));
        }
        true
    }

    /// Hands the queued bytes to the kernel. After an error they stay queued.
    pub(crate) fn write_queued(&self) -> io::Result<()> {
        self.write_and_dequeue(false)
    }

    /// Writes the queue for the background writer. If the write can be deferred and the stage's
    /// memory is less than half used, it is only scheduled again.
    pub(super) fn write_in_background(self: &Arc<Self>, stage: &Arc<Stage>) {
        if self.queued_bytes() > 0 && self.can_defer(0) && !stage.is_half_full(stage.bytes()) {
            self.queue.lock().unpin_request_buffers();
            return stage.schedule_write(Arc::downgrade(self));
        }
        self.queue.lock().is_in_backlog = false;
        if let Err(error) = self.write_and_dequeue(true) {
            purlin_base::debug!(%error, "a segment write failed; the next append or sync repeats it");
        }
    }

    /// Forgets the queued batches that end after `position`.
    pub(crate) fn discard_from(&self, position: u64) {
        let _guard = purlin_base::env::spawn::lock_in_place(&self.writing);
        let mut queue = self.queue.lock();
        while queue.bytes.end > position
            && let Some(batch) = queue.batches.pop()
        {
            queue.bytes.end -= batch.len() as u64;
            self.refund(batch.len() as u64);
        }
    }

    /// Writes the queue before a sync. A lack of space is wrapped in `StagedWriteError`, which
    /// tells the caller that the bytes are still in memory.
    fn write_for_sync(&self) -> io::Result<()> {
        if Mutant::StagedNotSynced.is_active() {
            return Ok(());
        }
        self.write_and_dequeue(true).map_err(|error| {
            if is_full(&error) {
                io::Error::new(error.kind(), StagedWriteError(error))
            } else {
                error
            }
        })
    }

    /// Returns `bytes` to the stage's memory budget.
    fn refund(&self, bytes: u64) {
        self.stage.iter().for_each(|stage| stage.refund(bytes));
    }

    /// Writes the queued batches, and then removes them from the queue. A caller that cannot wait
    /// for the device must not set `allows_direct`, because a direct write does wait.
    fn write_and_dequeue(&self, allows_direct: bool) -> io::Result<()> {
        let Some(stage) = self.stage.as_ref().filter(|_| !self.queue.lock().batches.is_empty())
        else {
            return Ok(());
        };
        spawn::in_place(|| {
            let _guard = self.writing.lock();
            let (bytes, batches, is_cached) = {
                let queue = self.queue.lock();
                (queue.bytes.clone(), queue.batches.clone(), queue.is_cached)
            };
            if batches.is_empty() {
                return Ok(());
            }
            let is_direct =
                allows_direct && !is_cached && bytes.end - bytes.start >= DIRECT_WRITE_BYTES_MIN;
            let result = self.write_batches(stage, &bytes, &batches, is_direct);
            let mut queue = self.queue.lock();
            queue.is_failing = result.is_err();
            if result.is_ok() {
                queue.batches = queue.batches.split_off(batches.len());
                queue.bytes.start = bytes.end;
                stage.refund(bytes.end - bytes.start);
            }
            result
        })
    }

    fn write_batches(
        &self,
        stage: &Stage,
        bytes: &Range<u64>,
        batches: &[Bytes],
        is_direct: bool,
    ) -> io::Result<()> {
        let mean_bytes = (bytes.end - bytes.start) / batches.len() as u64;
        if !is_direct && (batches.len() == 1 || mean_bytes >= VECTORED_BATCH_BYTES_MIN) {
            let count = (VECTORED_WRITE_BYTES / mean_bytes.max(1)).max(1) as usize;
            let write = |at, batches| self.write_vectored(batches, at);
            return batches.chunks(count).try_fold(bytes.start, write).map(drop);
        }
        const BLOCK: u64 = DIRECT_ALIGNMENT_BYTES as u64;
        let capacity = STAGE_WRITE_BYTES_MAX + DIRECT_ALIGNMENT_BYTES;
        let mut buffer = stage.buffers.take(capacity).unwrap_or_else(|| vec![0; capacity]);
        let skipped = misalignment(&buffer);
        let blocks = bytes.start.next_multiple_of(BLOCK)..bytes.end / BLOCK * BLOCK;
        let mut at = bytes.start;
        while at < bytes.end {
            // A direct write covers whole blocks, so for a partial first block it would have to
            // write the bytes that the file already has there again. The partial blocks at both
            // ends therefore go through the page cache.
            let is_aligned = is_direct && blocks.contains(&at);
            let end = match () {
                () if is_aligned => blocks.end,
                () if is_direct && at < blocks.start => blocks.start,
                () => bytes.end,
            };
            let write_bytes_max =
                if is_aligned { STAGE_WRITE_BYTES_MAX as u64 } else { CACHED_WRITE_BYTES_MAX };
            let length = (end - at).min(write_bytes_max);
            let piece = &mut buffer[skipped..][..length as usize];
            copy_from(batches, at - bytes.start, piece);
            if is_aligned {
                self.file.write_direct_at(piece, at)?;
            } else {
                self.file.write_all_at(piece, at)?;
            }
            at += length;
        }
        stage.buffers.give_back(buffer);
        Ok(())
    }

    /// Writes `batches` with one call and without a copy, and returns the position after them.
    fn write_vectored(&self, batches: &[Bytes], position: u64) -> io::Result<u64> {
        if let [batch] = batches {
            self.file.write_all_at(batch, position)?;
        } else {
            let mut parts: Group<_> = batches.iter().map(|batch| io::IoSlice::new(batch)).collect();
            self.file.write_parts_at(&mut parts, position)?;
        }
        Ok(position + batches.iter().map(|batch| batch.len() as u64).sum::<u64>())
    }
}

/// Fills `out` from the concatenation of `batches`, beginning `skipped` bytes into it.
fn copy_from(batches: &[Bytes], skipped: u64, mut out: &mut [u8]) {
    let mut skipped = skipped as usize;
    for batch in batches {
        let rest = batch.get(skipped..).unwrap_or_default();
        skipped = skipped.saturating_sub(batch.len());
        let (filled, unfilled) = out.split_at_mut(rest.len().min(out.len()));
        filled.copy_from_slice(&rest[..filled.len()]);
        out = unfilled;
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        self.discard_from(0);
    }
}

#[warn(clippy::missing_trait_methods, reason = "a default would bypass the wrapped file")]
impl DiskFile for StagedFile {
    /// Reads queued bytes from memory. It does not write the queue first, so that a failing disk
    /// does not make them look corrupt.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let end = position.saturating_add(buffer.len() as u64);
        let queue = self.queue.lock();
        let queued = queue.bytes.start.max(position)..queue.bytes.end.min(end);
        if queued.is_empty() || Mutant::StagedUnreadable.is_active() {
            drop(queue);
            return self.file.read_at(buffer, position);
        }
        let start = queue.bytes.start;
        let batches = queue.batches.clone();
        drop(queue);
        let (before, rest) = buffer.split_at_mut((queued.start - position) as usize);
        let (middle, after) = rest.split_at_mut((queued.end - queued.start) as usize);
        let read = |part: &mut [u8], at| match part {
            [] => Ok(0),
            part => self.file.read_at(part, at),
        };
        let count = read(before, position)?;
        if count < before.len() {
            return Ok(count);
        }
        copy_from(&batches, queued.start - start, middle);
        Ok(count + middle.len() + read(after, queued.end)?)
    }

    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        let end = position.saturating_add(buffer.len() as u64);
        let queued = self.queue.lock().bytes.clone();
        let is_written = queued.start.max(position) >= queued.end.min(end);
        is_written.then(|| self.file.read_resident_at(buffer, position))?
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_queued()?;
        self.file.write_all_at(bytes, position)
    }

    fn write_parts_at(&self, parts: &mut [io::IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write_queued()?;
        self.file.write_parts_at(parts, position)
    }

    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_queued()?;
        self.file.write_direct_at(bytes, position)
    }

    fn len(&self) -> io::Result<u64> {
        // The queue is read first, because bytes leave the queue only after they are in the file.
        // In this order a concurrent write cannot hide them.
        let queued = Some(self.queue.lock().bytes.clone()).filter(|bytes| !bytes.is_empty());
        Ok(self.file.len()?.max(queued.map_or(0, |bytes| bytes.end)))
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    fn has_descriptor(&self) -> bool {
        self.file.has_descriptor()
    }

    fn has_name(&self) -> io::Result<bool> {
        self.file.has_name()
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        self.file.identity()
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.write_queued()?;
        self.queue.lock().reserved_end = 0;
        self.file.set_len(length)
    }

    fn preallocate(&self, bytes: Range<u64>) {
        self.file.preallocate(bytes);
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        let result = self.file.reserve(bytes.clone());
        let mut queue = self.queue.lock();
        match &result {
            Ok(()) => queue.reserved_end = bytes.end,
            Err(error) => queue.cannot_reserve = !is_full(error) && !is_descriptor_shortage(error),
        }
        result
    }

    fn release_pages(&self, bytes: Range<u64>) {
        self.file.release_pages(bytes);
    }

    fn write_back(&self) -> io::Result<()> {
        self.write_for_sync()?;
        self.file.write_back()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.write_for_sync()?;
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk::{OpenMode, RealDisk};
    use purlin_base::env::file_cache::FileCache;

    #[test]
    fn a_batch_whose_file_was_closed_meanwhile_releases_its_request() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FileCache::new(Some(2)).wrap(Arc::new(RealDisk));
        let open = |name: u8| disk.open(&dir.path().join(name.to_string()), OpenMode::CreateNew);
        let stage = Stage::new(1 << 20, false);
        let file = StagedFile::new(open(0).unwrap(), Some(Arc::clone(&stage)));
        file.queue.lock().reserved_end = 100;
        let request = Bytes::from(vec![7; 1_000]);
        assert!(file.push(
            &request.slice(..100),
            0,
            PushOptions { is_cached: true, is_deferred: false }
        ));
        let _others: Vec<_> = (1..9).map(|name| open(name).unwrap()).collect();

        file.write_in_background(&stage);
        assert_eq!((file.queued_bytes(), request.is_unique()), (100, true));
        let mut stored = [0; 100];
        assert_eq!((file.read_at(&mut stored, 0).unwrap(), stored), (100, [7; 100]));
    }
}
