//! Mirrors of the schemas that people have: foreign keys, triggers, large values, partitions, no key.

use super::assert_mentions;
use super::pipeline::{Pipeline, Topic};
use super::relay::{Kind, Relay};
use super::server::Postgres;
use crate::common::broker::Broker;
use crate::common::commands::{finish, purlin, purlin_at, well, well_text};
use crate::common::scratch;
use serde_json::json;

const SHOP: &str = "
    CREATE TABLE customers (id int PRIMARY KEY);
    CREATE TABLE orders (
        id int PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE items (id int PRIMARY KEY, parent int REFERENCES orders ON DELETE CASCADE);";
const SHOP_ROWS: &str = "
    INSERT INTO customers VALUES (1), (2); INSERT INTO orders VALUES (10, 1), (11, 1);
    INSERT INTO items VALUES (100, 10), (101, 11)";

const STAMPED: &str = "
    CREATE TABLE notes (id int PRIMARY KEY, updated_at timestamptz);
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.updated_at = clock_timestamp(); RETURN NEW; END';
    CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION stamp();";

const LARGE: &str = "
    CREATE TABLE pages (id int PRIMARY KEY, title text, body text NOT NULL, doc jsonb);
    ALTER TABLE pages ALTER body SET STORAGE EXTERNAL;";

/// One schema in `shop` and `copy`, and the topic `t` with one partition. The role `writer` may
/// write the copy, but not turn off its triggers.
struct Mirror {
    broker: Broker,
    server: Postgres,
    topic: Topic,
    tables: &'static [&'static str],
}

impl Mirror {
    fn new(schema: &str, rows: &str, tables: &'static [&'static str]) -> Self {
        let (broker, server) = (Broker::start(), Postgres::start());
        server.sql("shop", &format!("{schema}{rows}"));
        let writer = "CREATE ROLE writer LOGIN; GRANT CREATE ON SCHEMA public TO writer;
            GRANT ALL ON ALL TABLES IN SCHEMA public TO writer";
        server.sql("copy", &format!("{schema}{writer}"));
        let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
        Self { broker, server, topic, tables }
    }

    fn source(&self) -> Pipeline {
        let tables = format!("tables = {:?}", self.tables);
        Pipeline::source(self.broker.bootstrap(), &self.server.url("shop"), "t", &tables)
    }

    fn sink(&self, role: &str, more: &str) -> Pipeline {
        let url = format!("postgres://{role}@{}/copy", self.server.address());
        let settings = format!("tables = {:?}\n{more}", self.tables);
        Pipeline::sink(self.broker.bootstrap(), &["t"], &url, &settings)
    }

    /// Whether the role has a sink that is past its first checks.
    fn has_session(&self, role: &str) -> bool {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%purlin_offsets%'";
        self.server.sql("copy", &format!("{query} AND usename = '{role}'")) != "0"
    }

    /// Runs a script in `shop`, and captures it.
    fn change(&self, script: &str) {
        self.server.sql("shop", script);
        self.source().catch_up();
    }

    /// Runs a script in `shop`, and requires an equal copy afterwards.
    #[track_caller]
    fn follow(&self, sink: &Pipeline, script: &str) {
        self.change(script);
        sink.catch_up();
        for table in self.tables {
            let digests = ["copy", "shop"].map(|database| self.server.digest(database, table));
            assert_eq!(digests[0], digests[1], "{table} after: {script}");
        }
    }
}

#[test]
fn cascades_give_an_equal_copy_with_and_without_the_privilege() {
    for role in ["postgres", "writer"] {
        let mirror = Mirror::new(SHOP, SHOP_ROWS, &["customers", "orders", "items"]);
        let sink = mirror.sink(role, "");
        for script in [
            "",
            "UPDATE orders SET customer = 2 WHERE id = 10; DELETE FROM customers WHERE id = 1",
            "UPDATE customers SET id = 3",
            &format!("TRUNCATE customers CASCADE; {SHOP_ROWS}"),
        ] {
            mirror.follow(&sink, script);
        }
        // The deletion is logged first, and the copy's cascade takes the order that was moved.
        let script =
            "WITH moved AS (UPDATE orders SET customer = 2) DELETE FROM customers WHERE id = 1";
        if role == "postgres" {
            mirror.follow(&sink, script);
        } else {
            mirror.change(script);
            assert_mentions(
                &sink.failure("run"),
                "GRANT SET ON PARAMETER session_replication_role",
            );
        }
    }
}

