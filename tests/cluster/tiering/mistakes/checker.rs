//! Puts one restore before the reference model.

use super::{Kind, PARTITIONS};
use crate::common::now_ms;
use purlin_torture::model::{Anomaly, Model, Partition, Policy, Reach, Seen, Time, View, Write};
use serde_json::Value;

pub const LEFT_IN_TOPIC: &str = "has the later offsets";

/// An acknowledged record.
#[derive(Debug, Clone, Copy)]
pub struct Written {
    pub index: i32,
    pub offset: i64,
    pub write: Write,
    pub is_aborted: bool,
    /// When it was acknowledged, or its transaction had ended.
    pub done: Time,
}

/// A time to restore to.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    pub at: Time,
    pub incarnation: usize,
    /// The log starts just after it.
    pub starts: [i64; PARTITIONS.len()],
    pub is_compacted: bool,
}

/// `report` is the restore's JSON, and `records` are the restored topic's, as JSON lines.
pub fn anomalies(
    kind: Kind,
    moment: Moment,
    written: &[Written],
    report: &Value,
    records: &str,
) -> Vec<Anomaly> {
    let records: Vec<Value> =
        records.lines().map(|it| serde_json::from_str(it).expect("JSON")).collect();
    // A view must have what precedes the first time, and nothing that follows the second.
    let (began, ended) = match kind {
        Kind::Table if moment.is_compacted => (moment.at, moment.at),
        Kind::Table => (moment.at, now_ms()),
        Kind::Tiered | Kind::SavedLog => (now_ms(), now_ms()),
    };
    let (mut model, mut views) = (Model::default(), Vec::new());
    for (index, start_then) in PARTITIONS.into_iter().zip(moment.starts) {
        let partition =
            Partition { topic: "t".to_owned(), incarnation: moment.incarnation as u64, index };
        let compaction = (kind == Kind::Table).then_some(Time::MAX);
        model.create(&partition, Policy { compaction, ..Policy::default() });
        // The model learns of no later deletion, since the restore has to undo those.
        model.deletion_sent(&partition, start_then, moment.at);
        let written = Vec::from_iter(written.iter().filter(|it| it.index == index));
        for one in &written {
            let is_excused = is_named_missing(report, one)
                || (one.write.sent > moment.at && is_left_in_topic(report, one));
            record_outcome(&mut model, &partition, one, is_excused);
        }
        let given = rows(&report["offsets"]).find(|it| it["partition"] == index);
        let [start, end] =
            ["start", "end"].map(|key| given.and_then(|it| it[key].as_i64()).unwrap_or(0));
        let records = records
            .iter()
            .filter(|it| it["partition"] == index)
            .map(|it| seen(it, &written))
            .collect();
        let observer = "the restore".to_owned();
        views.push(View {
            observer,
            partition,
            began,
            ended,
            start,
            end,
            reach: Reach::Final,
            snapshot: true,
            records,
        });
    }
    model.observe_snapshot(views)
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A write that stays indeterminate may be absent, but must be right if it is there.
fn record_outcome(model: &mut Model, partition: &Partition, one: &Written, is_indeterminate: bool) {
    model.sent(partition, one.write);
    if !is_indeterminate {
        model.acknowledged(one.write.id, one.offset, one.done);
    }
    match one.write.transaction {
        Some(id) if one.is_aborted => model.aborted(id),
        Some(id) => model.committed(id, one.done),
        None => {}
    }
}

fn is_named_missing(report: &Value, one: &Written) -> bool {
    // A transaction's marker follows its one record, which does not count without it.
    let last = one.offset + i64::from(one.write.transaction.is_some());
    rows(&report["tier"]["missing"]).any(|gap| {
        (gap["partition"].is_null() || gap["partition"] == one.index)
            && gap["start"].as_i64().is_none_or(|start| start <= last)
            && gap["end"].as_i64().is_none_or(|end| one.offset < end)
    })
}

/// Whether a warning says that the topic still has the record, and has not uploaded it.
fn is_left_in_topic(report: &Value, one: &Written) -> bool {
    let offsets = |warning: &Value| {
        let rest = warning.as_str()?.strip_prefix(&format!("t-{} {LEFT_IN_TOPIC} ", one.index))?;
        let (first, last) = rest.split_once(',')?.0.split_once(" to ")?;
        Some(first.parse::<i64>().ok()?..=last.parse().ok()?)
    };
    rows(&report["warnings"]).filter_map(offsets).any(|it| it.contains(&one.offset))
}

fn seen(record: &Value, written: &[&Written]) -> Seen {
    let number = |field: &str| Some(record[field].as_str()?.trim().parse().expect("a number"));
    let (offset, value) = (record["offset"].as_i64().expect("an offset"), number("value"));
    // A tombstone has no value to carry its id. No write has the id 0.
    let by_offset = || written.iter().find(|it| it.offset == offset).map_or(0, |it| it.write.id);
    Seen {
        offset,
        id: value.unwrap_or_else(by_offset),
        key: number("key").expect("a key"),
        tombstone: value.is_none(),
    }
}
