//! Iceberg tables of format version 2, in a directory or in a REST catalog.
//!
//! The module `location` opens a `Table`. The table's `view` holds the metadata that was last read
//! from the `catalog`. A `transaction` commits a `Change` by the rules of `crate::commit`.
//!
//! A pipeline's offsets are stored in a table property. A REST catalog cannot make a commit
//! conditional on a property, but can on the snapshot that the branch `main` points to. So every
//! transaction adds a snapshot, which makes a concurrent change of the offsets fail that condition.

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
