//! Serves records and queues over HTTP.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.
//!
//! ```text
//! listener: origin → routes → login → a handler → the caller's session → any node's Kafka service
//! ```
//!
//! A queue is a topic that is consumed through a share group. `origin` checks which web page sent a
//! request. A session is a Kafka client that is kept between a caller's requests.
//!
//! Invariants:
//! - Any node serves any request, and 200 means that the whole request was carried out.
//! - Data is reached only through a Kafka client with the caller's principal and address. One
//!   user's readers share a client if the ACLs treat their addresses alike.
//! - Bodies and records in responses are reserved from the node's memory budget.

mod body;
mod call;
mod caller;
mod confluent;
mod coordinator;
mod error;
mod forward;
mod forwarded;
mod groups;
mod host;
mod leaders;
mod length;
mod listener;
mod listing;
mod memory;
mod metrics;
mod network;
mod origin;
mod params;
mod port;
mod produce;
mod queues;
mod read;
mod response;
mod routes;
mod session;
mod session_cache;
mod states;
mod tickets;
mod topics;

pub use body::{BODY_BYTES_MAX, BodyStream};
pub use call::Call;
pub use caller::Caller;
pub use error::Error;
pub use host::{Host, TopicFacts};
pub use listener::listen;
pub use memory::Memory;
pub use params::Params;
pub use port::{Port, StopDelay};
pub use produce::{Fault, TopicRules, Topics};
pub use response::{Response, json, no_content, respond, streamed};
pub use session::Session;
pub use session_cache::{Eviction, SessionCache, Slot};
