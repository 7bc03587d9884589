//! The limits that this crate uses.

pub mod schema;
