//! What a load sent and read, and its translation for the checker of `purlin torture`.
//!
//! The rules are those of [`purlin_torture::check`]. `tests/cluster/harness.rs` plants a violation
//! of each rule that the tests rely on, which shows that the translation hides none.

use purlin_torture::check::check;
use purlin_torture::history::{self, Action, Assign, Fault, Key, Kind, Op, Process, Step};
use purlin_torture::{Anomaly, Bounds, CheckResults, Finding};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A record by who sent it, and its number there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// The producer.
    pub producer: u32,
    /// Its record, counted from 0 over all partitions.
    pub number: u64,
}

impl fmt::Display for Id {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}/{}", self.producer, self.number)
    }
}

/// How sending a record ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Written at this offset, and counted as durable.
    Acknowledged(i64),
    /// Certainly not written.
    Failed,
    /// Nobody knows: no answer, or one that leaves it open.
    Unknown,
}

/// A record that was sent. Times count from the start of the run.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// Which.
    pub id: Id,
    /// Where to.
    pub partition: i32,
    /// When it was to be sent, by plan, in µs: what waited behind a stall counts as late.
    pub intended_us: u64,
    /// When the outcome was known, in µs; the end of the run for what never was.
    pub responded_us: u64,
    /// The outcome.
    pub outcome: Outcome,
}

impl Sent {
    /// Whether it is acknowledged.
    pub fn is_acknowledged(&self) -> bool {
        matches!(self.outcome, Outcome::Acknowledged(_))
    }
}

/// One reader's way through one partition, in the order of reading.
#[derive(Debug, Clone, Default)]
pub struct Reading {
    /// The reader, for reports.
    pub reader: String,
    /// Partition, to offset and record, in the order of reading.
    pub seen: BTreeMap<i32, Vec<(i64, Id)>>,
}

/// A high watermark that somebody was told.
#[derive(Debug, Clone, Copy)]
pub struct Watermark {
    /// The node that said it.
    pub node: i32,
    /// The partition.
    pub partition: i32,
    /// When the question was sent, in µs.
    pub requested_us: u64,
    /// When the answer was there, in µs.
    pub responded_us: u64,
    /// The offset.
    pub offset: i64,
}

/// All that is known of a run over one topic.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Every record of every producer.
    pub sent: Vec<Sent>,
    /// What was read while the run went on.
    pub readings: Vec<Reading>,
    /// What is there after all, read from the first offset to the end.
    pub end: Reading,
    /// Watermarks that were seen.
    pub watermarks: Vec<Watermark>,
    /// Producers whose records may be stored in any order, because they are not idempotent.
    pub unordered: BTreeSet<u32>,
    /// Whether no node that was told to stop leading could still answer: then a watermark must not
    /// go back from one node to the next either.
    pub no_zombies: bool,
}

impl History {
    /// The first few findings of each anomaly that fails a test.
    pub fn faults(&self) -> Vec<Finding> {
        let mut faults = self.check_records().findings;
        faults.extend(self.check_watermarks());
        faults.extend(self.offset_gaps());
        faults.retain(|finding| finding.anomaly.is_fault());
        faults
    }

    /// Prints the counts, and fails with the first faults if there are any.
    ///
    /// # Panics
    /// When there is a fault.
    pub fn assert_faultless(&self, what: &str) {
        println!("{what}: {}", self.summary());
        let describe = |fault: &Finding| format!("{}: {}", fault.anomaly.name(), fault.what);
        let faults: Vec<String> = self.faults().iter().map(describe).collect();
        assert!(
            faults.is_empty(),
            "{what} (a key is a partition; a value is producer * {PRODUCER_STRIDE} + number):\n{}",
            faults.join("\n")
        );
    }

    /// How many records there are of each kind.
    pub fn summary(&self) -> String {
        let count = |wanted: fn(&Outcome) -> bool| {
            self.sent.iter().filter(|sent| wanted(&sent.outcome)).count()
        };
        let rows = |reading: &Reading| reading.seen.values().map(Vec::len).sum::<usize>();
        format!(
            "{} sent, {} acknowledged, {} failed, {} unknown; {} in the log, {} read on the way, {} \
             watermarks",
            self.sent.len(),
            count(|outcome| matches!(outcome, Outcome::Acknowledged(_))),
            count(|outcome| *outcome == Outcome::Failed),
            count(|outcome| *outcome == Outcome::Unknown),
            rows(&self.end),
            self.readings.iter().map(rows).sum::<usize>(),
            self.watermarks.len(),
        )
    }

    /// How many records were acknowledged or read, and are not in the log.
    pub fn lost(&self) -> usize {
        let counts = self.check_records().counts;
        [Anomaly::LostWrite, Anomaly::Unseen].iter().filter_map(|anomaly| counts.get(anomaly)).sum()
    }

