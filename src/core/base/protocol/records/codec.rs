//! The four compression codecs of record batches.
//!
//! A producer may send gzip members, snappy (raw or in Xerial's framing), LZ4 frames or Zstandard
//! frames. Purlin writes what Kafka's Java client writes, so that every client can read it.
//!
//! Invariant: decompression stops at the caller's limit, whatever size the input declares. It goes
//! in small steps, except that a snappy block is unpacked as a whole.

use super::{BatchError, Compression, lz4};
use parking_lot::{Mutex, MutexGuard};
use std::io::{self, Read, Write};

/// Largest window of a Zstandard frame, as a power of two: 128 MiB, what its highest level uses.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// First bytes of Xerial's framing. The two version numbers that follow are big-endian.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Bytes of magic and version numbers.
const XERIAL_HEADER_BYTES: usize = 16;
/// Unpacked bytes of one block in Xerial's framing, as Java clients write them.
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// The highest compression ratio that snappy can reach: no element unpacks to more than 64 bytes
/// from 3. A block that declares a higher ratio is corrupt, and is refused before memory is
/// allocated for it.
const SNAPPY_RATIO_MAX: usize = 22;

/// A decoder must take [`LARGE_WINDOW_LOCK`] if a snappy block unpacks to more than this, or once
/// it has produced more Zstandard output than this.
const SMALL_WINDOW_BYTES: usize = 8 * 1024 * 1024;

/// Lets only one decoder at a time use much memory. A few kB of Zstandard can fill a window of 128
/// MiB, and raw snappy is unpacked as one block.
static LARGE_WINDOW_LOCK: Mutex<()> = Mutex::new(());

const CORRUPT: BatchError = BatchError::Malformed("compressed records cannot be decompressed");

/// Unpacks all of `packed` at once.
///
/// # Errors
/// [`BatchError::TooLarge`] when the result would be larger than `bytes_max`, and
/// [`BatchError::Malformed`] when `packed` is corrupt.
pub fn decompress(
    codec: Compression,
    packed: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, BatchError> {
    let mut reader = Unpacker::new(codec, packed, bytes_max)?;
    let mut out = Vec::with_capacity(packed.len().saturating_mul(2).min(bytes_max));
    reader.read_to_end(&mut out).map_err(|error| unpack_error(&error, bytes_max))?;
    Ok(out)
}

/// Compresses all of `plain`.
#[must_use]
pub fn compress(codec: Compression, plain: &[u8]) -> Vec<u8> {
    // Writing to a vector does not fail, so the only errors left would be our own mistakes.
    match codec {
        Compression::None => plain.to_vec(),
        Compression::Gzip => gzip(plain).expect("invariant: gzip into memory does not fail"),
        Compression::Snappy => xerial(plain),
        Compression::Lz4 => lz4(plain).expect("invariant: lz4 into memory does not fail"),
        Compression::Zstd => zstd::bulk::compress(plain, zstd::DEFAULT_COMPRESSION_LEVEL)
            .expect("invariant: zstd into memory does not fail"),
    }
}

fn gzip(plain: &[u8]) -> io::Result<Vec<u8>> {
    let buffer = Vec::with_capacity(plain.len() / 2);
    let mut encoder = flate2::write::GzEncoder::new(buffer, flate2::Compression::default());
    encoder.write_all(plain)?;
    encoder.finish()
}

fn lz4(plain: &[u8]) -> io::Result<Vec<u8>> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    // Java's reader takes independent blocks only.
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::with_capacity(plain.len() / 2));
    encoder.write_all(plain)?;
    // Without this flush, the header of a one-block frame would get a content size field, which
    // Kafka never writes.
    encoder.flush()?;
    encoder.finish().map_err(io::Error::from)
}

fn xerial(plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(plain.len() / 2 + XERIAL_HEADER_BYTES);
    out.extend_from_slice(&XERIAL_MAGIC);
    out.extend_from_slice(&1u32.to_be_bytes());
    out.extend_from_slice(&1u32.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    for block in plain.chunks(XERIAL_BLOCK_BYTES) {
        let packed = encoder
            .compress_vec(block)
            .expect("invariant: a block of 32 KiB is within snappy's limit");
        out.extend_from_slice(&(packed.len() as u32).to_be_bytes());
        out.extend_from_slice(&packed);
    }
    out
}

/// Reads unpacked bytes, no more than a limit.
pub(super) struct Unpacker<'a> {
    inner: Codec<'a>,
    /// How many more unpacked bytes the limit allows.
    left: usize,
    /// How many unpacked bytes were returned so far.
    produced: usize,
    /// Holds `LARGE_WINDOW_LOCK`, once this decoder needs much memory.
    large_window_guard: Option<MutexGuard<'static, ()>>,
}

