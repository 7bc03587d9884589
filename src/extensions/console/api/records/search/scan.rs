//! Runs the web console's search for records: reads them, sends the matches, and tracks the
//! progress.

use super::query::Query;
use crate::api::records::decode::RequestDecoder;
use crate::api::records::{find_holds, shown, unchecked};
use crate::error::Error;
use crate::limits::console as limits;
use crate::login::Permissions;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::consumer::{ConsumerRecord, Lookup};
use purlin_client_core::holds::{Finder, Holds};
use purlin_client_core::{Cluster, Consumer, ConsumerOptions, StartAt};
use purlin_records::jq::{self, Filter};
use purlin_records::limits::jq::CHUNK_BYTES;
use purlin_records::search::cursor::{self, Cursor};
use purlin_records::search::{Bound, Criteria};
use purlin_records::typed::Numbers;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// Milliseconds for which a search waits for a partition, as during a failover.
const SEARCH_STALL_MS_MAX: u64 = 20_000;
/// The most bytes in one fetch of a search.
const SEARCH_FETCH_BYTES: usize = 4 * 1024 * 1024;
/// How often a search checks its topic's id and its consumer's positions.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a topic may be missing from the metadata, which can be outdated, before it counts as
/// deleted.
const TOPIC_MISSING_MAX: Duration = Duration::from_secs(3);

/// The lines of a response. Only the first item may be an error.
pub(super) type Lines = mpsc::Sender<Result<String, Error>>;

/// Sends a line, and waits while the client is behind. The task that runs the search notices a
/// client that is gone.
pub(super) async fn send(lines: &Lines, line: Value) {
    let _ = lines.send(Ok(format!("{line}\n"))).await;
}

/// The search covers a partition's offsets `from..end`, and has finished those before `next`.
struct PartitionProgress {
    from: i64,
    next: i64,
    end: i64,
    /// The first record that has reached the end of a range of times, or else `end`. A later record
    /// is in the range only if its timestamp is out of order.
    range_end: i64,
}

/// The progress of a search.
#[derive(Default)]
pub(super) struct SearchProgress {
    /// The id of the topic, to which the cursor belongs.
    topic_id: String,
    /// The open transactions that hide records from the search, once they are known.
    holds: Option<Holds>,
    /// The offsets to search, by partition.
    by_partition: BTreeMap<i32, PartitionProgress>,
    /// Partitions without a leader, with the offset at which a later search resumes.
    unavailable: Cursor,
    /// Whether a searched partition is read-only, so that its end offset is provisional.
    is_read_only: bool,
    /// The number of matches that were sent.
    matched: usize,
    /// The number of records on which the jq filter failed.
    failed: usize,
    /// The message of the jq filter's first failure.
    first_failure: Option<String>,
    /// The jq filter's warning about text that was probably meant as a number.
    warning: Option<String>,
    /// The number of records that could not be decoded, so that only their bytes were searched.
    undecoded: usize,
    /// Where and why decoding first failed.
    first_undecoded: Option<String>,
}

impl SearchProgress {
    fn advance_past(&mut self, partition: i32, offset: Offset) {
        if let Some(offsets) = self.by_partition.get_mut(&partition) {
            offsets.next = offset.0 + 1;
        }
    }

    /// Moves up to the consumer's positions, which also pass the transaction markers and aborted
    /// records that it does not return. Every record that it has returned must have been judged.
    fn catch_up(&mut self, consumer: &Consumer) {
        for at in consumer.progress() {
            if let Some(offsets) = self.by_partition.get_mut(&at.partition) {
                offsets.next = offsets.next.max(at.position.0.min(offsets.end));
            }
        }
    }

    /// Whether offsets are left, of which only those with timestamps out of order can match.
    pub(super) fn is_past_range(&self) -> bool {
        self.unavailable.is_empty()
            && self.by_partition.values().all(|offsets| offsets.next >= offsets.range_end)
            && self.by_partition.values().any(|offsets| offsets.next < offsets.end)
    }

