//! Setups in which a copy could come to differ from its source without an error.

use super::pipeline::{Pipeline, Topic};
use super::server::Postgres;
use super::{LIMIT, assert_mentions};
use crate::common::broker::Broker;
use crate::common::commands::{purlin, well};
use crate::common::shell::run_well;

/// The tables `a` and `b` in both databases, with rows 1 and 2 in `shop`, and the topic `a`.
struct Setup {
    broker: Broker,
    server: Postgres,
    topic: Topic,
}

impl Setup {
    fn new(partitions: &str) -> Self {
        const TABLES: &str = "
            CREATE TABLE a (id int PRIMARY KEY, v text); CREATE TABLE b (LIKE a INCLUDING ALL);";
        const ROWS: &str = "
            INSERT INTO a VALUES (1, 'a'), (2, 'a'); INSERT INTO b VALUES (1, 'b'), (2, 'b')";
        let (broker, server) = (Broker::start(), Postgres::start());
        server.sql("shop", &format!("{TABLES}{ROWS}"));
        server.sql("copy", TABLES);
        let topic = Topic::create(broker.bootstrap(), "a", &["-p", partitions]);
        Self { broker, server, topic }
    }

    fn source(&self, settings: &str) -> Pipeline {
        Pipeline::source(self.broker.bootstrap(), &self.server.url("shop"), "a", settings)
    }

    fn sink(&self, settings: &str) -> Pipeline {
        Pipeline::sink(self.broker.bootstrap(), &["a"], &self.server.url("copy"), settings)
    }

    /// A pipeline between two topics, named after the second.
    fn relay(&self, from: &str, to: &str, more: &str) -> Pipeline {
        let text = format!(
            "name = '{to}'\n[source]\ntype = 'topic'\ntopic = '{from}'\n\
             [sink]\ntype = 'topic'\ntopic = '{to}'\n{more}"
        );
        Pipeline::new(self.broker.bootstrap(), &text)
    }

    fn expire(&self, topic: &str) {
        let words = ["topic", "delete-records", topic, "--before", "latest", "--yes"];
        well(&mut purlin(&self.broker, &words));
    }

    fn copy(&self, table: &str) -> String {
        self.server
            .sql("copy", &format!("SELECT string_agg(id || v, ' ' ORDER BY id) FROM {table}"))
    }
}

#[test]
fn tables_that_share_a_topic_stay_apart() {
    let setup = Setup::new("1");
    let source = setup.source("tables = ['b', 'a']");
    source.catch_up();
    setup.server.sql("shop", "DELETE FROM b WHERE id = 1; DELETE FROM a WHERE id = 2");
    source.catch_up();
    setup.server.sql("copy", "CREATE TABLE renamed (LIKE a INCLUDING ALL)");
    let reset = |sink: &Pipeline| {
        well(&mut sink.command("delete"));
        setup.server.sql("copy", "TRUNCATE a, b, renamed");
    };

    let sink = setup.sink("tables = ['a', 'b']");
    let output = run_well(sink.command("run").arg("--exit-at-end"), LIMIT).unwrap().all();
    assert_mentions(&output, "8 records read");
    assert!(!output.contains(", lag "), "{output}");
    assert_eq!([setup.copy("a"), setup.copy("b")], ["1a", "2b"]);
    reset(&sink);

    // Without the delete events, as after compaction, the tombstones have to do their work.
    let sink = setup.sink("tables = ['a', 'b']\n[transform]\njq = 'select(.after)'");
    sink.catch_up();
    assert_eq!([setup.copy("a"), setup.copy("b")], ["1a", "2b"]);
    reset(&sink);

    let filter = r#"select(.source.table == "a") | .after // empty"#;
    let sink = setup.sink(&format!("table = 'renamed'\n[transform]\njq = '{filter}'"));
    sink.catch_up();
    assert_eq!(setup.copy("renamed"), "1a");
    reset(&sink);

    // The first source table is remembered across runs.
    let sink = setup.sink("table = 'renamed'");
    for _ in 0..2 {
        let cause = "from table public.a, but table public.renamed is a copy of public.b";
        assert_mentions(&sink.failure("run"), cause);
        assert_eq!(setup.copy("renamed"), "1b 2b");
    }
    reset(&sink);

    // A table of the same name wins over one that comes first in the batch.
    let letters = Topic::create(setup.broker.bootstrap(), "letters", &["-p", "1"]);
    setup.sink("table = 'a'\n[dead_letter]\ntopic = 'letters'").catch_up();
    assert_eq!([setup.copy("a"), letters.outline()], ["1a", "r1 r2 d1"]);
}

