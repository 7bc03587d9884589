//! Verification, epochs and fencing on one healthy node.

use purlin_base::protocol::ErrorCode as E;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::types::{Offset, ProducerEpoch};

use super::session::{END_V1, END_V2, OK, PRODUCE_V1, PRODUCE_V2, Session, node, settled};
use crate::harness::{Client, TestNode, Topic, eventually, idempotent};

#[test]
fn scenario_01_a_write_outside_the_transaction_is_not_appended() {
    let (mut session, topic) = Session::start();
    assert_eq!(session.write(&topic, 10, 0, "not added"), E::InvalidTxnState);
    assert_eq!(session.write(&topic, 11, 0, "not added"), E::TransactionAbortable);
    assert_eq!(session.fetch(&topic).high_watermark, Offset(0));

    assert_eq!(session.add(&topic), OK);
    assert_eq!(session.write(&topic, 10, 0, "added"), OK);
    session.finish(END_V1, true);
    assert_eq!(session.write(&topic, 10, 1, "late"), E::InvalidTxnState);
    assert_eq!(session.write(&topic, 11, 1, "late"), E::TransactionAbortable);
    assert_eq!(session.fetch(&topic).high_watermark, Offset(2));
    assert_eq!(session.read(&topic), ["added"]);
}

#[test]
fn scenario_04_a_batch_cannot_overtake_the_first() {
    let (mut session, topic) = Session::start();
    assert_eq!(session.write(&topic, PRODUCE_V1, 0, "first"), E::TransactionAbortable);
    assert_eq!(session.add(&topic), OK);
    assert_eq!(session.write(&topic, PRODUCE_V1, 1, "second"), E::OutOfOrderSequenceNumber);
    assert_eq!(session.write(&topic, PRODUCE_V1, 0, "first"), OK);
    assert_eq!(session.write(&topic, PRODUCE_V1, 1, "second"), OK);

    let (mut session, topic) = Session::start();
    assert_eq!(session.write(&topic, PRODUCE_V2, 1, "second"), E::OutOfOrderSequenceNumber);
    assert_eq!(session.write(&topic, PRODUCE_V2, 0, "first"), OK);
}

#[test]
fn scenario_05_a_delayed_end_leaves_the_next_transaction_alone() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "one");
    let mut delayed = session.twin();
    assert_eq!(session.end(END_V2, true), OK);
    session.begin(&topic, "two");
    assert_eq!(delayed.end(END_V2, true), E::ProducerFenced);
    assert_eq!(delayed.end(END_V2, false), E::ProducerFenced);
    assert_eq!(session.describe().transaction_state, "Ongoing");
    session.finish(END_V2, false);
    assert_eq!(session.read(&topic), ["one"]);
}

#[test]
fn scenario_06_a_write_after_a_version_2_commit_is_fenced() {
    let (mut session, topic) = Session::start();
    let other = session.client.create("other", 1, &[]);
    session.begin(&topic, "one");
    let mut delayed = session.twin();
    session.finish(END_V2, true);
    assert_eq!(session.epoch(), 1);
    assert_eq!(delayed.write(&topic, PRODUCE_V2, 1, "late"), E::InvalidProducerEpoch);
    assert_eq!(delayed.write(&other, PRODUCE_V2, 0, "late"), E::InvalidProducerEpoch);
    assert_eq!(session.fetch(&topic).high_watermark, Offset(2));
}

#[test]
fn scenario_07_a_repeated_version_1_end() {
    let (mut session, topic) = Session::start();
    assert_eq!(session.end(END_V1, false), E::InvalidTxnState);
    assert_eq!(session.add(&topic), OK);
    session.finish(END_V1, true);
    assert_eq!(session.end(END_V1, true), OK);
    assert_eq!(session.end(END_V1, false), E::InvalidTxnState);
    session.producer.1 = ProducerEpoch(1);
    assert_eq!(session.end(END_V1, true), E::ProducerFenced);
    assert_eq!(session.end(1, true), E::InvalidProducerEpoch);
    session.producer.0.0 += 1;
    assert_eq!(session.end(END_V1, true), E::InvalidProducerIdMapping);
}

#[test]
fn scenario_08_a_new_producer_aborts_and_fences_the_old_one() {
    let (mut zombie, topic) = Session::start();
    zombie.begin(&topic, "zombie");
    let mut heir = zombie.twin();
    assert_eq!(heir.init(false), E::ConcurrentTransactions);
    heir.wait_for("CompleteAbort");
    assert_eq!(zombie.init(true), E::ProducerFenced);
    assert_eq!((heir.init(false), heir.epoch()), (OK, 2));
    assert_eq!(zombie.write(&topic, PRODUCE_V1, 1, "late"), E::InvalidProducerEpoch);
    assert_eq!(zombie.end(END_V1, true), E::ProducerFenced);
    assert_eq!(zombie.end(END_V2, true), E::ProducerFenced);
    heir.begin(&topic, "heir");
    assert_eq!(zombie.init(true), E::ProducerFenced, "it must not abort its successor");
    heir.finish(END_V2, true);
    assert_eq!(heir.read(&topic), ["heir"]);
}

#[test]
fn scenario_09_a_producer_bumps_its_own_epoch() {
    let (mut session, _) = Session::start();
    assert_eq!(session.epoch(), 0);
    let (mut retry, mut old) = (session.twin(), session.twin());
    assert_eq!((session.init(true), session.epoch()), (OK, 1));
    assert_eq!((retry.init(true), retry.producer), (OK, session.producer));
    assert_eq!((session.init(true), session.epoch()), (OK, 2));
    assert_eq!(old.init(true), E::ProducerFenced);
}

