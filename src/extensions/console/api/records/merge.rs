//! Merges the record ranges ("runs") of several partitions by timestamp. Each partition's own order
//! is kept.

use super::read::PartitionRecords;
use super::shown::Record;

/// Takes up to `limit` records from the front of the runs, or from their back, and returns them
/// oldest first. Each run's range shrinks to what was taken from it.
pub(super) fn take(runs: &mut [PartitionRecords], limit: usize, from_back: bool) -> Vec<Record> {
    let mut page = Vec::new();
    while page.len() < limit {
        let non_empty = runs.iter_mut().filter(|run| !run.records.is_empty());
        let record = if from_back {
            let newest =
                non_empty.max_by_key(|run| run.records.back().map(|record| record.timestamp));
            newest.and_then(|run| run.records.pop_back())
        } else {
            let oldest =
                non_empty.min_by_key(|run| run.records.front().map(|record| record.timestamp));
            oldest.and_then(|run| run.records.pop_front())
        };
        let Some(record) = record else { break };
        page.push(record);
    }
    for run in runs {
        if from_back {
            run.from = run.records.back().map_or(run.from, |remaining| remaining.offset + 1);
        } else {
            run.to = run.records.front().map_or(run.to, |remaining| remaining.offset);
        }
    }
    if from_back {
        page.reverse();
    }
    page
}
