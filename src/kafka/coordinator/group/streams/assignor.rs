//! The sticky assignor of streams groups (KIP-1071): balances tasks over members, and keeps them
//! near their state. A member is a thread of a process. The copies of a task are its active
//! instance and its standbys.
//!
//! Stages (subtopologies) differ in their work, so each stage is balanced separately.
//!
//! Invariants:
//! - Every task is active on one member, and no process has a task twice.
//! - Members differ by at most one active task of each stage, and a process's share is proportional
//!   to its number of threads, unless standbys have just taken over.
//! - The same holds for the stateful tasks, and for all tasks. Among processes with different
//!   numbers of threads, members' totals of active tasks can differ by two.

use super::apportion::{Affinity, Holder, StageAndHolder, divide};
use super::tasks::{Role, Task, Tasks};
use purlin_base::ordered::CollectTree as _;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// What the assignor needs to know of one member.
pub(super) struct AssignorMember<'a> {
    /// The id of the process in which the member runs.
    pub(super) process: &'a str,
    /// The member's value for each tag in which the copies of a task should differ.
    pub(super) tags: Vec<Option<&'a str>>,
    /// The active and standby tasks of its previous assignment.
    pub(super) previous: &'a Tasks,
    /// Further tasks whose state it has on disk.
    pub(super) stored: Vec<Task>,
}

/// How current a member's state of a task is, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StateFreshness {
    /// The task was active on the member.
    Active,
    /// The member kept a standby of the task.
    Standby,
    /// The member only has the task's state on disk.
    Stored,
}

/// A task, with the members that have its state and the members to which it is assigned.
struct Placement<'a> {
    task: &'a Task,
    /// The index of the task's subtopology. Stateful and stateless subtopologies are numbered
    /// separately.
    stage: usize,
    /// The members that are *warm* for the task, that is, have its state. The most current comes
    /// first.
    warm: Vec<(StateFreshness, usize)>,
    /// The members that get the task. The first runs it, and the others keep standbys.
    owners: Vec<usize>,
}

/// The task counts during an assignment. A *load* is the number of copies that a member or process
/// has been given so far. Members and processes are identified by index, and a `StageAndHolder`
/// pairs such an index with that of a stage.
struct Loads {
    /// The process of each member.
    process_of: Vec<usize>,
    /// The members of each process.
    threads: Vec<Vec<usize>>,
    member_loads: Vec<usize>,
    process_loads: Vec<usize>,
    /// The active tasks that a member may still take, by stage and member.
    vacancies: BTreeMap<StageAndHolder, usize>,
    /// Each member's share of all copies, rounded down.
    quota: usize,
    /// How many members may still take one copy more than `quota`.
    extra_slots: usize,
    /// The part of `extra_slots` that is still reserved for each process.
    reserved_extra_slots: Vec<isize>,
    /// The rest of `extra_slots`, which any process may take.
    unreserved_extra_slots: isize,
    /// The number of standbys, by the process that runs the active task and the process that holds
    /// the standby.
    standby_counts: BTreeMap<(usize, usize), usize>,
}

