//! The delivery state of one share-partition, as ranges of consecutive offsets with the same state
//! and delivery count. Each range is packed into a few bytes.
//!
//! Ranges are packed in blocks. Each range stores its distance from the previous one, and the first
//! of a block its distance from offset 0. FORMAT.md has the layout.

use super::api::{Range, RecordState};
use purlin_base::types::Offset;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::sync::Arc;

/// The most ranges in a block. A block is rewritten whole if one of its ranges changes.
const BLOCK_RANGES_MAX: usize = 128;

/// The bits of a range's first byte that hold its state.
const STATE_BITS: u8 = 0b111;
/// A flag in the first byte: the distance from the previous range follows as a varint.
const HAS_GAP: u8 = 1 << 3;
/// A flag in the first byte: the range's length minus one follows as a varint.
const HAS_LENGTH: u8 = 1 << 4;
/// The position of the delivery count in the first byte.
const DELIVERIES_SHIFT: u8 = 5;
/// The three highest bits of a range's first byte hold the delivery count. This value there means
/// that the count follows as a varint instead.
const DELIVERIES_IN_VARINT: u16 = 7;

/// Sorted, disjoint ranges. A change costs only the blocks that it touches.
#[derive(Debug, Clone, Default)]
pub struct Ranges {
    blocks: Vec<Block>,
    len: usize,
    /// The packed size of all blocks.
    bytes: usize,
}

/// Neighbouring ranges in their packed form, with totals that save unpacking them.
#[derive(Debug, Clone)]
struct Block {
    /// The last offset of the block's last range.
    last: Offset,
    len: usize,
    /// The number of offsets that are acknowledged or archived.
    finished: i64,
    /// Whether any record in the block waits to be copied to a dead-letter topic.
    has_archiving: bool,
    bytes: Arc<[u8]>,
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads a varint of at most 63 bits.
fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0;
    for shift in (0..63).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= i64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads the range that follows the offset `next`, and advances `next` past it.
fn take_range(bytes: &mut &[u8], next: &mut i64) -> Option<Range> {
    let head = *bytes.split_off_first()?;
    let mut field = |flag| if head & flag == 0 { Some(0) } else { take_varint(bytes) };
    let first = next.checked_add(field(HAS_GAP)?)?;
    let last = first.checked_add(field(HAS_LENGTH)?)?;
    *next = last.checked_add(1)?;
    let deliveries = match u16::from(head >> DELIVERIES_SHIFT) {
        DELIVERIES_IN_VARINT => take_varint(bytes)?.try_into().ok()?,
        few => few,
    };
    let state =
        RecordState::of_number(head & STATE_BITS, || bytes.split_off(..8)?.try_into().ok())?;
    Some(Range { first: Offset(first), last: Offset(last), state, deliveries })
}

impl Block {
    fn new(ranges: &[Range]) -> Self {
        let mut bytes = Vec::with_capacity(4 * ranges.len());
        let mut next = Offset::ZERO;
        for range in ranges {
            let fields = [(HAS_GAP, range.first.since(next)), (HAS_LENGTH, range.len() - 1)];
            let head_index = bytes.len();
            bytes.push(
                range.state.number()
                    | (range.deliveries.min(DELIVERIES_IN_VARINT) as u8) << DELIVERIES_SHIFT,
            );
            for (flag, value) in fields.into_iter().filter(|(_, value)| *value > 0) {
                bytes[head_index] |= flag;
                put_varint(&mut bytes, value.unsigned_abs());
            }
            if range.deliveries >= DELIVERIES_IN_VARINT {
                put_varint(&mut bytes, range.deliveries.into());
            }
            if let RecordState::Acquired(member) | RecordState::Held(member) = range.state {
                bytes.extend(member);
            }
            next = range.last.next();
        }
        Self::of_packed(ranges, &bytes)
    }

