//! Tracks which records of a `purlin bench` run were read. Each writer numbers its records
//! consecutively. With a count alone, a duplicate would hide a lost record.
//!
//! Invariant: records before the first gap cost no memory, and later ones a bit each.

use super::payload::ValueHeader;
use std::collections::BTreeMap;

const WORD_BITS: u64 = u64::BITS as u64;
const BLOCK_WORDS: usize = 64;
const BLOCK_BITS: u64 = BLOCK_WORDS as u64 * WORD_BITS;

/// A bitmap of consecutive record numbers.
#[derive(Debug)]
struct Block {
    words: [u64; BLOCK_WORDS],
    /// The number of bits that are set.
    count: u64,
}

/// The record numbers of one writer that were read.
#[derive(Debug, Default)]
struct SeenNumbers {
    /// The index of the first block that is not full. Earlier blocks have been dropped from
    /// `blocks`.
    full_until: u64,
    blocks: BTreeMap<u64, Box<Block>>,
}

impl SeenNumbers {
    /// How many distinct numbers were read.
    fn count(&self) -> u64 {
        self.full_until * BLOCK_BITS + self.blocks.values().map(|block| block.count).sum::<u64>()
    }

    /// Notes a number; says whether it is new.
    fn add(&mut self, number: u64) -> bool {
        let index = number / BLOCK_BITS;
        let bit = number % BLOCK_BITS;
        if index < self.full_until {
            return false;
        }
        let empty = || Box::new(Block { words: [0; BLOCK_WORDS], count: 0 });
        let block = self.blocks.entry(index).or_insert_with(empty);
        // The index is less than `BLOCK_WORDS`, so it fits a `usize`.
        let word = &mut block.words[usize::try_from(bit / WORD_BITS).unwrap_or(0)];
        let mask = 1 << (bit % WORD_BITS);
        if *word & mask != 0 {
            return false;
        }
        *word |= mask;
        block.count += 1;
        while self.blocks.get(&self.full_until).is_some_and(|block| block.count == BLOCK_BITS) {
            self.blocks.remove(&self.full_until);
            self.full_until += 1;
        }
        true
    }
}

/// The records that one consumer group has read.
#[derive(Debug, Default)]
pub(super) struct SeenRecords {
    /// The numbers that were read, by run id and writer index.
    writers: BTreeMap<(u32, u32), SeenNumbers>,
    /// The number of distinct records.
    pub(super) records: u64,
    /// The number of duplicates.
    pub(super) repeated: u64,
}

impl SeenRecords {
    /// The number of distinct records with this run id.
    pub(super) fn records_of(&self, run: u32) -> u64 {
        self.writers.range((run, 0)..=(run, u32::MAX)).map(|(_, numbers)| numbers.count()).sum()
    }

    /// Notes a record.
    pub(super) fn add(&mut self, head: &ValueHeader) {
        let is_new = self.writers.entry((head.run, head.writer)).or_default().add(head.number);
        self.records += u64::from(is_new);
        self.repeated += u64::from(!is_new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_records_do_not_count_for_a_backlog() {
        let mut seen = SeenRecords::default();
        for (run, writer, count) in [(1, 0, 7), (2, 0, BLOCK_BITS + 1), (2, 1, 2)] {
            (0..count).for_each(|number| seen.add(&ValueHeader { run, writer, due_ns: 0, number }));
        }
        assert_eq!([1, 2, 3].map(|run| seen.records_of(run)), [7, BLOCK_BITS + 3, 0]);
    }

    #[test]
    fn a_record_that_comes_twice_does_not_hide_one_that_is_lost() {
        let mut seen = SeenRecords::default();
        let count = 3 * BLOCK_BITS;
        // Two partitions: all even numbers, then all odd ones but one.
        let numbers = (0..count).step_by(2).chain((1..count).step_by(2).filter(|at| *at != 4097));
        for number in numbers.chain([0, count - 1]) {
            for writer in [0, 1] {
                seen.add(&ValueHeader { run: 1, writer, due_ns: 0, number });
            }
        }
        assert_eq!((seen.records, seen.repeated), (2 * (count - 1), 4));
        let kept = |writer| seen.writers[&(1, writer)].blocks.len();
        assert_eq!((kept(0), kept(1)), (2, 2), "only from the gap on");
        seen.add(&ValueHeader { run: 1, writer: 0, due_ns: 0, number: 4097 });
        assert!(seen.writers[&(1, 0)].blocks.is_empty());
    }
}
