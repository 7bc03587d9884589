//! Tracks which files the table's snapshots reference. A file is dead, and can be deleted, once no
//! snapshot references it.
//!
//! Each manifest list and manifest is read once, and references are counted. So the cost of
//! expiring snapshots depends only on how much is removed, and not on the shape of the history.

use super::contents::{READS_MAX, corrupt, fetch};
use super::manifest::{self, ManifestListEntry};
use super::metadata::Metadata;
use crate::store::{Store, file_name};
use ahash::{AHashMap, AHashSet};
use purlin_pipelines::Error;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most manifest lists that one call of `read_new_snapshots` reads.
const STEP_LISTS: usize = 128;

/// A file, manifest or manifest list. Its `Arc` counts the references: `nodes` holds one, and each
/// parent another.
struct Node {
    url: Arc<str>,
    children: Vec<Arc<Node>>,
}

#[derive(Default)]
pub(super) struct References {
    /// The manifest lists, by URL.
    roots: BTreeMap<String, Arc<Node>>,
    /// Every manifest list, manifest and file that is referenced, by URL.
    nodes: AHashMap<Arc<str>, Arc<Node>>,
    /// The number of nodes with each file name. Different query engines may write different URLs
    /// for the same file, so a file is dead only when no node has its file name.
    names: AHashMap<Box<str>, usize>,
}

impl References {
    /// Returns the node for `url`, and creates it with `children` if it is new.
    fn node(&mut self, url: &str, children: Vec<Arc<Node>>) -> Arc<Node> {
        Arc::clone(self.nodes.entry(url.into()).or_insert_with_key(|url| {
            *self.names.entry(file_name(url).into()).or_default() += 1;
            Arc::new(Node { url: Arc::clone(url), children })
        }))
    }

    /// Reads a bounded number of new snapshots. Returns whether all snapshots are now known.
    pub(super) async fn read_new_snapshots(
        &mut self,
        store: &Store,
        metadata: &Metadata,
    ) -> Result<bool, Error> {
        let lists = metadata.snapshots().iter().map(|snapshot| snapshot.manifest_list.as_str());
        let unknown: Vec<&str> = lists.filter(|url| !self.nodes.contains_key(*url)).collect();
        for batch in unknown[..unknown.len().min(STEP_LISTS)].chunks(READS_MAX) {
            let mut lists = Vec::new();
            for (url, file) in batch.iter().zip(fetch(store, batch.to_vec()).await?) {
                lists.push(manifest::read_list(file).ok_or_else(|| corrupt(url))?);
            }
            self.read_manifests(store, &lists).await?;
            for (url, list) in batch.iter().zip(lists) {
                let children =
                    list.iter().map(|manifest| Arc::clone(&self.nodes[manifest.url()])).collect();
                let root = self.node(url, children);
                self.roots.insert((*url).to_owned(), root);
            }
        }
        Ok(unknown.len() <= STEP_LISTS)
    }

    async fn read_manifests(
        &mut self,
        store: &Store,
        lists: &[Vec<ManifestListEntry>],
    ) -> Result<(), Error> {
        let mut seen = AHashSet::new();
        let unknown: Vec<&ManifestListEntry> = lists
            .iter()
            .flatten()
            .filter(|manifest| {
                !self.nodes.contains_key(manifest.url()) && seen.insert(manifest.url())
            })
            .collect();
        for batch in unknown.chunks(READS_MAX) {
            let urls = batch.iter().map(|manifest| manifest.url()).collect();
            for (list_entry, file) in batch.iter().zip(fetch(store, urls).await?) {
                let paths = list_entry.live_paths(file).ok_or_else(|| corrupt(list_entry.url()))?;
                let children = paths.iter().map(|path| self.node(path, Vec::new())).collect();
                self.node(list_entry.url(), children);
            }
        }
        Ok(())
    }

    /// Whether a snapshot that has been read references a file with the same name as `url`.
    pub(super) fn has(&self, url: &str) -> bool {
        self.names.contains_key(file_name(url))
    }

    /// Forgets the snapshots that `metadata` no longer has. Returns the manifest list of each, with
    /// the files that have lost their last reference.
    pub(super) fn release(&mut self, metadata: &Metadata) -> Vec<(String, Vec<String>)> {
        let kept: AHashSet<&str> =
            metadata.snapshots().iter().map(|snapshot| snapshot.manifest_list.as_str()).collect();
        let removed_lists: Vec<String> =
            self.roots.keys().filter(|url| !kept.contains(url.as_str())).cloned().collect();
        assert_eq!(
            self.roots.len(),
            kept.len() + removed_lists.len(),
            "invariant: every snapshot was followed"
        );
        let release = |list: String| {
            let mut pending = Vec::from_iter(self.roots.remove(&list));
            let mut unreferenced = Vec::new();
            while let Some(node) = pending.pop() {
                // No parent references the node: only this variable and `nodes` hold it.
                if Arc::strong_count(&node) == 2 {
                    self.nodes.remove(&node.url);
                    pending.extend(node.children.iter().cloned());
                    let name = file_name(&node.url);
                    match self.names.get_mut(name) {
                        Some(count) if *count > 1 => *count -= 1,
                        _ => {
                            self.names.remove(name);
                            unreferenced.push(node.url.to_string());
                        }
                    }
                }
            }
            (list, unreferenced)
        };
        removed_lists.into_iter().map(release).collect()
    }
}
