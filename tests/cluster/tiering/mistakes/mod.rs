//! An operator makes and half reverts mistakes at random, and restores to random times. Each
//! restore is right, or fails and says what is missing.
//!
//! `PURLIN_TEST_MISTAKES_SECONDS` goes on with further seeds for that long.

mod checker;

use super::deletions::delete_within;
use super::s3::Action;
use super::tiered_cluster::{EARLIEST, TIERED_TOPIC, TieredCluster, is_put};
use super::undo::{SNAPSHOTS_UNSET, TIER_OFF};
use crate::audit::{self, Transactional};
use crate::common::now_ms;
use checker::{Moment, Written};
use purlin_base::env::rng::Seeded;
use purlin_torture::model::Write;
use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

const PARTITIONS: [i32; 2] = [0, 1];
const STEPS: usize = 20;
const KEYS: u64 = 6;
const LATEST: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Tiered,
    SavedLog,
    Table,
}

impl Kind {
    fn configs(self) -> &'static str {
        match self {
            Self::Tiered => TIERED_TOPIC,
            Self::SavedLog => "purlin.remote.snapshot.enable=true segment.bytes=4096",
            Self::Table => {
                "purlin.remote.snapshot.enable=true segment.bytes=4096 cleanup.policy=compact min.cleanable.dirty.ratio=0.01"
            }
        }
    }
}

/// One seed's cluster, and all that was done to its topic `t`.
struct Run {
    site: TieredCluster,
    random: Seeded,
    kind: Kind,
    /// Only in half of the runs, since little can be restored afterwards.
    unsets_snapshots: bool,
    /// The records of each topic that has had the name.
    incarnations: Vec<Vec<Written>>,
    moments: Vec<Moment>,
    /// The configs that would revert the mistakes in force.
    reverts: Vec<&'static str>,
    /// The incarnations of which the bucket may lack records.
    lossy: BTreeSet<usize>,
    /// The tables that have had `cleanup.policy=delete`.
    were_logs: BTreeSet<usize>,
    last_id: u64,
}

impl Run {
    fn start(seed: u64) -> Self {
        let (mut random, kind) =
            (Seeded::new(seed), [Kind::Tiered, Kind::SavedLog, Kind::Table][(seed % 3) as usize]);
        let interval_ms = [200, 1_500, 300_000][random.below(3) as usize];
        println!("PURLIN_TEST_SEED={seed}: {kind:?}, with uploads every {interval_ms} ms");
        let site = TieredCluster::start(
            1,
            &format!(
                "purlin.remote.delete.grace.ms purlin.remote.upload.interval.ms={interval_ms} \
                 log.cleaner.backoff.ms=500"
            ),
        );
        let (incarnations, moments, reverts) = Default::default();
        let mut run = Self {
            site,
            random,
            kind,
            unsets_snapshots: seed % 2 == 1,
            incarnations,
            moments,
            reverts,
            lossy: BTreeSet::new(),
            were_logs: BTreeSet::new(),
            last_id: 0,
        };
        run.create();
        run
    }

    fn command(&self, line: &str) {
        println!("{} {line}", now_ms());
        self.site.cluster.output(line);
    }

    fn create(&mut self) {
        let configs = self.kind.configs().replace(' ', " -c ");
        self.command(&format!("topic create t -p {} -c {configs}", PARTITIONS.len()));
        self.incarnations.push(Vec::new());
        self.reverts.clear();
        self.write();
    }

    fn step(&mut self) {
        match self.random.below(24) {
            0..=4 => self.write(),
            5..=6 => self.transact(),
            7..=9 => sleep(Duration::from_millis(self.random.below(1_200))),
            10..=12 => self.misconfigure(),
            13..=15 if !self.reverts.is_empty() => {
                let config =
                    self.reverts.remove(self.random.below(self.reverts.len() as u64) as usize);
                self.command(&format!("topic alter t -c {config}"));
            }
            16..=17 if !self.is_compacted() => {
                let kept = 1 + self.random.below(4);
                self.command(&format!("topic delete-records t --before -{kept}"));
            }
            18 => {
                self.command("topic delete t");
                self.create();
            }
            19 => {
                println!("{} a crash", now_ms());
                self.site.crash_and_restart(1);
            }
            20 if self.random.chance(50) => self.lose_records(),
            21 => self.restore(),
            _ => self.write(),
        }
    }

