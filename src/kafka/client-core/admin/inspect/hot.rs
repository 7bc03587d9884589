//! Finds the partitions that take most of their topic's writes, and the keys that cause it.
//!
//! Nodes count no keys, because that would cost every record. The client reads the latest records
//! of a hot partition instead, with the caller's own rights.

use super::{Gathered, Inspector};
use crate::consumer::Isolation;
use crate::{Cluster, Consumer, ConsumerOptions, Error, StartAt};
use bytes::Bytes;
use purlin_admin_api::load::{self, Subject};
use purlin_base::types::Offset;
use purlin_base::types::text::printable;
use serde::Serialize;
use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How many of the latest offsets are read.
const SAMPLE_RECORDS_MAX: i64 = 1_000;
/// Reading ends once the keys and values have this size.
const SAMPLE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The time limit for reading one partition, and for the metadata before that.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most characters of a key that are shown.
const KEY_CHARS_MAX: usize = 100;
/// The most partitions that are read for one result.
const HOT_PARTITIONS_MAX: usize = 3;
/// With fewer records in the window, an uneven spread may be chance.
const RECORDS_MIN: f64 = 200.0;
/// If the keys are unknown, a partition counts as hot only with this many bytes in the window. A
/// producer of records without keys fills a batch for one partition before it turns to the next.
const UNREAD_BYTES_MIN: f64 = 4.0 * 1024.0 * 1024.0;

/// The most frequent key among a partition's latest records.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct HotKey {
    /// The key as text, or in hexadecimal after `0x` if it is not UTF-8. A long key ends in `…`.
    pub key: String,
    /// The part of the records that have this key, from 0 to 1.
    pub share: f64,
    /// How many records were read.
    pub records: usize,
}

/// A partition that takes most of its topic's writes.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct HotPartition {
    pub topic: String,
    pub partition: i32,
    /// Its part of the bytes that were written to the topic, from 0 to 1.
    pub share: f64,
    /// `None` if its records could not be read.
    pub key: Option<HotKey>,
}

impl fmt::Display for HotPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, share, key } = self;
        write!(f, "{topic}-{partition} takes {:.0} % of its topic's writes; ", share * 100.0)?;
        match key {
            Some(HotKey { key, share, records }) => write!(
                f,
                "the key '{}' is in {:.0} % of its latest {records} records",
                printable(key),
                share * 100.0
            ),
            None => f.write_str("its keys could not be read, which needs Read on the topic"),
        }
    }
}

/// Whether `share` of a topic's writes is too much for one of its `partitions`. It must be the
/// majority, and well above an even share.
fn is_skewed(share: f64, partitions: usize) -> bool {
    partitions > 1 && share > (2.0 / partitions as f64).clamp(0.5, 0.8)
}

/// The bytes per second that `rows` show as written to `topic`.
fn bytes_into(topic: &str, rows: &[load::Row]) -> f64 {
    let is_of_topic = |row: &&load::Row| match &row.subject {
        Subject::Topic { topic: name } | Subject::Partition { topic: name, .. } => name == topic,
        Subject::Client(_) | Subject::Group { .. } => false,
    };
    rows.iter().filter(is_of_topic).map(|row| row.rates.bytes_in).sum()
}

/// A partition that has the majority of the writes among its topic's rows.
struct Candidate<'a> {
    topic: &'a str,
    partition: i32,
    bytes_in: f64,
}

fn candidates(rows: &[load::Row], seconds: f64) -> Vec<Candidate<'_>> {
    let mut found = Vec::new();
    for row in rows {
        if let Subject::Partition { topic, partition } = &row.subject
            && row.rates.records_in * seconds >= RECORDS_MIN
            && row.rates.bytes_in * 2.0 > bytes_into(topic, rows)
        {
            found.push(Candidate { topic, partition: *partition, bytes_in: row.rates.bytes_in });
        }
    }
    found
}

