//! Findings of the replica audit.

use super::super::admin::Vitals;
use super::super::audit::Mark;
use super::partitions::listing;
use crate::types::health::Finding;
use crate::types::health::Impact::{Impaired, Notice};

pub(super) fn findings(vitals: &Vitals) -> Vec<Finding> {
    let (mut disputed, mut outvoted) = (Vec::new(), Vec::new());
    for (name, mark) in vitals.auditor.marks() {
        match mark {
            Mark::Disputed => disputed.push(name.to_string()),
            Mark::Outvoted { .. } => outvoted.push(name.to_string()),
        }
    }
    let all = [
        listing(
            "replicas_disagree",
            Impaired,
            "replicas hold different records, and no majority decides",
            disputed,
            "start missing replicas, or keep one with `purlin partition reassign TOPIC:N --to \
             NODE`; then run `purlin cluster verify`",
        ),
        listing(
            "replica_diverged",
            Notice,
            "replicas differed from the majority, and are quarantined and copied again",
            outvoted,
            "check this node's disk and memory",
        ),
    ];
    all.into_iter().flatten().collect()
}
