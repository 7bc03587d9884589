//! What a log's directory holds, by the names of its files.

use crate::error::Error;
use crate::file::access::{FileKind, ignore_not_found, parse_name};
use purlin_base::env::disk::Disk;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, PartitionId, TopicPartition};
use std::collections::BTreeSet;
use std::path::Path;

/// The files of a log's directory.
pub(crate) struct Listing {
    pub(crate) names: BTreeSet<String>,
    /// Base offsets of the segments, in order.
    pub(crate) bases: Vec<Offset>,
}

impl Listing {
    /// Lists the files in `dir`. A missing directory counts as empty.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let entries = ignore_not_found(disk.list(dir)).map_err(Error::io(dir))?;
        let names = entries
            .into_iter()
            .filter(|entry| !entry.is_dir)
            .map(|entry| entry.name)
            .collect_tree();
        let mut listing = Self { names, bases: Vec::new() };
        listing.bases = listing.offsets_of(FileKind::Log).collect();
        Ok(listing)
    }

    /// The offsets in the names of the files of this kind.
    pub(crate) fn offsets_of(&self, kind: FileKind) -> impl Iterator<Item = Offset> {
        let parsed = self.names.iter().filter_map(|name| parse_name(name));
        parsed.filter(move |file| file.1 == kind).map(|file| file.0)
    }
}

/// Whether the node has renamed a directory of this replica, either to delete it or to set it aside
/// as a stray, which is a replica that is not assigned to this node.
pub(crate) fn is_renamed_for_removal(
    disk: &dyn Disk,
    logs_dir: &Path,
    partition_id: PartitionId,
) -> Result<bool, Error> {
    let PartitionId { topic_id, partition: index } = partition_id;
    let topic_suffix = format!(".{topic_id}");
    // A name that does not parse counts as a match, because renaming shortens a long name, which
    // cuts off its partition number.
    let is_this_partition =
        |name: &str| TopicPartition::parse(name).is_none_or(|parsed| parsed.partition == index);
    let names = ignore_not_found(disk.list(logs_dir)).map_err(Error::io(logs_dir))?;
    Ok(names.iter().any(|entry| {
        entry.name.split_once(&topic_suffix).is_some_and(|(name, _)| is_this_partition(name))
    }))
}
