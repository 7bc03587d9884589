//! Moves a data directory to a new cluster generation, in one atomic step.
//!
//! The new files are staged in `DIR/recovered`, with `meta.properties` last. Without that file the
//! stage is ignored; with it, [`finish`] moves everything in place, also after a crash.

use super::{JOINING, Joining, META_PROPERTIES, METADATA};
use crate::env::disk::Disk;
use crate::log::checkpoint::MetaProperties;
use crate::log::replace_small;
use crate::types::version::MetadataVersion;
use std::io;
use std::path::Path;
use std::sync::Arc;

const STAGE: &str = "recovered";
/// The previous generation's metadata.
const PREVIOUS: &str = "metadata.previous";

/// The directory's next identity.
pub(in crate::node) struct Generation {
    pub(in crate::node) identity: MetaProperties,
    pub(in crate::node) version: MetadataVersion,
    /// Set if the node gets its metadata from the cluster.
    pub(in crate::node) joining: Option<Joining>,
}

/// Switches to `next`. `write_raft` fills the new Raft directory.
pub(in crate::node) fn switch(
    disk: &Arc<dyn Disk>,
    root: &Path,
    next: &Generation,
    write_raft: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let stage = root.join(STAGE);
    for old in [&stage, &root.join(PREVIOUS)] {
        if disk.exists(old)? {
            disk.remove_dir_all(old)?;
        }
    }
    disk.sync_dir(root)?;
    let metadata = stage.join(METADATA);
    disk.create_dir_all(&metadata)?;
    write_raft(&metadata.join("raft"))?;
    if let Some(joining) = &next.joining {
        replace_small(&**disk, &stage.join(JOINING), joining.to_text().as_bytes())?;
    }
    for dir in [&metadata, &stage, root] {
        disk.sync_dir(dir)?;
    }
    next.identity.write_versioned(disk, &stage, next.version).map_err(io::Error::other)?;
    finish(&**disk, root)
}

/// Completes a switch whose stage is whole. The caller holds the directory's lock.
pub(in crate::node) fn finish(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    let stage = root.join(STAGE);
    if !disk.exists(&stage.join(META_PROPERTIES))? {
        return Ok(());
    }
    // A killed process may have left the commit point unsynced.
    disk.sync_dir(&stage)?;
    if disk.exists(&stage.join(METADATA))? && !disk.exists(&root.join(PREVIOUS))? {
        disk.create_dir_all(&root.join(METADATA))?;
        disk.rename(&root.join(METADATA), &root.join(PREVIOUS))?;
        disk.sync_dir(root)?;
    }
    for name in [METADATA, JOINING, META_PROPERTIES] {
        if disk.exists(&stage.join(name))? {
            disk.rename(&stage.join(name), &root.join(name))?;
            disk.sync_dir(root)?;
            disk.sync_dir(&stage)?;
        }
    }
    disk.remove_dir_all(&stage)?;
    disk.sync_dir(root)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::disk_memory::MemoryDisk;
    use crate::log::read_small;
    use crate::types::{ClusterId, DirectoryId, NodeId};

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
        let (root, first) = (Path::new("/"), MemoryDisk::new());
        switch_to(&(Arc::new(first.clone()) as Arc<dyn Disk>), 1).unwrap();
        for step in 0.. {
            let mut done = false;
            for seed in 0..20 {
                let memory = first.fork();
                let disk: Arc<dyn Disk> = Arc::new(memory.clone());
                memory.cut_power_at(memory.changes() + step);
                done = switch_to(&disk, 2).is_ok();
                memory.crash(crate::seed::get(0) + seed);
                finish(&*disk, root).unwrap();
                let number = MetaProperties::read(&disk, root).unwrap().unwrap().cluster_id.0[0];
                let vote = read_small(&*disk, &root.join("metadata/raft/vote")).unwrap();
                assert_eq!(vote, Some(vec![number]), "step {step}, seed {seed}");
                assert_eq!(disk.exists(&root.join(JOINING)).unwrap(), number == 2);
                assert!(!done || number == 2);
            }
            if done {
                break;
            }
        }
    }
}