#[test]
fn a_key_that_differs_from_the_sinks_is_a_bad_record() {
    let setup = Setup::new("1");
    let source = setup.source("table = 'a'\non_alter = 'ignore'");
    let sink = setup.sink("table = 'a'");
    let widen = "ALTER TABLE a DROP CONSTRAINT a_pkey, ADD PRIMARY KEY (id, v);";
    source.catch_up();
    setup.server.sql("shop", &format!("{widen} INSERT INTO a VALUES (1, 'x')"));
    source.catch_up();
    assert_mentions(&sink.failure("run"), "key is (id, v), but that of table public.a is (id)");
    assert_eq!(setup.copy("a"), "1a 2a");

    setup.server.sql("copy", widen);
    sink.catch_up();
    assert_eq!(setup.server.digest("copy", "a"), setup.server.digest("shop", "a"));

    setup.server.sql(
        "shop",
        "ALTER TABLE a ADD code serial UNIQUE; ALTER TABLE a REPLICA IDENTITY USING INDEX a_code_key;
         UPDATE a SET id = 5 WHERE id = 2",
    );
    source.catch_up();
    assert_mentions(&sink.failure("run"), "key is (code), but that of table public.a is (id, v)");
}

#[test]
fn a_table_whose_changes_were_missed_replaces_its_copy() {
    const GAP: &str = "
        ALTER PUBLICATION purlin_out DROP TABLE a; UPDATE a SET id = id + 10;
        ALTER PUBLICATION purlin_out ADD TABLE a";
    let setup = Setup::new("3");
    let (source, mut sink) =
        (setup.source("tables = ['a', 'b']"), setup.sink("tables = ['a', 'b']").start());
    let sql = |script| setup.server.sql("shop", script);
    let mut expect = |rows: &str| {
        sink.wait_until(rows, || format!("{} {}", setup.copy("a"), setup.copy("b")) == rows);
    };
    source.catch_up();
    expect("1a 2a 1b 2b");

    sql(GAP);
    let failure = setup.source("tables = ['a', 'b']\nsnapshot = false").failure("run");
    assert_mentions(&failure, "table public.a was removed from the publication");
    source.catch_up();
    expect("11a 12a 1b 2b");

    setup.source("table = 'a'").catch_up();
    sql("DELETE FROM b WHERE id = 1");
    source.catch_up();
    expect("11a 12a 2b");

    sql("ALTER TABLE a RENAME TO c; ALTER TABLE b RENAME TO a; ALTER TABLE c RENAME TO b");
    let mut running = source.start();
    expect("2b 11a 12a");
    sql(
        "BEGIN; DROP TABLE a; CREATE TABLE a (LIKE b INCLUDING ALL); INSERT INTO a VALUES (7, 'n'); COMMIT",
    );
    expect("7n 11a 12a");
    sql("INSERT INTO a VALUES (8, 'n')");
    expect("7n 8n 11a 12a");
    // Five new copies, each announced in three partitions.
    assert_eq!(setup.topic.outline().matches('t').count(), 15);

    sql("DROP TABLE a");
    assert_eq!(running.exit_code(), Some(1));
    assert_mentions(&running.log(), "there is no table a");
}