    fn is_compacted(&self) -> bool {
        self.kind == Kind::Table && !self.reverts.contains(&"cleanup.policy=compact")
    }

    fn misconfigure(&mut self) {
        let (wrong, reverts): (_, &[_]) = match (self.kind, self.random.below(5)) {
            (Kind::Table, 0) => (
                "-c cleanup.policy=compact,delete -c retention.ms=1",
                &["cleanup.policy=compact", "retention.ms=-1"],
            ),
            (Kind::SavedLog, 0) | (Kind::Table, 1) if self.unsets_snapshots => {
                (SNAPSHOTS_UNSET, &["purlin.remote.snapshot.enable=true"])
            }
            (Kind::Table, _) => (
                "-c cleanup.policy=delete -c retention.ms=1",
                &["cleanup.policy=compact", "retention.ms=-1"],
            ),
            (Kind::Tiered, 0) => (TIER_OFF, &["remote.storage.enable=true"]),
            (_, 1 | 2) => ("-c retention.bytes=1", &["retention.bytes=-1"]),
            _ => ("-c retention.ms=1", &["retention.ms=-1"]),
        };
        self.command(&format!("topic alter t {wrong}"));
        if [SNAPSHOTS_UNSET, TIER_OFF].contains(&wrong) {
            self.lossy.insert(self.incarnations.len() - 1);
        }
        if wrong.starts_with("-c cleanup.policy=delete") {
            self.were_logs.insert(self.incarnations.len() - 1);
        }
        self.reverts.retain(|config| !reverts.contains(config));
        self.reverts.extend(reverts);
        sleep(Duration::from_millis(self.random.below(800)));
    }

    /// The mistakes that the bucket cannot make up for.
    fn lose_records(&mut self) {
        self.lossy.insert(self.incarnations.len() - 1);
        if self.random.chance(50) {
            self.lossy.extend(0..self.incarnations.len());
            self.command("cluster config set purlin.remote.delete.grace.ms=1");
            sleep(Duration::from_millis(1_500));
            return self.command("cluster config set purlin.remote.delete.grace.ms=1d");
        }
        self.site.when(|it| is_put(it, ""), Action::Status(403));
        self.write();
        self.mark();
        println!("{} a deletion during an outage", now_ms());
        delete_within(&self.site, 1_000);
        self.site.heal();
        self.create();
    }

    fn next_write(&mut self, transaction: Option<u64>) -> (Write, Option<String>) {
        self.last_id += 1;
        let (id, key, sent) = (self.last_id, self.random.below(KEYS), now_ms());
        let tombstone = self.kind == Kind::Table && self.random.chance(15);
        (
            Write { id, key, tombstone, transaction, sent, timestamp: sent },
            (!tombstone).then(|| format!("{id:<600}")),
        )
    }

    fn note(&mut self, index: i32, offset: i64, write: Write, is_aborted: bool) {
        let written = Written { index, offset, write, is_aborted, done: now_ms() };
        println!(
            "{} t-{index} offset {offset}: key {}, aborted: {is_aborted}",
            written.done, write.key
        );
        self.incarnations.last_mut().unwrap().push(written);
    }

    /// In a table, this is also the bad release that overwrites values.
    fn write(&mut self) {
        for _ in 0..=self.random.below(8) {
            let ((write, value), index) =
                (self.next_write(None), self.random.below(PARTITIONS.len() as u64) as i32);
            let batch = audit::record(write.timestamp, &write.key.to_string(), value.as_deref());
            let offset = self.site.send_to(index, batch.build());
            self.note(index, offset, write, false);
        }
    }

    fn transact(&mut self) {
        let (write, value) = self.next_write(Some(self.last_id));
        let (cluster, offset, commits) =
            (&self.site.cluster, self.site.offset(LATEST), self.random.chance(60));
        let mut producer = Transactional::start(cluster, &write.id.to_string());
        producer.write(cluster, "t", &write.key.to_string(), value.as_deref());
        producer.end(cluster, commits);
        // Otherwise a crash could repeat the marker, at an offset that the next write expects.
        cluster.wait_for_output(&["txn", "describe", &write.id.to_string()], "Complete");
        self.note(0, offset, write, !commits);
    }

