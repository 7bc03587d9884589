//! The limits that this crate uses.

pub mod access;
pub mod console;
