//! A topic that gains partitions throughout the run, with a writer and slow readers.
//!
//! The history's usual checks cover a fixed set of partitions, so this topic records events of its
//! own, which `check::http` checks. A `Row` is one record's partition, offset and value.

use super::client::abandon_some;
use super::cursor::{Cursor, Mode};
use super::{Failure, Http, STALL_MAX, back_off_after};
use crate::check::http::{Event, HTTP, Offsets, Row};
use crate::check::{REACHED, UNREADABLE};
use crate::history::Process;
use crate::workload::World;
use crate::workload::options::RETRY_BACKOFF;
use purlin_base::env::rng::Seeded;
use purlin_base::env::sync::Mutex;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// `WRITER` and `READER` name the clients in reports of failures.
const WRITER: &str = "writer of the growing topic";
const READER: &str = "slow HTTP reader";

const PARTITIONS_MAX: i32 = 16;
/// The most records in one write.
const RECORDS_MAX: u64 = 6;

/// The padding of a few values, which makes a backlog larger than the buffers of sockets.
const PADDING_BYTES: usize = 24 * 1024;

/// The slowest of a reader's paces, in bytes a second. The others are its multiples.
const PACE_MIN: u32 = 50_000;

/// How long a write is retried: half of the time for which nodes remember an `Idempotency-Key`.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// The state that the clients of the growing topic share.
pub(super) struct GrowingTopic {
    /// The state that all clients of the torture run share.
    pub(super) world: Arc<World>,
    pub(super) http: Arc<Http>,
    pub(super) topic: String,
    /// The offset after the last acknowledged record of each partition.
    ends: Mutex<Offsets>,
    /// The value of the next record. Values count up, so each identifies its record.
    next_value: AtomicU64,
    /// Whether a write was given up, and so may be stored at any time.
    has_unknown_write: AtomicBool,
}

impl GrowingTopic {
    pub(super) fn new(world: Arc<World>, http: Arc<Http>) -> Arc<Self> {
        Arc::new(Self {
            topic: world.growing_topic(),
            world,
            http,
            ends: Mutex::default(),
            next_value: AtomicU64::new(1),
            has_unknown_write: AtomicBool::new(false),
        })
    }

    /// Adds an event to the run's history.
    pub(super) fn record_entry(&self, event: &Event) {
        self.world.recorder.background_event(HTTP, event);
    }

    /// Records that the run reached a rare state, for the report's coverage counts.
    pub(super) fn reached(&self, state: &str) {
        self.world.recorder.fault(REACHED, state, true);
    }

    /// Whether a reader at these offsets has all acknowledged records.
    pub(super) fn is_read(&self, next: &Offsets) -> bool {
        self.ends.lock().iter().all(|(partition, end)| next.get(partition) >= Some(end))
    }

    /// Whether a reader at these offsets can get no further record before the next write.
    pub(super) fn has_nothing_pending(&self, next: &Offsets) -> bool {
        self.is_read(next) && !self.has_unknown_write.load(Ordering::Relaxed)
    }

