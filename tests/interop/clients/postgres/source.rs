//! The source's events, and the traps of logical replication.

use super::pipeline::{Pipeline, Topic};
use super::relay::{Kind, Relay};
use super::server::Postgres;
use super::{assert_mentions, size};
use crate::common::broker::Broker;
use crate::common::commands::{purlin, well, well_text};
use crate::common::{Node, send_signal};
use rustix::process::Signal;
use serde_json::json;
use std::time::Duration;

const ITEMS: &str = "CREATE TABLE items (id int PRIMARY KEY, name text);";
const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots";
const SENDER: &str = "SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'purlin_out'";

/// The table `items` with one row, and the topic `t`.
struct Setup {
    broker: Broker,
    server: Postgres,
    topic: Topic,
}

impl Setup {
    fn new() -> Self {
        Self::with(Broker::start())
    }

    fn with(broker: Broker) -> Self {
        let server = Postgres::start();
        server.sql("shop", &format!("{ITEMS} INSERT INTO items VALUES (1, 'one')"));
        let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
        Self { broker, server, topic }
    }

    fn source(&self, settings: &str) -> Pipeline {
        Pipeline::source(self.broker.bootstrap(), &self.server.url("shop"), "t", settings)
    }

    #[track_caller]
    fn sql(&self, script: &str) -> String {
        self.server.sql("shop", script)
    }
}

