//! A compacted topic under a stream of updates, with kill -9 at random moments of cleaning: in the end
//! it holds one record of each key, the last one, where it was acknowledged.
//!
//! `tests/interop/clients/compaction.sh` runs it at full size. `PURLIN_UPDATES`, `PURLIN_KEYS` and `PURLIN_KILLS`
//! change how much, `PURLIN_TEST_SEED` the keys and the moments.

use crate::common::cluster::block_on;
use crate::common::data::Chance;
use crate::common::load::librdkafka::quiet_admin;
use crate::common::wait::Wait;
use crate::common::{Node, setting};
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const TOPIC: &str = "accounts";
const PARTITIONS: i32 = 2;
/// Bytes of a value behind its number.
const FILLER: usize = 90;
/// One key in so many updates is deleted.
const DELETED_EVERY: u64 = 40;
/// How long anything may stand still before the test gives up.
const TIMEOUT: Duration = Duration::from_secs(240);
/// How long a kill waits for the cleaner to be at work.
const CLEANING_AWAITED: Duration = Duration::from_secs(10);
/// Bytes on disk for each key at the end: key, value, and their share of a batch.
const BYTES_PER_KEY_MAX: u64 = 200;
/// Bytes beside the records: what is kept for producers and leader epochs.
const BYTES_BESIDE_MAX: u64 = 256 * 1024;

/// Where the last update of each key was acknowledged.
#[derive(Default)]
struct Placed {
    offsets: Mutex<BTreeMap<u64, i64>>,
    acknowledged: AtomicU64,
    lost: Mutex<Vec<String>>,
}

#[derive(Clone)]
struct Reports(Arc<Placed>);

impl ClientContext for Reports {
    fn error(&self, _: KafkaError, _: &str) {
        // Kills break connections; what counts is the fate of each record.
    }
}

impl ProducerContext for Reports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, key: usize) {
        match result {
            Ok(message) => {
                // After a kill a batch may be told of behind its successor, if both were stored before.
                let mut offsets = self.0.offsets.lock().expect("whole");
                let last = offsets.entry(key as u64).or_insert(message.offset());
                *last = (*last).max(message.offset());
                drop(offsets);
                self.0.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Err((error, _)) => self.0.lost.lock().expect("whole").push(error.to_string()),
        }
    }
}

fn create_topic(bootstrap: &str) {
    let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(1))
        .set("cleanup.policy", "compact")
        .set("segment.bytes", "4000000")
        .set("min.cleanable.dirty.ratio", "0.5")
        .set("max.compaction.lag.ms", "3000")
        .set("delete.retention.ms", "1000");
    let admin = quiet_admin(bootstrap);
    let made = block_on(admin.create_topics([&topic], &AdminOptions::new())).expect("an answer");
    made.into_iter().for_each(|one| drop(one.unwrap_or_else(|error| panic!("{error:?}"))));
}

fn key_name(key: u64) -> String {
    format!("account-{key:08}")
}

/// Writes all updates. Gives the last value of each key; `None` for a deleted one.
fn write(
    bootstrap: &str,
    mut chance: Chance,
    (updates, keys): (u64, u64),
    placed: &Arc<Placed>,
) -> BTreeMap<u64, Option<String>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("log_level", "0");
    config.set("enable.idempotence", "true").set("linger.ms", "5");
    config.set("message.timeout.ms", "600000").set("retry.backoff.ms", "50");
    config.set("reconnect.backoff.max.ms", "200").set("queue.buffering.max.messages", "50000");
    let producer: ThreadedProducer<Reports> =
        config.create_with_context(Reports(Arc::clone(placed))).expect("a producer");
    let mut last = BTreeMap::new();
    let filler = "x".repeat(FILLER);
    for number in 0..updates {
        let key = chance.below(keys);
        let value = (chance.below(DELETED_EVERY) > 0).then(|| format!("{number}-{filler}"));
        let name = key_name(key);
        let opaque = usize::try_from(key).expect("a small number");
        let mut record: BaseRecord<'_, str, str, usize> =
            BaseRecord::with_opaque_to(TOPIC, opaque).key(&name);
        record.payload = value.as_deref();
        let deadline = Wait::up_to(TIMEOUT).every_ms(5).start();
        while let Err((error, back)) = producer.send(record) {
            let full = error.rdkafka_error_code() == Some(RDKafkaErrorCode::QueueFull);
            assert!(full, "an update is not taken: {error}");
            deadline.pause(|| format!("an update is not taken: {error}"));
            record = back;
        }
        last.insert(key, value);
    }
    producer.flush(TIMEOUT).expect("all updates are written");
    last
}

/// What the topic holds: for each key its records, by offset.
fn read(bootstrap: &str) -> BTreeMap<String, Vec<(i64, Option<String>)>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "reader").set("log_level", "0");
    config.set("enable.partition.eof", "true").set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut assigned = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        let added = assigned.add_partition_offset(TOPIC, partition, Offset::Beginning);
        added.expect("a valid offset");
    }
    consumer.assign(&assigned).expect("assigned");
    let mut found: BTreeMap<String, Vec<_>> = BTreeMap::new();
    let mut open = PARTITIONS;
    let mut moved = Instant::now();
    while open > 0 {
        assert!(moved.elapsed() < TIMEOUT, "reading stands still, {open} partitions are open");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
                let key = text(message.key().expect("a key"));
                found.entry(key).or_default().push((message.offset(), message.payload().map(text)));
                moved = Instant::now();
            }
            Some(Err(KafkaError::PartitionEOF(_))) => open -= 1,
            _ => {}
        }
    }
    found
}

