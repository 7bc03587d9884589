//! A transactional producer against brokers that offer less, or lose responses.

use super::cluster;
use super::fake::{Fake, FakeResponse, ReceivedRequest, USUAL, versions};
use crate::{Error, ProducerRecord, TransactionError, TransactionOptions, TransactionalProducer};
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
};
use purlin_base::protocol::messages::api_versions::ApiVersionsRequest;
use purlin_base::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use purlin_base::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::{ApiKey, ErrorCode};
use purlin_base::types::NodeId;
use std::sync::{Arc, Mutex};

type Requests = Arc<Mutex<Vec<(ApiKey, i16)>>>;

/// A broker without `transaction.version`, which responds to EndTxn with these codes in turn.
fn broker(end_codes: &'static [ErrorCode]) -> (Fake, Requests) {
    let requests = Requests::default();
    let log = requests.clone();
    let mut end_codes = end_codes.iter().copied();
    let fake = Fake::start(USUAL, move |received: &mut ReceivedRequest| {
        if ![ApiKey::ApiVersions, ApiKey::Metadata, ApiKey::FindCoordinator].contains(&received.api)
        {
            log.lock().unwrap().push((received.api, received.version));
        }
        match received.api {
            ApiKey::FindCoordinator => {
                let mut found = FindCoordinatorResponse::default();
                found.coordinators.push(Default::default());
                found.coordinators[0].node_id = NodeId(1);
                received.response::<FindCoordinatorRequest>(&found)
            }
            ApiKey::AddPartitionsToTxn => {
                received.response::<AddPartitionsToTxnRequest>(&AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: vec![AddPartitionsToTxnTopicResult {
                        results_by_partition: vec![Default::default()],
                        ..Default::default()
                    }],
                    ..Default::default()
                })
            }
            ApiKey::Produce => {
                let request: ProduceRequest = received.read();
                super::producing::response(received, &request, ErrorCode::None, 0)
            }
            ApiKey::EndTxn => {
                let error_code = end_codes.next().unwrap_or(ErrorCode::None);
                received
                    .response::<EndTxnRequest>(&EndTxnResponse { error_code, ..Default::default() })
            }
            _ => FakeResponse::Usual,
        }
    });
    (fake, requests)
}

async fn init(fake: &Fake) -> Result<TransactionalProducer, Error> {
    TransactionalProducer::init(cluster(fake).await, TransactionOptions::new("id")).await
}

async fn transact(producer: &mut TransactionalProducer) -> Result<(), TransactionError> {
    producer.begin().await?;
    producer.send(ProducerRecord::new(Arc::from("t"), "v")).await?;
    producer.commit().await
}

#[tokio::test]
async fn without_the_feature_each_transaction_registers_its_partitions_first() {
    let (fake, requests) = broker(&[]);
    let mut producer = init(&fake).await.unwrap();
    transact(&mut producer).await.unwrap();
    transact(&mut producer).await.unwrap();
    let one = [(ApiKey::AddPartitionsToTxn, 3), (ApiKey::Produce, 11), (ApiKey::EndTxn, 4)];
    assert_eq!(
        *requests.lock().unwrap(),
        [&[(ApiKey::InitProducerId, 5)][..], &one, &one].concat()
    );
}

/// Otherwise a delayed first attempt could commit the next transaction (KAFKA-17754).
#[tokio::test]
async fn a_retried_commit_is_followed_by_a_new_epoch() {
    for (codes, inits) in
        [(&[ErrorCode::NotCoordinator], 2), (&[ErrorCode::ConcurrentTransactions], 1)]
    {
        let (fake, requests) = broker(codes);
        let mut producer = init(&fake).await.unwrap();
        transact(&mut producer).await.unwrap();
        transact(&mut producer).await.unwrap();
        let requests = requests.lock().unwrap();
        assert_eq!(
            requests.iter().filter(|(api, _)| *api == ApiKey::InitProducerId).count(),
            inits
        );
    }
}

#[tokio::test]
async fn a_commit_that_may_have_succeeded_is_never_reported_as_aborted() {
    let (fake, _) = broker(&[ErrorCode::NotCoordinator, ErrorCode::ProducerFenced]);
    let mut producer = init(&fake).await.unwrap();
    let error = transact(&mut producer).await.unwrap_err();
    assert!(matches!(error, TransactionError::Indeterminate(_)), "{error}");
    assert_eq!(producer.abort().await, Err(error));
}

#[tokio::test]
async fn a_cluster_without_transactions_is_an_error_at_once() {
    let fake = Fake::start(USUAL, |received| match received.api {
        ApiKey::ApiVersions => {
            let mut offer = versions();
            offer.api_keys.retain(|api| api.api_key != ApiKey::EndTxn.to_i16());
            received.response::<ApiVersionsRequest>(&offer)
        }
        _ => FakeResponse::Usual,
    });
    assert!(matches!(init(&fake).await, Err(Error::Unsupported { what: "EndTxn", .. })));
}
