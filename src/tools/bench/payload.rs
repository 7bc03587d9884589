//! What the record values of a `purlin bench` run carry: a header with the time at which the record
//! was due to be sent, and filler bytes (the "filling").

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use purlin_base::env::rng::Seeded;

/// The size of the encoded `ValueHeader`, which precedes the filling.
pub(super) const HEADER_BYTES: usize = 24;

/// The start of a value, which identifies and times its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ValueHeader {
    /// The id of its run, because a topic may hold records of other runs.
    pub(super) run: u32,
    /// The index of the writer that sent it.
    pub(super) writer: u32,
    /// Nanoseconds from the beginning of the run to the moment at which it was due.
    pub(super) due_ns: u64,
    /// The record's sequence number among its writer's records.
    pub(super) number: u64,
}

/// Makes values of one size. Half of each is random, and nearby values share no random bytes, so
/// that a batch compresses about as well as ordinary data.
#[derive(Debug)]
pub(super) struct ValueGenerator {
    value_bytes: usize,
    /// The filler bytes. Consecutive values take consecutive slices of them.
    bytes: Vec<u8>,
}

/// The filling repeats after this many bytes, which is more than a batch holds.
const PERIOD_BYTES: usize = 4 * 1024 * 1024;
/// The distance between two writers' starts in the filling. It is odd, so that no two writers start
/// at the same position modulo `PERIOD_BYTES`.
const WRITER_STEP_BYTES: u64 = 1_000_003;
/// The filling consists of pieces of this size, each half random and half constant.
const PIECE_BYTES: usize = 16;

impl ValueGenerator {
    pub(super) fn new(value_bytes: usize) -> Self {
        let mut rng = Seeded::new(1);
        let value_bytes = value_bytes.max(HEADER_BYTES);
        let mut bytes = vec![b'-'; PERIOD_BYTES + value_bytes];
        for piece in bytes.as_chunks_mut::<PIECE_BYTES>().0 {
            piece[..PIECE_BYTES / 2].copy_from_slice(&rng.next_u64().to_le_bytes());
        }
        Self { value_bytes, bytes }
    }

    /// Builds the value for a record. Each writer starts at another position in the filling.
    pub(super) fn value(&self, head: ValueHeader) -> Bytes {
        let filling_bytes = self.value_bytes - HEADER_BYTES;
        let position = head.number.wrapping_mul(filling_bytes as u64);
        let from =
            position.wrapping_add(u64::from(head.writer) * WRITER_STEP_BYTES) % PERIOD_BYTES as u64;
        // The position is less than the period, so it fits a `usize`.
        let from = usize::try_from(from).unwrap_or(0);
        let mut value = BytesMut::with_capacity(self.value_bytes);
        value.put_u32(head.run);
        value.put_u32(head.writer);
        value.put_u64(head.due_ns);
        value.put_u64(head.number);
        value.extend_from_slice(&self.bytes[from..from + filling_bytes]);
        value.freeze()
    }
}

/// Parses the head of a value. Returns `None` if the value is too short.
pub(super) fn head(value: &[u8]) -> Option<ValueHeader> {
    let mut rest = value.get(..HEADER_BYTES)?;
    Some(ValueHeader {
        run: rest.get_u32(),
        writer: rest.get_u32(),
        due_ns: rest.get_u64(),
        number: rest.get_u64(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_record_says_is_read_again_and_its_size_is_as_asked() {
        let generator = ValueGenerator::new(1000);
        let said = ValueHeader { run: 1, writer: 4, due_ns: 2, number: 3 };
        let value = generator.value(said);
        assert_eq!((value.len(), head(&value)), (1000, Some(said)));
        assert_eq!(head(&value[..20]), None);
        assert_eq!(ValueGenerator::new(1).value(said).len(), HEADER_BYTES);
    }

    #[test]
    fn a_batch_compresses_to_about_half() {
        use std::io::Write as _;
        let generator = ValueGenerator::new(1024);
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        for number in 0..1000 {
            let value = generator.value(ValueHeader {
                run: 1,
                writer: 0,
                due_ns: number * 1_000_000,
                number,
            });
            encoder.write_all(&value).expect("written to memory");
        }
        let percent = encoder.finish().expect("whole").len() * 100 / (1000 * 1024);
        assert!((50..65).contains(&percent), "{percent} %");
    }
}
