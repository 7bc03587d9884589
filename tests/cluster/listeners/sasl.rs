//! SASL: mechanisms, failures, the quirks of clients, and sessions.

use super::raw::{Raw, scram_proof};
use super::{ListenerNode, PASSWORD, client, describe, fails, succeeds};
use crate::common::cluster::Cluster;
use crate::common::commands::{finish, well_text};
use crate::common::pki::TokenIssuer;
use crate::common::ports::Ports;
use crate::common::wait::eventually;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::api_versions::ApiVersionsRequest;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use purlin_client_core::connection::{Connection, ConnectionOptions};
use purlin_client_core::{Address, Security};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// An identity provider. It serves keys, and a token to the client `app` with the secret `s3cret`.
pub struct Provider {
    pub url: String,
    keys: Arc<Mutex<String>>,
}

impl Provider {
    pub fn start(keys: String, token: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let keys = Arc::new(Mutex::new(keys));
        let served = Arc::clone(&keys);
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let mut reader = BufReader::new(&socket);
                let lines = reader.by_ref().lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let mut form = [0; "grant_type=client_credentials".len()];
                let (status, body) = if head.starts_with("GET /keys") {
                    (200, served.lock().expect("not poisoned").clone())
                } else if reader.read_exact(&mut form).is_ok() && head.contains("YXBwOnMzY3JldA==")
                {
                    (200, format!(r#"{{"access_token":"{token}","expires_in":3600}}"#))
                } else {
                    (401, String::new())
                };
                let length = body.len();
                let _ =
                    write!(socket, "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}");
            }
        });
        Self { url, keys }
    }
}

fn failures(mechanism: &str, reason: &str) -> String {
    format!("purlin_authentication_failures_total{{mechanism=\"{mechanism}\",reason=\"{reason}\"}}")
}

fn describe_as(
    site: &ListenerNode,
    mechanism: &str,
    more: &[&str],
) -> crate::common::shell::Output {
    let (ca, mechanism) =
        (format!("ssl.ca.location={}", site.ca.file), format!("sasl.mechanism={mechanism}"));
    describe(&site.secure, &[&["security.protocol=SASL_SSL", &ca, &mechanism], more].concat())
}

fn with_token(site: &ListenerNode, token: &str) -> crate::common::shell::Output {
    describe_as(site, "OAUTHBEARER", &[&format!("sasl.oauthbearer.token={token}")])
}

fn bearer(token: &str) -> String {
    format!("n,,\u{1}auth=Bearer {token}\u{1}traceId=7\u{1}\u{1}")
}

fn is_served(raw: &mut Raw) -> bool {
    raw.try_call(&MetadataRequest::default(), 9).is_some()
}

pub fn every_mechanism_logs_in(site: &ListenerNode) {
    let password = format!("sasl.password={PASSWORD}");
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        succeeds(&describe_as(site, mechanism, &["sasl.username=alice", &password]));
    }
    let unauthorised = describe_as(site, "SCRAM-SHA-256", &["sasl.username=b,o=b", &password]);
    fails(&unauthorised, 1, "AUTHORIZATION");
    succeeds(&with_token(site, &site.issuer.token("orders", 3600)));
    fails(&with_token(site, &site.issuer.token("guest", 3600)), 1, "AUTHORIZATION");
    let url = format!("sasl.oauthbearer.token.endpoint.url={}/token", site.provider.url);
    let grant = [&url, "sasl.oauthbearer.client.id=app", "sasl.oauthbearer.client.secret=s3cret"];
    succeeds(&describe_as(site, "OAUTHBEARER", &grant));
}