    pub(super) fn to_json(&self) -> Value {
        let unfinished = self.by_partition.iter().filter(|(_, offsets)| offsets.next < offsets.end);
        let mut after = self.unavailable.clone();
        after.extend(unfinished.map(|(partition, offsets)| (*partition, offsets.next)));
        json!({
            "searched": self.by_partition.values().map(|offsets| offsets.next - offsets.from).sum::<i64>(),
            "total": self.by_partition.values().map(|offsets| offsets.end - offsets.from).sum::<i64>(),
            "matched": self.matched,
            "failed": self.failed,
            "first_failure": self.first_failure,
            "warning": self.warning,
            "undecoded": self.undecoded,
            "first_undecoded": self.first_undecoded,
            "unavailable": self.unavailable.keys().collect::<Vec<_>>(),
            "read_only": self.is_read_only,
            "after": (!after.is_empty()).then(|| cursor::format(&after)),
            "topic_id": self.topic_id,
            "holds": self.holds.as_ref().map(|holds| &holds.found),
            "unchecked": self.holds.as_ref().map(unchecked).unwrap_or_default(),
            "past_range": self.is_past_range(),
        })
    }
}

/// A search's consumer, with its jq filter if it has one.
pub(super) struct Scan {
    cluster: Arc<Cluster>,
    topic_id: TopicId,
    consumer: Consumer,
    filter: Option<Filter>,
}

