//! The handles of the extensions that run on a node.
//!
//! Each comes from the `start` function of its crate, and serves that extension's calls between
//! nodes, its health findings and its metrics.

use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Extensions {
    /// The schema registry.
    pub(crate) registry: Arc<purlin_registry::Registry>,
    /// Copies topics from other clusters.
    pub(crate) mirrors: Arc<purlin_mirror::Node>,
    /// Uploads the records of tiered topics to the bucket, which is the cluster's object storage.
    pub(crate) tiering: Arc<purlin_tiering::Tiering>,
    /// Backs up the cluster's metadata to the bucket, and takes restore points (saved states to
    /// which the cluster can be restored).
    pub(crate) catalog: Arc<purlin_catalog::CatalogService>,
}
