//! The words and judgements of holds. The cluster tests of transactions cover the search.

use super::finder::tracks;
use super::*;
use purlin_base::protocol::messages::describe_transactions::{TopicData, TransactionState};
use purlin_base::types::PartitionIndex;

fn hold(owner: Owner) -> Hold {
    Hold {
        topic: "orders".to_owned(),
        partition: 3,
        first_offset: Offset(1_200),
        end_offset: Offset(1_250),
        producer_id: Some(ProducerId(7)),
        age_ms: None,
        idle_ms: None,
        owner,
    }
}

fn tracked(id: &str, age_ms: u64) -> Hold {
    let transactional_id = id.to_owned();
    let owner = Owner::Tracked { transactional_id, state: "Ongoing".to_owned(), timeout_ms: 1 };
    Hold { age_ms: Some(age_ms), ..hold(owner) }
}

#[test]
fn only_a_transaction_that_is_known_to_be_young_is_ordinary() {
    assert!(tracked("billing", 100).is_ordinary());
    assert!(!tracked("billing", ORDINARY_AGE_MS).is_ordinary());
    assert!(!Hold { idle_ms: Some(0), ..tracked("billing", 60_000) }.is_ordinary());
    assert!(!Hold { idle_ms: Some(0), ..hold(Owner::Hanging) }.is_ordinary());
    let hidden = hold(Owner::Unknown(Obstacle::NeedsDescribe));
    assert!(!hidden.is_ordinary());
    assert!(Hold { idle_ms: Some(100), ..hidden }.is_ordinary());
}

#[test]
fn a_transactional_id_stays_text_in_the_summary_and_the_command() {
    let plain = tracked("billing", 180_000);
    assert_eq!(
        plain.summary(),
        "the transaction 'billing', open for 3 min, holds back orders-3 from offset 1200"
    );
    assert_eq!(plain.held_offsets(), 50);
    assert!(!tracked("a\u{1b}[2J\n", 0).summary().contains(['\u{1b}', '\n']));
    assert_eq!(tracked("a b; c", 0).command().unwrap(), "purlin txn describe 'a b; c'");
    assert!(tracked("-x", 0).command().unwrap().starts_with("purlin txn describe -- "));
}

#[test]
fn only_a_hanging_transaction_is_offered_an_abort() {
    assert_eq!(
        hold(Owner::Hanging).command().unwrap(),
        "purlin txn abort --topic=orders --partition 3 --start-offset 1200"
    );
    for obstacle in [Obstacle::NeedsRead, Obstacle::NeedsDescribe, Obstacle::NoResponse] {
        let unknown = hold(Owner::Unknown(obstacle));
        assert!(!unknown.command().unwrap_or_default().contains("abort"));
        assert!(!unknown.summary().contains("hanging"));
    }
}

#[test]
fn readers_stop_at_the_earliest_hold_of_their_own_partition() {
    let at = |partition, offset| Hold {
        partition,
        first_offset: Offset(offset),
        ..hold(Owner::Hanging)
    };
    let holds = Holds { found: vec![at(0, 9), at(2, 4), at(2, 7)], unchecked: Vec::new() };
    let first = |topic, partition| Some(holds.first_in(topic, partition)?.first_offset.0);
    assert_eq!([0, 1, 2, 3].map(|index| first("orders", index)), [Some(9), None, Some(4), None]);
    assert_eq!(first("returns", 0), None);
}

#[test]
fn a_coordinator_tracks_a_hold_only_with_its_producer_and_partition() {
    let state = |producer, topic: &str, partition| TransactionState {
        producer_id: ProducerId(producer),
        topics: vec![TopicData {
            topic: topic.into(),
            partitions: vec![PartitionIndex(partition)],
            ..TopicData::default()
        }],
        ..TransactionState::default()
    };
    let open = hold(Owner::Hanging);
    assert!(tracks(&state(7, "orders", 3), &open));
    assert!(!tracks(&state(8, "orders", 3), &open));
    assert!(!tracks(&state(7, "returns", 3), &open));
    assert!(!tracks(&state(7, "orders", 4), &open));
}
