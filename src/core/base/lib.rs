//! The primitives that every other crate of Purlin is built on.
//!
//! They are the ids, the environment that tests replace, the Kafka wire format and metrics.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod binary;
pub mod development;
pub mod encoding;
pub mod env;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod ordered;
pub mod plot;
pub mod protocol;
pub mod remote_tier;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod types;