impl Scan {
    pub(super) async fn open(
        query: &Query,
        cluster: Arc<Cluster>,
    ) -> Result<(Self, SearchProgress), Error> {
        let filter = match &query.filter {
            Some(code) => Some(Filter::start(code).await?),
            None => None,
        };
        let topic = query.topic.as_str();
        let isolation = query.isolation;
        let info = cluster.require_topic(topic).await?;
        let chosen: Vec<i32> = match (&query.after, query.partition) {
            (Some(after), _) => after.keys().copied().collect(),
            (None, Some(partition)) => vec![partition],
            (None, None) => (0..).take(info.partitions.len()).collect(),
        };
        let resumed = |partition: i32| query.after.as_ref().map_or(0, |after| after[&partition]);
        let topic_id = info.id;
        let mut search_progress =
            SearchProgress { topic_id: topic_id.to_string(), ..SearchProgress::default() };
        let mut led_partitions = Vec::new();
        for partition in chosen {
            match info.partition(partition).map(|metadata| metadata.leader) {
                Some(Some(_)) => led_partitions.push(partition),
                Some(None) => {
                    search_progress.unavailable.insert(partition, resumed(partition));
                }
                None => {
                    return Err(Error::BadRequest(format!("there is no partition {partition}")));
                }
            }
        }
        let options = ConsumerOptions {
            isolation,
            fetch_bytes_max: SEARCH_FETCH_BYTES,
            patience_ms: SEARCH_STALL_MS_MAX,
            // If retention deletes records ahead of the search, it continues at the new log start.
            reset: Some(StartAt::Earliest),
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(Arc::clone(&cluster), options);
        if led_partitions.is_empty() {
            return Ok((Self { cluster, topic_id, consumer, filter }, search_progress));
        }
        let range = query.range;
        consumer.assign(topic, &led_partitions, range.start()).await?;
        let lookup = Lookup { cluster: &cluster, topic, isolation, accepts_read_only: true };
        let ends = lookup.ends_before(&led_partitions, range.stop()).await?;
        let range_ends = match range.before {
            Some(time @ Bound::Time(_)) => lookup.resolve(&led_partitions, time.into()).await?,
            _ => BTreeMap::new(),
        };
        for at in consumer.progress() {
            let Some(end) = ends.get(&at.partition) else { continue };
            let first = at.position.max(range.first_offset());
            let from = first.0.max(resumed(at.partition)).min(end.offset.0);
            consumer.seek(&at.topic, at.partition, Offset(from));
            consumer.stop_at(topic, at.partition, end.offset);
            search_progress.is_read_only |= end.is_provisional;
            let end = end.offset.0;
            let range_end = range_ends.get(&at.partition).map_or(end, |offset| offset.0.min(end));
            search_progress
                .by_partition
                .insert(at.partition, PartitionProgress { from, next: from, end, range_end });
        }
        Ok((Self { cluster, topic_id, consumer, filter }, search_progress))
    }

    /// Searches the range, and returns why the search ended. Open transactions are looked up
    /// meanwhile, so that they delay no match.
    pub(super) async fn run(
        &mut self,
        query: &Query,
        permissions: &Permissions,
        decoding: &RequestDecoder<'_>,
        search_progress: &RefCell<SearchProgress>,
        lines: &Lines,
    ) -> Result<&'static str, Error> {
        let cluster = Arc::clone(&self.cluster);
        let topic_id = self.topic_id;
        // The consumer refreshes the metadata when a fetch fails, as it does for a deleted topic.
        let is_recreated = || cluster.topic(&query.topic).is_some_and(|topic| topic.id != topic_id);
        let deleted = async {
            let mut seen_at = Instant::now();
            while !is_recreated() {
                if cluster.topic(&query.topic).is_some() {
                    seen_at = Instant::now();
                } else if seen_at.elapsed() >= TOPIC_MISSING_MAX {
                    break;
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        let searched = futures::future::join(
            note_holds(Finder::new(&cluster).within(permissions), query, search_progress),
            self.read(query, decoding, search_progress, lines),
        );
        tokio::select! {
            ((), outcome) = searched => if !is_recreated() {
                return outcome;
            },
            () = deleted => {}
        }
        let fate = if is_recreated() { "deleted and created again" } else { "deleted" };
        Err(Error::Conflict(format!("the topic was {fate} during the search")))
    }

    async fn read(
        &mut self,
        query: &Query,
        decoding: &RequestDecoder<'_>,
        search_progress: &RefCell<SearchProgress>,
        lines: &Lines,
    ) -> Result<&'static str, Error> {
        let mut sink = MatchSink {
            search_progress,
            lines,
            limit: query.limit,
            decoding,
            original_records: BTreeMap::new(),
        };
        let mut caught_up_at = Instant::now();
        while let Some(batch) = self.consumer.next().await? {
            let partition = batch.place().1;
            let mut last = None;
            let mut bytes = 0;
            for record in batch {
                let record = record?;
                last = Some(record.offset);
                bytes += 1 + jq::record_bytes(&record);
                let is_done = if !query.range.contains(&record) {
                    false
                } else if decoding.needs_decoding(&record) {
                    sink.decode_and_test(record, &query.criteria, self.filter.as_mut()).await?
                } else if !query.criteria.matches(&record, false) {
                    false
                } else if let Some(filter) = &mut self.filter {
                    filter.offer(record, Numbers::default())
                        && sink.send_filter_matches(filter).await?
                } else {
                    sink.send_match(&record).await?
                };
                if is_done {
                    return Ok("limit");
                }
                // The task also yields to other searches within a batch, because one compressed
                // batch can hold many megabytes.
                if bytes >= CHUNK_BYTES {
                    bytes = 0;
                    tokio::task::yield_now().await;
                }
            }
            if let Some(filter) = &mut self.filter
                && sink.send_filter_matches(filter).await?
            {
                return Ok("limit");
            }
            last.into_iter()
                .for_each(|offset| search_progress.borrow_mut().advance_past(partition, offset));
            if caught_up_at.elapsed() >= CHECK_INTERVAL {
                search_progress.borrow_mut().catch_up(&self.consumer);
                caught_up_at = Instant::now();
            }
            tokio::task::yield_now().await;
        }
        // Every partition is marked as searched to its end, because its last offsets may hold
        // transaction markers or aborted records, which the consumer does not return.
        search_progress
            .borrow_mut()
            .by_partition
            .values_mut()
            .for_each(|offsets| offsets.next = offsets.end);
        Ok("complete")
    }
}

/// Adds to the progress the open transactions that hide a part of the range.
async fn note_holds(finder: Finder<'_>, query: &Query, search_progress: &RefCell<SearchProgress>) {
    let partitions = Vec::from_iter(search_progress.borrow().by_partition.keys().copied());
    let mut holds = find_holds(finder, &query.topic, &partitions, query.isolation).await;
    holds.found.retain(|hold| query.range.is_held_by(hold));
    search_progress.borrow_mut().holds = Some(holds);
}

/// Sends matches to the client. Each method returns whether the limit is reached.
struct MatchSink<'a> {
    search_progress: &'a RefCell<SearchProgress>,
    lines: &'a Lines,
    /// The number of matches at which the search stops.
    limit: usize,
    decoding: &'a RequestDecoder<'a>,
    /// The records whose decoded forms were offered to the filter.
    original_records: BTreeMap<Offset, ConsumerRecord>,
}

impl MatchSink<'_> {
    /// Decodes a record and tests it against the criteria. A match is offered to the jq filter, or
    /// sent if there is none.
    async fn decode_and_test(
        &mut self,
        record: ConsumerRecord,
        criteria: &Criteria,
        filter: Option<&mut Filter>,
    ) -> Result<bool, Error> {
        let parts = self.decoding.decode_or_fail(&record).await?;
        if let Some((part, cause)) = parts.failure() {
            let mut search_progress = self.search_progress.borrow_mut();
            let ConsumerRecord { topic, partition, offset, .. } = &record;
            search_progress.undecoded += 1;
            search_progress.first_undecoded.get_or_insert_with(|| {
                format!("the {} of {topic}-{partition} at offset {offset}: {cause}", part.name())
            });
        }
        let has_json_key = matches!(parts.key, Some(Ok(_)));
        let (decoded, numbers) = parts.apply(&record);
        if !criteria.matches(&decoded, has_json_key) {
            return Ok(false);
        }
        let Some(filter) = filter else { return self.send_match(&record).await };
        self.original_records.insert(record.offset, record);
        Ok(filter.offer(decoded, numbers) && self.send_filter_matches(filter).await?)
    }

