//! Connectors: pipelines between topics, files and PostgreSQL, run as a client.

mod connector;
mod error;
mod inspect;
mod record;
mod registry;
mod report;
mod settings;
mod store;
mod topics;

pub(crate) use error::Error;
pub(crate) use inspect::{Description, Summary, describe, list};
pub(crate) use report::{State, Status};
pub(crate) use store::STATE_TOPIC;
