//! The handles of the extensions that run on a node.
//!
//! Each comes from the `start` function of its crate, and serves that extension's calls between
//! nodes, findings and metrics.

use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Extensions {
    pub(crate) registry: Arc<purlin_registry::Registry>,
    pub(crate) mirrors: Arc<purlin_mirror::Node>,
    pub(crate) tiering: Arc<purlin_tiering::Tiering>,
    /// Backs up the cluster's metadata to the bucket, and takes restore points.
    pub(crate) catalog: Arc<purlin_catalog::CatalogService>,
}
