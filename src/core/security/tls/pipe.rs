//! An in-memory byte stream that stands in for a TCP connection within one process. It takes no
//! file descriptor, and has no buffer while it is idle.

use bytes::{Buf as _, Bytes};
use purlin_base::env::sync::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// One end of a connection.
#[derive(Debug)]
pub struct Pipe {
    pub reader: PipeReader,
    pub writer: PipeWriter,
}

/// A pipe's reading half. After it is dropped, the other end's writes fail.
#[derive(Debug)]
pub struct PipeReader(Arc<Mutex<Queue>>);

/// A pipe's writing half. After it is dropped, the other end still reads what was written.
#[derive(Debug)]
pub struct PipeWriter(Arc<Mutex<Queue>>);

/// The bytes that were written in one direction and not yet read.
#[derive(Debug, Default)]
struct Queue {
    chunks: VecDeque<Bytes>,
    /// The total length of `chunks`.
    bytes: usize,
    is_closed: bool,
    /// The task to wake: a reader that found the queue empty, or a writer that found it full.
    waiter: Option<Waker>,
}

impl Queue {
    fn wake(&mut self) {
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.wake();
    }

    /// Waits until the queue has bytes or is closed. It then wakes a waiting writer, because the
    /// caller is about to make room.
    fn poll_readable(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.chunks.is_empty() && !self.is_closed {
            self.waiter = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.wake();
        Poll::Ready(())
    }

    fn poll_push(
        &mut self,
        context: &Context<'_>,
        chunk: impl FnOnce() -> Bytes,
    ) -> Poll<io::Result<usize>> {
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.bytes >= Pipe::CHUNK_BYTES_MAX {
            self.waiter = Some(context.waker().clone());
            return Poll::Pending;
        }
        let chunk = chunk();
        let length = chunk.len();
        if length > 0 {
            self.bytes += length;
            self.chunks.push_back(chunk);
            self.wake();
        }
        Poll::Ready(Ok(length))
    }
}

impl Pipe {
    /// The most bytes that one write accepts. A writer waits while this much is unread.
    pub const CHUNK_BYTES_MAX: usize = 64 * 1024;

    /// Creates the two ends of a connection.
    pub fn pair() -> (Self, Self) {
        let inbound = Arc::default();
        let outbound = Arc::default();
        let first = Self {
            reader: PipeReader(Arc::clone(&inbound)),
            writer: PipeWriter(Arc::clone(&outbound)),
        };
        (first, Self { reader: PipeReader(outbound), writer: PipeWriter(inbound) })
    }
}

impl PipeReader {
    /// Returns the bytes of the other end's next write, without copying them, or `None` once the
    /// pipe is closed and empty.
    pub async fn receive(&mut self) -> Option<Bytes> {
        poll_fn(|context| {
            let mut queue = self.0.lock();
            ready!(queue.poll_readable(context));
            Poll::Ready(queue.chunks.pop_front().inspect(|chunk| queue.bytes -= chunk.len()))
        })
        .await
    }
}

impl PipeWriter {
    /// Writes a whole chunk without copying it. It is meant for chunks from `PipeReader::receive`,
    /// which are within the size limit already.
    pub async fn send(&mut self, mut chunk: Bytes) -> io::Result<usize> {
        poll_fn(|context| self.0.lock().poll_push(context, || std::mem::take(&mut chunk))).await
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        self.0.lock().close();
    }
}

impl Drop for PipeWriter {
    fn drop(&mut self) {
        self.0.lock().close();
    }
}

impl AsyncRead for PipeReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let queue = &mut *self.0.lock();
        ready!(queue.poll_readable(context));
        while let Some(chunk) = queue.chunks.front_mut() {
            let length = chunk.len().min(buffer.remaining());
            buffer.put_slice(&chunk[..length]);
            queue.bytes -= length;
            if length < chunk.len() {
                chunk.advance(length);
                break;
            }
            queue.chunks.pop_front();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PipeWriter {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_push(context, || {
            let length =
                slices.iter().map(|slice| slice.len()).sum::<usize>().min(Pipe::CHUNK_BYTES_MAX);
            let mut chunk = Vec::with_capacity(length);
            for slice in slices {
                chunk.extend_from_slice(&slice[..slice.len().min(length - chunk.len())]);
            }
            chunk.into()
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().close();
        Poll::Ready(Ok(()))
    }
}
