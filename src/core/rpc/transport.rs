//! Carries the frames (messages) of a connection between nodes over a socket, as the stream and
//! sink that tarpc works on.
//!
//! Each side sends a ping when it has nothing else to send. It ends the connection if it receives
//! nothing for `RPC_SILENCE_MS_MAX`, or can write nothing for `RPC_WRITE_STALL_MS_MAX`. Both sides
//! thus close a half-open connection, even an idle one.
//!
//! A broken connection is a stream that ends; [`CloseSignal`] says why.

use super::frame::{Frame, FrameReader, FrameWriter, Kind};
use super::frame_semaphore::FrameSemaphore;
use super::service::{Incoming, Outgoing};
use crate::limits::{RPC_PING_MS, RPC_SILENCE_MS_MAX, RPC_WRITE_STALL_MS_MAX};
use futures::{Sink, Stream};
use std::convert::Infallible;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep};

/// Bytes that may wait on a connection between nodes before no further message is queued.
const RPC_WRITE_QUEUE_BYTES_MAX: usize = 256 * 1024;

/// Records that a connection has ended, and why. The transport and its owner share it.
#[derive(Debug, Clone, Default)]
pub(super) struct CloseSignal(Arc<CloseState>);

#[derive(Debug, Default)]
struct CloseState {
    reason: OnceLock<String>,
    notify: Notify,
}

impl CloseSignal {
    /// Why the connection ended; `None` while it is open.
    pub(super) fn reason(&self) -> Option<&str> {
        self.0.reason.get().map(String::as_str)
    }

    /// Waits for the end.
    pub(super) async fn wait(&self) {
        let notified = self.0.notify.notified();
        if self.reason().is_none() {
            notified.await;
        }
    }

    pub(super) fn set(&self, reason: String) {
        // The first reason is the cause; what follows are its consequences.
        let _ = self.0.reason.set(reason);
        self.0.notify.notify_waiters();
    }
}

/// A connection after its handshake. `In` comes from the other side, `Out` goes there.
pub(super) struct Transport<Io, In, Out> {
    io: Io,
    reader: FrameReader,
    /// Makes the node's connections receive huge frames one at a time, to bound its memory.
    frame_semaphore: FrameSemaphore,
    writer: FrameWriter,
    /// The most bytes of a frame in either direction.
    length_max: usize,
    ping_timer: Pin<Box<Sleep>>,
    /// Ping intervals since a byte was received.
    silent_intervals: u64,
    /// Ping intervals for which queued bytes have not moved.
    stalled_intervals: u64,
    /// Whether anything was written in this ping interval.
    has_written: bool,
    close_signal: CloseSignal,
    types: PhantomData<fn(Out) -> In>,
}

const PING_INTERVAL: Duration = Duration::from_millis(RPC_PING_MS);

impl<Io: AsyncRead + AsyncWrite + Unpin, In, Out> Transport<Io, In, Out> {
    /// Carries frames of up to `length_max` bytes over `io`.
    pub(super) fn new(io: Io, length_max: usize, close_signal: CloseSignal) -> Self {
        Self {
            io,
            reader: FrameReader::new(length_max),
            frame_semaphore: FrameSemaphore::default(),
            writer: FrameWriter::default(),
            length_max,
            ping_timer: Box::pin(sleep(PING_INTERVAL)),
            silent_intervals: 0,
            stalled_intervals: 0,
            has_written: false,
            close_signal,
            types: PhantomData,
        }
    }

    /// Makes the transport wait for `frame_semaphore` before it receives a huge frame.
    pub(super) fn with_frame_semaphore(self, frame_semaphore: FrameSemaphore) -> Self {
        Self { frame_semaphore, ..self }
    }

    /// Whether a part of a large frame has arrived.
    pub(super) fn is_receiving(&self) -> bool {
        self.reader.arriving_bytes() > 0
    }

    /// Whether the write queue has reached its limit.
    pub(super) fn is_full(&self) -> bool {
        self.writer.bytes() >= RPC_WRITE_QUEUE_BYTES_MAX
    }

    /// Ends the stream at its next poll.
    fn close_with(&mut self, reason: impl std::fmt::Display, cx: &mut Context<'_>) {
        self.close_signal.set(reason.to_string());
        cx.waker().wake_by_ref();
    }

    /// Responds to a call that only a newer release knows, by declining it. Other calls on the
    /// connection are unaffected.
    fn decline_unknown(&mut self, request: &Frame, cx: &mut Context<'_>) {
        if self.is_full() {
            return self.close_with("the peer sends unknown calls and reads no responses", cx);
        }
        let call = request.call;
        let id = request.id;
        let head = format!("call {call} is unknown to this node; upgrade it").into();
        self.writer.push(Frame { kind: Kind::Declined, call, id, head, ..Frame::ping() });
        let _ = self.poll_send(cx);
        cx.waker().wake_by_ref();
    }

