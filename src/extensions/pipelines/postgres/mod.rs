//! The PostgreSQL source and sink.
//!
//! Values reach the server only as parameters. Identifiers in statements come from the server's
//! catalog, or are validated, and are always quoted.

mod catalog;
mod database;
mod sink;
mod source;
mod tls;
mod transport;
mod values;

pub(super) use source::{DEFINITION_PREFIX, captured_tables};

use super::connector::{SinkConnector, SourceConnector};
use super::error::Error;
use super::settings::Settings;

/// Parses a `[source]` table.
pub(super) fn source(settings: &mut Settings) -> Result<Box<dyn SourceConnector>, Error> {
    Ok(Box::new(source::Connector::parse(settings)?))
}

/// Parses a `[sink]` table.
pub(super) fn sink(settings: &mut Settings) -> Result<Box<dyn SinkConnector>, Error> {
    Ok(Box::new(sink::Connector::parse(settings)?))
}
