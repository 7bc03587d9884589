//! Copies of data directories that are older than the bucket.

use super::s3::Action;
use super::site::{LOCAL, Site, TIERED_TOPIC};
use crate::audit;
use crate::common::cluster::Cluster;
use crate::common::ports::Ports;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, Place, binary};
use crate::recovery::{back_up, restore, snapshot};
use rustix::process::Signal;
use std::path::PathBuf;

/// Copies of the running nodes with nine records, of the 18 that the site then has.
fn outdated_copies(site: &Site) -> Vec<PathBuf> {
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

fn add_later_topic(site: &mut Site) {
    audit::create(&mut site.cluster, "later", &[1], TIERED_TOPIC);
    site.cluster.produce("later", "<<00000077>>\n");
    site.cluster
        .wait_for_output(&["topic", "describe", "later", "-o", "jsonl"], "\"remote_end_offset\":1");
    eventually("its head", || (site.objects("/heads/").len() == 2).then_some(()));
}

#[test]
fn a_staging_copy_writes_nothing_until_it_leaves_the_bucket() {
    let site = Site::with_topic(1, &[1]);
    let copy = outdated_copies(&site).remove(0);
    let prefix = site.objects("/owner").remove(0).0.replace("owner", "");
    let writes = site.when(
        move |it| {
            it.access_key == "staging-key"
                && it.key.starts_with(&prefix)
                && ["PUT", "DELETE"].contains(&it.method)
        },
        Action::Serve,
    );
    let variables =
        site.s3.variables("staging-key").into_iter().map(|(name, value)| format!("{name}={value}"));
    let place = Place {
        within: ["env".to_owned()].into_iter().chain(variables).collect(),
        ..Place::loopback(&copy)
    };
    let mut staging =
        Cluster::of(vec![Node::start_on(&binary(), Ports::reserve(), place, &["start"], vec![])]);
    staging.expect_finding(1, "remote_ahead", true);
    staging.produce("t", "staged\n");
    assert!(
        site.cluster
            .command(&["cluster", "bucket", "leave", "--yes"])
            .unwrap_err()
            .contains("not ahead")
    );

    staging.output("cluster bucket leave --yes");
    staging.wait_healthy();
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
}

#[test]
#[ignore = "tests/tier long"]
fn a_snapshot_that_is_put_back_deletes_nothing_and_adopts_the_bucket() {
    let mut site = Site::with_topic(3, &[1, 2, 3]);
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
    assert!(site.s3.objects() == before && site.offset(LOCAL) == 6);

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
}

#[test]
fn a_copy_that_lacks_only_a_topic_is_fenced_by_the_claim() {
    let mut site = Site::with_topic(1, &[1]);
    site.write(0..3);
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
}

#[test]
#[ignore = "tests/tier long"]
fn a_forced_recovery_takes_the_uploads_that_the_survivor_missed() {
    let mut site = Site::with_topic(3, &[1, 2, 3]);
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
fn a_copy_does_not_adopt_a_bucket_that_has_lost_its_local_records() {
    let mut site = Site::with_topic(1, &[1]);
    let copy = outdated_copies(&site).remove(0);
    site.cluster.node(1).kill_nine();
    restore(&copy, site.cluster.node(1).data());
    site.objects(".data").iter().for_each(|(name, _)| site.s3.remove(name));
    site.cluster.restart(1);
    site.wait_for_finding("purlin cluster bucket adopt");
    let refusal = site.cluster.command(&["cluster", "bucket", "adopt", "--yes"]).unwrap_err();
    assert!(refusal.contains("only this copy has some records of t-0"), "{refusal}");
    assert_eq!(site.batches(6..9).len(), 3);
}
