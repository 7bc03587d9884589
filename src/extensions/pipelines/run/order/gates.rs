//! Tracks which records must wait for records of other partitions, so that a sink gets the records
//! of a key in order although they are in several partitions. Such a wait is a *gate*. The module
//! does no I/O.
//!
//! A partition is named by its index in `positions`. Its *position* is the next offset to be read.

use purlin_base::types::Offset;
use std::collections::BTreeMap;

/// The most steps (see `Gates`) for one pair of partitions. Beyond that, neighbouring steps are
/// merged, which only makes records wait longer.
const STEPS_MAX: usize = 1 << 16;

/// The offset that stands for no limit.
pub(super) const NO_LIMIT: Offset = Offset(i64::MAX);

/// The gates, by the waiting partition and the awaited partition. Each entry of the inner map is a
/// *step*: an offset in the waiting partition, and the position that the awaited partition must
/// reach before that offset is read. Both numbers rise from step to step. A step that needs no
/// higher position than a step at a lower offset would be redundant, and is left out.
#[derive(Debug, Default)]
pub(super) struct Gates(BTreeMap<(usize, usize), BTreeMap<Offset, Offset>>);

impl Gates {
    /// The record at `offset` of `partition` waits until `other` is at `position`.
    pub(super) fn add(&mut self, partition: usize, offset: Offset, other: usize, position: Offset) {
        let steps = self.0.entry((partition, other)).or_default();
        if steps.range(..=offset).next_back().is_some_and(|(_, needed)| *needed >= position) {
            return;
        }
        while let Some((&later, _)) =
            steps.range(offset..).next().filter(|(_, needed)| **needed <= position)
        {
            steps.remove(&later);
        }
        steps.insert(offset, position);
        if steps.len() > STEPS_MAX {
            let all = Vec::from_iter(std::mem::take(steps));
            steps.extend(all.chunks(2).map(|pair| (pair[0].0, pair[pair.len() - 1].1)));
        }
    }

    /// The first offset of `partition` that must wait.
    pub(super) fn limit(&self, partition: usize, positions: &[Offset]) -> Offset {
        let others = self.0.range((partition, 0)..(partition + 1, 0));
        let closed = others.filter_map(|((_, other), steps)| {
            let mut ahead = steps.range(positions[partition]..);
            ahead.find(|(_, needed)| **needed > positions[*other]).map(|(offset, _)| *offset)
        });
        closed.min().unwrap_or(NO_LIMIT)
    }

    /// Finds a record that would wait for ever, because records wait for each other. Returns its
    /// partition and offset.
    pub(super) fn deadlock(&self, positions: &[Offset]) -> Option<(usize, Offset)> {
        let mut positions = positions.to_vec();
        loop {
            let before = positions.clone();
            for partition in 0..positions.len() {
                positions[partition] = self.limit(partition, &positions);
            }
            if positions == before {
                return positions.into_iter().enumerate().find(|(_, offset)| *offset != NO_LIMIT);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_read_up_to_its_first_closed_gate() {
        let mut gates = Gates::default();
        for (offset, position) in [(7, 3), (4, 5), (6, 2), (9, 8)] {
            gates.add(1, Offset(offset), 0, Offset(position));
        }
        let limits = [4, 5, 8].map(|other| gates.limit(1, &[Offset(other), Offset::ZERO]));
        assert_eq!(limits, [Offset(4), Offset(9), NO_LIMIT]);
        gates.add(0, Offset(6), 1, Offset(9));
        assert_eq!(gates.deadlock(&[Offset::ZERO; 2]), None);
        gates.add(0, Offset(7), 1, Offset(10));
        assert_eq!(gates.deadlock(&[Offset::ZERO; 2]), Some((0, Offset(7))));
    }

    #[test]
    fn merged_steps_let_no_record_pass_early() {
        let mut gates = Gates::default();
        let count = 2 * STEPS_MAX as i64;
        (0..count).for_each(|step| gates.add(1, Offset(step), 0, Offset(step + 1)));
        assert!(gates.0[&(1, 0)].len() <= STEPS_MAX);
        for step in [0, 1, 2, 999, count - 1] {
            assert!(gates.limit(1, &[Offset(step), Offset::ZERO]) <= Offset(step));
        }
    }
}
