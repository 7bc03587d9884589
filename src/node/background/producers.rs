//! Measures the memory that partitions use for the state of idempotent producers, and divides a
//! node-wide limit on that state among the partitions.

use purlin_base::ordered::SortDyn as _;
use purlin_replication::partition::Table;

/// The bytes of producer state in all partitions of this node, which `table` lists.
pub(crate) fn producer_bytes(table: &Table) -> usize {
    let partitions = table.all();
    partitions
        .iter()
        .map(|partition| partition.inspect_log(|log| log.producer_state().memory()).1)
        .sum()
}

/// The highest cap that, applied to each of `counts`, keeps their sum within `total`. Returns
/// `usize::MAX` if the sum fits without a cap.
pub(crate) fn fair_limit(mut counts: Vec<usize>, mut total: usize) -> usize {
    counts.sort_dyn();
    for (index, count) in counts.iter().enumerate() {
        let even = total / (counts.len() - index);
        if *count > even {
            return even;
        }
        total -= count;
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_largest_holders_are_limited() {
        assert_eq!(super::fair_limit(vec![500, 10, 90, 0], 100), 45);
        assert_eq!(super::fair_limit(vec![10, 90], 100), usize::MAX);
    }
}