#[test]
fn events_have_debeziums_envelope_and_follow_key_and_column_changes() {
    let setup = Setup::new();
    let source = setup.source("table = 'items'\non_alter = 'ignore'");
    source.catch_up();
    setup.sql(
        "INSERT INTO items VALUES (2, 'two'); UPDATE items SET name = 'deux' WHERE id = 2;
         UPDATE items SET id = 3 WHERE id = 2;
         BEGIN; INSERT INTO items VALUES (9); ROLLBACK;
         ALTER TABLE items ADD price numeric; INSERT INTO items VALUES (4, 'four', 0.10);
         ALTER TABLE items DROP name, REPLICA IDENTITY FULL; UPDATE items SET price = 1 WHERE id = 4;
         TRUNCATE items",
    );
    source.catch_up();
    assert_eq!(setup.topic.outline(), "r1 c2 u2 d2 -2 c3 c4 u4 t");
    let (keys, events): (Vec<_>, Vec<_>) = setup.topic.records().into_iter().unzip();
    let rows = |index: usize| json!([events[index]["before"], events[index]["after"]]);
    assert_eq!(rows(0), json!([null, {"id": 1, "name": "one"}]));
    assert_eq!(rows(2), json!([null, {"id": 2, "name": "deux"}]));
    assert_eq!(rows(3), json!([{"id": 2, "name": null}, null]));
    assert_eq!(rows(5), json!([null, {"id": 3, "name": "deux"}]));
    assert_eq!(rows(6), json!([null, {"id": 4, "name": "four", "price": "0.10"}]));
    assert_eq!(rows(7), json!([{"id": 4, "price": "0.10"}, {"id": 4, "price": "1"}]));
    assert_eq!(keys[7], json!({"id": 4}));
    let about = |index: usize| {
        let fields = ["connector", "name", "db", "schema", "table", "snapshot"];
        fields.map(|field| events[index]["source"][field].as_str().unwrap()).join(" ")
    };
    assert_eq!(about(0), "postgresql out shop public items true");
    assert_eq!(about(1), "postgresql out shop public items false");
    let committed_ms = events[1]["source"]["ts_ms"].as_i64().unwrap();
    assert!((crate::common::now_ms() - committed_ms).abs() < 600_000);
    assert!(events[1]["source"]["txId"].is_u64() && events[1]["ts_ms"].is_u64());

    // An oversized row stops the pipeline, until it has a dead-letter topic.
    setup.sql("ALTER TABLE items ADD body text; INSERT INTO items VALUES (5, 0, repeat('x', 1100000)), (6, 0, '')");
    assert_mentions(&source.failure("run"), "table public.items at LSN");
    let letters = Topic::create(setup.broker.bootstrap(), "letters", &["-p", "1"]);
    setup.source("table = 'items'\n[dead_letter]\ntopic = 'letters'").catch_up();
    assert_eq!(setup.topic.outline(), "r1 c2 u2 d2 -2 c3 c4 u4 t c6");
    assert_eq!(letters.text("%k"), r#"{"id":5}"#);
}

#[test]
fn an_unchanged_large_value_is_marked_and_the_sink_keeps_it() {
    const LARGE: &str = "ALTER TABLE items ADD body text NOT NULL DEFAULT '';
        ALTER TABLE items ALTER body DROP DEFAULT, ALTER body SET STORAGE EXTERNAL;";
    let setup = Setup::new();
    let body = "x".repeat(9_000);
    setup.sql(&format!("{LARGE} UPDATE items SET body = '{body}'"));
    setup.server.sql("copy", &format!("{ITEMS} {LARGE}"));
    let source = setup.source("table = 'items'\ntombstones = false");
    let url = setup.server.url("copy");
    let sink = Pipeline::sink(setup.broker.bootstrap(), &["t"], &url, "table = 'items'");
    for change in [
        "",
        "UPDATE items SET name = 'renamed'",
        "UPDATE items SET id = 2",
        "ALTER TABLE items REPLICA IDENTITY FULL; UPDATE items SET name = 'again'",
    ] {
        setup.sql(change);
        source.catch_up();
        sink.catch_up();
        assert_eq!(setup.server.digest("copy", "items"), setup.server.digest("shop", "items"));
    }
    assert_eq!(setup.topic.outline(), "r1 u1 d1 c2 u2");
    let events: Vec<_> = setup.topic.records().into_iter().map(|(_, event)| event).collect();
    assert_eq!(events[1]["after"]["body"], "__debezium_unavailable_value");
    assert_eq!(events[1]["source"]["unchanged"], json!(["body"]));
    assert!(events[3]["after"]["body"] == body && events[4]["after"]["body"] == body);
}

#[test]
fn a_transaction_resumes_after_its_last_committed_row_even_if_the_slot_goes_back() {
    let mut setup = Setup::new();
    let relay = Relay::start(&setup.server, Kind::Replication, 100_000);
    let source = Pipeline::source(setup.broker.bootstrap(), &relay.url(), "t", "table = 'items'");
    source.catch_up();
    // The rows of a COPY share their LSNs.
    let lines: String = (2..=8_000).map(|id| format!("{id}\n")).collect();
    setup.sql(&format!("COPY items (id) FROM STDIN;\n{lines}\\.\n"));
    let mut running = source.start();
    running.wait_until("part of the transaction", || setup.topic.count() > 1);
    drop(running);
    assert!(setup.topic.count() < 8_000);

    relay.open();
    let mut running = source.start();
    let end = setup.sql("INSERT INTO items VALUES (8001); SELECT pg_current_wal_lsn()");
    let is_confirmed = format!(
        "SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots WHERE slot_name = 'purlin_out'"
    );
    running.wait_until("the slot is confirmed", || setup.sql(&is_confirmed) == "t");
    // The server has not saved that confirmation. The pipeline outlasts the outage.
    setup.server.kill_nine();
    setup.server.restart();
    setup.sql("INSERT INTO items VALUES (8002)");
    running.wait_until("the last row", || setup.topic.count() >= 8_002);
    running.terminate();
    let ids = setup.topic.records().into_iter().map(|(key, _)| key["id"].as_i64().unwrap());
    assert!(ids.eq(1..=8_002));
}

#[test]
fn memory_does_not_grow_with_a_table_or_a_transaction() {
    let setup = Setup::new();
    let insert = |first: usize, last: usize| {
        let rows = format!("SELECT generate_series({first}, {last}), repeat('x', 20000)");
        setup.sql(&format!("INSERT INTO items {rows}"))
    };
    // The table and the transaction each have at least the 50 MB that the whole process may take.
    let rows = size(2_500, 5_000);
    insert(2, rows);
    let mut running = setup.source("table = 'items'").start();
    let status = format!("/proc/{}/status", running.pid());
    let has_row = |id: usize| {
        // Anonymous memory: the pages of a debug build's code would outweigh it.
        let status = std::fs::read_to_string(&status).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        assert!(line.trim_end_matches("kB").trim().parse::<u64>().unwrap() < 50_000, "{line}");
        let last =
            &mut purlin(&setup.broker, &["consume", "t", "--offset", "-20", "-e", "-f", "%k"]);
        let keys = well_text(last);
        keys.split([':', '}']).any(|part| part.parse::<usize>().is_ok_and(|last| last >= id))
    };
    for id in (1..=10).map(|step| step * rows / 5) {
        running.wait_until("the next rows", || has_row(id));
        if id == rows {
            insert(rows + 1, 2 * rows);
        }
    }
}

#[test]
fn quiet_tables_release_wal_and_delete_drops_the_slot() {
    let setup = Setup::new();
    let source = setup.source("table = 'items'\nheartbeat = '1s'");
    assert_mentions(&well_text(&mut source.command("check")), "the first run creates it");
    assert_eq!(setup.sql(&format!("{SLOTS}; SELECT count(*) FROM pg_publication")), "0\n0");
    let mut running = source.start();
    running.wait_until("the snapshot", || setup.topic.count() == 1);

    let busy = "CREATE TABLE busy AS SELECT generate_series(1, 10000); SELECT pg_current_wal_lsn()";
    let end = setup.server.sql("copy", busy);
    let is_released = format!(
        "CHECKPOINT; SELECT restart_lsn >= '{end}' FROM pg_replication_slots WHERE slot_name = 'purlin_out'"
    );
    running.wait_until("the slot advances", || setup.sql(&is_released) == "t");
    let describe =
        || well_text(&mut purlin(&setup.broker, &["connect", "describe", "out", "-o", "json"]));
    running.wait_until("describe shows the WAL", || describe().contains("retained_wal_bytes"));
    running.terminate();
    assert_eq!(setup.topic.count(), 1);
    assert_mentions(&well_text(&mut source.command("check")), "bytes of WAL");

    well(&mut source.command("delete"));
    assert_eq!(setup.sql(&format!("{SLOTS}; SELECT count(*) FROM pg_publication")), "0\n0");
    source.catch_up();
    assert_eq!(setup.topic.outline(), "r1 t r1");
}

#[test]
fn a_foreign_advanced_or_missing_slot_stops_the_pipeline() {
    let setup = Setup::new();
    let source = setup.source("table = 'items'");
    let drop_slot = || {
        setup.server.wait_for("shop", SENDER, "");
        setup.sql("SELECT pg_drop_replication_slot('purlin_out')")
    };
    setup.sql("SELECT pg_create_logical_replication_slot('purlin_out', 'pgoutput')");
    assert_mentions(&source.failure("run"), "this pipeline did not create it");
    drop_slot();
    source.catch_up();

    setup.server.wait_for("shop", SENDER, "");
    setup.sql(
        "INSERT INTO items VALUES (2);
         SELECT pg_replication_slot_advance('purlin_out', pg_current_wal_lsn())",
    );
    assert_mentions(&source.failure("run"), "ahead of the stored position");
    drop_slot();
    assert_mentions(&source.failure("run"), "replication slot purlin_out is gone");
    assert_eq!((setup.sql(SLOTS), setup.topic.outline()), ("0".into(), "r1".into()));
}

#[test]
fn the_server_keeps_the_connection_under_back_pressure() {
    let node = Node::init(&[]);
    let broker = node.pid();
    let mut setup = Setup::with(Broker::Purlin(node));
    setup.server.configure("wal_sender_timeout = '4s'");
    let mut running = setup.source("table = 'items'").start();
    running.wait_until("the snapshot", || setup.topic.count() == 1);
    setup.sql("INSERT INTO items VALUES (2)");
    running.wait_until("the stream", || setup.topic.count() == 2);
    let sender = setup.sql(SENDER);

    send_signal(broker, Signal::STOP);
    setup.sql("INSERT INTO items SELECT generate_series(3, 2000), repeat('x', 20000)");
    std::thread::sleep(Duration::from_secs(7));
    let later = setup.sql(SENDER);
    send_signal(broker, Signal::CONT);
    assert_eq!(later, sender);
    running.wait_until("all rows", || setup.topic.count() == 2_000);
}

#[test]
fn a_second_instance_fences_the_first_and_copies_an_added_table() {
    let setup = Setup::new();
    let first = setup.source("table = 'items'");
    let mut running = first.start();
    running.wait_until("the snapshot", || setup.topic.count() == 1);
    setup.sql("CREATE TABLE extra (id int PRIMARY KEY); INSERT INTO extra VALUES (10)");

    let second = setup.source("tables = ['items', 'extra']");
    let mut successor = second.start();
    assert_eq!(running.exit_code(), Some(1));
    assert_mentions(&running.log(), "fenced");
    successor.wait_until("the added table", || setup.topic.count() == 2);
    setup.sql("INSERT INTO items VALUES (2); INSERT INTO extra VALUES (11)");
    successor.wait_until("both tables", || setup.topic.count() >= 4);
    successor.terminate();

    setup.sql("INSERT INTO extra VALUES (12); INSERT INTO items VALUES (3)");
    first.catch_up();
    assert_eq!(setup.topic.outline(), "r1 r10 c2 c11 c3");
    assert_eq!(setup.sql("SELECT tablename FROM pg_publication_tables"), "items");
}

#[test]
fn an_unfit_table_role_or_server_is_refused_before_anything_is_created() {
    let mut setup = Setup::new();
    setup.sql(
        "CREATE TABLE keyless (id int); CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
         CREATE TABLE blind (id int PRIMARY KEY); ALTER TABLE blind REPLICA IDENTITY NOTHING;
         CREATE UNLOGGED TABLE fleeting (id int PRIMARY KEY); CREATE VIEW seen AS TABLE items;
         CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY LIST (id);
         CREATE TABLE part PARTITION OF parts DEFAULT; ALTER TABLE part REPLICA IDENTITY NOTHING;
         CREATE ROLE reader LOGIN",
    );
    for (table, cause) in [
        ("keyless", "no usable primary key"),
        ("deferred", "no usable primary key"),
        ("blind", "ALTER TABLE blind REPLICA IDENTITY"),
        ("parts", "ALTER TABLE part REPLICA IDENTITY"),
        ("fleeting", "SET LOGGED"),
        ("seen", "there is no table seen"),
        ("items; DROP TABLE items", "table items; DROP TABLE items"),
    ] {
        let source = setup.source(&format!("tables = ['items', '{table}']"));
        assert_mentions(&source.failure("run"), cause);
    }
    assert_eq!(setup.sql(&format!("{SLOTS}; SELECT count(*) FROM pg_publication")), "0\n0");

    let url = format!("postgres://reader@{}/shop", setup.server.address());
    let as_reader = |settings| Pipeline::source(setup.broker.bootstrap(), &url, "t", settings);
    let source = as_reader("table = 'items'");
    assert_mentions(&source.failure("check"), "REPLICATION");
    setup.sql("ALTER ROLE reader REPLICATION");
    assert_mentions(&source.failure("check"), "GRANT SELECT");
    setup.sql("GRANT SELECT ON items TO reader; ALTER TABLE items ENABLE ROW LEVEL SECURITY");
    assert_mentions(&source.failure("check"), "BYPASSRLS");
    setup.sql("ALTER ROLE reader BYPASSRLS");
    assert_mentions(&source.failure("check"), "does not own table items");

    // With the owner's publication, that role is enough.
    let source = as_reader("table = 'items'\npublication = 'mine'\nsnapshot = false");
    assert_mentions(&source.failure("check"), "does not publish all of table public.items");
    setup.sql("CREATE PUBLICATION mine FOR TABLE items WITH (publish = 'insert')");
    assert_mentions(&source.failure("check"), "omits some changes");
    setup.sql("DROP PUBLICATION mine; CREATE PUBLICATION mine FOR TABLE items");
    source.catch_up();
    setup.sql("INSERT INTO items VALUES (2)");
    source.catch_up();
    assert_eq!(setup.topic.outline(), "c2");
    well(&mut source.command("delete"));
    assert_eq!(setup.sql(&format!("{SLOTS}; SELECT pubname FROM pg_publication")), "0\nmine");

    setup.server.configure("wal_level = replica");
    assert_mentions(&source.failure("check"), "wal_level = logical");
}