enum Codec<'a> {
    None(&'a [u8]),
    Gzip(Box<flate2::bufread::MultiGzDecoder<&'a [u8]>>),
    Snappy(Snappy<'a>),
    Lz4(Box<lz4::Reader<'a>>),
    Zstd(zstd::stream::read::Decoder<'static, &'a [u8]>),
}

/// What [`Unpacker`] puts into an [`io::Error`] at its limit.
#[derive(Debug, thiserror::Error)]
#[error("decompressed records are larger than the limit")]
struct OverLimit;

/// Converts an error of an [`Unpacker`] into a batch error.
pub(super) fn unpack_error(error: &io::Error, bytes_max: usize) -> BatchError {
    if error.get_ref().is_some_and(|inner| inner.is::<OverLimit>()) {
        BatchError::TooLarge(bytes_max)
    } else {
        CORRUPT
    }
}

/// Whether a frame has a format from before zstd 0.8. The library reads those if any crate of the
/// build enables its default features, but all builds must agree on which batches are valid.
fn has_legacy_zstd_frame(mut frames: &[u8]) -> bool {
    while !matches!(frames, [0x1e..=0x27, 0xb5, 0x2f, 0xfd, ..] | [0xfd, 0x2f, 0xb5, 0x1e, ..]) {
        let size = zstd::zstd_safe::find_frame_compressed_size(frames);
        let Some(rest) = size.ok().and_then(|size| frames.get(size..)) else { return false };
        frames = rest;
    }
    true
}

impl Compression {
    /// Refuses a new batch that Kafka's clients could not decompress. Purlin still decompresses
    /// such batches, because a log may hold some already.
    pub fn check_client_readable(self, packed: &[u8]) -> Result<(), BatchError> {
        match self {
            Self::Lz4 => lz4::check_client_readable(packed),
            Self::Snappy => Snappy::new(packed).check_joined_headers(),
            Self::None | Self::Gzip | Self::Zstd => Ok(()),
        }
    }

    /// The most unpacked bytes that a decoder must hold in memory at once, according to the headers
    /// in `packed`. It is zero for gzip and LZ4, whose formats allow only small windows, and for
    /// uncompressed records.
    #[doc(hidden)]
    pub fn window_bytes(self, mut packed: &[u8]) -> usize {
        let mut largest = 0;
        match self {
            Self::Snappy => {
                let mut blocks = Snappy::new(packed);
                while let Ok(Some(block)) = blocks.next_block() {
                    largest = largest.max(snap::raw::decompress_len(block).unwrap_or(0));
                }
            }
            Self::Zstd => {
                while let Ok(size @ 1..) = zstd::zstd_safe::find_frame_compressed_size(packed) {
                    largest = largest.max(zstd_window(packed).try_into().unwrap_or(usize::MAX));
                    packed = packed.get(size..).unwrap_or_default();
                }
            }
            Self::None | Self::Gzip | Self::Lz4 => {}
        }
        largest
    }
}

/// The window size that a frame declares. A frame of a single segment has no window descriptor: its
/// window is its content.
fn zstd_window(frame: &[u8]) -> u64 {
    const SINGLE_SEGMENT: u8 = 1 << 5;
    match *frame {
        [0x28, 0xb5, 0x2f, 0xfd, flags, window, ..] if flags & SINGLE_SEGMENT == 0 => {
            u64::from(8 + (window & 7)) << (7 + (window >> 3))
        }
        _ => zstd::zstd_safe::get_frame_content_size(frame).ok().flatten().unwrap_or(0),
    }
}

impl<'a> Unpacker<'a> {
    pub(super) fn new(
        codec: Compression,
        packed: &'a [u8],
        bytes_max: usize,
    ) -> Result<Self, BatchError> {
        let inner = match codec {
            Compression::None => Codec::None(packed),
            Compression::Gzip => {
                Codec::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(packed)))
            }
            Compression::Snappy => Codec::Snappy(Snappy::new(packed)),
            Compression::Lz4 => Codec::Lz4(Box::new(lz4::Reader::new(packed))),
            Compression::Zstd if has_legacy_zstd_frame(packed) => return Err(CORRUPT),
            Compression::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(packed)
                    .map_err(|_| BatchError::Malformed("zstd could not be set up"))?;
                decoder
                    .window_log_max(ZSTD_WINDOW_LOG_MAX)
                    .map_err(|_| BatchError::Malformed("zstd could not be set up"))?;
                Codec::Zstd(decoder)
            }
        };
        let large_window_guard = (codec == Compression::Snappy
            && codec.window_bytes(packed) > SMALL_WINDOW_BYTES)
            .then(|| LARGE_WINDOW_LOCK.lock());
        Ok(Self { inner, left: bytes_max, produced: 0, large_window_guard })
    }
}

