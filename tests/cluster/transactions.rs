//! Transactions through the Rust client and the command line.
//!
//! With `PURLIN_TEST_AGAINST=kafka`, the tests that start a [`Broker`] run against Apache Kafka.

use crate::common::broker::Broker;
use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::{LIMIT, finish, purlin_at, well_text};
use crate::common::load::native::connect;
use crate::common::scratch;
use crate::common::shell::{Guard, Output};
use crate::common::wait::Wait;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_client_core as client;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use purlin_client_core::group::Next;
use purlin_client_core::holds::{Obstacle, Owner};
use purlin_client_core::producer::TransactionVersion::{self, V1, V2};
use purlin_client_core::{
    Admin, Consumer, ConsumerOptions, GroupConsumer, GroupOffsets, GroupOptions, ProducerRecord,
    StartAt, TransactionError, TransactionOptions, TransactionalProducer,
};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PARTITIONS: [i32; 2] = [0, 1];

/// A client, and a topic with two partitions.
struct Topic {
    cluster: Arc<client::Cluster>,
    name: String,
}

impl Topic {
    async fn create(bootstrap: &str, name: &str) -> Self {
        let cluster = connect(bootstrap, Duration::from_secs(60)).await;
        let topic = NewTopic { name: name.into(), partitions: Some(2), ..NewTopic::default() };
        Admin::new(cluster.clone()).create_topic(&topic, false).await.expect("created");
        let started = Instant::now();
        while let Err(error) = cluster.require_topic(name).await {
            assert!(started.elapsed() < LIMIT, "{error}");
        }
        Self { cluster, name: name.to_owned() }
    }

    fn admin(&self) -> Admin {
        Admin::new(self.cluster.clone())
    }

    /// A producer whose transactional id is the topic's name.
    async fn producer(&self, version: TransactionVersion) -> TransactionalProducer {
        self.producer_with_timeout(version, 600_000).await
    }

    async fn producer_with_timeout(
        &self,
        version: TransactionVersion,
        timeout_ms: u64,
    ) -> TransactionalProducer {
        let mut options = TransactionOptions::new(&self.name);
        (options.version_max, options.timeout_ms) = (version, timeout_ms);
        let producer = TransactionalProducer::init(self.cluster.clone(), options).await;
        let producer = producer.expect("initialized");
        assert_eq!(producer.version(), version);
        producer
    }

    fn record(&self, partition: i32, value: &str) -> ProducerRecord {
        let record = ProducerRecord::new(self.name.as_str().into(), value.to_owned());
        ProducerRecord { partition: Some(partition), ..record }
    }

    /// Begins a transaction, and stores the value in both partitions.
    async fn open(&self, producer: &mut TransactionalProducer, value: &str) {
        producer.begin().await.expect("begun");
        for partition in PARTITIONS {
            let delivery = producer.send(self.record(partition, value)).await.expect("taken");
            delivery.wait().await.expect("stored");
        }
    }

    async fn ends(&self, isolation: Isolation) -> Vec<Offset> {
        let ends =
            list_offsets(&self.cluster, &self.name, &PARTITIONS, OffsetQuery::Latest, isolation);
        ends.await.expect("the ends").into_values().collect()
    }

    /// Waits until no transaction is open.
    async fn settle(&self) {
        let deadline = Wait::up_to(LIMIT).start();
        while self.ends(Isolation::ReadCommitted).await
            != self.ends(Isolation::ReadUncommitted).await
        {
            deadline.pause_async(|| format!("a transaction stays open in {}", self.name)).await;
        }
    }

