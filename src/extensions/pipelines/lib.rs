//! Connectors: pipelines between topics, files, PostgreSQL and webhooks, run as a client.
//!
//! `pipeline` parses a pipeline file, and `run` executes it. `connector` is the interface of a source
//! or sink. Apart from the cluster's own schema registry, only standard Kafka APIs are used, so any
//! compatible cluster works.

mod bad_runs;
mod captures;
pub mod columns;
mod connector;
mod error;
pub mod events;
mod fanout;
mod file;
pub mod http_client;
mod inspect;
mod jq;
pub mod limits;
mod manage;
mod metrics;
#[cfg(test)]
mod mutations;
mod pipeline;
mod placeholders;
mod postgres;
mod record;
mod registry;
mod reload;
mod repeats;
mod report;
mod retention;
mod run;
mod schemas;
mod settings;
mod steps;
mod store;
mod topics;
mod webhook;

pub use bad_runs::BadRuns;
pub use captures::{Recopy, recopy};
pub use connector::{
    Advance, Basis, Bookmark, CommitInterval, Context, Partition, Reply, Rewrite, Rewritten, Sink,
    SinkConnector, StoredTopics, WriteError,
};
pub use error::Error;
pub use inspect::Description;
pub use inspect::describe;
pub use inspect::list;
pub use jq::serve_jq;
pub use manage::Deleted;
pub use manage::Finding;
pub use manage::check;
pub use manage::delete;
pub use manage::rewrite;
pub use metrics::serve as serve_metrics;
pub use pipeline::Pipeline;
pub use pipeline::check_name;
pub use record::{FaultStage, KeyHistory, Origin, Record, WriterSchema};
pub use registry::{Parse, Sinks};
pub use report::Report;
pub use report::State;
pub use report::{Status, Stuck, StuckRecord};
pub use run::Options;
pub use run::Runner;
pub use run::sample::check_rejections as check_sample_rejections;
pub use settings::{LiveSecret, Secret, Settings};
pub use store::STATE_TOPIC;
