//! The tracked offsets, as adjacent ranges of records in the same state.

use crate::types::Offset;
use std::ops::Range;

/// The retry time of a record that need not wait.
pub(super) const AT_ONCE: i64 = i64::MIN;

/// A member, for as long as it has a session on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner(pub(crate) u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) owner: Owner,
    pub(super) until_ms: i64,
}

/// Why a record becomes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Rejected,
    DeliveryLimit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Available {
        at_ms: i64,
    },
    Acquired(Lock),
    Archiving(Cause),
    /// Kafka's Acknowledged and Archived. One state, so that neighbours merge.
    Finished,
}

/// Whether the store has a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    Stored,
    Unwritten,
    Writing,
}

/// What an acknowledgement replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Undo {
    pub(super) lock: Lock,
    pub(super) is_accept: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) offsets: Range<Offset>,
    pub(super) state: State,
    pub(super) deliveries: u16,
    /// The number of records in its last delivery; 0 if unknown.
    pub(super) delivered_among: u16,
    pub(super) durability: Durability,
    /// Set while an acknowledgement waits for the store.
    pub(super) undo: Option<Undo>,
}

impl Run {
    /// Records that were never delivered.
    pub(super) fn fresh(offsets: Range<Offset>) -> Self {
        Self {
            offsets,
            state: State::Available { at_ms: AT_ONCE },
            deliveries: 0,
            delivered_among: 0,
            durability: Durability::Stored,
            undo: None,
        }
    }

    pub(super) fn len(&self) -> i64 {
        super::len(&self.offsets)
    }

    /// Sets a state that the store must learn.
    pub(super) fn change(&mut self, state: State) {
        self.state = state;
        self.durability = Durability::Unwritten;
    }

    pub(super) fn lock_of(&self, owner: Owner) -> Option<Lock> {
        match self.state {
            State::Acquired(lock) if lock.owner == owner => Some(lock),
            _ => None,
        }
    }

    /// Whether it is finished for every later leader too.
    pub(super) fn is_settled(&self) -> bool {
        self.state == State::Finished && self.durability == Durability::Stored
    }

    fn is_like(&self, other: &Self) -> bool {
        let has_same_history = (self.state == State::Finished && self.undo.is_none())
            || (self.deliveries, self.delivered_among) == (other.deliveries, other.delivered_among);
        has_same_history
            && (self.state, self.durability, self.undo)
                == (other.state, other.durability, other.undo)
    }

    fn part(&self, offsets: Range<Offset>) -> Self {
        Self { offsets, ..self.clone() }
    }
}

/// Runs that cover `start()..end()` without holes. Later offsets were never delivered.
#[derive(Debug)]
pub(super) struct Runs {
    start: Offset,
    list: Vec<Run>,
}

impl Runs {
    pub(super) fn new(start: Offset) -> Self {
        Self { start, list: Vec::new() }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn end(&self) -> Offset {
        self.list.last().map_or(self.start, |run| run.offsets.end)
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Run> {
        self.list.iter()
    }

    /// The caller leaves the offsets as they are.
    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Run> {
        self.list.iter_mut()
    }

    /// Appends a run that begins at the end.
    pub(super) fn push(&mut self, run: Run) {
        assert_eq!(run.offsets.start, self.end(), "runs are adjacent");
        match self.list.last_mut() {
            _ if run.offsets.is_empty() => {}
            Some(last) if last.is_like(&run) => last.offsets.end = run.offsets.end,
            _ => self.list.push(run),
        }
    }

    pub(super) fn extend_to(&mut self, end: Offset) {
        self.push(Run::fresh(self.end()..end));
    }

    fn places(&self, offsets: &Range<Offset>) -> Range<usize> {
        let first = self.list.partition_point(|run| run.offsets.end <= offsets.start);
        if offsets.is_empty() {
            return first..first;
        }
        first..self.list.partition_point(|run| run.offsets.start < offsets.end)
    }

    /// The runs that have any of these offsets, whole.
    pub(super) fn overlapping(&self, offsets: &Range<Offset>) -> &[Run] {
        &self.list[self.places(offsets)]
    }

    /// Calls `change` for the tracked parts of `ranges`, which ascend and do not overlap.
    pub(super) fn update<T: Copy>(
        &mut self,
        ranges: &[(Range<Offset>, T)],
        mut change: impl FnMut(&mut Run, T),
    ) {
        let (Some((first, _)), Some((last, _))) = (ranges.first(), ranges.last()) else { return };
        let places = self.places(&(first.start..last.end));
        let mut parts = Vec::with_capacity(places.len() + 2);
        let mut ranges = ranges.iter().peekable();
        for run in &self.list[places.clone()] {
            let (mut at, end) = (run.offsets.start, run.offsets.end);
            while at < end {
                while ranges.next_if(|(range, _)| range.end <= at).is_some() {}
                let part = match ranges.peek() {
                    Some((range, value)) if range.start <= at => {
                        let mut part = run.part(at..end.min(range.end));
                        change(&mut part, *value);
                        part
                    }
                    Some((range, _)) => run.part(at..end.min(range.start)),
                    None => run.part(at..end),
                };
                at = part.offsets.end;
                parts.push(part);
            }
        }
        self.list.splice(places, parts);
    }

    /// Merges equal neighbours, and moves the start over settled records.
    pub(super) fn tidy(&mut self) {
        self.list.dedup_by(|later, earlier| {
            let is_like = earlier.is_like(later);
            if is_like {
                earlier.offsets.end = later.offsets.end;
            }
            is_like
        });
        if self.list.first().is_some_and(Run::is_settled) {
            self.start = self.list.remove(0).offsets.end;
        }
    }
}
