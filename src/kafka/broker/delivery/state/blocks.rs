//! A sorted set that is stored as a list of blocks, each a sorted vector. It takes little more
//! memory than its entries, where a B-tree takes up to twice as much, and a summary of each block
//! lets a search skip it.

use std::fmt::Debug;

const BLOCK_ENTRIES_MAX: usize = 256;

/// Entries by which a block's allocation grows.
const GROWTH_ENTRIES: usize = 8;

/// An element of the set. No two entries have the same sort key.
pub(super) trait Entry: Copy {
    type Key: Ord + Copy + Debug;
    /// A summary of a block's entries. It may still cover entries that were removed.
    type Summary: Default + Debug;

    fn sort_key(&self) -> Self::Key;

    /// Extends a block's summary to cover this entry.
    fn add_to(&self, _summary: &mut Self::Summary) {}
}

#[derive(Debug)]
struct Block<T: Entry> {
    /// A key that is at least the block's highest, and below the keys of the next block.
    upper_bound: T::Key,
    summary: T::Summary,
    entries: Vec<T>,
}

impl<T: Entry> Block<T> {
    fn new(upper_bound: T::Key, entries: Vec<T>) -> Self {
        let mut block = Self { upper_bound, summary: T::Summary::default(), entries };
        block.recompute_summary();
        block
    }

    fn recompute_summary(&mut self) {
        self.summary = T::Summary::default();
        self.entries.iter().for_each(|entry| entry.add_to(&mut self.summary));
    }

    fn find(&self, key: T::Key) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&key, T::sort_key)
    }
}

#[derive(Debug)]
pub(super) struct Blocks<T: Entry>(Vec<Block<T>>);

impl<T: Entry> Default for Blocks<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Entry> Blocks<T> {
    /// The index of the block in which `key` belongs, or the number of blocks if it is beyond all.
    fn block_index(&self, key: T::Key) -> usize {
        self.0.partition_point(|block| block.upper_bound < key)
    }

    /// The entries from `key` on.
    pub(super) fn from(&self, key: T::Key) -> impl Iterator<Item = &T> {
        self.0[self.block_index(key)..].iter().flat_map(move |block| {
            let (Ok(at) | Err(at)) = block.find(key);
            &block.entries[at..]
        })
    }

    /// Each block's summary and entries, in order.
    pub(super) fn summaries(&self) -> impl Iterator<Item = (&T::Summary, &[T])> {
        self.0.iter().map(|block| (&block.summary, &*block.entries))
    }

    /// Inserts `entry`, and returns the entry that it replaces.
    pub(super) fn insert(&mut self, entry: T) -> Option<T> {
        let key = entry.sort_key();
        let block_index = match self.0.last_mut() {
            Some(last) if last.upper_bound >= key => self.block_index(key),
            Some(last) if last.entries.len() < BLOCK_ENTRIES_MAX => {
                entry.add_to(&mut last.summary);
                last.entries.reserve_exact(BLOCK_ENTRIES_MAX - last.entries.len());
                last.entries.push(entry);
                last.upper_bound = key;
                return None;
            }
            _ => {
                self.0.push(Block::new(key, vec![entry]));
                return None;
            }
        };
        let block = &mut self.0[block_index];
        entry.add_to(&mut block.summary);
        let at = match block.find(key) {
            Ok(at) => return Some(std::mem::replace(&mut block.entries[at], entry)),
            Err(at) => at,
        };
        if block.entries.len() == block.entries.capacity() {
            block.entries.reserve_exact(GROWTH_ENTRIES);
        }
        block.entries.insert(at, entry);
        if block.entries.len() > BLOCK_ENTRIES_MAX {
            let (lower, upper) = block.entries.split_at(BLOCK_ENTRIES_MAX / 2);
            let halves = [(lower[lower.len() - 1].sort_key(), lower), (block.upper_bound, upper)];
            let halves =
                halves.map(|(upper_bound, entries)| Block::new(upper_bound, entries.to_vec()));
            self.0.splice(block_index..=block_index, halves);
        }
        None
    }

    pub(super) fn remove(&mut self, key: T::Key) -> Option<T> {
        let block_index = self.block_index(key);
        let block = self.0.get_mut(block_index)?;
        let entry = block.entries.remove(block.find(key).ok()?);
        self.shrink_or_merge(block_index);
        Some(entry)
    }

    /// Visits the blocks from the one that holds `key` on, and skips those whose summary fails
    /// `is_wanted`. `modify` gets the entries of each visited block. It may change and remove
    /// entries, and returns false to stop.
    pub(super) fn modify_blocks(
        &mut self,
        key: T::Key,
        is_wanted: impl Fn(&T::Summary) -> bool,
        mut modify: impl FnMut(&mut Vec<T>) -> bool,
    ) {
        let mut block_index = self.block_index(key);
        let mut should_continue = true;
        while should_continue
            && let Some(skipped) =
                self.0[block_index..].iter().position(|block| is_wanted(&block.summary))
        {
            block_index += skipped;
            should_continue = modify(&mut self.0[block_index].entries);
            self.0[block_index].recompute_summary();
            block_index += usize::from(self.shrink_or_merge(block_index));
        }
    }

    /// Frees the memory of a block that has shrunk. Returns whether the block is still there.
    fn shrink_or_merge(&mut self, block_index: usize) -> bool {
        let len = self.0[block_index].entries.len();
        let should_merge =
            block_index > 0 && self.0[block_index - 1].entries.len() + len <= BLOCK_ENTRIES_MAX / 2;
        if len > 0 && !should_merge {
            if self.0[block_index].entries.capacity() > len + 2 * GROWTH_ENTRIES
                && block_index + 1 < self.0.len()
            {
                // The entries are cloned, because shrinking in place would leave a gap in the heap
                // that is too small for another block.
                self.0[block_index].entries = self.0[block_index].entries.clone();
            }
            return true;
        }
        let Block { upper_bound, entries, .. } = self.0.remove(block_index);
        if len > 0 {
            self.0[block_index - 1] =
                Block::new(upper_bound, [&*self.0[block_index - 1].entries, &entries].concat());
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    impl Entry for u32 {
        type Key = Self;
        type Summary = bool;

        fn sort_key(&self) -> Self {
            *self
        }

        fn add_to(&self, has_odd: &mut bool) {
            *has_odd |= self % 2 == 1;
        }
    }

    #[test]
    fn it_matches_a_b_tree_in_little_memory() {
        let mut blocks = Blocks::default();
        let mut model = BTreeSet::new();
        for step in 1..=90_000_u64 {
            let key = (step.pow(3) % 1_000_003 % 30_000) as u32;
            if step < 40_000 || step % 5 == 0 {
                assert_eq!(blocks.insert(key), model.replace(key));
            } else {
                assert_eq!(blocks.remove(key), model.take(&key));
            }
            if step % 10_000 == 0 {
                model.retain(|key| key % 2 == 0);
                blocks.modify_blocks(
                    0,
                    |has_odd| *has_odd,
                    |keys| {
                        keys.retain(|key| key % 2 == 0);
                        true
                    },
                );
                assert!(blocks.from(key).eq(model.range(key..)) && blocks.from(0).eq(&model));
                let capacity: usize = blocks.0.iter().map(|block| block.entries.capacity()).sum();
                assert!(capacity < model.len() * 5 / 4, "{capacity} for {}", model.len());
            }
        }
    }
}