    /// The values of both partitions, sorted.
    async fn read(&self, isolation: Isolation) -> Vec<String> {
        let options = ConsumerOptions { isolation, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(self.cluster.clone(), options);
        consumer.assign(&self.name, &[], StartAt::Earliest).await.expect("assigned");
        for (partition, end) in PARTITIONS.into_iter().zip(self.ends(isolation).await) {
            consumer.stop_at(&self.name, partition, end);
        }
        let mut values = Vec::new();
        while let Some(batch) = consumer.next().await.expect("read") {
            let value = |record: Result<client::consumer::ConsumerRecord, _>| {
                String::from_utf8_lossy(&record.expect("valid").value.expect("set")).into_owned()
            };
            values.extend(batch.map(value));
        }
        values.sort();
        values
    }

    async fn committed(&self) -> Vec<String> {
        self.settle().await;
        self.read(Isolation::ReadCommitted).await
    }

    async fn member(&self) -> GroupConsumer {
        let options = GroupOptions {
            group: self.name.clone(),
            topics: vec![self.name.clone()],
            commit_interval_ms: None,
            ..GroupOptions::default()
        };
        GroupConsumer::join(self.cluster.clone(), options).await.expect("joined")
    }
}

/// Runs a test with each protocol version, on a topic of its own.
fn with_each_version(test: impl AsyncFn(&Topic, TransactionVersion)) {
    let broker = Broker::start();
    block_on(async {
        for version in [V1, V2] {
            eprintln!("protocol {version:?}");
            test(&Topic::create(broker.bootstrap(), &format!("{version:?}")).await, version).await;
        }
    });
}

#[test]
fn only_committed_transactions_become_visible() {
    with_each_version(async |topic, version| {
        let mut producer = topic.producer(version).await;
        let early = producer.send(topic.record(0, "early")).await;
        assert!(matches!(early, Err(TransactionError::State(_))), "{early:?}");
        topic.open(&mut producer, "a").await;
        assert!(matches!(producer.begin().await, Err(TransactionError::State(_))));
        assert!(topic.read(Isolation::ReadCommitted).await.is_empty());
        producer.commit().await.expect("committed");
        topic.open(&mut producer, "b").await;
        producer.abort().await.expect("aborted");
        producer.begin().await.expect("begun");
        producer.commit().await.expect("an empty transaction commits");
        topic.open(&mut producer, "c").await;
        producer.commit().await.expect("committed");
        assert_eq!(topic.committed().await, ["a", "a", "c", "c"]);
        assert_eq!(topic.read(Isolation::ReadUncommitted).await, ["a", "a", "b", "b", "c", "c"]);
        // Offset 3 is the abort marker. The same producer's next transaction is not aborted.
        let mut consumer = Consumer::new(topic.cluster.clone(), ConsumerOptions::default());
        consumer.assign(&topic.name, &[0], StartAt::Offset(Offset(3))).await.expect("assigned");
        consumer.stop_at(&topic.name, 0, Offset(6));
        let batch = consumer.next().await.expect("read").expect("the record after the marker");
        assert_eq!(batch.map(|record| record.expect("valid").offset.0).collect::<Vec<_>>(), [4]);
        assert_eq!(producer.producer_id().1.0, if version == V1 { 0 } else { 3 });
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_rejected_record_fails_the_commit_and_the_producer_recovers() {
    with_each_version(async |topic, version| {
        let mut producer = topic.producer(version).await;
        topic.open(&mut producer, "a").await;
        producer.send(topic.record(0, &"x".repeat(2 << 20))).await.expect("taken");
        let error = producer.commit().await.expect_err("a record is too large");
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        assert_eq!(error.cause().and_then(client::Error::code), Some(ErrorCode::MessageTooLarge));
        assert_eq!(producer.commit().await, Err(error), "it stays failed");
        producer.abort().await.expect("aborted");
        // An abort with unsent records.
        producer.begin().await.expect("begun");
        producer.send(topic.record(1, "b")).await.expect("taken");
        producer.abort().await.expect("aborted");
        topic.open(&mut producer, "c").await;
        producer.commit().await.expect("committed");
        assert_eq!(topic.committed().await, ["c", "c"]);
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_producer_fences_the_old_one() {
    with_each_version(async |topic, version| {
        for writes_on in [false, true] {
            let mut zombie = topic.producer(version).await;
            topic.open(&mut zombie, "zombie").await;
            let mut successor = topic.producer(version).await;
            if writes_on {
                zombie.send(topic.record(0, "late")).await.expect("taken");
            }
            let error = zombie.commit().await.expect_err("fenced");
            assert!(matches!(error, TransactionError::Fenced(_)), "{error}");
            assert_eq!(zombie.begin().await, Err(error));
            topic.open(&mut successor, "new").await;
            successor.commit().await.expect("committed");
        }
        assert_eq!(topic.committed().await, ["new"; 4]);
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_producer_continues_after_its_transaction_timed_out() {
    with_each_version(async |topic, version| {
        let mut producer = topic.producer_with_timeout(version, 2_000).await;
        producer.begin().await.expect("begun");
        producer.send(topic.record(0, "slow")).await.expect("taken");
        producer.flush().await;
        topic.settle().await;
        let error = producer.commit().await.expect_err("timed out");
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        // On a busy machine the next transaction may time out too.
        let started = Instant::now();
        let mut result = Err(error);
        while let Err(error) = result {
            assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
            assert!(started.elapsed() < LIMIT, "{error}");
            producer.abort().await.expect("aborted");
            producer.begin().await.expect("begun");
            producer.send(topic.record(0, "quick")).await.expect("taken");
            result = producer.commit().await;
        }
        assert_eq!(topic.committed().await, ["quick"]);
    });
}

async fn next_offsets(member: &mut GroupConsumer) -> Vec<i64> {
    let next = tokio::time::timeout(LIMIT, member.next()).await.expect("in time");
    let Ok(Next::Records(batch)) = next else { panic!("{next:?}") };
    batch.map(|record| record.expect("valid").offset.0).collect()
}

#[test]
#[ignore = "tests/tier long"]
fn offsets_share_the_fate_of_their_transaction() {
    with_each_version(async |topic, version| {
        let mut producer = topic.producer(version).await;
        producer.begin().await.expect("begun");
        for value in ["a", "b"] {
            producer.send(topic.record(0, value)).await.expect("taken");
            producer.flush().await;
        }
        producer.commit().await.expect("committed");

        let mut member = topic.member().await;
        assert_eq!(next_offsets(&mut member).await, [0]);
        producer.begin().await.expect("begun");
        producer.send_offsets(&member.offsets().expect("a member")).await.expect("sent");
        producer.abort().await.expect("aborted");
        member.rewind();
        assert_eq!(next_offsets(&mut member).await, [0]);

        let offsets = member.offsets().expect("a member");
        producer.begin().await.expect("begun");
        producer.send_offsets(&offsets).await.expect("sent");
        let committed = topic.admin().committed(&topic.name).await;
        assert!(committed.expect("an observer does not wait").is_empty());
        member.close().await.expect("left");
        let mut heir = topic.member().await;
        let early = tokio::time::timeout(Duration::from_secs(1), heir.next()).await;
        assert!(early.is_err(), "a new owner waits for pending offsets: {early:?}");
        producer.commit().await.expect("committed");
        assert_eq!(next_offsets(&mut heir).await, [1]);

        producer.begin().await.expect("begun");
        let error = producer.send_offsets(&offsets).await.expect_err("a former member");
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        producer.abort().await.expect("aborted");
    });
}

/// `purlin WORDS`, with the words separated by spaces.
fn command(bootstrap: &str, line: &str) -> std::process::Command {
    purlin_at(bootstrap, &line.split(' ').collect::<Vec<_>>())
}

fn json_of(bootstrap: &str, line: &str) -> Value {
    serde_json::from_str(&well_text(&mut command(bootstrap, &format!("{line} -o json")))).unwrap()
}

fn produce(bootstrap: &str, flags: &str, input: &str) -> Output {
    // A pipe, since a bad file is refused before its transaction begins.
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(input.as_bytes()).expect("written");
    drop(writer);
    finish(command(bootstrap, &format!("produce {flags}")).stdin(reader))
}

#[track_caller]
fn assert_ends(output: &Output, code: i32, text: &str) {
    assert!(output.code == code && output.all().contains(text), "{} {}", output.code, output.all());
}

#[test]
fn the_example_processes_each_record_once() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    block_on(async {
        Topic::create(at, "greetings").await;
        let output = Topic::create(at, "shouts").await;
        for (input, expected) in [("a\nb\n", &["A", "B"][..]), ("c\n", &["A", "B", "C"])] {
            assert_ends(&produce(at, "greetings", input), 0, "");
            crate::common::commands::example("transactions", at);
            assert_eq!(output.committed().await, expected);
        }
    });
}

#[test]
#[ignore = "tests/tier long"]
fn produce_commits_its_input_or_aborts_it() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    block_on(async {
        let topic = Topic::create(at, "t").await;
        let flags = "t --transactional-id import";
        assert_ends(&produce(at, flags, "a\nb\n"), 0, "in 1 transaction");
        let bad = "{\"value\":\"c\"}\n{\"value\":\"d\"}\n{\"value\":\"e\"}\n{\n";
        let output = produce(at, &format!("{flags} -i jsonl"), bad);
        assert_ends(&output, 1, "(0 records committed, 3 aborted)");
        let output = produce(at, &format!("{flags} -i jsonl --commit-every 2"), bad);
        assert_ends(&output, 1, "(2 records committed, 1 aborted)");
        assert_ends(&output, 1, "--skip 2");
        assert_ends(&produce(at, &format!("{flags} --acks 1"), ""), 2, "acks=all");
        assert_ends(&produce(at, "t --commit-every 2", ""), 2, "--transactional-id");
        let output = produce(at, &format!("{flags} --transaction-timeout 100000"), "");
        assert_ends(&output, 1, "transaction.max.timeout.ms");

        let mut open = command(at, &format!("produce {flags} --transaction-timeout 600"));
        let mut open = Guard(open.stdin(Stdio::piped()).spawn().expect("started"));
        open.0.stdin.as_mut().expect("piped").write_all(b"f\n").expect("written");
        let deadline = Wait::up_to(LIMIT).start();
        while !topic.read(Isolation::ReadUncommitted).await.contains(&"f".to_owned()) {
            deadline.pause_async(|| "the record does not arrive").await;
        }
        crate::common::send_signal(open.0.id(), rustix::process::Signal::INT);
        assert_eq!(topic.committed().await, ["a", "b", "c", "d"]);
        assert_eq!(open.0.wait().expect("ended").code(), Some(1));
    });
}

#[test]
#[ignore = "tests/tier long"]
fn an_operator_lists_describes_and_aborts_a_transaction() {
    let broker = Broker::start();
    let at = broker.bootstrap();
    let run = |line: &str| finish(&mut command(at, line));
    block_on(async {
        let topic = Topic::create(at, "billing").await;
        let _idle = Topic::create(at, "idle").await.producer(V2).await;
        let mut producer = topic.producer(V2).await;
        topic.open(&mut producer, "a").await;

        assert_eq!(json_of(at, "txn list").as_array().map(Vec::len), Some(2));
        let id = producer.producer_id().0.0;
        let ongoing = json!([
            {"transactional_id": "billing", "state": "Ongoing", "producer_id": id, "coordinator": 1}
        ]);
        assert_eq!(json_of(at, "txn list --state ongoing"), ongoing);
        assert_eq!(json_of(at, "txn list --state ongoing --older-than 3600"), json!([]));
        assert_eq!(json_of(at, "txn list --hanging"), json!([]));
        let described = json_of(at, "txn describe billing");
        let partitions = PARTITIONS.map(|number| {
            json!({"topic": "billing", "partition": number, "first_offset": 0, "held_offsets": 1})
        });
        assert_eq!(described["partitions"], json!(partitions));
        assert_eq!(described["timeout_ms"], 600_000);
        assert_ends(&run("txn describe biling"), 1, "did you mean 'billing'?");
        assert_ends(&run("txn abort biling"), 1, "does not exist");
        assert_ends(&run("txn abort"), 2, "");
        assert_ends(&run("txn abort idle"), 0, "no open transaction");
        let output = run("txn abort -t billing -p 0 --start-offset 0");
        assert_ends(&output, 1, "try: purlin txn abort billing");
        assert_ends(&run("txn abort -t billing -p 0 --start-offset 7"), 1, "no open transaction");

        assert_ends(&run("txn abort billing"), 0, "aborted");
        assert!(topic.committed().await.is_empty());
        assert!(matches!(producer.commit().await, Err(TransactionError::Fenced(_))));
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_transaction_whose_coordinator_is_down_is_not_called_hanging() {
    let flags = ["num.partitions", "replication.factor", "min.isr"]
        .map(|key| format!("--set=transaction.state.log.{key}=1"));
    let mut cluster = Cluster::start_with(3, &flags.each_ref().map(String::as_str));
    cluster.wait_for_voters();
    let coordinator = block_on(async {
        let topic = Topic::create(&cluster.bootstrap(), "t").await;
        let mut producer = topic.producer(V2).await;
        assert_eq!(topic.admin().holds().in_topic("t").await.found, []);
        topic.open(&mut producer, "a").await;
        let holds = topic.admin().holds().in_topic("t").await;
        let owners = Vec::from_iter(holds.found.iter().map(|hold| hold.transactional_id()));
        assert_eq!(owners, [Some("t"); 2], "{holds:?}");
        topic.admin().describe_transaction("t").await.expect("described").coordinator.0
    });
    cluster.wait_in_sync(LIMIT);
    cluster.node(coordinator).kill_nine();
    let survivors = cluster.bootstrap_without(&[coordinator]);
    cluster.wait_until_at(&survivors, "the leaders have moved", LIMIT, |view| {
        view.values().all(|partition| partition.leader != Some(coordinator))
    });
    block_on(async {
        let admin = Admin::new(connect(&survivors, Duration::from_secs(1)).await);
        let deadline = Wait::up_to(LIMIT).start();
        let holds = loop {
            _ = admin.all_topics().await;
            let holds = admin.holds().in_topic("t").await;
            if holds.found.iter().filter(|hold| hold.producer_id.is_some()).count() == 2 {
                break holds;
            }
            deadline.pause_async(|| format!("{holds:?}")).await;
        };
        for hold in &holds.found {
            assert_eq!(hold.owner, Owner::Unknown(Obstacle::NoResponse), "{holds:?}");
        }
    });
    // An abort in one partition would break the atomicity of a transaction that may still commit.
    let abort = finish(&mut command(&survivors, "txn abort -t t -p 0 --start-offset 0"));
    assert_ends(&abort, 1, "did not respond");
}

/// A node with the planted bug accepts a write that no coordinator knows of.
#[test]
#[ignore = "tests/tier long"]
fn a_hanging_transaction_is_found_and_aborted() {
    use crate::common::direct::{self, Direct};
    use crate::common::{Node, NodeLocation};
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_base::types::{Sequence, TimestampMs};

    let folder = scratch("hanging-");
    let within = crate::common::with_bug("VerificationSkipped");
    let location = NodeLocation { within, ..NodeLocation::loopback(&folder.path().join("data")) };
    let node = Node::at(location).start(&["init"]);
    let at = node.bootstrap();
    block_on(async {
        let topic = Topic::create(at, "t").await;
        let (id, epoch) = topic.producer(V1).await.producer_id();
        let mut batch = BatchBuilder::new(Compression::None);
        batch.set_producer(id, epoch, Sequence(0));
        batch.set_transactional(true);
        batch.append(TimestampMs(crate::common::now_ms()), None, Some(b"hangs"), &[]);
        let mut request = direct::produce("t", 1, "", 60_000);
        request.transactional_id = Some("t".into());
        request.topic_data[0].partition_data[0].records = Some(batch.build());
        let response = Direct::connect(at, LIMIT).unwrap().call(&request, 11).unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::None);
        assert_ends(&produce(at, "t -p 1", "blocked\n"), 0, "");
        assert!(topic.read(Isolation::ReadCommitted).await.is_empty());

        let hanging = json_of(at, "txn list --hanging");
        assert_eq!(hanging.as_array().map(Vec::len), Some(1), "{hanging}");
        let found = ["topic", "partition", "start_offset", "producer_id"].map(|k| &hanging[0][k]);
        assert_eq!(json!(found), json!(["t", 1, 0, id.0]));
        well_text(&mut command(at, "txn abort -t t -p 1 --start-offset 0"));
        assert_eq!(topic.committed().await, ["blocked"]);
        assert_eq!(json_of(at, "txn list --hanging -t t"), json!([]));
    });
}

// CI has this in `scenario_16_a_transaction_survives_its_coordinator_and_leader` and
// `transactions_stay_atomic_through_kills_and_partitions`.
#[test]
#[ignore = "tests/tier long"]
fn soak_an_open_transaction_commits_after_its_coordinator_is_killed() {
    let mut cluster = Cluster::start(3);
    block_on(async {
        let topic = Topic::create(&cluster.bootstrap(), "t").await;
        let mut producer = topic.producer(V2).await;
        topic.open(&mut producer, "a").await;
        let mut offsets = GroupOffsets::new("g");
        offsets.set("t", 0, Offset(7));
        producer.send_offsets(&offsets).await.expect("sent");
        let info = topic.admin().describe_transaction("t").await.expect("described");
        cluster.wait_in_sync(LIMIT);
        cluster.node(info.coordinator.0).kill_nine();

        producer.send(topic.record(0, "b")).await.expect("taken");
        producer.commit().await.expect("committed");
        assert_eq!(topic.committed().await, ["a", "a", "b"]);
        // A new producer waits until all markers are written.
        topic.producer(V2).await;
        let committed = topic.admin().committed("g").await.expect("offsets");
        assert_eq!(committed[&("t".to_owned(), 0)].offset, Offset(7));
    });
}
