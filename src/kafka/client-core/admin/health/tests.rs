//! The assessment of hand-made facts.

use super::samples::{facts, with_finding};
use super::*;

fn as_text(health: &Health) -> String {
    let reasons = health.reasons.iter().map(|reason| reason.text.clone());
    reasons.chain(health.works.clone()).collect::<Vec<_>>().join("\n")
}

#[test]
fn health_says_what_is_degraded_and_what_still_works() {
    let health = evaluate(&facts(&[], &[1, 2, 3], 2));
    assert!(health.healthy, "{}", as_text(&health));
    assert!(
        as_text(&health).contains("the quorum survives 1 voter failure"),
        "{}",
        as_text(&health)
    );

    let health = evaluate(&facts(&[2], &[1, 3], 2));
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

    let health = evaluate(&facts(&[2, 3], &[1], 2));
    assert_eq!(health.status, "impaired");
    let text = as_text(&health);
    for part in ["no controller", "acks=all does not", "reads: 1 of 1", "acks=all: 0 of 1"] {
        assert!(text.contains(part), "{part} in {text}");
    }

    let health = evaluate(&facts(&[1, 2, 3], &[], 2));
    assert!(as_text(&health).contains("1 of 1 partitions are offline"), "{}", as_text(&health));
}

#[test]
fn a_replacement_is_promised_only_where_a_node_can_take_the_replicas() {
    use purlin_admin_api::rebalance::{DownNode, Progress};
    let mut facts = facts(&[2], &[1, 3], 2);
    let state = DownState::Waiting;
    let progress = Progress::default();
    facts.healing.down.push(DownNode { node: NodeId(2), state, remaining_ms: Some(1), progress });
    let text = as_text(&evaluate(&facts));
    assert!(text.contains("h:9002; restart it") && !text.contains("is replaced"), "{text}");

    let address = crate::Address::new("h", 9004);
    facts.cluster.brokers.push(ClusterBroker { id: NodeId(4), address, rack: None, fenced: false });
    let text = as_text(&evaluate(&facts));
    assert!(text.contains("h:9002; it is replaced if it stays down"), "{text}");

    facts.healing.down[0].state = DownState::Paused;
    let text = as_text(&evaluate(&facts));
    assert!(text.contains("h:9002; it is not replaced while so many nodes are down"), "{text}");
}

#[test]
fn a_replica_that_is_being_added_is_not_missing() {
    let status = |isr: &[i32], adding: &[i32], removing: &[i32]| {
        let mut facts = facts(&[], isr, 2);
        let adding = adding.iter().copied().map(NodeId).collect();
        let removing = removing.iter().copied().map(NodeId).collect();
        let way = crate::admin::Moving { adding, removing };
        facts.moves.add(BTreeMap::from([(("orders".to_owned(), 0), way)]));
        let health = evaluate(&facts);
        (health.status, health.under_replicated.len())
    };
    assert_eq!(status(&[1, 2], &[3], &[1]), ("healthy", 0));
    assert_eq!(status(&[1], &[2, 3], &[]), ("degraded", 1), "it grows, and takes writes meanwhile");
    assert_eq!(status(&[1, 3], &[3], &[1]), ("degraded", 1));
    assert_eq!(status(&[1], &[3], &[1]), ("impaired", 1));
}

#[test]
fn findings_of_nodes_count_by_their_impact() {
    let with = |isr: &[i32], impact| {
        let health = with_finding(isr, impact, "why");
        assert_eq!(as_text(&health).contains("node 2: why"), impact != Impact::Notice);
        (health.status, writable_partitions(&health))
    };
    assert_eq!(with(&[1, 2, 3], Impact::Notice), ("healthy", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Degraded), ("degraded", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Impaired), ("impaired", 1));
    assert_eq!(with(&[1, 2, 3], Impact::Unwritable), ("impaired", 0));
    assert_eq!(with(&[1, 3], Impact::Unwritable), ("degraded", 1));
}

#[test]
fn only_the_current_leader_can_report_stalled_writes() {
    let stalled = |node| {
        let report =
            super::Report { stalled: vec!["orders-0".to_owned()], ..super::samples::report() };
        let mut facts = facts(&[], &[2, 3], 2);
        facts.reports.insert(NodeId(node), report);
        evaluate(&facts).stalled
    };
    assert_eq!(stalled(2), ["orders-0"]);
    assert!(stalled(1).is_empty());
}

#[test]
fn only_the_current_leader_can_report_unreadable_records() {
    let unreadable = |node| {
        let report = Report { unreadable: vec!["orders-0".to_owned()], ..super::samples::report() };
        let mut facts = facts(&[], &[2, 3], 2);
        facts.reports.insert(NodeId(node), report);
        evaluate(&facts).unreadable
    };
    assert_eq!(unreadable(2), ["orders-0"]);
    assert!(unreadable(1).is_empty());
}

/// As a survivor tells it that heard nothing since: nobody fenced, the old ISR.
fn survivor(isr: &[i32], unreachable: &[i32], min_isr: usize) -> Health {
    let mut facts = facts(&[], isr, min_isr);
    facts.unreachable = unreachable.iter().map(|id| NodeId(*id)).collect();
    facts.quorum = None;
    evaluate(&facts)
}

#[test]
fn a_missing_majority_is_blamed_only_if_most_nodes_are_silent() {
    let text = |silent: &[i32]| as_text(&survivor(&[1, 2, 3], silent, 2));
    assert!(text(&[2]).contains("does not respond, although 2 of 3 nodes do"), "{}", text(&[2]));
    assert!(text(&[1, 2]).contains("a majority of its voters is missing"));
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
    let text = as_text(&evaluate(&facts));
    assert!(text.contains("1 of 3 metadata voters respond; a quorum needs 2"), "{text}");
    assert!(!text.contains("metadata changes"), "{text}");
}

#[test]
fn without_a_controller_a_dead_replica_in_the_isr_is_missing() {
    assert_eq!(survivor(&[1, 2, 3], &[2, 3], 2).under_replicated, ["orders-0"]);
    assert_eq!(survivor(&[2, 1, 3], &[2, 3], 2).under_replicated, ["orders-0"]);
    assert!(survivor(&[1, 2, 3], &[], 2).under_replicated.is_empty());

    // The controller knows better than a client that cannot reach one node.
    let mut facts = facts(&[], &[1, 2, 3], 2);
    facts.unreachable = BTreeSet::from([NodeId(3)]);
    assert!(evaluate(&facts).under_replicated.is_empty());
}

#[test]
fn a_reason_about_partitions_leads_to_their_list() {
    let cases = [
        survivor(&[1, 2, 3], &[1, 2], 2),
        survivor(&[3, 1, 2], &[1, 2], 2),
        survivor(&[3, 1, 2], &[2], 2),
        evaluate(&facts(&[1, 2, 3], &[], 2)),
        with_finding(&[1, 2, 3], Impact::Unwritable, "full"),
    ];
    for health in cases {
        let named = health.reasons.iter().filter(|reason| reason.text.ends_with("orders-0"));
        let codes: Vec<String> = named.map(|reason| reason.cause.advice().code).collect();
        assert!(!codes.is_empty());
        for code in codes {
            assert!(PARTITION_PROBLEMS.contains(&code.as_str()), "{code}");
            assert_eq!(health.partitions_with(&code), ["orders-0"], "{code}");
        }
    }
    assert_eq!(split_name("page-views-12"), Some(("page-views", 12)));
}
