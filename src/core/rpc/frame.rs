//! The frames that carry calls after the handshake, on Raft, control and bulk connections.
//!
//! ```text
//! 0   length       u32  bytes that follow, at least 18
//! 4   kind         u8   1 request, 2 cancel, 3 response, 4 declined, 5 ping
//! 5   call         u8   the number of the call within its service; 0 in cancels and pings
//! 6   id           u64  which request; a response has its request's. 0 in pings
//! 14  deadline_ms  u32  requests: how long the caller waits from now on; else 0
//! 18  head_length  u32
//! 22  head              the encoded payload; of a decline, the reason in UTF-8
//! ..  raw               the rest of the frame: raw bytes of the payload
//! ```
//!
//! All numbers are big-endian.
//!
//! Invariants:
//! - Memory grows with the bytes that arrived, never with a length that was only announced.
//! - A small frame is copied into an allocation of its own size, so a slice of it keeps no other
//!   frame in memory.
//! - A large frame has one buffer of its own, and its payload's bytes are slices of it. While the
//!   connection is busy, the buffer is reused once the last slice is dropped.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use purlin_base::env::buffers::Buffers;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

/// Frames up to this size share the connection's read buffer. Larger frames get a buffer each.
const RPC_READ_CHUNK_BYTES: usize = 16 * 1024;
/// How many bytes the buffer of a large frame may reserve beyond those that have arrived. Once more
/// than this has arrived, the buffer doubles instead.
pub const RPC_FRAME_BYTES_AHEAD_MAX: usize = 1024 * 1024;
/// The most bytes of buffers that a busy connection keeps for reuse.
const RPC_KEPT_BUFFER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most buffers in one vectored write.
const RPC_IOVECS_MAX: usize = 64;

/// The size of a frame's fixed fields, from `length` through `head_length`.
const HEADER_BYTES: usize = 22;
/// Bytes of the length field.
const LENGTH_BYTES: usize = 4;
/// A head (the encoded payload) up to this size is copied after its header, so that a small frame
/// is one piece.
const COPIED_HEAD_BYTES_MAX: usize = 4096;

/// The type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A call.
    Request,
    /// The caller no longer waits for the response.
    Cancel,
    /// The response to a call.
    CallResponse,
    /// The call was not carried out; the head says why.
    Declined,
    /// A keep-alive, which a side sends when it has nothing else to send.
    Ping,
}

impl Kind {
    fn number(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::Cancel => 2,
            Self::CallResponse => 3,
            Self::Declined => 4,
            Self::Ping => 5,
        }
    }

    fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Request),
            2 => Some(Self::Cancel),
            3 => Some(Self::CallResponse),
            4 => Some(Self::Declined),
            5 => Some(Self::Ping),
            _ => None,
        }
    }
}

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The type of the frame.
    pub kind: Kind,
    /// The number of the call within its service.
    pub call: u8,
    /// The id of the request, which its response repeats.
    pub id: u64,
    /// How long the caller waits, in milliseconds.
    pub deadline_ms: u32,
    /// The encoded payload.
    pub head: Bytes,
    /// The raw bytes after the head. They may be in several pieces when written, and are in one
    /// when read.
    pub raw: Vec<Bytes>,
}

/// What is wrong with bytes that should be a frame. The connection ends with it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The announced length is outside of the bounds.
    #[error("a frame of {length} bytes was announced, of at most {length_max}")]
    Length {
        /// What was announced.
        length: usize,
        /// The bound for this class of connection.
        length_max: usize,
    },
    /// The contents of the frame are invalid.
    #[error("a frame is malformed: {0}")]
    Malformed(&'static str),
}

impl Frame {
    /// A frame that only shows that this side is alive.
    #[must_use]
    pub fn ping() -> Self {
        Self { kind: Kind::Ping, call: 0, id: 0, deadline_ms: 0, head: Bytes::new(), raw: vec![] }
    }

