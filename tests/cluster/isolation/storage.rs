//! Background jobs that share a log, and a node whose logs do not open.

use crate::audit::{create, record};
use crate::common::cluster::{Cluster, metric};
use crate::common::neighbours::{connect, records, write};
use crate::common::now_ms;
use crate::common::wait::{LIMIT, Wait};
use crate::common::wire::Topic;
use purlin_base::protocol::records::Compression;
use purlin_base::types::TopicId;

fn start(nodes: usize, settings: &str) -> Cluster {
    Cluster::start_with(nodes, &Vec::from_iter(settings.split(' ').flat_map(|it| ["--set", it])))
}

// CI has this in `a_long_background_audit_gives_way_to_the_cleaner`,
// `an_audit_and_the_cleaner_exclude_each_other_until_the_session_expires` and
// `the_background_audit_heals_a_minority_and_discards_nothing_without_a_majority`.
#[test]
#[ignore = "tests/tier long"]
fn soak_compaction_and_a_slow_audit_both_keep_up_with_a_busy_topic() {
    let mut cluster = start(
        2,
        "purlin.audit.interval.ms=100 purlin.audit.bytes.per.second=10000 log.cleaner.backoff.ms=500",
    );
    create(&mut cluster, "t", &[1, 2], "cleanup.policy=compact segment.bytes=1048576");
    let (mut client, topic) =
        (connect(cluster.nodes()[0].bootstrap()), Topic { name: "t".into(), id: TopicId::ZERO });
    let figures = |name: &str| {
        Vec::from_iter(
            cluster.nodes().iter().map(|it| metric(&it.ready().admin, name).unwrap_or(0)),
        )
    };
    let audits = || figures("purlin_audit_partitions_total").iter().sum::<i64>();
    let batch = records(Compression::None, 1000, &[b'x'; 100]);
    for removed in [20_000, 50_000] {
        let (audited, deadline) = (audits(), Wait::up_to(2 * LIMIT).every_ms(100).start());
        loop {
            write(&mut client, &topic, 0, &batch);
            let now = (figures("purlin_compaction_records_removed_total"), audits());
            if now.0.iter().all(|it| *it > removed) && now.1 > audited {
                break;
            }
            deadline.pause(|| format!("records removed, and audits: {now:?}"));
        }
    }
    cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn an_idle_topic_loses_a_deleted_value_after_its_compaction_lag() {
    let cluster = start(1, "log.cleaner.backoff.ms=500");
    let mut client = connect(&cluster.bootstrap());
    for (name, ahead_ms) in [("present", 0), ("future", 1_800_000)] {
        let topic = client.create_named(
            name,
            1,
            &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "2000")],
        );
        for (key, value) in [("a", Some("secret")), ("b", Some("kept")), ("a", None)] {
            assert!(
                write(&mut client, &topic, 0, &record(now_ms() + ahead_ms, key, value).build())
                    .is_ok()
            );
        }
        let read = || cluster.output(&format!("consume {name} --offset 0 -e -f %k=%s,"));
        let served = Wait::up_to(LIMIT / 2).every_ms(500).last(read, |it| !it.contains("secret"));
        assert_eq!(served, "b=kept,a=,");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn replicas_behind_an_unreadable_write_ahead_log_move_to_a_spare_node() {
    let mut cluster = start(4, "log.flush.offset.checkpoint.interval.ms=3600000");
    cluster.fill("t", &[1, 2, 4]);
    cluster.output("topic alter t --unpin");
    cluster.node(4).kill_nine();
    let file = std::fs::read_dir(cluster.node(4).data().join("wal"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    std::fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    cluster.restart(4);
    cluster.output("cluster config set purlin.rebalance.node.timeout.ms=5000");
    cluster.wait_until("a new replica", LIMIT, |view| {
        view.values().all(|it| it.is_whole() && it.isr == [1, 2, 3])
    });
    cluster.wait_for_output(&["node", "list"], "wal_unreadable");
    cluster.create_topic("new", 8, 2, &[]);
    assert!(cluster.view().unwrap().values().all(|it| !it.replicas.contains(&4)));
    assert_eq!(cluster.output("consume t --offset 0 -e"), crate::common::survivor::RECORDS);
}
