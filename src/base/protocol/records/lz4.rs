//! Opens LZ4 frames. The decoder clears a buffer of the frame's declared block size, and Go clients
//! declare 4 MiB for every batch. So a frame of one block is first tried with smaller sizes.

use lz4_flex::frame::FrameDecoder;
use std::io::{BufRead as _, Chain, Cursor, Read as _};

pub(super) type Decoder<'a> = FrameDecoder<Chain<Cursor<Vec<u8>>, &'a [u8]>>;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// Version 1 and independent blocks, without block checksums, a content size or a dictionary.
const PLAIN_FLAGS: u8 = 0b0110_0000;
const CONTENT_CHECKSUM: u8 = 0b100;
const BLOCK_4_MIB: u8 = 0x70;
/// For blocks of up to so many compressed bytes, the first size to try: 64 KiB, 256 KiB and 1 MiB.
const GUESSES: [(u32, u8); 3] = [(8 << 10, 0x40), (32 << 10, 0x50), (512 << 10, 0x60)];

pub(super) fn decoder(frame: &[u8]) -> Decoder<'_> {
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
    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    use std::io::{Read, Write as _};

    fn read(mut decoder: impl Read) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        decoder.read_to_end(&mut out).ok().map(|_| out)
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
