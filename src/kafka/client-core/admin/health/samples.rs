//! Sample inputs (`Facts`) and results of the cluster health check, for tests.

use super::*;
use crate::Address;
use crate::admin::{ClusterBroker, QuorumMember};
use crate::cluster::TopicInfo;
use purlin_base::ordered::Tree as _;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{LeaderEpoch, TopicId};
use std::sync::Arc;

/// A cluster of three nodes with one partition, which the first of `isr` leads. The `fenced` nodes
/// are also unreachable.
pub(super) fn facts(fenced: &[i32], isr: &[i32], min_isr: usize) -> Facts {
    let nodes = [1, 2, 3];
    let broker = |id: i32| ClusterBroker {
        id: NodeId(id),
        address: Address::new("h", 9000 + id as u16),
        rack: None,
        fenced: fenced.contains(&id),
    };
    let member = |id: i32| QuorumMember {
        id: NodeId(id),
        log_end: None,
        heard_at_ms: None,
        caught_up_at_ms: None,
    };
    let ids = |ids: &[i32]| ids.iter().map(|id| NodeId(*id)).collect::<Vec<_>>();
    let partition = PartitionInfo {
        leader: isr.first().map(|id| NodeId(*id)),
        leader_epoch: LeaderEpoch(0),
        replicas: ids(&nodes),
        isr: ids(isr),
        offline: ids(fenced),
    };
    let topic = TopicInfo {
        name: "orders".to_owned(),
        id: TopicId::ZERO,
        internal: false,
        partitions: vec![partition],
    };
    let mut topics = Snapshot::default();
    topics.topics.insert("orders".to_owned(), Arc::new(topic));
    Facts {
        cluster: ClusterInfo {
            id: "c".to_owned(),
            controller: Some(NodeId(1)),
            brokers: nodes.map(broker).to_vec(),
        },
        topics,
        moves: Moves::default(),
        unreachable: ids(fenced).into_iter().collect_tree(),
        quorum: Some(QuorumInfo {
            leader: Some(NodeId(1)),
            term: 1,
            high_watermark: 10,
            voters: nodes.map(member).to_vec(),
            learners: Vec::new(),
        }),
        min_isr: BTreeMap::of([("orders".to_owned(), min_isr)]),
        reports: BTreeMap::new(),
        healing: HealingStatus::default(),
    }
}

/// The report of a node without findings.
pub(super) fn report() -> Report {
    Report {
        findings: Vec::new(),
        applied_count: 0,
        finalized: MetadataVersion::INITIAL,
        versions: Vec::new(),
        activity: None,
        stalled: Vec::new(),
        unreadable: Vec::new(),
        bucket_prefix: None,
        diverged: Vec::new(),
        quorum: None,
        kept: Vec::new(),
    }
}

/// The health of three nodes, of which node 2 reports one problem (*finding*) about itself.
pub fn with_finding(isr: &[i32], impact: Impact, message: &str) -> Health {
    let findings = vec![Finding { code: "c".into(), impact, message: message.into() }];
    let report = Report { findings, ..report() };
    evaluate(&Facts { reports: BTreeMap::of([(NodeId(2), report)]), ..facts(&[], isr, 2) })
}
