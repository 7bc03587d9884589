//! A source that retries while another instance takes over its pipeline.

use super::harness::PipelineDir;
use crate::common::cluster::block_on;
use crate::common::commands::LIMIT;
use crate::common::load::native;
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use rustix::process::Signal;
use std::time::Duration;

const STATE_PARTITIONS: i32 = 8;

#[test]
#[ignore = "tests/tier long"]
fn a_retrying_source_does_not_fence_a_successor_that_has_yet_to_commit() {
    let mut node = super::node();
    let site = PipelineDir::new(node.bootstrap());
    site.file_pipeline("taken", "", "");
    let mut first = site.start("taken");
    node.kill_nine();
    first.wait_for("; retrying in ");
    first.signal(Signal::STOP);
    node.restart();

    // The first steps of a successor, with a slow commit.
    block_on(async {
        let cluster = native::connect(&site.bootstrap, LIMIT).await;
        let options = TransactionOptions::new("purlin-connect-taken");
        let mut successor = TransactionalProducer::init(cluster, options).await.expect("ready");
        successor.begin().await.expect("begun");
        for partition in 0..STATE_PARTITIONS {
            let mut owner = ProducerRecord::new("_purlin_connect".into(), r#""next""#.to_owned());
            owner.key = Some("taken/owner/".into());
            owner.partition = Some(partition);
            successor.send(owner).await.expect("sent").wait().await.expect("stored");
        }
        first.signal(Signal::CONT);
        tokio::time::sleep(Duration::from_secs(5)).await;
        successor.commit().await.expect("the replaced instance has not fenced its successor");
    });
    assert!(first.exits(1).contains("fenced"));
}
