//! A pipeline under test: a steady input, the programs that process it, faults, and an exact
//! comparison of the committed output with the input.

use super::brokers::{Brokers, TIMEOUT};
use crate::direct::Direct;
use crate::load::librdkafka::producer_config;
use crate::shell::Guard;
use crate::{scratch, tools};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The topic that programs read.
pub const INPUT: &str = "input";
/// The topic that programs write.
pub const OUTPUT: &str = "output";

const LINE_INTERVAL: Duration = Duration::from_millis(20);
const WORDS: [&str; 7] = ["rafter", "ridge", "truss", "eave", "gable", "joist", "batten"];

/// The values of each key, in order.
pub type Table = BTreeMap<String, Vec<String>>;

/// Input line `number`: a unique word and two common ones.
pub fn line(number: usize) -> String {
    format!("line{number} {} {}", WORDS[number % 7], WORDS[number % 5])
}

/// The key of input line `number`.
pub fn key(number: usize) -> String {
    format!("key{}", number % 16)
}

/// The output of a word count that emits every update: 1, 2, 3… for each word.
pub fn word_counts(lines: usize) -> Table {
    let mut table = Table::new();
    for line in (0..lines).map(line) {
        for word in line.split(' ') {
            let counts = table.entry(word.to_owned()).or_default();
            counts.push((counts.len() + 1).to_string());
        }
    }
    table
}

/// Describes the first difference.
pub fn difference(expected: &Table, found: &Table) -> Option<String> {
    expected.keys().chain(found.keys()).find_map(|key| {
        let [expected, found] =
            [expected, found].map(|table| table.get(key).map_or(&[][..], Vec::as_slice));
        let at = (0..expected.len().max(found.len())).find(|&n| expected.get(n) != found.get(n))?;
        let [expected, found] = [expected, found].map(|values| (values.get(at), values.len()));
        Some(format!(
            "key {key:?}, value {at}: expected {:?} of {} values, found {:?} of {}",
            expected.0, expected.1, found.0, found.1
        ))
    })
}

/// `java` with the dependencies and classes of a directory in `tests`.
pub fn java_in(directory: &str, heap: &str) -> Command {
    let path = tools::maven_project(directory).unwrap_or_else(|error| panic!("{error}"));
    let mut command = Command::new("java");
    command.args(tools::START_FAST).arg(format!("-Xmx{heap}"));
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command.arg("-Dorg.slf4j.simpleLogger.showDateTime=true");
    // Refused connections are expected here, and would bury everything else.
    command.arg("-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.NetworkClient=error");
    command.args(["-cp", &path]);
    command
}

/// A librdkafka reader of a whole topic.
pub struct Reader {
    consumer: BaseConsumer,
    /// What it has read, by key.
    pub table: Table,
    /// The offset and value of each record.
    pub records: Vec<(i64, String)>,
    at_end: BTreeSet<i32>,
}

impl Reader {
    fn new(bootstrap: &str, topic: &str, partitions: i32, isolation: &str) -> Self {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("group.id", "reader")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("isolation.level", isolation)
            .set("fetch.wait.max.ms", "100")
            .set("reconnect.backoff.max.ms", "200")
            .set("log_level", "0")
            .create()
            .expect("a consumer");
        let mut all = TopicPartitionList::new();
        for partition in 0..partitions {
            all.add_partition_offset(topic, partition, Offset::Offset(0)).expect("a partition");
        }
        consumer.assign(&all).expect("assigned");
        Self { consumer, table: Table::new(), records: Vec::new(), at_end: BTreeSet::new() }
    }

    /// Reads each partition to its end.
    pub fn read_all(bootstrap: &str, topic: &str, partitions: i32, isolation: &str) -> Self {
        let mut reader = Self::new(bootstrap, topic, partitions, isolation);
        let started = Instant::now();
        while (0..partitions).any(|partition| !reader.at_end.contains(&partition)) {
            assert!(started.elapsed() < TIMEOUT, "{topic}: only {:?} ended", reader.at_end);
            reader.poll();
        }
        reader
    }

