//! Runs tarpc's replica service without its channels, which cost each call a task, a span and
//! timers.
//!
//! A bulk connection has few calls, so each side keeps them in a list, with one timer for all.
//! The frames are those of the other classes.

mod client;
mod server;

pub(super) use client::Client;
pub(super) use server::Connection;
