//! `cluster restore --at` and `--list`: what was asked for returns, or the command says what does not.

use super::points::{TABLE, records, set, table, wait_for_point};
use super::s3::Action;
use super::tiered_cluster::{EARLIEST, PENDING, TIERED_TOPIC, TieredCluster, is_get, is_put};
use crate::audit::{self, Transactional};
use crate::common::commands::{finish, purlin_at};
use crate::common::now_ms;
use crate::common::wait::eventually;
use serde_json::{Value, json};

const RESTORE: &str = "cluster restore s3://bucket/prod";
const GRACE: &str = "purlin.remote.delete.grace.ms";
const SAVED: &str = "purlin.remote.snapshot.enable=true";
pub(super) const SNAPSHOTS_UNSET: &str = "-d purlin.remote.snapshot.enable";
pub(super) const TIER_OFF: &str =
    "-c remote.storage.enable=false -c remote.log.delete.on.disable=true";
const DEFAULTS: &str = "purlin.remote.delete.grace.ms purlin.remote.upload.interval.ms";

/// A time that nothing before or after the call shares.
fn moment() -> i64 {
    let after = |time| eventually("a later time", || Some(now_ms()).filter(|it| *it > time));
    let time = after(now_ms());
    after(time);
    time
}

fn report(site: &TieredCluster, flags: &str) -> Value {
    serde_json::from_str(&site.with_keys(&format!("{RESTORE} -o json {flags}"))).expect("JSON")
}

fn table_at(site: &TieredCluster, at: i64) -> String {
    report(site, &format!("--at {at} -t t --as t{at} -c purlin.remote.snapshot.enable=false"));
    table(site, &format!("t{at}"))
}

/// Returns the message.
fn assert_refused(site: &TieredCluster, flags: &str, cause: &str) -> String {
    let line = format!("{RESTORE} {flags}");
    let mut command = purlin_at(&site.cluster.bootstrap(), &Vec::from_iter(line.split(' ')));
    let ended = finish(command.envs(site.s3.variables("operator-key")));
    assert!(ended.code == 1 && ended.all().contains(cause), "{}", ended.all());
    ended.all()
}

/// A clean stop takes a point, and the next keeper knows only the bucket.
fn restart(site: &mut TieredCluster) {
    assert!(site.cluster.node(1).terminate().success());
    site.cluster.restart(1);
}

fn compact_away(site: &TieredCluster, value: &str) {
    eventually("compaction", || {
        set(site, "filler", Some(""));
        records(site, "t").iter().all(|it| it["value"] != value).then_some(())
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_table_returns_after_a_wrong_policy_that_was_reverted_between_two_points() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], TABLE);
    set(&site, "a", Some("1"));
    let end = set(&site, "b", Some("2"));
    restart(&mut site);
    let last = site.point()["id"].clone();
    let before = moment();
    site.cluster.output("topic create other -p 1");
    eventually("the next keeper's point", || (site.point()["id"] != last).then_some(()));
    site.alter("cleanup.policy=delete retention.ms=1");
    site.wait_for(EARLIEST, end);
    site.alter("cleanup.policy=compact retention.ms=604800000");
    set(&site, "c", Some("3"));
    restart(&mut site);
    assert_eq!(table_at(&site, before), "a=1 b=2");
    assert_eq!(table_at(&site, moment()), "c=3");
}

#[test]
#[ignore = "tests/tier long"]
fn compaction_that_no_point_saw_is_not_passed_off_as_a_whole_log() {
    let mut site = TieredCluster::start(1, &format!("{DEFAULTS} log.cleaner.backoff.ms=20"));
    site.create(&[1], &TABLE.replace("policy=compact", "policy=delete"));
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    set(&site, "key", Some("first"));
    let before = moment();
    set(&site, "key", Some("second"));
    site.alter("cleanup.policy=compact");
    compact_away(&site, "first");
    site.alter("cleanup.policy=delete");
    let after = moment();
    site.heal();
    for time in [format!("{before}"), format!("{before} --later all"), format!("{after}")] {
        assert_refused(&site, &format!("--at {time} -t t --as no"), "were compacted");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn an_undo_downloads_a_saved_log_once() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], SAVED);
    let before = moment();
    site.write(0..3);
    site.cluster.output("topic delete t");
    let objects = site.objects(".data").len();
    let downloads = site.when(|it| is_get(it, ".data"), Action::Serve);
    report(&site, &format!("--at {before} -t t --as back"));
    assert_eq!((downloads.count(), site.numbers("back")), (objects, vec![0, 1, 2]));
}

