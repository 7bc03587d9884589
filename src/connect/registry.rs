//! The connectors, by the `type` that selects them in a pipeline file.

use super::connector::{SinkConnector, SourceConnector};
use super::error::Error;
use super::settings::Settings;

/// Parses the settings of a connector.
pub(super) type Parse<C> = fn(&mut Settings<'_>) -> Result<Box<C>, Error>;

/// The sources besides `topic`.
pub(super) const SOURCES: &[(&str, Parse<dyn SourceConnector>)] = &[
    // One row for each connector.
    ("postgres", super::postgres::source),
    ("file", super::file::source),
];

/// The sinks besides `topic`.
pub(super) const SINKS: &[(&str, Parse<dyn SinkConnector>)] = &[
    // One row for each connector.
    ("postgres", super::postgres::sink),
    ("file", super::file::sink),
];
