//! Random choices that follow from the seed of a run.

use purlin_base::env::rng::Seeded;

/// Removes a random element from a list that is not empty.
pub(super) fn remove_random<T>(from: &mut Vec<T>, rng: &mut Seeded) -> T {
    from.swap_remove(usize::try_from(rng.below(from.len() as u64)).unwrap_or_default())
}
