//! Request bodies: decompressed, and bounded in size, time and memory.
//!
//! `100 Continue` is sent at the first read, so a request that is refused earlier uploads nothing.

use crate::memory::SMALL_BYTES;
use crate::{Error, Memory};
use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, StatusCode, header};
use bytes::{Buf as _, Bytes};
use flate2::write::MultiGzDecoder;
use purlin_base::env::budget::Lease;
use std::future::poll_fn;
use std::io::{self, Write as _};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Bytes of one body, after decompression.
pub const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A handler makes record batches of a body, and holds both.
const COPIES: usize = 2;

/// For a whole body, and between two chunks of a stream.
const TRANSFER_MAX: Duration = Duration::from_secs(60);

/// While others wait for its memory, an upload must bring [`STEP_BYTES_MIN`] in this time.
const STEP: Duration = Duration::from_secs(2);
const STEP_BYTES_MIN: usize = 1024 * 1024;

/// A body that is read chunk by chunk. Its reader pays for what it keeps.
pub struct BodyStream {
    body: Body,
    gzip: Option<Box<Gunzip>>,
    memory: Arc<Memory>,
}

struct Gunzip {
    decoder: MultiGzDecoder<Vec<u8>>,
    input: Bytes,
}

impl Gunzip {
    /// Decompresses no more than the decoder's buffer holds, whatever the ratio.
    fn step(&mut self) -> io::Result<Bytes> {
        match self.decoder.write(&self.input)? {
            0 => return Err(io::ErrorKind::InvalidData.into()),
            taken => self.input.advance(taken),
        }
        self.decoder.flush()?;
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}

fn too_large() -> Error {
    Error::too_large(format!("the body has more than {BODY_BYTES_MAX} bytes"))
}

pub(crate) fn too_slow() -> Error {
    let (message, next) = ("the body arrived too slowly", "Send it again, or in smaller parts.");
    Error::new(StatusCode::REQUEST_TIMEOUT, "body_timeout", message, next)
}

impl BodyStream {
    pub(crate) fn new(body: Body, headers: &HeaderMap, memory: Arc<Memory>) -> Result<Self, Error> {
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
        Ok(Self { body, gzip, memory })
    }

    /// The next bytes, or `None` at the end. Cancelling it loses nothing.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        timeout(TRANSFER_MAX, self.decoded()).await.map_err(|_| too_slow())?
    }

    async fn decoded(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(gzip) = &mut self.gzip else { return receive(&mut self.body).await };
        let corrupt = |error| Error::bad_request(format!("the body is not valid gzip: {error}"));
        loop {
            tokio::task::consume_budget().await;
            while gzip.input.is_empty() {
                match receive(&mut self.body).await? {
                    Some(input) => gzip.input = input,
                    None => return gzip.decoder.try_finish().map(|()| None).map_err(corrupt),
                }
            }
            let output = gzip.step().map_err(corrupt)?;
            if !output.is_empty() {
                return Ok(Some(output));
            }
        }
    }

    pub(crate) async fn collect(mut self) -> Result<Bytes, Error> {
        let announced = self.body.size_hint().exact().filter(|_| self.gzip.is_none());
        let bound = announced.map_or(Ok(BODY_BYTES_MAX), usize::try_from).ok();
        let bound = bound.filter(|bound| *bound <= BODY_BYTES_MAX).ok_or_else(too_large)?;
        let begun = Instant::now();
        let (mut all, mut lease, mut loan) = (Vec::new(), None::<Lease>, None);
        let (mut step_end, mut step_start_bytes) = (begun + STEP, 0);
        loop {
            let Ok(chunk) = timeout_at(step_end, self.decoded()).await else {
                let is_slow = all.len() - step_start_bytes < STEP_BYTES_MIN;
                let must_yield = is_slow && lease.is_some() && self.memory.has_waiting_bodies();
                if must_yield || begun.elapsed() >= TRANSFER_MAX {
                    return Err(too_slow());
                }
                (step_end, step_start_bytes) = (Instant::now() + STEP, all.len());
                continue;
            };
            let Some(chunk) = chunk? else { break };
            let length = all.len() + chunk.len();
            if length > BODY_BYTES_MAX {
                return Err(too_large());
            }
            // Few reservations of the largest size fit, and most bodies end far below it.
            let is_covered = lease.is_some()
                || length * COPIES <= SMALL_BYTES
                || (announced.is_none() && self.memory.try_borrow(&mut loan, length * COPIES));
            if !is_covered {
                // All at once, because uploads that each hold a part could wait for one another.
                lease = Some(self.memory.for_body(bound * COPIES).await?);
                loan = None;
                all.reserve_exact(announced.map_or(0, |_| bound - all.len()));
                step_end = Instant::now() + STEP;
            }
            all.extend_from_slice(&chunk);
            if self.gzip.is_none() && self.body.is_end_stream() {
                break;
            }
        }
        let mut lease = match lease.or(loan) {
            Some(lease) => lease,
            None => self.memory.for_body(all.len() * COPIES).await?,
        };
        all.shrink_to_fit();
        lease.shrink_to(all.len() * COPIES);
        Ok(lease.attach(all.into()))
    }
}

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
    use purlin_base::types::memory::MemoryBudget;

    fn memory() -> Arc<Memory> {
        Arc::new(Memory::new(MemoryBudget::new(0)))
    }

    async fn read(body: Body, encoding: &str, memory: &Arc<Memory>) -> Result<Bytes, u16> {
        let encoding = (header::CONTENT_ENCODING, encoding.parse().expect("a header"));
        let body = BodyStream::new(body, &HeaderMap::from_iter([encoding]), Arc::clone(memory));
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
        let (member, memory) = (gzip(plain.as_bytes()), memory());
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

    #[tokio::test(start_paused = true)]
    async fn a_stalled_upload_yields_only_to_another_large_one() {
        let memory = memory();
        let stalled = || {
            let first = stream::iter([io::Result::Ok(vec![0; STEP_BYTES_MIN - 1])]);
            read(Body::from_stream(first.chain(stream::pending())), "", &memory)
        };
        for (rival_bytes, lasts) in [(1_000, TRANSFER_MAX), (BODY_BYTES_MAX, STEP)] {
            let begun = Instant::now();
            let rival = read(vec![0; rival_bytes].into(), "", &memory);
            let (stalled, rival) = futures::join!(stalled(), rival);
            assert_eq!((stalled, rival.map(|body| body.len())), (Err(408), Ok(rival_bytes)));
            assert_eq!(begun.elapsed().as_secs(), lasts.as_secs());
        }
    }
}