    /// Builds a block from `ranges` and `bytes`, their packed form.
    fn of_packed(ranges: &[Range], bytes: &[u8]) -> Self {
        Self {
            last: ranges.last().map_or(Offset::NONE, |range| range.last),
            len: ranges.len(),
            finished: ranges.iter().filter(|range| range.state.is_finished()).map(Range::len).sum(),
            has_archiving: ranges.iter().any(|range| range.state.needs_dead_letter()),
            bytes: bytes.into(),
        }
    }

    fn iter(&self) -> impl Iterator<Item = Range> {
        let mut bytes = &*self.bytes;
        let mut next = 0;
        std::iter::from_fn(move || take_range(&mut bytes, &mut next))
    }
}

impl Ranges {
    pub fn iter(&self) -> impl Iterator<Item = Range> {
        self.blocks.iter().flat_map(Block::iter)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn packed_bytes(&self) -> usize {
        self.bytes
    }

    /// The number of offsets that are acknowledged or archived.
    pub(crate) fn finished_offsets(&self) -> i64 {
        self.blocks.iter().map(|block| block.finished).sum()
    }

    /// The ranges that wait to be copied to a dead-letter topic, and end at or above `from`.
    pub(crate) fn archiving(&self, from: Offset) -> impl Iterator<Item = Range> {
        let blocks =
            self.blocks[self.block_index(from)..].iter().filter(|block| block.has_archiving);
        blocks
            .flat_map(Block::iter)
            .filter(move |range| range.state.needs_dead_letter() && range.last >= from)
    }

    /// The index of the first block that ends at or above `offset`.
    fn block_index(&self, offset: Offset) -> usize {
        self.blocks.partition_point(|block| block.last < offset)
    }

    /// Applies `changes` in order. Each overwrites the state of its offsets. The share-partition's
    /// `start` offset is then advanced past acknowledged or archived offsets, and everything below
    /// it is dropped. Returns the new start offset.
    pub(crate) fn overlay(&mut self, changes: &[Range], mut start: Offset) -> Offset {
        for mut sorted in changes.chunk_by(|before, after| before.last < after.first) {
            while let Some(change) = sorted.first() {
                // The rewrite includes the blocks of the offsets just before and after the changes,
                // so that adjacent ranges with the same state always merge.
                let first = self
                    .block_index(change.first.plus(-1))
                    .min(self.blocks.len().saturating_sub(1));
                let last_offset =
                    self.blocks.get(first + 1).map_or(Offset(i64::MAX), |block| block.last);
                let count = sorted.partition_point(|range| range.first <= last_offset).max(1);
                let (chunk, rest) = sorted.split_at(count);
                let last = self.block_index(chunk[count - 1].last.next());
                self.rewrite_blocks(first..last + 1, chunk, start);
                sorted = rest;
            }
        }
        for range in self.blocks[self.block_index(start)..].iter().flat_map(Block::iter) {
            if range.last < start {
                continue;
            }
            if range.first > start || !range.state.is_finished() {
                break;
            }
            start = range.last.next();
        }
        if self.iter().next().is_some_and(|range| range.first < start) {
            self.replace_blocks(0..self.block_index(start), &[]);
            self.rewrite_blocks(0..1, &[], start);
        }
        start
    }

    /// Repacks these blocks with `changes` laid over them, and without the offsets below `start`.
    fn rewrite_blocks(
        &mut self,
        mut block_indexes: std::ops::Range<usize>,
        changes: &[Range],
        start: Offset,
    ) {
        // A block that has shrunk joins the next.
        let is_small = self
            .blocks
            .get(block_indexes.start)
            .is_some_and(|block| block.len < BLOCK_RANGES_MAX / 4);
        block_indexes.end = (block_indexes.end + usize::from(is_small)).min(self.blocks.len());
        let below = self.blocks[block_indexes.clone()].iter().flat_map(Block::iter);
        self.replace_blocks(block_indexes, &merge(below, changes, start));
    }

    /// Replaces these blocks with new ones of about equal size that hold `ranges`.
    fn replace_blocks(&mut self, block_indexes: std::ops::Range<usize>, ranges: &[Range]) {
        let size = ranges.len().div_ceil(ranges.len().div_ceil(BLOCK_RANGES_MAX).max(1));
        let new: Vec<Block> = ranges.chunks(size.max(1)).map(Block::new).collect();
        self.len += ranges.len();
        self.bytes += new.iter().map(|block| block.bytes.len()).sum::<usize>();
        for old in self.blocks.splice(block_indexes, new) {
            self.len -= old.len;
            self.bytes -= old.bytes.len();
        }
    }

    /// Encodes all blocks, each preceded by its length.
    pub(crate) fn pack(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes + 2 * self.blocks.len());
        for block in &self.blocks {
            put_varint(&mut out, block.bytes.len() as u64);
            out.extend_from_slice(&block.bytes);
        }
        out
    }

