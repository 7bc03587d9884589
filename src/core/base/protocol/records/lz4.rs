//! Decompresses the LZ4 frames of record batches. The `lz4_flex` decoder zeroes a buffer of the
//! frame's declared block size, and Go clients declare 4 MiB for every batch. To save that work, a
//! frame of one block is first decoded with substitute headers that declare smaller sizes.
//!
//! The decoder accepts frames that Java's clients cannot read, so [`check_client_readable`] keeps those
//! out of the log.

use super::BatchError;
use lz4_flex::frame::FrameDecoder;
use std::io::{self, BufRead as _, Chain, Cursor, ErrorKind, Read as _};

/// A decoder that reads a substitute header, if there is one, and then the rest of the frame.
type Decoder<'a> = FrameDecoder<Chain<Cursor<Vec<u8>>, &'a [u8]>>;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const LEGACY_MAGIC: [u8; 4] = 0x184C_2102_u32.to_le_bytes();
/// The size of the shortest frame header: the magic number, the flags, the block size and a
/// checksum byte.
const HEADER_BYTES_MIN: usize = 7;
/// Version 1 and independent blocks, without block checksums, a content size or a dictionary.
const PLAIN_FLAGS: u8 = 0b0110_0000;
/// This and the next four constants are bits of a frame header's flags.
const DICTIONARY: u8 = 0b1;
const CONTENT_CHECKSUM: u8 = 0b100;
const CONTENT_SIZE: u8 = 0b1000;
const BLOCK_CHECKSUMS: u8 = 0b1_0000;
const INDEPENDENT_BLOCKS: u8 = 0b10_0000;
/// The flag in the length of a block that is stored as it is.
const UNCOMPRESSED: u32 = 1 << 31;
/// The header's block size byte for blocks of up to 4 MiB.
const BLOCK_4_MIB: u8 = 0x70;
/// The smaller block sizes to try (64 KiB, 256 KiB and 1 MiB). Each pair has the largest compressed
/// length for which the size is tried, and the header's byte for that size.
const BLOCK_SIZE_GUESSES: [(u32, u8); 3] = [(8 << 10, 0x40), (32 << 10, 0x50), (512 << 10, 0x60)];

/// A block that has a match must end with at least this many literals.
const LAST_LITERALS_MIN: usize = 5;
/// The space that the reference decoder needs in its buffer where a match begins.
const MATCH_MARGIN_MIN: usize = 12;
/// The length of the shortest match, which is added to every encoded match length.
const MATCH_BYTES_MIN: usize = 4;

/// Refuses a frame that `lz4_flex` can read but Java's clients cannot. Corruption is left for the
/// decoder to report.
pub(super) fn check_client_readable(frame: &[u8]) -> Result<(), BatchError> {
    let refuse = |cause| Err(BatchError::Malformed(cause));
    if frame.starts_with(&LEGACY_MAGIC) {
        return refuse("the LZ4 frame has the legacy format; use the standard one");
    }
    let Some(&[flags, block_size, ..]) = frame.strip_prefix(&MAGIC) else { return Ok(()) };
    if flags & INDEPENDENT_BLOCKS == 0 {
        return refuse("the LZ4 frame has linked blocks; use independent ones");
    }
    if blocks_if_no_end_mark(frame).is_some() {
        return refuse("the LZ4 frame has no end mark");
    }
    let buffer_bytes = 1_usize << (8 + 2 * ((block_size >> 4) & 0b111));
    let (mut at, checksum_bytes) = header_and_checksum_bytes(flags);
    while let Some((length, rest)) = frame.get(at..).and_then(|rest| rest.split_first_chunk::<4>())
    {
        let length = u32::from_le_bytes(*length);
        let block = rest.get(..(length & !UNCOMPRESSED) as usize);
        let Some(block) = block.filter(|block| !block.is_empty()) else { break };
        if length & UNCOMPRESSED == 0 && has_match_too_near_end(block, buffer_bytes) == Some(true) {
            return refuse("an LZ4 block has a match too close to its end; use another compressor");
        }
        at += 4 + block.len() + checksum_bytes;
    }
    Ok(())
}

/// Whether the last match of a compressed block is closer to the end than the format allows. The
/// reference decoder relies on that distance when it fills a buffer of `buffer_bytes`. Returns
/// `None` if the block is cut off.
fn has_match_too_near_end(mut block: &[u8], buffer_bytes: usize) -> Option<bool> {
    // Where the last match so far lies in the output.
    let mut last_match = 0..0;
    loop {
        let token = *block.split_off_first()?;
        let literals = sequence_length(token >> 4, &mut block)?;
        if literals == block.len() {
            let is_late =
                literals < LAST_LITERALS_MIN || last_match.start + MATCH_MARGIN_MIN > buffer_bytes;
            return Some(last_match.end > 0 && is_late);
        }
        // The match's offset follows the literals.
        block = block.get(literals + 2..)?;
        let start = last_match.end + literals;
        last_match = start..start + MATCH_BYTES_MIN + sequence_length(token & 0xf, &mut block)?;
    }
}

