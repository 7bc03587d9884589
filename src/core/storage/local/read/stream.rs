//! Streams the batches of a fetch response from a segment file, for a consumer that is catching up.
//! They are sent in pieces that stay in the CPU's cache: each is read, verified and written before
//! the next one is read (decision 045).
//!
//! ```text
//!  before the length is sent │ while the response is written
//!        first batch         │ piece │ piece │ piece │     all is well
//!        first batch         │ piece │ padding ......│     corrupt, truncated or deleted meanwhile
//! ```
//!
//! Invariants:
//! - A stream yields exactly the bytes that it announced: verified batches of the log as it was
//!   planned, and then padding, which consumers discard. Their next fetch then gets the error, if
//!   any, that cut the stream short.
//! - It accepts only consecutive batches that have records and the right leader epoch. All else is
//!   left to [`ReadPlan::execute`].
//! - It keeps no file open between pieces, so a frozen consumer pins no deleted segment.

use super::locate::{BatchRange, Cursors};
use super::outgoing::{OutgoingRecords, Part};
use super::{ReadPlan, Source};
use crate::directory::segment_files::SegmentFiles;
use crate::file::access::FileKind;
use crate::state::epochs::epoch_of;
use crate::state::page_window::{Access, Readers};
use crate::state::rewrite_counter::RewriteWatch;
use bytes::Bytes;
use futures::future::BoxFuture;
use purlin_base::env::buffers::Buffers;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{BatchBuilder, BatchHeader, Compression};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// A piece ends with the batch that reaches this size.
const PIECE_BYTES: usize = 128 * 1024;

/// The largest batch that is read on an async worker. A larger one would block it for too long,
/// even if it is in the page cache.
const WORKER_BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The bytes that count as one operation against Tokio's cooperative budget. A task yields to
/// others after 128 operations.
const BYTES_PER_TOKIO_BUDGET_UNIT: usize = 16 * 1024;

/// The batches of a response that have yet to be written.
#[derive(Debug, Clone)]
pub struct RecordStream {
    files: Weak<SegmentFiles>,
    /// What is left of the piece that is being written.
    unsent: Bytes,
    /// The part of the segment file that has yet to be read.
    bytes: Range<u64>,
    /// The offsets of the batches in `bytes`.
    offsets: Range<Offset>,
    /// The size of the next batch, according to its unverified header.
    batch_bytes: usize,
    /// The log's leader epochs with their first offsets, against which each batch is checked.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Detects whether the log was truncated or rewritten after the read was planned.
    rewrites: RewriteWatch,
    /// Tracks the reads from this log's files.
    readers: Arc<Readers>,
    /// The pool of buffers into which pieces are read.
    buffers: Arc<Buffers>,
}

/// Why a read gave no batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadStop {
    /// The read has to be repeated on a thread that may block.
    WouldBlock,
    /// The segment was removed, truncated or rewritten.
    Moved,
    /// The next batch is unreadable, corrupt, empty or out of sequence.
    Irregular,
}

impl ReadPlan {
    /// Verifies the first batch, and leaves the others to a stream. It never waits for the device.
    /// After `None`, the batches have to come from [`Self::execute`]. `cursors` remembers where the
    /// connection's last responses ended.
    #[must_use]
    pub fn stream(&self, cursors: &Cursors) -> Option<OutgoingRecords> {
        let Source::Disk { epochs, .. } = &self.source else { return None };
        let BatchRange { view, bytes, first, next, cursor } = self.locate(cursors)?;
        let mut stream = RecordStream {
            files: Arc::downgrade(&view.files),
            unsent: Bytes::new(),
            bytes,
            offsets: first.base_offset..next,
            batch_bytes: first.total_bytes(),
            epochs: epochs.clone(),
            rewrites: self.rewrites.clone(),
            readers: Arc::clone(&self.readers),
            buffers: Arc::clone(&self.buffers),
        };
        // The first batch is read now, because consumers fail on a response that has bytes but no
        // whole batch. A response of at most one piece is read completely.
        let is_short = stream.unread() <= PIECE_BYTES;
        let wanted = if is_short { stream.unread() } else { stream.batch_bytes };
        let first = stream.read(wanted, wanted + BatchHeader::SIZE, false).ok()?;
        cursors.keep(cursor);
        Some(if is_short || stream.bytes.is_empty() {
            OutgoingRecords { first, rest: Vec::new(), next: Some(stream.offsets.start) }
        } else {
            OutgoingRecords { first, rest: vec![Part::Stream(Box::new(stream))], next: Some(next) }
        })
    }

