//! Moves a data directory to a new cluster generation, in one atomic step. A generation is the new
//! identity and metadata that `node recover` gives a cluster.
//!
//! The new files are staged as `NAME.next`. Writing `meta.properties.next`, the last of them,
//! commits the switch. Until it exists, the other staged files are ignored. Once it exists,
//! [`finish`] moves everything into place, even after a crash.

use super::{JOINING_FILE, Joining, META_PROPERTIES, METADATA_DIR, address};
use purlin_base::env::disk::Disk;
use purlin_base::types::version::MetadataVersion;
use purlin_storage::checkpoint::MetaProperties;
use purlin_storage::{prepare_old_logs, replace_small};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory in which the previous generation's metadata is kept.
const PREVIOUS: &str = "metadata.previous";

/// The directory's next identity.
pub(crate) struct Generation {
    pub(crate) identity: MetaProperties,
    pub(crate) version: MetadataVersion,
    /// The record of an unfinished join. It is set if the node must get its metadata from the other
    /// nodes.
    pub(crate) joining: Option<Joining>,
}

/// Switches to `next`. `write_raft` fills the new Raft directory.
pub(crate) fn switch(
    disk: &Arc<dyn Disk>,
    root: &Path,
    next: &Generation,
    write_raft: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    // Logs of an old format are prepared now. The new `meta.properties` may record a later metadata
    // version, and a node that rejoins the cluster does not migrate its logs itself.
    prepare_old_logs(disk, root).map_err(io::Error::other)?;
    let metadata = staged(root, METADATA_DIR);
    for old in [&metadata, &root.join(PREVIOUS)] {
        if disk.exists(old)? {
            disk.remove_dir_all(old)?;
        }
    }
    if disk.exists(&staged(root, JOINING_FILE))? {
        disk.remove_file(&staged(root, JOINING_FILE))?;
    }
    disk.create_dir_all(&metadata)?;
    write_raft(&metadata.join("raft"))?;
    disk.sync_dir(&metadata)?;
    if let Some(joining) = &next.joining {
        replace_small(&**disk, &staged(root, JOINING_FILE), joining.to_text().as_bytes())?;
    }
    disk.sync_dir(root)?;
    let identity = next.identity.to_text(next.version);
    replace_small(&**disk, &staged(root, META_PROPERTIES), identity.as_bytes())?;
    finish(&**disk, root)
}

/// Completes a switch whose files are all staged. The caller holds the directory's lock.
pub(crate) fn finish(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    if !disk.exists(&staged(root, META_PROPERTIES))? {
        return Ok(());
    }
    // A killed process may have left its last step unsynced.
    disk.sync_dir(root)?;
    if disk.exists(&staged(root, METADATA_DIR))? && disk.exists(&root.join(METADATA_DIR))? {
        disk.rename(&root.join(METADATA_DIR), &root.join(PREVIOUS))?;
        disk.sync_dir(root)?;
    }
    // This removes the node's last registered address, and any ban on starting this directory. Both
    // apply only to the previous cluster.
    address::forget(disk, root)?;
    for name in [METADATA_DIR, JOINING_FILE, META_PROPERTIES] {
        if disk.exists(&staged(root, name))? {
            disk.rename(&staged(root, name), &root.join(name))?;
            disk.sync_dir(root)?;
        }
    }
    Ok(())
}

/// The path at which the new `name` waits until the switch.
fn staged(root: &Path, name: &str) -> PathBuf {
    root.join(format!("{name}.next"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_base::types::{ClusterId, DirectoryId, NodeId};
    use purlin_storage::read_small;

    fn generation(number: u8) -> Generation {
        let directory_id = DirectoryId([9; 16]);
        let cluster_id = ClusterId([number; 16]);
        Generation {
            identity: MetaProperties { node_id: NodeId(3), cluster_id, directory_id },
            version: MetadataVersion::LATEST,
            joining: (number == 2).then(|| Joining { directory_id, seeds: Vec::new() }),
        }
    }

    fn switch_to(disk: &Arc<dyn Disk>, number: u8) -> io::Result<()> {
        switch(disk, Path::new("/"), &generation(number), |dir| {
            disk.create_dir_all(dir)?;
            replace_small(&**disk, &dir.join("vote"), &[number])
        })
    }

    #[test]
    fn a_power_loss_leaves_one_generation_whole() {
        let root = Path::new("/");
        let first = MemoryDisk::new();
        switch_to(&(Arc::new(first.clone()) as Arc<dyn Disk>), 1).unwrap();
        for step in 0.. {
            let mut done = false;
            for seed in 0..20 {
                let memory = first.fork();
                let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                memory.cut_power_at(memory.changes() + step);
                done = switch_to(&disk, 2).is_ok();
                memory.crash(purlin_base::testing::seed::get(0) + seed);
                finish(&*disk, root).unwrap();
                let number = MetaProperties::read(&disk, root).unwrap().unwrap().cluster_id.0[0];
                let vote = read_small(&*disk, &root.join("metadata/raft/vote")).unwrap();
                assert_eq!(vote, Some(vec![number]), "step {step}, seed {seed}");
                assert_eq!(disk.exists(&root.join(JOINING_FILE)).unwrap(), number == 2);
                assert!(!done || number == 2);
            }
            if done {
                break;
            }
        }
    }
}