impl Loads {
    fn new(members: &[AssignorMember<'_>]) -> Self {
        let mut by_process: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (member_index, member) in members.iter().enumerate() {
            by_process.entry(member.process).or_default().push(member_index);
        }
        let threads: Vec<_> = by_process.into_values().collect();
        let mut process_of = vec![0; members.len()];
        for (process, members) in threads.iter().enumerate() {
            members.iter().for_each(|member_index| process_of[*member_index] = process);
        }
        Self {
            process_of,
            member_loads: vec![0; members.len()],
            process_loads: vec![0; threads.len()],
            threads,
            vacancies: BTreeMap::new(),
            quota: 0,
            extra_slots: 0,
            reserved_extra_slots: Vec::new(),
            unreserved_extra_slots: 0,
            standby_counts: BTreeMap::new(),
        }
    }

    /// Recomputes the quotas for `new_copies` copies that are about to be placed.
    fn update_quotas(&mut self, new_copies: usize) {
        let total = self.member_loads.iter().sum::<usize>() + new_copies;
        let members = self.member_loads.len();
        self.quota = total / members;
        let taken = |threads: &Vec<usize>| {
            threads
                .iter()
                .map(|member| self.member_loads[*member].saturating_sub(self.quota))
                .sum::<usize>()
        };
        self.extra_slots = (total % members).saturating_sub(self.threads.iter().map(taken).sum());
        self.reserved_extra_slots = self
            .threads
            .iter()
            .map(|threads| {
                (total % members * threads.len() / members).cast_signed()
                    - taken(threads).cast_signed()
            })
            .collect();
        self.unreserved_extra_slots = self.extra_slots.cast_signed()
            - self.reserved_extra_slots.iter().filter(|slots| **slots > 0).sum::<isize>();
    }

    /// Whether the member is below its quota, or may take one of the `extra_slots`.
    fn has_capacity(&self, member: usize) -> bool {
        let quota = self.reserved_extra_slots[self.process_of[member]]
            + isize::from(self.unreserved_extra_slots > 0);
        self.member_loads[member] < self.quota + usize::from(self.extra_slots > 0 && quota > 0)
    }

    /// A sort key by which the least loaded member comes first.
    fn load_sort_key(&self, member: usize) -> (usize, bool, usize) {
        (
            self.member_loads[member],
            !self.has_capacity(member),
            self.process_loads[self.process_of[member]],
        )
    }

    /// Returns the member if it has capacity, or else the least loaded thread of its process, which
    /// shares its state on disk.
    fn thread_with_capacity(&self, member: usize) -> usize {
        if self.has_capacity(member) {
            return member;
        }
        self.threads[self.process_of[member]]
            .iter()
            .copied()
            .min_by_key(|sibling| self.member_loads[*sibling])
            .unwrap_or(member)
    }

    /// The member, or another thread of its process, if one has a vacancy in this stage.
    fn vacancy_in_process(&self, stage: usize, member: usize) -> Option<usize> {
        let siblings = self.threads[self.process_of[member]].iter().copied();
        std::iter::once(member)
            .chain(siblings)
            .find(|candidate| self.vacancies.contains_key(&(stage, *candidate)))
    }

    /// Divides the stages among the processes, and each process's part among its threads. Returns
    /// each pair of a stage and a process in which the process gets more tasks than it runs now.
    fn compute_vacancies(&mut self, placements: &[Placement<'_>]) -> BTreeSet<StageAndHolder> {
        let sizes: Vec<_> =
            placements.chunk_by(|a, b| a.stage == b.stage).map(<[_]>::len).collect();
        // An `Affinity` counts a stage's tasks that a process or thread can take without a restore.
        let mut process_affinities: BTreeMap<StageAndHolder, Affinity> = BTreeMap::new();
        let mut thread_affinities =
            vec![BTreeMap::<StageAndHolder, Affinity>::new(); self.threads.len()];
        for Placement { stage, warm, .. } in placements {
            let is_running =
                warm.first().is_some_and(|(freshness, _)| *freshness == StateFreshness::Active);
            for (_, member) in warm.iter().take(if is_running { 1 } else { usize::MAX }) {
                let process = self.process_of[*member];
                let thread = self.threads[process].partition_point(|sibling| sibling < member);
                for affinity in [
                    process_affinities.entry((*stage, process)).or_default(),
                    thread_affinities[process].entry((*stage, thread)).or_default(),
                ] {
                    affinity.running += usize::from(is_running);
                    affinity.warm += usize::from(!is_running);
                }
            }
        }
        let processes: Vec<_> = (self.threads.iter().zip(&self.process_loads))
            .map(|(threads, load)| Holder { weight: threads.len(), load: *load })
            .collect();
        let parts = divide(&sizes, &processes, &process_affinities);
        self.vacancies.clear();
        for (process, (members, affinities)) in
            self.threads.iter().zip(&thread_affinities).enumerate()
        {
            let part = |stage| parts.get(&(stage, process)).copied().unwrap_or(0);
            let sizes: Vec<_> = (0..sizes.len()).map(part).collect();
            let threads: Vec<_> = members
                .iter()
                .map(|member| Holder { weight: 1, load: self.member_loads[*member] })
                .collect();
            for ((stage, thread), count) in divide(&sizes, &threads, affinities) {
                self.vacancies.insert((stage, members[thread]), count);
            }
        }
        let running = |cell: &StageAndHolder| {
            process_affinities.get(cell).map_or(0, |affinity| affinity.running)
        };
        parts
            .into_iter()
            .filter(|(cell, count)| *count > running(cell))
            .map(|(cell, _)| cell)
            .collect_tree()
    }

    fn assign_to(&mut self, placement: &mut Placement<'_>, member: usize) {
        let process = self.process_of[member];
        if placement.owners.is_empty()
            && let Entry::Occupied(mut vacancies) = self.vacancies.entry((placement.stage, member))
        {
            *vacancies.get_mut() -= 1;
            if *vacancies.get() == 0 {
                vacancies.remove();
            }
        }
        if self.member_loads[member] >= self.quota {
            self.extra_slots = self.extra_slots.saturating_sub(1);
            self.reserved_extra_slots[process] -= 1;
            self.unreserved_extra_slots -= isize::from(self.reserved_extra_slots[process] < 0);
        }
        if let Some(owner) = placement.owners.first() {
            *self.standby_counts.entry((self.process_of[*owner], process)).or_default() += 1;
        }
        self.member_loads[member] += 1;
        self.process_loads[process] += 1;
        placement.owners.push(member);
    }

    /// Gives each task with fewer than `copies` owners to the member that `choose` finds.
    fn assign_pass(
        &mut self,
        placements: &mut [Placement<'_>],
        copies: usize,
        choose: impl Fn(&Self, &Placement<'_>) -> Option<usize>,
    ) {
        for placement in placements {
            while placement.owners.len() < copies
                && let Some(member) = choose(self, placement)
            {
                self.assign_to(placement, member);
            }
        }
    }

    /// Chooses the member on which each task is active.
    fn place_active(&mut self, placements: &mut [Placement<'_>]) {
        self.update_quotas(placements.len());
        let gaining = self.compute_vacancies(placements);
        let stays = |loads: &Self, placement: &Placement<'_>| {
            let (freshness, member) = *placement.warm.first()?;
            let has_vacancy = loads.vacancies.contains_key(&(placement.stage, member));
            (freshness == StateFreshness::Active && has_vacancy).then_some(member)
        };
        // Tasks stay with their active member while it has vacancies. If it must give some up,
        // those should be tasks whose state a process in `gaining` already has, because they move
        // without a restore. So this first pass fills the vacancies with the other tasks.
        self.assign_pass(placements, 1, |loads, placement| {
            let mut others =
                placement.warm.iter().skip(1).map(|(_, member)| loads.process_of[*member]);
            stays(loads, placement)
                .filter(|_| !others.any(|other| gaining.contains(&(placement.stage, other))))
        });
        self.assign_pass(placements, 1, stays);
        self.assign_pass(placements, 1, |loads, placement| {
            placement
                .warm
                .iter()
                .find_map(|(_, member)| loads.vacancy_in_process(placement.stage, *member))
        });
        // A task that has lost its active member goes to a standby even without a vacancy, so that
        // it need not wait for a restore. The standby's load must be at most `2 * quota`.
        self.assign_pass(placements, 1, |loads, placement| {
            let standbys =
                placement.warm.iter().take_while(|warm| warm.0 == StateFreshness::Standby);
            standbys
                .map(|standby| loads.thread_with_capacity(standby.1))
                .min_by_key(|member| loads.load_sort_key(*member))
                .filter(|member| loads.member_loads[*member] <= 2 * loads.quota)
        });
        self.assign_pass(placements, 1, |loads, placement| {
            let vacant = loads.vacancies.range((placement.stage, 0)..(placement.stage + 1, 0));
            vacant.map(|((_, member), _)| *member).min_by_key(|member| loads.load_sort_key(*member))
        });
    }

    /// Gives each task up to `count` standbys, each in a different process.
    fn place_standbys(
        &mut self,
        placements: &mut [Placement<'_>],
        members: &[AssignorMember<'_>],
        count: usize,
    ) {
        let count = count.min(self.threads.len() - 1);
        self.update_quotas(count * placements.len());
        let mut standby_totals = vec![0; self.threads.len()];
        placements
            .iter()
            .for_each(|placement| standby_totals[self.process_of[placement.owners[0]]] += count);
        // The standbys for one process's tasks are spread over the other processes, so that they
        // share its load evenly if it fails.
        let has_full_share_of_standbys =
            |loads: &Self, placement: &Placement<'_>, member: usize| {
                let [owner, holder] =
                    [placement.owners[0], member].map(|member| loads.process_of[member]);
                let held = loads.standby_counts.get(&(owner, holder)).unwrap_or(&0);
                held * (members.len() - loads.threads[owner].len())
                    >= standby_totals[owner] * loads.threads[holder].len()
            };
        let is_in_new_process = |loads: &Self, placement: &Placement<'_>, member: usize| {
            placement
                .owners
                .iter()
                .all(|owner| loads.process_of[*owner] != loads.process_of[member])
        };
        let shared_tags = |placement: &Placement<'_>, member: usize| {
            placement
                .owners
                .iter()
                .flat_map(|owner| members[*owner].tags.iter().zip(&members[member].tags))
                .filter(|(a, b)| a == b)
                .count()
        };
        self.assign_pass(placements, 1 + count, |loads, placement| {
            placement.warm.iter().map(|warm| loads.thread_with_capacity(warm.1)).find(|member| {
                loads.has_capacity(*member)
                    && is_in_new_process(loads, placement, *member)
                    && shared_tags(placement, *member) == 0
                    && !has_full_share_of_standbys(loads, placement, *member)
            })
        });
        self.assign_pass(placements, 1 + count, |loads, placement| {
            let stays = |member| {
                loads.has_capacity(member)
                    && placement.warm.binary_search(&(StateFreshness::Standby, member)).is_ok()
            };
            (0..members.len())
                .filter(|member| is_in_new_process(loads, placement, *member))
                .min_by_key(|member| {
                    (
                        shared_tags(placement, *member),
                        has_full_share_of_standbys(loads, placement, *member),
                        !stays(*member),
                        loads.load_sort_key(*member),
                    )
                })
        });
    }
}

/// The tasks of each member. In both lists, the tasks of a subtopology are adjacent.
pub(super) fn assign(
    members: &[AssignorMember<'_>],
    stateful: &[Task],
    stateless: &[Task],
    standbys: usize,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut warm: BTreeMap<&Task, Vec<(StateFreshness, usize)>> = BTreeMap::new();
    for (member_index, member) in members.iter().enumerate() {
        let held = member.previous.keys().map(|(task, role)| {
            (
                task,
                if *role == Role::Active {
                    StateFreshness::Active
                } else {
                    StateFreshness::Standby
                },
            )
        });
        for (task, freshness) in
            held.chain(member.stored.iter().map(|task| (task, StateFreshness::Stored)))
        {
            warm.entry(task).or_default().push((freshness, member_index));
        }
    }
    warm.values_mut().for_each(|members| members.sort_unstable());
    let mut all = Vec::with_capacity(stateful.len() + stateless.len());
    for tasks in [stateful, stateless] {
        for (stage, tasks) in tasks.chunk_by(|a, b| a.0 == b.0).enumerate() {
            all.extend(tasks.iter().map(|task| {
                let warm = warm.remove(task).unwrap_or_default();
                Placement { task, stage, warm, owners: Vec::new() }
            }));
        }
    }
    let mut loads = Loads::new(members);
    let (stateful, stateless) = all.split_at_mut(stateful.len());
    loads.place_active(stateful);
    loads.place_active(stateless);
    loads.place_standbys(stateful, members, standbys);
    let mut assigned = vec![Tasks::new(); members.len()];
    for Placement { task, owners, .. } in all {
        for (copy, member) in owners.into_iter().enumerate() {
            assigned[member]
                .insert((task.clone(), if copy == 0 { Role::Active } else { Role::Standby }), 0);
        }
    }
    assigned
}
