//! A group's lag, age and deleted offsets, and `-N`, in every place that shows them.

use super::tiered_cluster::{TieredCluster, is_get};
use crate::audit;
use crate::common::cluster::{Cluster, block_on};
use crate::common::data::Chance;
use crate::common::load::native;
use crate::common::ports::Ports;
use crate::common::wait::{LIMIT, Wait, eventually};
use crate::common::{http_get, now_ms, setting};
use crate::tiering::s3::Action;
use purlin_client_core::{Admin, ProducerRecord, TransactionOptions, TransactionalProducer};
use purlin_torture::model::{Model, Partition, Policy, Reach, Seen, View, Write};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const MINUTE_MS: i64 = 60_000;
const GROUPS: [&str; 3] = ["ahead", "behind", "stuck"];
/// Each with its replicas and configs.
const TOPICS: [(&str, [i32; 2], &str); 3] = [
    ("compacted", [1, 2], "cleanup.policy=compact segment.ms=100 min.cleanable.dirty.ratio=0.01"),
    ("retained", [2, 3], "segment.bytes=4096 retention.bytes=16000"),
    ("tiered", [3, 1], "remote.storage.enable=true segment.bytes=4096 local.retention.bytes=1"),
];

/// A group's commit in one topic.
#[derive(Debug, Clone)]
struct Commit {
    offset: i64,
    /// What earlier commits have lost. Retention may move the log start during a commit.
    deleted: RangeInclusive<i64>,
}

/// The lag, the timestamp of the next record, and what was deleted unread.
type Expected = (i64, Option<i64>, RangeInclusive<i64>);

struct Run {
    site: TieredCluster,
    http: String,
    chance: Chance,
    model: Model,
    /// By the id of the write. They are ten minutes apart, so an age names its record.
    timestamps: Vec<i64>,
    commits: BTreeMap<(&'static str, &'static str), Commit>,
}

fn partition(topic: &str) -> Partition {
    Partition { topic: topic.to_owned(), incarnation: 0, index: 0 }
}

/// The start and the end of a topic's only partition.
fn range(cluster: &Cluster, topic: &str) -> (i64, i64) {
    let query = async {
        Admin::new(native::connect(&cluster.bootstrap(), LIMIT).await).offsets(topic).await
    };
    let (start, end) = block_on(query).expect("offsets")[&0];
    (start.0, end.0)
}

fn get(address: &str, path: &str) -> Value {
    serde_json::from_str(&http_get(address, path).1).unwrap_or_default()
}