    /// Notes a time that no step shares.
    fn mark(&mut self) {
        sleep(Duration::from_millis(2));
        let at = now_ms();
        let starts = PARTITIONS.map(|index| self.site.look_up(index, EARLIEST).offset.0);
        let (incarnation, is_compacted) = (self.incarnations.len() - 1, self.is_compacted());
        self.moments.push(Moment { at, incarnation, starts, is_compacted });
        sleep(Duration::from_millis(2));
    }

    fn restore(&mut self) {
        let moment = self.moments[self.random.below(self.moments.len() as u64) as usize];
        self.last_id += 1;
        let name = format!("back-{}", self.last_id);
        // Compaction of the copy would hide what the restore gave.
        let line = format!(
            "cluster restore s3://bucket/prod --at {} --topic t --as {name} -o json -c cleanup.policy=delete",
            moment.at
        );
        println!("{} {line}: {moment:?}", now_ms());
        let strict = self.site.try_with_keys(&line);
        if strict.as_ref().is_err_and(|it| it.contains("another topic of this name")) {
            return assert!(
                moment.incarnation > 0 && self.lossy.contains(&moment.incarnation),
                "{strict:?}"
            );
        }
        let report = strict.clone().or_else(|refusal| {
            println!("refused: {refusal}");
            // Compaction does not wait for uploads.
            assert!(
                self.lossy.contains(&moment.incarnation)
                    || (self.kind == Kind::Table && refusal.contains("compact")),
                "the bucket should have everything"
            );
            assert!(refusal.contains("records are missing") || refusal.contains("has no topic"));
            self.site.try_with_keys(&format!("{line} --allow-missing"))
        });
        let report: serde_json::Value = match report {
            Ok(json) => serde_json::from_str(&json).expect("JSON"),
            Err(refusal) => {
                let is_deleted = moment.incarnation + 1 < self.incarnations.len();
                return assert!(is_deleted && refusal.contains("has no topic"), "{refusal}");
            }
        };
        assert!(strict.is_err() || report["tier"]["missing"][0].is_null(), "{report}");
        let is_complete = !report["warnings"].to_string().contains(checker::LEFT_IN_TOPIC);
        assert!(is_complete || self.lossy.contains(&moment.incarnation), "{report}");
        let read = format!(
            "consume {name} --from-beginning -e -q -o jsonl --isolation-level read_committed"
        );
        let (records, written) =
            (self.site.cluster.output(&read), &self.incarnations[moment.incarnation]);
        let anomalies = checker::anomalies(self.kind, moment, written, &report, &records);
        // A policy that no restore point has seen, and that has removed nothing, leaves no trace.
        let is_whole_log = self.were_logs.contains(&moment.incarnation)
            && checker::anomalies(Kind::SavedLog, moment, written, &report, &records).is_empty();
        assert!(anomalies.is_empty() || is_whole_log, "{anomalies:#?}\n{report}");
    }
}

// CI has this in `each_kind_of_deletion_can_be_undone_until_its_grace_period_ends`,
// `one_restore_has_all_that_a_wrong_retention_removed_in_several_rounds` and
// `a_table_has_its_values_of_the_time_or_the_refusal_names_a_point_that_is_exact`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_restore_after_random_mistakes_is_right_or_says_what_is_missing() {
    let seconds =
        std::env::var("PURLIN_TEST_MISTAKES_SECONDS").map_or(0, |it| it.parse().expect("seconds"));
    let (seeds, end) = (crate::seed::range(0..3), Instant::now() + Duration::from_secs(seconds));
    for seed in (seeds.start..).take_while(|seed| seeds.contains(seed) || Instant::now() < end) {
        let mut run = Run::start(seed);
        for _ in 0..STEPS {
            run.mark();
            run.step();
        }
        (0..4).for_each(|_| run.restore());
    }
}
