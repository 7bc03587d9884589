//! Merges the runs of several partitions by timestamp. Each partition's own order is kept.

use super::read::PartitionRecords;
use super::shown::Record;

/// Takes up to `limit` records from the front of the runs, or from their back, and returns them
/// oldest first. Each run's range shrinks to what was taken from it.
pub(super) fn take(runs: &mut [PartitionRecords], limit: usize, from_back: bool) -> Vec<Record> {
    let mut taken = Vec::new();
    while taken.len() < limit {
        let waiting = runs.iter_mut().filter(|run| !run.records.is_empty());
        let record = if from_back {
            let newest = waiting.max_by_key(|run| run.records.back().map(|one| one.timestamp));
            newest.and_then(|run| run.records.pop_back())
        } else {
            let oldest = waiting.min_by_key(|run| run.records.front().map(|one| one.timestamp));
            oldest.and_then(|run| run.records.pop_front())
        };
        let Some(record) = record else { break };
        taken.push(record);
    }
    for run in runs {
        if from_back {
            run.from = run.records.back().map_or(run.from, |left| left.offset + 1);
        } else {
            run.to = run.records.front().map_or(run.to, |left| left.offset);
        }
    }
    if from_back {
        taken.reverse();
    }
    taken
}
