//! The client and server of bulk connections, which carry partition replication between nodes. They
//! run the `Replica` service without tarpc's channels, which cost each call a task, a span and
//! timers.
//!
//! A bulk connection has few calls, so each side keeps them in a list, with one timer for all. The
//! frames have the same format as on Raft and control connections.

mod client;
mod server;

pub(super) use client::Client;
pub(super) use server::Connection;
