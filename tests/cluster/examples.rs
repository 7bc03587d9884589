//! The client examples, run against a node.

use crate::common::cluster::Cluster;
use crate::common::commands::example;

#[test]
fn the_examples_create_write_and_commit() {
    let cluster = Cluster::start(1);
    let bootstrap = cluster.bootstrap();
    example("admin", &bootstrap);
    example("producer", &bootstrap);
    assert_eq!(example("consumer", &bootstrap).lines().count(), 10);
    example("queue", &bootstrap);
    let workers = &cluster.json("group describe workers")[0];
    assert_eq!((&workers["type"], &workers["lag"]), (&"share".into(), &0.into()), "{workers}");
    let unread =
        |group| cluster.output(&format!("consume greetings -e -q --group {group}")).lines().count();
    assert_eq!((unread("greeters"), unread("others")), (0, 10));
}