#[test]
fn tables_whose_topic_names_collide_are_refused() {
    let Setup { broker, server, .. } = &Setup::new("1");
    server.sql("shop", r#"ALTER TABLE a RENAME TO "tä"; ALTER TABLE b RENAME TO "tö""#);
    let tables = r#"tables = ['"tä"', '"tö"']"#;
    let source = Pipeline::source(broker.bootstrap(), &server.url("shop"), "x.{table}", tables);
    for verb in ["check", "run"] {
        assert_mentions(&source.failure(verb), "public.tä and public.tö would share a topic");
    }
    let topics = well(&mut purlin(broker, &["topic", "list"]));
    assert!(!String::from_utf8(topics).unwrap().contains("x.public"));
}

#[test]
fn a_transform_that_names_a_renamed_column_stops_before_it_writes_a_null() {
    let setup = Setup::new("1");
    let transform = |row: &str| format!("[transform]\njq = '.after |= if . then {row} end'");
    let source = |row: &str| setup.source(&format!("table = 'a'\n{}", transform(row)));
    let sink = |more: &str| {
        setup.sink(&format!("table = 'a'\nmode = 'insert'\n{}\n{more}", transform("{id, v}")))
    };
    source("{id, v}").catch_up();
    // The new row precedes the table's new copy.
    setup.server.sql("shop", "ALTER TABLE a RENAME v TO w; INSERT INTO a VALUES (3, 'w')");
    let cause = "column v of table public.a, which was renamed to w";
    assert_mentions(&source("{id, v}").failure("run"), cause);
    assert_eq!(setup.topic.outline(), "r1 r2");
    source(r#"{id, v: (if has("w") then ."w" else ."v" end)}"#).catch_up();

    // This transform cannot know that the other has brought the name back.
    assert_mentions(&sink("").failure("run"), cause);
    sink("absent_columns = ['v']").catch_up();
    assert_eq!(setup.copy("a"), "1a 2a 3w");

    // No copy follows an ignored alteration, so ordinary rows have to tell of it.
    let ignoring =
        |row: &str| setup.source(&format!("table = 'a'\non_alter = 'ignore'\n{}", transform(row)));
    setup.server.sql("shop", "ALTER TABLE a RENAME w TO x; INSERT INTO a VALUES (4, 'x')");
    let failure = ignoring("{id, v: .w}").failure("run");
    assert_mentions(&failure, "column w of table public.a, which was renamed to x");
    ignoring("{id, v: .x}").catch_up();
    assert_mentions(&sink("").failure("run"), "column v of table public.a, which was renamed to x");
    sink("absent_columns = ['v']").catch_up();
    assert_eq!(setup.copy("a"), "1a 2a 3w 4x");
}

#[test]
fn a_table_that_has_left_a_wide_publication_is_copied_again() {
    let setup = Setup::new("1");
    // Unlike `a`, it has no TOAST table.
    let narrow = "ALTER TABLE b RENAME TO c; CREATE TABLE b (id int PRIMARY KEY, v \"char\");";
    let sql = |script: &str| setup.server.sql("shop", script);
    sql(&format!("{narrow} INSERT INTO b TABLE a; CREATE PUBLICATION wide FOR ALL TABLES"));
    let with =
        |more: &str| setup.source(&format!("tables = ['a', 'b']\npublication = 'wide'\n{more}"));
    let source = with("");
    let sink = setup.sink("tables = ['a', 'b']");
    let each = |script: &str| sql(&["a", "b"].map(|table| script.replace('#', table)).join(";"));
    let expect = |rows: &str, truncations: usize| {
        source.catch_up();
        sink.catch_up();
        assert_eq!([setup.copy("a"), setup.copy("b")], [rows; 2]);
        assert_eq!(setup.topic.outline().matches('t').count(), truncations);
    };
    source.catch_up();
    sql("VACUUM FULL a, b; CREATE ROLE heir SUPERUSER; ALTER PUBLICATION wide OWNER TO heir");
    source.catch_up();
    each("BEGIN; TRUNCATE #; INSERT INTO # VALUES (3, 'n'), (4, 'n'); COMMIT");
    expect("3n 4n", 2);

    each("ALTER TABLE # SET UNLOGGED; DELETE FROM # WHERE id = 3; ALTER TABLE # SET LOGGED");
    expect("4n", 4);
    let doubtful = well(&mut purlin(&setup.broker, &["consume", "a", "-e", "-o", "jsonl"]));
    assert_eq!(String::from_utf8(doubtful).unwrap().matches("maybe").count(), 2);

    sql(
        "ALTER PUBLICATION wide SET (publish = 'insert'); UPDATE a SET id = 5; UPDATE b SET id = 5;
         ALTER PUBLICATION wide SET (publish = 'insert, update, delete, truncate')",
    );
    expect("5n", 6);

    // Only the user knows that the options have kept their values.
    sql("ALTER PUBLICATION wide SET (publish = 'insert, update, delete, truncate')");
    assert_mentions(
        &with("snapshot = false").failure("run"),
        "run once with on_alter = \"ignore\"",
    );
    with("snapshot = false\non_alter = 'ignore'").catch_up();
    expect("5n", 6);

    sql(
        "DROP PUBLICATION wide; CREATE PUBLICATION wide FOR TABLES IN SCHEMA public; CREATE SCHEMA away",
    );
    source.catch_up();
    each(
        "ALTER TABLE # SET SCHEMA away; UPDATE away.# SET id = 6; ALTER TABLE away.# SET SCHEMA public",
    );
    expect("6n", 10);
}

#[test]
fn a_late_sink_behind_another_pipeline_stops_although_no_record_is_left() {
    let setup = Setup::new("1");
    let bootstrap = setup.broker.bootstrap();
    let relay = |from: &str, to: &str| setup.relay(from, to, "");
    let source = setup.source("table = 'a'");
    let pass_on = || {
        source.catch_up();
        relay("a", "relayed").catch_up();
    };
    pass_on();
    setup.expire("relayed");
    let keyed = Pipeline::sink(bootstrap, &["relayed"], &setup.server.url("copy"), "table = 'a'");
    assert_mentions(&keyed.failure("run"), "all records of topic relayed were deleted");

    // Any other sink takes ordinary records, and stops at the first event.
    let late = relay("relayed", "late");
    late.catch_up();
    setup.topic.produce(&["ordinary"]);
    relay("a", "relayed").catch_up();
    late.catch_up();
    setup.server.sql("shop", "INSERT INTO a VALUES (3, 'a')");
    pass_on();
    assert_mentions(&late.failure("run"), "had lost the first records of table public.a");

    setup.expire("relayed");
    well(&mut source.command("recopy"));
    pass_on();
    // The refused run has left its start in the group, and those records are gone by now.
    keyed.catch_up();
    assert_eq!(setup.copy("a"), "1a 2a 3a");
    well(&mut late.command("delete"));
    late.catch_up();
}

#[test]
fn a_late_sink_behind_another_pipeline_misses_no_table_of_a_shared_topic() {
    let setup = Setup::new("1");
    let source = setup.source("tables = ['a', 'b']");
    let pass_on = || {
        source.catch_up();
        setup.relay("a", "both", "").catch_up();
        setup.relay("a", "one", "[transform]\njq = 'select(.source.table == \"a\")'").catch_up();
    };
    let sink = |topic: &str| {
        let url = setup.server.url("copy");
        Pipeline::sink(setup.broker.bootstrap(), &[topic], &url, "tables = ['a', 'b']")
    };
    pass_on();
    setup.expire("both");
    setup.expire("one");
    well(source.command("recopy").args(["--table", "a"]));
    pass_on();
    assert_mentions(
        &sink("both").failure("run"),
        "no longer has the first records of table public.b",
    );

    well(&mut source.command("recopy"));
    pass_on();
    // No copy could bring the table that the filter leaves out.
    sink("one").catch_up();
    assert_eq!([setup.copy("a"), setup.copy("b")], ["1a 2a", ""]);
    well(&mut sink("one").command("delete"));
    setup.server.sql("copy", "TRUNCATE a");
    sink("both").catch_up();
    assert_eq!([setup.copy("a"), setup.copy("b")], ["1a 2a", "1b 2b"]);
}
