//! Iceberg tables of format version 2, in a directory or in a REST catalog.
//!
//! `location` opens a `table`, whose `view` follows the `catalog`. A `transaction` commits a
//! `change` by the rules of `commit`. It always adds a snapshot, because a REST catalog can assert
//! the branch `main`, but not the property that holds the position.

mod avro;
mod catalog;
mod change;
mod contents;
mod cursor;
mod directory;
mod history;
mod location;
mod manifest;
mod metadata;
mod other_pipelines;
mod properties;
mod references;
mod rest;
mod retention;
mod schemas;
#[cfg(test)]
mod simulation;
mod summary;
mod table;
mod transaction;
mod upkeep;
mod view;

pub(crate) use crate::commit::Outcome;
pub(crate) use change::Change;
pub(crate) use location::{Location, TablePolicy};
pub(crate) use manifest::LiveFile;
pub(crate) use other_pipelines::OtherPipeline;
pub(crate) use retention::{COUNT_AUTO, COUNT_PROPERTY};
pub(crate) use table::Table;
