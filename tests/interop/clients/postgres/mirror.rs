//! Table to topic to a second database.

use super::pipeline::{Pipeline, Topic};
use super::relay::{Kind, Relay};
use super::server::Postgres;
use super::{LIMIT, WAIT, assert_mentions, size};
use crate::common::broker::{Broker, apache_kafka_with};
use crate::common::cluster::Cluster;
use crate::common::shell::run_well;
use crate::common::{binary, scratch};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// The key of `labels` has two columns, and an order that differs from that of its bytes.
const SCHEMA: &str = r#"
    CREATE TABLE accounts (id int PRIMARY KEY, version int NOT NULL DEFAULT 0, note text);
    ALTER TABLE accounts REPLICA IDENTITY FULL;
    CREATE TABLE labels (
        version int NOT NULL DEFAULT 0, id int, name text COLLATE "und-x-icu", body text,
        PRIMARY KEY (name, id));
    ALTER TABLE labels ALTER body SET STORAGE EXTERNAL;"#;

/// The variables `accounts` and `labels` are the numbers of rows.
const ROWS: &str = "
    INSERT INTO accounts SELECT n, 0, md5(n::text) FROM generate_series(1, :accounts) n;
    INSERT INTO labels
    SELECT 0, n, (ARRAY['a', 'B', 'c', 'É'])[n % 4 + 1], repeat(md5(n::text), 1 + 99 * (n % 150 = 0)::int)
    FROM generate_series(1, :labels) n;";

/// Every update adds 1 to `version`.
const WRITES: &str = r"
\set a random(1, :accounts * 17 / 16)
\set b random(1, :accounts * 17 / 16)
\set l random(1, :labels)
BEGIN;
SELECT pg_advisory_xact_lock(1);
INSERT INTO accounts VALUES (:a) ON CONFLICT (id) DO UPDATE SET version = accounts.version + 1;
DELETE FROM accounts WHERE id = :b AND id % 3 = 0;
UPDATE accounts SET id = :b WHERE id = :a + 1 AND NOT EXISTS (SELECT FROM accounts WHERE id = :b);
UPDATE labels SET version = version + 1 WHERE id IN (:l, :l / 150 * 150);
UPDATE labels SET name = (ARRAY['a', 'B', 'c', 'É'])[:a % 4 + 1], version = version + 1 WHERE id = :b / 50 * 50;
COMMIT;
";

/// Replays a topic, and fails on any missing, repeated or reordered event. Returns the count of
/// rows, and the count of snapshots that they came from.
fn replay(topic: &Topic) -> (usize, usize) {
    let (mut rows, mut snapshots) = (BTreeMap::new(), BTreeSet::new());
    for (key, event) in topic.records() {
        let Some(op) = event["op"].as_str() else { continue };
        let old: Option<Value> = match op {
            "d" => rows.remove(&key.to_string()),
            _ => rows.insert(key.to_string(), event["after"].clone()),
        };
        assert_eq!(old.is_some(), matches!(op, "u" | "d"), "{event} follows {old:?}");
        if op == "r" {
            snapshots.insert(event["source"]["lsn"].as_u64().unwrap());
        }
        let Some(old) = old else { continue };
        if event["source"]["table"] == "accounts" {
            assert_eq!(event["before"], old);
        }
        if op == "u" {
            assert_eq!(event["after"]["version"], old["version"].as_i64().unwrap() + 1, "{event}");
        }
    }
    (rows.len(), snapshots.len())
}

