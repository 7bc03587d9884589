//! Request bodies: decompressed, and bounded in size, time and memory.
//!
//! `100 Continue` is sent at the first read, so a request that is refused earlier uploads nothing.

use crate::memory::{BodyReservation, SMALL_BYTES};
use crate::metrics::Metrics;
use crate::{Error, Memory};
use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, StatusCode, header};
use bytes::{Buf as _, Bytes};
use flate2::write::MultiGzDecoder;
use purlin_http_server::STALL;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The most bytes in one body, after decompression.
pub const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The memory reserved for a body, as a multiple of its size. A handler builds record batches from
/// the body, and holds both at once.
const RESERVED_BYTES_PER_BODY_BYTE: usize = 2;

/// The time limit for a whole body, and between two chunks of a stream.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a stalled body checks whether other requests wait for its memory.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A large body is kept in pieces of this size until it is complete, so that it takes no more
/// memory than it has reserved.
const PIECE_BYTES: usize = 16 * 1024;

/// A body that is read chunk by chunk. Its reader reserves memory for what it keeps.
pub struct BodyStream {
    body: Body,
    gzip: Option<Box<Gunzip>>,
    /// The memory budget that this body shares with other requests.
    memory: Arc<Memory>,
    metrics: Arc<Metrics>,
    /// When the wait for a chunk began, or when compressed bytes last arrived. Such bytes count as
    /// progress even if they yield no chunk yet.
    last_progress: Instant,
}

/// The bytes of a body that have arrived, in pieces of `PIECE_BYTES`.
#[derive(Default)]
struct BodyBuffer {
    /// The pieces that are complete.
    full: Vec<Vec<u8>>,
    /// The piece that is being filled.
    last: Vec<u8>,
}

impl BodyBuffer {
    fn push(&mut self, mut bytes: &[u8]) {
        while self.last.len() + bytes.len() > PIECE_BYTES {
            let (head, rest) = bytes.split_at(PIECE_BYTES - self.last.len());
            self.last.reserve_exact(head.len());
            self.last.extend_from_slice(head);
            self.full.push(std::mem::replace(&mut self.last, Vec::with_capacity(PIECE_BYTES)));
            bytes = rest;
        }
        self.last.extend_from_slice(bytes);
    }

    fn join(mut self) -> Bytes {
        if self.full.is_empty() {
            self.last.shrink_to_fit();
            return self.last.into();
        }
        self.full.push(self.last);
        self.full.concat().into()
    }
}

/// A gzip decoder, and the input that it has not consumed yet.
struct Gunzip {
    decoder: MultiGzDecoder<Vec<u8>>,
    input: Bytes,
}

impl Gunzip {
    /// Decompresses the next piece of the input. The output is bounded by the decoder's buffer,
    /// however high the compression ratio is.
    fn decompress_some(&mut self) -> io::Result<Bytes> {
        match self.decoder.write(&self.input)? {
            0 => return Err(io::ErrorKind::InvalidData.into()),
            consumed => self.input.advance(consumed),
        }
        self.decoder.flush()?;
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}

fn too_large() -> Error {
    Error::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes"))
}

pub(crate) fn too_slow() -> Error {
    let message = "the body arrived too slowly";
    let advice = "Send it again, or in smaller parts.";
    Error::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", message, advice)
}

fn stalled() -> Error {
    let message = "the body stopped arriving, and other requests need its memory";
    Error::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", message, "Send it again.")
}

impl BodyStream {
    pub(crate) fn new(
        body: Body,
        headers: &HeaderMap,
        memory: &Arc<Memory>,
        metrics: &Arc<Metrics>,
    ) -> Result<Self, Error> {
        let mut encodings = headers.get_all(header::CONTENT_ENCODING).iter();
        let encoding = encodings.next().map(|value| value.as_bytes().to_ascii_lowercase());
        let gzip = match (encoding.as_deref(), encodings.next()) {
            (None | Some(b"" | b"identity"), None) => None,
            (Some(b"gzip" | b"x-gzip"), None) => {
                let decoder = MultiGzDecoder::new(Vec::new());
                Some(Box::new(Gunzip { decoder, input: Bytes::new() }))
            }
            _ => {
                return Err(Error::new(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    "unsupported_encoding",
                    "this Content-Encoding is not supported",
                    "Use gzip, or no compression.",
                ));
            }
        };
        let memory = Arc::clone(memory);
        Ok(Self { body, gzip, memory, metrics: Arc::clone(metrics), last_progress: Instant::now() })
    }