/// The figures of a group and topic in the metrics of all nodes, with the keys of JSON.
fn metrics(cluster: &Cluster, nodes: usize, group: &str, topic: &str) -> Value {
    let pages = cluster.nodes()[..nodes].iter().map(|node| node.admin_get("/metrics").1);
    let page: String = pages.collect();
    let figure = |name: &str, unit: f64| {
        let series = format!("purlin_group_{name}{{group=\"{group}\",topic=\"{topic}\"}} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&series))?;
        Some((value.parse::<f64>().expect("a number") * unit) as i64)
    };
    json!({
        "lag": figure("lag_records", 1.0),
        "age_ms": figure("lag_seconds", 1000.0),
        "deleted_unread": figure("deleted_unread_offsets", 1.0),
        "left_ms": figure("retention_left_seconds", 1000.0),
    })
}

fn agrees(shown: &Value, (lag, next, deleted): &Expected) -> bool {
    let is_its_age = |age_ms: i64| match next {
        Some(timestamp) => (now_ms() - timestamp - age_ms).abs() < 4 * MINUTE_MS,
        None => age_ms == 0,
    };
    shown["lag"] == *lag
        && shown["age_ms"].as_i64().is_some_and(is_its_age)
        && shown["deleted_unread"].as_i64().is_some_and(|count| deleted.contains(&count))
}

impl Run {
    /// Transactions across all topics, of which a third abort.
    fn write(&mut self, transactions: usize) {
        block_on(async {
            let client = native::connect(&self.site.cluster.bootstrap(), LIMIT).await;
            let options = TransactionOptions::new("writer");
            let mut producer =
                TransactionalProducer::init(client, options).await.expect("initialised");
            for _ in 0..transactions {
                producer.begin().await.expect("begun");
                let transaction = self.timestamps.len() as u64;
                for (topic, ..) in TOPICS {
                    for _ in 0..=self.chance.below(3) {
                        let (id, key) = (self.timestamps.len() as u64, self.chance.below(6));
                        let timestamp = now_ms() - (900 - id as i64) * 10 * MINUTE_MS;
                        self.timestamps.push(timestamp);
                        let transaction = Some(transaction);
                        let write = Write {
                            id,
                            key,
                            tombstone: false,
                            transaction,
                            sent: now_ms(),
                            timestamp,
                        };
                        self.model.sent(&partition(topic), write);
                        let mut record = ProducerRecord::new(topic.into(), format!("{id:<700}"));
                        (record.key, record.timestamp_ms) =
                            (Some(key.to_string().into()), Some(timestamp));
                        let stored = producer
                            .send(record)
                            .await
                            .expect("sent")
                            .wait()
                            .await
                            .expect("stored");
                        self.model.acknowledged(id, stored.offset.0, now_ms());
                    }
                }
                if self.chance.below(3) == 0 {
                    producer.abort().await.expect("aborted");
                    self.model.aborted(transaction);
                } else {
                    self.model.commit_sent(transaction, now_ms());
                    producer.commit().await.expect("committed");
                    self.model.committed(transaction, now_ms());
                }
            }
        });
    }

    fn consume(&self, topic: &str, from: &str) -> Option<Vec<Seen>> {
        let lines = self
            .site
            .cluster
            .command(&["consume", topic, "-eq", "--offset", from, "-o", "jsonl"])
            .ok()?;
        Some(lines.lines().map(|line| seen(&serde_json::from_str(line).expect("JSON"))).collect())
    }

    /// What a topic holds, which the reference model has accepted.
    fn view(&mut self, topic: &str) -> View {
        let view = eventually("a view between two deletions", || {
            let began = now_ms();
            let (start, end) = range(&self.site.cluster, topic);
            let records = self.consume(topic, "earliest")?;
            (range(&self.site.cluster, topic) == (start, end)).then(|| View {
                observer: "consume".to_owned(),
                partition: partition(topic),
                began,
                ended: now_ms(),
                start,
                end,
                reach: Reach::Prefix,
                snapshot: false,
                records,
            })
        });
        let anomalies = self.model.observe(view.clone());
        assert!(anomalies.is_empty(), "{anomalies:?}");
        view
    }

    /// Checks `-N` in each place, and returns the offset that it means.
    fn last(&mut self, topic: &str, count: usize) -> i64 {
        let deadline = Wait::up_to(LIMIT).start();
        loop {
            let view = self.view(topic);
            let expected = &view.records[view.records.len().saturating_sub(count)..];
            let (mut from, mut by_http) = (format!("offset=-{count}"), Vec::new());
            // A page may end early, at the end of an object.
            for _ in 0..count {
                let page = get(&self.http, &format!("/v1/topics/{topic}/records?{from}"));
                by_http.extend(page["records"].as_array().into_iter().flatten().map(seen));
                from = format!("after={}", page["after"].as_str().unwrap_or_default());
            }
            let by_command = self.consume(topic, &format!("-{count}")).unwrap_or_default();
            let sought = self
                .site
                .cluster
                .json(&format!("group seek dry -t {topic} --to=-{count} --dry-run"));
            let offset = sought[0]["to"].as_i64().expect("an offset");
            let after_seek = view.records.iter().filter(|record| record.offset >= offset);
            if by_http == expected && by_command == expected && after_seek.eq(expected) {
                return offset;
            }
            deadline
                .pause(|| format!("-{count} of {view:?}: {by_http:?}, {by_command:?}, {offset}"));
        }
    }

    fn commit(&mut self, group: &'static str, topic: &'static str, offset: i64) {
        let start_before = range(&self.site.cluster, topic).0;
        let sought =
            self.site.cluster.json(&format!("group seek {group} -t {topic} --to {offset}"));
        let start_after = range(&self.site.cluster, topic).0;
        let deleted = self.commits.get(&(group, topic)).map_or(0..=0, |old| {
            let gap = |start: i64| (start - old.offset).max(0);
            old.deleted.start() + gap(start_before)..=old.deleted.end() + gap(start_after)
        });
        let offset = sought[0]["to"].as_i64().expect("an offset");
        self.commits.insert((group, topic), Commit { offset, deleted });
    }

    fn expected(&self, group: &'static str, topic: &'static str, view: &View) -> Expected {
        let Commit { offset, deleted } = &self.commits[&(group, topic)];
        let next = view.records.iter().find(|record| record.offset >= *offset);
        let gap = (view.start - offset).max(0);
        let next = next.map(|record| self.timestamps[record.id as usize]);
        (view.end - offset - gap, next, deleted.start() + gap..=deleted.end() + gap)
    }

    /// The first place that disagrees with the model, if one does.
    fn disagreement(&mut self, with_metrics: bool) -> Option<String> {
        let views = TOPICS.map(|(topic, ..)| self.view(topic));
        let cluster = &self.site.cluster;
        let console =
            |path: &str| get(&cluster.nodes()[1].ready().admin, &format!("/api/v1/{path}"));
        let (listed, on_console) = (cluster.json("group list"), console("groups"));
        for (index, group) in GROUPS.into_iter().enumerate() {
            let described = cluster.json(&format!("group describe {group}"))[0].take();
            let (page, by_http) = (
                console(&format!("group?id={group}")),
                get(&self.http, &format!("/v1/groups/{group}")),
            );
            let (mut shown, mut total) = (Vec::new(), (0, None, 0..=0));
            for (row, (topic, ..)) in TOPICS.into_iter().enumerate() {
                let expected = self.expected(group, topic, &views[row]);
                let of_topic = console(&format!("topics/{topic}/groups?search={group}"));
                let mut rows = vec![
                    ("describe", described["partitions"][row].clone()),
                    ("console", page["partitions"]["items"][row].clone()),
                    ("console's topic", of_topic["groups"]["items"][0].clone()),
                    ("HTTP", by_http["partitions"][row].clone()),
                ];
                rows.extend(with_metrics.then(|| ("metrics", metrics(cluster, 3, group, topic))));
                shown.extend(rows.into_iter().map(|(name, row)| (name, row, expected.clone())));
                let deleted =
                    total.2.start() + expected.2.start()..=total.2.end() + expected.2.end();
                total =
                    (total.0 + expected.0, total.1.into_iter().chain(expected.1).min(), deleted);
            }
            let totals = [
                ("list", listed[index].clone()),
                ("console's list", on_console["groups"]["items"][index].clone()),
                ("console's total", page["group"].clone()),
                ("describe's total", described),
                ("HTTP's total", by_http),
            ];
            shown.extend(totals.map(|(name, row)| (name, row, total.clone())));
            if let Some(wrong) = shown.iter().find(|(_, row, expected)| !agrees(row, expected)) {
                return Some(format!("{group} at {}: {wrong:?} in {views:?}", now_ms()));
            }
        }
        None
    }

    /// Compaction and retention go on meanwhile, so a comparison may have to be repeated.
    fn compare(&mut self, with_metrics: bool) {
        let deadline = Wait::up_to(LIMIT).every_ms(500).start();
        while let Some(wrong) = self.disagreement(with_metrics) {
            deadline.pause(|| &wrong);
        }
    }
}

fn seen(record: &Value) -> Seen {
    let number =
        |name: &str| record[name].as_str().expect("text").trim().parse().expect("a number");
    let offset = record["offset"].as_i64().expect("an offset");
    Seen { offset, id: number("value"), key: number("key"), tombstone: false }
}

#[test]
#[ignore = "tests/tier long"]
fn every_place_shows_the_positions_of_the_reference_model() {
    let mut site =
        TieredCluster::start(3, "offsets.topic.num.partitions=3 log.cleaner.backoff.ms=200");
    let ports = Ports::reserve();
    let [http, ..] = ports.addresses("127.0.0.1");
    site.cluster.node(1).terminate();
    site.cluster.node(1).restart_with(&[&format!("--set=purlin.http.listener={http}")]);
    site.cluster.wait_healthy();
    let mut model = Model::default();
    for (topic, replicas, configs) in TOPICS {
        audit::create(&mut site.cluster, topic, &replicas, configs);
        let compaction = (topic == "compacted").then_some(86_400_000);
        let policy = Policy {
            compaction,
            retention: (topic == "retained").then_some(0),
            ..Policy::default()
        };
        model.create(&partition(topic), policy);
    }
    let chance = Chance::new(setting("PURLIN_TEST_SEED", 1));
    let mut run =
        Run { site, http, chance, model, timestamps: Vec::new(), commits: BTreeMap::new() };
    for group in GROUPS {
        TOPICS.into_iter().for_each(|(topic, ..)| run.commit(group, topic, 0));
    }

    for round in 0..2 {
        run.write(12);
        run.compare(false);
        for (topic, ..) in TOPICS {
            let count = 1 + run.chance.below(12) as usize;
            let offset = run.last(topic, count);
            run.commit("behind", topic, offset);
            // As librdkafka does, before the markers and aborted records at the end.
            let offset = run.last(topic, 1) + 1;
            run.commit("ahead", topic, offset);
        }
        run.compare(false);
        let count = 12 + run.chance.below(4) as usize;
        let start = run.last("tiered", count);
        run.model.deletion_sent(&partition("tiered"), start, now_ms());
        run.site.cluster.output(&format!("topic delete-records tiered --before=-{count}"));
        assert_eq!(range(&run.site.cluster, "tiered").0, start);
        run.compare(round == 1);
    }
    let stuck = run.site.cluster.json("group describe stuck")[0]["partitions"].take();
    assert!(
        stuck[1]["deleted_unread"].as_i64() > Some(0)
            && stuck[2]["deleted_unread"].as_i64() > Some(0)
    );
    assert!(run.view("compacted").records[0].offset > 0, "nothing was compacted");
    assert!(!run.site.objects(".data").is_empty(), "nothing was tiered");
    assert!(run.model.check_all().is_empty());

    let downloads = run.site.when(|request| is_get(request, ".data"), Action::Serve);
    for _ in 0..5 {
        assert!(metrics(&run.site.cluster, 3, "stuck", "tiered")["age_ms"].as_i64() > Some(0));
    }
    assert_eq!(downloads.count(), 0);

    // The counts are stored, whichever node coordinates.
    for id in [2, 3] {
        run.site.crash_and_restart(id);
        run.site.cluster.wait_in_sync(LIMIT);
    }
    run.compare(false);
}

#[test]
#[ignore = "tests/tier long"]
fn health_warns_before_retention_overtakes_a_group_and_after_it() {
    let mut cluster = Cluster::start_with(3, &["--set=offsets.topic.num.partitions=1"]);
    let write = |cluster: &Cluster, topic: &str, minutes_ago: i64, count: usize| {
        for _ in 0..count {
            let batch = audit::record(now_ms() - minutes_ago * MINUTE_MS, "k", Some("v"));
            audit::send(cluster, topic, batch.build(), None);
        }
    };
    for (topic, node, minutes_ago, count) in
        [("near", 1, 50, 2), ("lost", 1, 1, 100), ("away", 3, 1, 2)]
    {
        audit::create(&mut cluster, topic, &[node], "retention.ms=3600000");
        write(&cluster, topic, minutes_ago, count);
        cluster.output(&format!("group seek slow -t {topic} --to earliest"));
        cluster.output(&format!("group seek quick -t {topic} --to latest"));
    }
    cluster.output("topic delete-records lost --before 90");
    let described = cluster.output("group describe slow");
    assert!(
        described.contains("lag 14, 90 deleted unread") && described.contains("50 min"),
        "{described}"
    );
    // The consumer resets before any node has looked.
    cluster.output("group seek slow -t lost --to latest");

    cluster.wait_for_code("group_retention_near");
    cluster.wait_for_code("group_records_deleted");
    let health = cluster.output("cluster health");
    assert!(
        health.contains("group slow on near (in ")
            && health.contains(" min at the earliest, by retention.ms)"),
        "{health}"
    );
    assert!(
        health.contains("group slow on lost (90 offsets in all)") && !health.contains("quick"),
        "{health}"
    );
    let left_ms = metrics(&cluster, 3, "slow", "near")["left_ms"].as_i64().expect("a warning");
    assert!((5 * MINUTE_MS..10 * MINUTE_MS).contains(&left_ms), "{left_ms}");

    // One record counts like many. The deleted bytes of a segment are no backlog.
    cluster.output("topic delete-records away --before 1");
    cluster.output("topic delete-records lost --before latest");
    cluster.output("topic alter lost -c retention.bytes=1000");
    write(&cluster, "lost", 1, 1);
    cluster.wait_for_output(&["cluster", "health"], "group slow on away (1 offset in all)");
    assert!(!cluster.output("cluster health").contains("retention.bytes"));

    cluster.output("topic alter near -c retention.ms=86400000");
    cluster.node(3).kill_nine();
    eventually("the cure, and an unknown lag", || {
        let [near, away] = ["near", "away"].map(|topic| metrics(&cluster, 2, "slow", topic));
        (near["lag"] == 2 && near["left_ms"].is_null() && away["lag"].is_null()).then_some(())
    });
    let slow = cluster.json("group describe slow")[0].take();
    assert_eq!(
        [&slow["lag"], &slow["age_ms"], &slow["deleted_unread"]],
        [&Value::Null, &Value::Null, &json!(91)]
    );
}
