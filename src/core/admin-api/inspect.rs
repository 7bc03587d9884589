//! The queries behind `purlin top`, `purlin client list`, `purlin cluster slow` and `purlin cluster
//! events`. Each travels as JSON in [`INSPECT_TAG`](crate::tags::INSPECT_TAG).
//!
//! A node answers for itself alone, and leaves out what the caller's ACLs hide. The caller sends
//! the query to every node, and merges the replies.

use crate::{events, load, slow};
use serde::{Deserialize, Serialize};

/// What a caller wants to know from one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    Load(load::Query),
    Clients(load::ClientQuery),
    Slow(slow::Query),
    Events(events::Query),
}

/// A node's reply to the [`Query`] of the same name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Load(load::Sample),
    Clients(load::Clients),
    Slow(slow::Requests),
    Events(events::Page),
}
