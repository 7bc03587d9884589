//! `kafka-transactions`, on transactions that librdkafka holds open.

use super::brokers::{Brokers, TIMEOUT};
use super::harness::{Reader, has_open_transaction};
use crate::common::load::librdkafka::producer_config;
use crate::common::wait::Wait;
use crate::conformance::java::{tool, tool_well};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use std::collections::BTreeMap;

const WAIT: Wait = Wait::up_to(TIMEOUT).every_ms(50);

const TOOL: &str = "org.apache.kafka.tools.TransactionsCommand";
const TOPIC: &str = "orders";

/// Cells by column name.
type Row = BTreeMap<String, String>;

fn run(site: &Brokers, line: &str) -> String {
    let line = format!("--bootstrap-server {} {line}", site.bootstrap());
    tool_well(TOOL, &line.split(' ').collect::<Vec<_>>())
}

fn table(site: &Brokers, line: &str) -> Vec<Row> {
    let text = run(site, line);
    let cells = |line: &str| line.split('\t').map(|cell| cell.trim().to_owned()).collect();
    let mut lines = text.lines().filter(|line| line.contains('\t')).map(cells);
    let header: Vec<String> = lines.next().unwrap_or_else(|| panic!("{line}: no table in {text}"));
    lines.map(|row| header.iter().cloned().zip(row).collect()).collect()
}

/// Begins a transaction with one record, whose value is the transactional id.
fn begin(site: &Brokers, id: &str) -> ThreadedProducer<DefaultProducerContext> {
    let mut config = producer_config(&site.bootstrap());
    config.set("transactional.id", id).set("transaction.timeout.ms", "600000");
    let producer: ThreadedProducer<_> = config.create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("InitProducerId");
    producer.begin_transaction().expect("a transaction");
    producer.send(BaseRecord::to(TOPIC).key("").payload(id)).expect("queued");
    producer.flush(TIMEOUT).expect("written");
    producer
}

/// Runs every subcommand on three nodes.
pub fn lists_describes_and_aborts() {
    let site = Brokers::start(false);
    site.create_topic(TOPIC, 1);
    let bootstrap = site.bootstrap();
    let describe = |id: &str| table(&site, &format!("describe --transactional-id {id}")).remove(0);
    let wait_for = |id, state| WAIT.until(state, || describe(id)["TransactionState"] == state);
    let partition = format!("--topic {TOPIC} --partition 0");

    // Offsets: 0 is committed, 1 is its marker, 2 and 3 stay open.
    begin(&site, "done").commit_transaction(TIMEOUT).expect("committed");
    wait_for("done", "CompleteCommit");
    let _stuck = begin(&site, "stuck");
    let zombie = begin(&site, "zombie");
    assert_eq!(has_open_transaction(&bootstrap, TOPIC, 1), Some(true));

    let list = |filter: &str| {
        let rows = table(&site, &format!("list{filter}"));
        let row = |row: &Row| format!("{} {}", row["TransactionalId"], row["TransactionState"]);
        let mut rows: Vec<String> = rows.iter().map(row).collect();
        rows.sort();
        rows
    };
    assert_eq!(list(""), ["done CompleteCommit", "stuck Ongoing", "zombie Ongoing"]);
    assert_eq!(list(" --transactional-id-pattern st.*"), ["stuck Ongoing"]);
    assert_eq!(list(" --duration-filter 3600000"), [""; 0]);

    let stuck = describe("stuck");
    assert_eq!(stuck["ProducerEpoch"], "0");
    assert_eq!(stuck["TransactionTimeoutMs"], "600000");
    assert_eq!(stuck["TopicPartitions"], "orders-0");
    let unknown =
        tool(TOOL, &["--bootstrap-server", &bootstrap, "describe", "--transactional-id", "nobody"]);
    assert!(!unknown.success && unknown.all().contains("nobody"), "{}", unknown.all());

    let first_offset = |id: &str| {
        let producer = describe(id).remove("ProducerId");
        let rows = table(&site, &format!("describe-producers {partition}"));
        let row = rows.iter().find(|row| row.get("ProducerId") == producer.as_ref());
        row.unwrap_or_else(|| panic!("{id} is not in {rows:?}"))["CurrentTransactionStartOffset"]
            .clone()
    };
    assert_eq!(["done", "stuck", "zombie"].map(first_offset), ["None", "2", "3"]);

    // Both are older than this limit, but their coordinators know them.
    let hanging = table(&site, &format!("find-hanging {partition} --max-transaction-timeout 0"));
    assert!(hanging.is_empty(), "{hanging:?}");

    run(&site, &format!("abort {partition} --start-offset 2"));
    assert_eq!(["stuck", "zombie"].map(first_offset), ["None", "3"]);

    run(&site, "forceTerminateTransaction --transactionalId zombie");
    WAIT.until("a stable partition", || has_open_transaction(&bootstrap, TOPIC, 1) == Some(false));
    zombie.commit_transaction(TIMEOUT).expect_err("the producer is fenced");

    let read = |isolation| Reader::read_all(&bootstrap, TOPIC, 1, isolation).table[""].clone();
    assert_eq!(read("read_committed"), ["done"]);
    assert_eq!(read("read_uncommitted"), ["done", "stuck", "zombie"]);
}
