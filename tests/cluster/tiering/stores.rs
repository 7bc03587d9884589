//! Stores that cannot delete several objects with one request.

use super::s3::{Action, Request, Server};
use super::tiered_cluster::TieredCluster;
use crate::common::script::Shell;
use crate::common::wait::eventually;
use crate::common::{Node, NodeLocation, scratch};
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
#[ignore = "tests/tier long"]
fn a_store_like_googles_needs_no_batches() {
    let store = Server::start().expect("a port");
    let dir = scratch("stores-");
    let variables = store.google_variables().into_iter();
    let variables = variables.map(|(name, value)| format!("{name}={value}"));
    let within = ["env".to_owned()].into_iter().chain(variables).collect();
    let settings = ["url=gs://bucket/prod", "upload.interval.ms=100", "delete.grace.ms=0"];
    let settings = settings.map(|setting| format!("--set=purlin.remote.{setting}"));
    let location = NodeLocation { within, ..NodeLocation::loopback(&dir.path().join("data")) };
    let node = Node::at(location).flags(settings.into()).start(&["init"]);
    let shell = Shell::new(node.bootstrap());
    let has_records = || store.objects().keys().any(|key| key.ends_with(".data"));

    shell.run("purlin topic create t -p 1 -c remote.storage.enable=true; seq 3 | purlin produce t");
    eventually("an upload", || has_records().then_some(()));
    shell.run("purlin topic delete t");
    eventually("its deletion", || (!has_records()).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_store_like_s3_gets_bulk_deletes_after_one_failure_and_can_do_without() {
    let site = TieredCluster::with_topic(1, &[1]);
    // Each upload deletes the head before it.
    let deletes_head = |request: &Request| request.is_bulk && request.key.contains("/heads/");
    let is_first = AtomicBool::new(true);
    let fails =
        move |request: &Request| deletes_head(request) && is_first.swap(false, Ordering::SeqCst);
    let failed = site.when(fails, Action::Status(404));
    for offsets in [0..6, 6..9] {
        site.write(offsets.clone());
        site.wait_tiered(offsets.end);
    }
    failed.wait_for(1);

    let served = site.when(deletes_head, Action::Serve);
    site.cluster.output("topic delete-records t --before 3");
    served.wait_for(1);
    site.when(|request| request.is_bulk, Action::Status(404));
    site.cluster.output("topic delete t");
    eventually("an empty tier", || site.stored().is_empty().then_some(()));
}
