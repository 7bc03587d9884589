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
