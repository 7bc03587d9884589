//! Typed records, jq filters, copies of batches and the registry client.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod copying;
pub mod jq;
pub mod json_record;
pub mod limits;
pub mod schema_client;
pub mod spelling;
pub mod time;
pub mod typed;