/// Uploads three records to a new `t`, and writes a fourth after `topic alter` with these flags.
/// Returns the flags of a restore into `back`.
fn write_past_the_bucket(site: &mut TieredCluster, configs: &str, flags: &str) -> String {
    site.create(&[1], configs);
    let before = moment();
    site.write(0..3);
    wait_for_point(site, "t", 3);
    site.cluster.output(&format!("topic alter t {flags}"));
    site.write(3..4);
    format!("--at {before} -t t --as back")
}

#[test]
#[ignore = "tests/tier long"]
fn an_earlier_tier_or_snapshot_is_not_passed_off_as_all_of_a_deleted_topic() {
    for (configs, off) in [(TIERED_TOPIC, TIER_OFF), (SAVED, SNAPSHOTS_UNSET)] {
        let mut site = TieredCluster::start(1, GRACE);
        let flags = write_past_the_bucket(&mut site, configs, off);
        site.cluster.output("topic delete t");
        assert!(!site.cluster.output("cluster health -o json").contains("remote_deletion_unsaved"));
        assert_refused(&site, &flags, "no longer saved");
        report(&site, &format!("{flags} --allow-missing"));
        assert_eq!(site.numbers("back"), [0, 1, 2]);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_topic_that_was_emptied_unsaved_and_then_deleted_names_its_last_offsets() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], &format!("{SAVED} cleanup.policy=compact,delete"));
    site.write(0..3);
    site.cluster.output("topic delete-records t --before 3");
    site.cluster.output(&format!("topic alter t {SNAPSHOTS_UNSET}"));
    site.write(3..4);
    let (flags, gone) =
        (format!("--at {} -t t --as no", moment()), "t-0 offsets 3 to 3 (their grace");
    site.cluster.output("topic delete-records t --before 4");
    assert_refused(&site, &flags, gone);
    site.alter(SAVED);
    site.cluster.output("topic delete t");
    assert_refused(&site, &flags, gone);
}

#[test]
#[ignore = "tests/tier long"]
fn a_snapshot_that_outlasts_the_record_of_an_unsaved_deletion_is_not_passed_off_as_whole() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], SAVED);
    site.write(0..3);
    site.cluster.output("topic delete-records t --before 1");
    // Without a new point, the last one cannot expire.
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    audit::create(&mut site.cluster, "other", &[1], SAVED);
    site.cluster.produce("other", "line\n");
    site.write(3..4);
    super::deletions::delete_within(&site, 1_000);
    site.cluster.output(&format!("cluster config set {GRACE}=1"));
    eventually("the end of the grace period", || {
        let refusal = assert_refused(&site, "--at now -t t --as no", "records are missing");
        refusal.contains("its grace period is over").then_some(())
    });
}

#[test]
#[ignore = "tests/tier long"]
fn an_undo_during_an_outage_does_not_trust_the_outdated_catalog() {
    let mut site = TieredCluster::start(1, GRACE);
    let flags = write_past_the_bucket(&mut site, TIERED_TOPIC, "-c remote.copy.lag.ms=3600000");
    site.when(|it| is_put(it, ""), Action::Status(403));
    site.write(4..5);
    super::deletions::delete_within(&site, 1_000);
    site.create(&[1], TIERED_TOPIC);
    let refusal = assert_refused(&site, "--at now -t t --as no", "its deletion yet");
    assert!(refusal.contains("its creation yet"), "{refusal}");
    site.heal();
    assert_refused(&site, &flags, "before its last records were uploaded");
}

#[test]
#[ignore = "tests/tier long"]
fn a_topic_that_a_client_recreated_hides_the_deleted_one_only_in_its_own_time() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], TABLE);
    set(&site, "key", Some("earlier"));
    site.cluster.output("topic delete t");
    site.create(&[1], "");
    set(&site, "key", Some("later"));
    let during = moment();
    site.cluster.output("topic delete t");
    assert_refused(&site, &format!("--at {during} -t t --as no"), "another topic of this name");
    assert_eq!(table_at(&site, moment()), "key=earlier");
}

#[test]
#[ignore = "tests/tier long"]
fn an_earlier_topic_is_not_passed_off_as_one_that_was_never_uploaded() {
    let mut site = TieredCluster::start(1, DEFAULTS);
    site.create(&[1], TABLE);
    set(&site, "key", Some("earlier"));
    let earlier = moment();
    site.cluster.output("topic delete t");
    site.when(|it| is_put(it, ""), Action::Status(403));
    site.create(&[1], TABLE);
    set(&site, "key", Some("later"));
    let later = moment();
    super::deletions::delete_within(&site, 1_000);
    site.heal();
    assert_refused(&site, &format!("--at {later} -t t --as no"), "records are missing");
    assert_eq!(table_at(&site, earlier), "key=earlier");
}

