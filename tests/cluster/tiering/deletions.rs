//! What is deleted reaches the bucket first, or the user is told.

use super::s3::Action;
use super::tiered_cluster::{EARLIEST, PENDING, TieredCluster, is_put, numbered};
use crate::audit::{self, Transactional};
use crate::common::commands::{finish, purlin_at};
use crate::common::direct::{PRODUCE_VERSION, produce};
use crate::common::now_ms;
use crate::common::wait::eventually;
use crate::operations::on_terminal;
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::{ErrorCode, Str};

const DEFAULTS: &str = "purlin.remote.delete.grace.ms purlin.remote.upload.interval.ms";
const TIERED: &str = "remote.storage.enable=true";
const SAVED: &str = "purlin.remote.snapshot.enable=true";

/// The numbers of the records that a restore of `t` gives.
fn undo(site: &TieredCluster, at: i64) -> Vec<i64> {
    site.with_keys(&format!("cluster restore s3://bucket/prod --at {at} --topic t --as back-{at}"));
    site.numbers(&format!("back-{at}"))
}

/// Deletes `t` as a Kafka client does.
pub(super) fn delete_within(site: &TieredCluster, timeout_ms: i32) {
    let request =
        DeleteTopicsRequest { topic_names: vec![Str::from("t")], timeout_ms, ..Default::default() };
    let response = site.cluster.nodes()[0].direct().call(&request, 5).expect("a response");
    assert_eq!(response.responses[0].error_code, ErrorCode::None, "{response:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn records_that_are_deleted_right_after_their_write_all_return() {
    let mut site = TieredCluster::start(2, DEFAULTS);
    for configs in [TIERED, SAVED, &format!("{TIERED} remote.copy.lag.ms=3600000")] {
        site.create(&[2, 1], configs);
        site.write(0..6);
        let (before, mut leader) = (now_ms(), site.leader());
        site.cluster.output("topic delete-records t --before 4");
        site.write(6..9);
        // A producer goes on until it is refused.
        let producer = std::thread::spawn(move || {
            (9..i64::MAX).find(|number| {
                std::thread::sleep(std::time::Duration::from_millis(2));
                let mut request = produce("t", 0, "", 30_000);
                request.acks = 1;
                request.topic_data[0].partition_data[0].records =
                    Some(numbered(*number, now_ms()).build());
                leader.send(&request, PRODUCE_VERSION).unwrap();
                leader.receive_produced().unwrap().is_err()
            })
        });
        delete_within(&site, 30_000);
        let end = producer.join().unwrap().unwrap();
        assert_eq!(undo(&site, before), Vec::from_iter(0..end), "{configs}");
    }
    assert!(!site.cluster.logs().contains("cannot be fully undone"));
}

#[test]
#[ignore = "tests/tier long"]
fn the_records_behind_an_open_transaction_return_with_their_topic() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], TIERED);
    site.write(0..2);
    Transactional::start(&site.cluster, "id").write(&site.cluster, "t", "key", Some("open"));
    site.write(3..5);
    site.cluster.output("topic delete t");
    assert_eq!(undo(&site, now_ms()), [0, 1, 3, 4]);
}

#[test]
#[ignore = "tests/tier long"]
fn the_command_that_a_deletion_shows_undoes_it_with_the_topics_protection() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], TIERED);
    site.write(0..4);
    let bootstrap = site.cluster.bootstrap();
    for (line, copy) in [("topic delete-records t --before 2", 0..4), ("topic delete t", 2..4)] {
        let command = purlin_at(&bootstrap, &Vec::from_iter(line.split(' ')));
        let (succeeded, shown) = on_terminal(command, "y\n");
        assert!(succeeded && shown.contains("To undo this within 24 h,"), "{shown}");
        let undo = shown.lines().find_map(|line| line.trim().strip_prefix("purlin ")).unwrap();
        site.with_keys(&format!("{undo} -c purlin.deletion.protection=true"));
        assert!(site.numbers("t-before").ends_with(&Vec::from_iter(copy)), "{line}");
        assert!(site.cluster.command(&["topic", "delete", "t-before"]).is_err());
        site.cluster.output("topic alter t-before -d purlin.deletion.protection");
        site.cluster.output("topic delete t-before");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn retention_of_a_saved_topic_waits_for_a_restore_point() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(&[1], SAVED);
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    site.write(0..6);
    let before = now_ms();
    site.alter("retention.ms=1");
    // This topic shows that retention has run since.
    audit::create(&mut site.cluster, "plain", &[1], "retention.ms=1");
    site.cluster.produce("plain", "gone\n");
    eventually("an expiry", || {
        (site.leader().fetch("plain", 1).log_start_offset.0 == 1).then_some(())
    });
    site.assert_log(0..6);
    site.heal();
    site.wait_for(EARLIEST, 6);
    assert_eq!(undo(&site, before), Vec::from_iter(0..6));
}

#[test]
#[ignore = "tests/tier long"]
fn a_deletion_that_the_bucket_misses_goes_on_and_is_reported() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    let paused = format!("{TIERED} remote.log.copy.disable=true");
    let bootstrap = site.cluster.bootstrap();
    let command = |line: &str| purlin_at(&bootstrap, &Vec::from_iter(line.split(' ')));
    let warnings = |line: &str| {
        let output = finish(&mut command(line));
        assert!(output.success, "{}", output.all());
        output.all().matches("cannot be fully undone").count()
    };
    audit::create(&mut site.cluster, "app-repartition", &[1], &paused);
    site.cluster.produce("app-repartition", "consumed\n");
    assert_eq!(warnings("topic delete-records app-repartition --before 1"), 0);

    site.create(&[1], &paused);
    site.write(0..6);
    assert_eq!(warnings("topic delete-records t --before 1"), 1);
    for line in ["topic delete-records t --before 2", "topic delete t"] {
        let (succeeded, shown) = on_terminal(command(line), "n\n");
        assert!(!succeeded && shown.contains("remote.log.copy.disable"), "{shown}");
    }
    site.assert_log(1..6);
    site.write(6..7);
    assert!(on_terminal(command("topic delete t"), "y\n").0);

    site.create(&[1], TIERED);
    site.write(0..3);
    assert_eq!(warnings("topic delete-records t --before 1"), 0);
    site.wait_for(PENDING, 3);
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    site.write(3..6);
    let line = "topic delete-records t --before 5 -X request.timeout.ms=2000";
    let (succeeded, shown) = on_terminal(command(line), "y\nn\n");
    assert!(!succeeded && shown.contains("Delete them for good?"), "{shown}");
    delete_within(&site, 2_000);
    site.heal();
    site.crash_and_restart(1);
    site.cluster.wait_for_code("remote_deletion_unsaved");
    let refusal =
        site.try_with_keys("cluster restore s3://bucket/prod --at now --topic t").unwrap_err();
    assert!(refusal.contains("records are missing"), "{refusal}");
    site.cluster.output("cluster config set purlin.remote.delete.grace.ms=1");
    site.cluster.node(1).wait_for_no_code("remote_deletion_unsaved");
}
