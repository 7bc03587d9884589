//! Sorting and B-trees that are cheap to compile.
//!
//! The standard sort is compiled anew for each element type and comparison, and `collect` into a
//! B-tree compiles such a sort too. The sorts here compare through dynamic calls, so code that runs
//! for each record should keep the standard ones.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// A `BTreeMap` or a `BTreeSet`.
pub trait Tree<Item>: Default + Extend<Item> {
    /// As `from_iter`, but inserts the items one by one, so that no sort is compiled.
    fn of(items: impl IntoIterator<Item = Item>) -> Self {
        let mut tree = Self::default();
        tree.extend(items);
        tree
    }
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {}

impl<T: Ord> Tree<T> for BTreeSet<T> {}

/// Adds `collect_tree` to every iterator.
pub trait CollectTree: Iterator + Sized {
    /// As `collect`, for a B-tree, without compiling a sort.
    fn collect_tree<T: Tree<Self::Item>>(self) -> T {
        T::of(self)
    }
}

impl<I: Iterator> CollectTree for I {}

/// Stable sorts that share one copy of the algorithm, and compare through dynamic calls.
pub trait SortDyn<T> {
    fn sort_dyn_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn sort_dyn(&mut self)
    where
        T: Ord,
    {
        self.sort_dyn_by(T::cmp);
    }

    fn sort_dyn_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.sort_dyn_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> SortDyn<T> for [T] {
    fn sort_dyn_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let indexes = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(indexes, &mut |a, b| self.swap(a, b));
    }
}

#[inline(never)]
fn sorted_indexes(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes = Vec::from_iter(0..count);
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the item at `sources[index]` to each `index`, by following the permutation's cycles.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        let mut index = first;
        loop {
            let source = std::mem::replace(&mut sources[index], index);
            if source == first || source == index {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::rng::Seeded;

    #[test]
    fn results_are_those_of_the_standard_library() {
        let mut rng = Seeded::new(1);
        for count in 0..200 {
            let mut items = Vec::from_iter((0..count).map(|index| (rng.below(20), index)));
            let mut expected = items.clone();
            assert_eq!(BTreeMap::of(items.clone()), BTreeMap::from_iter(items.clone()));
            items.sort_dyn_by_key(|item| item.0);
            expected.sort_by_key(|item| item.0);
            assert_eq!(items, expected);
        }
    }
}
