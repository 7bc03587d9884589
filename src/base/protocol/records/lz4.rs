//! Opens LZ4 frames. The decoder clears a buffer of the frame's declared block size, and Go clients
//! declare 4 MiB for every batch. So a frame of one block is first tried with smaller sizes.

use lz4_flex::frame::FrameDecoder;
use std::io::{self, BufRead as _, Chain, Cursor, ErrorKind, Read as _};

type Decoder<'a> = FrameDecoder<Chain<Cursor<Vec<u8>>, &'a [u8]>>;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const LEGACY_MAGIC: [u8; 4] = 0x184C_2102_u32.to_le_bytes();
/// The magic number, the flags, the block size and their checksum.
const HEADER_BYTES_MIN: usize = 7;
/// Version 1 and independent blocks, without block checksums, a content size or a dictionary.
const PLAIN_FLAGS: u8 = 0b0110_0000;
const DICTIONARY: u8 = 0b1;
const CONTENT_CHECKSUM: u8 = 0b100;
const CONTENT_SIZE: u8 = 0b1000;
const BLOCK_CHECKSUMS: u8 = 0b1_0000;
/// The flag in the length of a block that is stored as it is.
const UNCOMPRESSED: u32 = 1 << 31;
const BLOCK_4_MIB: u8 = 0x70;
/// For blocks of up to so many compressed bytes, the first size to try: 64 KiB, 256 KiB and 1 MiB.
const GUESSES: [(u32, u8); 3] = [(8 << 10, 0x40), (32 << 10, 0x50), (512 << 10, 0x60)];

/// Whether `frame` has its end mark where its blocks end. Releases up to 0.1.3 stored frames that stop
/// before or within the mark, or at an empty block.
pub(super) fn has_end_mark(frame: &[u8]) -> bool {
    without_end_mark(frame).is_none()
}

/// The header and the blocks of a frame that has no end mark after them.
fn without_end_mark(frame: &[u8]) -> Option<&[u8]> {
    let Some([flags, ..]) = frame.strip_prefix(&MAGIC) else {
        return legacy_without_rest(frame);
    };
    let bytes_if = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    let header_bytes = HEADER_BYTES_MIN + bytes_if(CONTENT_SIZE, 8) + bytes_if(DICTIONARY, 4);
    cut_short(frame, header_bytes, bytes_if(BLOCK_CHECKSUMS, 4))
}

/// The legacy format needs no end mark, but may end in a part of one.
fn legacy_without_rest(frame: &[u8]) -> Option<&[u8]> {
    frame.strip_prefix(&LEGACY_MAGIC)?;
    cut_short(frame, LEGACY_MAGIC.len(), 0).filter(|blocks| blocks.len() < frame.len())
}

/// Follows the blocks from `at` on. A block that is cut off is left for the decoder to refuse.
fn cut_short(frame: &[u8], mut at: usize, checksum_bytes: usize) -> Option<&[u8]> {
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
        let blocks = without_end_mark(frame);
        Self { decoder: decoder(blocks.unwrap_or(frame)), has_end_mark: blocks.is_none() }
    }

    pub(super) fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.decoder.read(out) {
            Err(error) if !self.has_end_mark && error.kind() == ErrorKind::UnexpectedEof => Ok(0),
            result => result,
        }
    }
}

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

fn header(flags: u8, block_size: u8) -> Vec<u8> {
    let checksum = twox_hash::XxHash32::oneshot(0, &[flags, block_size]) >> 8;
    [&MAGIC[..], &[flags, block_size, checksum as u8]].concat()
}

fn smaller_headers(frame: &[u8]) -> Option<impl Iterator<Item = Vec<u8>>> {
    let flags = PLAIN_FLAGS | (frame.get(MAGIC.len())? & CONTENT_CHECKSUM);
    let (length, rest) =
        frame.strip_prefix(&header(flags, BLOCK_4_MIB)[..])?.split_first_chunk()?;
    let length = u32::from_le_bytes(*length);
    let guesses = GUESSES.into_iter().filter(move |(most, _)| length <= *most);
    let is_only_block = rest.get(length as usize..)?.starts_with(&[0; 4]);
    is_only_block.then(|| guesses.map(move |(_, guess)| header(flags, guess)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::records::Compression;
    use crate::protocol::records::codec::decompress;
    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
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
            assert!(has_end_mark(&frame));
            let blocks = &frame[..frame.len() - if has_extras { 8 } else { 4 }];
            for rest in [&[][..], &[0], &[7, 0, 0], &[0, 0, 0, 0x80], &[0, 0, 0, 0x80, 9]] {
                let stored = [blocks, rest].concat();
                assert!(!has_end_mark(&stored), "{rest:?}");
                assert_eq!(unpack(&stored).as_ref(), Some(&plain), "{rest:?}");
            }
            assert_eq!(unpack(&blocks[..blocks.len() - 1]), None);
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
