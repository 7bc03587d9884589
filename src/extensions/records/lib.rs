//! Converts records between their stored bytes and the forms in which clients use them.
//!
//! `typed` and `json_record` turn records into text and back, with the schemas that `schema_client`
//! fetches. `jq` filters that text, `search` has the other conditions on records, and `copying`
//! rewrites batches for another log.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod copying;
pub mod jq;
pub mod json_record;
pub mod limits;
pub mod schema_client;
pub mod search;
pub mod spelling;
pub mod time;
pub mod typed;
