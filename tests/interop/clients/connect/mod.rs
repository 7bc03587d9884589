//! Pipelines against Apache Kafka, and with the real logrotate.

mod rotation;

use crate::common::broker::apache_kafka_with;
use crate::common::connect::{commands, exactly_once, harness, kubelet, topics};
use harness::{PipelineDir, scenarios, topic};

#[test]
fn pipelines_run_against_apache_kafka() {
    let kafka = apache_kafka_with(crate::mirror::SMALL);
    exactly_once::file_to_topic_to_jq_to_file(&PipelineDir::new(kafka.bootstrap()), 4, || {});
    scenarios(kafka.bootstrap(), &[topics::SCENARIOS, commands::SCENARIOS].concat());
    a_position_outlasts_its_group(&PipelineDir::new(kafka.bootstrap()));
}

/// Kafka deletes a group that has been empty for a week.
fn a_position_outlasts_its_group(site: &PipelineDir) {
    site.pipeline("paused", &format!("{}{}", topic("source", "idle"), topic("sink", "paused")));
    site.produce("idle --create", "1\n");
    site.drain("paused");
    site.output("group delete purlin-connect-paused");
    site.produce("idle", "2\n");
    site.drain("paused");
    site.expect("paused", "1\n2\n");
}
