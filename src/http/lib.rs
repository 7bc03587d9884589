//! The HTTP port for records and queues.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.
