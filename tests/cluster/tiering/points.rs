//! Restore points. A copy of the bucket stands for the loss of all nodes at that moment.

use super::s3::Action;
use super::tiered_cluster::{EARLIEST, PENDING, TIERED_TOPIC, TieredCluster, is_put};
use crate::audit::{self, Transactional};
use crate::common::cluster::block_on;
use crate::common::commands::{finish, purlin_at};
use crate::common::load::native;
use crate::common::wait::{LIMIT, Wait, eventually};
use crate::common::{now_ms, scratch};
use purlin_base::types::Offset;
use purlin_client_core::{
    Admin, GroupOffsets, ProducerRecord, TransactionOptions, TransactionalProducer,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];
pub(super) const TABLE: &str = "cleanup.policy=compact purlin.remote.snapshot.enable=true segment.ms=20 \
    min.cleanable.dirty.ratio=0 delete.retention.ms=100";

/// Waits for a point in which partition 0 of the topic has this end.
pub(super) fn wait_for_point(site: &TieredCluster, topic: &str, end: i64) {
    eventually(&format!("a point at {end}"), || {
        let is_there = |it: &Value| it["name"] == topic && it["partitions"][0]["cut"]["end"] == end;
        site.point()["topics"].as_object()?.values().any(is_there).then_some(())
    });
}

/// Keeps the current point the last.
fn stop_points(site: &TieredCluster) {
    site.when(|it| is_put(it, "/catalog/"), Action::Status(403));
}

fn lines(numbers: Range<i64>) -> String {
    numbers.map(|it| format!("{it}\n")).collect()
}

fn values(site: &TieredCluster, topic: &str) -> Vec<String> {
    site.cluster
        .output(&format!("consume {topic} --from-beginning -e -q"))
        .lines()
        .map(str::to_owned)
        .collect()
}

