//! Copies of data directories that are older than the bucket.

use super::s3::Action;
use super::tiered_cluster::{LOCAL, TIERED_TOPIC, TieredCluster, is_get};
use crate::audit;
use crate::common::cluster::Cluster;
use crate::common::ports::Ports;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation};
use crate::recovery::{back_up, restore, snapshot};
use rustix::process::Signal;
use std::path::{Path, PathBuf};

/// Copies of the running nodes with nine records, of the 18 that the site then has.
fn outdated_copies(site: &TieredCluster) -> Vec<PathBuf> {
    site.write(0..9);
    site.wait_tiered(9);
    site.wait_for_exactly(0..9);
    let nodes = site.cluster.nodes();
    nodes.iter().for_each(|node| node.signal(Signal::STOP));
    let copies = nodes.iter().map(snapshot).collect();
    nodes.iter().for_each(|node| node.signal(Signal::CONT));
    site.write(9..18);
    site.wait_tiered(18);
    site.wait_for_exactly(0..18);
    copies
}

/// Starts a copy that cannot see its original, as one with the same address in another network.
fn start_clone(site: &TieredCluster, copy: &Path) -> Cluster {
    let ports = Ports::reserve();
    let [_, rpc, _] = ports.addresses("127.0.0.1");
    std::fs::write(copy.join("address"), format!("version=1\nrpc={rpc}\n")).unwrap();
    start_copy(site, copy, ports)
}

fn start_copy(site: &TieredCluster, copy: &Path, ports: Ports) -> Cluster {
    let variables =
        site.s3.variables("staging-key").into_iter().map(|(name, value)| format!("{name}={value}"));
    let location = NodeLocation {
        within: ["env".to_owned()].into_iter().chain(variables).collect(),
        ..NodeLocation::loopback(copy)
    };

    Cluster::of(vec![Node::at(location).ports(ports).start(&["start"])])
}

fn wait_for_dispute(site: &TieredCluster) {
    eventually("a dispute", || site.objects("/dispute").pop());
}

fn add_later_topic(site: &mut TieredCluster) {
    audit::create(&mut site.cluster, "later", &[1], TIERED_TOPIC);
    site.cluster.produce("later", "<<00000077>>\n");
    site.cluster
        .wait_for_output(&["topic", "describe", "later", "-o", "jsonl"], "\"remote_end_offset\":1");
    eventually("its head", || (site.objects("/heads/").len() == 2).then_some(()));
}

