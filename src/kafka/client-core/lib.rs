//! This crate is a native client for any Kafka broker.
//!
//! It has a producer with or without transactions, a consumer alone or in a group, a share consumer
//! and an admin client. The commands, `bench` and `torture` use it. `docs/examples` has a program
//! for each.
//!
//! The client knows the wire protocol, and nothing of how a broker works inside.
//!
//! Invariants:
//! - Records of one partition are sent, retried and handed out in order.
//! - With idempotence a record that was acknowledged is stored once, whatever was retried.
//! - Every queue and buffer has a bound: a producer that is ahead of its broker waits, a consumer
//!   that is slow stops fetching.
//! - An error names the address that was tried, how long, and what the broker said.
//!
//! The client never imports the broker's crates, and holds no lock across an await.

pub mod address;
pub mod admin;
pub mod bulk;
pub mod cluster;
pub mod connection;
pub mod consumer;
pub mod coordinator;
pub mod error;
pub mod group;
pub mod holds;
pub mod limits;
mod partition;
pub mod partitioner;
pub mod producer;
pub mod reader;
pub mod receipts;
pub mod redrive;
pub mod requests;
mod rights;
pub mod security;
pub mod share;
pub mod writer;

pub use address::Address;
pub use admin::Admin;
pub use cluster::{Cluster, ClusterOptions};
pub use consumer::{Consumer, ConsumerOptions, StartAt};
pub use error::Error;
pub use group::{GroupConsumer, GroupOptions};
pub use producer::{
    GroupOffsets, Producer, ProducerOptions, ProducerRecord, TransactionError, TransactionOptions,
    TransactionalProducer,
};
pub use security::Security;
pub use share::{ShareConsumer, ShareOptions, ShareRecord};

#[cfg(test)]
mod tests;
