//! Runs the pipelines that move records between topics and other systems.
//!
//! `pipeline` parses a pipeline file, and `run` executes it. `connector` is the interface of a
//! source or sink, which `file` and `postgres` implement; `webhook` posts records over HTTP. A
//! pipeline is a client. Apart from the cluster's own schema registry, it uses only standard Kafka
//! APIs, so any compatible cluster works.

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
mod names;
mod origin;
mod pipeline;
mod placeholders;
mod positions;
mod postgres;
mod recopy;
mod record;
mod registry;
mod rejections;
mod reload;
mod repeats;
mod report;
mod retention;
mod retention_configs;
mod run;
mod schemas;
mod settings;
mod steps;
mod store;
mod topics;
mod webhook;

pub use bad_runs::BadRuns;
pub use connector::{
    Advance, Basis, Bookmark, CommitInterval, Context, Parse, Partition, Reply, Rewrite, Rewritten,
    Sink, SinkConnector, Sinks, StoredTopics, WriteError,
};
pub use error::Error;
pub use inspect::{Description, describe, list};
pub use jq::serve_jq;
pub use manage::{Deleted, Finding, check, delete, rewrite};
pub use metrics::serve as serve_metrics;
pub use names::check_name;
pub use origin::Origin;
pub use pipeline::Pipeline;
pub use recopy::{Recopy, recopy};
pub use record::{FaultStage, KeyHistory, Record, WriterSchema};
pub use rejections::check_rejections as check_sample_rejections;
pub use report::{Report, State, Status, Stuck, StuckRecord};
pub use run::{Options, Runner};
pub use settings::{LiveSecret, Secret, Settings};
pub use store::STATE_TOPIC;
