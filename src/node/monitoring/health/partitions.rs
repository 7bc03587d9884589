//! Finds the problems (*findings*) of this node's replicas for its health report. That takes every
//! partition's lock. The `Reconciler` opens and closes the replicas as the metadata requires.

use crate::replicas::reconcile::{Fetchers, Reconciler};
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::types::{NodeId, Offset};
use purlin_metadata::Image;
use purlin_storage::{CorruptionKind, Reason, WAL_DIR};
use std::fmt::Display;

/// Milliseconds that a write may wait before health reports its partition.
const WRITE_WAIT_MS_MAX: i64 = 3_000;

pub(super) fn findings(
    reconciler: &Reconciler,
    metadata: &purlin_metadata::Handle,
) -> Vec<Finding> {
    let mut findings = storage(reconciler);
    // Findings from the metadata are left out while the node has no contact with the controller,
    // because its metadata may be out of date.
    if !metadata.is_isolated() {
        let image = metadata.image();
        let node = reconciler.node;
        findings.extend(replication_findings(&image, node));
        findings.extend(unfinished_restores(&image, node));
        findings.extend(election_findings(&image, node).into_iter().flatten());
    }
    findings
}

/// Finds the partitions that this node leads and whose writes have waited too long to commit.
/// Returns at most one finding for all of them, and their names.
pub(super) fn stalls(
    reconciler: &Reconciler,
    metadata: &purlin_metadata::Handle,
) -> (Vec<Finding>, Vec<String>) {
    let mut items = Vec::new();
    let mut names = Vec::new();
    // Nothing is reported while the node has no contact with the controller, because another node
    // may lead these partitions by now.
    let partitions = reconciler.table.active().into_iter();
    for partition in partitions.take_while(|_| !metadata.is_isolated()) {
        let Some(stall) = partition.health().stall(WRITE_WAIT_MS_MAX) else { continue };
        let name = partition.topic_partition();
        let nodes: Vec<String> = stall.awaited.iter().map(|id| format!("node {id}")).collect();
        items.push(format!("{name} ({} s, for {})", stall.waited_ms / 1000, nodes.join(" and ")));
        names.push(name.to_string());
    }
    let advice = "check the disk, load and network of the nodes that they wait for";
    let finding = listing(codes::WRITES_STALLED, "writes are waiting", items, advice);
    (finding.into_iter().collect(), names)
}

/// Findings about local storage: failed replicas, corrupt or lost records, and stray directories.
pub(crate) fn storage<F: Fetchers>(reconciler: &Reconciler<F>) -> Vec<Finding> {
    let range = |log: &dyn Display, from: Offset, upto: Offset| match upto.0 - 1 {
        last if last > from.0 => format!("{log} offsets {from} to {last}"),
        _ => format!("{log} offset {from}"),
    };
    let mut failed = Vec::new();
    let mut corrupt = Vec::new();
    let mut unreadable = Vec::new();
    for partition in reconciler.table.all() {
        let name = partition.topic_partition();
        failed.extend(partition.failure().map(|reason| format!("{name} ({reason})")));
        let corruption =
            partition.integrity().log_summary().into_iter().flat_map(|log| log.corruption);
        for corruption in corruption.filter(|corruption| corruption.kind == CorruptionKind::Corrupt)
        {
            let list = if partition.is_leader() { &mut unreadable } else { &mut corrupt };
            list.push(range(name, corruption.from, corruption.upto));
        }
    }
    failed.extend(reconciler.unopened().iter().map(|name| format!("{name} (could not be opened)")));
    let quarantined = reconciler.shared.integrity().quarantined;
    let quarantined_for = |reason: Reason| {
        let files = quarantined.iter().filter(|file| file.reason == reason);
        files.map(|file| range(&file.log, file.from, file.upto)).collect()
    };
    let in_wal = quarantined.iter().filter(|file| file.log == WAL_DIR);
    // The advice is to repair every replica, for two reasons. `log repair` replaces a corrupt range
    // with placeholder batches, which a leader does not copy from a follower. And the leader cannot
    // be repaired alone, because leadership moves when its node stops.
    let repair = "if it stays, no replica has a copy that can be verified: on each replica's node in \
                  turn, stop it, run `purlin log repair --data-dir DIR --apply`, and start it";
    let clear = "`purlin log export --data-dir DIR` prints what this node kept of them, and \
                 `purlin partition acknowledge-loss TOPIC:N` clears this";
    let findings = [
        listing(
            codes::REPLICA_FAILED,
            "failed replicas",
            failed,
            "check the disk and the node's log, then restart the node; if a replica still cannot \
             be opened, stop the node and run `purlin log verify --data-dir DIR`",
        ),
        listing(
            codes::READ_ERRORS,
            "reads have failed since the node started",
            reconciler.shared.logs_with_read_errors(),
            "peers repair the records; check the disk, and restart the node to acknowledge this",
        ),
        listing(codes::REPLICA_CORRUPT, "corrupt ranges await repair", corrupt, repair),
        listing(codes::RECORDS_UNREADABLE, "corrupt ranges on the leader", unreadable, repair),
        listing(codes::RECORDS_LOST, "lost records", quarantined_for(Reason::Lost), clear),
        listing(
            codes::COMMITTED_TRUNCATED,
            "truncated committed records",
            quarantined_for(Reason::Committed),
            clear,
        ),
        listing(
            codes::POSSIBLE_LOSS,
            "truncated records that may have been acknowledged",
            quarantined_for(Reason::Unconfirmed),
            clear,
        ),
        listing(
            codes::STRAY_REPLICAS,
            "directories that belong to no replica and may hold the only copy of records",
            reconciler.removal.strays().iter().map(|dir| dir.display().to_string()).collect(),
            "`purlin log export --data-dir DIR --all` prints their records; delete them, or move them \
             out of the data directory, which needs no restart",
        ),
        listing(
            codes::WAL_CORRUPT,
            "corrupt ranges in the write-ahead log",
            in_wal.map(|file| file.path.display().to_string()).collect(),
            "check the disk; to acknowledge this, move the files out of the node's quarantine directory",
        ),
    ];
    findings.into_iter().flatten().collect()
}

