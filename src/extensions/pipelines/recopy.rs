//! Implements `purlin connect recopy`, which asks a PostgreSQL source to send all rows of its
//! tables again. The request is written to the topic in which pipelines keep their state, as one of
//! the pipeline's stored source positions.

use super::captures::{ALL_TABLES, REQUEST_PREFIX};
use super::error::Error;
use super::postgres;
use super::store::{self, Entry, View};
use purlin_client_core::Cluster;
use serde::Serialize;
use std::sync::Arc;

/// What [`recopy`] has asked for.
#[derive(Debug, Clone, Serialize)]
pub struct Recopy {
    /// The pipeline.
    pub name: String,
    /// The tables that the pipeline will copy again, among those that it has read from the database
    /// so far.
    pub tables: Vec<String>,
}

/// Asks a PostgreSQL source to send all rows of `tables` again, or of all its tables if that is
/// empty. Returns `None` if the pipeline has no stored position.
pub async fn recopy(
    cluster: &Arc<Cluster>,
    name: &str,
    tables: &[String],
) -> Result<Option<Recopy>, Error> {
    let stored = store::load(cluster, name, View::Uncommitted).await?;
    if stored.is_empty() {
        return Ok(None);
    }
    let Some(mut captured) = postgres::captured_tables(&stored.positions) else {
        return Err(Error::Fatal(format!(
            "pipeline {name} has captured no PostgreSQL tables; name the one whose source is the \
             database, which `purlin connect list` shows"
        )));
    };
    let is_named = |label: &str, table: &str| {
        label == table || label.split_once('.').is_some_and(|(_, bare)| bare == table)
    };
    if let Some(table) =
        tables.iter().find(|table| !captured.iter().any(|label| is_named(label, table)))
    {
        return Err(Error::Fatal(format!(
            "pipeline {name} has not copied a table {table}; its tables are: {}",
            captured.join(", ")
        )));
    }
    let mut requested = vec![ALL_TABLES.to_owned()];
    if !tables.is_empty() {
        captured.retain(|label| tables.iter().any(|table| is_named(label, table)));
        requested.clone_from(&captured);
    }
    let request =
        |table| store::set(name, Entry::Position(&format!("{REQUEST_PREFIX}{table}")), &true);
    let records = Vec::from_iter(requested.iter().map(request));
    store::write(cluster, records).await?;
    Ok(Some(Recopy { name: name.to_owned(), tables: captured }))
}
