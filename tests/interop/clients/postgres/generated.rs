//! Random schemas and transactions, mirrored through kills.
//!
//! Each topic has two sinks. The one that may turn off triggers and foreign keys ends with an equal
//! copy. The other does too, or stops and names the privilege.

use super::pipeline::{Pipeline, Topic};
use super::server::Postgres;
use super::size;
use crate::common::broker::Broker;
use crate::common::commands::{finish, well};
use crate::common::setting;
use purlin_base::env::rng::Seeded;
use std::fmt::Write as _;

const ACTIONS: [&str; 6] =
    ["CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"];

/// Keys are drawn from so many, so that rows meet.
const IDS: u64 = 24;

struct Generator {
    rng: Seeded,
    schema: String,
    /// The tables `t0`, `t1` and so on. All have the same columns.
    count: u64,
}

impl Generator {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn tables(&self) -> Vec<String> {
        let names = (0..self.count).map(|table| format!("t{table}")).chain(["audit".to_owned()]);
        names.map(|name| format!("{}.{name}", self.schema)).collect()
    }

    fn schema(&mut self) -> String {
        let mut sql = format!(
            "CREATE SCHEMA {0}; SET search_path = {0};
             CREATE TABLE audit (what text); ALTER TABLE audit REPLICA IDENTITY FULL;
             CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN NEW.at = clock_timestamp(); RETURN NEW; END';
             CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN INSERT INTO {0}.audit VALUES (TG_OP); RETURN NULL; END';\n",
            self.schema
        );
        let (has_triggers, mut parents) = (self.rng.chance(40), Vec::new());
        for table in 0..self.count {
            let name = format!("t{table}");
            let key = match table {
                0 => ", PRIMARY KEY (id)",
                _ => self.pick(&[
                    ", PRIMARY KEY (id)",
                    ", PRIMARY KEY (id)",
                    ", PRIMARY KEY (tag, id)",
                    "",
                ]),
            };
            let is_partitioned = self.rng.chance(30);
            let unique = match is_partitioned {
                true => "",
                false => self.pick(&["", "UNIQUE", "UNIQUE DEFERRABLE"]),
            };
            let _ = writeln!(
                sql,
                "CREATE TABLE {name} (id int NOT NULL, tag text NOT NULL, ref int DEFAULT 1, \
                 code int {unique}, body text, doc jsonb, at timestamptz{key}) {};
                 ALTER TABLE {name} ALTER body SET STORAGE EXTERNAL;",
                if is_partitioned { "PARTITION BY HASH (id)" } else { "" }
            );
            let is_full = key.is_empty() || self.rng.chance(30);
            let mut full = Vec::from_iter(is_full.then(|| name.clone()));
            for part in (0..2).filter(|_| is_partitioned) {
                let bounds = format!("FOR VALUES WITH (MODULUS 2, REMAINDER {part})");
                let _ = writeln!(sql, "CREATE TABLE {name}_{part} PARTITION OF {name} {bounds};");
                // A partition that is added later does not inherit the identity.
                if is_full && (key.is_empty() || part == 0) {
                    full.push(format!("{name}_{part}"));
                }
            }
            for name in full {
                let _ = writeln!(sql, "ALTER TABLE {name} REPLICA IDENTITY FULL;");
            }
            if key.ends_with("(id)") {
                parents.push(name.clone());
            }
            if table > 0 || self.rng.chance(30) {
                let parent = parents[self.rng.below(parents.len() as u64) as usize].clone();
                let (on_delete, on_update) = (self.pick(&ACTIONS), self.pick(&ACTIONS));
                let _ = writeln!(
                    sql,
                    "ALTER TABLE {name} ADD FOREIGN KEY (ref) REFERENCES {parent} \
                     ON DELETE {on_delete} ON UPDATE {on_update} {};",
                    self.pick(&["", "DEFERRABLE INITIALLY DEFERRED"])
                );
            }
            for (function, when) in
                [("stamp", "BEFORE INSERT OR UPDATE"), ("note", "AFTER UPDATE OR DELETE")]
            {
                if has_triggers && self.rng.chance(50) {
                    let _ = writeln!(
                        sql,
                        "CREATE TRIGGER {function} {when} ON {name} FOR EACH ROW EXECUTE FUNCTION {function}();"
                    );
                }
            }
        }
        sql
    }