// CI has this in `every_replica_shows_one_history`, `a_clone_of_an_idle_cluster_deletes_nothing_and_both_say_so`
// and `a_separated_copy_reads_its_originals_objects_and_changes_none`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_staging_copy_only_objects_until_it_leaves_the_bucket() {
    let site = TieredCluster::with_topic(1, &[1]);
    let copy = outdated_copies(&site).remove(0);
    let prefix = site.objects("/owner").remove(0).0.replace("owner", "");
    let writes = site.when(
        move |it| {
            it.access_key == "staging-key"
                && it.key.starts_with(&prefix)
                && !it.key.ends_with("/dispute")
                && ["PUT", "DELETE"].contains(&it.method)
        },
        Action::Serve,
    );
    let refusal = site.cluster.command(&["cluster", "bucket", "leave", "--yes"]).unwrap_err();
    assert!(refusal.contains("not ahead"), "{refusal}");
    let mut staging = start_clone(&site, &copy);
    staging.expect_finding(1, "remote_ahead", true);
    staging.produce("t", "staged\n");
    wait_for_dispute(&site);
    let plan = site.cluster.output("cluster bucket leave");
    assert!(plan.contains("only if it is the clone"), "{plan}");

    let plan = staging.output("cluster bucket leave");
    assert!(plan.contains("no longer objects"), "{plan}");
    staging.output("cluster bucket leave --yes");
    staging.wait_healthy();
    assert!(site.objects("/dispute").is_empty());
    let read = audit::committed(&staging, "t");
    assert!(read.lines().count() == 10 && read.ends_with("staged\n"), "{read}");
    eventually("its own head", || (site.objects("/heads/").len() == 2).then_some(()));
    eventually("its local records", || (site.stored().len() == 18 + 3).then_some(()));
    let mut own = crate::common::commands::purlin_at(
        &staging.bootstrap(),
        &["cluster", "restore", "s3://bucket/prod"],
    );
    own.envs(site.s3.variables("staging-key"))
        .args("--at now --topic t --as u --dry-run".split(' '));
    let plan = crate::common::commands::well_text(&mut own);
    assert!(
        !plan.starts_with(&format!("cluster {}", staging.nodes()[0].ready().cluster)),
        "{plan}"
    );
    staging.output("topic alter t -c purlin.remote.delete.attached=true");
    staging.output("topic delete t");
    site.write(18..21);
    site.wait_for_exactly(0..21);
    site.assert_log(0..21);
    assert_eq!(writes.count(), 0);
    site.cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_separated_copy_reads_its_originals_objects_and_changes_none() {
    let site = TieredCluster::with_topic(1, &[1]);
    let copy = outdated_copies(&site).remove(0);
    let prefix = site.objects("/owner").remove(0).0.replace("owner", "");
    let writes = site.when(
        move |request| {
            request.access_key == "staging-key"
                && request.key.starts_with(&prefix)
                && ["PUT", "DELETE"].contains(&request.method)
        },
        Action::Serve,
    );
    crate::copies::decide("separate", &copy, &["--yes"]);
    let staging = start_copy(&site, &copy, Ports::reserve());
    staging.produce("t", "staged\n");
    let read = audit::committed(&staging, "t");
    assert!(read.lines().count() == 10 && read.ends_with("staged\n"), "{read}");
    eventually("its own head", || (site.objects("/heads/").len() == 2).then_some(()));
    staging.wait_healthy();
    staging.output("topic alter t -c purlin.remote.delete.attached=true");
    staging.output("topic delete t");
    eventually("the deletion", || (site.objects("/heads/").len() == 1).then_some(()));
    site.assert_log(0..18);
    assert_eq!(writes.count(), 0);
    site.cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_snapshot_that_is_put_back_deletes_nothing_and_adopts_the_bucket() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    let copies = outdated_copies(&site);
    add_later_topic(&mut site);
    site.cluster.kill_together(&[1, 2, 3]);
    site.cluster.nodes().iter().zip(copies).for_each(|(node, copy)| restore(&copy, node.data()));
    let before = site.s3.objects();
    site.cluster.restart_all();
    site.wait_for_finding("purlin cluster bucket adopt");
    site.cluster.produce("t", "<<00000666>>\n");
    let plan = site.cluster.output("cluster bucket adopt");
    assert!(
        plan.contains("t-0 takes the offsets below 18") && plan.contains("--topic later"),
        "{plan}"
    );
    let mut after = site.s3.objects();
    after.retain(|name, _| !name.ends_with("/dispute"));
    assert!(after == before && site.offset(LOCAL) == 6);

    let refusal = site.cluster.command(&["cluster", "bucket", "adopt", "--yes"]).unwrap_err();
    assert!(refusal.contains("this cluster's offsets 9 to 9"), "{refusal}");
    site.cluster.output("cluster bucket adopt --yes --replace-records");
    site.wait_for(LOCAL, 18);
    site.write(18..24);
    site.wait_tiered(24);
    site.cluster.wait_in_sync(LIMIT);
    site.move_to("2,1,3");
    site.assert_log(0..24);
    site.with_keys("cluster restore s3://bucket/prod --at now --topic later");
    assert_eq!(site.numbers("later"), [77]);
    site.cluster.wait_healthy();
    assert!(site.objects("/dispute").is_empty());
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_that_lacks_only_a_topic_is_fenced_by_the_claim() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    site.write(0..3);
    site.wait_tiered(3);
    site.wait_for_exactly(0..3);
    let node = site.cluster.node(1);
    node.signal(Signal::STOP);
    let copy = snapshot(node);
    node.signal(Signal::CONT);
    add_later_topic(&mut site);
    site.cluster.node(1).kill_nine();
    restore(&copy, site.cluster.node(1).data());
    site.cluster.restart(1);
    site.wait_for_finding("another copy of this cluster has claimed it");
    assert_eq!(site.stored(), [0, 1, 2, 77]);

    // Its own objection does not hold up a cluster that was rolled back.
    wait_for_dispute(&site);
    site.cluster.output("cluster bucket adopt --yes");
    site.cluster.wait_healthy();
    site.cluster.output("topic delete-records t --before 3");
    eventually("the deletion", || (site.stored() == [77]).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_forced_recovery_takes_the_uploads_that_the_survivor_missed() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    site.write(0..9);
    site.wait_tiered(9);
    let copy = back_up(&mut site.cluster, 3);
    site.write(9..18);
    site.wait_tiered(18);
    site.wait_for_exactly(0..18);
    site.cluster.kill_together(&[1, 2, 3]);
    let data = site.cluster.node(3).data().to_owned();
    restore(&copy, &data);
    site.with_keys(&format!("node recover --yes --data-dir {}", data.display()));
    site.cluster.node(3).restart_with(&[]);
    site.write(18..24);
    site.wait_tiered(24);
    site.assert_log(0..24);
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_does_not_adopt_a_bucket_that_has_lost_its_local_records() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    let copy = outdated_copies(&site).remove(0);
    site.cluster.node(1).kill_nine();
    restore(&copy, site.cluster.node(1).data());
    site.cluster.restart(1);
    site.wait_for_finding("purlin cluster bucket adopt");

    // Only records beyond the bucket's end can repeat. These are short, so that no segment closes.
    site.cluster.produce("t", &"x\n".repeat(9));
    let plan = site.cluster.output("cluster bucket adopt");
    assert!(plan.contains("this cluster's offsets 9 to 17\n"), "{plan}");
    site.cluster.produce("t", "x\n");
    let plan = site.cluster.output("cluster bucket adopt");
    assert!(plan.contains("9 to 17; any later records stay, and may repeat"), "{plan}");

    site.objects(".data").iter().for_each(|(name, _)| site.s3.remove(name));
    let refusal = site.cluster.command(&["cluster", "bucket", "adopt", "--yes"]).unwrap_err();
    assert!(refusal.contains("only this copy has some records of t-0"), "{refusal}");
    assert_eq!(site.batches(6..19).len(), 5);
}

#[test]
#[ignore = "tests/tier long"]
fn a_clone_of_an_idle_cluster_deletes_nothing_and_both_say_so() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms=16000");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..9);
    site.wait_tiered(9);
    eventually("a point", || site.point().to_string().contains("\"end\":9").then_some(()));
    let node = site.cluster.node(1);
    node.signal(Signal::STOP);
    let copy = snapshot(node);
    node.signal(Signal::CONT);
    let staging = start_clone(&site, &copy);
    staging.output("topic delete t");
    staging.output("cluster config set purlin.remote.delete.grace.ms=1");
    site.cluster.wait_for_code("remote_ahead");
    staging.wait_for_code("remote_disputed");
    // It looks twice a second, so these outlast the notice of 8 s.
    site.when(|it| it.access_key == "staging-key" && is_get(it, "/dispute"), Action::Serve)
        .wait_for(18);
    assert_eq!(site.stored(), Vec::from_iter(0..9));

    // The clone objects in turn, for as long as it runs on this prefix.
    site.cluster.output("cluster bucket adopt --yes");
    staging.wait_for_code("remote_ahead");
    site.cluster.wait_for_code("remote_disputed");
    let plan = staging.output("cluster bucket leave");
    assert!(plan.contains("the objection to such deletions stays"), "{plan}");
    staging.output("cluster bucket leave --yes");
    staging.wait_healthy();
    assert_eq!(site.objects("/dispute").len(), 1, "it lost the bucket while it ran");
    site.cluster.output("cluster bucket adopt --yes");
    site.cluster.wait_healthy();
    site.write(9..12);
    site.wait_tiered(12);
    site.assert_log(0..12);
    assert!(site.objects("/dispute").is_empty());
}