    /// The next bytes, or `None` at the end. Cancelling it loses nothing.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        timeout(TRANSFER_TIMEOUT, self.next_decoded()).await.map_err(|_| too_slow())?
    }

    /// As [`Self::chunk`], for a reader that holds `reservation`. It fails at the deadline, or if
    /// the client has sent nothing for `STALL` while other requests wait for memory.
    pub(crate) async fn chunk_before(
        &mut self,
        deadline: Instant,
        reservation: &BodyReservation,
    ) -> Result<Option<Bytes>, Error> {
        self.last_progress = Instant::now();
        loop {
            let check = (self.last_progress + STALL).max(Instant::now() + STALL_CHECK_INTERVAL);
            // The deadline is checked here, because `timeout_at` returns a chunk that is ready even
            // after the deadline. A client that keeps sending would otherwise never time out.
            if Instant::now() >= deadline {
                return Err(if reservation.has_waited() {
                    self.memory.refuse_body()
                } else {
                    too_slow()
                });
            }
            if let Ok(chunk) = timeout_at(check.min(deadline), self.next_decoded()).await {
                return chunk;
            }
            if reservation.is_held()
                && self.last_progress.elapsed() >= STALL
                && self.memory.has_waiting_bodies()
            {
                self.metrics.evicted();
                return Err(stalled());
            }
        }
    }

    async fn next_decoded(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(gzip) = &mut self.gzip else { return receive(&mut self.body).await };
        let corrupt = |error| Error::bad_request(format!("the body is not valid gzip: {error}"));
        loop {
            tokio::task::consume_budget().await;
            while gzip.input.is_empty() {
                match receive(&mut self.body).await? {
                    Some(input) => (gzip.input, self.last_progress) = (input, Instant::now()),
                    None => return gzip.decoder.try_finish().map(|()| None).map_err(corrupt),
                }
            }
            let output = gzip.decompress_some().map_err(corrupt)?;
            if !output.is_empty() {
                return Ok(Some(output));
            }
        }
    }

    /// Reads the whole body. The memory that is reserved for it stays reserved with the returned
    /// bytes.
    pub(crate) async fn collect(mut self) -> Result<Bytes, Error> {
        let content_length = self.body.size_hint().exact().filter(|_| self.gzip.is_none());
        let length_max = content_length.map_or(Ok(BODY_BYTES_MAX), usize::try_from).ok();
        let length_max =
            length_max.filter(|length_max| *length_max <= BODY_BYTES_MAX).ok_or_else(too_large)?;
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let mut buffer = BodyBuffer::default();
        let mut reservation = BodyReservation::default();
        let mut length = 0;
        while let Some(chunk) = self.chunk_before(deadline, &reservation).await? {
            length += chunk.len();
            if length > BODY_BYTES_MAX {
                return Err(too_large());
            }
            if length * RESERVED_BYTES_PER_BODY_BYTE > SMALL_BYTES {
                self.memory
                    .grow(
                        &mut reservation,
                        length,
                        length_max * RESERVED_BYTES_PER_BODY_BYTE,
                        deadline,
                    )
                    .await?;
            }
            buffer.push(&chunk);
            if self.gzip.is_none() && self.body.is_end_stream() {
                break;
            }
        }
        let bytes = length * RESERVED_BYTES_PER_BODY_BYTE;
        if bytes <= SMALL_BYTES {
            return Ok(self.memory.for_small_body(bytes).await?.attach(buffer.join()));
        }
        self.memory.grow(&mut reservation, bytes, bytes, deadline).await?;
        Ok(reservation.attach(bytes, buffer.join()))
    }
}

