//! Records the finalised metadata version in the data directory.
//!
//! Invariants:
//! - The new version is durable in `meta.properties` before the `VersionGate` lets lower layers
//!   write its formats. Older binaries refuse the directory from then on.
//! - A version too old for this release to serve (it "needs migration") is never recorded, although
//!   a replay of the metadata log passes through it.
//! - `prepare_old_logs` runs before the stored version is raised, because afterwards nothing shows
//!   that an older version wrote the logs.

use crate::Error;
use crate::data_dir::DataDir;
use purlin_base::env::disk::Disk;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::types::version::{MetadataVersion, VersionGate};
use purlin_metadata::state::features;
use purlin_metadata::{Command, Response};
use purlin_storage::checkpoint::MetaProperties;
use purlin_storage::prepare_old_logs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two attempts to record the metadata version in the data directory.
const VERSION_RETRY_MS: u64 = 1_000;

/// Starts a new cluster at the latest version, before any node is admitted.
pub(crate) async fn bootstrap(metadata: &purlin_metadata::Handle) -> Result<(), Error> {
    // The version is left alone if a node exists, because an interrupted `node init` may have got
    // past this step, even under an older binary.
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

/// The metadata version of a data directory, both on disk (`meta.properties`) and in memory.
#[derive(Debug, Clone)]
struct StoredVersion {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// The contents of `meta.properties`, which are written again with each new version.
    identity: MetaProperties,
    /// Tells the lower layers which version's formats they may write.
    gate: VersionGate,
}

impl StoredVersion {
    fn is_behind(&self, finalized: MetadataVersion) -> bool {
        finalized > self.gate.version() && !finalized.needs_migration()
    }

    /// Stores `finalized` if the directory is behind it, and then raises the gate. Fails only if
    /// the directory is left at a version that needs migration.
    fn raise(&self, finalized: MetadataVersion) -> Result<(), Error> {
        let stored = self.gate.version();
        if !self.is_behind(finalized) {
            if stored.needs_migration() {
                return Err(Error::Metadata(format!(
                    "the cluster is at metadata version {finalized}, and has not migrated"
                )));
            }
            return Ok(());
        }
        let written = prepare_old_logs(&self.disk, &self.root)
            .and_then(|()| self.identity.write_versioned(&self.disk, &self.root, finalized));
        match written {
            Ok(()) => {
                self.gate.raise(finalized);
                purlin_base::info!(version = %finalized, "metadata version finalised");
            }
            Err(error) if stored.needs_migration() => {
                let dir = self.root.clone();
                return Err(Error::DirNotUsable { dir, error: io::Error::other(error) });
            }
            Err(error) => {
                purlin_base::warn!(%error, "cannot record the metadata version; retrying");
            }
        }
        Ok(())
    }
}

/// Keeps the directory at the cluster's version.
#[derive(Debug, Clone)]
pub(crate) struct VersionRecorder {
    stored: StoredVersion,
    metadata: purlin_metadata::Handle,
}

impl VersionRecorder {
    pub(crate) fn new(
        dir: &DataDir,
        disk: Arc<dyn Disk>,
        metadata: purlin_metadata::Handle,
    ) -> Self {
        let root = dir.root().to_owned();
        let identity = dir.identity().clone();
        Self { stored: StoredVersion { disk, root, identity, gate: dir.version_gate() }, metadata }
    }

    fn finalized(&self) -> MetadataVersion {
        self.metadata.image().state().metadata_version()
    }

    /// Whether the cluster's finalised version has yet to be recorded in the directory.
    fn is_pending(&self) -> bool {
        self.stored.is_behind(self.finalized())
    }

    /// Makes the directory ready for the version of the applied metadata. Blocks on the disk.
    ///
    /// # Errors
    /// If the directory still needs migration, so that no partition may open. After any other
    /// failure the node keeps writing the previous release's formats, and [`Self::follow`] retries.
    pub(crate) fn record(&self) -> Result<(), Error> {
        self.stored.raise(self.finalized())
    }

    /// Records every later upgrade, until the shutdown.
    pub(crate) async fn follow(self, mut shutdown: Shutdown) {
        let mut changes = self.metadata.subscribe();
        loop {
            let retry = tokio::time::sleep(Duration::from_millis(VERSION_RETRY_MS));
            tokio::select! {
                () = shutdown.wait() => return,
                change = changes.next() => if change.is_none() { return },
                () = retry, if self.is_pending() => {}
            }
            if self.is_pending() {
                let recorder = self.clone();
                let recorded = spawn::blocking("metadata version", move || recorder.record()).await;
                if let Some(Err(error)) = recorded {
                    purlin_base::warn!(%error, "cannot record the metadata version; retrying");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::{MemoryDisk, OpKind};
    use purlin_base::types::{ClusterId, DirectoryId, NodeId};
    use purlin_storage::is_old_log;
    use std::path::Path;

    const LOGS: [&str; 2] = ["/logs/t-0", "/logs/t-1"];

    /// A directory with two logs.
    fn directory(version: MetadataVersion) -> MemoryDisk {
        let memory = MemoryDisk::new();
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        for log in LOGS {
            disk.create_dir_all(Path::new(log)).unwrap();
        }
        disk.sync_dir(Path::new("/logs")).unwrap();
        let identity = MetaProperties {
            node_id: NodeId(1),
            cluster_id: ClusterId([1; 16]),
            directory_id: DirectoryId([2; 16]),
        };
        identity.write_versioned(&disk, Path::new("/"), version).unwrap();
        memory
    }

    /// What a process that starts now finds.
    fn start(memory: &MemoryDisk) -> StoredVersion {
        let disk: Arc<dyn Disk> = Arc::new(memory.clone());
        let root = PathBuf::from("/");
        let (identity, version) = MetaProperties::read_versioned(&disk, &root).unwrap().unwrap();
        StoredVersion { disk, root, identity, gate: VersionGate::new(version) }
    }

    fn marks(memory: &MemoryDisk) -> [bool; 2] {
        LOGS.map(|log| is_old_log(memory, Path::new(log)).unwrap())
    }

    #[test]
    fn a_replay_records_no_version_that_needs_migration() {
        let memory = directory(MetadataVersion(3));
        let stored = start(&memory);
        let changes = memory.changes();
        for replayed in (1..=10).map(MetadataVersion) {
            assert!(stored.raise(replayed).is_err(), "version {replayed}");
        }
        assert_eq!(memory.changes(), changes);
        for finalized in [MetadataVersion::PREVIOUS, MetadataVersion::LATEST] {
            stored.raise(finalized).unwrap();
            assert_eq!(stored.gate.version(), finalized);
            assert_eq!(start(&memory).gate.version(), finalized);
        }
        assert_eq!(marks(&memory), [false; 2], "these logs have their durable offsets");
        stored.raise(MetadataVersion::INITIAL).expect("the directory is ready during a replay");
    }

    #[test]
    fn a_failure_stops_only_a_migration() {
        for (version, stops) in [(MetadataVersion(10), true), (MetadataVersion::PREVIOUS, false)] {
            let memory = directory(version);
            let stored = start(&memory);
            memory.fail(OpKind::Write, "meta", 0, io::ErrorKind::StorageFull);
            assert_eq!(stored.raise(MetadataVersion::LATEST).is_err(), stops);
            assert_eq!(stored.gate.version(), version);
            stored.raise(MetadataVersion::LATEST).unwrap();
            assert_eq!(stored.gate.version(), MetadataVersion::LATEST);
        }
    }

    #[test]
    fn no_power_loss_leaves_the_new_version_with_an_unmarked_old_log() {
        for step in 0.. {
            let mut is_done = false;
            for seed in 0..10 {
                let memory = directory(MetadataVersion(2));
                let stored = start(&memory);
                memory.cut_power_at(memory.changes() + step);
                is_done = stored.raise(MetadataVersion::LATEST).is_ok();
                memory.crash(purlin_base::testing::seed::get(0) + seed);
                let restarted = start(&memory);
                assert!(!is_done || restarted.gate.version() == MetadataVersion::LATEST);
                restarted.raise(MetadataVersion::LATEST).unwrap();
                assert_eq!(marks(&memory), [true; 2], "step {step}, seed {seed}");
            }
            if is_done {
                break;
            }
        }
    }
}
