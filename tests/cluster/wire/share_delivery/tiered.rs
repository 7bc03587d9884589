//! Delivery of records that only the bucket has.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use purlin_base::protocol::ErrorCode::KafkaStorageError;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::TimestampMs;
use purlin_node::RunningNode;

use super::dead_letters::{COPY, ENABLED, TOPIC_NAME, letters};
use super::support::*;
use crate::harness::{Client, Topic, eventually, now};
use crate::transactions::session::{END_V2, Session};

pub(super) const TIERED: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
/// One job to a segment, and so to a block.
const SMALL: [(&str, &str); 3] = [TIERED[0], TIERED[1], ("segment.bytes", "1024")];
const HOUR_MS: i64 = 3_600_000;

/// A node whose bucket is a directory.
pub(super) struct TieredNode {
    node: RunningNode,
    dir: tempfile::TempDir,
}

impl TieredNode {
    pub(super) fn start() -> Self {
        Self::start_in(tempfile::tempdir().expect("a directory"))
    }

    fn start_in(dir: tempfile::TempDir) -> Self {
        std::fs::create_dir_all(dir.path().join("bucket")).expect("created");
        let url = format!("file://{}/bucket", dir.path().display());
        let settings = [
            ("purlin.remote.url", url.as_str()),
            ("purlin.remote.upload.interval.ms", "100"),
            ("log.retention.check.interval.ms", "100"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("share.coordinator.state.topic.num.partitions", "2"),
        ];
        Self { node: start(&dir.path().join("data"), None, &settings), dir }
    }

    /// That also empties the cache.
    pub(super) fn crash_and_restart(self) -> Self {
        self.node.abandon();
        Self::start_in(self.dir)
    }

    pub(super) fn stop(self) {
        self.node.abandon();
    }

    pub(super) fn client(&self) -> Client {
        Client::connect(self.node.kafka_address())
    }

    pub(super) fn admin(&self) -> SocketAddr {
        self.node.admin_address()
    }

    /// A topic with a job of each key, an hour apart and up to now. Only the last is local.
    fn backlog(&self, keys: &[&str]) -> Topic {
        let mut client = self.client();
        let topic = client.create("jobs", 1, &SMALL);
        for (hours, key) in (0..keys.len() as i64).rev().zip(keys) {
            assert_eq!(client.produce(&topic, job(key, hours)).error_code, OK);
        }
        wait_until_remote(&mut client, &topic, keys.len() as i64 - 1);
        topic
    }

    fn purlin(&self, line: &str) -> String {
        let mut command = Command::new(crate::common::binary());
        command.args(line.split(' ')).args(["-b", &self.node.kafka_address().to_string()]);
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    fn remote_metric(&self, name: &str) -> f64 {
        let (page, series) = (http_get(self.admin(), "/metrics"), format!("purlin_remote_{name} "));
        page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect("a metric")
    }
}

fn job(key: &str, hours_ago: i64) -> bytes::Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    let time = TimestampMs(now().0 - hours_ago * HOUR_MS);
    batch.append(time, Some(key.as_bytes()), Some(&[b'x'; 900]), &[]);
    batch.build()
}

pub(super) fn wait_until_remote(client: &mut Client, topic: &Topic, below: i64) {
    eventually(|| (offset_at(client, topic, -4) >= below).then_some(()));
}

/// The next offsets, which must all be in their first delivery.
fn take(member: &mut Member, count: usize) -> Vec<i64> {
    let mut all = Vec::new();
    while all.len() < count {
        let got = member.fetch(99);
        assert!(!got.is_empty() && got.iter().all(|it| it.1 == 1), "{got:?} after {all:?}");
        all.extend(got.into_iter().flat_map(|it| it.0));
    }
    all
}

fn data_objects(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).expect("listed").map(|it| it.expect("an entry").path());
    let files = paths.flat_map(|path| if path.is_dir() { data_objects(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|it| it == "data")).collect()
}

/// A member whose session has `cold`'s topic first, and a new local one. Also returns that one.
fn beside_a_hot_topic(site: &TieredNode, cold: &Queue) -> (Member, Queue) {
    let topic = site.client().create("hot", 1, &[]);
    let mut hot = Queue { client: site.client(), group: cold.group.clone(), topic };
    hot.seek(0);
    let mut member = cold.member_on(site.client());
    let request = member.fetch_request(9, 0);
    member.call(&request);
    member.topic = hot.topic.clone();
    (member, hot)
}

/// The hot topic's next record must come alone, and without an error.
fn expect_hot_record(member: &mut Member, hot: &mut Queue) {
    member.begin_fetch(9);
    hot.fill(1, 1);
    let began = Instant::now();
    let response = member.end_fetch();
    assert!(began.elapsed() < Duration::from_secs(5), "it waited for the cold partition");
    let mut acquired = Vec::new();
    for topic in &response.responses {
        assert_eq!(topic.partitions[0].error_code, OK, "{topic:?}");
        acquired.extend(topic.partitions[0].acquired_records.iter().map(|_| topic.topic_id));
    }
    assert_eq!(acquired, [hot.topic.id]);
}

#[test]
fn a_remote_backlog_is_measured_and_delivered_in_key_order() {
    let site = TieredNode::start();
    let topic = site.backlog(&["a", "b", "a", "c", "a"]);
    let mut queue = Queue::on(site.client(), topic, &[("purlin.share.ordering", "key")]);
    queue.expect_progress(0, 5);
    let age_s = || queue.metric(site.admin(), "oldest_record_age_seconds");
    let first = eventually(|| age_s().filter(|age| *age >= 4.0 * 3600.0));
    let served = site.remote_metric("served_bytes_total");
    eventually(|| age_s().filter(|age| *age > first + 2.0));
    assert!(site.remote_metric("served_bytes_total") <= served, "an idle group reads again");

    let mut member = queue.member_on(site.client());
    assert_eq!(take(&mut member, 3), [0, 1, 3]);
    member.ack(0..2, ACCEPT);
    assert_eq!(take(&mut member, 1), [2]);
    member.ack(2..4, ACCEPT);
    assert_eq!(take(&mut member, 1), [4]);
    queue.expect_progress(4, 1);

    let name = site.backlog(&["a", "b", "c", "d", "e"]).name;
    site.purlin("group alter recent -c share.auto.offset.reset=by_duration:PT2H30M");
    assert_eq!(site.purlin(&format!("consume {name} --share recent -n 3 -f %k")), "cde");
    site.stop();
}

#[test]
fn aborted_records_in_the_bucket_are_not_delivered() {
    let site = TieredNode::start();
    let (mut producer, topic) = Session::on(site.node.kafka_address(), 600_000);
    configure(&mut site.client(), 2, &topic.name, &SMALL);
    for commit in [false, true, false] {
        producer.begin(&topic, "job");
        // It puts the marker into another block.
        assert_eq!(site.client().produce(&topic, job("plain", 0)).error_code, OK);
        producer.finish(END_V2, commit);
    }
    wait_until_remote(&mut site.client(), &topic, 7);
    let queue = Queue::on(site.client(), topic, &[("share.isolation.level", "read_committed")]);
    assert_eq!(take(&mut queue.member_on(site.client()), 4), [1, 3, 4, 7]);
    site.stop();
}

#[test]
fn a_remote_record_is_copied_to_its_letter_and_redriven() {
    let mut site = TieredNode::start();
    let [copying, bare] = ["true", "false"].map(|copies| {
        let (topic, dead) = (site.backlog(&["a", "b"]), site.client().create("dlq.jobs", 1, &[]));
        let configs = [(TOPIC_NAME, dead.name.as_str()), (COPY.0, copies)];
        configure(&mut site.client(), 2, &dead.name, &[ENABLED]);
        let queue = Queue::on(site.client(), topic, &configs);
        if copies == "true" {
            configure(&mut site.client(), 2, &dead.name, &[(ENABLED.0, "false")]);
        }
        let mut member = queue.member_on(site.client());
        assert_eq!(take(&mut member, 2), [0, 1]);
        assert_eq!(member.try_ack(&[acks(0..2, &[REJECT, ACCEPT])]), OK);
        (queue, dead)
    });
    site = site.crash_and_restart();
    configure(&mut site.client(), 2, &copying.1.name, &[ENABLED]);
    for ((mut queue, dead), key) in [(copying, Some("a".into())), (bare, None)] {
        queue.client = site.client();
        queue.expect_progress(2, 0);
        let keys: Vec<_> = letters(&mut queue.client, &dead).into_iter().map(|it| it.key).collect();
        assert_eq!(keys, [key]);
        site.purlin(&format!("group redrive {}", queue.group));
        assert_eq!(site.purlin(&format!("consume {} -e -f %k", queue.topic.name)), "aba");
    }
    site.stop();
}

#[test]
fn an_unreadable_bucket_costs_no_record_and_no_delivery() {
    let site = TieredNode::start();
    let topic = site.backlog(&["a", "b", "c"]);
    let objects = data_objects(&site.dir.path().join("bucket"));
    let aside = |path: &Path| site.dir.path().join(path.file_name().expect("a name"));
    objects.iter().for_each(|path| std::fs::rename(path, aside(path)).expect("moved"));
    let mut queue = Queue::on(site.client(), topic, &[("share.delivery.count.limit", "2")]);
    let mut member = queue.member_on(site.client());
    for _ in 0..3 {
        eventually(|| {
            let (request, began) = (member.fetch_request(9, 300), Instant::now());
            let row = row_of(&member.call(&request));
            assert!(row.acquired_records.is_empty(), "{row:?}");
            assert!(began.elapsed() >= Duration::from_millis(290), "a client would spin");
            (row.error_code == KafkaStorageError).then_some(())
        });
    }
    // Also while the download is repeated, or a member could not tell how long it has failed.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(2500) {
        let request = member.fetch_request(9, 0);
        assert_eq!(row_of(&member.call(&request)).error_code, KafkaStorageError);
    }
    queue.expect_progress(0, 3);
    objects.iter().for_each(|path| std::fs::rename(aside(path), path).expect("moved"));
    assert_eq!(take(&mut member, 3), [0, 1, 2]);
    site.stop();
}

/// Whether it is for records, or for the offset at which a new group starts.
#[test]
fn a_slow_download_delays_no_other_partition() {
    let site = TieredNode::start();
    let topic = site.backlog(&["a", "b", "c"]);
    let quota = [("remote.log.manager.fetch.max.bytes.per.second", "1")];
    configure(&mut site.client(), 4, "", &quota);
    // Until the quota is in force, and used up.
    eventually(|| {
        let row = site.client().fetch(&site.backlog(&["a", "b"]), 0);
        row.records.unwrap_or_default().is_empty().then_some(())
    });

    let queue = Queue::on(site.client(), topic.clone(), &[]);
    let (mut member, mut hot) = beside_a_hot_topic(&site, &queue);
    expect_hot_record(&mut member, &mut hot);

    let mut recent = Queue { client: site.client(), group: "recent".into(), topic };
    recent.configure(&[("share.auto.offset.reset", "by_duration:PT90M")]);
    recent.seek(-1);
    let (mut member, mut hot) = beside_a_hot_topic(&site, &recent);
    expect_hot_record(&mut member, &mut hot);
    site.stop();
}