pub fn secrets_come_from_files_and_variables(site: &ListenerNode) {
    let secret = site.file("password", &format!("{PASSWORD}\n"));
    let common = format!(
        "bootstrap.servers={}\nsecurity.protocol=sasl_ssl\nssl.ca.location={}\n\
         sasl.mechanisms=SCRAM-SHA-512\nsasl.username=alice\n",
        site.secure, site.ca.file
    );
    let run = |file: &str, variable: &str| {
        let mut command = client("", &["topic", "describe", "t", "--command-config", file], &[]);
        succeeds(&finish(command.env_remove("PURLIN_BOOTSTRAP").env(variable, PASSWORD)));
    };
    for (value, variable) in [
        (PASSWORD, "UNUSED"),
        (&format!("${{file:{secret}}}"), "UNUSED"),
        ("${env:SECRET}", "SECRET"),
        ("overridden", "PURLIN_SASL_PASSWORD"),
    ] {
        run(&site.file("client.properties", &format!("{common}sasl.password={value}\n")), variable);
    }
    let file = site.file("client.properties", &format!("{common}sasl.password={PASSWORD}\n"));
    let java = well_text(crate::common::purlin().args(["config", "java", &file]));
    assert!(
        java.is_ascii() && java.contains("ScramLoginModule required username=\"alice\""),
        "{java}"
    );
    run(&site.file("java.properties", &java), "UNUSED");
    let results = site.folder.path().join("bench");
    let words =
        ["bench", "--time", "1", "--warm-up", "0", "--rate", "50", "--command-config", &file];
    let password = format!("sasl.password={PASSWORD}");
    let output = finish(client(&site.secure, &words, &[&password]).arg("--dir").arg(&results));
    succeeds(&output);
    let files = std::fs::read_dir(results).expect("results").flatten();
    let saved: String = files.flat_map(|file| std::fs::read_to_string(file.path())).collect();
    let shown = saved + &output.all();
    assert!(shown.contains("sasl.password=(hidden)") && !shown.contains("ss=w"), "{shown}");
}

pub fn each_failure_has_a_message_and_a_metric(site: &ListenerNode) {
    for (mechanism, user) in
        [("SCRAM-SHA-256", "alice"), ("SCRAM-SHA-512", "nobody"), ("PLAIN", "alice")]
    {
        let login = [&format!("sasl.username={user}"), "sasl.password=guess"];
        let series = failures(mechanism, "bad_credentials");
        let output = site.counted(&series, || describe_as(site, mechanism, &login));
        fails(&output, 1, "wrong user name or password");
    }
    let elsewhere = serde_json::json!({"sub": "orders", "aud": "other", "exp": 4_102_444_800_u64});
    for (reason, token, cause) in [
        ("expired", site.issuer.token("orders", -3600), "the token has expired"),
        ("invalid_token", TokenIssuer::new("first").token("orders", 3600), "not signed by a key"),
        ("invalid_token", site.issuer.sign(&elsewhere), "audience"),
        // {"alg":"none"} and {"sub":"orders"}
        ("invalid_token", "eyJhbGciOiJub25lIn0.eyJzdWIiOiJvcmRlcnMifQ.".to_owned(), "not a signed"),
    ] {
        fails(
            &site.counted(&failures("OAUTHBEARER", reason), || with_token(site, &token)),
            1,
            cause,
        );
    }
    let output = site.counted(&failures("none", "no_login"), || describe(&site.open, &[]));
    fails(&output, 1, "requires a login; set security.protocol=SASL_PLAINTEXT");
    let login = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=PLAIN",
        "sasl.username=a",
        "sasl.password=b",
    ];
    fails(&describe(site.node.bootstrap(), &login), 1, "this listener has no SASL");
}