/// Reports the partitions with a replica on `node` that have no leader, or too few replicas in
/// sync.
fn replication_findings(image: &Image, node: NodeId) -> impl Iterator<Item = Finding> + use<> {
    let mut offline = Vec::new();
    let mut below_min = Vec::new();
    let mut under_replicated = Vec::new();
    for topic in image.topics() {
        for (index, partition) in
            topic.partitions().filter(|(_, partition)| partition.replicas.contains(&node))
        {
            let list = match partition.isr.len() {
                _ if partition.leader.is_none() => &mut offline,
                _ if !partition.is_under_replicated() => continue,
                count if count < image.insync_replicas_min(topic, partition) => &mut below_min,
                _ => &mut under_replicated,
            };
            list.push(format!("{}-{index}", topic.name));
        }
    }
    let advice = "run `purlin cluster health`";
    let findings = [
        listing(codes::OFFLINE, "partitions without a leader", offline, advice),
        listing(codes::BELOW_MIN_ISR, "partitions below min.insync.replicas", below_min, advice),
        listing(codes::UNDER_REPLICATED, "under-replicated partitions", under_replicated, advice),
    ];
    findings.into_iter().flatten()
}

/// The topics led here that reject writes until their restore finishes.
fn unfinished_restores(image: &Image, node: NodeId) -> Option<Finding> {
    let topics = image.topics().filter(|topic| {
        image.running_restore(&topic.name).is_some()
            && topic.partitions().any(|(_, partition)| partition.leader == Some(node))
    });
    let names = topics.map(|topic| topic.name.to_string()).collect();
    let advice = "if `purlin cluster restore` is not running, repeat it";
    listing(codes::RESTORE_UNFINISHED, "read-only until restored", names, advice)
}

/// Elections of this node's partitions that wait for a replica, or that may have lost records.
fn election_findings(image: &Image, node: NodeId) -> [Option<Finding>; 2] {
    let waiting = image.state().awaited_replicas().filter_map(|(topic, index, absent)| {
        let is_replica = topic.partition(index)?.replicas.contains(&node);
        let nodes: Vec<String> = absent.iter().map(|id| format!("node {id}")).collect();
        (is_replica && !nodes.is_empty())
            .then(|| format!("{}-{index} for {}", topic.name, nodes.join(" and ")))
    });
    let risky = image.state().risky_elections().filter(|(topic, index, _)| {
        // The current leader reports an election that may have lost records. Without a leader,
        // every replica does, because the node that was elected may be gone.
        topic.partition(*index).is_some_and(|partition| {
            partition.leader.map_or(partition.replicas.contains(&node), |leader| leader == node)
        })
    });
    let risky = risky.map(|(topic, index, _)| format!("{}-{index}", topic.name));
    let start = "start it, restart it if it reports replica_failed, or accept possible loss with \
                 `purlin partition elect TOPIC:N --unclean` (--all accepts it for every partition without a leader)";
    let check = "no log was confirmed complete, so the newest records may be lost; start the absent \
                 replicas (`purlin log export --all` reads one that has been moved), or accept \
                 that with `purlin partition acknowledge-loss TOPIC:N`";
    [
        listing(codes::ELECTION_WAITING, "elections are waiting", waiting.collect(), start),
        listing(codes::POSSIBLE_LOSS, "elected after an outage", risky.collect(), check),
    ]
}
