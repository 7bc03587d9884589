//! Pipelines against Apache Kafka, and with the real logrotate.

#[path = "commands.rs"]
mod commands;
#[path = "exactly_once.rs"]
mod exactly_once;
#[path = "harness.rs"]
mod harness;
#[path = "kubelet.rs"]
mod kubelet;
#[path = "rotation.rs"]
mod rotation;
#[path = "topics.rs"]
mod topics;

use crate::common::broker::apache_kafka;
use harness::{Site, scenarios};

#[test]
fn pipelines_run_against_apache_kafka() {
    let kafka = apache_kafka();
    exactly_once::file_to_topic_to_jq_to_file(&Site::new(kafka.bootstrap()), 8, || {});
    scenarios(kafka.bootstrap(), &[topics::SCENARIOS, commands::SCENARIOS].concat());
}