pub fn clients_with_quirks_log_in(site: &ListenerNode) {
    // librdkafka before 2.6.1 repeats its nonce. No other prefix is accepted.
    let bare = "n=alice,r=nonce,tokenauth=false";
    for (prefix, code) in [
        ("", ErrorCode::None),
        ("nonce", ErrorCode::None),
        ("x", ErrorCode::SaslAuthenticationFailed),
    ] {
        let mut raw = Raw::connect(&site.open);
        let offered = raw.handshake("SCRAM-SHA-256", 1).mechanisms;
        assert_eq!(offered.len(), 4, "kafkajs reads the list on success");
        let challenge = raw.authenticate(&format!("n,,{bare}")).auth_bytes;
        let proof = scram_proof(bare, &challenge, PASSWORD, prefix);
        assert_eq!(raw.authenticate(&proof).error_code, code);
        assert_eq!(is_served(&mut raw), code == ErrorCode::None);
    }

    // After handshake version 0, messages have no Kafka header.
    let begin = |mechanism| {
        let mut raw = Raw::connect(&site.open);
        assert_eq!(raw.handshake(mechanism, 0).error_code, ErrorCode::None);
        raw
    };
    let mut raw = begin("SCRAM-SHA-256");
    let challenge = raw.bare(&format!("n,,{bare}")).expect("a challenge");
    let last = raw.bare(&scram_proof(bare, &challenge, PASSWORD, "")).expect("a signature");
    assert!(last.starts_with(b"v=") && is_served(&mut raw));
    let mut raw = begin("PLAIN");
    assert_eq!(raw.bare(&format!("alice\0alice\0{PASSWORD}")), Some(Vec::new()));
    assert!(is_served(&mut raw));
    assert_eq!(begin("PLAIN").bare(&format!("orders\0alice\0{PASSWORD}")), None);
    let mut raw = begin("OAUTHBEARER");
    assert_eq!(raw.bare(&bearer("bad")), Some(br#"{"status":"invalid_token"}"#.to_vec()));
    assert_eq!(raw.bare("\u{1}"), None);

    // A port without SASL says so, and stays usable.
    let mut raw = Raw::connect(site.node.bootstrap());
    assert_eq!(raw.handshake("PLAIN", 1).error_code, ErrorCode::IllegalSaslState);
    assert!(is_served(&mut raw));
}

pub fn nothing_is_served_before_the_login(site: &ListenerNode) {
    let connect = || Raw::connect(&site.open);
    let mut raw = connect();
    let versions = |_: &u32| raw.try_call(&ApiVersionsRequest::default(), 0).is_some();
    assert_eq!((0..100).take_while(versions).count(), 8);

    let mut raw = connect();
    raw.handshake("SCRAM-SHA-256", 1);
    raw.authenticate("n,,n=alice,r=nonce");
    assert!(!is_served(&mut raw), "half a login");

    let mut raw = connect();
    assert_eq!(raw.handshake("GSSAPI", 1).error_code, ErrorCode::UnsupportedSaslMechanism);
    assert_eq!(raw.receive(), None);
    let mut raw = connect();
    let early = raw.authenticate(&format!("\0alice\0{PASSWORD}"));
    assert_eq!((early.error_code, raw.receive()), (ErrorCode::IllegalSaslState, None));

    let mut raw = connect();
    raw.0.write_all(&40_000_u32.to_be_bytes()).expect("written");
    assert_eq!(raw.receive(), None);
    site.logs("a length of 40000 bytes; at most 32768");

    // An unknown user gets a challenge like any other, and the same salt each time.
    let salt = || {
        let mut raw = connect();
        raw.handshake("SCRAM-SHA-256", 1);
        let challenge = raw.authenticate("n,,n=nobody,r=nonce").auth_bytes;
        String::from_utf8_lossy(&challenge).split_once(",s=").expect("a salt").1.to_owned()
    };
    let before = salt();
    Raw::connect(site.node.bootstrap()).create_user("aaron", PASSWORD);
    assert_eq!(salt(), before);
    // The cluster id is public, so the salt must not follow from it.
    let cluster = URL_SAFE_NO_PAD.decode(&site.node.ready().cluster).expect("an id");
    for known in [&cluster[..], &[0; 32]] {
        let guess = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, known), b"nobody");
        assert!(!before.starts_with(&STANDARD.encode(&guess.as_ref()[..24])));
    }
}

pub fn a_silent_client_is_disconnected(site: &ListenerNode) {
    let mut logged_in = Raw::connect(&site.open);
    logged_in.log_in("alice", PASSWORD);
    site.counted(&failures("none", "timeout"), || {
        for mut silent in [Raw::connect(&site.open), Raw::connect(&site.secure)] {
            assert_eq!(silent.receive(), None);
        }
    });
    assert!(is_served(&mut logged_in));
}

