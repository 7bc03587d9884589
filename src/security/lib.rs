//! TLS, SASL, the certificate authority, ACLs and quotas.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
#[path = "mod.rs"]
pub mod security;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, types};
