//! Tokens, proofs, rotation and renewal, without a network.

use super::join::{ClusterSecret, JoinCredential};
use super::*;
use crate::limits::trust::{BACKDATE_S, CERTIFICATE_LIFETIME_S};
use purlin_base::types::NodeId;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

const BINDING: &[u8] = b"this connection";

fn keyring() -> Keyring {
    Keyring::generate("cluster", now_s()).unwrap()
}

fn node(dir: &Path, keyring: &Keyring) -> Trust {
    let source = Source::BuiltIn(keyring.clone().into());
    Trust::new(dir, source, Some(NodeId(1)), Issuance::default()).unwrap()
}

#[test]
fn a_token_survives_wrapping_and_any_typo_is_noticed() {
    let token = Token::issue(&keyring(), 5);
    let text = token.expose();
    let wrapped = format!("\u{feff} {}\r\n{}\n", &text[..70], &text[70..]);
    assert_eq!(Token::parse(&wrapped).unwrap().expose(), text);
    for at in 0..text.len() {
        let mut typo = text.clone().into_bytes();
        typo[at] = if typo[at] == b'A' { b'B' } else { b'A' };
        assert!(Token::parse(std::str::from_utf8(&typo).unwrap()).is_err(), "typo at {at}");
        assert!(Token::parse(&text[..at]).is_err(), "cut at {at}");
    }
}

#[test]
fn a_proof_counts_only_for_its_connection_cluster_and_lifetime() {
    let ours = keyring();
    let other = keyring();
    let pass = JoinCredential::Token(Token::issue(&ours, 100));
    let reason = |binding, keyring, now_s| {
        pass.request(BINDING)
            .decide(binding, keyring, None, now_s)
            .err()
            .map(|refusal| refusal.reason)
    };
    assert_eq!(reason(BINDING, &ours, 99), None);
    assert_eq!(reason(BINDING, &ours, 100), Some("expired"));
    assert_eq!(reason(b"relayed", &ours, 99), Some("bad_credentials"));
    assert_eq!(reason(BINDING, &other, 99), Some("bad_credentials"));
    let rotating = ours.advance(0).unwrap();
    assert_eq!(reason(BINDING, &rotating, 99), Some("bad_credentials"));

    let mut extended = pass.request(BINDING);
    extended.claim.as_mut().unwrap().expires_at_s = 1_000;
    assert_eq!(extended.decide(BINDING, &ours, None, 500).err().unwrap().reason, "bad_credentials");
}

#[test]
fn both_sides_must_know_the_cluster_secret() {
    let [right, wrong] =
        ["0123456789abcdef", "0123456789abcdeF"].map(|secret| ClusterSecret::new(secret).unwrap());
    assert!(ClusterSecret::new("too short").is_err());
    let ours = keyring();
    let pass = JoinCredential::Secret(right.clone());
    let decide = |secret| pass.request(BINDING).decide(BINDING, &ours, secret, 0);
    assert_eq!(decide(Some(&wrong)).err().unwrap().reason, "bad_credentials");
    assert_eq!(decide(None).err().unwrap().reason, "not_configured");
    let granted = pass.accept(BINDING, decide(Some(&right)).ok().unwrap()).unwrap();
    assert_eq!(granted.revision(), ours.revision());
    assert!(
        JoinCredential::Secret(wrong.clone())
            .accept(BINDING, decide(Some(&right)).ok().unwrap())
            .is_err()
    );
}

#[test]
fn neighbouring_stages_of_a_rotation_trust_each_other() {
    let trusts = |one: &Keyring, other: &Keyring| {
        one.authorities().any(|authority| authority.fingerprint() == other.signer().fingerprint())
    };
    let first = keyring();
    let mut current = first.clone();
    for stage in [Stage::Announced, Stage::Switched, Stage::Stable, Stage::Announced] {
        let next = Keyring::parse(&current.advance(now_s()).unwrap().to_bytes()).unwrap();
        assert_eq!(next.stage(), stage);
        assert!(next.revision() > current.revision());
        assert!(trusts(&next, &current) && trusts(&current, &next), "{stage:?}");
        current = next;
    }
    assert!(!trusts(&current, &first));
}

#[test]
fn only_a_newer_keyring_of_the_same_cluster_is_adopted_and_stored() {
    let dir = tempfile::tempdir().unwrap();
    let first = keyring();
    let trust = node(dir.path(), &first);
    let next = first.advance(now_s()).unwrap();
    assert_eq!(trust.adopt(next.clone()), Ok(next.revision()));
    assert_eq!(trust.adopt(first), Ok(next.revision()));
    assert!(trust.adopt(Keyring::generate("other", now_s()).unwrap()).is_err());
    let restarted = Trust::load_for_stopped_node(dir.path(), NodeId(1)).unwrap().unwrap();
    assert_eq!(restarted.keyring().unwrap().revision(), next.revision());

    let path = dir.path().join("trust/ca.json");
    for private in [&path, &dir.path().join("tls/node.pem")] {
        assert_eq!(private.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    let corrupted = std::fs::read_to_string(&path).unwrap().replace(":\"cluster\"", ":\"clusteR\"");
    std::fs::write(&path, corrupted).unwrap();
    assert!(store::load(dir.path()).unwrap_err().0.contains("checksum"));
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_and_when_the_clock_goes_back() {
    let dir = tempfile::tempdir().unwrap();
    let trust = node(dir.path(), &keyring());
    let now = now_s();
    let expiry_at = |at_s| {
        trust.refresh(at_s).unwrap();
        trust.credentials().expires_at_s() - CERTIFICATE_LIFETIME_S
    };
    assert!(expiry_at(now + CERTIFICATE_LIFETIME_S / 2) <= now);
    let later = now + CERTIFICATE_LIFETIME_S * 3 / 4;
    assert_eq!(expiry_at(later), later);
    assert_eq!(expiry_at(later - BACKDATE_S), later - BACKDATE_S);
}