#[test]
fn row_level_security_that_would_swallow_deletes_stops_the_sink() {
    let mirror = Mirror::new(SHOP, SHOP_ROWS, &["customers", "orders", "items"]);
    let policies = "ALTER TABLE items ENABLE ROW LEVEL SECURITY;
        CREATE POLICY reads ON items FOR SELECT USING (true);
        CREATE POLICY inserts ON items FOR INSERT WITH CHECK (true);
        CREATE POLICY updates ON items FOR UPDATE USING (true)";
    mirror.server.sql("copy", policies);
    mirror.change("DELETE FROM items WHERE id = 100");
    let sink = mirror.sink("writer", "");
    let cause = "may hide rows from the role's DELETE";
    assert_mentions(&sink.failure("run"), cause);
    mirror.server.sql("copy", "CREATE POLICY deletes ON items FOR DELETE TO writer USING (true)");
    mirror.follow(&sink, "");

    // A policy that hides some rows arrives while the sink runs.
    let mut running = sink.start();
    running.wait_until("the sink is open", || mirror.has_session("writer"));
    mirror
        .server
        .sql("copy", "CREATE POLICY few ON items AS RESTRICTIVE FOR DELETE USING (id < 0)");
    mirror.change("DELETE FROM items");
    assert_eq!(running.exit_code(), Some(1));
    assert_mentions(&running.log(), cause);
    well(&mut mirror.sink("writer", "hidden_rows = 'skip'").command("check"));
    mirror.server.sql("copy", "ALTER ROLE writer BYPASSRLS");
    mirror.follow(&sink, "");
}

#[test]
fn a_changed_identity_column_stops_the_sink_until_it_can_be_set() {
    const SCHEMA: &str = "CREATE TABLE tickets (id int PRIMARY KEY, turn int GENERATED ALWAYS AS IDENTITY, note text);";
    let mirror = Mirror::new(SCHEMA, "INSERT INTO tickets VALUES (1), (2)", &["tickets"]);
    let sink = mirror.sink("postgres", "");
    mirror.follow(&sink, "");
    mirror.change(
        "UPDATE tickets SET note = 'same turn'; UPDATE tickets SET turn = DEFAULT WHERE id = 2",
    );
    let failure = sink.failure("run");
    assert_eq!(mirror.server.sql("copy", "SELECT count(note) FROM tickets"), "2");
    mirror.server.sql("copy", failure.split_once("or run: ").unwrap().1.lines().next().unwrap());
    mirror.follow(&sink, "");
}

#[test]
fn deferred_and_self_referencing_keys_give_an_equal_copy() {
    const SCHEMA: &str = "
        CREATE TABLE teams (id int PRIMARY KEY, rank int UNIQUE DEFERRABLE);
        CREATE TABLE staff (
            id int PRIMARY KEY, boss int REFERENCES staff,
            team int REFERENCES teams DEFERRABLE INITIALLY DEFERRED);";
    // Each boss comes later in the snapshot, and they take several of the sink's batches.
    const ROWS: &str = "INSERT INTO staff SELECT n, 20000 FROM generate_series(1, 20000) n";
    let mirror = Mirror::new(SCHEMA, ROWS, &["staff", "teams"]);
    mirror.change("");
    let sink = mirror.sink("writer", "");
    assert_mentions(&well_text(&mut sink.command("check")), "applied in order");
    let failure = sink.failure("run");
    assert_mentions(&failure, "staff_boss_fkey");
    assert_mentions(&failure, "GRANT SET ON PARAMETER session_replication_role");

    let deferred = |id: usize| {
        format!(
            "BEGIN; UPDATE staff SET team = {id} WHERE id = 1; INSERT INTO teams VALUES ({id}, {id});
             COMMIT; UPDATE teams SET rank = rank + 1"
        )
    };
    mirror.server.sql("copy", "GRANT SET ON PARAMETER session_replication_role TO writer");
    mirror.follow(&sink, &deferred(1));
    mirror.server.sql("copy", "REVOKE SET ON PARAMETER session_replication_role FROM writer");
    mirror.follow(&sink, &deferred(3));
}

