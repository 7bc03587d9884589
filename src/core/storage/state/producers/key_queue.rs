//! Stores a log's idempotency keys, by which retries of HTTP writes are recognised. A key has the
//! form of a producer id, and takes about 30 bytes here. The queue is in log order, and can also be
//! searched by id.
//!
//! A request leaves a key in every partition that it writes to, so the size of a key decides how
//! many requests a node can remember. Each entry links to the previous one with the same hash,
//! which forms a chain. A search stops at a link to an entry that has left the queue, so removing
//! the oldest entry needs no change to the chains.

use super::packed::{put_delta, take_delta};
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};

/// The entries in a full block, which is one for each bit of `Block::leader_append_bits`.
const BLOCK_ENTRIES: usize = u64::BITS as usize;

/// The average length of a chain stays between 1 and this.
const CHAIN_LENGTH_MAX: usize = 4;

/// One key, with the batch that carried it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) sequence: Sequence,
    pub(super) first_offset: Offset,
    pub(super) last_offset_delta: i32,
    /// When a node wrote the batch, unless compaction has replaced that time by a delete horizon.
    pub(super) timestamp: TimestampMs,
    /// When this replica saw the key, by its own clock. If the replica replayed its log or fetched
    /// the batch late, that is much later than the write.
    pub(super) last_seen: TimestampMs,
    /// This replica appended it as leader, so `last_seen` is exact.
    pub(super) is_leader_append: bool,
}

/// The fields of an entry that are random, and so cannot be packed, with the link of its chain.
#[derive(Debug, Clone, Copy)]
struct Slot {
    id: ProducerId,
    sequence: Sequence,
    /// The distance to the previous entry of its chain, or 0 if there is none.
    previous_distance: u32,
}

/// An entry's `epoch`, `first_offset`, `last_offset_delta`, `timestamp` and `last_seen`. They are
/// packed as differences from those of the previous entry.
type PackedFields = [i64; 5];

/// Up to `BLOCK_ENTRIES` consecutive entries.
#[derive(Debug, Clone, Default)]
struct Block {
    slots: Vec<Slot>,
    /// The packed `PackedFields` of each entry.
    rows: Vec<u8>,
    /// Has a bit for each entry's `is_leader_append`.
    leader_append_bits: u64,
}

impl Block {
    fn entries(&self) -> impl Iterator<Item = Entry> {
        let mut bytes = self.rows.iter();
        let mut row = PackedFields::default();
        self.slots.iter().enumerate().map(move |(index, slot)| {
            row = row.map(|reference| take_delta(&mut bytes, reference));
            let [epoch, first_offset, last_offset_delta, timestamp, last_seen] = row;
            Entry {
                id: slot.id,
                epoch: ProducerEpoch(epoch as i16),
                sequence: slot.sequence,
                first_offset: Offset(first_offset),
                last_offset_delta: last_offset_delta as i32,
                timestamp: TimestampMs(timestamp),
                last_seen: TimestampMs(last_seen),
                is_leader_append: (self.leader_append_bits >> index) & 1 == 1,
            }
        })
    }

    /// Appends the entry's packed fields. Returns its row, which is `previous` for the next one.
    fn pack(&mut self, entry: &Entry, previous: PackedFields) -> PackedFields {
        let row = [
            entry.epoch.0.into(),
            entry.first_offset.0,
            entry.last_offset_delta.into(),
            entry.timestamp.0,
            entry.last_seen.0,
        ];
        for (value, reference) in row.into_iter().zip(previous) {
            put_delta(&mut self.rows, value, reference);
        }
        row
    }
}

/// The queue of one log's keys. A position counts from the first entry since the queue was last
/// empty.
#[derive(Debug, Clone, Default)]
pub(super) struct KeyQueue {
    blocks: VecDeque<Block>,
    /// The position of the oldest entry.
    start: usize,
    /// The position after the newest entry.
    end: usize,
    /// The row of the newest entry, against which the next one is packed.
    newest_row: PackedFields,
    /// For each hash, the position after its newest entry.
    chain_heads: Vec<usize>,
    /// The hash has a random seed, because a Kafka client could otherwise choose ids that all fall
    /// into one chain.
    hasher: RandomState,
}

impl KeyQueue {
    pub(super) fn len(&self) -> usize {
        self.end - self.start
    }

    fn block_index(&self, position: usize) -> usize {
        position / BLOCK_ENTRIES - self.start / BLOCK_ENTRIES
    }

    fn slot(&self, position: usize) -> Slot {
        self.blocks[self.block_index(position)].slots[position % BLOCK_ENTRIES]
    }

    /// The index in `chain_heads` for this id.
    fn chain_of(&self, id: ProducerId) -> usize {
        self.hasher.hash_one(id) as usize % self.chain_heads.len().max(1)
    }

    /// The index of the newest entry with this id. The oldest of all has index 0.
    pub(super) fn find(&self, id: ProducerId) -> Option<usize> {
        let mut position = self.chain_heads.get(self.chain_of(id))?.checked_sub(1)?;
        while position >= self.start {
            match self.slot(position) {
                slot if slot.id == id => return Some(position - self.start),
                Slot { previous_distance: 0, .. } => break,
                slot => position -= slot.previous_distance as usize,
            }
        }
        None
    }