    /// Whether [`Self::stream`] is likely to succeed.
    pub(crate) fn can_stream(&self) -> bool {
        let located = self.locate(&Cursors::default());
        located.is_some_and(|located| located.first.total_bytes() <= WORKER_BATCH_BYTES_MAX)
    }
}

/// Lets other tasks run now and then, while this one reads `bytes` on an async worker.
pub fn yield_for_bytes(bytes: usize) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        for _ in 0..bytes.min(WORKER_BATCH_BYTES_MAX) / BYTES_PER_TOKIO_BUDGET_UNIT {
            tokio::task::consume_budget().await;
        }
    })
}

impl RecordStream {
    /// The bytes that have yet to be written.
    pub fn bytes_left(&self) -> usize {
        self.unsent.len() + self.unread()
    }

    fn unread(&self) -> usize {
        (self.bytes.end - self.bytes.start) as usize
    }

    /// Writes all that is left, and counts `left` down by it. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// Socket errors, and `TimedOut` if it or the disk makes no progress for `stall_max`.
    pub fn write_to<'a>(
        &'a mut self,
        socket: &'a mut (dyn AsyncWrite + Unpin + Send),
        left: &'a AtomicUsize,
        stall_max: Duration,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            while self.bytes_left() > 0 {
                if self.unsent.is_empty() {
                    self.unsent = timeout(stall_max, self.next_piece()).await?;
                }
                let written = timeout(stall_max, socket.write(&self.unsent)).await??;
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                left.fetch_sub(written, Ordering::Relaxed);
                // Once the piece is sent, this slice is empty and returns the buffer to the pool,
                // so the next piece reuses it while it is still in the CPU's cache.
                self.unsent = self.unsent.slice(written..);
            }
            Ok(())
        })
    }

    /// The next piece, which is never empty while bytes are unread.
    async fn next_piece(&mut self) -> Bytes {
        let wanted = PIECE_BYTES;
        yield_for_bytes(self.batch_bytes.max(wanted).min(self.unread())).await;
        // The capacity is rounded up to a multiple of `2 * PIECE_BYTES`, so that pieces need only a
        // few different sizes, and can reuse each other's pooled buffers.
        let batch_bytes = self.batch_bytes.min(self.unread());
        let capacity = (batch_bytes + BatchHeader::SIZE).next_multiple_of(2 * wanted);
        let mut piece = self.read(wanted, capacity, false);
        if piece == Err(ReadStop::WouldBlock) {
            let mut stream = self.clone();
            let read = move || (stream.read(wanted, capacity, true), stream);
            if let Some(done) = spawn::blocking("streamed read", read).await {
                (piece, *self) = done;
            }
        }
        piece.unwrap_or_else(|stop| self.pad(stop))
    }

    /// Reads and verifies whole batches, until they have `wanted` bytes. The buffer's `capacity`
    /// must hold `wanted` bytes, and also the next batch with the header after it.
    fn read(&mut self, wanted: usize, capacity: usize, may_wait: bool) -> Result<Bytes, ReadStop> {
        let files = self.files.upgrade().ok_or(ReadStop::Moved)?;
        let file = match may_wait {
            true => files.log().map_err(|_| ReadStop::Moved)?,
            false if self.batch_bytes > WORKER_BATCH_BYTES_MAX => return Err(ReadStop::WouldBlock),
            false => files.if_open(FileKind::Log).ok_or(ReadStop::WouldBlock)?,
        };
        let is_pooled = capacity >= PIECE_BYTES;
        let mut buffer =
            is_pooled.then(|| self.buffers.take(capacity)).flatten().unwrap_or_default();
        if buffer.len() < capacity {
            buffer.resize(capacity, 0);
        }
        let verified = self.fill(&mut buffer[..capacity], wanted, |part, position| {
            let count = match may_wait {
                true => file.read_at(part, position).ok(),
                false => file.read_resident_at(part, position),
            };
            count == Some(part.len())
        });
        let piece = if is_pooled { self.buffers.lend(buffer) } else { Bytes::from(buffer) };
        // A rewrite is announced before it changes a byte, so a check after the read catches any
        // that could have affected it. A `Mutant` is a deliberate bug that only tests turn on.
        if self.rewrites.has_changed() && !Mutant::StreamIgnoresMoves.is_active() {
            return Err(ReadStop::Moved);
        }
        if verified.has_read_failed {
            files.note_page_cache_miss();
        }
        if verified.bytes == 0 {
            let is_final = may_wait || !verified.has_read_failed;
            return Err(if is_final { ReadStop::Irregular } else { ReadStop::WouldBlock });
        }
        let read = self.bytes.start..self.bytes.start + verified.bytes as u64;
        self.bytes.start = read.end;
        self.offsets.start = verified.next;
        self.batch_bytes = verified.next_bytes;
        files.note_access(read, Access::Read, &self.readers);
        Ok(piece.slice(..verified.bytes))
    }

    /// Fills the buffer through `read`, and stops before the first batch that must not be sent.
    fn fill(
        &self,
        buffer: &mut [u8],
        wanted: usize,
        read: impl Fn(&mut [u8], u64) -> bool,
    ) -> VerifiedPrefix {
        let left = self.unread();
        let mut filled = 0;
        let mut verified = VerifiedPrefix {
            bytes: 0,
            next: self.offsets.start,
            next_bytes: self.batch_bytes,
            has_read_failed: false,
        };
        while verified.bytes < wanted.min(left) {
            let end = verified.bytes + verified.next_bytes;
            // The next batch's header is read too, so that the following read knows that batch's
            // size.
            let needed = (end + BatchHeader::SIZE).min(left);
            if end > left || needed > buffer.len() {
                break;
            }
            if needed > filled {
                let upto = needed.max(wanted).min(left);
                if !read(&mut buffer[filled..upto], self.bytes.start + filled as u64) {
                    verified.has_read_failed = true;
                    break;
                }
                filled = upto;
            }
            let Some(next) = self.verify(&buffer[verified.bytes..end], verified.next) else {
                break;
            };
            let successor = BatchHeader::parse(&buffer[end..needed]);
            verified.bytes = end;
            verified.next = next;
            verified.next_bytes = successor.map_or(0, |header| header.total_bytes());
        }
        verified
    }

    /// The offset after `batch`, if it is whole and right for a consumer that is at `offset`.
    fn verify(&self, batch: &[u8], offset: Offset) -> Option<Offset> {
        let header = match Mutant::StreamUnchecked.is_active() {
            false => BatchHeader::parse_checked(batch).ok()?,
            true => BatchHeader::parse(batch).ok()?,
        };
        // The checksum covers neither the base offset, nor the length, nor the leader epoch.
        let is_right = header.base_offset == offset
            && header.total_bytes() == batch.len()
            && epoch_of(&self.epochs, &header).is_none_or(|epoch| epoch == header.leader_epoch)
            && header.next_offset() <= self.offsets.end
            && header.record_count > 0;
        is_right.then(|| header.next_offset())
    }

    /// Ends the stream early, and returns padding for all the bytes that it has yet to read.
    fn pad(&mut self, stop: ReadStop) -> Bytes {
        let files = self.files.upgrade();
        if let Some(files) = files.as_ref().filter(|_| stop == ReadStop::Irregular) {
            // The segment is not streamed again. Otherwise each fetch that reaches the irregular
            // batch would be padded too.
            files.mark_unstreamable();
        }
        let path = files.map(|files| files.path(FileKind::Log));
        let offset = self.offsets.start;
        purlin_base::info!(?path, %offset, cause = ?stop, "a fetch response ends early");
        let padding = padding(offset, self.unread());
        self.bytes.start = self.bytes.end;
        padding
    }
}