#[test]
#[ignore = "tests/tier long"]
fn one_restore_has_all_that_a_wrong_retention_removed_in_several_rounds() {
    for configs in [TIERED_TOPIC, SAVED] {
        let mut site = TieredCluster::start(1, GRACE);
        site.create(&[1], configs);
        let before = moment();
        for end in [3, 6, 9] {
            site.write(end - 3..end);
            wait_for_point(&site, "t", end);
            site.alter("retention.ms=1");
            site.wait_for(EARLIEST, end);
            site.alter("retention.ms=-1");
        }
        site.write(9..11);
        let said = site.with_keys(&format!("{RESTORE} --at {before} -t t --as back"));
        assert_eq!(site.numbers("back"), Vec::from_iter(0..11), "{configs}");
        assert!(said.contains("restore point") && said.ends_with("back   0-10\n"), "{said}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_table_has_its_values_of_the_time_or_the_refusal_names_a_point_that_is_exact() {
    let mut site = TieredCluster::start(1, &format!("{DEFAULTS} log.cleaner.backoff.ms=20"));
    site.create(&[1], &format!("{TABLE} min.compaction.lag.ms=3600000"));
    let times = ["good", "better", "bad"].map(|value| {
        set(&site, "key", Some(value));
        moment()
    });
    restart(&mut site);
    assert_eq!(table_at(&site, times[0]), "key=good");
    site.alter("min.compaction.lag.ms=0");
    compact_away(&site, "better");
    assert_eq!(table_at(&site, times[1]), "key=better");

    // No point sees this value.
    site.when(|it| is_put(it, ".data"), Action::Status(403));
    set(&site, "key", Some("brief"));
    let during = moment();
    set(&site, "key", Some("last"));
    compact_away(&site, "brief");
    assert_refused(&site, &format!("--at {during} -t t --as no"), "they are not uploaded");
    site.heal();
    let refusal = assert_refused(&site, &format!("--at {during} -t t --as no"), "were compacted");
    let advised = refusal.split_once("--at ").unwrap().1.split(' ').next().unwrap();
    assert_eq!(table_at(&site, advised.parse().unwrap()), "key=bad");

    // A release that processes old events again writes their times.
    let before = moment();
    site.send_to(0, audit::record(before - 3_600_000, "key", Some("replayed")).build());
    assert_refused(&site, &format!("--at {before} -t t --as no"), "timestamps do not tell");
    report(&site, &format!("--at {before} -t t --as rest --allow-missing"));
    assert_eq!(table(&site, "rest"), "key=last");
}

#[test]
#[ignore = "tests/tier long"]
fn a_time_before_the_grace_period_fails_and_names_the_offsets_although_the_period_was_raised() {
    let mut site = TieredCluster::start(1, &format!("{GRACE}=500"));
    site.create(&[1], TIERED_TOPIC);
    // No object has records from both sides of the deletion.
    for (start, end) in [(0, 9), (9, 12)] {
        site.write(start..end);
        wait_for_point(&site, "t", end);
    }
    let before = moment();
    site.cluster.output("topic delete-records t --before 9");
    eventually("the end of the grace period", || (site.stored().first() > Some(&0)).then_some(()));
    site.cluster.output(&format!("cluster config set {GRACE}=1d"));

    let flags = format!("--at {before} -t t --as back");
    for dry_run in ["", " --dry-run"] {
        assert_refused(&site, &format!("{flags}{dry_run}"), "missing: t-0 offsets 0 to 8 (");
    }
    let rest = report(&site, &format!("{flags} --allow-missing"));
    assert_eq!(rest["tier"]["missing"][0]["end"], 9, "{rest}");
    assert_eq!(rest["offsets"], json!([{"topic": "back", "partition": 0, "start": 9, "end": 12}]));
    assert_eq!(site.numbers("back"), [9, 10, 11]);
    // What was deleted before the time is not missing.
    assert_eq!(report(&site, "--at now -t t --as today")["tier"]["missing"], json!([]));

    site.cluster.output("topic create local -p 1");
    assert_refused(&site, "--at now -t local --as no", "no tier and no snapshots");
}

#[test]
#[ignore = "tests/tier long"]
fn a_lost_object_is_named_and_the_rest_shows_no_aborted_record() {
    let mut site = TieredCluster::start(1, GRACE);
    site.create(&[1], SAVED);
    let (before, mut producer) = (moment(), Transactional::start(&site.cluster, "writer"));
    let remove_upto = |end| {
        wait_for_point(&site, "t", end);
        site.cluster.output(&format!("topic delete-records t --before {end}"));
    };
    producer.write(&site.cluster, "t", "key", Some("aborted"));
    remove_upto(1);
    let first = site.objects(".data");
    producer.end(&site.cluster, false);
    remove_upto(2);
    let second = site.objects(".data").into_iter().filter(|it| !first.contains(it));
    second.for_each(|(name, _)| site.s3.remove(&name));
    producer.write(&site.cluster, "t", "key", Some("committed"));
    producer.end(&site.cluster, true);
    let flags = format!("--at {before} -t t --as back");
    assert_refused(&site, &flags, "t-0 offsets 1 to 1");
    report(&site, &format!("{flags} --allow-missing"));
    assert_eq!(audit::committed(&site.cluster, "back"), "committed\n");
}

#[test]
#[ignore = "tests/tier long"]
fn an_interrupted_undo_resumes_although_producers_went_on() {
    let mut site = TieredCluster::start(1, GRACE);
    site.create(&[1], "remote.storage.enable=true");
    site.write(0..3);
    wait_for_point(&site, "t", 3);
    let flags = format!("--at {} -t t --as back", moment());
    site.when(|it| it.method == "GET" && it.key.ends_with(".data"), Action::Status(403));
    assert_refused(&site, &flags, "run this command again");
    site.heal();
    site.write(3..6);
    site.wait_for(PENDING, 6);
    assert_eq!(report(&site, &flags)["resumed"], true);
    assert_eq!(site.numbers("back"), Vec::from_iter(0..6));
}

#[test]
#[ignore = "tests/tier long"]
fn the_listed_times_restore_each_point_and_each_deleted_topic_of_one_name() {
    let mut site = TieredCluster::start(1, GRACE);
    site.create(&[1], TIERED_TOPIC);
    wait_for_point(&site, "t", set(&site, "tiered", Some("0")));
    site.cluster.output("topic delete t");
    site.create(&[1], TABLE);
    set(&site, "a", Some("1"));
    wait_for_point(&site, "t", set(&site, "b", Some("1")));
    wait_for_point(&site, "t", set(&site, "b", Some("2")));
    site.cluster.output("topic delete t");
    site.create(&[1], TABLE);
    let listed = eventually("both deletions", || {
        Some(report(&site, "--list")).filter(|it| it["deleted_topics"][1].is_object())
    });
    let restore = |row: &Value| table_at(&site, row["at_ms"].as_i64().unwrap());
    let deleted = listed["deleted_topics"].as_array().unwrap();
    assert_eq!(Vec::from_iter(deleted.iter().map(restore)), ["tiered=0", "a=1 b=2"]);
    let point = listed["points"].as_array().unwrap().iter().find(|it| it["offsets"] == 2);
    assert_eq!(restore(point.expect("the earlier point")), "a=1 b=1");
    site.cluster.node(1).kill_nine();
    let mut list = crate::common::purlin();
    list.envs(site.s3.variables("operator-key"))
        .args(RESTORE.split(' '))
        .args(["--list", "-t", "t"]);
    assert!(finish(&mut list).all().contains("and 2 deleted topics"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_crash_before_a_point_is_written_hides_nothing_and_later_all_adds_what_was_removed_since() {
    let mut site = TieredCluster::start(1, GRACE);
    site.create(&[1], &TABLE.replace("=compact", "=compact,delete"));
    wait_for_point(&site, "t", set(&site, "a", Some("1")));
    let refused = site.when(|it| is_put(it, "/catalog/"), Action::Status(403));
    set(&site, "b", Some("2"));
    refused.wait_for(1);
    site.cluster.node(1).kill_nine();
    let before = moment();
    site.heal();
    site.cluster.restart(1);
    let end = set(&site, "c", Some("3"));
    wait_for_point(&site, "t", end);
    site.cluster.output(&format!("topic delete-records t --before {end}"));
    let warnings = report(&site, &format!("--at {before} -t t --as then"))["warnings"].to_string();
    assert_eq!(table(&site, "then"), "a=1 b=2");
    assert!(
        warnings.contains("producers' timestamps") && warnings.contains("--later all"),
        "{warnings}"
    );
    report(&site, &format!("--at {before} -t t --as all --later all"));
    assert_eq!(table(&site, "all"), "a=1 b=2 c=3");
}
