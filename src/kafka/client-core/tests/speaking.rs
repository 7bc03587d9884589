//! Versions and frames.

use super::fake::{Fake, FakeResponse, USUAL, versions};
use crate::{Address, Cluster, ClusterOptions, Error};
use purlin_base::protocol::messages::api_versions::ApiVersionsRequest;
use purlin_base::protocol::{ApiKey, ErrorCode};
use std::sync::{Arc, Mutex};
use std::time::Duration;

fn impatient(fake: &Fake) -> ClusterOptions {
    ClusterOptions {
        bootstrap: vec![fake.address.clone()],
        reach_timeout_ms: 200,
        connect_timeout_ms: 200,
        ..ClusterOptions::default()
    }
}

fn patient(fake: &Fake) -> ClusterOptions {
    ClusterOptions { reach_timeout_ms: 30_000, connect_timeout_ms: 30_000, ..impatient(fake) }
}

#[tokio::test]
async fn trap_1_versions_an_older_broker_answers_in_the_oldest_form() {
    let requested = Arc::new(Mutex::new(Vec::new()));
    let seen = requested.clone();
    let fake = Fake::start(USUAL, move |received| {
        if received.api != ApiKey::ApiVersions {
            return FakeResponse::Usual;
        }
        seen.lock().expect("fine").push(received.version);
        if received.version <= 2 {
            return FakeResponse::Usual;
        }
        let mut response = versions();
        response.error_code = ErrorCode::UnsupportedVersion;
        response.api_keys.retain(|api| api.api_key == ApiKey::ApiVersions.to_i16());
        response.api_keys[0].max_version = 2;
        received.response_as::<ApiVersionsRequest>(&response, 0)
    });
    Cluster::connect(patient(&fake)).await.expect("both find a version");
    let newest = crate::connection::FIRST_API_VERSIONS;
    assert_eq!(requested.lock().expect("fine")[..2], [newest, 2]);
}

/// Found by `tests/bench/peers/run`: a node that was stopped held clients up for a minute, twice as long as its
/// partitions did.
#[tokio::test]
async fn whoever_stands_still_is_not_waited_for_as_long_as_others() {
    let mut questions = 0;
    let fake = Fake::start(USUAL, move |received| {
        if received.api != ApiKey::Metadata {
            return FakeResponse::Usual;
        }
        questions += 1;
        // The first is that of connecting.
        if questions == 2 { FakeResponse::Silence } else { FakeResponse::Usual }
    });
    let options = ClusterOptions {
        request_timeout_ms: 3_600_000,
        first_timeout_ms: 100,
        reach_timeout_ms: 30_000,
        connect_timeout_ms: 30_000,
        ..impatient(&fake)
    };
    let cluster = Cluster::connect(options).await.expect("it answers");
    let refreshed = tokio::time::timeout(Duration::from_secs(60), cluster.refresh(None)).await;
    refreshed.expect("not after an hour").expect("on another connection");
}

/// Found by reading: whoever came by another name than the broker advertises, as through a forwarded port, had
/// every request of more than a second given up.
#[tokio::test]
async fn a_broker_that_is_reached_by_another_name_is_not_taken_for_gone() {
    let fake = Fake::start(USUAL, |_| FakeResponse::Usual);
    let bootstrap = vec![Address::new("localhost", fake.address.port)];
    let options = ClusterOptions { bootstrap, reach_timeout_ms: 30_000, ..impatient(&fake) };
    let cluster = Cluster::connect(options).await.expect("it answers");
    let connection = cluster.any_connection().await.expect("the same");
    let slow = async {
        tokio::time::sleep(Duration::from_millis(2 * crate::cluster::reach::CLIENT_SUSPICION_MS))
            .await;
        Ok(())
    };
    cluster.unless_gone(&connection, Vec::new, slow).await.expect("it is waited for");
}

#[tokio::test]
async fn a_broker_without_a_common_version_is_named() {
    let fake = Fake::start(USUAL, |received| match received.api {
        ApiKey::ApiVersions => {
            let mut response = versions();
            response.api_keys.retain(|api| api.api_key != ApiKey::Metadata.to_i16());
            received.response::<ApiVersionsRequest>(&response)
        }
        _ => FakeResponse::Usual,
    });
    let error = Cluster::connect(patient(&fake)).await.expect_err("no Metadata at all");
    assert!(matches!(error, Error::Unsupported { what: "Metadata", .. }), "{error}");
}

#[tokio::test]
async fn silence_and_wrong_answers_end_in_an_error_with_the_address() {
    let silent = Fake::start(USUAL, |_| FakeResponse::Silence);
    let error = Cluster::connect(impatient(&silent)).await.expect_err("nobody answers");
    let text = error.to_string();
    assert!(text.contains(&silent.address.to_string()), "{text}");
    let wrong = Fake::start(USUAL, |received| {
        received.correlation_id += 1;
        received.response::<ApiVersionsRequest>(&versions())
    });
    let patient = ClusterOptions { reach_timeout_ms: 2_000, ..impatient(&wrong) };
    let patient = ClusterOptions { connect_timeout_ms: 2_000, ..patient };
    let error = Cluster::connect(patient).await.expect_err("answers nobody asked for");
    assert!(error.to_string().contains("unexpected correlation id"), "{error}");
}

#[tokio::test]
async fn a_stalled_first_bootstrap_address_does_not_hide_the_others() {
    let stalled = Fake::start(USUAL, |_| FakeResponse::Silence);
    let working = Fake::start(USUAL, |_| FakeResponse::Usual);
    let options = ClusterOptions {
        bootstrap: vec![stalled.address.clone(), working.address.clone()],
        reach_timeout_ms: 30_000,
        connect_timeout_ms: 30_000,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::connect(options).await.expect("the second address responds");
    assert_eq!(cluster.any_connection().await.expect("connected").address(), &working.address);
}

#[tokio::test]
async fn a_removal_without_a_response_succeeds_once_the_node_is_unlisted() {
    use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
    let fake = Fake::start(USUAL, |received| match received.api {
        ApiKey::UnregisterBroker => FakeResponse::Silence,
        ApiKey::DescribeCluster => {
            received.response_as::<DescribeClusterRequest>(&Default::default(), received.version)
        }
        _ => FakeResponse::Usual,
    });
    let options = ClusterOptions { request_timeout_ms: 2_000, ..patient(&fake) };
    let admin = crate::Admin::new(Cluster::connect(options).await.expect("connected"));
    admin.unregister(purlin_base::types::NodeId(2)).await.expect("removed");
}

#[tokio::test]
async fn a_caller_that_pauses_while_it_connects_holds_up_no_other() {
    let fake = Fake::start(USUAL, |_| FakeResponse::Usual);
    let cluster = super::cluster(&fake).await;
    let node = *cluster.snapshot().brokers.keys().next().expect("there is a broker");
    let mut paused = Box::pin(cluster.broker(node));
    assert!(futures::poll!(&mut paused).is_pending());
    let other = tokio::time::timeout(Duration::from_secs(20), cluster.broker(node)).await;
    other.expect("it does not wait for the paused caller").expect("it connects");
    paused.await.expect("it connects too");
}