/// Reads a length that begins in four bits of a token, and continues in `rest` if they are all set.
fn sequence_length(nibble: u8, rest: &mut &[u8]) -> Option<usize> {
    let mut length = usize::from(nibble);
    let mut continues = nibble == 0xf;
    while continues {
        let byte = *rest.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}

/// The bytes of a frame's header, and those of the checksum after each block.
fn header_and_checksum_bytes(flags: u8) -> (usize, usize) {
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    let header_bytes = HEADER_BYTES_MIN + bytes_if(CONTENT_SIZE, 8) + bytes_if(DICTIONARY, 4);
    (header_bytes, bytes_if(BLOCK_CHECKSUMS, 4))
}

/// Returns the header and the blocks of a frame that lacks its end mark, and otherwise `None`.
/// Releases up to 0.1.3 stored frames that stop before or within the mark, or at an empty block.
fn blocks_if_no_end_mark(frame: &[u8]) -> Option<&[u8]> {
    let Some([flags, ..]) = frame.strip_prefix(&MAGIC) else {
        return legacy_blocks_if_partial_end_mark(frame);
    };
    let (header_bytes, checksum_bytes) = header_and_checksum_bytes(*flags);
    walk_blocks_to_missing_end_mark(frame, header_bytes, checksum_bytes)
}

/// If a partial end mark follows the blocks of a legacy frame, returns the frame without it. That
/// format needs no end mark.
fn legacy_blocks_if_partial_end_mark(frame: &[u8]) -> Option<&[u8]> {
    frame.strip_prefix(&LEGACY_MAGIC)?;
    walk_blocks_to_missing_end_mark(frame, LEGACY_MAGIC.len(), 0)
        .filter(|blocks| blocks.len() < frame.len())
}

/// Follows the blocks from `at` on, and returns the frame up to the last one if no end mark
/// follows. A block that is cut off is left for the decoder to refuse.
fn walk_blocks_to_missing_end_mark(
    frame: &[u8],
    mut at: usize,
    checksum_bytes: usize,
) -> Option<&[u8]> {
    loop {
        match frame.get(at..)?.first_chunk().map(|length| u32::from_le_bytes(*length)) {
            None | Some(UNCOMPRESSED) => return Some(&frame[..at]),
            Some(0) => return None,
            Some(length) => at += 4 + (length & !UNCOMPRESSED) as usize + checksum_bytes,
        }
    }
}

/// Reads a frame up to its end mark, or up to its last block if it has none.
pub(super) struct Reader<'a> {
    decoder: Decoder<'a>,
    has_end_mark: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(frame: &'a [u8]) -> Self {
        let blocks = blocks_if_no_end_mark(frame);
        Self { decoder: decoder(blocks.unwrap_or(frame)), has_end_mark: blocks.is_none() }
    }

    pub(super) fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.decoder.read(out) {
            Err(error) if !self.has_end_mark && error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }
}

/// Creates a decoder with the smallest guessed block size that can hold the first block, or else
/// with the size that the frame declares.
fn decoder(frame: &[u8]) -> Decoder<'_> {
    let open = |header: Vec<u8>| {
        let rest = &frame[header.len()..];
        FrameDecoder::new(Cursor::new(header).chain(rest))
    };
    for mut smaller in smaller_headers(frame).into_iter().flatten().map(open) {
        if smaller.fill_buf().is_ok_and(|block| !block.is_empty()) {
            return smaller;
        }
    }
    open(Vec::new())
}

/// Encodes a frame header without optional fields.
fn header(flags: u8, block_size: u8) -> Vec<u8> {
    let checksum = twox_hash::XxHash32::oneshot(0, &[flags, block_size]) >> 8;
    [&MAGIC[..], &[flags, block_size, checksum as u8]].concat()
}