pub(super) async fn find(
    inspector: Inspector<'_>,
    query: &load::Query,
    sample: &Gathered<load::Sample>,
    may_read: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<HotPartition> {
    let cluster = &inspector.admin.cluster;
    let seconds = query.window_ms as f64 / 1000.0;
    let rows = &sample.value.rows;
    let mut candidates = candidates(rows, seconds);
    let topics: Vec<&str> = candidates.iter().map(|candidate| candidate.topic).collect();
    if topics.is_empty() || timeout(SAMPLE_TIMEOUT, cluster.refresh(Some(&topics))).await.is_err() {
        return Vec::new();
    }
    // The writes that a missing node took are unknown, and so is the share of any other partition.
    candidates.retain(|candidate| {
        cluster.topic(candidate.topic).is_some_and(|info| {
            let mut replicas = info.partitions.iter().flat_map(|partition| &partition.replicas);
            !info.internal
                && info.partitions.len() > 1
                && replicas.all(|node| sample.responded.contains(node))
        })
    });
    // The query's limit may have cut off other partitions of these topics.
    let mut totals = None;
    if !candidates.is_empty() && sample.value.others.bytes_in > 0.0 {
        let view = load::View::Topics;
        let sort = load::Sort::Bytes;
        let all = load::Query { view, sort, limit: load::ROWS_MAX, ..query.clone() };
        match inspector.load(&all).await {
            Ok(topics) if topics.responded == sample.responded => totals = Some(topics.value.rows),
            _ => return Vec::new(),
        }
    }
    let mut readings = Vec::new();
    for candidate in candidates {
        let total = bytes_into(candidate.topic, totals.as_deref().unwrap_or(rows));
        let share = (candidate.bytes_in / total).min(1.0);
        let partitions = cluster.topic(candidate.topic).map_or(0, |info| info.partitions.len());
        if total > 0.0 && is_skewed(share, partitions) && readings.len() < HOT_PARTITIONS_MAX {
            let reader = may_read(candidate.topic).then_some(cluster);
            readings.push(explain(reader, candidate, share, seconds));
        }
    }
    futures::future::join_all(readings).await.into_iter().flatten().collect()
}

/// Adds the key to a skewed partition. Returns `None` if no key is the reason for the skew.
/// Without a `reader`, the keys stay unknown.
async fn explain(
    reader: Option<&Arc<Cluster>>,
    candidate: Candidate<'_>,
    share: f64,
    seconds: f64,
) -> Option<HotPartition> {
    let Candidate { topic, partition, bytes_in } = candidate;
    let reading = match reader {
        Some(cluster) => latest_key(cluster, topic, partition).await.ok(),
        None => None,
    };
    let key = match reading {
        Some(key) => Some(key?),
        None if bytes_in * seconds >= UNREAD_BYTES_MIN => None,
        None => return None,
    };
    Some(HotPartition { topic: topic.to_owned(), partition, share, key })
}

/// The most frequent key of the partition's latest records, unless most of them have none.
async fn latest_key(
    cluster: &Arc<Cluster>,
    topic: &str,
    partition: i32,
) -> Result<Option<HotKey>, Error> {
    let mut keys = KeyCounts::default();
    match timeout(SAMPLE_TIMEOUT, Box::pin(read_latest(cluster, topic, partition, &mut keys))).await
    {
        Ok(read) => read?,
        Err(_) if keys.records > 0 => {}
        Err(_) => {
            let waited_ms = SAMPLE_TIMEOUT.as_millis() as u64;
            let last = format!("the leader of {topic}-{partition} did not respond");
            return Err(Error::Stalled { waited_ms, last });
        }
    }
    Ok(keys.most_frequent())
}

async fn read_latest(
    cluster: &Arc<Cluster>,
    topic: &str,
    partition: i32,
    keys: &mut KeyCounts,
) -> Result<(), Error> {
    // Records of open and aborted transactions load the partition too.
    let options = ConsumerOptions {
        isolation: Isolation::ReadUncommitted,
        reset: Some(StartAt::Earliest),
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(Arc::clone(cluster), options);
    consumer.assign(topic, &[partition], StartAt::Latest).await?;
    let Some(end) = consumer.progress().first().map(|progress| progress.position) else {
        return Ok(());
    };
    consumer.seek(&Arc::from(topic), partition, Offset((end.0 - SAMPLE_RECORDS_MAX).max(0)));
    consumer.stop_at(topic, partition, end);
    let mut bytes = 0;
    while bytes < SAMPLE_BYTES_MAX
        && let Some(batch) = consumer.next().await?
    {
        for record in batch {
            let record = record?;
            bytes += record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
            keys.add(record.key);
        }
    }
    Ok(())
}

/// How often each key occurs in some records.
#[derive(Default)]
struct KeyCounts {
    counts: HashMap<Bytes, usize>,
    records: usize,
}

impl KeyCounts {
    fn add(&mut self, key: Option<Bytes>) {
        self.records += 1;
        if let Some(key) = key {
            *self.counts.entry(key).or_default() += 1;
        }
    }

    fn most_frequent(&self) -> Option<HotKey> {
        let with_key: usize = self.counts.values().sum();
        let (key, count) = self.counts.iter().max_by_key(|(key, count)| (**count, *key))?;
        let share = *count as f64 / self.records as f64;
        (with_key * 2 > self.records).then(|| HotKey {
            key: key_text(key),
            share,
            records: self.records,
        })
    }
}

fn key_text(key: &[u8]) -> String {
    let mut text = std::str::from_utf8(key).map(str::to_owned).unwrap_or_else(|_| {
        let mut hex = "0x".to_owned();
        for byte in key.iter().take(KEY_CHARS_MAX) {
            _ = write!(hex, "{byte:02x}");
        }
        hex
    });
    if let Some((end, _)) = text.char_indices().nth(KEY_CHARS_MAX) {
        text.truncate(end);
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_must_be_a_majority_and_well_above_an_even_one() {
        for (share, partitions, expected) in [
            (1.0, 1, false),
            (0.6, 2, false),
            (0.9, 2, true),
            (0.55, 3, false),
            (0.7, 3, true),
            (0.45, 100, false),
            (0.55, 100, true),
        ] {
            assert_eq!(is_skewed(share, partitions), expected, "{share} of {partitions}");
        }
    }

    #[test]
    fn a_few_records_make_no_candidate() {
        let row = |partition, records_in: f64| load::Row {
            subject: Subject::Partition { topic: "t".to_owned(), partition },
            rates: load::Rates { records_in, bytes_in: records_in, ..Default::default() },
        };
        let rows = [row(0, 1.0), row(1, 9.0)];
        assert!(candidates(&rows, 10.0).is_empty());
        assert_eq!(Vec::from_iter(candidates(&rows, 60.0).iter().map(|hot| hot.partition)), [1]);
    }

    #[test]
    fn there_is_a_hot_key_only_if_most_records_have_a_key() {
        let most_frequent = |keys: &[Option<&'static str>]| {
            let mut counts = KeyCounts::default();
            keys.iter().for_each(|key| counts.add(key.map(Bytes::from)));
            counts.most_frequent()
        };
        let hot = most_frequent(&[Some("a"), Some("b"), Some("a"), None]);
        assert_eq!(hot, Some(HotKey { key: "a".to_owned(), share: 0.5, records: 4 }));
        assert_eq!(most_frequent(&[Some("a"), None, None]), None);
        assert_eq!(most_frequent(&[]), None);
    }

    #[test]
    fn a_key_is_shown_as_short_text() {
        assert_eq!(key_text(&[0xff, 1]), "0xff01");
        assert_eq!(key_text("ü".repeat(500).as_bytes()), "ü".repeat(KEY_CHARS_MAX) + "…");
        let key = Some(HotKey { key: "\u{1b}[2J".to_owned(), share: 1.0, records: 9 });
        let remark = HotPartition { topic: "t".to_owned(), partition: 2, share: 0.9, key };
        assert_eq!(
            remark.to_string(),
            r"t-2 takes 90 % of its topic's writes; the key '\u{1b}[2J' is in 100 % of its latest 9 records"
        );
    }
}
