//! Repairs between the two tiers, and of the index.

use super::s3::Action;
use super::tiered_cluster::{LOCAL, PENDING, TIERED_TOPIC, TieredCluster, is_get, is_put};
use crate::audit::Transactional;
use crate::common::commands::purlin_at;
use crate::common::scratch;
use crate::common::shell::Guard;
use crate::common::wait::eventually;

/// Twelve records in both tiers, in at least four objects.
fn in_both_tiers(settings: &str) -> TieredCluster {
    let mut site = TieredCluster::start(1, settings);
    site.create(&[1], "remote.storage.enable=true segment.bytes=4096");
    for end in [3, 6, 9, 12] {
        site.write(end - 3..end);
        site.wait_for(PENDING, end);
    }
    site.wait_for_exactly(0..12);
    site
}

// CI has this in `every_replica_shows_one_history` and
// `verify_finds_a_corrupt_object_and_has_it_uploaded_again_while_the_disk_has_it`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_lost_or_truncated_object_is_uploaded_again_by_a_sweep_or_before_its_eviction() {
    let site = in_both_tiers("");
    let (name, bytes) = site.objects(".data").remove(1);
    site.s3.put(&name, bytes.slice(..100));
    site.alter(TIERED_TOPIC);
    site.wait_tiered(12);
    site.assert_log(0..12);

    let site = in_both_tiers("purlin.remote.sweep.interval.ms=300");
    site.s3.remove(&site.objects(".data")[1].0);
    site.wait_for_exactly(0..12);
    site.objects("/heads/").iter().for_each(|(name, _)| site.s3.remove(name));
    site.wait_for_exactly(0..12);
    site.cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_sole_replica_is_repaired_from_the_bucket() {
    let mut site = in_both_tiers("");
    assert!(site.cluster.node(1).terminate().success());
    let segment = site.cluster.node(1).data().join(format!("logs/t-0/{:020}.log", 3));
    let intact = std::fs::read(&segment).unwrap();
    let mut bytes = intact.clone();
    bytes[1500] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    site.cluster.restart(1);
    site.assert_log(0..12);
    site.cluster.wait_healthy();
    assert!(std::fs::read(&segment).unwrap() == intact);
}

