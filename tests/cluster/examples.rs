//! The client examples, run against a node.

#![allow(dead_code, reason = "the examples' `main` functions are not called here")]

#[path = "../../docs/examples/admin.rs"]
mod admin;
#[path = "../../docs/examples/consumer.rs"]
mod consumer;
#[path = "../../docs/examples/producer.rs"]
mod producer;
#[path = "../../docs/examples/queue.rs"]
mod queue;

use crate::common::cluster::{Cluster, block_on};

#[test]
fn the_examples_create_write_and_commit() {
    let cluster = Cluster::start(1);
    let bootstrap = cluster.bootstrap();
    block_on(admin::run(&bootstrap)).expect("admin");
    block_on(producer::run(&bootstrap)).expect("producer");
    block_on(consumer::run(&bootstrap)).expect("consumer");
    block_on(queue::run(&bootstrap)).expect("queue");
    let workers = &cluster.json("group describe workers")[0];
    assert_eq!((&workers["type"], &workers["lag"]), (&"share".into(), &0.into()), "{workers}");
    let unread =
        |group| cluster.output(&format!("consume greetings -e -q --group {group}")).lines().count();
    assert_eq!((unread("greeters"), unread("others")), (0, 10));
}