fn run_pipeline(site: &TieredCluster, dir: &Path, source: &str, sink: &str) {
    let (path, text) = (
        dir.join("pipeline.toml"),
        format!("name = '{sink}'\n[source]\n{source}\n[sink]\ntype = 'topic'\ntopic = '{sink}'"),
    );
    std::fs::write(&path, text).unwrap();
    site.cluster.output(&format!("connect run {} --exit-at-end", path.display()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_pipeline_whose_output_was_not_uploaded_skips_nothing() {
    let (mut site, dir) =
        (TieredCluster::start(1, "purlin.remote.upload.interval.ms"), scratch("points-"));
    site.cluster.create_topic("out", 1, 1, &TIERED);
    site.create(&[1], "");
    site.write(0..20);
    site.alter("remote.storage.enable=true");
    site.wait_for(PENDING, 20);
    eventually("a catalog with the upload", || {
        site.objects("/catalog/")
            .pop()
            .filter(|it| String::from_utf8_lossy(&it.1).contains("\"uploaded\":[0]"))
    });
    let copy =
        |site: &TieredCluster| run_pipeline(site, dir.path(), "type = 'topic'\ntopic = 't'", "out");
    copy(&site);
    eventually("its offset in the catalog", || {
        site.objects("/catalog/")
            .pop()
            .filter(|it| String::from_utf8_lossy(&it.1).contains("\"offset\":20"))
    });
    let (site, _) = site.restored("");
    copy(&site);
    assert_eq!(site.numbers("out"), Vec::from_iter(0..20));
}

#[test]
#[ignore = "tests/tier long"]
fn a_file_source_continues_exactly_after_a_loss_and_after_a_clean_stop_of_three_nodes() {
    let (mut site, dir) = (TieredCluster::start(3, ""), scratch("points-"));
    site.cluster.create_topic("t", 1, 3, &TIERED);
    let import = |site: &TieredCluster, end| {
        let path = dir.path().join("input");
        std::fs::write(&path, lines(0..end)).unwrap();
        run_pipeline(
            site,
            dir.path(),
            &format!("type = 'file'\npaths = ['{}']", path.display()),
            "t",
        );
        eventually("each line once", || {
            values(site, "t").into_iter().eq(lines(0..end).lines()).then_some(())
        });
    };
    import(&site, 10);
    wait_for_point(&site, "t", site.offset(-1));
    stop_points(&site);
    import(&site, 20);
    site.wait_for(PENDING, site.offset(-1));
    let (exact, report) = eventually("the head", || {
        Some(site.restored("")).filter(|it| it.1["tier"]["left_out_offsets"].as_i64() > Some(10))
    });
    assert!(report["warnings"].to_string().contains("--later all restores them: 't'"), "{report}");
    assert_eq!((values(&exact, "t").len(), &report["atomic"]), (10, &true.into()));
    import(&exact, 20);
    let (all, report) = site.restored("--later all");
    assert_eq!((values(&all, "t").len(), &report["atomic"]), (20, &false.into()));

    site.heal();
    site.cluster.output("cluster config set purlin.remote.upload.interval.ms=300000");
    site.cluster.wait_healthy();
    import(&site, 30);
    Transactional::start(&site.cluster, "open").write(&site.cluster, "t", "key", Some("open"));
    site.cluster.nodes().iter().for_each(|node| node.signal(rustix::process::Signal::TERM));
    eventually("the stop", || {
        site.cluster.nodes_mut().iter_mut().all(|node| !node.runs()).then_some(())
    });
    let (stopped, report) = site.restored("");
    let restored = (values(&stopped, "t").len(), &report["aborted_transactions"]);
    assert_eq!(restored, (30, &1.into()), "{}", site.cluster.logs());
    import(&stopped, 40);
}

const INPUT_LINES: i64 = 10_000;

/// Commits the numbers from 1 on: each to both topics, and as an offset of the group `name`.
async fn count(bootstrap: &str, name: &str, is_over: &AtomicBool) {
    let cluster = native::connect(bootstrap, LIMIT).await;
    let mut producer =
        TransactionalProducer::init(cluster, TransactionOptions::new(name.to_owned()))
            .await
            .unwrap();
    let begun = std::time::Instant::now();
    for number in (1..INPUT_LINES)
        .take_while(|_| !is_over.load(Ordering::SeqCst) && begun.elapsed() < 3 * LIMIT)
    {
        producer.begin().await.unwrap();
        for topic in ["t", "table"] {
            let mut record = ProducerRecord::new(topic.into(), format!("{name} {number}"));
            record.key = Some(name.to_owned().into());
            drop(producer.send(record).await.unwrap());
        }
        let mut offsets = GroupOffsets::new(name);
        offsets.set("input", 0, Offset(number));
        producer.send_offsets(&offsets).await.unwrap();
        producer.commit().await.unwrap();
    }
}

#[test]
#[ignore = "tests/tier long"]
fn every_point_has_whole_transactions_and_the_offsets_that_they_committed() {
    let (mut site, dir) =
        (TieredCluster::start(3, "log.cleaner.backoff.ms=200"), scratch("points-"));
    site.create(&[2], TIERED_TOPIC);
    audit::create(
        &mut site.cluster,
        "table",
        &[3],
        &TABLE.replace("segment.ms=20", "segment.ms=500"),
    );
    site.cluster.create_topic("input", 1, 1, &TIERED);
    std::fs::write(dir.path().join("input"), lines(0..INPUT_LINES)).unwrap();
    site.cluster.output(&format!("produce input {}/input", dir.path().display()));
    let (names, is_over, bootstrap) =
        (["a", "b", "c", "d"], AtomicBool::new(false), site.cluster.bootstrap());
    let buckets: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| {
            block_on(futures::future::join_all(names.map(|name| count(&bootstrap, name, &is_over))))
        });
        let next = |_| {
            let last = site.point()["id"].clone();
            eventually("another point", || {
                Some(site.point()).filter(|it| it["id"] != last && it["groups"][3].is_object())
            });
            site.s3.objects()
        };
        let buckets = (0..5).map(next).collect();
        is_over.store(true, Ordering::SeqCst);
        buckets
    });
    drop(site);
    for objects in buckets {
        let (site, _) = TieredCluster::restored_from(objects, "");
        let (log, table) = (values(&site, "t"), values(&site, "table"));
        for name in names {
            let committed = block_on(async {
                Admin::new(native::connect(&site.cluster.bootstrap(), LIMIT).await)
                    .committed(name)
                    .await
            });
            let offset = committed.unwrap().values().next().unwrap().offset.0;
            let expected = Vec::from_iter((1..=offset).map(|it| format!("{name} {it}")));
            assert_eq!(
                Vec::from_iter(log.iter().filter(|it| it.starts_with(name)).cloned()),
                expected
            );
            assert_eq!(table.iter().rfind(|it| it.starts_with(name)), expected.last());
        }
    }
}