#[test]
fn tables_end_identical_through_kills_of_pipelines_brokers_and_databases() {
    let seed = crate::seed::get(1);
    println!("repeat with PURLIN_TEST_SEED={seed}");
    let mut cluster = Cluster::start(3);
    cluster.wait_for_voters();
    let (bootstrap, brokers) = (cluster.bootstrap(), cluster.ids());
    let (mut origin, mut target) = (Postgres::start(), Postgres::start());
    let (accounts, labels) = size((2_000, 3_000), (8_000, 6_000));
    let counts = format!("\\set accounts {accounts}\n\\set labels {labels}\n");
    origin.sql("shop", &format!("{counts}{SCHEMA}{ROWS}"));
    target.sql("copy", SCHEMA);
    let names = ["shop.public.accounts", "shop.public.labels"];
    let topics = names.map(|name| Topic::create(&bootstrap, name, &["-p", "3", "-r", "3"]));
    let copied =
        || topics.iter().map(|topic| topic.text("%s").matches(r#""op":"r""#).count()).sum();
    let folder = scratch("pgbench-");
    let script = folder.path().join("writes.sql");
    std::fs::write(&script, counts + WRITES).unwrap();

    // Each run of the source gets at most this far into the snapshot, which has about 65 bytes a row.
    let relay = Relay::start(&origin, Kind::Sql, size(70_000, 150_000));
    let tables = "tables = ['accounts', 'labels']";
    let source = Pipeline::source(&bootstrap, &relay.url(), "shop.{table}", tables);
    let sink = Pipeline::sink(&bootstrap, &names, &target.url("copy"), tables);
    let mut writes = origin.load(&script, seed);
    let (mut reader, mut writer) = (source.start(), sink.start());
    let mut progress: usize = 0;
    // The first rounds last until so many rows are copied, some of the labels among them.
    let interrupted = accounts + size(300, 2_500);
    for round in 0..size(8, 12) {
        let is_copying = progress < interrupted;
        if is_copying {
            let before = progress;
            reader.wait_until("the snapshot advances", || {
                progress = copied();
                progress > before
            });
        } else {
            let before = topics[0].count();
            reader.wait_until("changes arrive", || topics[0].count() > before + 20);
        }
        match round % 4 {
            0 => {
                drop(writer);
                writer = sink.start();
            }
            1 => {
                origin.kill_nine();
                origin.restart();
                writes = origin.load(&script, seed + round);
            }
            2 => {
                let id = brokers[round as usize / 4];
                cluster.node(id).kill_nine();
                cluster.restart(id);
                cluster.wait_in_sync(LIMIT);
            }
            _ => {
                target.kill_nine();
                target.restart();
            }
        }
        if is_copying {
            progress = copied();
        }
        if progress >= interrupted {
            relay.open();
        }
        if is_copying || round % 4 == 0 {
            drop(reader);
            reader = source.start();
        }
    }
    relay.open();
    drop((writes, reader));
    origin.wait_for(
        "shop",
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'",
        "0",
    );
    source.catch_up();

    for (table, topic) in std::iter::zip(["accounts", "labels"], &topics) {
        let expected = origin.digest("shop", table);
        let (rows, snapshots) = replay(topic);
        assert!(expected.starts_with(&format!("{rows}|")), "{rows} rows, but {expected}");
        assert!(snapshots > 1, "no kill fell into the snapshot of {table}");
        writer.wait_until("the copy is identical", || target.digest("copy", table) == expected);
    }
    writer.terminate();
}

#[test]
fn types_and_hostile_names_and_values_arrive_unchanged() {
    const TABLE: &str = r#""my ""schema"""."t; DROP TABLE canary; --""#;
    let schema = format!(
        r#"CREATE TABLE canary (); CREATE SCHEMA "my ""schema""";
        CREATE TYPE "mood'; --" AS ENUM ('ok', 'it''s "so-so"');
        CREATE TYPE pair AS (a int, b text);
        CREATE DOMAIN short AS varchar(5); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE TABLE {TABLE} (
            "k""ey) = 1; --" text, id bigint GENERATED ALWAYS AS IDENTITY, "$1 %s\" text, flag bool,
            small smallint, big bigint, single real, double float8, exact numeric, cash money,
            padded char(4), limited varchar(8), raw bytea, uid uuid, day date, hour time, zoned timetz,
            local timestamp, moment timestamptz, span interval, doc json, bin jsonb, page xml,
            address inet, bits bit(3), period tstzrange, spot point, boxes box[], words tsvector,
            mood "mood'; --", pair pair, short short, positives positive[], grid int[], texts text[],
            docs jsonb[], raws bytea[], moments timestamptz[],
            twice numeric GENERATED ALWAYS AS (exact * 2) STORED,
            PRIMARY KEY ("k""ey) = 1; --", id));"#
    );
    let rows = format!(
        r#"INSERT INTO {TABLE} VALUES
        ('''); DROP TABLE canary; --', DEFAULT, E'tab\t line\n \\N \\ "é😀" \x01\b\f\r\x0b', true,
            -32768, 9223372036854775807, 1.1, 0.1::float8 + 0.2, 12345678901234567890.123456789000, 12.34,
            'ab', 'NULL', '\x00ff5c', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '2024-02-03', '24:00', '01:02+03',
            '2024-02-03 04:05:06.789012', '2024-02-03 04:05:06+02', '-1 year 2 days -00:00:03.5',
            '{{"a":  1e400, "a": 2}}', '{{"n": 0.10000000000000000001}}', '<a>&amp;</a>',
            '10.0.0.1/8', '101', '[2024-01-01,)', '(1.5,-2)', '{{(1,1),(0,0);(3,3),(2,2)}}', 'a:1 b',
            'it''s "so-so"', (1, 'a,"b"'), 'abc', '{{1,2}}', '{{{{1,NULL}},{{3,4}}}}',
            ARRAY['NULL', NULL, '', 'a"\{{,}}'], ARRAY['[1]', '"s"', 'null']::jsonb[], ARRAY['\x22'::bytea],
            '{{2024-01-01 00:00+00,infinity}}');
        INSERT INTO {TABLE} ("k""ey) = 1; --", "$1 %s\", single, double, exact, raw, day, local, moment, doc, bin, grid, texts)
        VALUES ('', '__debezium_unavailable_value', 'NaN', '-Infinity', 'NaN', '', '0044-03-15 BC',
            '-infinity', '0044-03-15 12:00+00 BC', 'null', '"text"', '[0:1]={{1,2}}', '{{}}');"#
    );
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql("shop", &format!("{schema}{rows}"));
    server.sql("copy", &schema);
    // The role's defaults must not affect the connectors.
    server.sql(
        "shop",
        "CREATE ROLE odd LOGIN SUPERUSER; ALTER ROLE odd SET DateStyle = 'SQL, DMY';
         ALTER ROLE odd SET TimeZone = 'Asia/Kathmandu'; ALTER ROLE odd SET bytea_output = escape;
         ALTER ROLE odd SET extra_float_digits = -5; ALTER ROLE odd SET IntervalStyle = sql_standard;
         ALTER ROLE odd SET standard_conforming_strings = off",
    );
    let url = |database| format!("postgres://odd@{}/{database}", server.address());
    let topic = Topic::create(broker.bootstrap(), "t", &["-p", "1"]);
    let table = format!("table = '{TABLE}'");
    let settings = format!("{table}\ngenerated_columns = 'skip'");
    let source = Pipeline::source(broker.bootstrap(), &url("shop"), "t", &settings);
    source.catch_up();
    server.sql("shop", &rows);
    server.sql(
        "shop",
        &format!("UPDATE {TABLE} SET flag = false WHERE id = 3; DELETE FROM {TABLE} WHERE id = 2"),
    );
    source.catch_up();
    Pipeline::sink(broker.bootstrap(), &["t"], &url("copy"), &table).catch_up();

    let all = format!("SELECT t FROM {TABLE} t ORDER BY id; SELECT count(*) FROM canary");
    assert_eq!(server.sql("copy", &all), server.sql("shop", &all));
    assert_eq!(topic.outline(), "r2 r1 c3 c4 u3 d2 -2");
    let records = topic.records();
    let (read, mut created) = (&records[1].1["after"], records[2].1["after"].clone());
    created["id"] = json!(1);
    assert_eq!(*read, created, "snapshot and stream give the same JSON");
    let expected = json!({
        "flag": true, "big": i64::MAX, "double": 0.1 + 0.2, "exact": "12345678901234567890.123456789000",
        "raw": "AP9c", "day": "2024-02-03", "local": "2024-02-03T04:05:06.789012",
        "moment": "2024-02-03T02:05:06Z", "span": "P-1Y2DT-3.5S", "doc": r#"{"a":  1e400, "a": 2}"#,
        "positives": [1, 2], "grid": [[1, null], [3, 4]], "texts": ["NULL", null, "", r#"a"\{,}"#],
    });
    for (column, value) in expected.as_object().unwrap() {
        assert_eq!(read[column], *value, "{column}");
    }
    assert_eq!(read.get("twice"), None);
}

#[test]
fn a_truncation_applies_once_whatever_the_order_of_partitions() {
    mirror_with_a_truncation(&Broker::start());
}

// CI has this in `a_truncation_applies_once_whatever_the_order_of_partitions` and
// `pipelines_run_against_apache_kafka`.
#[test]
fn soak_a_table_is_mirrored_through_apache_kafka() {
    mirror_with_a_truncation(&apache_kafka_with(""));
}

fn mirror_with_a_truncation(broker: &Broker) {
    const TABLE: &str = "
        CREATE TABLE parts (id int PRIMARY KEY, era int) PARTITION BY HASH (id);
        CREATE TABLE even PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE odd PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1);";
    let server = Postgres::start();
    server.sql("shop", &format!("{TABLE} INSERT INTO parts SELECT generate_series(1, 50), 0"));
    server.sql("copy", TABLE);
    let topic =
        Topic::create(broker.bootstrap(), "t", &["-p", "4", "-c", "cleanup.policy=compact"]);
    let source = Pipeline::source(broker.bootstrap(), &server.url("shop"), "t", "table = 'parts'");
    source.catch_up();
    server.sql(
        "shop",
        "INSERT INTO parts SELECT generate_series(51, 3000), 1; TRUNCATE parts;
         INSERT INTO parts SELECT generate_series(1, 100), 2",
    );
    source.catch_up();
    // Kafka answers a commit before it has written the markers that make the records visible.
    WAIT.until("the last commit is visible", || topic.count() == 50 + 2_950 + 4 + 100);
    let events = topic.records();
    assert!(events.iter().all(|(_, event)| event["source"]["table"] == "parts"));
    assert_eq!(events.iter().filter(|(_, event)| event["op"] == "t").count(), 4);

    Pipeline::sink(broker.bootstrap(), &["t"], &server.url("copy"), "table = 'parts'").catch_up();
    assert_eq!(server.digest("copy", "parts"), server.digest("shop", "parts"));
}

#[test]
fn the_documented_example_runs_as_written() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/using/PIPELINES.md");
    let page = std::fs::read_to_string(page).unwrap();
    let blocks = page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let script: String = blocks.filter(|block| block.contains("SHOP_URL")).collect();
    let (broker, server, folder) = (Broker::start(), Postgres::start(), scratch("example-"));
    let path = std::env::var_os("PATH").unwrap();
    let first = [binary().parent().unwrap().to_owned(), Postgres::programs()];
    let path = std::env::join_paths(first.into_iter().chain(std::env::split_paths(&path)));
    let mut shell = Command::new("bash");
    shell.args(["-euc", &script]).current_dir(folder.path()).env_clear().env("PATH", path.unwrap());
    shell.env("PURLIN_BOOTSTRAP", broker.bootstrap());
    shell.env("SHOP_URL", server.url("shop")).env("COPY_URL", server.url("copy"));
    assert_mentions(&run_well(&mut shell, LIMIT).unwrap().text(), "9.50");
    assert_eq!(server.sql("copy", "TABLE orders"), "1|tea|9.50");
}