    fn poll(&mut self) {
        let text =
            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"")).into_owned();
        let mut wait = Duration::from_millis(20);
        while let Some(event) = self.consumer.poll(std::mem::take(&mut wait)) {
            match event {
                Ok(record) => {
                    self.table.entry(text(record.key())).or_default().push(text(record.payload()));
                    self.records.push((record.offset(), text(record.payload())));
                }
                Err(KafkaError::PartitionEOF(partition)) => {
                    self.at_end.insert(partition);
                }
                // A broker is down; the records come later.
                Err(_) => {}
            }
        }
    }
}

/// The sum over a topic's partitions of the high watermark (`isolation_level` 0) or the last stable
/// offset (1), if every leader responds.
fn end_offsets(bootstrap: &str, topic: &str, partitions: i32, isolation_level: i8) -> Option<i64> {
    let latest = |index| ListOffsetsPartition {
        partition_index: PartitionIndex(index),
        timestamp: -1,
        ..Default::default()
    };
    let topics = vec![ListOffsetsTopic {
        name: Str::from(topic),
        partitions: (0..partitions).map(latest).collect(),
        ..Default::default()
    }];
    let request = ListOffsetsRequest {
        replica_id: NodeId(-1),
        isolation_level,
        topics,
        ..Default::default()
    };
    let query = |address| Direct::connect(address, TIMEOUT).ok()?.call(&request, 7).ok();
    let ends: BTreeMap<i32, i64> = (bootstrap.split(',').filter_map(query))
        .flat_map(|response| response.topics)
        .flat_map(|topic| topic.partitions)
        .filter(|row| row.error_code == ErrorCode::None)
        .map(|row| (row.partition_index.0, row.offset.0))
        .collect();
    (0..partitions).map(|partition| ends.get(&partition)).sum()
}

/// Whether a topic has records of an open transaction, if every leader responds.
pub fn has_open_transaction(bootstrap: &str, topic: &str, partitions: i32) -> Option<bool> {
    // In this order, a transaction that ends in between does not count.
    let high = end_offsets(bootstrap, topic, partitions, 0)?;
    Some(end_offsets(bootstrap, topic, partitions, 1)? < high)
}

/// Writes one input line.
type Write = Box<dyn FnMut(usize) + Send>;

/// A thread that writes input lines at a steady rate.
#[derive(Default)]
struct Feed {
    lines: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<Write>>,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

/// Brokers, programs and their input. A failing test keeps the programs' logs and prints their ends.
pub struct Pipeline {
    programs: BTreeMap<String, Guard>,
    feed: Feed,
    /// Reads the committed output during the faults.
    follower: Reader,
    /// The brokers.
    pub site: Brokers,
    partitions: i32,
    expected: fn(usize) -> Table,
    folder: tempfile::TempDir,
    started: Instant,
}

impl Pipeline {
    /// Starts the brokers and creates both topics. `expected` gives the output for a number of lines.
    pub fn start(partitions: i32, expected: fn(usize) -> Table) -> Self {
        let started = Instant::now();
        let site = Brokers::start(true);
        site.create_topic(INPUT, partitions);
        site.create_topic(OUTPUT, partitions);
        Self {
            programs: BTreeMap::new(),
            feed: Feed::default(),
            follower: Reader::new(&site.bootstrap(), OUTPUT, partitions, "read_committed"),
            site,
            partitions,
            expected,
            folder: scratch("pipeline-"),
            started,
        }
    }

    /// A path in the scratch directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Calls `write` with each line's number, until [`Self::finish`].
    pub fn feed(&mut self, mut write: Write) {
        let (lines, stop) = (Arc::clone(&self.feed.lines), Arc::clone(&self.feed.stop));
        self.feed.thread = Some(std::thread::spawn(move || {
            while !stop.load(Ordering::SeqCst) {
                write(lines.fetch_add(1, Ordering::SeqCst));
                std::thread::sleep(LINE_INTERVAL);
            }
            write
        }));
    }

    /// Feeds the input topic.
    pub fn feed_topic(&mut self) {
        let producer: ThreadedProducer<DefaultProducerContext> =
            producer_config(&self.site.bootstrap()).create().expect("a producer");
        self.feed(Box::new(move |number| {
            let (key, line) = (key(number), line(number));
            let sent = producer.send(BaseRecord::to(INPUT).key(&key).payload(&line));
            sent.map_err(|(error, _)| error).expect("the line is queued");
        }));
    }

