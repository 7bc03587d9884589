//! The assessment of hand-made facts.

use super::*;
use crate::client::Address;
use crate::client::admin::{ClusterBroker, QuorumMember};
use crate::client::cluster::TopicInfo;
use crate::types::version::MetadataVersion;
use crate::types::{LeaderEpoch, TopicId};
use std::sync::Arc;

fn facts(fenced: &[i32], isr: &[i32], min_isr: usize) -> Facts {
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
        unreachable: ids(fenced).into_iter().collect(),
        quorum: Some(QuorumInfo {
            leader: Some(NodeId(1)),
            term: 1,
            high_watermark: 10,
            voters: nodes.map(member).to_vec(),
            learners: Vec::new(),
        }),
        min_isr: BTreeMap::from([("orders".to_owned(), min_isr)]),
        reports: BTreeMap::new(),
        healing: HealingStatus::default(),
    }
}

/// Three nodes, of which node 2 reports one finding.
pub(crate) fn with_finding(isr: &[i32], impact: Impact, message: &str) -> Health {
    let report = Report {
        findings: vec![Finding { code: "c".into(), impact, message: message.into() }],
        applied_count: 0,
        finalized: MetadataVersion::INITIAL,
        versions: Vec::new(),
        activity: None,
        stalled: Vec::new(),
    };
    judge(&Facts { reports: BTreeMap::from([(NodeId(2), report)]), ..facts(&[], isr, 2) })
}

fn as_text(health: &Health) -> String {
    let reasons = health.reasons.iter().map(|reason| reason.text.clone());
    reasons.chain(health.works.clone()).collect::<Vec<_>>().join("\n")
}

#[test]
fn health_says_what_is_degraded_and_what_still_works() {
    let health = judge(&facts(&[], &[1, 2, 3], 2));
    assert!(health.healthy, "{}", as_text(&health));
    assert!(
        as_text(&health).contains("the quorum survives 1 voter failure"),
        "{}",
        as_text(&health)
    );

    let health = judge(&facts(&[2], &[1, 3], 2));
    assert_eq!(health.status, "degraded");
    let text = as_text(&health);
    for part in [
        "node 2 is down",
        "h:9002",
        "1 of 1 partitions are under-replicated: orders-0",
        "writes with acks=all: 1 of 1",
        "survives 0 more failures",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }

    let health = judge(&facts(&[2, 3], &[1], 2));
    assert_eq!(health.status, "impaired");
    let text = as_text(&health);
    for part in ["no controller", "acks=all does not", "reads: 1 of 1", "acks=all: 0 of 1"] {
        assert!(text.contains(part), "{part} in {text}");
    }

    let health = judge(&facts(&[1, 2, 3], &[], 2));
    assert!(as_text(&health).contains("1 of 1 partitions are offline"), "{}", as_text(&health));
}

#[test]
fn findings_of_nodes_count_by_their_impact() {
    let with = |isr: &[i32], impact| {
        let health = with_finding(isr, impact, "why");
        assert_eq!(as_text(&health).contains("node 2: why"), impact != Impact::Notice);
        (health.status, written(&health))
    };
    assert_eq!(with(&[1, 2, 3], Impact::Notice), ("healthy", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Degraded), ("degraded", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Impaired), ("impaired", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Unwritable), ("impaired", 0));
    assert_eq!(with(&[1, 3], Impact::Unwritable), ("degraded", 1));
}

/// As a survivor tells it that heard nothing since: nobody fenced, the old ISR.
fn survivor(isr: &[i32], unreachable: &[i32], min_isr: usize) -> Health {
    let mut facts = facts(&[], isr, min_isr);
    facts.unreachable = unreachable.iter().map(|id| NodeId(*id)).collect();
    facts.quorum = None;
    judge(&facts)
}

#[test]
fn a_lost_majority_leaves_only_what_living_leaders_can_do_alone() {
    let health = survivor(&[1, 2, 3], &[1, 2], 2);
    let text = as_text(&health);
    assert_eq!((health.status, health.controller), ("impaired", None));
    for part in [
        "no controller: the metadata quorum does not respond",
        "orders-0",
        "leader that does not respond",
        "reads: 0 of 1",
        "acks=all: 0 of 1",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert!(!text.contains("metadata changes"), "{text}");

    let text = as_text(&survivor(&[3, 1, 2], &[1, 2], 2));
    for part in ["fewer living replicas", "reads: 1 of 1", "acks=all: 0 of 1"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    // Enough live, but nobody takes the third one out of the ISR.
    let text = as_text(&survivor(&[3, 1, 2], &[2], 2));
    for part in ["takes it out of the ISR", "reads: 1 of 1", "acks=all: 0 of 1"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert!(as_text(&survivor(&[3], &[1, 2], 1)).contains("acks=all: 1 of 1"));
}

#[test]
fn voters_that_do_not_answer_do_not_count() {
    let mut facts = facts(&[], &[1, 2, 3], 2);
    facts.unreachable = BTreeSet::from([NodeId(2), NodeId(3)]);
    let text = as_text(&judge(&facts));
    assert!(text.contains("1 of 3 metadata voters respond; a quorum needs 2"), "{text}");
    assert!(!text.contains("metadata changes"), "{text}");
}
