//! The bounds on names, logins and certificates that this crate's modules share.

pub mod access;
pub mod login;
pub mod trust;
