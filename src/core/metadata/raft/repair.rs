//! `purlin log verify` and `purlin log repair` for the metadata of a stopped node.

use super::super::state::Delta;
use super::inspect::Inspection;
use super::salvage::{self, QUARANTINE_DIR, Salvage};
use super::store::{self, AppliedState, Owner};
use super::{Error, machine};
use crate::messages::types::{LogId, Vote, raft_id};
use openraft::LogIdOptionExt as _;
use purlin_base::env::disk::Disk;
use purlin_storage::checkpoint::MetaProperties;
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;

/// The state of a node's metadata files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct StorageReport {
    /// Empty if the files are intact.
    pub faults: Vec<String>,
    /// What a repair does, or did.
    pub actions: Vec<String>,
    /// Entries in the log's intact prefix.
    pub entries: u64,
    /// Entries that a repair cannot bring back.
    pub lost_entries: u64,
}

/// Checks the metadata in a data directory, and repairs it if `apply` is set; otherwise changes
/// nothing. The caller holds the directory's lock.
///
/// # Errors
/// Says why the files cannot be read or repaired.
pub fn repair_log(
    disk: &Arc<dyn Disk>,
    data_dir: &Path,
    apply: bool,
) -> Result<StorageReport, String> {
    let identity = MetaProperties::read(disk, data_dir).map_err(|error| error.to_string())?;
    let identity = identity.ok_or_else(|| format!("{} holds no node", data_dir.display()))?;
    let owner = Owner { cluster_id: identity.cluster_id, node_id: identity.node_id };
    let metadata = data_dir.join("metadata");
    repair(disk, &metadata.join("raft"), &metadata.join("state"), owner, apply)
        .map_err(|error| error.to_string())
}

/// Does the work of `repair_log`. `dir` holds the Raft log and snapshots, and `state_dir` the
/// applied state. `owner` is the cluster and node that the files must belong to.
pub(super) fn repair(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    state_dir: &Path,
    owner: Owner,
    apply: bool,
) -> Result<StorageReport, Error> {
    let local_id = raft_id(owner.node_id);
    let mut inspection = Inspection::of(&**disk, dir, owner)?;
    let stored = store::peek(state_dir, owner).map_err(Error::io(state_dir))?;
    let stored = stored.map_err(Error::foreign(state_dir, owner))?;
    inspection.compare(stored.as_ref(), local_id);
    if inspection.is_blank() {
        return Err(Error::Corrupt(format!("{} holds nothing", dir.display())));
    }
    let mut report = StorageReport {
        faults: inspection.faults.clone(),
        entries: inspection.log.end - inspection.purged.next_index(),
        ..StorageReport::default()
    };
    for name in &inspection.corrupt_snapshots {
        report.faults.push(format!("snapshot {name} is corrupt"));
        report.actions.push(format!("rename snapshot {name} to {name}.damaged"));
    }
    if report.faults.is_empty() && !inspection.recovering {
        return Ok(report);
    }
    // The salvage is what can still be read: the newest intact state, and the entries after it.
    let mut salvage =
        Salvage::collect(&**disk, dir, &inspection, stored.as_ref()).map_err(Error::io(dir))?;
    let mut rebuild = !inspection.faults.is_empty();
    if inspection.recovering {
        report.faults.push("recovery from the other voters has not finished".to_owned());
        report.actions.push(
            "let this node vote with the entries that it has; this can lose committed changes, so \
             do it only if the other voters cannot form a quorum"
                .to_owned(),
        );
    } else if rebuild && inspection.has_peers(local_id) {
        report.actions.push("none: start the node, and it recovers from the other voters".into());
        rebuild = false;
    } else if rebuild {
        replay(&mut salvage, &inspection, owner, &mut report)?;
        report.actions.push(format!("move the log to {}", dir.join(QUARANTINE_DIR).display()));
    }
    if apply {
        let written = match rebuild {
            true => salvage.install(disk, dir, owner),
            false if inspection.corrupt_snapshots.is_empty() => Ok(()),
            false => salvage.save_base(disk, dir, owner),
        };
        written.and_then(|()| salvage::end_recovery(&**disk, dir)).map_err(Error::io(dir))?;
    }
    Ok(report)
}

/// Applies the readable entries to `salvage.base`, the newest intact state, and reports the gaps.
/// This runs only on a node without other voters. All its durable entries are committed, so all may
/// be applied.
fn replay(
    salvage: &mut Salvage,
    inspection: &Inspection,
    owner: Owner,
    report: &mut StorageReport,
) -> Result<(), Error> {
    let mut skip = |applied: &AppliedState, upto: u64| {
        let from = applied.last.next_index();
        if from < upto {
            report.lost_entries += upto - from;
            report.actions.push(format!("skip the lost entries {from} to {}", upto - 1));
        }
    };
    let applied = &mut salvage.base;
    for (index, entry) in std::mem::take(&mut salvage.entries) {
        skip(applied, index);
        machine::apply_entry(applied, entry, &mut Delta::default());
    }
    let end = inspection.flushed.max(inspection.log.end).max(applied.last.next_index());
    skip(applied, end);
    if applied.membership.log_id().is_none() || applied.state.node(owner.node_id).is_none() {
        return Err(Error::Corrupt("the entries that created the cluster are lost".to_owned()));
    }
    // The recovered state is placed one index past the old log, in a new term, so that learners
    // install a snapshot of the recovered state in place of their own.
    salvage.vote = Vote::new(salvage.vote.leader_id.term + 1, raft_id(owner.node_id));
    applied.last = Some(LogId::new(salvage.vote.leader_id, end));
    let topics = applied.state.topics().count();
    report.actions.push(format!("write a snapshot of the recovered state ({topics} topics)"));
    Ok(())
}