pub fn a_session_keeps_its_user(site: &ListenerNode) {
    let log_in = |raw: &mut Raw, user, valid_s| {
        assert_eq!(raw.handshake("OAUTHBEARER", 1).error_code, ErrorCode::None);
        raw.authenticate(&bearer(&site.issuer.token(user, valid_s)))
    };
    let mut raw = Raw::connect(&site.open);
    let lifetime_ms = log_in(&mut raw, "orders", 600).session_lifetime_ms;
    assert!((500_000..=600_000).contains(&lifetime_ms), "{lifetime_ms}");
    assert_eq!(log_in(&mut raw, "alice", 600).error_code, ErrorCode::SaslAuthenticationFailed);
    assert_eq!(raw.receive(), None);

    let mut raw = Raw::connect(&site.open);
    log_in(&mut raw, "orders", 600);
    assert_eq!(raw.handshake("PLAIN", 1).error_code, ErrorCode::IllegalSaslState);

    let mut raw = Raw::connect(&site.open);
    assert_eq!(log_in(&mut raw, "orders", 2).error_code, ErrorCode::None);
    site.counted(&failures("OAUTHBEARER", "session_expired"), || {
        eventually("the end of the session", || (!is_served(&mut raw)).then_some(()));
    });
}

pub fn the_native_client_renews_its_session(site: &ListenerNode) {
    let security = Security::from_properties([
        ("security.protocol", "SASL_SSL"),
        ("ssl.ca.location", &site.ca.file),
        ("sasl.mechanism", "SCRAM-SHA-256"),
        ("sasl.username", "alice"),
        ("sasl.password", PASSWORD),
    ])
    .expect("valid");
    assert!(!format!("{security:?}").contains("ss=w"));
    let address = Address::parse_list(&site.secure).expect("valid").remove(0);
    let (connect_timeout_ms, request_timeout_ms) = (30_000, 30_000);
    let options =
        ConnectionOptions { client_id: "renews".into(), connect_timeout_ms, request_timeout_ms };
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let connection = Connection::open(&address, &options, &security).await.expect("opens");
        let (begun, request) = (Instant::now(), MetadataRequest::default());
        // Busy for longer than a session lasts, then idle for as long.
        while begun.elapsed() < Duration::from_millis(6_500) {
            let calls = (0..3).map(|_| connection.call(&request));
            futures::future::try_join_all(calls).await.expect("served");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tokio::time::sleep(Duration::from_millis(6_100)).await;
        connection.call(&request).await.expect("served");
    });
}

pub fn a_new_signing_key_is_fetched(site: &ListenerNode) {
    let next = TokenIssuer::new("second");
    *site.provider.keys.lock().expect("not poisoned") = next.jwks();
    eventually("the new key", || {
        let is_accepted = with_token(site, &next.token("orders", 3600)).success;
        // Failures in quick succession would be throttled.
        is_accepted.then_some(()).or_else(|| {
            std::thread::sleep(Duration::from_millis(500));
            None
        })
    });
    fails(&with_token(site, &site.issuer.token("orders", 3600)), 1, "not signed by a key");
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_has_not_replayed_a_password_change_checks_no_password() {
    let mut cluster = Cluster::start(3);
    cluster.output("user create alice");
    cluster.output("user delete alice");
    cluster.fill("t", &[3, 1, 2]);
    cluster.kill_together(&[1, 2, 3]);

    // Without its state store and commit mark, the node has both changes only in its Raft log.
    let (node, ports) = (cluster.node(3), Ports::reserve());
    let [login, ..] = ports.addresses("127.0.0.1");
    std::fs::remove_dir_all(node.data().join("metadata/state")).expect("the state store");
    std::fs::remove_file(node.data().join("metadata/raft/committed")).expect("the commit mark");
    let listeners = format!("listeners=PLAINTEXT://{},SASL_PLAINTEXT://{login}", node.bootstrap());
    let _process = node.spawn_again(&["--set", &listeners]);
    node.wait_for_metric("purlin_read_only", 1);
    let mut raw = Raw::connect(&login);
    assert_eq!(raw.handshake("SCRAM-SHA-256", 1).error_code, ErrorCode::None);
    let auth_bytes = "n,,n=alice,r=nonce".into();
    let first = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
    assert!(raw.try_call(&first, 2).is_none(), "the node sent a challenge");
}
