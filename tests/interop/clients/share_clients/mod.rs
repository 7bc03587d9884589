//! Java, franz-go and librdkafka work off a queue through kills, and Kafka's tool manages their groups.

mod page;
mod workers;

use crate::common::brokers::{Brokers, TIMEOUT};
use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::{purlin_at, well_text};
use crate::common::load::native;
use crate::common::scratch;
use crate::common::wait::Wait;
use crate::conformance::java::{tool, tool_well};
use purlin_client_core::{Producer, ProducerOptions, ProducerRecord};
use serde_json::Value;
use std::ops::Range;
use std::time::Duration;
use workers::{CLIENTS, Group};

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const SHARE_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";

/// One coordinator of each kind for all groups, killed members that are missed soon, and short locks,
/// because a record whose acknowledgement fails stays locked.
const SETTINGS: [&str; 8] = [
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.record.lock.duration.ms=5000",
    "group.share.record.lock.duration.ms=5000",
    "group.share.min.heartbeat.interval.ms=300",
    "group.share.heartbeat.interval.ms=300",
    "group.share.min.session.timeout.ms=3000",
    "group.share.session.timeout.ms=3000",
];

/// The job that its first owner never acknowledges.
const HANG: u32 = 1_000_002;

fn kind(id: u32) -> &'static str {
    match id % 10 {
        _ if id == HANG => "hang",
        0 => "reject",
        1 => "retry",
        _ => "accept",
    }
}

struct Run {
    groups: Vec<Group>,
    site: Brokers,
    /// The jobs so far.
    ids: Vec<u32>,
}

fn purlin(site: &Brokers, line: &str) -> String {
    well_text(&mut purlin_at(&site.bootstrap(), &line.split(' ').collect::<Vec<_>>()))
}

impl Run {
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&purlin(&self.site, &format!("{line} -o json"))).expect("JSON")
    }

    fn write(&mut self, ids: Range<u32>) {
        self.ids.extend(ids.clone());
        let totals = block_on(async {
            let cluster = native::connect(&self.site.bootstrap(), Duration::from_secs(10)).await;
            let options = ProducerOptions { batch_bytes: 512, ..ProducerOptions::default() };
            let producer = Producer::start(cluster, options).await.expect("a producer");
            for id in ids {
                let key = Some(id.to_string().into());
                let job = ProducerRecord { key, ..ProducerRecord::new(TOPIC.into(), kind(id)) };
                producer.send(job).await.expect("sent");
            }
            producer.close().await
        });
        assert_eq!(totals.first_error, None);
    }

    fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let deadline = Wait::up_to(TIMEOUT).every_ms(100).start();
        while !is_done(self) {
            self.groups.iter_mut().for_each(Group::assert_alive);
            deadline.pause(|| {
                let reports: String = self.groups.iter().map(Group::report).collect();
                format!(
                    "{what}\n{}\n{reports}{}",
                    purlin(&self.site, "group list"),
                    self.site.logs()
                )
            });
        }
        eprintln!("{what}: {:.1} s", deadline.elapsed().as_secs_f64());
    }

    /// Until every client has seen every job, and no group has lag.
    fn drain(&mut self, what: &str) {
        self.wait(what, |run| {
            let has_lag = |group: &Value| group["lag"] != 0;
            run.groups.iter().all(|group| group.deliveries().len() == run.ids.len())
                && !run.json("group list").as_array().expect("groups").iter().any(has_lag)
        });
    }

    fn leader(&self, topic: &str) -> i32 {
        let leader =
            self.json(&format!("topic describe {topic}"))[0]["partitions"][0]["leader"].take();
        serde_json::from_value(leader).expect("a leader")
    }

    /// Every job ended as its kind says, in every group.
    fn check(&self) {
        let letters = purlin(&self.site, &format!("consume {DEAD_LETTERS} -e -q -f %k,%h\\n"));
        let rejected: Vec<u32> =
            self.ids.iter().copied().filter(|id| kind(*id) == "reject").collect();
        for group in &self.groups {
            let header = format!("__dlq.errors.group={}", group.name);
            let own = letters.lines().filter(|line| line.contains(&header));
            let mut dead: Vec<u32> =
                own.flat_map(|it| it.split(',').next()?.parse().ok()).collect();
            dead.sort_unstable();
            assert_eq!(dead, rejected, "the dead letters of {}", group.name);
            for (id, counts) in group.deliveries() {
                let is_retried = ["retry", "hang"].contains(&kind(id));
                let is_done = !is_retried || counts.iter().any(|count| *count > 1);
                assert!(is_done, "{}: job {id} came with {counts:?}", group.name);
            }
        }
    }
}