/// The next data of the body, before decompression, or `None` at its end.
async fn receive(body: &mut Body) -> Result<Option<Bytes>, Error> {
    while let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await {
        let frame = frame.map_err(|_| Error::bad_request("the body is incomplete"))?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt as _, stream};
    use purlin_base::types::memory::{MemoryBudget, Pool};

    fn memory() -> Arc<Memory> {
        Arc::new(Memory::new(MemoryBudget::new(0)))
    }

    async fn read(body: Body, encoding: &str, memory: &Arc<Memory>) -> Result<Bytes, u16> {
        let encoding = (header::CONTENT_ENCODING, encoding.parse().expect("a header"));
        let body =
            BodyStream::new(body, &HeaderMap::from_iter([encoding]), memory, &Arc::default());
        async { body?.collect().await }.await.map_err(|error| error.status().as_u16())
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(plain).expect("in memory");
        encoder.finish().expect("in memory")
    }

    #[tokio::test]
    async fn gzip_is_read_in_any_chunks_and_never_when_truncated() {
        let plain = "tea and biscuits ".repeat(9_000);
        let member = gzip(plain.as_bytes());
        let memory = memory();
        for size in [1, 2, 7, 100, 10_000] {
            let chunks: Vec<_> = member.repeat(2).chunks(size).map(<[u8]>::to_vec).collect();
            let body = Body::from_stream(stream::iter(chunks).map(io::Result::Ok));
            assert!(read(body, "gzip", &memory).await == Ok(plain.repeat(2).into()), "{size}");
        }
        for length in 0..member.len() {
            assert_eq!(read(member[..length].to_vec().into(), "gzip", &memory).await, Err(400));
        }
        assert_eq!(memory.held()[0].1, 0);
    }

    /// Chunks of these sizes, each after `pause`.
    fn paced(sizes: Vec<usize>, pause: Duration) -> Body {
        Body::from_stream(stream::iter(sizes).then(move |size| async move {
            tokio::time::sleep(pause).await;
            io::Result::Ok(vec![7; size])
        }))
    }

    /// A body that takes the reserve at once, and then sends a byte after each `pause`.
    async fn hog(pause: Duration, memory: &Arc<Memory>) -> (Result<Bytes, u16>, u64) {
        let begun = Instant::now();
        let first = stream::iter([Ok(Bytes::from(vec![0; BODY_BYTES_MAX / 2]))]);
        let body = Body::from_stream(first.chain(paced(vec![1; 100], pause).into_data_stream()));
        (read(body, "", memory).await, begun.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_yields_only_if_it_has_stopped_and_others_wait() {
        let memory = memory();
        let stopped = 2 * TRANSFER_TIMEOUT;
        let moving = STALL - STALL_CHECK_INTERVAL;
        for (pause, competitor_bytes, lasts) in [
            (stopped, 1_000, TRANSFER_TIMEOUT),
            (stopped, 500_000, TRANSFER_TIMEOUT),
            (stopped, BODY_BYTES_MAX, STALL),
            (moving, BODY_BYTES_MAX, TRANSFER_TIMEOUT),
        ] {
            let competitor = async {
                tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                read(vec![0; competitor_bytes].into(), "", &memory).await.map(|body| body.len())
            };
            let (hog, competitor) = futures::join!(hog(pause, &memory), competitor);
            assert_eq!((hog, competitor), ((Err(408), lasts.as_secs()), Ok(competitor_bytes)));
        }
        assert_eq!((memory.held()[0].1, memory.refusals()[0].1), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_memory_has_made_late_is_refused_and_counted() {
        let memory = memory();
        let early = read(paced(vec![BODY_BYTES_MAX], STALL), "", &memory);
        let late = async {
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
            hog(STALL_CHECK_INTERVAL, &memory).await
        };
        assert_eq!((futures::join!(early, late).0, memory.refusals()[0].1), (Err(429), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn bodies_that_together_exceed_the_pool_all_finish_within_it() {
        let memory = memory();
        let share = MemoryBudget::new(0).share(Pool::HTTP_BODIES);
        let upload = async |number: usize| {
            let body = paced(vec![10_000 + number; 30], Duration::from_millis(20));
            let body = read(body, "", &memory).await.expect("finished");
            assert!(body == vec![7; 30 * (10_000 + number)] && memory.held()[0].1 <= share);
        };
        futures::future::join_all((0..60).map(upload)).await;
        assert_eq!(memory.held()[0].1, 0);
    }
}