/// Bytes that the cleaner has read and written since the node started.
fn cleaned_bytes(node: &Node) -> u64 {
    let (_, text) = node.admin_get("/metrics");
    let name = "purlin_compaction_bytes_total ";
    text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or(0)
}

fn log_bytes(data: &Path) -> u64 {
    let mut bytes = 0;
    for partition in 0..PARTITIONS {
        let folder = data.join("logs").join(format!("{TOPIC}-{partition}"));
        for entry in std::fs::read_dir(folder).expect("the partition's directory") {
            let entry = entry.expect("an entry");
            if entry.path().extension().is_some_and(|end| end == "log") {
                // It may be replaced just now.
                bytes += entry.metadata().map_or(0, |metadata| metadata.len());
            }
        }
    }
    bytes
}

/// Kills the node while it cleans, if it does so soon, and starts it again. Gives whether it did.
fn kill(node: &mut Node, chance: &mut Chance) -> bool {
    let before = cleaned_bytes(node);
    let wait = Wait::up_to(CLEANING_AWAITED).every_ms(3);
    let cleaning = wait.last(|| cleaned_bytes(node) != before, |has_changed| *has_changed);
    std::thread::sleep(Duration::from_micros(chance.below(40_000)));
    node.kill_nine();
    node.restart();
    cleaning
}

#[test]
fn the_last_value_of_every_key_survives_kill_nine_while_cleaning() {
    let updates = setting("PURLIN_UPDATES", 150_000);
    let keys = setting("PURLIN_KEYS", 3_000);
    let kills = setting("PURLIN_KILLS", 5);
    let seed = crate::seed::get(1);
    println!(
        "PURLIN_TEST_SEED={seed} PURLIN_UPDATES={updates} PURLIN_KEYS={keys} PURLIN_KILLS={kills}"
    );
    let mut chance = Chance::new(seed);
    let mut node = Node::init(&["--set", "log.cleaner.backoff.ms=100"]);
    create_topic(node.bootstrap());

    let begun = Instant::now();
    let placed = Arc::new(Placed::default());
    let writer = {
        let (bootstrap, placed) = (node.bootstrap().to_owned(), Arc::clone(&placed));
        let chance = Chance::new(seed ^ 1);
        std::thread::spawn(move || write(&bootstrap, chance, (updates, keys), &placed))
    };
    let (mut cleaning, mut memory) = (0, 0);
    for done in 1..=kills {
        // Spread over the stream, the last ones behind its end.
        let due = updates * done / kills;
        let mut moved = (placed.acknowledged.load(Ordering::Relaxed), Instant::now());
        while moved.0 < due && !writer.is_finished() {
            std::thread::sleep(Duration::from_millis(20));
            memory = memory.max(node.rss_bytes());
            let now = placed.acknowledged.load(Ordering::Relaxed);
            if now != moved.0 {
                moved = (now, Instant::now());
            }
            assert!(moved.1.elapsed() < TIMEOUT, "nothing is acknowledged any more");
        }
        cleaning += u64::from(kill(&mut node, &mut chance));
    }
    let last = writer.join().expect("the writer ends well");
    let written = begun.elapsed();
    assert_eq!(*placed.lost.lock().expect("whole"), Vec::<String>::new(), "updates were given up");

    // The rest is compacted in the background, whenever that is.
    let deadline = Wait::up_to(TIMEOUT).every_ms(500).start();
    let found = loop {
        let found = read(node.bootstrap());
        memory = memory.max(node.rss_bytes());
        if found.values().all(|records| records.len() == 1) {
            break found;
        }
        let twice = found.values().filter(|records| records.len() > 1).count();
        deadline.pause(|| format!("{twice} keys are there more than once"));
    };
    let bytes = log_bytes(node.data());
    println!(
        "{updates} updates of {keys} keys in {:.1} s, {kills} kills, {cleaning} of them while cleaning; \
         {} records and {:.1} MB left {:.1} s later; at most {:.0} MB of memory",
        written.as_secs_f64(),
        found.len(),
        bytes as f64 / 1e6,
        (begun.elapsed() - written).as_secs_f64(),
        memory as f64 / 1e6,
    );
    let offsets = placed.offsets.lock().expect("whole");
    for (key, value) in &last {
        let records = found.get(&key_name(*key));
        match (records.map(|records| &records[0]), value) {
            (Some((offset, found)), _) => {
                assert_eq!(found, value, "the last value of key {key}");
                assert_eq!(*offset, offsets[key], "the place of the last value of key {key}");
            }
            (None, None) => {}
            (None, Some(value)) => panic!("key {key} is gone; its last value was {value}"),
        }
    }
    let bytes_max = keys * BYTES_PER_KEY_MAX + BYTES_BESIDE_MAX;
    assert!(bytes <= bytes_max, "{bytes} bytes are left, more than {bytes_max}");
    node.assert_alive();
}
