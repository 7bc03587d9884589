//! The limits that this crate uses.

pub mod access;
pub mod login;
pub mod trust;
