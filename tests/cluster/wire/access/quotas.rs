//! Quotas. Durations are asserted only as lower bounds, which a slow machine cannot break.

use socket2::{Domain, Socket, Type};
use std::time::{Duration, Instant};

use super::*;
use crate::common::msg;
use crate::harness::{batch, create_request, fetch_request, produce_request, row_of};

/// Sets a quota, or removes it if `value` is `None`.
fn alter(
    admin: &mut Client,
    entity: &[(&str, Option<&str>)],
    key: &str,
    value: Option<f64>,
) -> ErrorCode {
    let entity = entity.iter().map(|(kind, name)| {
        msg!(alter_client_quotas::EntityData {
            entity_type: (*kind).into(),
            entity_name: name.map(Str::from)
        })
    });
    let op = msg!(alter_client_quotas::OpData {
        key: key.into(),
        value: value.unwrap_or(0.0),
        remove: value.is_none()
    });
    let entries =
        vec![msg!(alter_client_quotas::EntryData { entity: entity.collect(), ops: vec![op] })];
    admin.call(&msg!(alter_client_quotas::AlterClientQuotasRequest { entries }), 1).entries[0]
        .error_code
}

/// A user with all rights on topics, and one quota.
pub(super) fn limited(key: &str, value: f64) -> User {
    let mut user = User::new();
    user.add(ALLOW, &[(ALL, TOPIC, "*")]);
    assert_eq!(alter(&mut user.admin, &[("user", Some(&user.name))], key, Some(value)), OK);
    user
}

#[test]
fn quotas_are_validated_listed_and_removed() {
    let User { name, mut admin, .. } = User::new();
    let (user, key) = (("user", Some(&*name)), "producer_byte_rate");
    let invalid: [(&[_], &str, f64); 9] = [
        (&[], key, 1.0),
        (&[user, user], key, 1.0),
        (&[user, ("ip", None)], key, 1.0),
        (&[("ip", Some("example.com"))], "connection_creation_rate", 1.0),
        (&[user], "connection_creation_rate", 1.0),
        (&[user], "bytes", 1.0),
        (&[user], key, 0.0),
        (&[user], key, 1.5),
        (&[user], key, f64::NAN),
    ];
    for (entity, key, value) in invalid {
        assert_eq!(
            alter(&mut admin, entity, key, Some(value)),
            ErrorCode::InvalidRequest,
            "{entity:?}"
        );
    }
    assert_eq!(alter(&mut admin, &[user], key, Some(1.0)), OK);
    assert_eq!(alter(&mut admin, &[user, ("client-id", None)], key, Some(2.0)), OK);
    let values = |admin: &mut Client, strict| -> Vec<f64> {
        let components = vec![msg!(describe_client_quotas::ComponentData {
            entity_type: "user".into(),
            _match: Some(name.as_str().into()),
        })];
        let request =
            msg!(describe_client_quotas::DescribeClientQuotasRequest { components, strict });
        admin
            .call(&request, 1)
            .entries
            .iter()
            .flatten()
            .map(|entry| entry.values[0].value)
            .collect()
    };
    assert_eq!((values(&mut admin, true), values(&mut admin, false)), (vec![1.0], vec![1.0, 2.0]));
    assert_eq!(alter(&mut admin, &[user], key, None), OK);
    assert_eq!(values(&mut admin, false), [2.0]);
}

#[test]
fn a_producer_that_ignores_its_throttle_time_is_muted() {
    let mut user = limited("producer_byte_rate", 100_000.0);
    let topic = user.admin.create("produce-quota", 1, &[]);
    let records = || Some(batch(&["x".repeat(200_000).as_str()]));
    let began = Instant::now();
    user.client.send(&produce_request(&topic, records(), 0), 9);
    assert_eq!(
        user.client.fetch(&topic, 0).high_watermark.0,
        1,
        "a batch over the quota is stored"
    );
    assert!(began.elapsed() >= Duration::from_secs(1), "2 s of the quota, less the burst");

    let large = Some(batch(&["x".repeat(900_000).as_str()]));
    let response = user.client.call(&produce_request(&topic, large, 1), 9);
    assert!((1..=9_100).contains(&response.throttle_time_ms), "{}", response.throttle_time_ms);
    assert_eq!(user.admin.call(&produce_request(&topic, records(), 1), 9).throttle_time_ms, 0);
}

#[test]
fn connections_of_one_user_share_its_fetch_quota() {
    let mut user = limited("consumer_byte_rate", 1000.0);
    let topic = user.admin.create("fetch-quota", 1, &[]);
    for _ in 0..2 {
        user.admin.produce(&topic, batch(&["x".repeat(100_000).as_str()]));
    }
    let mut second = login(node(), &user.name).expect("a login");
    for (client, bytes) in [(&mut user.client, 100_000..101_000), (&mut second, 0..1)] {
        let response = client.call(&fetch_request(&topic, 0), 12);
        assert!(bytes.contains(&row_of(&response).records.unwrap_or_default().len()));
        assert!((1..=100_000).contains(&response.throttle_time_ms));
    }
}

#[test]
fn partition_changes_beyond_the_mutation_quota_are_rejected() {
    let mut user = limited("controller_mutation_rate", 0.01);
    let [mut second, mut old] = [(); 2].map(|()| login(node(), &user.name).expect("a login"));
    let name = fresh_name("mutation");
    let first = user.client.call(&create_request(&name, 2, &[]), 7);
    assert!(first.topics[0].error_code == OK && first.throttle_time_ms > 100_000, "{first:?}");
    let delete = msg!(delete_topics::DeleteTopicsRequest { topic_names: vec![name.into()] });
    assert_eq!(second.call(&delete, 5).responses[0].error_code, ErrorCode::ThrottlingQuotaExceeded);
    assert_eq!(old.call(&delete, 4).responses[0].error_code, OK, "old versions are only delayed");
}

#[test]
fn time_in_handlers_is_charged_to_the_request_quota() {
    let mut user = limited("request_percentage", 0.000_001);
    let request = msg!(metadata::MetadataRequest {});
    let delay =
        eventually(|| Some(user.client.call(&request, 12).throttle_time_ms).filter(|ms| *ms > 0));
    assert!(delay <= 1001, "{delay}");
}

#[test]
fn connections_beyond_their_rate_are_delayed_and_then_closed() {
    let node = TestNode::start(&[]);
    assert_eq!(
        alter(&mut node.client(), &[("ip", None)], "connection_creation_rate", Some(1.0)),
        OK
    );
    let began = Instant::now();
    // A new node connects to its own advertised address, which may count against 127.0.0.1.
    let connect = |_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("bound");
        socket.connect(&node.address().into()).expect("connected");
        Client::over(socket.into())
    };
    let mut clients: Vec<Client> = (0..50).map(connect).collect();
    let served = clients.iter_mut().filter_map(|client| {
        client.send(&msg!(api_versions::ApiVersionsRequest {}), 0);
        client.receive_frame()
    });
    let served = served.count() as u64;
    assert!((2..=2 + began.elapsed().as_secs()).contains(&served), "{served}");
}
