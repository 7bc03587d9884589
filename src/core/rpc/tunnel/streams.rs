//! Multiplexes byte streams over one connection, with flow control for each stream.
//!
//! The connection, a *tunnel*, links two nodes. Each stream carries a connection that one of them
//! opens on behalf of an HTTP caller. A stream's *user* is the local code that reads and writes its
//! `Pipe`. *Credit* is the number of bytes that a side may still send.
//!
//! ```text
//! 0   kind    u8   1 open, 2 data, 3 credit, 4 close, 5 ping
//! 1   stream  u64  chosen by the node that dialled; 0 in pings
//! 9   length  u32  at most 64 KiB
//! 13  bytes        open: who calls, and for what; data: the next bytes
//! ```
//!
//! Invariant: a stream sends at most [`WINDOW_BYTES`] ahead of its reader, so one that stalls holds
//! up no other.

use crate::connection_table::CLOSED_LOCALLY;
use crate::tls::Socket;
use crate::transport::CloseSignal;
use bytes::{Buf as _, Bytes};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_security::tls::Pipe;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, mpsc};

const OPEN: u8 = 1;
const DATA: u8 = 2;
const CREDIT: u8 = 3;
const CLOSE: u8 = 4;
const PING: u8 = 5;

const HEADER_BYTES: usize = 13;
/// The credit with which each stream starts, and the most that it can have.
const WINDOW_BYTES: usize = 8 * Pipe::CHUNK_BYTES_MAX;
/// The number of further bytes that each credit frame allows its receiver to send.
const CREDIT_BYTES: usize = WINDOW_BYTES / 4;
const STREAMS_MAX: usize = 100_000;
const FRAMES_QUEUED_MAX: usize = 64;

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The tunnel closes after this many ping intervals in which no frame arrived.
const SILENT_INTERVALS_MAX: u32 = 10;
/// The tunnel closes after this many ping intervals without any stream.
const UNUSED_INTERVALS_MAX: u32 = 60;

pub(super) struct Frame {
    kind: u8,
    stream: u64,
    bytes: Bytes,
}

/// The callback for each stream that the peer opens. It gets the bytes of the open frame, and the
/// stream's pipe. It is `None` on the side that dialled, which accepts no streams.
type Accept<'a> = Option<&'a (dyn Fn(Bytes, Pipe) + Sync)>;

pub(super) struct Tunnel {
    /// The frames that wait to be written to the socket.
    outbox: mpsc::Sender<Frame>,
    streams: Mutex<BTreeMap<u64, Stream>>,
    /// The id of the next stream that this side opens. It also advances when the peer opens one, so
    /// that a change shows that the tunnel was used.
    next_stream: AtomicU64,
    /// How many ping intervals have begun since the last frame arrived from the peer.
    silent_intervals: AtomicU32,
    close_signal: CloseSignal,
}

struct Stream {
    /// The received bytes that wait for the stream's user. The flow control window bounds them.
    inbox: mpsc::Sender<Bytes>,
    flow: Arc<Flow>,
}

/// The flow control state of one stream.
struct Flow {
    /// One permit for each byte that this side may still send.
    credit: Semaphore,
    /// The bytes that have arrived, and for which no credit was returned yet.
    uncredited_bytes: AtomicUsize,
}

/// Ends a tunnel, and marks it as closed by this side. The peer is then not reported as
/// disconnected, because the end of a tunnel says nothing about its health.
pub(super) fn close(close_signal: &CloseSignal) {
    close_signal.set(CLOSED_LOCALLY.to_owned());
}

impl Tunnel {
    pub(super) fn new(close_signal: CloseSignal) -> (Arc<Self>, mpsc::Receiver<Frame>) {
        let (outbox, frames) = mpsc::channel(FRAMES_QUEUED_MAX);
        let next_stream = AtomicU64::new(1);
        let silent_intervals = AtomicU32::new(0);
        (
            Arc::new(Self {
                outbox,
                streams: Mutex::default(),
                next_stream,
                silent_intervals,
                close_signal,
            }),
            frames,
        )
    }

    /// Opens a stream, whose open frame carries `opening`. Returns `None` if the tunnel has ended
    /// or has too many streams, or if `opening` does not fit in a frame.
    pub(super) async fn open(self: &Arc<Self>, opening: Bytes) -> Option<Pipe> {
        let slot = self.outbox.reserve().await.ok();
        let slot = slot.filter(|_| opening.len() <= Pipe::CHUNK_BYTES_MAX)?;
        let stream = self.next_stream.fetch_add(1, Relaxed);
        let pipe = self.start_stream(stream)?;
        slot.send(Frame { kind: OPEN, stream, bytes: opening });
        Some(pipe)
    }

    /// Carries frames until the connection breaks, goes unused or is closed.
    pub(super) async fn run(
        self: &Arc<Self>,
        socket: Socket,
        outbox: mpsc::Receiver<Frame>,
        accept: Accept<'_>,
    ) {
        let (reader, writer) = tokio::io::split(socket);
        tokio::select! {
            _ = self.read(reader, accept) => {}
            _ = write(writer, outbox) => {}
            () = self.keep_alive() => {}
            () = self.close_signal.wait() => {}
        }
        close(&self.close_signal);
    }

    /// Sends pings. Returns when the peer has been silent, or the tunnel unused, for too long.
    async fn keep_alive(&self) {
        let mut unused_intervals = 0;
        while unused_intervals < UNUSED_INTERVALS_MAX
            && self.silent_intervals.fetch_add(1, Relaxed) < SILENT_INTERVALS_MAX
        {
            let next_stream_before = self.next_stream.load(Relaxed);
            tokio::time::sleep(PING_INTERVAL).await;
            let is_used = !self.streams.lock().is_empty()
                || next_stream_before != self.next_stream.load(Relaxed);
            unused_intervals = if is_used { 0 } else { unused_intervals + 1 };
            let _ = self.outbox.try_send(Frame { kind: PING, stream: 0, bytes: Bytes::new() });
        }
    }

