//! The connectors, by the `type` that selects them in a pipeline file.

use super::connector::{Parse, Sinks, SourceConnector};

/// The sources besides `topic`.
pub(super) const SOURCES: &[(&str, Parse<dyn SourceConnector>)] = &[
    // One row for each connector.
    ("postgres", super::postgres::source),
    ("file", super::file::source),
];

/// This crate's sinks that store their own offsets.
pub(super) const SINKS: Sinks = &[
    // One row for each connector.
    ("postgres", super::postgres::sink),
    ("file", super::file::sink),
];