#[test]
#[ignore = "tests/tier long"]
fn a_lost_manifest_is_rebuilt_by_its_leader_and_by_a_restore() {
    // With a grace period, earlier manifests are at hand.
    for settings in ["", "purlin.remote.delete.grace.ms"] {
        let mut site = TieredCluster::start(1, settings);
        site.create(&[1], TIERED_TOPIC);
        site.write(0..3);
        site.wait_tiered(3);
        let mut producer = Transactional::start(&site.cluster, "id");
        producer.write(&site.cluster, "t", "key", Some("aborted"));
        site.write(4..9);
        producer.end(&site.cluster, false);
        site.wait_for(PENDING, 10);
        site.write(10..16);
        site.wait_tiered(16);
        let expected = Vec::from_iter((0..3).chain(4..9).chain(10..16));
        let lose_manifest = |site: &mut TieredCluster| {
            assert!(site.cluster.node(1).terminate().success());
            site.s3.remove(&site.objects(".index").pop().unwrap().0);
        };
        lose_manifest(&mut site);
        site.cluster.restart(1);
        assert_eq!(site.numbers("t"), expected);
        site.cluster.wait_healthy();

        lose_manifest(&mut site);
        let site = TieredCluster::start_on(site.s3, 1, "");
        site.with_keys("cluster restore s3://bucket/prod");
        assert_eq!(site.numbers("t"), expected);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_and_health_report_missing_objects() {
    let mut site = in_both_tiers("");
    site.cluster.node(1).kill_nine();
    site.objects(".data").iter().for_each(|(name, _)| site.s3.remove(name));
    let site = TieredCluster::start_on(site.s3, 1, "");
    for flags in ["--dry-run -o json", "-o json"] {
        let line = format!("cluster restore s3://bucket/prod {flags}");
        let report = site.try_with_keys(&line).unwrap_err();
        assert!(report.contains("t-0 are missing between offsets 0 and 12"), "{report}");
    }
    site.with_keys("cluster restore s3://bucket/prod --allow-missing");
    site.wait_for_finding("reads: 0 of 1 partitions");
}

// CI has this in `a_restored_topic_deletes_its_objects_although_it_never_wrote_a_head` and
// `a_restored_topic_that_owns_its_objects_deletes_them_once_tiering_is_off`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_restored_topic_that_owns_its_objects_deletes_them() {
    let mut site = in_both_tiers("");
    site.cluster.node(1).kill_nine();
    let site = TieredCluster::start_on(site.s3, 1, "purlin.remote.delete.grace.ms=500");
    site.with_keys("cluster restore s3://bucket/prod -c purlin.remote.delete.attached=true");
    site.cluster.output("topic delete-records t --before 3");
    eventually("the first deletion", || site.stored().into_iter().eq(3..12).then_some(()));
    site.cluster.output("topic delete t");
    eventually("the second", || site.stored().is_empty().then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_restored_topic_deletes_its_objects_although_it_never_wrote_a_head() {
    let mut site = in_both_tiers("");
    site.cluster.node(1).kill_nine();
    let site = TieredCluster::start_on(site.s3, 1, "");
    let restore = "cluster restore s3://bucket/prod -c purlin.remote.delete.attached=true";
    let own = format!("{}/topics/", site.cluster.nodes()[0].ready().cluster);
    // So it is when a script deletes the topic right after the restore.
    site.when(|request| is_put(request, "/heads/"), Action::Status(403));
    site.with_keys(&format!("{restore} --topic t --as shared"));
    site.cluster.output("topic alter shared -c purlin.remote.delete.attached=false");
    site.cluster.output("topic delete shared");
    eventually("an empty tier", || site.objects(&own).is_empty().then_some(()));
    assert_eq!(site.stored().len(), 12);

    site.with_keys(restore);
    site.cluster.output("topic delete t");
    eventually("an empty tier", || site.objects(&own).is_empty().then_some(()));
    assert_eq!(site.stored(), [0; 0]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_restored_topic_that_owns_its_objects_deletes_them_once_tiering_is_off() {
    let mut site = in_both_tiers("");
    site.cluster.node(1).kill_nine();
    let originals = site.objects(".data");
    let site = TieredCluster::start_on(site.s3, 1, "purlin.remote.sweep.interval.ms=300");
    let set_grace = |ms: u32| {
        site.cluster.output(&format!("cluster config set purlin.remote.delete.grace.ms={ms}"))
    };
    for (name, owns, grace_ms) in [
        ("shared", false, 0),
        ("at-once", true, 0),
        ("later", true, 600_000),
        ("deleted", true, 600_000),
    ] {
        originals.iter().for_each(|(name, bytes)| site.s3.put(name, bytes.clone()));
        set_grace(grace_ms);
        site.with_keys(&format!("cluster restore s3://bucket/prod --topic t --as {name} -c purlin.remote.delete.attached={owns}"));
        site.cluster.output(&format!(
            "topic alter {name} -c remote.storage.enable=false -c remote.log.delete.on.disable=true"
        ));
        if grace_ms > 0 {
            eventually("only a retired head", || {
                (site.objects("/retired/").len() == 1 && site.objects("/heads/").len() == 1)
                    .then_some(())
            });
            assert_eq!(site.stored().len(), 12, "{name}");
            if name == "deleted" {
                site.cluster.output("topic delete deleted");
            }
            set_grace(1);
        }
        let own = format!("{}/topics/", site.cluster.nodes()[0].ready().cluster);
        eventually("an empty tier", || site.objects(&own).is_empty().then_some(()));
        assert_eq!(site.stored().len(), if owns { 0 } else { 12 }, "{name}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn nothing_is_evicted_while_an_empty_bucket_stands_in() {
    let mut site = in_both_tiers("");
    site.alter(TIERED_TOPIC);
    site.wait_tiered(12);
    let (real, clear) = (site.s3.objects(), |site: &TieredCluster| {
        site.s3.objects().keys().for_each(|it| site.s3.remove(it))
    });
    clear(&site);
    site.write(12..21);
    site.wait_for_finding("lost this cluster's marker");
    assert_eq!(site.offset(LOCAL), 9);
    site.cluster.node(1).kill_nine();
    clear(&site);
    real.into_iter().for_each(|(name, bytes)| site.s3.put(&name, bytes));
    site.cluster.restart(1);
    site.wait_tiered(21);
    site.assert_log(0..21);
}

#[test]
#[ignore = "tests/tier long"]
fn verify_finds_a_corrupt_object_and_has_it_uploaded_again_while_the_disk_has_it() {
    let site = in_both_tiers("");
    let corrupt = || {
        let (name, bytes) = site.objects(".data").remove(0);
        site.s3.put(&name, [&bytes[..500], b"!", &bytes[501..]].concat().into());
        site.cluster.output("cluster verify t --no-download");
        let said = site.cluster.command(&["cluster", "verify", "t"]).unwrap_err();
        assert!(said.contains("objects of 1 partition are missing or corrupt"), "{said}");
    };
    assert_eq!(site.cluster.json("cluster verify t")[0]["tier"], "intact");
    corrupt();
    eventually("the repair", || site.cluster.command(&["cluster", "verify"]).ok());
    site.alter(&format!("{TIERED_TOPIC} retention.ms=-1"));
    site.cluster.output("cluster config set purlin.remote.sweep.interval.ms=300");
    site.wait_tiered(12);
    site.wait_for_exactly(0..12);
    site.cluster.output("cluster verify t");
    corrupt();
    site.wait_for_finding("remote records cannot be read");
}

#[test]
#[ignore = "tests/tier long"]
fn commands_say_when_they_wait_for_the_bucket() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.write(0..9);
    site.wait_tiered(9);
    site.when(|_| true, Action::Status(503));
    site.wait_for_finding("reads: 0 of 1 partitions");
    let dir = scratch("waits-");
    for line in [
        "consume t --from-beginning",
        "consume t -g g --from-beginning",
        "cluster backup local",
        "cluster restore s3://bucket/prod",
    ] {
        let (mut command, path) = (
            purlin_at(&site.cluster.bootstrap(), &Vec::from_iter(line.split(' '))),
            dir.path().join("stderr"),
        );
        command
            .envs(site.s3.variables("operator-key"))
            .current_dir(dir.path())
            .stderr(std::fs::File::create(&path).unwrap());
        let _running = Guard(command.spawn().unwrap());
        eventually(line, || {
            std::fs::read_to_string(&path).unwrap().contains("waiting for the bucket").then_some(())
        });
    }
}

#[test]
#[ignore = "tests/tier long"]
fn corrupt_downloads_never_shorten_what_the_bucket_restores() {
    for corrupted in [".index", ".data"] {
        let mut site = in_both_tiers("");
        let (refused, uploads) = std::sync::mpsc::sync_channel(1);
        site.s3.set_rule(move |request| match request {
            it if is_get(it, corrupted) => Action::FlipBit,
            it if is_put(it, ".data") => {
                let _ = refused.try_send(());
                Action::Status(403)
            }
            _ => Action::Serve,
        });
        site.crash_and_restart(1);
        eventually("an attempt to repair", || {
            site.cluster.command(&["cluster", "verify", "t"]).err()?;
            uploads.try_recv().ok()
        });
        assert_eq!(site.restored("").0.numbers("t"), Vec::from_iter(0..12));
        site.heal();
        site.write(12..15);
        site.wait_for(PENDING, 15);
        site.cluster.wait_healthy();
    }
}
