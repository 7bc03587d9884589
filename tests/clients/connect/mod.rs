//! Pipelines against Apache Kafka, and with the real logrotate.

mod rotation;

use crate::common::broker::apache_kafka_with;
use crate::common::connect::{commands, exactly_once, harness, kubelet, topics};
use harness::{Site, scenarios};

#[test]
fn pipelines_run_against_apache_kafka() {
    let kafka = apache_kafka_with("");
    exactly_once::file_to_topic_to_jq_to_file(&Site::new(kafka.bootstrap()), 8, || {});
    scenarios(kafka.bootstrap(), &[topics::SCENARIOS, commands::SCENARIOS].concat());
}