pub(super) fn set(site: &TieredCluster, key: &str, value: Option<&str>) -> i64 {
    site.send_to(0, audit::record(now_ms(), key, value).build()) + 1
}

pub(super) fn records(site: &TieredCluster, topic: &str) -> Vec<Value> {
    let text = site.cluster.output(&format!("consume {topic} --from-beginning -e -q -o jsonl"));
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// `key=value …`, without the key `filler`.
pub(super) fn table(site: &TieredCluster, topic: &str) -> String {
    let latest: BTreeMap<_, _> = records(site, topic)
        .into_iter()
        .map(|it| (it["key"].as_str().unwrap().to_owned(), it["value"].clone()))
        .collect();
    let pairs = latest
        .iter()
        .filter(|it| it.0 != "filler")
        .filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    Vec::from_iter(pairs).join(" ")
}

#[test]
#[ignore = "tests/tier long"]
fn a_table_returns_as_of_the_point_although_it_is_overwritten_during_the_copy() {
    let mut site = TieredCluster::start(1, "log.cleaner.backoff.ms=20");
    site.create(&[1], TABLE);
    wait_for_point(&site, "t", set(&site, "first", Some("kept")));
    // The copy reads the last manifest before the log.
    let copying = site.when(|it| it.method == "GET" && it.key.contains("/points/"), Action::Hang);
    let end = set(&site, "key", Some("old"));
    copying.wait_for(1);
    for _ in 0..20 {
        set(&site, "key", Some("new"));
        std::thread::sleep(std::time::Duration::from_millis(30));
    }
    let is_later = |name: &str| name.contains("/points/") && !name.contains("00002-");
    site.when(move |it| it.method == "PUT" && is_later(&it.key), Action::Status(403));
    wait_for_point(&site, "t", end);
    assert_eq!(table(&site.restored("").0, "t"), "first=kept key=old");
}

#[test]
#[ignore = "tests/tier long"]
fn a_snapshot_outlasts_expired_tombstones_a_failover_damage_a_wrong_retention_and_its_topic() {
    let mut site = TieredCluster::start(3, "log.cleaner.backoff.ms=20");
    site.create(&[1, 2, 3], TABLE);
    set(&site, "kept", Some("1"));
    wait_for_point(&site, "t", set(&site, "erased", Some("secret")));
    site.when(|it| is_put(it, "/points/"), Action::Status(403));
    set(&site, "erased", None);
    eventually("the tombstone's expiry", || {
        set(&site, "filler", Some(""));
        records(&site, "t").iter().all(|it| it["key"] != "erased").then_some(())
    });
    site.heal();
    site.crash_and_restart(1);
    wait_for_point(&site, "t", set(&site, "later", Some("2")));
    assert_eq!(table(&site.restored("").0, "t"), "kept=1 later=2");
    eventually("the erasure", || {
        site.objects(".data")
            .iter()
            .all(|it| !it.1.windows(6).any(|it| it == b"secret"))
            .then_some(())
    });

    let corrupted = site.objects(".data");
    corrupted.iter().for_each(|(name, bytes)| site.s3.put(name, vec![0; bytes.len()].into()));
    eventually("a new snapshot", || {
        site.cluster
            .command(&["cluster", "verify", "t"])
            .ok()
            .filter(|_| site.objects(&corrupted[0].0).is_empty())
    });
    site.cluster.output("cluster config set purlin.remote.delete.grace.ms=3600000");
    let before = now_ms();
    site.alter("cleanup.policy=delete retention.ms=1");
    site.wait_for(EARLIEST, site.offset(-1));
    site.alter("retention.ms=-1");
    wait_for_point(&site, "t", set(&site, "last", Some("3")));
    site.cluster.output("topic delete t");
    eventually("a point without it", || {
        site.point()["topics"].as_object().filter(|it| it.is_empty()).map(drop)
    });
    for (at, expected) in [(before, "kept=1 later=2"), (now_ms(), "last=3")] {
        let flags =
            format!("--at {at} --topic t --as t{at} -c purlin.remote.snapshot.enable=false");
        site.with_keys(&format!("cluster restore s3://bucket/prod {flags}"));
        assert_eq!(table(&site, &format!("t{at}")), expected);
    }
    site.cluster.output("cluster config set purlin.remote.delete.grace.ms=1");
    eventually("the end of the grace period", || site.objects("/points/").is_empty().then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn records_that_a_group_purged_after_the_point_return_and_later_plain_ones_stay() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..6);
    site.cluster.output("group seek readers --topic t --to 2");
    eventually("a point with the group", || site.point()["groups"][0].as_object().map(drop));
    stop_points(&site);
    site.write(6..9);
    site.wait_tiered(9);
    site.cluster.output("topic delete-records t --before 7");
    site.write(9..15);
    site.wait_tiered(15);
    eventually("the last head", || {
        (site.restored("").0.numbers("t") == Vec::from_iter(2..15)).then_some(())
    });
    let (strict, report) = site.restored("--later none");
    strict.assert_log(2..6);
    assert!(report["warnings"].to_string().contains("are back"), "{report}");
    site.objects("/retired/").iter().for_each(|(name, _)| site.s3.remove(name));
    assert!(site.restored("").1["warnings"].to_string().contains("groups skip records"));
}

// CI has this in `records_that_a_group_purged_after_the_point_return_and_later_plain_ones_stay` and
// `a_group_that_was_behind_the_log_start_at_the_point_gets_what_it_read_afterwards`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_group_that_was_caught_up_gets_all_that_retention_has_deleted_since_the_point() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(&[1], &format!("{TIERED_TOPIC} retention.bytes=4000"));
    site.write(0..3);
    site.cluster.output("group seek readers --topic t --to 3");
    eventually("a point with the group", || site.point()["groups"][0].as_object().map(drop));
    stop_points(&site);
    for end in [12, 21, 30] {
        site.write(end - 9..end);
        site.wait_tiered(end);
        site.wait_for(EARLIEST, end - 8);
    }
    let read =
        |site: TieredCluster| site.cluster.output("consume t -g readers -e -q").lines().count();
    eventually("the last head", || (read(site.restored("").0) == 27).then_some(()));
    site.objects("/retired/").iter().skip(1).for_each(|(name, _)| site.s3.remove(name));
    assert!(site.restored("").1["warnings"].to_string().contains("groups skip records"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_snapshot_repairs_its_sole_replica_and_outlasts_the_loss_of_that() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(
        &[1],
        "cleanup.policy=compact purlin.remote.snapshot.enable=true segment.bytes=4096",
    );
    site.write(0..12);
    assert!(site.cluster.node(1).terminate().success());
    let folder = site.cluster.node(1).data().join("logs/t-0");
    let segment = folder.join(format!("{:020}.log", 3));
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[1500] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    site.cluster.restart(1);
    site.assert_log(0..12);

    assert!(site.cluster.node(1).terminate().success());
    std::fs::remove_dir_all(folder).unwrap();
    site.cluster.restart(1);
    wait_for_point(&site, "t", set(&site, "later", Some("1")));
    let warnings = site.restored("--dry-run").1["warnings"].to_string();
    let advice =
        warnings.split_once("to load it: purlin ").unwrap().1.split_once("NAME").unwrap().0;
    site.wait_for_finding(advice);
    site.cluster.wait_for_code("snapshot_last_copy");
    site.with_keys(&format!("{advice}back"));
    assert_eq!(site.numbers("back"), Vec::from_iter(0..12));
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_needs_no_head_and_no_manifest_of_a_snapshot_and_a_lost_catalog_is_written_again() {
    for (configs, lost) in [
        ("purlin.remote.snapshot.enable=true", ".index"),
        ("remote.storage.enable=true", "/heads/"),
    ] {
        let mut site = TieredCluster::start(1, "");
        site.create(&[1], configs);
        site.write(0..6);
        wait_for_point(&site, "t", 6);
        let remove = |site: &TieredCluster, part| {
            site.objects(part).iter().for_each(|(name, _)| site.s3.remove(name))
        };
        remove(&site, "/catalog/");
        site.cluster.output("cluster verify");
        wait_for_point(&site, "t", 6);
        remove(&site, lost);
        site.restored("").0.assert_log(0..6);
        assert!(
            site.cluster.command(&["cluster", "verify"]).is_err() || !site.objects(lost).is_empty()
        );
        eventually("the repair", || site.objects(lost).pop());
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_says_why_its_point_is_old() {
    let mut site = TieredCluster::start(3, "");
    site.create(&[3], TIERED_TOPIC);
    for id in [3, 2] {
        assert!(site.cluster.node(id).terminate().success());
    }
    let warnings = site.restored("--dry-run").1["warnings"].to_string();
    assert!(warnings.contains("later restore points failed: t-0 has no leader"), "{warnings}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_catalog_and_a_point_that_fail_for_a_minute_are_reported() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    site.write(0..3);
    wait_for_point(&site, "t", 3);
    site.when(|it| is_put(it, ""), Action::Status(403));
    site.write(3..6);
    site.alter("retention.ms=-1");
    site.cluster.node(1).wait_for_code("remote_catalog_stale");
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    site.cluster.node(1).wait_for_code("restore_point_stale");
    site.heal();
    for code in ["remote_catalog_stale", "restore_point_stale"] {
        site.cluster.node(1).wait_for_no_code(code);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_bucket_that_is_copied_long_after_it_was_listed_restores() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(&[1], TIERED_TOPIC);
    let write = |end| {
        site.write(end - 3..end);
        wait_for_point(&site, "t", end);
    };
    [3, 6].into_iter().for_each(write);
    let listed = site.s3.objects();
    [9, 12, 15].into_iter().for_each(write);
    site.cluster.node(1).kill_nine();
    site.s3
        .objects()
        .keys()
        .filter(|it| !listed.contains_key(*it))
        .for_each(|it| site.s3.remove(it));
    site.restored("").0.assert_log(0..6);
}

#[test]
#[ignore = "tests/tier long"]
fn a_group_that_was_behind_the_log_start_at_the_point_gets_what_it_read_afterwards() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms");
    site.create(&[1], TIERED_TOPIC);
    audit::create(&mut site.cluster, "table", &[1], TABLE);
    site.write(0..6);
    site.cluster.output("group seek readers --topic t --to 1");
    site.cluster.output("topic delete-records t --before 2");
    site.write(6..9);
    wait_for_point(&site, "t", 9);
    site.when(|it| is_put(it, "/points/"), Action::Status(403));
    Transactional::start(&site.cluster, "blocks points").write(&site.cluster, "table", "key", None);
    site.cluster.output("group seek readers --topic t --to 8");
    site.cluster.output("topic delete-records t --before 8");
    assert!(site.cluster.node(1).terminate().success());
    assert_eq!(site.restored("").0.cluster.output("consume t -g readers -e -q").lines().count(), 7);
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_does_not_resume_across_transactions_of_its_source() {
    let mut source = TieredCluster::start(1, "");
    source.create(&[1], TIERED_TOPIC);
    source.write(0..3);
    wait_for_point(&source, "t", 3);
    let (target, report) = source.restored("");
    // As a restore leaves it when it is killed before the end.
    let id = source.point()["topics"].as_object().unwrap().keys().next().unwrap().clone();
    target
        .alter(&format!("purlin.restore=tier:{}:{id}", report["source_cluster"].as_str().unwrap()));
    let mut producer = Transactional::start(&source.cluster, "writer");
    producer.write(&source.cluster, "t", "key", Some("value"));
    producer.end(&source.cluster, true);
    wait_for_point(&source, "t", 5);
    source.s3.objects().into_iter().for_each(|(name, bytes)| target.s3.put(&name, bytes));
    let mut again =
        purlin_at(&target.cluster.bootstrap(), &["cluster", "restore", "s3://bucket/prod"]);
    let refused = finish(again.envs(target.s3.variables("operator-key")));
    assert!(
        refused.code == 1 && refused.all().contains("'t', with transactions"),
        "{}",
        refused.all()
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_leaderless_topic_holds_back_only_what_its_transactions_tie_to_it() {
    let mut site = TieredCluster::start(3, "offsets.topic.num.partitions=1");
    let keeper = site.cluster.controller().expect("a controller");
    let lost = keeper % 3 + 1;
    site.create(&[lost], TIERED_TOPIC);
    for topic in ["tied", "free"] {
        audit::create(&mut site.cluster, topic, &[keeper], TABLE);
    }
    let [mut one, mut other] = ["one", "other"].map(|it| Transactional::start(&site.cluster, it));
    for topic in ["tied", "t"] {
        one.write(&site.cluster, topic, "key", Some("both"));
    }
    wait_for_point(&site, "t", 1);
    assert!(site.cluster.node(lost).terminate().success());
    site.wait_for_leader(None);
    // This commit gets only one of its markers.
    one.end(&site.cluster, true);
    eventually("the marker", || values(&site, "tied").pop());
    site.cluster.output("group seek behind --topic tied --to 2");
    site.cluster.output("group seek readers --topic free --to 0");
    other.write(&site.cluster, "free", "key", Some("alone"));
    other.end(&site.cluster, true);
    wait_for_point(&site, "free", 2);
    let all = |site: &TieredCluster| ["t", "tied", "free"].map(|it| values(site, it).concat());
    let (restored, report) = site.restored("");
    assert_eq!(all(&restored), ["", "", "alone"]);
    let warnings = report["warnings"].to_string();
    let parts = ["t-0 has no leader", "'tied'", "the groups 'behind'\""];
    assert!(parts.iter().all(|it| warnings.contains(it)), "{warnings}");

    site.cluster.restart(lost);
    wait_for_point(&site, "t", 2);
    let (restored, report) = site.restored("");
    assert_eq!(all(&restored), ["both", "both", "alone"]);
    assert!(!report["warnings"].to_string().contains("holds back"), "{report}");
}

// CI has this in `a_topic_that_is_not_saved_holds_back_its_transactions_but_not_its_readers` and
// `a_leaderless_topic_holds_back_only_what_its_transactions_tie_to_it`.
#[test]
#[ignore = "tests/tier long"]
fn soak_points_go_on_beside_a_commit_that_waits_for_a_topic_that_is_not_saved() {
    let mut site = TieredCluster::start(3, "offsets.topic.num.partitions=1");
    let keeper = site.cluster.controller().expect("a controller");
    let lost = keeper % 3 + 1;
    site.create(&[lost], "");
    for topic in ["tied", "free"] {
        audit::create(&mut site.cluster, topic, &[keeper], TABLE);
    }
    let mut producer = Transactional::start(&site.cluster, "id");
    for topic in ["tied", "t"] {
        producer.write(&site.cluster, topic, "key", Some("both"));
    }
    wait_for_point(&site, "tied", 1);
    assert!(site.cluster.node(lost).terminate().success());
    site.wait_for_leader(None);
    producer.end(&site.cluster, true);
    eventually("the marker", || values(&site, "tied").pop());
    let mut other = Transactional::start(&site.cluster, "other");
    other.write(&site.cluster, "free", "key", Some("alone"));
    other.end(&site.cluster, true);
    // An undo asks for a point, which ends the rest after the failed cut.
    let undo = "cluster restore s3://bucket/prod --at now -t free --as copy --dry-run";
    eventually("a point", || site.try_with_keys(undo).ok());
    wait_for_point(&site, "free", 2);
    let (restored, _) = site.restored("");
    assert_eq!(["tied", "free"].map(|it| values(&restored, it).concat()), ["", "alone"]);
}

// CI has this in `a_leaderless_topic_holds_back_only_what_its_transactions_tie_to_it` and
// `points_go_on_while_large_topics_upload_over_a_slow_link`.
#[test]
#[ignore = "tests/tier long"]
fn soak_points_go_on_without_a_topic_whose_uploads_keep_failing() {
    let mut site = TieredCluster::start(1, "purlin.remote.upload.interval.ms=1000");
    site.create(&[1], TABLE);
    site.cluster.create_topic("free", 1, 1, &TIERED);
    wait_for_point(&site, "t", set(&site, "key", Some("old")));
    site.when(|it| is_put(it, "/points/"), Action::Status(403));
    let end = set(&site, "key", Some("new"));
    site.cluster.produce("free", "line\n");
    wait_for_point(&site, "free", 1);
    assert_eq!(table(&site.restored("").0, "t"), "key=old");
    site.heal();
    wait_for_point(&site, "t", end);
}

/// Each large topic has more partitions than may upload at once, and needs over two minutes.
#[test]
#[ignore = "tests/tier long"]
fn points_go_on_while_large_topics_upload_over_a_slow_link() {
    const QUOTA: &str = "remote.log.manager.copy.max.bytes.per.second";
    const LINES: usize = 2_000;
    let site = TieredCluster::start(1, "offsets.topic.num.partitions=1");
    let fill = |topic: &str| {
        let input = tempfile::NamedTempFile::new().unwrap();
        let lines = (0..LINES).map(|number| format!("{number},<<{number:08}>>{:990}\n", ""));
        std::fs::write(&input, lines.collect::<String>()).unwrap();
        site.cluster.output(&format!("produce {topic} -K , {}", input.path().display()));
    };
    // Points have had the table while it was empty, but never the history.
    site.cluster.create_topic("history", 70, 1, &[]);
    site.cluster.create_topic("table", 20, 1, &[("purlin.remote.snapshot.enable", "true")]);
    site.cluster.create_topic("small", 1, 1, &TIERED);
    fill("history");
    site.cluster.produce("small", "first\n");
    wait_for_point(&site, "small", 1);
    site.cluster.output(&format!("cluster config set {QUOTA}=30000"));
    site.cluster.output("topic alter history -c remote.storage.enable=true");
    fill("table");
    // A point may have begun between the two changes, so each topic can take one wait.
    Wait::up_to(2 * LIMIT).until("a point without the table", || site.point()["lag"].is_object());
    site.cluster.produce("small", "second\n");
    site.cluster.output("group seek readers --topic small --to 1");
    eventually("the group", || site.point()["groups"][0].as_object().map(drop));
    wait_for_point(&site, "small", 2);
    let (restored, report) = site.restored("");
    assert_eq!(restored.cluster.output("consume small -g readers -e -q"), "second\n");
    assert!(report["warnings"].to_string().contains("still uploading a backlog"), "{report}");

    // The history shares the quota, and may have used all of it so far.
    Wait::up_to(2 * LIMIT).until("a part of the table", || !site.objects("/points/").is_empty());
    let begun = site.objects("/points/");
    site.cluster.output(&format!("cluster config set {QUOTA}=1000000000"));
    eventually("a point with all", || {
        let point = site.point();
        let is_saved = |topic: &Value| topic["partitions"][0].is_object();
        (point["topics"].as_object()?.values().filter(|topic| is_saved(topic)).count() == 3
            && point["lag"].is_null())
        .then_some(())
    });
    let (restored, _) = site.restored("");
    assert_eq!(["history", "table"].map(|topic| values(&restored, topic).len()), [LINES; 2]);
    // The topic snapshot was neither begun again, nor swept as an orphan.
    assert_eq!(site.stored().len(), 2 * LINES);
    let kept = site.s3.objects();
    assert!(!begun.is_empty());
    for (name, _) in &begun {
        assert!(kept.contains_key(name), "{name} was deleted");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_group_that_is_newer_than_the_point_is_named() {
    let mut site = TieredCluster::start(1, "offsets.topic.num.partitions=1");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..3);
    site.cluster.create_topic("known", 1, 1, &TIERED);
    site.cluster.produce("known", "unread\n");
    site.cluster.output("group seek new --topic known --to 0");
    site.cluster.output("group seek old --topic t --to latest");
    eventually("a point with the groups", || site.point()["groups"][1].as_object().map(drop));
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    site.write(3..4);
    site.cluster.output("group seek new --topic t --to latest");
    eventually("the group in the catalog", || {
        site.objects("/catalog/")
            .pop()
            .filter(|it| String::from_utf8_lossy(&it.1).contains("\"offset\":4"))
    });
    let (restored, report) = site.restored("");
    let advice = "group seek new --topic t:0 --to latest";
    assert!(report["warnings"].to_string().contains(advice), "{report}");
    assert_eq!(report["tier"]["replaying_groups"], serde_json::json!({"new": {"t": [0]}}));
    restored.cluster.output(advice);
    assert_eq!(restored.cluster.output("consume t -g new -e -q"), "");
}

#[test]
#[ignore = "tests/tier long"]
fn commits_write_nothing_without_a_saved_topic_and_points_do_not_repeat_the_schemas() {
    const SCHEMA_BYTES: usize = 300_000;
    let settings = "purlin.remote.delete.grace.ms offsets.topic.num.partitions=1 \
        purlin.schema.registry.listener=127.0.0.1:0";
    let (mut site, dir) = (TieredCluster::start(1, settings), scratch("points-"));
    let doc = "x".repeat(SCHEMA_BYTES);
    let schema = serde_json::json!({"type": "record", "name": "R", "doc": doc, "fields": []});
    let path = dir.path().join("large.avsc");
    std::fs::write(&path, schema.to_string()).unwrap();
    site.cluster.output(&format!("schema register large {}", path.display()));
    site.create(&[1], "");
    site.write(0..10);
    let commit =
        |offset| site.cluster.output(&format!("group seek readers --topic t --to {offset}"));
    commit(0);
    eventually("the group in the catalog", || {
        site.objects("/catalog/")
            .pop()
            .filter(|it| String::from_utf8_lossy(&it.1).contains("readers"))
    });
    let puts = site.when(|it| is_put(it, "/catalog/") || is_put(it, "/points/"), Action::Serve);
    for offset in 1..10 {
        commit(offset);
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    // The point that follows the topic's creation may be late.
    assert!(puts.count() <= 1, "{} PUTs", puts.count());

    site.alter("remote.storage.enable=true");
    site.crash_and_restart(1);
    for end in 11..14 {
        site.write(end - 1..end);
        wait_for_point(&site, "t", end);
    }
    let large =
        || Vec::from_iter(site.objects("").into_iter().filter(|it| it.1.len() > SCHEMA_BYTES));
    assert_eq!(large().len(), 2, "the part and its spare");
    site.s3.remove(&large()[0].0);
    let (restored, report) = site.restored("");
    assert_eq!(report["schemas"], 1);
    assert_eq!(restored.cluster.output("consume t -g readers -e -q").lines().count(), 4);
    site.s3.remove(&large()[0].0);
    site.cluster.output("cluster verify");
    eventually("both again", || (large().len() == 2).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_from_the_bucket_brings_memberships_back() {
    let site = TieredCluster::start(1, "");
    site.cluster.output("topic create t -p 1 -c remote.storage.enable=true");
    site.cluster.output("user group add devs ann");
    eventually("the catalog", || {
        let newest = site.objects("/catalog/").pop()?.1;
        let catalog: Value =
            serde_json::from_str(str::from_utf8(&newest).ok()?.split_once('\n')?.1).ok()?;
        (catalog["requires"] == serde_json::json!(["memberships"])).then_some(())
    });
    let restored = site.restored("").0.cluster.json("user group list");
    assert_eq!(restored, serde_json::json!([{"group": "devs", "user": "ann"}]));
}
