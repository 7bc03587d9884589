//! `purlin connect` from outside. The scenarios of one test share a node, and run side by side.

mod examples;
mod files;
mod logs;
mod pipeline_file;
mod records;
mod restore;
mod retention;
mod schemas;
mod secure;
mod takeover;

use crate::common::Node;
use crate::common::connect::{commands, exactly_once, harness, kubelet, topics};
use harness::{PipelineDir, scenarios};

fn node() -> Node {
    Node::init(&["--set", "group.consumer.heartbeat.interval.ms=500"])
}

#[test]
#[ignore = "tests/tier long"]
fn every_line_arrives_once_and_in_order_through_rotation_and_kills() {
    rotate_and_kill(6);
}

#[test]
#[ignore = "tests/tier long"]
fn soak_every_line_arrives_once_through_40_kills() {
    rotate_and_kill(40);
}

fn rotate_and_kill(kills: usize) {
    let mut node = node();
    let site = PipelineDir::new(node.bootstrap());
    exactly_once::file_to_topic_to_jq_to_file(&site, kills, || {
        node.kill_nine();
        node.restart();
    });
}

#[test]
fn files_are_followed() {
    scenarios(node().bootstrap(), files::SCENARIOS);
}

#[test]
#[ignore = "tests/tier long"]
fn real_log_directories_are_followed() {
    scenarios(node().bootstrap(), logs::SCENARIOS);
}

#[test]
#[ignore = "tests/tier long"]
fn a_linked_log_loses_nothing_through_rotation_in_a_broker_outage() {
    let mut node = node();
    let site = PipelineDir::new(node.bootstrap());
    logs::a_linked_log_rotates_during_an_outage(&site, |is_up| {
        if is_up { node.restart() } else { node.kill_nine() }
    });
}

#[test]
#[ignore = "tests/tier long"]
fn records_are_transformed_or_rejected() {
    scenarios(node().bootstrap(), records::SCENARIOS);
}

#[test]
#[ignore = "tests/tier long"]
fn topics_are_read_and_pipelines_are_managed() {
    let all = [topics::SCENARIOS, commands::SCENARIOS, examples::SCENARIOS].concat();
    scenarios(node().bootstrap(), &all);
}
