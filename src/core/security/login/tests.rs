//! Tests of the SASL mechanisms and their bounds.

use super::scram::{Client, ClientFirst};
use super::{GuessLimiter, PendingLogins, Throttle};
use crate::access::ScramCredential;
use crate::access::ScramMechanism::Sha256;
use crate::limits::login::{LOGIN_FAILURE_INTERVAL_MS, LOGIN_FAILURES_BURST};
use crate::login::guesses::LOGIN_FAILURES_RESERVED;
use crate::tls::{MappingRules, Secret};
use base64::Engine as _;
use futures::FutureExt as _;
use std::net::IpAddr;
use std::time::Duration;

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

#[test]
fn scram_matches_the_example_of_rfc_7677() {
    let salt = base64::engine::general_purpose::STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==");
    let salt = salt.expect("base64");
    let salted = Sha256.salted_password(b"pencil", &salt, 4096);
    let credential = ScramCredential::from_salted_password(Sha256, &salted, salt, 4096);
    let (first, client) =
        Client::start(Sha256, "user", Secret::new("pencil"), "rOprNGfwEbeRWgbNEkqO".to_owned());
    let challenge = |nonce| {
        ClientFirst::parse(&first).expect("valid").challenge(Sha256, credential.clone(), nonce)
    };
    let (message, server) = challenge("%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let (proof, expected) = client.prove(&message).expect("valid");
    assert!(proof.ends_with(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
    assert_eq!(expected.expose(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(server.verify(&proof), Ok(expected.expose().into()));
    challenge("another").1.verify(&proof).expect_err("a replay");
    let weakened = String::from_utf8_lossy(&message).replace("i=4096", "i=1");
    client.prove(weakened.as_bytes()).expect_err("too few iterations");
}

#[tokio::test(start_paused = true)]
async fn an_address_gets_a_burst_of_failures_and_then_a_steady_rate() {
    let throttle = Throttle::default();
    let guesser = address("2001:db8::1");
    let guesses = || {
        let admitted = (0..100).take_while(|_| throttle.admit(guesser));
        admitted.inspect(|_| throttle.failed(guesser)).count()
    };
    assert_eq!(guesses(), LOGIN_FAILURES_BURST as usize);
    assert!(!throttle.admit(address("2001:db8::2")) && throttle.admit(address("192.0.2.1")));
    tokio::time::advance(Duration::from_millis(3 * LOGIN_FAILURE_INTERVAL_MS)).await;
    assert_eq!(guesses(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_guesser_who_ignores_the_delays_is_stopped_before_other_users_are() {
    let guesses = GuessLimiter::new(10);
    let shared = address("192.0.2.1");
    let guess = |user: &str| guesses.admit(shared, user).then(|| guesses.failed(shared, user));
    guesses.succeeded(shared, "regular");
    let delays: Vec<Duration> = (0..1000).map_while(|_| guess("alice")).collect();
    assert_eq!(delays.len(), LOGIN_FAILURES_BURST as usize + 10);
    assert_eq!(delays.last(), Some(&Duration::from_millis(10 * LOGIN_FAILURE_INTERVAL_MS)));
    let names = (0..1000).map_while(|name| guess(&name.to_string()));
    assert_eq!(names.count(), LOGIN_FAILURES_RESERVED as usize);
    assert!(guess("regular").is_some() && guess("regular").is_none());
}

#[test]
fn the_address_with_the_most_pending_logins_loses_its_oldest() {
    let all = PendingLogins::new(3);
    let pending =
        ["192.0.2.1", "192.0.2.2", "192.0.2.2", "192.0.2.3"].map(|at| all.add(address(at)));
    let evicted = pending.each_ref().map(|one| one.eviction().now_or_never());
    assert_eq!(evicted, [None, Some(true), None, None]);
    let eviction = pending[0].eviction();
    drop(pending);
    assert_eq!(eviction.now_or_never(), Some(false));
}

#[test]
fn mapping_rules_follow_kafka() {
    let rules = MappingRules::parse(
        r"RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:CN=(.*),OU=(a\/b)/$1@$2_$3\//U,DEFAULT",
    )
    .expect("valid");
    for (subject, user) in [
        ("CN=Orders,OU=Services,O=Shop", "orders"),
        ("CN=x,OU=a/b", "X@A/B_$3/"),
        ("O=Shop,CN=x,OU=a/b", "O=Shop,CN=x,OU=a/b"),
    ] {
        assert_eq!(rules.apply(subject).as_deref(), Some(user));
    }
    for text in ["RULE:a/b", "RULE:a)|(b/c/", "DEFAULT DEFAULT", "RULE:a/b/X"] {
        MappingRules::parse(text).expect_err(text);
    }
}
