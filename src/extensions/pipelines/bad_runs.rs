//! Counts a pipeline's consecutive bad records, which are those that it cannot process. A long
//! *run* of them means a broken pipeline, and not bad data. The *filter* is the pipeline's jq
//! transform.
//!
//! Each source topic or table has its own run, so that healthy ones do not hide a broken one. The
//! records of all source files share one run. Only a record that the sink accepts ends a run. A
//! record that the filter drops shows that the filter works, but says nothing about the sink.

use super::origin::Origin;
use super::record::{FaultStage, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The source name under which the records of all files are counted.
const FILES: &str = "the files";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct BadRun {
    /// The length of the run.
    records: u64,
    /// How many of these records passed the filter, and were refused at a later stage, such as the
    /// sink.
    refused: u64,
}

impl BadRun {
    /// Adds a bad record. If the filter has dropped a record since the last bad one, the filter
    /// evidently works, so the records that failed in the filter earlier no longer count.
    fn extended_by(self, bad: &Record) -> Self {
        let Self { records, refused } = self;
        match bad.fault_stage {
            FaultStage::Output => Self { records: records + 1, refused: refused + 1 },
            FaultStage::Filter => Self { records: records + 1, refused },
            FaultStage::FilterAfterDrop => Self { records: refused + 1, refused },
        }
    }
}

/// The runs that no good record has ended, by source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadRuns(BTreeMap<String, BadRun>);

impl BadRuns {
    /// Returns the source and the length of the longest run.
    pub fn longest(&self) -> Option<(&str, u64)> {
        let lengths = self.0.iter().map(|(source, run)| (source.as_str(), run.records));
        lengths.max_by_key(|(_, length)| *length)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts a good or a bad record. Returns the length of its source's run.
    pub(super) fn add(&mut self, record: &Record) -> u64 {
        let source = source_of(&record.origin);
        if record.fault.is_none() {
            self.0.remove(source);
            return 0;
        }
        let run = self.0.entry(source.to_owned()).or_default();
        *run = run.extended_by(record);
        run.records
    }

    /// Whether this record, as a bad one, would make its run longer than `max`.
    pub(super) fn would_exceed(&self, record: &Record, max: u64) -> bool {
        let run = self.0.get(source_of(&record.origin)).copied().unwrap_or_default();
        run.extended_by(record).records > max
    }

    /// Finds the first run that `records` would make longer than `max`. Returns the index in
    /// `records` of that run's first record.
    pub(super) fn first_excess(&self, records: &[Record], max: u64) -> Option<usize> {
        records.iter().find(|record| record.fault.is_some())?;
        let mut runs = self.clone();
        let mut starts = BTreeMap::new();
        for (index, record) in records.iter().enumerate() {
            let source = source_of(&record.origin);
            let length = runs.add(record);
            if length <= 1 {
                starts.remove(source);
            }
            if length > 0 {
                let start = *starts.entry(source).or_insert(index);
                if length > max {
                    return Some(start);
                }
            }
        }
        None
    }
}

/// The name under which a record's run is counted.
pub(super) fn source_of(origin: &Origin) -> &str {
    match origin {
        Origin::File { .. } => FILES,
        Origin::Topic { .. } | Origin::Table { .. } => origin.name(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `.` is good, and `x` is refused. `f` fails in the filter, and `d` does so after a dropped
    /// record. `o` is a good record of another topic.
    fn records(letters: &str) -> Vec<Record> {
        let record = |letter| {
            let topic = if letter == 'o' { "other" } else { "t" }.into();
            let fault_stage = match letter {
                'f' => FaultStage::Filter,
                'd' => FaultStage::FilterAfterDrop,
                _ => FaultStage::Output,
            };
            let fault = "xfd".contains(letter).then(|| "bad".into());
            let origin = Origin::Topic { topic, partition: 0, offset: 0 };
            Record { fault, fault_stage, ..Record::new(None, None, origin) }
        };
        letters.chars().map(record).collect()
    }

    #[test]
    fn a_run_is_found_at_its_start_and_scattered_bad_records_are_none() {
        for (before, letters, start) in [
            ("", "xxx.xxx.", None),
            ("", "x.xxxx", Some(2)),
            ("", "xoxoxox", Some(0)),
            ("xxx", "ox", Some(1)),
            ("xxx", ".xxx", None),
            ("", "dffdffdff", None),
            ("", "ffdfff", Some(2)),
            ("", "xdxdxd", Some(0)),
        ] {
            let mut runs = BadRuns::default();
            for record in records(before) {
                runs.add(&record);
            }
            assert_eq!(runs.first_excess(&records(letters), 3), start, "{before} {letters}");
        }
    }
}