/// Substitute headers with smaller block sizes, smallest first. `None` unless the frame declares 4
/// MiB blocks, has `PLAIN_FLAGS` with or without a content checksum, and has only one block.
fn smaller_headers(frame: &[u8]) -> Option<impl Iterator<Item = Vec<u8>>> {
    let flags = PLAIN_FLAGS | (frame.get(MAGIC.len())? & CONTENT_CHECKSUM);
    let (length, rest) =
        frame.strip_prefix(&header(flags, BLOCK_4_MIB)[..])?.split_first_chunk()?;
    let length = u32::from_le_bytes(*length);
    let guesses =
        BLOCK_SIZE_GUESSES.into_iter().filter(move |(length_max, _)| length <= *length_max);
    let is_only_block = rest.get(length as usize..)?.starts_with(&[0; 4]);
    is_only_block.then(|| guesses.map(move |(_, guess)| header(flags, guess)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::records::Compression;
    use crate::protocol::records::codec::decompress;
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    use std::io::{Read, Write as _};

    fn read(mut decoder: impl Read) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        decoder.read_to_end(&mut out).ok().map(|_| out)
    }

    #[test]
    fn a_frame_is_read_without_its_end_mark_but_not_without_a_part_of_a_block() {
        let plain = Vec::from_iter((0..150_000).map(|at| (at % 23) as u8));
        let unpack = |frame: &[u8]| decompress(Compression::Lz4, frame, plain.len()).ok();
        for has_extras in [false, true] {
            let info = FrameInfo::new()
                .block_size(BlockSize::Max64KB)
                .block_checksums(has_extras)
                .content_checksum(has_extras)
                .content_size(has_extras.then_some(plain.len() as u64));
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&plain).expect("in memory");
            let frame = encoder.finish().expect("in memory");
            assert_eq!(check_client_readable(&frame), Ok(()));
            let blocks = &frame[..frame.len() - if has_extras { 8 } else { 4 }];
            for rest in [&[][..], &[0], &[7, 0, 0], &[0, 0, 0, 0x80], &[0, 0, 0, 0x80, 9]] {
                let stored = [blocks, rest].concat();
                assert!(check_client_readable(&stored).is_err(), "{rest:?}");
                assert_eq!(unpack(&stored).as_ref(), Some(&plain), "{rest:?}");
            }
            assert_eq!(unpack(&blocks[..blocks.len() - 1]), None);
        }
    }

    /// A frame of one compressed block, which may unpack to 64 KiB.
    fn frame_of(block: &[u8]) -> Vec<u8> {
        let length = (block.len() as u32).to_le_bytes();
        [&header(PLAIN_FLAGS, 0x40)[..], &length[..], block, &[0; 4][..]].concat()
    }

    /// The start of a block that gives `bytes` times the letter a, by one literal and a long match.
    fn run_of(bytes: usize) -> Vec<u8> {
        let rest = bytes - 1 - MATCH_BYTES_MIN - 0xf;
        let mut block = vec![0x1f, b'a', 1, 0];
        block.resize(block.len() + rest / 255, u8::MAX);
        block.push((rest % 255) as u8);
        block
    }

    fn unpacked_bytes(frame: &[u8]) -> Option<usize> {
        decompress(Compression::Lz4, frame, 1 << 20).ok().map(|plain| plain.len())
    }

    #[test]
    fn trap_3_lz4_frames_that_java_cannot_read_are_refused_and_stay_readable() {
        let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&vec![7; 150_000]).expect("in memory");
        let linked = encoder.finish().expect("in memory");
        let legacy = [&LEGACY_MAGIC[..], &[2, 0, 0, 0, 0x10, b'a'][..]].concat();
        let ending = |run: usize, end: &[u8]| frame_of(&[&run_of(run)[..], end].concat());
        for (frame, bytes, cause) in [
            (linked, 150_000, "linked blocks"),
            (legacy, 1, "legacy format"),
            (ending(100, b"\x00"), 100, "too close"),
            (ending(100, b"\x401234"), 104, "too close"),
            (ending(65_525, b"\x00\x01\x00\x701234567"), 65_536, "too close"),
        ] {
            let refusal = check_client_readable(&frame).expect_err(cause).to_string();
            assert!(refusal.contains(cause), "{refusal}");
            assert_eq!(unpacked_bytes(&frame), Some(bytes), "{cause}");
        }
        for (frame, bytes) in [
            (frame_of(b"\x10a"), 1),
            (ending(100, b"\x5012345"), 105),
            // lz4js writes such a match, and it does harm only in a full block.
            (ending(100, b"\x00\x01\x00\x60123456"), 110),
            (ending(65_524, b"\x00\x01\x00\x8012345678"), 65_536),
        ] {
            assert_eq!(
                (check_client_readable(&frame), unpacked_bytes(&frame)),
                (Ok(()), Some(bytes))
            );
        }
    }

    #[test]
    fn our_own_frames_may_arrive_however_their_blocks_end() {
        for length in (0..80).chain(65_500..65_560) {
            for period in [1, 7, 23, 251] {
                let plain = Vec::from_iter((0..length).map(|at: usize| (at % period) as u8));
                let frame = crate::protocol::records::codec::compress(Compression::Lz4, &plain);
                assert_eq!(
                    check_client_readable(&frame),
                    Ok(()),
                    "{length} bytes, period {period}"
                );
            }
        }
    }

    #[test]
    fn a_guess_never_changes_the_result() {
        // The second exceeds its first guess.
        for length in [2_000, 70_000] {
            let plain = Vec::from_iter((0..length).map(|at| (at % 23) as u8));
            let info = FrameInfo::new().block_size(BlockSize::Max4MB).content_checksum(true);
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(&plain).expect("in memory");
            encoder.flush().expect("in memory");
            let frame = encoder.finish().expect("in memory");
            assert!(decoder(&frame).get_ref().get_ref().0.get_ref()[5] < BLOCK_4_MIB);
            assert_eq!(read(decoder(&frame)), Some(plain));
            for at in (0..40).chain(frame.len() - 10..frame.len()) {
                let mut corrupt = frame.clone();
                corrupt[at] ^= 1 << (at % 8);
                for bad in [&corrupt[..], &frame[..at]] {
                    assert_eq!(read(decoder(bad)), read(FrameDecoder::new(bad)), "byte {at}");
                }
            }
        }
    }
}