/// The batches at the start of a buffer that may be sent.
struct VerifiedPrefix {
    bytes: usize,
    /// The offset after them.
    next: Offset,
    /// The size that the header after them claims, or 0.
    next_bytes: usize,
    /// Whether they end because a read failed.
    has_read_failed: bool,
}

/// Builds padding that looks like the first `bytes` of a longer batch at `offset`, as a Kafka
/// broker sends at a fetch's size limit. Its only record is incomplete too, because some clients
/// decode records before they check a batch's length. Plain zeros would parse as messages of the
/// oldest format.
fn padding(offset: Offset, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(TimestampMs(0), None, Some(&vec![0; bytes]), &[]);
    let mut batch = Vec::from(builder.build());
    BatchHeader::stamp(&mut batch, offset, LeaderEpoch::NONE);
    batch.truncate(bytes);
    Bytes::from(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::records::{BatchError, BatchIter};

    #[test]
    fn padding_of_any_length_is_one_incomplete_batch() {
        for bytes in (1..200).chain([70_000]) {
            let padding = padding(Offset(7), bytes);
            assert_eq!(padding.len(), bytes);
            let batches: Vec<_> = BatchIter::new(&padding).collect();
            assert!(matches!(batches[..], [Err(BatchError::Truncated { .. })]), "{batches:?}");
        }
    }
}
