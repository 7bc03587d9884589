//! What the releases' manuals and examples show of the Rust client. It only has to compile.
//!
//! The modules are copies of the examples of 0.1.4, which make the same calls as those of every earlier
//! release. Never edit one. If a release changes an example in `docs/examples`, add its copy.

#![expect(dead_code, reason = "nothing calls these programs, so no code is generated for them")]

mod admin;
mod consumer;
mod producer;
mod queue;
mod transactions;

use purlin::client::protocol::{ErrorCode, records::Header};
use purlin::client::types::{NodeId, Offset, TopicId};
use purlin::client::{Cluster, ClusterOptions, Consumer, Error, Security};

type NamedByTheReadme = (Consumer, ErrorCode, Header, NodeId, Offset, TopicId);

async fn log_in() -> Result<(), Error> {
    let security = Security::from_properties([("security.protocol", "SASL_SSL")])?;
    Cluster::connect_with(ClusterOptions::default(), security).await.map(drop)
}