impl Read for Unpacker<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        // One byte beyond the limit is asked for, to tell "exactly at the limit" from "over it".
        let bytes_max = out.len().min(self.left.saturating_add(1));
        let out = &mut out[..bytes_max];
        let count = match &mut self.inner {
            Codec::None(rest) => rest.read(out)?,
            Codec::Gzip(decoder) => decoder.read(out)?,
            Codec::Snappy(decoder) => decoder.read(out, self.left)?,
            Codec::Lz4(decoder) => decoder.read(out)?,
            Codec::Zstd(decoder) => {
                if self.produced > SMALL_WINDOW_BYTES && self.large_window_guard.is_none() {
                    self.large_window_guard = Some(LARGE_WINDOW_LOCK.lock());
                }
                decoder.read(out)?
            }
        };
        self.produced += count;
        self.left = self.left.checked_sub(count).ok_or_else(over_limit)?;
        Ok(count)
    }
}

fn over_limit() -> io::Error {
    io::Error::other(OverLimit)
}

/// Snappy, raw (one block) or in Xerial's framing (blocks with lengths).
struct Snappy<'a> {
    rest: &'a [u8],
    /// Whether the input is in Xerial's framing.
    framed: bool,
    /// The current block, unpacked.
    block: Vec<u8>,
    /// How many bytes of `block` were already returned.
    at: usize,
}

impl<'a> Snappy<'a> {
    fn new(packed: &'a [u8]) -> Self {
        // No valid raw block starts with Xerial's magic, because those bytes would decode as a
        // back-reference to before the start of the output.
        let framed = packed.len() >= XERIAL_HEADER_BYTES && packed.starts_with(&XERIAL_MAGIC);
        let rest = if framed { &packed[XERIAL_HEADER_BYTES..] } else { packed };
        Self { rest, framed, block: Vec::new(), at: 0 }
    }

    /// Where several Xerial streams are concatenated, refuses a version below 1 in the header of
    /// any but the first, as Java's reader does.
    fn check_joined_headers(mut self) -> Result<(), BatchError> {
        while self.framed {
            let version =
                self.rest.strip_prefix(&XERIAL_MAGIC).and_then(|rest| rest.first_chunk::<4>());
            match version.map(|version| i32::from_be_bytes(*version)) {
                Some(..1) => {
                    return Err(BatchError::Malformed("a snappy stream has a version below 1"));
                }
                Some(_) => self.rest = self.rest.get(XERIAL_HEADER_BYTES..).unwrap_or_default(),
                None => {
                    // The decoder reports corruption, so this check need not.
                    let Ok(Some(_)) = self.next_block() else { break };
                }
            }
        }
        Ok(())
    }

    fn read(&mut self, out: &mut [u8], left: usize) -> io::Result<usize> {
        while self.at == self.block.len() {
            let Some(packed) = self.next_block()? else { return Ok(0) };
            let size = snap::raw::decompress_len(packed)?;
            if size > packed.len().saturating_mul(SNAPPY_RATIO_MAX) {
                return Err(io::ErrorKind::InvalidData.into());
            }
            if size > left {
                return Err(over_limit());
            }
            self.block.clear();
            self.block.resize(size, 0);
            snap::raw::Decoder::new().decompress(packed, &mut self.block)?;
            self.at = 0;
        }
        let count = out.len().min(self.block.len() - self.at);
        out[..count].copy_from_slice(&self.block[self.at..self.at + count]);
        self.at += count;
        Ok(count)
    }