    /// Its size on the wire, without the length field itself.
    #[must_use]
    pub fn length(&self) -> usize {
        let raw: usize = self.raw.iter().map(Bytes::len).sum();
        HEADER_BYTES - LENGTH_BYTES + self.head.len() + raw
    }

    fn put_header(&self, header: &mut BytesMut) {
        header.put_u32(u32::try_from(self.length()).expect("invariant: frames are checked before"));
        header.put_u8(self.kind.number());
        header.put_u8(self.call);
        header.put_u64(self.id);
        header.put_u32(self.deadline_ms);
        header.put_u32(u32::try_from(self.head.len()).expect("invariant: as the frame"));
    }

    /// Reads one whole frame, its length field included.
    fn parse(mut bytes: Bytes) -> Result<Self, FrameError> {
        if bytes.len() < HEADER_BYTES {
            return Err(FrameError::Malformed("it is shorter than its header"));
        }
        bytes.advance(LENGTH_BYTES);
        let kind = Kind::from_number(bytes.get_u8())
            .ok_or(FrameError::Malformed("its kind is unknown"))?;
        let call = bytes.get_u8();
        let id = bytes.get_u64();
        let deadline_ms = bytes.get_u32();
        let head_length = bytes.get_u32() as usize;
        if head_length > bytes.len() {
            return Err(FrameError::Malformed("its head is longer than the frame"));
        }
        let head = bytes.split_to(head_length);
        if kind == Kind::Ping && !(head.is_empty() && bytes.is_empty()) {
            return Err(FrameError::Malformed("a ping carries something"));
        }
        let raw = if bytes.is_empty() { Vec::new() } else { vec![bytes] };
        Ok(Self { kind, call, id, deadline_ms, head, raw })
    }
}

/// Takes frames out of a stream of bytes.
#[derive(Debug)]
pub struct FrameReader {
    length_max: usize,
    /// Small frames, and the beginning of a large one.
    chunk: BytesMut,
    /// A large frame: its bytes so far, and how many there will be.
    large_frame: Option<(Vec<u8>, usize)>,
    /// The buffers of earlier large frames, which are kept for reuse.
    buffers: Arc<Buffers>,
}

impl FrameReader {
    /// A reader that accepts frames of up to `length_max` bytes.
    #[must_use]
    pub fn new(length_max: usize) -> Self {
        Self {
            length_max,
            chunk: BytesMut::new(),
            large_frame: None,
            buffers: Buffers::new(RPC_KEPT_BUFFER_BYTES_MAX),
        }
    }

    /// The bytes of memory that the reader holds, for incomplete frames and for reuse.
    #[must_use]
    pub fn held(&self) -> usize {
        let large_frame = self.large_frame.as_ref().map_or(0, |(buffer, _)| buffer.capacity());
        self.chunk.capacity() + large_frame + self.buffers.bytes()
    }

    /// The size of the large frame that is arriving, or zero.
    pub(super) fn arriving_bytes(&self) -> usize {
        self.large_frame.as_ref().map_or(0, |(_, wanted)| *wanted)
    }

    /// Frees the buffers that were only kept for reuse.
    pub(super) fn release_spare_buffers(&mut self) {
        self.buffers.clear();
    }

    /// Reads what has arrived. Zero bytes mean that the other side closed.
    pub(super) fn poll_fill<Io: AsyncRead + Unpin>(
        &mut self,
        io: &mut Io,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        // `read_buf` is cancel safe, so its future may be polled once and dropped.
        match &mut self.large_frame {
            Some((buffer, wanted)) => {
                let missing = *wanted - buffer.len();
                if buffer.len() == buffer.capacity() {
                    let more = buffer.len().max(RPC_FRAME_BYTES_AHEAD_MAX);
                    buffer.reserve_exact(missing.min(more));
                }
                pin!(io.read_buf(&mut buffer.limit(missing))).poll(cx)
            }
            None => {
                self.chunk.reserve(RPC_READ_CHUNK_BYTES / 4);
                pin!(io.read_buf(&mut self.chunk)).poll(cx)
            }
        }
    }

