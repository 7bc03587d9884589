//! The manifests and live files of one snapshot of an Iceberg table.

use super::manifest::{self, Format, LiveFile, Manifest, ManifestGroup, ManifestListEntry};
use super::metadata::Metadata;
use crate::store::Store;
use bytes::Bytes;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_pipelines::Error;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many manifests or manifest lists are read concurrently.
pub(super) const READS_MAX: usize = 8;

/// Small manifests are merged above this number of manifests, unless the table's properties set
/// another number.
const MANIFESTS_MAX: usize = 100;

/// The fewest manifests that are worth merging. Otherwise, a table with many full manifests would
/// merge after every commit.
const MERGED_MIN: usize = 10;

/// The size up to which manifests are combined. It is small, because removing one file rewrites its
/// whole manifest.
const MANIFEST_BYTES: i64 = 2 << 20;

#[derive(Clone, Default)]
pub(super) struct SnapshotContents {
    /// The URL of the manifest list. Empty without a snapshot.
    pub(super) list: String,
    pub(super) manifests: Vec<Arc<Manifest>>,
}

/// A cache of the Avro formats of manifests, by the ids of the schema and of the partition spec.
#[derive(Default)]
pub(super) struct Formats(BTreeMap<(i64, i32), Arc<Format>>);

impl Formats {
    pub(super) fn get(&mut self, metadata: &Metadata, spec_id: i32) -> Result<Arc<Format>, Error> {
        Ok(Arc::clone(match self.0.entry((metadata.number("current-schema-id"), spec_id)) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(new) => new.insert(Arc::new(
                Format::of(metadata, spec_id).map_err(|error| unwritable(&error))?,
            )),
        }))
    }
}

/// The fatal error for a table that Purlin cannot write to.
pub(super) fn unwritable(cause: &str) -> Error {
    Error::Fatal(format!("Purlin cannot write to this table: {cause}"))
}

pub(super) fn corrupt(url: &str) -> Error {
    Error::Fatal(format!(
        "{} is corrupt, or is no Iceberg manifest with deflate, snappy, zstd or no compression; restore it, or roll the table back",
        url.escape_debug()
    ))
}

pub(super) async fn fetch(store: &Store, urls: Vec<&str>) -> Result<Vec<Bytes>, Error> {
    let reads: Vec<_> = urls.into_iter().map(|url| store.get(url)).collect();
    futures::future::try_join_all(reads).await
}

impl SnapshotContents {
    /// Loads the contents of the current snapshot. Only the manifests that `self` lacks are read.
    pub(super) async fn load(&self, store: &Store, metadata: &Metadata) -> Result<Self, Error> {
        let Some(list) = metadata.current().map(|snapshot| snapshot.manifest_list.clone()) else {
            return Ok(Self::default());
        };
        let cached: BTreeMap<&str, _> = self
            .manifests
            .iter()
            .map(|manifest| (manifest.list_entry.url(), manifest))
            .collect_tree();
        let mut manifests = Vec::new();
        let mut unknown = Vec::new();
        let mut formats = Formats::default();
        for list_entry in
            manifest::read_list(store.get(&list).await?).ok_or_else(|| corrupt(&list))?
        {
            match cached.get(list_entry.url()) {
                Some(manifest) if manifest.list_entry.sequence() == list_entry.sequence() => {
                    manifests.push(Arc::clone(manifest))
                }
                _ => unknown.push(list_entry),
            }
        }
        for batch in unknown.chunks(READS_MAX) {
            let files = fetch(store, batch.iter().map(ManifestListEntry::url).collect()).await?;
            for (list_entry, file) in batch.iter().zip(files) {
                let format = formats.get(metadata, list_entry.group().spec_id)?;
                manifests.push(Arc::new(
                    Manifest::read(list_entry.clone(), file, &format)
                        .ok_or_else(|| corrupt(list_entry.url()))?,
                ));
            }
        }
        Ok(Self { list, manifests })
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.manifests.iter().flat_map(|manifest| &manifest.files)
    }

    /// The files that are in `self` or in `other`, but not in both.
    pub(super) fn difference<'a>(&'a self, other: &'a Self) -> Vec<&'a LiveFile> {
        let mut files = Vec::new();
        for (side, other) in [(self, other), (other, self)] {
            let paths: BTreeSet<&str> = other.files().map(|file| &*file.path).collect_tree();
            files.extend(
                side.files().filter(|file| !paths.contains(&*file.path)).map(|file| &**file),
            );
        }
        files
    }

    /// Returns the sets of small manifests that should each be merged into one.
    pub(super) fn merges(&self, metadata: &Metadata) -> Vec<Vec<Arc<Manifest>>> {
        let configured = metadata.property("commit.manifest.min-count-to-merge");
        let count_max = configured.and_then(|text| text.parse().ok()).unwrap_or(MANIFESTS_MAX);
        if self.manifests.len() <= count_max
            || metadata.flag("commit.manifest-merge.enabled") == Some(false)
        {
            return Vec::new();
        }
        let small = self
            .manifests
            .iter()
            .filter(|manifest| manifest.list_entry.bytes() < MANIFEST_BYTES / 2);
        let mut bins = bins(small.cloned().collect());
        bins.retain(|bin| bin.len() > 1);
        if bins.iter().map(Vec::len).sum::<usize>() < MERGED_MIN.min(count_max) {
            bins.clear();
        }
        bins
    }
}

/// Packs manifests into sets whose entries fit into a single manifest.
pub(super) fn bins(mut manifests: Vec<Arc<Manifest>>) -> Vec<Vec<Arc<Manifest>>> {
    manifests.sort_dyn_by_key(|manifest| manifest.list_entry.group());
    let mut bins: Vec<(ManifestGroup, i64, Vec<_>)> = Vec::new();
    for manifest in manifests {
        let group = manifest.list_entry.group();
        let bytes = manifest.list_entry.bytes().clamp(0, MANIFEST_BYTES);
        match bins.last_mut() {
            Some((last, filled, bin)) if *last == group && *filled + bytes <= MANIFEST_BYTES => {
                *filled += bytes;
                bin.push(manifest);
            }
            _ => bins.push((group, bytes, vec![manifest])),
        }
    }
    bins.into_iter().map(|(_, _, bin)| bin).collect()
}