    /// Packs changes without merging them, including those that only clear a range. Returns `None`
    /// unless they ascend.
    pub(crate) fn pack_changes(changes: &[Range]) -> Option<Vec<u8>> {
        let ascend = changes.first()?.first >= Offset::ZERO
            && changes.is_sorted_by(|before, after| before.last < after.first);
        ascend.then(|| {
            let mut all = Self::default();
            all.replace_blocks(0..0, changes);
            all.pack()
        })
    }

    /// Decodes the output of `pack`. Returns `None` if the bytes are malformed.
    pub(crate) fn unpack(mut bytes: &[u8]) -> Option<Self> {
        let mut all = Self::default();
        let mut ranges = Vec::new();
        while !bytes.is_empty() {
            let length = usize::try_from(take_varint(&mut bytes)?).ok()?;
            let packed = bytes.split_off(..length)?;
            let mut block = packed;
            let mut next = 0;
            ranges.clear();
            while !block.is_empty() {
                ranges.push(take_range(&mut block, &mut next)?);
            }
            if all.blocks.last().map(|block| block.last) >= Some(ranges.first()?.first) {
                return None;
            }
            all.len += ranges.len();
            all.bytes += packed.len();
            all.blocks.push(Block::of_packed(&ranges, packed));
        }
        Some(all)
    }
}

impl PartialEq for Ranges {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Ranges {}

impl Serialize for Ranges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.pack())
    }
}

impl<'de> Deserialize<'de> for Ranges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::unpack(&bytes::Bytes::deserialize(deserializer)?)
            .ok_or_else(|| de::Error::custom("malformed ranges"))
    }
}

/// Lays `above` over `below`, and drops what precedes `start`. Each input is sorted and disjoint.
fn merge(below: impl Iterator<Item = Range>, above: &[Range], start: Offset) -> Vec<Range> {
    let mut merged = RangeMerger { ranges: Vec::with_capacity(above.len()), next: start };
    let mut below = below.peekable();
    for range in above {
        while let Some(old) = below.next_if(|old| old.last < range.first) {
            merged.push(old);
        }
        if let Some(old) = below.peek().filter(|old| old.first < range.first) {
            merged.push(Range { last: range.first.plus(-1), ..*old });
        }
        merged.push(*range);
    }
    below.for_each(|old| merged.push(old));
    merged.ranges
}

/// Collects ascending ranges, and joins adjacent ones with the same state and delivery count.
struct RangeMerger {
    ranges: Vec<Range>,
    /// The first offset that is not merged yet.
    next: Offset,
}

impl RangeMerger {
    fn push(&mut self, mut range: Range) {
        range.first = range.first.max(self.next);
        if range.first > range.last {
            return;
        }
        self.next = range.last.next();
        if range.state.is_finished() {
            range.deliveries = 0;
        }
        match self.ranges.last_mut() {
            // Offsets that were never delivered need no range.
            _ if range.state == RecordState::Available && range.deliveries == 0 => {}
            Some(last)
                if last.last.next() == range.first
                    && (last.state, last.deliveries) == (range.state, range.deliveries) =>
            {
                last.last = range.last;
            }
            _ => self.ranges.push(range),
        }
    }
}