#[test]
fn scenario_10_a_producer_recovers_from_a_time_out() {
    let (mut session, topic) = Session::on(node(), 1);
    assert_eq!(session.add(&topic), OK);
    session.wait_for("CompleteAbort");
    assert_eq!(session.write(&topic, PRODUCE_V1, 0, "late"), E::InvalidProducerEpoch);
    assert_eq!(session.end(END_V1, true), E::ProducerFenced);
    assert_eq!(session.end(END_V2, true), E::InvalidTxnState);
    session.timeout_ms = 600_000;
    assert_eq!((session.init(true), session.epoch()), (OK, 1));
    session.begin(&topic, "again");
    session.finish(END_V2, true);
    assert_eq!(session.read(&topic), ["again"]);
}

#[test]
fn scenario_15_late_markers_are_refused() {
    let (mut session, topic) = Session::start();
    assert_eq!(session.mark(&topic, 7, 0), OK);
    session.begin(&topic, "open");
    assert_eq!(session.mark(&topic, 6, 0), E::TransactionCoordinatorFenced);
    assert_eq!(session.mark(&topic, 7, 2), E::InvalidProducerEpoch);
    assert_eq!(session.fetch(&topic).last_stable_offset, Offset(1), "it is still open");
    session.producer.1 = ProducerEpoch(1);
    assert_eq!(session.mark(&topic, 7, 2), OK);
    assert_eq!(session.mark(&topic, 7, 2), OK, "a repeat is accepted");
}

#[test]
fn scenario_26_a_plain_batch_cannot_enter_an_open_transaction() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "open");
    let plain = idempotent(session.producer.0, 0, 1, 1);
    assert_eq!(session.client.produce(&topic, plain).error_code, E::InvalidTxnState);
}

#[test]
fn scenario_27_an_expired_id_is_unknown() {
    let node = TestNode::start(&[("transactional.id.expiration.ms", "50")]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    eventually(|| (session.describe().error_code == E::TransactionalIdNotFound).then_some(()));
    assert_eq!(session.add(&topic), E::InvalidProducerIdMapping);
    assert_eq!(session.write(&topic, PRODUCE_V2, 0, "late"), E::InvalidProducerIdMapping);
    let old = session.producer.0;
    assert_eq!((session.init(true), session.epoch()), (OK, 0));
    assert_ne!(session.producer.0, old);
}

/// Flink resumes a transaction from a checkpoint, in a process that never initialised the id.
#[test]
fn another_connection_commits_with_version_1_what_version_2_wrote() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "checkpointed");
    let mut restored = session.twin();
    drop(session);
    restored.finish(END_V1, true);
    assert_eq!(restored.end(END_V1, true), OK);
    assert_eq!(restored.read(&topic), ["checkpointed"]);
}

#[test]
fn invalid_requests_get_clear_errors() {
    let (mut session, topic) = Session::start();
    let missing = Topic { name: "missing".into(), ..topic.clone() };
    let codes = session.add_all(&[&topic, &missing]);
    assert_eq!(codes, [E::OperationNotAttempted, E::UnknownTopicOrPartition]);
    assert_eq!(session.describe().transaction_state, "Empty");
    for timeout_ms in [0, -1, 900_001] {
        session.timeout_ms = timeout_ms;
        assert_eq!(session.init(false), E::InvalidTransactionTimeout);
    }
    let key: purlin_base::protocol::Str = "x".repeat(1025).into();
    let init = InitProducerIdRequest { transactional_id: Some(key.clone()), ..Default::default() };
    assert_eq!(session.client.call(&init, 5).error_code, E::InvalidRequest);
    let find =
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![key], ..Default::default() };
    let row = Client::connect(node()).call(&find, 4).coordinators.remove(0);
    assert_eq!(row.error_code, E::InvalidRequest);
    assert!(row.error_message.is_some_and(|text| text.contains("1024 bytes")));
}

#[test]
fn transactions_are_described_and_listed_with_filters() {
    let (mut session, topic) = Session::start();
    session.begin(&topic, "open");
    let described = session.describe();
    assert_eq!((described.producer_id, described.producer_epoch), session.producer);
    assert_eq!(
        (described.transaction_timeout_ms, &described.topics[0].topic),
        (600_000, &topic.name)
    );

    let (id, producer_id_filters) = (session.id.clone(), vec![session.producer.0]);
    let own = ListTransactionsRequest { producer_id_filters, ..Default::default() };
    let mut list = |change: &dyn Fn(&mut ListTransactionsRequest)| {
        let mut request = own.clone();
        change(&mut request);
        let mut response = Default::default();
        settled(|| {
            response = Some(session.client.call(&request, 2));
            response.as_ref().expect("set").error_code
        });
        response.expect("set")
    };
    let all = list(&|_| {}).transaction_states;
    assert!(
        matches!(&all[..], [row] if row.transactional_id == id && row.transaction_state == "Ongoing")
    );
    let by_state = list(&|it| it.state_filters = vec!["Ongoing".into(), "Odd".into()]);
    assert_eq!(
        (by_state.transaction_states, by_state.unknown_state_filters),
        (all.clone(), vec!["Odd".into()])
    );
    assert_eq!(list(&|it| it.state_filters = vec!["Odd".into()]).transaction_states, []);
    assert_eq!(list(&|it| it.duration_filter = 3_600_000).transaction_states, []);
    assert_eq!(
        list(&|it| it.transactional_id_pattern = Some("id-.*".into())).transaction_states,
        all
    );
    assert_eq!(list(&|it| it.transactional_id_pattern = Some("id".into())).transaction_states, []);
    assert_eq!(
        list(&|it| it.transactional_id_pattern = Some("(".into())).error_code,
        E::InvalidRegularExpression
    );
}