    /// Writes and flushes the queued frames. It is also ready once the connection has ended.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.close_signal.reason().is_some() {
            return Poll::Ready(());
        }
        let before = self.writer.bytes();
        let outcome = self.writer.poll_write(&mut self.io, cx);
        if self.writer.bytes() < before {
            self.has_written = true;
            self.stalled_intervals = 0;
        }
        // The stream is flushed too, because TLS buffers the encrypted bytes that the socket did
        // not take.
        let outcome = match outcome {
            Poll::Ready(Ok(())) => Pin::new(&mut self.io).poll_flush(cx),
            other => other,
        };
        match outcome {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Ok(())) => Poll::Ready(()),
            Poll::Ready(Err(error)) => {
                self.close_with(describe(&error), cx);
                Poll::Ready(())
            }
        }
    }

    /// The next frame that is not a ping; `None` once the connection has ended.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        loop {
            match self.reader.next_frame() {
                Ok(Some(frame)) if frame == Frame::ping() => continue,
                Ok(Some(frame)) => return Poll::Ready(Some(self.frame_semaphore.pass(frame))),
                Ok(None) => {}
                Err(error) => {
                    self.close_with(error, cx);
                    return Poll::Ready(None);
                }
            }
            ready!(self.frame_semaphore.poll_admit(self.reader.arriving_bytes(), cx));
            match self.reader.poll_fill(&mut self.io, cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(0)) => {
                    self.close_with("the other side closed the connection", cx);
                    return Poll::Ready(None);
                }
                Poll::Ready(Ok(_)) => self.silent_intervals = 0,
                Poll::Ready(Err(error)) => {
                    self.close_with(describe(&error), cx);
                    return Poll::Ready(None);
                }
            }
        }
    }

    /// Sends pings and checks the timeouts. An interval counts as silent only with
    /// `has_read_all_input`. If this side was not reading, the other side's pings may be waiting in
    /// the socket.
    fn poll_ping_timer(&mut self, cx: &mut Context<'_>, has_read_all_input: bool) {
        while self.ping_timer.as_mut().poll(cx).is_ready() {
            self.ping_timer.as_mut().reset(Instant::now() + PING_INTERVAL);
            if has_read_all_input {
                self.silent_intervals += 1;
                // The connection is idle, so it frees its spare buffers.
                if self.silent_intervals > 1 {
                    self.reader.release_spare_buffers();
                }
            }
            if self.writer.bytes() > 0 {
                self.stalled_intervals += 1;
            } else if !std::mem::take(&mut self.has_written) {
                self.writer.push(Frame::ping());
                let _ = self.poll_send(cx);
            }
            if self.silent_intervals * RPC_PING_MS >= RPC_SILENCE_MS_MAX {
                self.close_with(format!("nothing was heard for {RPC_SILENCE_MS_MAX} ms"), cx);
            } else if self.stalled_intervals * RPC_PING_MS >= RPC_WRITE_STALL_MS_MAX {
                self.close_with(format!("nothing was taken for {RPC_WRITE_STALL_MS_MAX} ms"), cx);
            }
        }
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "the connection was reset".to_owned()
        }
        // This is an ordinary close, because nodes send no TLS close_notify. They need none, since
        // each frame's length reveals a truncation.
        io::ErrorKind::UnexpectedEof => "the other side closed the connection".to_owned(),
        _ => error.to_string(),
    }
}

impl<Io, In, Out> Stream for Transport<Io, In, Out>
where
    Io: AsyncRead + AsyncWrite + Unpin,
    In: Incoming,
{
    type Item = Result<In, Infallible>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.close_signal.reason().is_some() {
            return Poll::Ready(None);
        }
        match this.poll_frame(cx) {
            Poll::Ready(Some(frame)) if In::is_unknown_call(&frame) => {
                this.decline_unknown(&frame, cx);
                Poll::Pending
            }
            Poll::Ready(Some(frame)) => match In::from_frame(frame) {
                Ok(message) => Poll::Ready(Some(Ok(message))),
                Err(error) => {
                    this.close_with(error, cx);
                    Poll::Ready(None)
                }
            },
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => {
                this.poll_ping_timer(cx, !this.frame_semaphore.is_waiting());
                if this.close_signal.reason().is_some() { Poll::Ready(None) } else { Poll::Pending }
            }
        }
    }
}

impl<Io, In, Out> Sink<Out> for Transport<Io, In, Out>
where
    Io: AsyncRead + AsyncWrite + Unpin,
    Out: Outgoing,
{
    type Error = Infallible;

    fn poll_ready(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        let this = self.get_mut();
        if this.is_full() {
            let _ = this.poll_send(cx);
        }
        let full = this.is_full();
        if full {
            // A task that waits here may not read meanwhile, so pings must be sent from here too.
            this.poll_ping_timer(cx, false);
        }
        if full && this.close_signal.reason().is_none() {
            Poll::Pending
        } else {
            Poll::Ready(Ok(()))
        }
    }

    fn start_send(self: Pin<&mut Self>, message: Out) -> Result<(), Infallible> {
        let this = self.get_mut();
        if this.close_signal.reason().is_some() {
            // The connection has ended, so the message is dropped. Only `into_frame` marks a call
            // as sent, so its caller learns that it was never sent.
            return Ok(());
        }
        let Some(frame) = message.into_frame() else { return Ok(()) };
        let length = frame.length();
        if length > this.length_max {
            // Requests are measured before they get here, so this is a handler's oversized
            // response. The connection is closed, because dropping the response would leave the
            // caller waiting, and declining the call would suggest that it had no effect.
            purlin_base::error!(length, this.length_max, "a response exceeds the frame limit");
            this.close_signal.set(format!("a response of {length} bytes exceeds the frame limit"));
            return Ok(());
        }
        this.writer.push(frame);
        Ok(())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.get_mut().poll_send(cx).map(Ok)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        let this = self.get_mut();
        if this.poll_send(cx).is_pending() {
            return Poll::Pending;
        }
        // A failed shutdown is ignored, because dropping the transport closes the socket.
        Pin::new(&mut this.io).poll_shutdown(cx).map(|_| Ok(()))
    }
}
