//! Connector pipelines under test, and the scenarios that run against both Purlin and Apache Kafka.

pub mod commands;
pub mod exactly_once;
pub mod harness;
pub mod kubelet;
pub mod topics;