    /// Reads from `bytes` in place of a socket. Returns how many bytes it took, which may be fewer
    /// than all.
    pub fn feed(&mut self, bytes: &[u8]) -> usize {
        let mut source = bytes;
        let waker = futures::task::noop_waker();
        match self.poll_fill(&mut source, &mut Context::from_waker(&waker)) {
            Poll::Ready(Ok(count)) => count,
            _ => 0,
        }
    }

    /// The next whole frame, if it is there.
    ///
    /// # Errors
    /// [`FrameError`]; there is no way to go on after it.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if let Some((buffer, wanted)) = self.large_frame.take() {
            if buffer.len() < wanted {
                self.large_frame = Some((buffer, wanted));
                return Ok(None);
            }
            return Frame::parse(self.buffers.lend(buffer)).map(Some);
        }
        let Some(field) = self.chunk.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*field) as usize;
        if length > self.length_max || length < HEADER_BYTES - LENGTH_BYTES {
            return Err(FrameError::Length { length, length_max: self.length_max });
        }
        let wanted = LENGTH_BYTES + length;
        if self.chunk.len() >= wanted {
            let frame = Bytes::copy_from_slice(self.chunk.get(..wanted).unwrap_or_default());
            self.chunk.advance(wanted);
            return Frame::parse(frame).map(Some);
        }
        if wanted > RPC_READ_CHUNK_BYTES {
            // The frame is large, so it gets its own buffer. All of `chunk` moves there, because
            // `chunk` holds only the beginning of this frame.
            let mut buffer = self.buffers.take(wanted).unwrap_or_else(|| {
                let ahead = self.chunk.len() + RPC_FRAME_BYTES_AHEAD_MAX;
                Vec::with_capacity(wanted.min(ahead))
            });
            buffer.clear();
            buffer.extend_from_slice(&self.chunk);
            self.chunk.clear();
            self.large_frame = Some((buffer, wanted));
        } else {
            self.chunk.reserve(wanted - self.chunk.len());
        }
        Ok(None)
    }
}

/// Queues outgoing frames, and writes them to the socket without copying large payloads.
#[derive(Debug, Default)]
pub(super) struct FrameWriter {
    /// The queued headers and payloads, in the order in which they are written.
    pieces: VecDeque<Bytes>,
    /// The buffer for frame headers, which is reused once they are written.
    headers: BytesMut,
    /// The total size of `pieces`.
    bytes: usize,
}

impl FrameWriter {
    /// Queues a frame.
    pub(super) fn push(&mut self, frame: Frame) {
        let copies_head = frame.head.len() <= COPIED_HEAD_BYTES_MAX;
        self.headers.reserve(HEADER_BYTES + if copies_head { frame.head.len() } else { 0 });
        frame.put_header(&mut self.headers);
        if copies_head {
            self.headers.extend_from_slice(&frame.head);
        }
        let header = self.headers.split().freeze();
        self.push_piece(header);
        if !copies_head {
            self.push_piece(frame.head);
        }
        for piece in frame.raw {
            self.push_piece(piece);
        }
    }

    fn push_piece(&mut self, piece: Bytes) {
        // An empty piece is skipped, because a write of 0 bytes would be taken for a closed socket.
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// The bytes that are queued and not yet written.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Writes until nothing is left, or the socket is full.
    pub(super) fn poll_write<Io: AsyncWrite + Unpin>(
        &mut self,
        io: &mut Io,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while self.bytes > 0 {
            let mut slices = [IoSlice::new(&[]); RPC_IOVECS_MAX];
            for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                *slice = IoSlice::new(piece);
            }
            let count = self.pieces.len().min(RPC_IOVECS_MAX);
            let slices = slices.get(..count).unwrap_or_default();
            let written = ready!(Pin::new(&mut *io).poll_write_vectored(cx, slices))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes = self.bytes.saturating_sub(written);
        while let Some(piece) = self.pieces.front_mut() {
            if piece.len() > written {
                piece.advance(written);
                return;
            }
            written -= piece.len();
            self.pieces.pop_front();
        }
    }
}
