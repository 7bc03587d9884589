//! Health findings from the replica audit, which compares the records of a partition's replicas.

use crate::replicas::audit::{Auditor, ReplicaIssue};
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;

pub(super) fn findings(auditor: &Auditor) -> Vec<Finding> {
    let mut disputed = Vec::new();
    let mut outvoted = Vec::new();
    for (name, issue) in auditor.issues() {
        match issue {
            ReplicaIssue::Disputed => disputed.push(name.to_string()),
            ReplicaIssue::Outvoted { .. } => outvoted.push(name.to_string()),
        }
    }
    let findings = [
        listing(
            codes::REPLICAS_DISAGREE,
            "replicas hold different records, and no majority decides",
            disputed,
            "start missing replicas, or keep one with `purlin partition reassign TOPIC:N --to \
             NODE`; then run `purlin cluster verify`",
        ),
        listing(
            codes::REPLICA_DIVERGED,
            "replicas differed from the majority, and are quarantined and copied again",
            outvoted,
            "check this node's disk and memory",
        ),
    ];
    findings.into_iter().flatten().collect()
}
