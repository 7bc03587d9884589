//! What a log's directory holds, by the names of its files.

use crate::durability::offsets::Key;
use crate::error::Error;
use crate::file::access::{FileKind, parse_name, unless_missing};
use purlin_base::env::disk::Disk;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TopicPartition};
use std::collections::BTreeSet;
use std::path::Path;

/// The files of a log's directory.
pub(crate) struct Listing {
    pub(crate) names: BTreeSet<String>,
    /// Base offsets of the segments, in order.
    pub(crate) bases: Vec<Offset>,
}

impl Listing {
    /// A missing directory is empty.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let entries = unless_missing(disk.list(dir)).map_err(Error::io(dir))?;
        let names = entries
            .into_iter()
            .filter(|entry| !entry.is_dir)
            .map(|entry| entry.name)
            .collect_tree();
        let mut listing = Self { names, bases: Vec::new() };
        listing.bases = listing.offsets_of(FileKind::Log).collect();
        Ok(listing)
    }

    pub(crate) fn offsets_of(&self, kind: FileKind) -> impl Iterator<Item = Offset> {
        let parsed = self.names.iter().filter_map(|name| parse_name(name));
        parsed.filter(move |file| file.1 == kind).map(|file| file.0)
    }
}

/// Whether the node has renamed a directory of this replica, to delete it or as a stray.
pub(crate) fn is_renamed_for_removal(
    disk: &dyn Disk,
    logs_dir: &Path,
    key: Key,
) -> Result<bool, Error> {
    let (topic_id, index) = key;
    let mark = format!(".{topic_id}");
    // A long name is shortened, and loses its partition number.
    let is_its = |name: &str| TopicPartition::parse(name).is_none_or(|one| one.partition == index);
    let names = unless_missing(disk.list(logs_dir)).map_err(Error::io(logs_dir))?;
    Ok(names.iter().any(|entry| entry.name.split_once(&mark).is_some_and(|(name, _)| is_its(name))))
}