#[test]
fn java_franz_go_and_librdkafka_work_off_a_queue_through_kills() {
    // Installs them before any clock runs.
    drop(CLIENTS.map(workers::command));
    let flags: Vec<&str> = SETTINGS.iter().flat_map(|setting| ["--set", setting]).collect();
    let (site, folder) = (Brokers::Purlin(Cluster::start_with(3, &flags)), scratch("workers-"));
    site.create_topic(TOPIC, 3);
    purlin(
        &site,
        &format!("topic create {DEAD_LETTERS} -c errors.deadletterqueue.group.enable=true"),
    );
    let start = |name| {
        let configs = format!(
            "-c share.auto.offset.reset=earliest -c share.delivery.count.limit=10 \
             -c errors.deadletterqueue.topic.name={DEAD_LETTERS} \
             -c errors.deadletterqueue.copy.record.enable=true"
        );
        purlin(&site, &format!("group alter {name} {configs}"));
        Group::start(name, &site.bootstrap(), TOPIC, folder.path())
    };
    let mut run = Run { groups: CLIENTS.map(start).into(), site, ids: Vec::new() };

    run.write(0..100);
    run.drain("the first jobs");
    run.wait("their confirmations", |run| run.groups.iter().all(|it| it.confirmed().len() > 45));
    let first_jobs = |group: &Group| group.deliveries().into_iter().take(100).collect::<Vec<_>>();
    let mut finished = Vec::new();

    for (round, topic) in (1..).zip([TOPIC, "__consumer_offsets", "__share_group_state"]) {
        let (node, first) = (run.leader(topic), round * 1_000);
        run.write(first..first + 200);
        run.site.kill(node);
        run.write(first + 200..first + 250);
        run.drain(&format!("jobs without the leader of {topic}"));
        run.site.revive(node);
        if finished.is_empty() {
            // Only now, since a slow member may show a prefetched record after its lock has expired.
            finished.extend(run.groups.iter().map(first_jobs));
        }
    }

    run.write(HANG..HANG + 1);
    run.wait("the job of a killed member", |run| {
        run.groups.iter_mut().for_each(|group| group.kill_owner(HANG));
        let is_retried = |counts: &Vec<u32>| counts.last() > Some(&1);
        run.groups.iter().all(|group| group.deliveries().get(&HANG).is_some_and(is_retried))
    });
    run.write(HANG + 1..HANG + 50);
    run.drain("jobs without that member");

    run.check();
    for (group, finished) in run.groups.iter().zip(finished) {
        assert_eq!(first_jobs(group), finished, "{}: a finished job came again", group.name);
    }
    kafkas_tool_manages_the_groups(run);
}

fn kafkas_tool_manages_the_groups(mut run: Run) {
    let bootstrap = run.site.bootstrap();
    let words = |line: &'static str| -> Vec<&str> {
        ["--bootstrap-server", &bootstrap].into_iter().chain(line.split(' ')).collect()
    };
    let says = |line| tool_well(SHARE_GROUPS, &words(line));
    // The last column of each partition's row.
    let numbers = |line| -> Vec<usize> {
        let said = says(line);
        let rows = said.lines().filter(|row| row.contains(TOPIC));
        rows.flat_map(|row| row.split_whitespace().last()?.parse().ok()).collect()
    };
    let listed = says("--list --state");
    assert!(
        CLIENTS.iter().all(|name| listed.contains(name)) && listed.contains("Stable"),
        "{listed}"
    );
    assert_eq!(numbers("--describe --group java"), [0; 3], "the lag");
    let members = says("--describe --group java --members --verbose");
    assert!(members.contains("jobs:"), "{members}");
    let refused = tool(SHARE_GROUPS, &words("--delete --group java")).all();
    assert!(refused.to_lowercase().contains("empty"), "{refused}");

    run.groups.clear();
    run.wait("the groups are empty", |run| !purlin(&run.site, "group list").contains("Stable"));
    assert!(says("--describe --group java --state").contains("Empty"));
    assert_eq!(
        numbers("--reset-offsets --group java --topic jobs --to-earliest --execute"),
        [0; 3]
    );
    assert_eq!(numbers("--describe --group java").iter().sum::<usize>(), run.ids.len());
    says("--delete-offsets --group java --topic jobs");
    assert_eq!(run.json("group describe java")[0]["partitions"], Value::Array(Vec::new()));
    says("--delete --group java");
    assert!(!says("--list").contains("java"));
}
