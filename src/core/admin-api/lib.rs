//! The administrative messages that Purlin adds to Kafka's API.
//!
//! Most travel as JSON in the tagged fields of [`tags`]. Brokers, the commands and the console
//! share these types, and the rules that they must agree on, such as how a group's lag is computed
//! ([`lag`]) and which config changes can lose records ([`losses`]).
//!
//! Invariant: a node and a tool may be of different releases, so a field that is added to a message
//! needs a default.

pub mod audit;
pub mod configs;
pub mod events;
pub mod findings;
pub mod health;
pub mod inspect;
pub mod lag;
pub mod load;
pub mod losses;
pub mod positions;
pub mod queues;
pub mod quorum;
pub mod rebalance;
pub mod receipts;
pub mod redrive;
pub mod registry;
pub mod risks;
pub mod slow;
pub mod span;
pub mod tags;
pub mod tier_usage;