    fn next_block(&mut self) -> io::Result<Option<&'a [u8]>> {
        if !self.framed {
            let all = std::mem::take(&mut self.rest);
            return Ok(if all.is_empty() { None } else { Some(all) });
        }
        // Streams may be joined: then a header stands where a block's length should.
        while self.rest.len() >= XERIAL_HEADER_BYTES && self.rest.starts_with(&XERIAL_MAGIC) {
            self.rest = &self.rest[XERIAL_HEADER_BYTES..];
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (length, rest) =
            self.rest.split_first_chunk::<4>().ok_or(io::ErrorKind::UnexpectedEof)?;
        let length = u32::from_be_bytes(*length) as usize;
        let block = rest.get(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        self.rest = &rest[length..];
        Ok(Some(block))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) const CODECS: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    fn text(bytes: usize) -> Vec<u8> {
        (0..bytes).map(|i| b"GET /index.html HTTP/1.1 200 "[(i * i / 7) % 29]).collect()
    }

    #[test]
    fn zstd_frames_may_follow_each_other_unless_one_has_a_legacy_format() {
        let legacy = b"\x27\xb5\x2f\xfd\0\0\x40\0\x01a\xc0\0\0".as_slice();
        assert_eq!(zstd::decode_all(legacy).unwrap(), b"a", "the tests' library reads it");
        let current = compress(Compression::Zstd, b"b");
        let read = |frames: &[&[u8]]| decompress(Compression::Zstd, &frames.concat(), 10);
        assert_eq!(read(&[&current, &current]), Ok(b"bb".to_vec()));
        assert_eq!(read(&[legacy]), Err(CORRUPT));
        assert_eq!(read(&[&current, legacy]), Err(CORRUPT));
    }

    #[test]
    fn every_codec_gives_back_what_it_packed_and_keeps_to_the_limit() {
        for codec in CODECS {
            for size in [0, 1, 100, 40_000, 300_000] {
                let plain = text(size);
                let packed = compress(codec, &plain);
                assert_eq!(decompress(codec, &packed, size).as_ref(), Ok(&plain), "{codec:?}");
                if size > 0 {
                    let refused = decompress(codec, &packed, size - 1);
                    assert_eq!(refused, Err(BatchError::TooLarge(size - 1)), "{codec:?}");
                }
            }
        }
    }

    #[test]
    fn trap_3_codec_snappy_and_lz4_framing() {
        let plain = text(70_000);
        let framed = compress(Compression::Snappy, &plain);
        assert_eq!(framed[..8], XERIAL_MAGIC);
        assert_eq!(framed[8..16], [0, 0, 0, 1, 0, 0, 0, 1], "big-endian versions");
        assert!(u32::from_be_bytes([framed[16], framed[17], framed[18], framed[19]]) < 40_000);
        let raw = snap::raw::Encoder::new().compress_vec(&plain).expect("small");
        assert_eq!(decompress(Compression::Snappy, &raw, 1 << 20), Ok(plain.clone()));
        let twice = [framed.clone(), framed].concat();
        let joined = decompress(Compression::Snappy, &twice, 1 << 20).expect("joined streams");
        assert_eq!(joined, [plain.clone(), plain.clone()].concat());

        let frame = compress(Compression::Lz4, &plain);
        assert_eq!(frame[..4], 0x184D_2204u32.to_le_bytes());
        assert_eq!(frame[4] & 0b1110_0000, 0b0110_0000, "version 1, independent blocks");
        // xxHash32 of descriptor bytes 0x60 0x40, second byte, as the frame format asks.
        assert_eq!((frame[4], frame[5], frame[6]), (0x60, 0x40, 0x82));
        assert_eq!(compress(Compression::Lz4, b"one block")[..7], frame[..7]);
        assert_eq!(Compression::Lz4.check_client_readable(&frame), Ok(()));
        assert!(Compression::Lz4.check_client_readable(&frame[..frame.len() - 4]).is_err());
    }

    #[test]
    fn a_joined_snappy_stream_needs_a_version_that_java_reads() {
        let usual = compress(Compression::Snappy, b"a");
        let mut zero = usual.clone();
        zero[8..12].fill(0);
        let raw = snap::raw::Encoder::new().compress_vec(b"a").expect("small");
        for packed in [raw, zero.clone(), usual.repeat(2)] {
            assert_eq!(Compression::Snappy.check_client_readable(&packed), Ok(()));
        }
        let joined = [usual, zero].concat();
        assert!(Compression::Snappy.check_client_readable(&joined).is_err());
        assert_eq!(decompress(Compression::Snappy, &joined, 2), Ok(b"aa".to_vec()));
    }

    #[test]
    fn gzip_members_may_be_joined() {
        let twice = [compress(Compression::Gzip, b"one "), compress(Compression::Gzip, b"two")];
        let joined = decompress(Compression::Gzip, &twice.concat(), 100);
        assert_eq!(joined.as_deref(), Ok(b"one two".as_slice()));
    }

    #[test]
    fn a_snappy_block_that_lies_about_its_size_takes_no_memory() {
        // A varint length of 2^31 in front of nothing.
        let bomb = [0x80, 0x80, 0x80, 0x80, 0x08, 0x00];
        assert_eq!(decompress(Compression::Snappy, &bomb, usize::MAX), Err(CORRUPT));
    }

    #[test]
    fn damaged_input_is_an_error() {
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            assert!(decompress(codec, &[0xff; 40], 1 << 20).is_err(), "{codec:?}");
        }
    }
}
