//! The sink with plain rows, bad rows and several instances.

use super::assert_mentions;
use super::pipeline::{Pipeline, Topic};
use super::server::Postgres;
use crate::common::broker::Broker;
use crate::common::commands::well;
use serde_json::json;

#[test]
fn plain_rows_are_upserted_and_tombstones_delete() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql(
        "copy",
        "CREATE TABLE items (
            id serial PRIMARY KEY, name text NOT NULL UNIQUE, price numeric DEFAULT 1, doc jsonb, tags text[])",
    );
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let sink = Pipeline::sink(broker.bootstrap(), &["t"], &server.url("copy"), "table = 'items'");
    let rows = || server.sql("copy", "TABLE items ORDER BY id");
    topic.produce(&[
        r#"{"id": 10, "name": "a", "price": 12345678901234567890.10, "doc": {"n": [1]}, "tags": ["x y"]}"#,
        "{\"id\": 11}\t{\"name\": \"b\", \"doc\": \"text\"}",
        "12\t{\"name\": \"c\"}",
        r#"{"id": 11, "price": null}"#,
        r#"{"name": "drawn"}"#,
    ]);
    sink.catch_up();
    assert_eq!(
        rows(),
        "1|drawn|1||\n10|a|12345678901234567890.10|{\"n\": [1]}|{\"x y\"}\n11|b||\"text\"|\n12|c|1||"
    );

    // The names are unique after each record, but only in this order.
    topic.produce(&[
        r#"{"id": 10, "name": "spare"}"#,
        r#"{"id": 11, "name": "a"}"#,
        r#"{"id": 10, "name": "b", "price": 2, "doc": null, "tags": null}"#,
        "{\"id\": 1}\t",
        "12\t",
        "12\t{\"name\": \"new\", \"price\": 3}",
    ]);
    sink.catch_up();
    assert_eq!(rows(), "10|b|2||\n11|a||\"text\"|\n12|new|3||");

    // A running sink notices a new column.
    let mut running = sink.start();
    topic.produce(&["10\t", "11\t"]);
    running.wait_until("the deletes", || rows() == "12|new|3||");
    server.sql("copy", "ALTER TABLE items ADD stock int");
    topic.produce(&[r#"{"id": 12, "stock": 7}"#]);
    running.wait_until("the new column", || rows() == "12|new|3|||7");
    running.terminate();
}

#[test]
fn a_bad_row_stops_the_pipeline_or_becomes_a_dead_letter() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql(
        "copy",
        "CREATE TABLE items (id int PRIMARY KEY, code varchar(3), stock int CHECK (stock >= 0));
         CREATE TABLE other (id int PRIMARY KEY); CREATE TABLE private (id int PRIMARY KEY)",
    );
    let topic = Topic::create(broker.bootstrap(), "items", &["-p", "1"]);
    let letters = Topic::create(broker.bootstrap(), "letters", &["-p", "1"]);
    let bad = [
        r#"{"id": 100, "stock": -1}"#,
        r#"{"id": 101, "code": "too long"}"#,
        r#"{"id": "102); DROP TABLE items; --"}"#,
        r#"{"id": 103, "code\") VALUES (1); --": 1}"#,
        r#"{"id": 104, "code": "\u0000"}"#,
        r#"{"id": 105, "stock": 1.5}"#,
        r#"{"code": "key"}"#,
        r#"{"op": "c", "source": {"table": "private"}, "after": {"id": 106}}"#,
        "[107]",
        "not JSON",
    ];
    let good: Vec<String> = (1..=bad.len()).map(|id| format!(r#"{{"id": {id}}}"#)).collect();
    let mixed = good.iter().zip(bad).flat_map(|(good, bad)| [good.as_str(), bad]);
    topic.produce(&mixed.collect::<Vec<_>>());
    let sink = |more: &str| {
        let settings = format!("tables = ['items', 'other']\n{more}");
        Pipeline::sink(broker.bootstrap(), &["items"], &server.url("copy"), &settings)
    };
    let ids = || server.sql("copy", "SELECT array_agg(id ORDER BY id) FROM items; TABLE private");

    let failure = sink("").failure("run");
    assert_mentions(&failure, "items-0 at offset 1");
    assert_mentions(&failure, "items_stock_check");
    assert_eq!(ids(), "{1}");

    sink("[dead_letter]\ntopic = 'letters'").catch_up();
    assert_eq!(ids(), "{1,2,3,4,5,6,7,8,9,10}");
    let (text, mut expected) = (letters.text(r"%s\n"), bad.to_vec());
    let mut found: Vec<&str> = text.lines().collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

#[test]
fn a_lost_privilege_is_not_the_records_fault() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql(
        "copy",
        "CREATE TABLE items (id int PRIMARY KEY); CREATE ROLE writer LOGIN;
         REVOKE CREATE ON SCHEMA public FROM PUBLIC",
    );
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let letters = Topic::create(broker.bootstrap(), "letters", &["-p", "1"]);
    let url = format!("postgres://writer@{}/copy", server.address());
    let settings = "table = 'items'\n[dead_letter]\ntopic = 'letters'";
    let sink = Pipeline::sink(broker.bootstrap(), &["t"], &url, settings);
    assert_mentions(&sink.failure("check"), "GRANT SELECT, INSERT, UPDATE, DELETE");
    server.sql("copy", "GRANT ALL ON items TO writer");
    assert_mentions(&sink.failure("check"), "cannot create table purlin_offsets");
    server.sql("copy", "GRANT CREATE ON SCHEMA public TO writer");
    well(&mut sink.command("check"));

    let mut running = sink.start();
    topic.produce(&[r#"{"id": 1}"#]);
    running.wait_until("the first row", || server.sql("copy", "TABLE items") == "1");
    server.sql("copy", "REVOKE INSERT ON items FROM writer");
    topic.produce(&[r#"{"id": 2}"#]);
    assert_eq!(running.exit_code(), Some(1));
    assert_mentions(&running.log(), "permission denied");
    assert_eq!(letters.count(), 0);
}

#[test]
fn inserts_happen_once_through_kills_and_moved_offsets() {
    let (broker, mut server) = (Broker::start(), Postgres::start());
    server.sql("copy", "CREATE TABLE log (n int)");
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "4"]);
    let settings = "table = 'log'\nmode = 'insert'";
    let sink = Pipeline::sink(broker.bootstrap(), &["t"], &server.url("copy"), settings);
    let start = |name| sink.start_with(&["--instance", name]);
    let produce = |round: usize| {
        let line = |n| format!("{n}\t{{\"n\": {n}}}");
        let lines: Vec<String> = (round * 1_000..(round + 1) * 1_000).map(line).collect();
        topic.produce(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    };
    let counts = "SELECT count(*), count(DISTINCT n) FROM log";
    let (mut first, second) = (start("first"), start("second"));
    for round in 0..4 {
        produce(round);
        let is_started = format!("SELECT count(*) > {} FROM log", round * 1_000);
        first.wait_until("rows arrive", || server.sql("copy", &is_started) == "t");
        if round == 1 {
            server.kill_nine();
            server.restart();
        } else {
            drop(first);
            first = start("first");
        }
    }
    first.wait_until("all rows", || server.sql("copy", counts) == "4000|4000");
    second.terminate();

    // As after a restore, or a former owner's commit: the stored offsets decide.
    server.sql("copy", "BEGIN; TRUNCATE log; UPDATE purlin_offsets SET next_offset = 0; COMMIT");
    produce(4);
    first.wait_until("all rows again", || server.sql("copy", counts) == "5000|5000");
    first.terminate();

    well(&mut sink.command("delete"));
    assert_eq!(server.sql("copy", &format!("{counts}; TABLE purlin_offsets")), "5000|5000");
}

#[test]
fn debeziums_default_encodings_keep_their_values_or_are_refused() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql("copy", "CREATE TABLE t (day date PRIMARY KEY, span interval, at timestamp, at3 timestamp(3), clock time, \
        days date[], free numeric, price numeric(10, 2))");
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let sink = |settings| {
        Pipeline::sink(
            broker.bootstrap(),
            &["t"],
            &server.url("copy"),
            &format!("table = 't'\n{settings}"),
        )
    };
    let event = |fields: &str| {
        format!(r#"{{"op":"c","source":{{"schema":"public","table":"t"}},"after":{{{fields}}}}}"#)
    };
    topic.produce(&[
        &event(r#""day":20513,"span":86400000000,"at":1772366400000001,"at3":1772366400001,"clock":86400000000,"days":[-719163,null],"free":{"scale":3,"value":"+y4="}"#),
        &event(r#""day":-1,"span":-90000500000,"at":9223372036825200000"#),
        &event(r#""day":1"#),
        "{\"day\":1}\t",
    ]);
    sink("").catch_up();
    let rows = |columns| {
        server.sql("copy", &format!("SET DateStyle = ISO; SET IntervalStyle = postgres; SELECT {columns} FROM t ORDER BY day"))
    };
    assert_eq!(
        rows("*"),
        "1969-12-31|-1 days -01:00:00.5|infinity|||||\n\
        2026-03-01|1 day|2026-03-01 12:00:00.000001|2026-03-01 12:00:00.001|24:00:00|{\"0001-12-31 BC\",NULL}|-1.234|"
    );
    for (record, column, value) in [
        (event(r#""day":-1,"price":"BM4=""#), "price", "12.30"),
        (event(r#""day":-1,"at":1772366400000"#), "at", "1970-01-21 12:19:26.4"),
        (event(r#""day":-1,"at":253402214400000"#), "at", "1978-01-11 21:30:14.4"),
        (event(r#""day":-1,"at3":1772366400"#), "at3", "1970-01-21 12:19:26.4"),
        (r#"{"day":"1969-12-31","span":86400000000}"#.to_owned(), "span", "1 day"),
    ] {
        topic.produce(&[&record]);
        assert_mentions(&sink("").failure("run"), &format!("column {column}"));
        sink("debezium_types = true").catch_up();
        assert_eq!(rows(column).lines().next(), Some(value));
    }
    topic.produce(&[&event(r#""day":"1969-12-31","price":"1200""#)]);
    sink("debezium_types = false").catch_up();
    assert_eq!(rows("price").lines().next(), Some("1200.00"));
}

#[test]
fn a_key_in_another_spelling_stops_the_sink_unless_its_deletion_has_arrived() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql(
        "copy",
        "CREATE EXTENSION citext;
         CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         CREATE TABLE t (n numeric, c citext, l varchar(5) COLLATE loose, PRIMARY KEY (n, c, l));
         CREATE TABLE fixed (n numeric(10,2) PRIMARY KEY)",
    );
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "3"]);
    let sink = |more: &str| {
        let settings = format!("table = 't'\n{more}");
        Pipeline::sink(broker.bootstrap(), &["t"], &server.url("copy"), &settings)
    };
    let send = |op: &str, [n, c, l]: [&str; 3]| {
        let row = json!({"n": n, "c": c, "l": l});
        let event = json!({"op": op, "source": {"table": "t"}, "before": row, "after": row});
        topic.produce(&[&format!("{row}\t{event}")]);
    };
    let spellings = [["1.0", "a", "a"], ["1.00", "a", "a"], ["1.00", "A", "a"], ["1.00", "A", "A"]];
    send("c", spellings[0]);
    send("u", spellings[0]);
    sink("").catch_up();
    for &[old, new] in spellings.array_windows() {
        send("c", new);
        assert_mentions(&sink("").failure("run"), "in another spelling");
        send("d", old);
        sink("").catch_up();
        assert_eq!(server.sql("copy", "TABLE t"), new.join("|"));
    }
    // This deletion is late, and would remove its successor.
    send("d", spellings[0]);
    assert_mentions(&sink("").failure("run"), "respelled_keys");
    assert_eq!(server.sql("copy", "TABLE t"), "1.00|A|A");
    sink("respelled_keys = 'continue'").catch_up();
    assert_eq!(server.sql("copy", "TABLE t"), "");

    // This table stores all spellings alike, so only the scales of the keys tell.
    let topic = Topic::create(broker.bootstrap(), "fixed", &["-p", "3"]);
    let sink =
        Pipeline::sink(broker.bootstrap(), &["fixed"], &server.url("copy"), "table = 'fixed'");
    let send = |changes: &[(&str, &str)]| {
        let line = |(op, n): &(&str, &str)| {
            let row = json!({"n": n});
            let event =
                json!({"op": op, "source": {"table": "fixed"}, "before": row, "after": row});
            format!("{row}\t{event}")
        };
        let lines = Vec::from_iter(changes.iter().map(line));
        topic.produce(&Vec::from_iter(lines.iter().map(String::as_str)));
    };
    send(&[("c", "1"), ("c", "2.5"), ("d", "1")]);
    sink.catch_up();
    send(&[("c", "2.50")]);
    sink.catch_up();
    send(&[("d", "2.5")]);
    assert_mentions(&sink.failure("run"), "spells key column n with several scales");
    assert_eq!(server.sql("copy", "TABLE fixed"), "2.50");
}
