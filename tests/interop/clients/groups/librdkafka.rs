//! Current librdkafka as a member of a group. It runs in this test binary started anew, so that it
//! can be killed.

use crate::common::load::id_in;
use crate::common::now_ms;
use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Where the started binary finds its orders, as words: bootstrap, group, topic, settings.
pub const ORDERS: &str = "GROUPS_MEMBER";

/// How long records are handled before their offsets are committed.
const COMMIT_EVERY: Duration = Duration::from_millis(200);

/// Java's setting, with which a member of either client commits after each record.
pub const EACH_RECORD: &str = "max.poll.records=1";

fn say(words: std::fmt::Arguments<'_>) {
    let line = format!("{} {words}\n", now_ms());
    // Nobody listens any more when the test has ended.
    let _ = std::io::stdout().write_all(line.as_bytes());
}

fn say_partitions(word: &str, list: &TopicPartitionList) {
    let mut numbers: Vec<i32> =
        list.elements().iter().map(|topic_partition| topic_partition.partition()).collect();
    numbers.sort_unstable();
    let numbers: String = numbers.iter().map(|number| format!(" {number}")).collect();
    say(format_args!("{word}{numbers}"));
}

/// The next offset of each partition whose records were handled and not yet committed.
#[derive(Default)]
struct Handled(Mutex<BTreeMap<i32, i64>>);

struct Listener {
    topic: String,
    handled: Handled,
}

impl ClientContext for Listener {
    // Refused connections are what these tests make, not news.
    fn log(&self, _: RDKafkaLogLevel, _: &str, _: &str) {}
    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for Listener {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Revoke(list) = rebalance {
            let lost = consumer.assignment_lost();
            if !lost {
                self.commit(consumer);
            }
            // Also after a failed commit: a later one would overwrite the next owner's offsets.
            let gone: Vec<i32> = list.elements().iter().map(|one| one.partition()).collect();
            let mut handled = self.handled.0.lock().expect("not poisoned");
            handled.retain(|partition, _| !gone.contains(partition));
            say_partitions(if lost { "lost" } else { "revoked" }, list);
        }
    }

    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(list) => say_partitions("assigned", list),
            Rebalance::Revoke(_) => {}
            Rebalance::Error(error) => say(format_args!("failed rebalance: {error}")),
        }
    }
}

impl Listener {
    /// What fails is handled again by the next owner, or committed later.
    fn commit(&self, consumer: &BaseConsumer<Self>) {
        let mut handled = self.handled.0.lock().expect("not poisoned");
        if handled.is_empty() {
            return;
        }
        let mut list = TopicPartitionList::new();
        for (partition, offset) in &*handled {
            let next = Offset::Offset(*offset);
            list.add_partition_offset(&self.topic, *partition, next).expect("a partition");
        }
        match consumer.commit(&list, CommitMode::Sync) {
            Ok(()) => {
                for (partition, offset) in std::mem::take(&mut *handled) {
                    say(format_args!("committed {partition} {offset}"));
                }
            }
            Err(error) => say(format_args!("failed commit: {error}")),
        }
    }
}

/// Makes a consumer with these settings, each `NAME=VALUE`.
///
/// # Errors
/// When librdkafka refuses one.
fn consumer(words: &[&str]) -> Result<BaseConsumer<Listener>, KafkaError> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", words[0]).set("group.id", words[1]);
    config.set("enable.auto.commit", "false").set("auto.offset.reset", "earliest");
    for pair in words[3..].iter().filter(|pair| **pair != EACH_RECORD) {
        let (name, value) = pair.split_once('=').expect("NAME=VALUE");
        config.set(name, value);
    }
    let listener = Listener { topic: words[2].to_owned(), handled: Handled::default() };
    config.create_with_context(listener)
}

/// Consumes as the orders say, until SIGTERM.
pub fn be_a_member(orders: &str) {
    // What the test binary says of itself ends without a line break.
    println!();
    let words: Vec<&str> = orders.split(' ').collect();
    let consumer = consumer(&words).expect("librdkafka takes the settings");
    let stopped = stopped();
    // Without the topic's metadata, a KIP-848 member of librdkafka 2.12 reports its first assignment
    // as released, and then consumes it all the same. The node may be down, so errors are fine.
    let _ = consumer.fetch_metadata(Some(words[2]), Duration::from_secs(5));
    consumer.subscribe(&[words[2]]).expect("subscribed");
    let mut committed = Instant::now();
    while !stopped.load(Ordering::SeqCst) {
        match consumer.poll(Duration::from_millis(50)) {
            Some(Ok(message)) => {
                let number = message.payload().and_then(id_in).map_or(u64::MAX, |id| id.number);
                let (partition, offset) = (message.partition(), message.offset());
                say(format_args!("handled {partition} {offset} {number}"));
                let mut handled = consumer.context().handled.0.lock().expect("not poisoned");
                handled.insert(partition, offset + 1);
            }
            Some(Err(error)) => say(format_args!("failed {error}")),
            None => {}
        }
        if words.contains(&EACH_RECORD) || committed.elapsed() >= COMMIT_EVERY {
            consumer.context().commit(&consumer);
            committed = Instant::now();
        }
    }
    consumer.context().commit(&consumer);
    // Dropping it closes it, which calls the listener and leaves the group.
}

/// A flag that SIGTERM sets.
fn stopped() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&flag);
    std::thread::spawn(move || {
        crate::common::cluster::block_on(async {
            let kind = tokio::signal::unix::SignalKind::terminate();
            tokio::signal::unix::signal(kind).expect("SIGTERM can be listened for").recv().await;
        });
        seen.store(true, Ordering::SeqCst);
    });
    flag
}

/// Checks that librdkafka takes the settings of a kind of member.
pub fn takes(settings: &[&str]) {
    let words = [&["127.0.0.1:1", "nobody", "nothing"], settings].concat();
    if let Err(error) = consumer(&words) {
        panic!("librdkafka refuses {settings:?}: {error}");
    }
}
