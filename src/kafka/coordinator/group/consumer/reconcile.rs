//! Moves one member of a consumer group towards its target assignment, step by step (KIP-848).
//!
//! Invariant: a partition is given to a member only when no other member may still have it.

use super::member::{CurrentAssignment, State};
use super::partitions::Partitions;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionId;
use purlin_base::types::mutant::Mutant;

/// Computes a member's next assignment after a heartbeat or a join.
///
/// `owned` has the partitions that the member reports to own. It is `None` if they are unchanged
/// since the last report, so the member has revoked nothing. `is_held` says whether another member
/// may own a partition.
///
/// Returns `None` if the member's state is `Unknown`, which means that a newer Purlin release
/// stored it. Such a member gets an assignment again once it reports that it owns nothing.
pub(super) fn reconcile(
    current: &CurrentAssignment,
    target_epoch: i32,
    target: &Partitions,
    owned: Option<&Partitions>,
    is_held: impl Fn(&PartitionId) -> bool,
) -> Option<CurrentAssignment> {
    let still_has = |revoking: &Partitions| {
        owned.is_none_or(|owned| revoking.iter().any(|partition| owned.contains(partition)))
    };
    let epoch = match current.state {
        State::Stable if current.epoch == target_epoch => return Some(current.clone()),
        State::Revoking if still_has(&current.revoking) => return Some(current.clone()),
        State::Stable | State::Waiting | State::Revoking => current.epoch,
        State::Unknown if owned.is_some_and(Partitions::is_empty) => target_epoch,
        State::Unknown => return None,
    };

    let mut assigned: Partitions = current.assigned.intersection(target).copied().collect_tree();
    let revoking: Partitions = current.assigned.difference(target).copied().collect_tree();
    let (epoch, state, revoking) = if !revoking.is_empty() && still_has(&revoking) {
        (epoch, State::Revoking, revoking)
    } else {
        let mut state = State::Stable;
        for partition in target.difference(&current.assigned) {
            // A `Mutant` is a deliberate bug that only tests can switch on.
            if is_held(partition) && !Mutant::HeldPartitionGiven.is_active() {
                state = State::Waiting;
            } else {
                assigned.insert(*partition);
            }
        }
        (target_epoch, state, Partitions::new())
    };
    let previous_epoch =
        if epoch == current.epoch { current.previous_epoch } else { current.epoch };
    // `held_since` has, for each partition, the oldest member epoch that may commit its offsets.
    let since = |partition: &PartitionId| {
        let kept =
            current.held_since.get(partition).filter(|_| current.assigned.contains(partition));
        (*partition, kept.copied().unwrap_or(epoch))
    };
    let held_since = assigned.iter().chain(&revoking).map(since).collect_tree();
    Some(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking, held_since })
}
