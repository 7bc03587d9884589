//! Connectors: pipelines between topics, files and PostgreSQL, run as a client.
//!
//! `pipeline` parses a pipeline file, and `run` executes it. `connector` is the interface of a source
//! or sink. Apart from the cluster's own schema registry, only standard Kafka APIs are used, so any
//! compatible cluster works.

mod connector;
mod error;
mod file;
mod inspect;
mod jq;
mod manage;
mod metrics;
#[cfg(test)]
mod mutations;
mod pipeline;
mod postgres;
mod record;
mod registry;
mod report;
mod run;
mod schemas;
mod settings;
mod store;
mod topics;

pub(crate) use error::Error;
pub(crate) use inspect::{Description, describe, list};
pub(crate) use jq::serve_jq;
pub(crate) use manage::{Deleted, Finding, check, delete};
pub(crate) use metrics::serve as serve_metrics;
pub(crate) use pipeline::{Pipeline, check_name};
pub(crate) use report::{State, Status};
pub(crate) use run::{Options, Runner};
pub(crate) use store::STATE_TOPIC;
