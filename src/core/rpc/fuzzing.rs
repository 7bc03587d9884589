//! Lets `tests/simulation/fuzz` reach the crate-private parsers of the inputs that authenticate
//! nodes, such as join tokens, CA keyrings and certificates. Not a stable interface.

use super::Payload;
use bytes::Bytes;
use purlin_security::tls;
use purlin_security::trust::join::{Grant, JoinCredential, Request};
use purlin_security::trust::{AdminLogin, Keyring, Subject, Token, control};
use std::sync::LazyLock;

/// The CAs of a sample cluster, and a valid token for joining it.
static CLUSTER: LazyLock<(Keyring, JoinCredential)> = LazyLock::new(|| {
    let keyring = Keyring::generate("fuzz", 0).expect("invariant: a CA can be generated");
    let token = Token::issue(&keyring, i64::MAX);
    (keyring, JoinCredential::Token(token))
});

/// A valid input for each parser that `trust` calls, as the fuzzer's starting points.
#[must_use]
pub fn trust_samples() -> Vec<Vec<u8>> {
    let (keyring, pass) = &*CLUSTER;
    let request = pass.request(b"sample");
    let grant = request.decide(b"sample", keyring, None, 0).expect("invariant: the token is valid");
    let subject = Subject { cluster: "fuzz".to_owned(), node: Some(purlin_base::types::NodeId(7)) };
    let issued = keyring.signer().issue(&subject, &[], 0, 60).expect("invariant: it can be issued");
    let chain = tls::certificates(issued.chain.as_bytes(), "").expect("invariant: it is PEM");
    vec![
        Token::issue(keyring, 0).expose().into_bytes(),
        keyring.to_bytes().to_vec(),
        chain[0].to_vec(),
        Payload::encode(&request).into_parts().0.to_vec(),
        Payload::encode(&grant).into_parts().0.to_vec(),
        b"Basic YWRtaW46c2VjcmV0".to_vec(),
        br#"{"token":{"lifetime_s":60}}"#.to_vec(),
    ]
}

/// Gives `data` to each parser.
///
/// # Panics
/// If an accepted input does not survive a round trip, or if a join request or its grant is
/// accepted on a TLS session other than the one that it was made for.
pub fn trust(data: &[u8]) {
    let (keyring, pass) = &*CLUSTER;
    if let Ok(token) = Token::parse(&String::from_utf8_lossy(data)) {
        assert_eq!(Token::parse(&token.expose()).map(|again| again.claim), Ok(token.claim));
    }
    if let Ok(parsed) = Keyring::parse(data) {
        assert_eq!(
            Keyring::parse(&parsed.to_bytes()).map(|keyring| keyring.revision()),
            Ok(parsed.revision())
        );
    }
    if let Ok(subject) = Subject::of(data) {
        assert!(subject.to_string().is_ascii() && subject.node.is_none_or(|node| node.0 >= 0));
    }
    let payload = Payload::from_parts(Bytes::copy_from_slice(data), Vec::new());
    if let Ok(request) = payload.decode::<Request>() {
        assert!(request.decide(b"another", keyring, None, 0).is_err());
    }
    if let Ok(grant) = payload.decode::<Grant>() {
        assert!(pass.accept(b"another", grant).is_err());
    }
    assert!(AdminLogin::parse(data).is_none_or(|login| !login.user.contains(':')));
    let _ = serde_json::from_slice::<control::Request>(data);
}
