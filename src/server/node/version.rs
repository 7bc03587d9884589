//! Records the finalised metadata version in the data directory.
//!
//! Invariant: the gate that lets lower layers write a newer format opens only after
//! `meta.properties` durably makes older binaries refuse the directory.

use super::Error;
use super::data_dir::DataDir;
use crate::env::disk::Disk;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::log::checkpoint::MetaProperties;
use crate::metadata::state::features;
use crate::metadata::{self, Command, Response};
use crate::types::version::{MetadataVersion, VersionGate};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two attempts to record the metadata version in the data directory.
const VERSION_RETRY_MS: u64 = 1_000;

/// Starts a new cluster at the latest version, before any node is admitted.
pub(super) async fn bootstrap(metadata: &metadata::Handle) -> Result<(), Error> {
    // An interrupted `node init` may have got further, even under an older binary.
    if metadata.image().state().nodes().next().is_some() {
        return Ok(());
    }
    let command = Command::UpdateFeatures(features::finalize(MetadataVersion::LATEST));
    match metadata.propose(command).await {
        Ok(Response::UpdateFeatures(results)) if results.iter().all(Result::is_ok) => Ok(()),
        Ok(other) => Err(Error::Metadata(format!("the metadata version was not set: {other:?}"))),
        Err(error) => Err(Error::Metadata(error.to_string())),
    }
}

/// Keeps `meta.properties` and the directory's gate at the cluster's version.
#[derive(Debug, Clone)]
pub(super) struct Recorder {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    identity: MetaProperties,
    gate: VersionGate,
    metadata: metadata::Handle,
}

impl Recorder {
    pub(super) fn new(dir: &DataDir, disk: Arc<dyn Disk>, metadata: metadata::Handle) -> Self {
        let (root, identity) = (dir.root().to_owned(), dir.identity().clone());
        Self { disk, root, identity, gate: dir.version_gate(), metadata }
    }

    fn pending(&self) -> Option<MetadataVersion> {
        let finalized = self.metadata.image().state().metadata_version();
        (finalized > self.gate.version()).then_some(finalized)
    }

    /// Blocks on the disk. After a failure the node keeps writing the older formats.
    pub(super) fn record(&self) {
        let Some(version) = self.pending() else { return };
        match self.identity.write_versioned(&self.disk, &self.root, version) {
            Ok(()) => {
                self.gate.raise(version);
                purlin_base::info!(%version, "metadata version finalised");
            }
            Err(error) => {
                purlin_base::warn!(%error, "cannot record the metadata version; retrying")
            }
        }
    }

    /// Records every later upgrade, until the shutdown.
    pub(super) async fn follow(self, mut shutdown: Shutdown) {
        let mut changes = self.metadata.subscribe();
        loop {
            let retry = tokio::time::sleep(Duration::from_millis(VERSION_RETRY_MS));
            tokio::select! {
                () = shutdown.wait() => return,
                change = changes.next() => if change.is_none() { return },
                () = retry, if self.pending().is_some() => {}
            }
            if self.pending().is_some() {
                let recorder = self.clone();
                spawn::blocking("metadata version", move || recorder.record()).await;
            }
        }
    }
}