    fn check_records(&self) -> CheckResults {
        let mut ops = Vec::new();
        let sends = self.sends();
        // A load does not record when a record really left, so all sends count as concurrent.
        for (client, (_, steps)) in sends.iter().enumerate() {
            push(&mut ops, client, Kind::Invoke, Action::Steps(steps.clone()));
        }
        let mut client = 0;
        for (kind, steps) in sends {
            push(&mut ops, client, kind, Action::Steps(steps));
            client += 1;
        }
        for reading in &self.readings {
            push(&mut ops, client, Kind::Ok, poll(reading));
            client += 1;
        }
        // The checker takes the last assignment before the end of the run for the final read.
        let read = self.readings.iter().chain([&self.end]).flat_map(|reading| reading.seen.keys());
        let keys: BTreeSet<Key> = read.copied().map(key).collect();
        let assign = Assign { keys: keys.into_iter().collect(), from_start: true };
        push(&mut ops, client, Kind::Ok, Action::Assign(assign));
        push(&mut ops, client, Kind::Ok, poll(&self.end));
        let end = Fault { name: "run".to_owned(), what: String::new(), begins: false };
        push(&mut ops, client + 1, Kind::Info, Action::Fault(end));
        check(&ops, Bounds::default())
    }

    /// The sends as operations with their outcomes. The checker expects the records of a successful
    /// operation in order, so each record of an unordered producer is an operation of its own.
    fn sends(&self) -> Vec<(Kind, Vec<Step>)> {
        let stored: BTreeSet<Id> = self.end.seen.values().flatten().map(|(_, id)| *id).collect();
        let mut in_order = self.sent.clone();
        in_order.sort_by_key(|sent| sent.id);
        let mut operations: BTreeMap<(Kind, Id), Vec<Step>> = BTreeMap::new();
        for sent in in_order {
            let (kind, offset) = match sent.outcome {
                // librdkafka reports a negative offset when a retry finds the first copy stored.
                Outcome::Acknowledged(offset) => (Kind::Ok, (offset >= 0).then_some(offset)),
                Outcome::Failed => (Kind::Fail, None),
                // The final read proves that this send took effect, so its order is checked too.
                Outcome::Unknown if stored.contains(&sent.id) => (Kind::Ok, None),
                Outcome::Unknown => (Kind::Info, None),
            };
            let is_unordered = self.unordered.contains(&sent.id.producer);
            let operation = if is_unordered { sent.id } else { Id { number: 0, ..sent.id } };
            let step = Step::Send { key: key(sent.partition), value: value(sent.id), offset };
            operations.entry((kind, operation)).or_default().push(step);
        }
        operations.into_iter().map(|((kind, _), steps)| (kind, steps)).collect()
    }

    /// A zombie may go on reporting what it knew, so then each node is checked alone.
    fn check_watermarks(&self) -> Vec<Finding> {
        let mut groups: BTreeMap<Option<i32>, Vec<(u64, Kind, usize)>> = BTreeMap::new();
        for (client, mark) in self.watermarks.iter().enumerate() {
            groups.entry((!self.no_zombies).then_some(mark.node)).or_default().extend([
                (mark.requested_us, Kind::Invoke, client),
                (mark.responded_us, Kind::Ok, client),
            ]);
        }
        let mut findings = Vec::new();
        for mut events in groups.into_values() {
            events.sort_unstable();
            let mut ops = Vec::new();
            for (_, kind, client) in events {
                let mark = self.watermarks[client];
                // With one epoch for all responses, the checker excuses none as a deposed leader's.
                let reported = (kind == Kind::Ok).then_some((0, mark.offset));
                let mark = history::Watermark { key: key(mark.partition), reported };
                push(&mut ops, client, kind, Action::Watermark(mark));
            }
            findings.extend(check(&ops, Bounds::default()).findings);
        }
        findings
    }

    /// The first gap in each partition. The checker allows offsets that nobody saw, because
    /// transaction markers take some, but a load writes no markers.
    fn offset_gaps(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (partition, rows) in &self.end.seen {
            let Some(pair) = rows.windows(2).find(|pair| pair[1].0 > pair[0].0 + 1) else {
                continue;
            };
            findings.push(Finding {
                anomaly: Anomaly::IntPollSkip,
                what: format!("key {partition} goes from offset {} to {}", pair[0].0, pair[1].0),
                ops: Vec::new(),
                shown: Vec::new(),
                time_ns: 0,
            });
        }
        findings
    }
}

/// More records than a producer sends. It is a power of ten, so that a value shows both its parts.
const PRODUCER_STRIDE: u64 = 1_000_000_000;

fn value(id: Id) -> u64 {
    assert!(id.number < PRODUCER_STRIDE, "record {id} has no value of its own");
    u64::from(id.producer) * PRODUCER_STRIDE + id.number
}

fn key(partition: i32) -> Key {
    Key(u32::try_from(partition).expect("a partition"))
}

fn poll(reading: &Reading) -> Action {
    let polled = reading.seen.iter().map(|(partition, rows)| {
        (key(*partition), rows.iter().map(|(offset, id)| (*offset, value(*id))).collect())
    });
    Action::Steps(vec![Step::Poll(polled.collect())])
}

fn push(ops: &mut Vec<Op>, client: usize, kind: Kind, action: Action) {
    let index = ops.len() as u64;
    let process = Process::Client(u32::try_from(client).expect("a client number"));
    ops.push(Op { index, time_ns: index, process, kind, action, error: None });
}