    fn statement(&mut self) -> String {
        let table = format!("t{}", self.rng.below(self.count));
        let [id, other, code] = [(); 3].map(|()| 1 + self.rng.below(IDS));
        let tag = self.pick(&["'a'", "'b'"]);
        let body = format!("repeat('{code}', {})", self.pick(&["1", "3000", "3000"]));
        let parent = if self.rng.chance(70) { other.to_string() } else { "NULL".to_owned() };
        match self.rng.below(200) {
            0..90 => format!(
                "INSERT INTO {table} VALUES ({id}, {tag}, {parent}, {}, {body}, '{{\"n\": {code}}}')",
                self.rng.below(8 * IDS)
            ),
            90..115 => format!("UPDATE {table} SET ref = {parent} WHERE id % 8 = {id} % 8"),
            115..135 => format!("UPDATE {table} SET id = {other} WHERE id = {id}"),
            135..145 => format!("UPDATE {table} SET tag = {tag} WHERE id = {id}"),
            145..155 => format!("UPDATE {table} SET body = {body} WHERE id = {id}"),
            155..165 => format!("UPDATE {table} SET code = code + 1 WHERE id > {id}"),
            165..175 => format!("UPDATE {table} SET code = {code} WHERE id = {id}"),
            175..194 => format!("DELETE FROM {table} WHERE id = {id}"),
            194..199 => format!("DELETE FROM {table} WHERE id % 8 = {id} % 8"),
            _ => format!("TRUNCATE {table} CASCADE"),
        }
    }

    /// A transaction that breaks a constraint is rolled back.
    fn transactions(&mut self, count: usize) -> String {
        let mut sql =
            format!("SET search_path = {}; SET client_min_messages = error;\n", self.schema);
        for _ in 0..count {
            let statements: Vec<String> =
                (0..=self.rng.below(3)).map(|_| self.statement()).collect();
            let _ = writeln!(
                sql,
                "DO $$ BEGIN {}; SET CONSTRAINTS ALL IMMEDIATE; \
                 EXCEPTION WHEN integrity_constraint_violation OR object_in_use THEN NULL; END $$;",
                statements.join("; ")
            );
        }
        sql
    }
}

/// Returns whether the sink without the privilege reached the end.
fn mirror(broker: &Broker, server: &Postgres, seed: u64) -> bool {
    let mut rng = Seeded::new(seed);
    let name = format!("s{seed}");
    let mut generator = Generator { count: 2 + rng.below(3), rng, schema: name.clone() };
    let (schema, tables) = (generator.schema(), generator.tables());
    println!("PURLIN_TEST_SEED={seed}\n{schema}");
    let grant = format!(
        "GRANT ALL ON SCHEMA {name} TO writer; GRANT ALL ON ALL TABLES IN SCHEMA {name} TO writer"
    );
    server.sql("shop", &format!("{schema}{}", generator.transactions(150)));
    server.sql("copy", &schema);
    server.sql("limited", &format!("{schema}{grant}"));
    Topic::create(broker.bootstrap(), &name, &["-p", "1"]);
    let pipeline = |role: &str, database: &str| {
        let (ours, theirs) =
            if database == "shop" { ("sink", "source") } else { ("source", "sink") };
        let text = format!(
            "name = '{name}_{database}'\n[{ours}]\ntype = 'topic'\ntopic = '{name}'\n[{theirs}]\n\
             type = 'postgres'\nurl = 'postgres://{role}@{}/{database}'\ntables = {tables:?}\n",
            server.address()
        );
        Pipeline::new(broker.bootstrap(), &text)
    };
    let pipelines = [("postgres", "shop"), ("postgres", "copy"), ("writer", "limited")];
    let pipelines = pipelines.map(|(role, database)| pipeline(role, database));
    let mut running = pipelines.each_ref().map(|pipeline| Some(pipeline.start()));
    for _ in 0..size(4, 8) {
        server.sql("shop", &generator.transactions(80));
        std::thread::sleep(std::time::Duration::from_millis(generator.rng.below(400)));
        let victim = generator.rng.below(3) as usize;
        running[victim] = None;
        running[victim] = Some(pipelines[victim].start());
    }
    drop(running);
    let [source, sink, limited] = &pipelines;
    let assert_equal = |database: &str| {
        for table in &tables {
            let digests = [database, "shop"].map(|database| server.digest(database, table));
            assert_eq!(
                digests[0], digests[1],
                "{table} in {database}, with PURLIN_TEST_SEED={seed}"
            );
        }
    };
    source.catch_up();
    sink.catch_up();
    assert_equal("copy");
    let output = finish(limited.command("run").arg("--exit-at-end"));
    if output.code == 0 {
        assert_equal("limited");
    } else {
        println!("{}", output.all());
        super::assert_mentions(&output.all(), "GRANT SET ON PARAMETER session_replication_role");
    }
    well(source.command("delete").arg("--force"));
    output.code == 0
}

// CI has this in `cascades_give_an_equal_copy_with_and_without_the_privilege`,
// `triggers_fire_for_plain_rows_but_not_for_change_events` and
// `tables_end_identical_through_kills_of_pipelines_brokers_and_databases`.
#[test]
fn soak_a_copy_of_a_random_schema_ends_equal_or_its_sink_says_why_not() {
    let (broker, server) = (Broker::start(), Postgres::start());
    server.sql("postgres", "CREATE ROLE writer LOGIN; CREATE DATABASE limited OWNER writer");
    let seeds = crate::seed::range(0..setting("PURLIN_SCHEMAS", size(2, 6)));
    let finished = seeds.filter(|seed| mirror(&broker, &server, *seed)).count();
    println!("{finished} sinks without the privilege reached the end");
}