    /// The entries from `index` on, oldest first.
    pub(super) fn iter_from(&self, index: usize) -> impl Iterator<Item = Entry> {
        let position = self.start + index;
        let blocks = self.blocks.iter().skip(self.block_index(position));
        blocks.flat_map(Block::entries).skip(position % BLOCK_ENTRIES)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = ProducerId> {
        (self.start..self.end).map(|position| self.slot(position).id)
    }

    pub(super) fn push(&mut self, entry: &Entry) {
        if self.len() >= self.chain_heads.len() * CHAIN_LENGTH_MAX {
            self.rebuild_chains();
        }
        let index = self.end % BLOCK_ENTRIES;
        if index == 0 {
            self.blocks.push_back(Block::default());
            self.newest_row = PackedFields::default();
        }
        let block = self.blocks.back_mut().expect("invariant: the end is within a block");
        block.slots.push(Slot { id: entry.id, sequence: entry.sequence, previous_distance: 0 });
        block.leader_append_bits |= u64::from(entry.is_leader_append) << index;
        self.newest_row = block.pack(entry, self.newest_row);
        if index + 1 == BLOCK_ENTRIES {
            block.rows.shrink_to_fit();
        }
        self.link(self.end);
        self.end += 1;
    }

    /// Makes an entry the newest of its chain.
    fn link(&mut self, position: usize) {
        let chain = self.chain_of(self.slot(position).id);
        let previous_end = std::mem::replace(&mut self.chain_heads[chain], position + 1);
        let previous_distance =
            if previous_end > self.start { position + 1 - previous_end } else { 0 };
        let block = self.block_index(position);
        self.blocks[block].slots[position % BLOCK_ENTRIES].previous_distance =
            previous_distance as u32;
    }

    fn rebuild_chains(&mut self) {
        self.chain_heads = vec![0; self.len() / 2 + 1];
        (self.start..self.end).for_each(|position| self.link(position));
    }

    /// Removes the oldest entry, and returns its id.
    pub(super) fn pop(&mut self) -> Option<ProducerId> {
        let id = self.ids().next()?;
        self.start += 1;
        if self.start == self.end {
            *self = Self::default();
        } else if self.start.is_multiple_of(BLOCK_ENTRIES) {
            self.blocks.pop_front();
            if self.len() < self.chain_heads.len() {
                self.rebuild_chains();
                self.blocks.shrink_to_fit();
            }
        }
        Some(id)
    }

    pub(super) fn mark_newest_as_leader_append(&mut self) {
        if let Some(block) = self.blocks.back_mut() {
            block.leader_append_bits |= 1 << (block.slots.len() - 1);
        }
    }

    /// Sets the timestamp of the `count` newest entries.
    pub(super) fn set_newest_timestamps(&mut self, count: usize, timestamp: TimestampMs) {
        let first = self.end - count;
        let mut kept = first % BLOCK_ENTRIES;
        for index in self.block_index(first)..self.blocks.len() {
            let block = &mut self.blocks[index];
            let mut entries = Vec::from_iter(block.entries());
            entries[std::mem::take(&mut kept)..].iter_mut().for_each(|entry| {
                entry.timestamp = timestamp;
            });
            block.rows.clear();
            self.newest_row = entries
                .iter()
                .fold(PackedFields::default(), |previous, entry| block.pack(entry, previous));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Keys;
    use super::*;
    use purlin_base::env::rng::Seeded;

    fn entry(random: &mut Seeded, id: i64, number: i64) -> Entry {
        let now = 1_800_000_000_000 + 50 * number;
        Entry {
            id: ProducerId(id),
            epoch: ProducerEpoch(random.below(1 << 15) as i16),
            sequence: Sequence(random.below(1 << 31) as i32),
            first_offset: Offset(7 * number),
            last_offset_delta: random.below(12) as i32,
            timestamp: TimestampMs(now - random.below(20) as i64),
            last_seen: TimestampMs(now),
            is_leader_append: random.below(2) == 0,
        }
    }

    #[test]
    fn it_behaves_like_a_plain_queue() {
        for seed in 0..20 {
            let mut random = Seeded::new(seed);
            let mut queue = KeyQueue::default();
            let mut model = VecDeque::<Entry>::new();
            for step in 0..3_000 {
                let id = random.below(500) as i64;
                // The queue grows and drains in turns.
                let pushes = if step / 500 % 2 == 0 { 16 } else { 4 };
                match random.below(22) {
                    draw if draw < pushes => {
                        model.push_back(entry(&mut random, id, step));
                        queue.push(&model[model.len() - 1]);
                    }
                    20 => {
                        queue.mark_newest_as_leader_append();
                        model
                            .iter_mut()
                            .rev()
                            .take(1)
                            .for_each(|entry| entry.is_leader_append = true);
                    }
                    21 => {
                        let count = random.below(model.len() as u64 + 1) as usize;
                        let time = TimestampMs([i64::MIN, -1, i64::MAX][id as usize % 3]);
                        queue.set_newest_timestamps(count, time);
                        model.iter_mut().rev().take(count).for_each(|entry| entry.timestamp = time);
                    }
                    _ => assert_eq!(queue.pop(), model.pop_front().map(|entry| entry.id)),
                }
                let found = model.iter().rposition(|entry| entry.id.0 == id);
                assert_eq!((queue.len(), queue.find(ProducerId(id))), (model.len(), found));
                let from = found.unwrap_or(0);
                assert!(queue.iter_from(from).eq(model.range(from..).copied()), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_key_takes_no_more_than_it_is_charged() {
        let mut random = Seeded::new(1);
        let mut queue = KeyQueue::default();
        for number in 1..=20_000 {
            queue.push(&entry(&mut random, number, number));
            if number % 1_000 == 0 {
                let heap = |block: &Block| {
                    block.slots.capacity() * size_of::<Slot>() + block.rows.capacity()
                };
                let bytes = queue.blocks.iter().map(heap).sum::<usize>()
                    + queue.blocks.capacity() * size_of::<Block>()
                    + size_of_val(&*queue.chain_heads);
                assert!(bytes <= queue.len() * Keys::BYTES_EACH, "{bytes} for {number}");
            }
        }
    }
}