    /// Returns when the connection breaks, or the peer violates the protocol.
    async fn read(self: &Arc<Self>, socket: ReadHalf<Socket>, accept: Accept<'_>) -> Option<()> {
        let mut socket = BufReader::with_capacity(Pipe::CHUNK_BYTES_MAX, socket);
        loop {
            let mut header = [0; HEADER_BYTES];
            socket.read_exact(&mut header).await.ok()?;
            let mut header = &header[..];
            let kind = header.get_u8();
            let stream = header.get_u64();
            let length = header.get_u32();
            let length =
                usize::try_from(length).ok().filter(|length| *length <= Pipe::CHUNK_BYTES_MAX)?;
            let mut bytes = vec![0; length];
            socket.read_exact(&mut bytes).await.ok()?;
            self.silent_intervals.store(0, Relaxed);
            match kind {
                OPEN => {
                    self.next_stream.fetch_add(1, Relaxed);
                    accept?(bytes.into(), self.start_stream(stream)?);
                }
                DATA | CREDIT => self.apply_stream_frame(kind, stream, bytes.into())?,
                CLOSE => drop(self.streams.lock().remove(&stream)),
                PING => {}
                _ => return None,
            }
        }
    }

    /// Applies a data or credit frame to its stream. Returns `None` if the peer violated the
    /// protocol.
    fn apply_stream_frame(&self, kind: u8, stream: u64, bytes: Bytes) -> Option<()> {
        let streams = self.streams.lock();
        // A frame for an unknown stream is ignored, because this side may just have closed the
        // stream.
        let Some(Stream { inbox, flow }) = streams.get(&stream) else { return Some(()) };
        if kind == CREDIT {
            flow.credit.add_permits(CREDIT_BYTES);
            return (flow.credit.available_permits() <= WINDOW_BYTES).then_some(());
        }
        let uncredited_bytes = flow.uncredited_bytes.fetch_add(bytes.len(), Relaxed) + bytes.len();
        (!bytes.is_empty() && uncredited_bytes <= WINDOW_BYTES).then(|| drop(inbox.try_send(bytes)))
    }

    /// Starts a stream, and returns its user's end.
    fn start_stream(self: &Arc<Self>, stream: u64) -> Option<Pipe> {
        let flow =
            Arc::new(Flow { credit: Semaphore::new(WINDOW_BYTES), uncredited_bytes: 0.into() });
        // The channel never fills, because each frame takes at least one byte of the window.
        let (inbox, arrivals) = mpsc::channel(WINDOW_BYTES);
        let (tunnel_end, user_end) = Pipe::pair();
        let mut streams = self.streams.lock();
        if streams.len() >= STREAMS_MAX || streams.contains_key(&stream) {
            return None;
        }
        streams.insert(stream, Stream { inbox, flow: Arc::clone(&flow) });
        drop(streams);
        let tunnel = Arc::clone(self);
        spawn::spawn("tunnel stream", async move {
            tunnel.pump(stream, tunnel_end, arrivals, &flow).await;
            tunnel.send(CLOSE, stream, Bytes::new()).await;
            tunnel.streams.lock().remove(&stream);
        });
        Some(user_end)
    }

    /// Copies in both directions, until one side has closed and its last bytes are passed on.
    async fn pump(
        &self,
        stream: u64,
        Pipe { mut reader, mut writer }: Pipe,
        mut arrivals: mpsc::Receiver<Bytes>,
        flow: &Flow,
    ) {
        let outward = async {
            while let Some(chunk) = reader.receive().await {
                flow.credit.acquire_many(chunk.len() as u32).await.ok()?.forget();
                self.send(DATA, stream, chunk).await;
            }
            Some(())
        };
        let inward = async {
            let mut delivered = 0;
            while let Some(chunk) = arrivals.recv().await {
                delivered += chunk.len();
                // The error is ignored, because a user that has closed its end may still have bytes
                // to send.
                let _ = writer.send(chunk).await;
                if delivered >= CREDIT_BYTES {
                    delivered -= CREDIT_BYTES;
                    flow.uncredited_bytes.fetch_sub(CREDIT_BYTES, Relaxed);
                    self.send(CREDIT, stream, Bytes::new()).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = inward => {}
            _ = outward => {}
            () = self.close_signal.wait() => {}
        }
    }

    async fn send(&self, kind: u8, stream: u64, bytes: Bytes) {
        // The error is ignored, because it means that the tunnel has ended, which ends the stream
        // too.
        let _ = self.outbox.send(Frame { kind, stream, bytes }).await;
    }
}

async fn write(
    socket: WriteHalf<Socket>,
    mut outbox: mpsc::Receiver<Frame>,
) -> std::io::Result<()> {
    let mut socket = BufWriter::with_capacity(HEADER_BYTES + Pipe::CHUNK_BYTES_MAX, socket);
    while let Some(Frame { kind, stream, bytes }) = outbox.recv().await {
        let mut header = [kind; HEADER_BYTES];
        header[1..9].copy_from_slice(&stream.to_be_bytes());
        header[9..].copy_from_slice(&(bytes.len() as u32).to_be_bytes());
        socket.write_all(&header).await?;
        socket.write_all(&bytes).await?;
        if outbox.is_empty() {
            socket.flush().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