    /// Adds a partition at ever longer intervals, so that short and long runs both see some.
    pub(super) async fn grow(self: Arc<Self>) {
        for count in 2..=PARTITIONS_MAX {
            let due = Instant::now() + Duration::from_secs((count - 1).pow(2) as u64);
            while Instant::now() < due {
                if self.world.is_over() {
                    return;
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            // An error is ignored, because the next iteration asks for a higher count, which
            // includes this partition.
            if let Ok(admin) = self.world.admin("torture-growth").await
                && admin.add_partitions(&self.topic, count).await.is_ok()
            {
                self.reached("partitions added");
            }
        }
    }

    /// Posts a few records, and retries until they are acknowledged. The node chooses their
    /// partitions, which must stay the same in a retry, even if the topic has grown.
    pub(super) async fn write(&self, rng: &mut Seeded) {
        let count = 1 + rng.below(RECORDS_MAX);
        let first = self.next_value.fetch_add(count, Ordering::Relaxed);
        let line = |value: u64| {
            let padding = " ".repeat(if rng.chance(4) { PADDING_BYTES } else { 0 });
            let key = rng.chance(70).then(|| rng.below(1_000).to_string());
            format!("{}\n", json!({ "key": key, "value": format!("{value}{padding}") }))
        };
        let body: String = (first..first + count).map(line).collect();
        let path = format!("topics/{}/records?input=jsonl", self.topic);
        let customize =
            |request: RequestBuilder| request.header("Idempotency-Key", first).body(body.clone());
        let begun = Instant::now();
        while !self.world.is_over() && begun.elapsed() < RETRY_MAX {
            let call = self.http.client.call(Method::POST, &path, &customize);
            // `abandon_some` hangs up on a few requests, after a random delay.
            match abandon_some(rng, call).await.and_then(|reply| written(&reply, first, count)) {
                Ok(rows) => {
                    advance(&mut self.ends.lock(), &rows);
                    return self.record_entry(&Event::Written(rows));
                }
                Err(failure) => back_off_after(&self.world, WRITER, &failure).await,
            }
        }
        self.has_unknown_write.store(true, Ordering::Relaxed);
    }

    /// Reads slowly until the run is over, and then quickly to the end. Now and then it starts
    /// again as a new reader, to have a backlog.
    pub(super) async fn read(self: Arc<Self>, mode: Mode) {
        loop {
            let process = self.world.new_process();
            let Process::Client(reader) = process else { return };
            if !self.follow(reader, mode, &mut self.world.new_rng(process)).await {
                return;
            }
        }
    }

    /// Reads the topic from its start as one reader. Returns whether to start again.
    async fn follow(&self, reader: u32, mode: Mode, rng: &mut Seeded) -> bool {
        let mut cursor = Cursor::new(&self.topic, mode);
        let mut next = Offsets::new();
        let mut progress = Progress::default();
        while !(self.world.is_over() && self.is_read(&next)) {
            let pace = PACE_MIN * (1 + rng.below(8) as u32);
            cursor.set_pace((!self.world.is_over()).then_some(pace));
            let (records, failure) = cursor.read(&self.http.client, rng).await;
            let text_of = |record: &Value| record["value"].as_str().map(Vec::from);
            let failure = match rows(&records, text_of) {
                Ok(rows) if rows.is_empty() => failure,
                Ok(rows) => {
                    advance(&mut next, &rows);
                    self.record_entry(&Event::Read { reader, rows });
                    self.reached("read slowly");
                    progress = Progress::default();
                    failure
                }
                Err(failure) => Some(failure),
            };
            match failure {
                Some(failure) => back_off_after(&self.world, READER, &failure).await,
                None => tokio::time::sleep(RETRY_BACKOFF).await,
            }
            if progress.is_stalled(&self.world, READER, &next) {
                break;
            }
            if !self.world.is_over() && self.is_read(&next) && rng.chance(2) {
                return true;
            }
        }
        false
    }
}

/// Since when a reader has made no progress. Only the time after the end of the run counts.
#[derive(Default)]
pub(super) struct Progress {
    since: Option<Instant>,
}

impl Progress {
    /// Returns whether the reader has made no progress for `STALL_MAX` since the run ended, and if
    /// so records that in the history. `next` has the offsets that it reads next.
    pub(super) fn is_stalled(&mut self, world: &World, role: &str, next: &Offsets) -> bool {
        let is_stalled =
            world.is_over() && self.since.get_or_insert_with(Instant::now).elapsed() > STALL_MAX;
        if is_stalled {
            world.recorder.fault(UNREADABLE, format!("the {role} stays at {next:?}"), true);
        }
        is_stalled
    }
}

/// Moves `next` past the records.
pub(super) fn advance(next: &mut Offsets, rows: &[Row]) {
    for row in rows {
        let offset = next.entry(row.partition).or_default();
        *offset = (*offset).max(row.offset + 1);
    }
}

/// The records of a response. `text_of` gives the bytes of a record's value.
pub(super) fn rows(
    records: &[Value],
    text_of: impl Fn(&Value) -> Option<Vec<u8>>,
) -> Result<Vec<Row>, Failure> {
    let parse = |record: &Value| {
        row(record, String::from_utf8(text_of(record)?).ok()?.trim_end().parse().ok()?)
    };
    let refused = |record: &Value| Failure::Refused(200, record.to_string());
    records.iter().map(|record| parse(record).ok_or_else(|| refused(record))).collect()
}

/// The positions that a write's response gives to the `count` values from `first` on.
fn written(reply: &Value, first: u64, count: u64) -> Result<Vec<Row>, Failure> {
    let rows = (0..count).map(|index| row(&reply["offsets"][index as usize], first + index));
    rows.collect::<Option<_>>().ok_or_else(|| Failure::Refused(200, reply.to_string()))
}

fn row(position: &Value, value: u64) -> Option<Row> {
    let partition = position["partition"].as_i64()?.try_into().ok()?;
    Some(Row { partition, offset: position["offset"].as_i64()?, value })
}
