//! Mutual TLS between nodes, and joins.

use super::*;
use crate::{Error, ProbeResponse, admit, enrol, identify, offer};
use purlin_security::trust::join::JoinCredential;
use purlin_security::trust::{Issuance, Keyring, Source, Token, Trust, now_s};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

struct Secured {
    keyring: Keyring,
    dir: TempDir,
}

impl Secured {
    fn new() -> Self {
        let keyring = Keyring::generate("cluster", now_s()).unwrap();
        Self { keyring, dir: tempfile::tempdir().unwrap() }
    }

    fn trust(&self, node: Option<i32>) -> Trust {
        let source = Source::BuiltIn(self.keyring.clone().into());
        Trust::new(self.dir.path(), source, node.map(NodeId), Issuance::default()).unwrap()
    }
}

/// Node 1, which has removed node 9.
async fn serve(trust: Trust) -> TestNode {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let pool = Pool::with_trust(own(1, 1, 1, &address), Some(Arc::new(trust)));
    let service = Arc::new(TestService { removed: Some(NodeId(9)), ..TestService::default() });
    let handlers =
        Handlers { raft: service.clone(), control: service.clone(), replica: service.clone() };
    let (shutdown, stop) = shutdown::channel();
    spawn::spawn("test node", Server::new(pool.clone(), handlers).serve(listener, stop));
    TestNode { address, pool, service, shutdown }
}

fn claiming(node: i32, trust: Trust) -> Pool {
    Pool::with_trust(own(1, node, 2, "127.0.0.1:1"), Some(Arc::new(trust)))
}

async fn call(pool: &Pool, to: &TestNode) -> Result<u64, String> {
    let response = pool.control(NodeId(1), &to.address).control(Payload::encode(&1u64), LONG).await;
    response.map(|payload| number(&payload)).map_err(|error| error.to_string())
}

#[tokio::test]
async fn calls_larger_than_the_tls_buffer_pass_in_both_directions() {
    let cluster = Secured::new();
    let server = serve(cluster.trust(Some(1))).await;
    let pool = claiming(2, cluster.trust(Some(2)));
    let raw = vec![Bytes::from(vec![7; 6 << 20])];
    let request = Payload::encode(&()).with_raw(raw.clone());
    let response = pool.raft(NodeId(1), &server.address).install_snapshot(request, LONG).await;
    assert!(response.unwrap().raw().concat() == raw.concat());
    assert_ne!(pool.probe(&server.address).await, ProbeResponse::Refused);
    assert_eq!(pool.identify(&server.address).await.unwrap().node_id, NodeId(1));
}

#[tokio::test]
async fn only_a_valid_certificate_of_the_claimed_node_may_call() {
    let cluster = Secured::new();
    let server = serve(cluster.trust(Some(1))).await;
    let expired = cluster.trust(Some(2));
    expired.refresh(now_s() - 100 * 86_400).unwrap();
    for (pool, expected) in [
        (caller(2, 2), "requires TLS"),
        (claiming(2, Secured::new().trust(Some(2))), "not signed by a trusted CA"),
        (claiming(2, expired), "expired"),
        (claiming(2, cluster.trust(Some(3))), "node/3, not for node 2"),
        (claiming(2, cluster.trust(None)), "joining, not for node 2"),
        (claiming(9, cluster.trust(Some(9))), "node 9 was removed"),
    ] {
        let error = call(&pool, &server).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    // Nor does a removed node get in by leaving its id out.
    let removed = cluster.trust(Some(9));
    let name = Payload::encode(&"it");
    let requested = admit(&server.address, IncarnationId([9; 16]), "", name, LONG, Some(&removed));
    assert!(matches!(requested.await, Err(Error::Removed { .. })));
    let next = cluster.keyring.advance(now_s()).unwrap();
    assert!(offer(&removed, &next, NodeId(1), &server.address).await.is_err());
    assert_eq!(server.service.calls.load(Ordering::SeqCst), 0);

    let member = cluster.trust(Some(2));
    assert_eq!(offer(&member, &next, NodeId(1), &server.address).await, Ok(next.revision()));
    assert_eq!(call(&claiming(2, member), &server).await, Ok(2));
    assert_eq!(
        identify(&server.address, None).await.unwrap().node_id,
        NodeId(1),
        "`node init` asks so"
    );
}

#[tokio::test]
async fn a_server_must_be_the_node_that_its_certificate_names() {
    let cluster = Secured::new();
    let server = serve(cluster.trust(Some(3))).await;
    let error = call(&claiming(2, cluster.trust(Some(2))), &server).await.unwrap_err();
    assert!(error.contains("claims to be node 1"), "{error}");
    let next = cluster.keyring.advance(now_s()).unwrap();
    let error =
        offer(&cluster.trust(Some(2)), &next, NodeId(1), &server.address).await.unwrap_err();
    assert!(error.contains("node/3 answers"), "{error}");
}

#[tokio::test]
async fn plaintext_is_used_only_if_allowed() {
    let cluster = Secured::new();
    let lenient = |node| cluster.trust(Some(node)).with_plaintext(true);
    let plain = node(1, 1).await;
    let migrating = serve(lenient(1)).await;
    let error = call(&claiming(2, cluster.trust(Some(2))), &plain).await.unwrap_err();
    assert!(error.contains("--allow-plaintext"), "{error}");
    assert_eq!(call(&claiming(2, lenient(2)), &plain).await, Ok(2));
    assert_eq!(call(&caller(3, 3), &migrating).await, Ok(2));
    assert_eq!(call(&claiming(2, cluster.trust(Some(2))), &migrating).await, Ok(2));
    let foreign = Secured::new().trust(Some(4)).with_plaintext(true);
    assert!(call(&claiming(4, foreign), &migrating).await.is_err(), "a bad certificate is final");
}

#[tokio::test]
async fn a_token_gets_the_ca_only_from_the_cluster_that_it_pins() {
    let cluster = Secured::new();
    let server = serve(cluster.trust(Some(1))).await;
    let token = |keyring: &Keyring| JoinCredential::Token(Token::issue(keyring, now_s() + 600));
    let keyring = enrol(&server.address, &token(&cluster.keyring)).await.unwrap();
    assert_eq!(keyring.revision(), cluster.keyring.revision());
    let error = enrol(&server.address, &token(&Secured::new().keyring)).await.unwrap_err();
    assert!(matches!(&error, Error::Refused { reason, .. } if reason.contains("pins")), "{error}");
    let error = enrol(&node(2, 2).await.address, &token(&cluster.keyring)).await.unwrap_err();
    assert!(error.to_string().contains("node 2 is not secure"), "{error}");
}

#[tokio::test]
async fn an_unfinished_handshake_and_an_oversized_join_are_closed() {
    let server = serve(Secured::new().trust(Some(1))).await;
    let connect = || tokio::net::TcpStream::connect(&server.address);
    let mut stalled = connect().await.unwrap();
    stalled.write_all(&[0x16, 3, 1]).await.unwrap();
    let config = purlin_security::trust::joining_config(None).unwrap();
    let mut large = crate::tls::connect(connect().await.unwrap(), config).await.unwrap();
    large.write_all(&[0xff, 0xff]).await.unwrap();
    large.flush().await.unwrap();
    assert!(tokio::time::timeout(LONG, large.read_u8()).await.unwrap().is_err());
    assert!(tokio::time::timeout(LONG, stalled.read_u8()).await.unwrap().is_err());
}
