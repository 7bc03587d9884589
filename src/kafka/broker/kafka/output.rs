//! Writes a connection's responses to its socket, from memory and from streams of records.
//!
//! A *stream* is a run of batches that is read from the log only as it is written to the socket.
//! The *tail cache* holds recently appended batches in memory, and responses share those without a
//! copy.
//!
//! Invariants:
//! - A stream is read only when everything before it is written, so only one piece of one stream is
//!   in memory at a time.
//! - A slow reader keeps no batch of the tail cache for long. Such a batch can hold the memory of
//!   the whole request that brought it, which the response has not reserved.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use smallvec::SmallVec;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::time::{error::Elapsed, timeout};

use crate::limits;
use purlin_storage::Part;

/// Slices that one write takes at most (the kernel's own bound is 1,024).
pub(super) const WRITE_SLICES_MAX: usize = 64;

/// How long a response that is being written may share batches with the tail cache. After that, it
/// copies them.
const TAIL_CACHE_SHARING_MAX: Duration = Duration::from_secs(1);

/// Records that are counted in a response's length fields, but are not among its encoded chunks.
#[derive(Debug)]
pub(super) struct DeferredRecords {
    /// The number of chunks that come before them.
    position: usize,
    pub(super) parts: Vec<Part>,
}

impl DeferredRecords {
    /// Says where each partition's deferred records go among the encoded chunks. `remaining_parts`
    /// has the records by partition. Its non-empty entries are paired with `positions`, in order.
    pub(super) fn at(positions: &[usize], remaining_parts: Vec<Vec<Part>>) -> Vec<Self> {
        let remaining_parts = remaining_parts.into_iter().filter(|parts| !parts.is_empty());
        positions
            .iter()
            .zip(remaining_parts)
            .map(|(&position, parts)| Self { position, parts })
            .collect()
    }
}

/// The bytes that a connection has yet to write.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// What can be written at once.
    ready: VecDeque<Bytes>,
    /// The parts that follow `ready`. The first of them is always a stream.
    later: VecDeque<Part>,
    /// Whether the output may hold batches that it shares with the tail cache.
    shares_tail_cache: bool,
}

impl Output {
    /// Adds a response.
    pub(super) fn push(&mut self, chunks: Vec<Bytes>, deferred: Vec<DeferredRecords>) {
        let mut chunks = chunks.into_iter();
        let mut pushed = 0;
        for DeferredRecords { position, parts } in deferred {
            for chunk in chunks.by_ref().take(position - pushed) {
                self.push_part(Part::Memory(chunk));
            }
            pushed = position;
            for part in parts {
                self.shares_tail_cache |= matches!(part, Part::Memory(_));
                self.push_part(part);
            }
        }
        for chunk in chunks {
            self.push_part(Part::Memory(chunk));
        }
    }

    fn push_part(&mut self, part: Part) {
        match part {
            Part::Memory(chunk) if chunk.is_empty() => {}
            Part::Memory(chunk) if self.later.is_empty() => self.ready.push_back(chunk),
            part => self.later.push_back(part),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let ready: usize = self.ready.iter().map(Bytes::len).sum();
        ready + self.later.iter().map(Part::bytes).sum::<usize>()
    }

    /// Writes everything, and subtracts the written bytes from `left`. Fails after `stall_max`
    /// without progress.
    pub(super) async fn write(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin + Send),
        left: &AtomicUsize,
        stall_max: Duration,
    ) -> io::Result<()> {
        if std::mem::take(&mut self.shares_tail_cache) {
            // The future is boxed, because every connection's task would otherwise grow by its
            // size.
            match Box::pin(timeout(
                TAIL_CACHE_SHARING_MAX,
                self.write_parts(socket, left, stall_max),
            ))
            .await
            {
                Ok(written) => return written,
                Err(_) => self.unshare(),
            }
        }
        self.write_parts(socket, left, stall_max).await
    }

    /// Writes all parts. It is cancel-safe, so [`Self::write`] can resume it after a timeout.
    async fn write_parts(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin + Send),
        left: &AtomicUsize,
        stall_max: Duration,
    ) -> io::Result<()> {
        loop {
            while !self.ready.is_empty() {
                let write = poll_fn(|context| {
                    let slices = self.ready.iter().take(WRITE_SLICES_MAX);
                    let slices: SmallVec<_, WRITE_SLICES_MAX> =
                        slices.map(|chunk| IoSlice::new(chunk)).collect();
                    Pin::new(&mut *socket).poll_write_vectored(context, &slices)
                });
                let written = timeout(stall_max, write).await.map_err(stalled)??;
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                left.fetch_sub(written, Relaxed);
                self.advance(written);
            }
            let Some(Part::Stream(stream)) = self.later.front_mut() else { break };
            stream.write_to(socket, left, stall_max).await?;
            self.end_stream();
        }
        self.ready.shrink_to(limits::CONNECTION_ROWS_KEPT);
        self.later.shrink_to(0);
        timeout(stall_max, socket.flush()).await.map_err(stalled)?
    }

    /// Drops the first stream, and makes ready what follows it.
    fn end_stream(&mut self) {
        self.later.pop_front();
        while let Some(Part::Memory(chunk)) = self.later.front_mut() {
            self.ready.push_back(std::mem::take(chunk));
            self.later.pop_front();
        }
    }

    /// Removes the first `written` bytes from `ready`.
    fn advance(&mut self, mut written: usize) {
        while let Some(front) = self.ready.front_mut() {
            if written < front.len() {
                return front.advance(written);
            }
            written -= front.len();
            self.ready.pop_front();
        }
    }

    /// Copies every chunk in memory, so that none keeps a buffer of the tail cache alive.
    fn unshare(&mut self) {
        let later = self.later.iter_mut().filter_map(|part| match part {
            Part::Memory(chunk) => Some(chunk),
            Part::Stream(_) => None,
        });
        for chunk in self.ready.iter_mut().chain(later) {
            *chunk = Bytes::copy_from_slice(chunk);
        }
    }
}

fn stalled(_: Elapsed) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_gets_shared_batches_in_order_and_does_not_keep_them() {
        let batch = Bytes::from(b"batch".to_vec());
        let shared =
            |position| DeferredRecords { position, parts: vec![Part::Memory(batch.clone())] };
        let mut output = Output::default();
        let chunks = ["<", "a", "b", ">"].map(Bytes::from).to_vec();
        output.push(chunks, vec![shared(2), shared(3)]);
        let left = AtomicUsize::new(output.bytes());
        let (mut socket, mut client) = tokio::io::duplex(4);
        let read = async {
            tokio::time::sleep(TAIL_CACHE_SHARING_MAX / 2).await;
            assert!(!batch.is_unique());
            tokio::time::sleep(TAIL_CACHE_SHARING_MAX).await;
            assert!(batch.is_unique());
            let mut received = [0; 14];
            client.read_exact(&mut received).await.expect("all bytes");
            received
        };
        let (written, received) =
            tokio::join!(output.write(&mut socket, &left, TAIL_CACHE_SHARING_MAX * 9), read);
        written.expect("written");
        assert_eq!((&received, left.into_inner()), (b"<abatchbbatch>", 0));
    }
}