    /// Starts a program. It must run until it is killed.
    pub fn spawn(&mut self, name: &str, command: &mut Command) {
        let path = self.path(&format!("{name}.log"));
        let log = std::fs::File::options().create(true).append(true).open(path).expect("a log");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a log")).stderr(log);
        self.programs.insert(name.to_owned(), Guard(command.spawn().expect("the program starts")));
    }

    /// Kills a program with SIGKILL.
    pub fn kill(&mut self, name: &str) {
        drop(self.programs.remove(name).expect("a running program"));
    }

    /// Follows the output until `done`.
    pub fn wait(&mut self, what: &str, mut done: impl FnMut(&Self) -> bool) {
        let started = Instant::now();
        while !done(self) {
            for (name, program) in &mut self.programs {
                let ended = program.0.try_wait().expect("the program can be waited for");
                assert!(ended.is_none(), "{name} exited with {ended:?} while waiting for {what}");
            }
            assert!(
                started.elapsed() < TIMEOUT,
                "timed out waiting for {what}; {:?}",
                difference(&(self.expected)(self.lines()), &self.follower.table)
            );
            self.follower.poll();
        }
        println!("{:5.1} s: {what}", self.started.elapsed().as_secs_f64());
    }

    fn lines(&self) -> usize {
        self.feed.lines.load(Ordering::SeqCst)
    }

    fn wait_for_output(&mut self, what: &str, lines: usize) {
        let expected = (self.expected)(lines);
        self.wait(what, |pipeline| {
            let found = |key| pipeline.follower.table.get(key).map_or(0, Vec::len);
            expected.iter().all(|(key, values)| found(key) >= values.len())
        });
    }

    /// Waits for the committed output of all lines so far, and of a new line for each key.
    pub fn wait_for_progress(&mut self, after: &str) {
        self.wait_for_output(&format!("progress after {after}"), self.lines() + 16);
    }

    /// Waits until the output has an open transaction, or has none.
    pub fn wait_for_open_transaction(&mut self, open: bool) {
        let (bootstrap, partitions) = (self.site.bootstrap(), self.partitions);
        let what = if open { "an open transaction" } else { "a stable output" };
        self.wait(what, |_| has_open_transaction(&bootstrap, OUTPUT, partitions) == Some(open));
    }

    /// Kills a node during a transaction, requires progress without it, and restarts it.
    pub fn kill_node(&mut self, role: &str, id: i32) {
        self.wait_for_open_transaction(true);
        self.site.kill(id);
        self.wait_for_progress(&format!("killing node {id} ({role})"));
        self.site.revive(id);
    }

    /// Kills each node in turn, and so every coordinator and leader at least once.
    pub fn kill_each_node(&mut self) {
        for id in self.site.ids() {
            self.kill_node("in turn", id);
        }
    }

    /// Kills a program during a transaction, and requires progress after its restart.
    pub fn restart_program(&mut self, name: &str, command: &mut Command) {
        self.wait_for_open_transaction(true);
        self.kill(name);
        self.spawn(name, command);
        self.wait_for_progress(&format!("killing {name}"));
    }

    /// Reads the output from its beginning.
    pub fn read_output(&self, isolation: &str) -> Reader {
        Reader::read_all(&self.site.bootstrap(), OUTPUT, self.partitions, isolation)
    }

    /// Ends the input, and requires exactly the expected output, both from the follower and from a
    /// new reader. Returns the latter.
    pub fn finish(&mut self) -> Reader {
        self.feed.stop.store(true, Ordering::SeqCst);
        // A producer has to outlive its queued lines.
        let _writer = self.feed.thread.take().expect("a feed").join().expect("the feed ran");
        self.wait_for_output("the whole output", self.lines());
        self.wait_for_open_transaction(false);
        let expected = (self.expected)(self.lines());
        let reader = self.read_output("read_committed");
        assert_eq!(difference(&expected, &reader.table), None, "read after the faults");
        assert_eq!(difference(&expected, &self.follower.table), None, "read during the faults");
        println!("{} lines gave exactly {} records", self.lines(), reader.records.len());
        reader
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        self.folder.disable_cleanup(true);
        for name in self.programs.keys() {
            let path = self.path(&format!("{name}.log"));
            let log = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().filter(|line| !line.starts_with("\tat ")).collect();
            let end = lines[lines.len().saturating_sub(30)..].join("\n");
            eprintln!("the end of {}:\n{end}", path.display());
        }
    }
}