    /// Sends a matching record to the client, and counts it.
    async fn send_match(&self, record: &ConsumerRecord) -> Result<bool, Error> {
        let parts = self.decoding.decode_or_fail(record).await?;
        let shown = shown::Record::of(record, parts, limits::FIELD_BYTES_DEFAULT);
        send(self.lines, json!({ "record": shown })).await;
        let mut search_progress = self.search_progress.borrow_mut();
        search_progress.advance_past(record.partition, record.offset);
        search_progress.matched += 1;
        Ok(search_progress.matched >= self.limit)
    }

    /// Waits for the jq filter's results for all records offered so far, and sends the matches.
    async fn send_filter_matches(&mut self, filter: &mut Filter) -> Result<bool, Error> {
        while let Some((record, is_match)) = filter.next().await? {
            if let Some(warning) = filter.warning() {
                self.search_progress.borrow_mut().warning.get_or_insert_with(|| warning.to_owned());
            }
            let record = self.original_records.remove(&record.offset).unwrap_or(record);
            if is_match && self.send_match(&record).await? {
                return Ok(true);
            }
            let mut search_progress = self.search_progress.borrow_mut();
            search_progress.advance_past(record.partition, record.offset);
            if let Some((count, first)) = filter.failures() {
                search_progress.failed = count;
                search_progress.first_failure.get_or_insert_with(|| first.to_owned());
            }
        }
        self.original_records.clear();
        Ok(false)
    }
}
