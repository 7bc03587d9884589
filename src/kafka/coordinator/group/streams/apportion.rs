//! Decides how many tasks of each stage (a subtopology of a Kafka Streams application) each holder
//! gets. The holders are the application's instances, or the threads of one instance.
//!
//! A holder's share of each stage, and of all tasks, is proportional to its weight, rounded up or
//! down. Each holder gets the rounded-down shares; the choice is who gets each stage's remainder.
//! That is a bipartite matching, which starts from the holders that already run the tasks or have
//! their state, and grows by augmenting paths.

use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A stage and a holder, by position.
pub(super) type StageAndHolder = (usize, usize);

/// An instance or a thread that receives tasks, in proportion to its weight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holder {
    pub(super) weight: usize,
    /// The number of tasks that earlier calls of `divide` gave it, for other stages.
    pub(super) load: usize,
}

/// The tasks of one stage that a holder could take without restoring their state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Affinity {
    /// Tasks that the holder runs now.
    pub(super) running: usize,
    /// Tasks without an owner whose state the holder has.
    pub(super) warm: usize,
}

/// Returns how many tasks of each stage each holder gets, leaving out zeros. `sizes` has the number
/// of tasks in each stage.
pub(super) fn divide(
    sizes: &[usize],
    holders: &[Holder],
    affinities: &BTreeMap<StageAndHolder, Affinity>,
) -> BTreeMap<StageAndHolder, usize> {
    let mut matching = Matching::new(sizes, holders, affinities);
    let mut remainders: Vec<_> = (0..sizes.len()).map(|stage| matching.remainder(stage)).collect();
    for counts_warm in [false, true] {
        for (cell, affinity) in affinities {
            let local_tasks = affinity.running + if counts_warm { affinity.warm } else { 0 };
            if local_tasks > matching.base(*cell)
                && remainders[cell.0] > 0
                && matching.can_round_up(*cell)
                && matching.has_capacity(cell.1)
            {
                matching.add(*cell);
                remainders[cell.0] -= 1;
            }
        }
    }
    for (stage, remainder) in remainders.into_iter().enumerate() {
        (0..remainder).for_each(|_| matching.augment(stage));
    }
    let cells =
        (0..sizes.len()).flat_map(|stage| (0..holders.len()).map(move |holder| (stage, holder)));
    cells.map(|cell| (cell, matching.count(cell))).filter(|(_, count)| *count > 0).collect_tree()
}

/// The state of the matching of each stage's remainder to holders.
struct Matching<'a> {
    /// The number of tasks in each stage.
    sizes: &'a [usize],
    holders: &'a [Holder],
    affinities: &'a BTreeMap<StageAndHolder, Affinity>,
    /// The sum of all holders' weights.
    weight: usize,
    /// All tasks, including those that earlier calls of `divide` assigned.
    total: usize,
    /// For each holder, the number of tasks that it has so far, over all stages.
    loads: Vec<usize>,
    /// For each holder, the stages whose share is rounded up.
    rounded_up_stages: Vec<BTreeSet<usize>>,
    /// How many more holders may have their share of all tasks rounded up. With 10 tasks and 3
    /// holders of equal weight, each gets 3, and one may get a fourth.
    total_roundups_left: usize,
}

impl<'a> Matching<'a> {
    fn new(
        sizes: &'a [usize],
        holders: &'a [Holder],
        affinities: &'a BTreeMap<StageAndHolder, Affinity>,
    ) -> Self {
        let mut loads: Vec<_> = holders.iter().map(|holder| holder.load).collect();
        let total = loads.iter().chain(sizes).sum::<usize>();
        let weight = holders.iter().map(|holder| holder.weight).sum::<usize>();
        for (holder, load) in holders.iter().zip(&mut loads) {
            *load += sizes.iter().map(|size| size * holder.weight / weight).sum::<usize>();
        }
        let minimum_loads = holders
            .iter()
            .zip(&loads)
            .map(|(holder, load)| (total * holder.weight / weight).max(*load));
        let total_roundups_left = total.saturating_sub(minimum_loads.sum());
        let rounded_up_stages = vec![BTreeSet::new(); holders.len()];
        Self {
            sizes,
            holders,
            affinities,
            weight,
            total,
            loads,
            rounded_up_stages,
            total_roundups_left,
        }
    }

