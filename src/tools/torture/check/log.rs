//! Checks that each offset has one value, and each value one offset.

use super::records::Records;
use super::results::{Anomaly, CheckResults};

pub(super) fn check(records: &Records, results: &mut CheckResults) {
    for (key, versions) in &records.versions {
        let at: Vec<_> = versions.at.iter().collect();
        for same in at.chunk_by(|one, other| one.0.0 == other.0.0).filter(|same| same.len() > 1) {
            let ops: Vec<u64> = same.iter().map(|(_, op)| **op).collect();
            results.found(Anomaly::InconsistentOffsets, &ops, || {
                let shown: Vec<String> =
                    same.iter().map(|((_, value), _)| value.to_string()).collect();
                let offset = same.first().map_or(0, |((offset, _), _)| *offset);
                format!("offset {offset} of key {key} was shown with {}", shown.join(" and "))
            });
        }
        let value_offsets: Vec<_> = versions.value_offsets.iter().collect();
        for same in
            value_offsets.chunk_by(|one, other| one.0 == other.0).filter(|same| same.len() > 1)
        {
            let entry =
                |(value, offset): &&(u64, i64)| versions.at.get(&(*offset, *value)).copied();
            let ops: Vec<u64> = same.iter().filter_map(entry).collect();
            results.found(Anomaly::Duplicate, &ops, || {
                let offsets: Vec<String> = same.iter().map(|(_, at)| at.to_string()).collect();
                let value = same.first().map_or(0, |(value, _)| *value);
                format!("value {value} of key {key} is at offsets {}", offsets.join(" and "))
            });
        }
    }
}