#[test]
fn triggers_fire_for_plain_rows_but_not_for_change_events() {
    let mirror = Mirror::new(STAMPED, "INSERT INTO notes VALUES (1)", &["notes"]);
    mirror.change("");
    let failure = mirror.sink("writer", "").failure("run");
    assert_mentions(&failure, "trigger stamp on table public.notes could make the copy differ");
    let sink = mirror.sink("postgres", "");
    mirror.follow(&sink, "UPDATE notes SET id = id; INSERT INTO notes VALUES (2)");

    let stamp = |database, id: usize| {
        mirror.server.sql(database, &format!("SELECT updated_at FROM notes WHERE id = {id}"))
    };
    mirror.change("INSERT INTO notes VALUES (3)");
    mirror.topic.produce(&[r#"{"id": 9}"#]);
    sink.catch_up();
    assert_eq!(stamp("copy", 3), stamp("shop", 3));
    assert_ne!(stamp("copy", 9), "");

    mirror.change("INSERT INTO notes VALUES (4)");
    mirror.sink("writer", "triggers = true").catch_up();
    assert!(stamp("copy", 4) > stamp("shop", 4));
}

#[test]
fn the_documented_filter_keeps_deletes_and_truncations() {
    let mirror = Mirror::new(SHOP, SHOP_ROWS, &["customers", "orders", "items"]);
    let filter = r#"jq = 'if .op == "d" or .op == "t" then . else .after end'"#;
    assert!(include_str!("../../../../docs/using/POSTGRES.md").contains(filter));
    let sink = mirror.sink("postgres", &format!("[transform]\n{filter}"));
    for script in ["", "DELETE FROM items WHERE id = 100", "TRUNCATE items"] {
        mirror.follow(&sink, script);
    }
}

#[test]
fn an_unchanged_large_value_survives_a_transform_or_is_refused() {
    let rows = r#"INSERT INTO pages VALUES (1, 'a', repeat('x', 9000), '{"n": 1}'),
        (2, '__debezium_unavailable_value', '', '"text"')"#;
    let mirror = Mirror::new(LARGE, rows, &["pages"]);
    let with = |jq: &str| mirror.sink("postgres", &format!("[transform]\njq = '{jq}'"));
    mirror.follow(&with(".after"), "");
    mirror.change("UPDATE pages SET title = 'b' WHERE id = 1");
    for (jq, cause) in [
        (".after | .body |= ascii_upcase", "the transform has given it one"),
        (".after.body |= length", "the transform has given it one"),
        (r#".after | {id, title: ("<" + .body)}"#, "another column's unchanged value"),
        (".after | .id = 7", "has no row to keep that from"),
    ] {
        assert_mentions(&with(jq).failure("run"), cause);
    }
    let log = mirror.sink("postgres", "mode = 'insert'");
    assert_mentions(&log.failure("run"), "unchanged_values");
    mirror.follow(&with(".after"), "");

    // The row is gone when the source looks for its value, and the copy has it under the old key.
    let sink = mirror.sink("postgres", "");
    mirror.follow(
        &sink,
        "UPDATE pages SET id = 3 WHERE id = 1; UPDATE pages SET id = 4 WHERE id = 3",
    );
    mirror.topic.produce(&[r#"{"id": 4, "body": "__debezium_unavailable_value"}"#]);
    assert_mentions(&sink.failure("run"), "no header purlin.unchanged");
    assert_eq!(mirror.server.digest("copy", "pages"), mirror.server.digest("shop", "pages"));
}

#[test]
fn a_new_partition_without_a_full_identity_gives_true_events() {
    const SCHEMA: &str = "
        CREATE TABLE parts (id int PRIMARY KEY, name text) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10);
        ALTER TABLE parts REPLICA IDENTITY FULL; ALTER TABLE low REPLICA IDENTITY FULL;";
    const HIGH: &str = "CREATE TABLE high PARTITION OF parts FOR VALUES FROM (10) TO (20);";
    let mirror = Mirror::new(SCHEMA, "INSERT INTO parts VALUES (1, 'one')", &["parts"]);
    mirror.server.sql("copy", HIGH);
    let mut running = mirror.source().start();
    running.wait_until("the snapshot", || mirror.topic.count() == 1);
    mirror.server.sql(
        "shop",
        &format!(
            "{HIGH} INSERT INTO parts VALUES (11, 'a'), (12, 'b'); UPDATE parts SET name = 'c' WHERE id = 11;
             UPDATE parts SET id = 13 WHERE id = 12; DELETE FROM parts WHERE id IN (1, 11)"
        ),
    );
    running.wait_until("the changes", || mirror.topic.count() == 11);
    assert_mentions(&running.log(), r#"ALTER TABLE "public"."high" REPLICA IDENTITY FULL"#);
    running.terminate();
    mirror.follow(
        &mirror.sink("postgres", ""),
        "ALTER TABLE high REPLICA IDENTITY FULL; UPDATE parts SET name = NULL; DELETE FROM parts;
         ALTER TABLE high REPLICA IDENTITY DEFAULT",
    );
    let events = mirror.topic.records().into_iter().map(|(_, event)| event);
    let changed = events.filter(|event| event["op"] == "u" || event["op"] == "d");
    let expected = json!([
        null, {"id": 12}, {"id": 1, "name": "one"}, {"id": 11},
        {"id": 13, "name": "b"}, {"id": 13, "name": null},
    ]);
    assert_eq!(json!(changed.map(|event| event["before"].clone()).collect::<Vec<_>>()), expected);
}

#[test]
fn a_table_without_a_key_is_mirrored_with_its_duplicates() {
    const SCHEMA: &str = "
        CREATE TABLE visits (n numeric, doc json, spot point, note text);
        ALTER TABLE visits ALTER note SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;";
    const ROWS: &str = r#"
        INSERT INTO visits SELECT 1.0, '{"a":  1}', '(1,2)' FROM generate_series(1, 3);
        INSERT INTO visits VALUES (1.00, '{"a":  1}', '(1,2)'), (NULL, NULL, NULL);
        INSERT INTO visits (n, note) VALUES (2, repeat('x', 9000))"#;
    let mirror = Mirror::new(SCHEMA, ROWS, &["visits"]);
    let sink = mirror.sink("writer", "");
    for script in [
        "",
        "DELETE FROM visits WHERE ctid IN ('(0,2)', '(0,4)'); UPDATE visits SET n = 3 WHERE n = 2",
        "INSERT INTO visits VALUES (5), (5); UPDATE visits SET n = 6 WHERE n = 5 OR n IS NULL;
         DELETE FROM visits WHERE n = 1",
        "INSERT INTO visits VALUES (7); TRUNCATE visits; INSERT INTO visits VALUES (7), (7)",
    ] {
        mirror.follow(&sink, script);
    }
    mirror.server.sql("copy", "DELETE FROM visits");
    mirror.change("DELETE FROM visits");
    assert_mentions(&sink.failure("run"), "table public.visits lacks the row that it changes");
}

#[test]
fn an_interrupted_snapshot_resumes_without_storing_a_key_in_the_open() {
    const SCHEMA: &str = "
        CREATE TABLE people (email text PRIMARY KEY); CREATE TABLE heap (n int, note text);
        ALTER TABLE heap REPLICA IDENTITY FULL;";
    const ROWS: &str = "
        INSERT INTO people SELECT 'private' || n || '@example.com' FROM generate_series(1000, 6999) n;
        INSERT INTO heap SELECT n % 100, repeat('x', 20) FROM generate_series(1, 6000) n";
    let mirror = Mirror::new(SCHEMA, ROWS, &["people", "heap"]);
    let relay = Relay::start(&mirror.server, Kind::Sql, 100_000);
    let interrupt = |tables: &str| {
        let before = mirror.topic.count();
        let source = Pipeline::source(mirror.broker.bootstrap(), &relay.url(), "t", tables);
        source.start().wait_until("part of the table", || mirror.topic.count() > before);
    };
    interrupt("table = 'people'");
    let state = || well_text(&mut purlin(&mirror.broker, &["consume", "_purlin_connect", "-e"]));
    assert_mentions(&state(), "sealed_key");
    assert!(!state().contains("private"));

    let people = Pipeline::source(
        mirror.broker.bootstrap(),
        &mirror.server.url("shop"),
        "t",
        "table = 'people'",
    );
    people.catch_up();
    assert_eq!(mirror.topic.count(), 6_000);
    interrupt("tables = ['people', 'heap']");
    mirror.follow(&mirror.sink("postgres", ""), "DELETE FROM heap WHERE n < 10");
    assert_eq!(mirror.topic.outline().matches('t').count(), 0);
}

#[test]
fn an_insert_sink_resumes_after_a_restore() {
    let mirror = Mirror::new("CREATE TABLE log (n int CHECK (n >= 0));", "", &["log"]);
    let rows = |numbers: std::ops::Range<i32>| numbers.map(|n| format!("{{\"n\": {n}}}\n"));
    let folder = scratch("restore-");
    let produce = |bootstrap: &str, rows: String| {
        std::fs::write(folder.path().join("rows"), rows).unwrap();
        well(purlin_at(bootstrap, &["produce", "t", "rows"]).current_dir(folder.path()));
    };
    produce(mirror.broker.bootstrap(), rows(0..100).collect());
    mirror.sink("postgres", "mode = 'insert'").catch_up();
    well(purlin(&mirror.broker, &["cluster", "backup", "saved"]).current_dir(folder.path()));

    let restored = Broker::start();
    well(purlin(&restored, &["cluster", "restore", "saved"]).current_dir(folder.path()));
    let (url, settings) = (mirror.server.url("copy"), "table = 'log'\nmode = 'insert'");
    let sink = Pipeline::sink(restored.bootstrap(), &["t"], &url, settings);
    let counts = || mirror.server.sql("copy", "SELECT count(*), count(DISTINCT n) FROM log");
    produce(restored.bootstrap(), rows(100..110).collect());
    sink.catch_up();
    assert_eq!(counts(), "110|110");

    well(&mut purlin(&restored, &["topic", "delete", "t"]));
    Topic::create(restored.bootstrap(), "t", &["-p", "1"])
        .produce(&[r#"{"n": 110}"#, r#"{"n": "private"}"#]);
    assert_mentions(&finish(&mut sink.command("run")).all(), "private");
    assert_eq!(counts(), "111|111");
    let state = well_text(&mut purlin(&restored, &["consume", "_purlin_connect", "-e"]));
    assert!(state.contains("t-0 at offset 1") && !state.contains("private"), "{state}");
}
