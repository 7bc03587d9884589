//! The bytes that a connection has yet to write, from memory or from the page cache.

use crate::env::splice::Pages;
use crate::limits;
use crate::security::tls::WriteHalf;
use bytes::{Buf as _, Bytes};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncWrite as _, Interest};
use tokio::net::TcpStream;

/// Slices that one write takes at most (the kernel's own bound is 1,024).
pub(super) const WRITE_SLICES_MAX: usize = 64;

enum Chunk {
    Memory(Bytes),
    Spliced(Pages),
}

/// No chunk is empty.
#[derive(Default)]
pub(super) struct Output(VecDeque<Chunk>);

impl Output {
    /// Each empty chunk stands for the next of `spliced`.
    pub(super) fn push(&mut self, chunks: Vec<Bytes>, spliced: Vec<Pages>) {
        let mut spliced = spliced.into_iter().map(Chunk::Spliced);
        self.0.extend(chunks.into_iter().filter_map(|bytes| {
            if bytes.is_empty() { spliced.next() } else { Some(Chunk::Memory(bytes)) }
        }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        let size = |chunk: &Chunk| match chunk {
            Chunk::Memory(bytes) => bytes.len(),
            Chunk::Spliced(pages) => pages.remaining(),
        };
        self.0.iter().map(size).sum()
    }

    pub(super) fn shrink(&mut self) {
        self.0.shrink_to(limits::CONNECTION_ROWS_KEPT);
    }

    /// Writes and removes some bytes from the front, and returns how many.
    pub(super) fn poll_write(
        &mut self,
        socket: &mut WriteHalf,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if let Some(Chunk::Spliced(pages)) = self.0.front_mut() {
            let socket = socket.plain().expect("invariant: nothing is spliced for TLS");
            let sent = ready!(poll_splice(pages, socket, context));
            if pages.remaining() == 0 {
                self.0.pop_front();
            }
            return Poll::Ready(sent);
        }
        let slices = self.0.iter().take(WRITE_SLICES_MAX).map_while(|chunk| match chunk {
            Chunk::Memory(bytes) => Some(IoSlice::new(bytes)),
            Chunk::Spliced(_) => None,
        });
        let slices: SmallVec<[_; WRITE_SLICES_MAX]> = slices.collect();
        let written = ready!(Pin::new(socket).poll_write_vectored(context, &slices))?;
        drop(slices);
        self.advance(written);
        Poll::Ready(Ok(written))
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(Chunk::Memory(front)) = self.0.front_mut() {
            if written < front.len() {
                return front.advance(written);
            }
            written -= front.len();
            self.0.pop_front();
        }
    }
}

fn poll_splice(
    pages: &mut Pages,
    socket: &TcpStream,
    context: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    use io::ErrorKind::{Interrupted, WouldBlock};
    loop {
        ready!(socket.poll_write_ready(context))?;
        match socket.try_io(Interest::WRITABLE, || pages.send(socket)) {
            Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => {}
            sent => return Poll::Ready(sent),
        }
    }
}
