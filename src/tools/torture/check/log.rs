//! Checks that in each partition of a torture run, clients saw only one value at each offset, and
//! each value at only one offset. A partition is called a key, and no value is sent to it twice.

use super::records::Records;
use super::results::{Anomaly, CheckResults};

pub(super) fn check(records: &Records, results: &mut CheckResults) {
    for (key, versions) in &records.versions {
        // `versions` is what clients saw of this key. `versions.at` maps each pair of offset and
        // value to an operation that showed it.
        let at: Vec<_> = versions.at.iter().collect();
        for conflicting in at
            .chunk_by(|left, other| left.0.0 == other.0.0)
            .filter(|conflicting| conflicting.len() > 1)
        {
            let ops: Vec<u64> = conflicting.iter().map(|(_, op)| **op).collect();
            results.add_finding(Anomaly::InconsistentOffsets, &ops, || {
                let shown: Vec<String> =
                    conflicting.iter().map(|((_, value), _)| value.to_string()).collect();
                let offset = conflicting.first().map_or(0, |((offset, _), _)| *offset);
                format!("offset {offset} of key {key} was shown with {}", shown.join(" and "))
            });
        }
        let value_offsets: Vec<_> = versions.value_offsets.iter().collect();
        for conflicting in value_offsets
            .chunk_by(|left, other| left.0 == other.0)
            .filter(|conflicting| conflicting.len() > 1)
        {
            let entry =
                |(value, offset): &&(u64, i64)| versions.at.get(&(*offset, *value)).copied();
            let ops: Vec<u64> = conflicting.iter().filter_map(entry).collect();
            results.add_finding(Anomaly::Duplicate, &ops, || {
                let offsets: Vec<String> =
                    conflicting.iter().map(|(_, at)| at.to_string()).collect();
                let value = conflicting.first().map_or(0, |(value, _)| *value);
                format!("value {value} of key {key} is at offsets {}", offsets.join(" and "))
            });
        }
    }
}