    /// The holder's share of the stage, rounded down.
    fn base(&self, (stage, holder): StageAndHolder) -> usize {
        self.sizes[stage] * self.holders[holder].weight / self.weight
    }

    /// The stage's tasks that are left once each holder has its rounded-down share.
    fn remainder(&self, stage: usize) -> usize {
        self.sizes[stage]
            - (0..self.holders.len()).map(|holder| self.base((stage, holder))).sum::<usize>()
    }

    /// How many of the stage's tasks the holder has so far.
    fn count(&self, cell: StageAndHolder) -> usize {
        self.base(cell) + usize::from(self.rounded_up_stages[cell.1].contains(&cell.0))
    }

    /// Whether the holder's share of the stage can still be rounded up.
    fn can_round_up(&self, cell: StageAndHolder) -> bool {
        self.count(cell) * self.weight < self.sizes[cell.0] * self.holders[cell.1].weight
    }

    /// How far the holder is below its exact share of all tasks, in units of `1 / self.weight`.
    fn deficit(&self, holder: usize) -> isize {
        (self.total * self.holders[holder].weight).cast_signed()
            - (self.loads[holder] * self.weight).cast_signed()
    }

    /// Whether the holder is at least one whole task below its share of all tasks.
    fn needs_more(&self, holder: usize) -> bool {
        self.deficit(holder) >= self.weight.cast_signed()
    }

    /// Whether the holder's share of all tasks allows one more task.
    fn has_capacity(&self, holder: usize) -> bool {
        self.needs_more(holder) || (self.total_roundups_left > 0 && self.deficit(holder) > 0)
    }

    /// Gives the holder one task of the stage's remainder.
    fn add(&mut self, (stage, holder): StageAndHolder) {
        self.total_roundups_left =
            self.total_roundups_left.saturating_sub(usize::from(!self.needs_more(holder)));
        self.rounded_up_stages[holder].insert(stage);
        self.loads[holder] += 1;
    }

    /// Assigns one task of a stage's remainder. A full holder can take the task if it passes its
    /// extra task of another stage on to another holder.
    fn augment(&mut self, first: usize) {
        // Maps each stage that the search has reached to the holder that would give up its extra
        // task of that stage, and to the stage whose task that holder would take instead.
        let mut replaced_by: BTreeMap<usize, StageAndHolder> = BTreeMap::new();
        let mut is_seen = vec![false; self.holders.len()];
        let mut queue = VecDeque::from([first]);
        while let Some(stage) = queue.pop_front() {
            let best = self.roundable_holders(stage).filter(|holder| self.has_capacity(*holder));
            if let Some(holder) = best.min_by_key(|holder| -self.deficit(*holder)) {
                self.add((stage, holder));
                let mut moved = stage;
                while let Some(&(stage, holder)) = replaced_by.get(&moved) {
                    self.rounded_up_stages[holder].remove(&moved);
                    self.rounded_up_stages[holder].insert(stage);
                    moved = stage;
                }
                return;
            }
            for holder in self.roundable_holders(stage) {
                if std::mem::replace(&mut is_seen[holder], true) {
                    continue;
                }
                for &other in &self.rounded_up_stages[holder] {
                    if other == first || replaced_by.contains_key(&other) {
                        continue;
                    }
                    replaced_by.insert(other, (stage, holder));
                    // Stages whose extra task this holder does not run now are tried first. Such a
                    // task has to move anyway, while passing on a task that it runs would move one
                    // more task.
                    let running = self
                        .affinities
                        .get(&(other, holder))
                        .map_or(0, |affinity| affinity.running);
                    match running > self.base((other, holder)) {
                        true => queue.push_back(other),
                        false => queue.push_front(other),
                    }
                }
            }
        }
        // No augmenting path exists, because of the loads that the holders started with. The task
        // goes to the holder that is furthest below its share, among those that can be rounded up.
        let holder = self.roundable_holders(first).min_by_key(|holder| -self.deficit(*holder));
        self.add((first, holder.expect("invariant: a remainder is the sum of the open fractions")));
    }

    /// The holders whose share of the stage can still be rounded up.
    fn roundable_holders(&self, stage: usize) -> impl Iterator<Item = usize> {
        (0..self.holders.len()).filter(move |holder| self.can_round_up((stage, *holder)))
    }
}