// CI has this in `a_clone_of_an_idle_cluster_deletes_nothing_and_both_say_so` and
// `a_restart_causes_no_dispute_and_adopting_ends_that_of_a_stopped_copy`.
#[test]
#[ignore = "tests/tier long"]
fn soak_an_original_that_was_stopped_during_the_takeover_objects() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms=2000");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..9);
    site.wait_tiered(9);
    site.cluster.node(1).kill_nine();
    let (copy, claim) = (snapshot(site.cluster.node(1)), site.objects("/claim"));
    let staging = start_clone(&site, &copy);
    eventually("the takeover", || (site.objects("/claim") != claim).then_some(()));
    site.cluster.restart(1);
    site.cluster.wait_for_code("remote_ahead");
    staging.wait_for_code("remote_disputed");

    // It objects again for as long as it runs, and the objection outlasts it.
    staging.output("cluster bucket adopt --yes");
    wait_for_dispute(&site);
    site.cluster.node(1).kill_nine();
    staging.wait_for_code("remote_disputed");
    staging.output("topic delete t");
    // It looks twice a second, so these outlast the grace period.
    site.when(|it| is_get(it, "/dispute"), Action::Serve).wait_for(8);
    assert_eq!(site.stored(), Vec::from_iter(0..9));

    site.cluster.restart(1);
    site.cluster.wait_for_code("remote_ahead");
    staging.output("cluster bucket leave --yes");
    staging.wait_healthy();
    site.cluster.output("cluster bucket adopt --yes");
    site.cluster.wait_healthy();
    site.assert_log(0..9);
    site.cluster.output("topic delete-records t --before 9");
    eventually("the deletion", || site.stored().is_empty().then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_restart_causes_no_dispute_and_adopting_ends_that_of_a_stopped_copy() {
    let mut site = TieredCluster::start(1, "purlin.remote.delete.grace.ms=2000");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..3);
    site.wait_tiered(3);
    site.crash_and_restart(1);
    site.cluster.output("topic delete-records t --before 3");
    eventually("the deletion", || site.stored().is_empty().then_some(()));
    assert!(site.objects("/dispute").is_empty());

    site.s3.put(&site.objects("/owner")[0].0.replace("/owner", "/dispute"), "another's".into());
    site.cluster.wait_for_code("remote_disputed");
    site.write(3..6);
    site.cluster.output("topic delete-records t --before 6");
    site.when(|it| is_get(it, "/dispute"), Action::Serve).wait_for(8);
    assert_eq!(site.stored(), [3, 4, 5]);
    site.cluster.output("cluster bucket adopt --yes");
    eventually("the second deletion", || site.stored().is_empty().then_some(()));
    site.cluster.wait_healthy();

    // An idle cluster that cannot read its claim would miss a clone.
    site.cluster.output("topic delete t");
    site.when(|it| is_get(it, "/claim"), Action::Status(403));
    site.cluster.wait_for_code("remote_unusable");
}
