//! Signing keys and claims, in the forms that identity providers emit.

use super::raw::Raw;
use crate::common::pki::replace;
use crate::common::wait::eventually;
use crate::common::{Node, now_ms, scratch};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as lc, EcdsaKeyPair, KeyPair as _, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use purlin_base::protocol::ErrorCode;
use serde_json::{Value, json};
use std::fmt::Display;

type Sign<'a> = &'a dyn Fn(&[u8]) -> Vec<u8>;

fn token(header: &dyn Display, claims: &dyn Display, sign: Sign<'_>) -> String {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(signed.as_bytes())))
}

/// Logs in as `alice`, and returns the refusal, if any.
fn refusal(node: &Node, token: &str) -> Option<String> {
    let mut raw = Raw::connect(node.bootstrap());
    assert_eq!(raw.handshake("OAUTHBEARER", 1).error_code, ErrorCode::None);
    let mut response = raw.authenticate(&format!("n,a=alice,\u{1}auth=Bearer {token}\u{1}\u{1}"));
    if !response.auth_bytes.is_empty() {
        response = raw.authenticate("\u{1}");
    }
    response.error_code.is_err().then(|| response.error_message.expect("a cause").to_string())
}

#[test]
#[ignore = "tests/tier long"]
fn keys_and_claims_are_read_as_by_kafka() {
    let random = SystemRandom::new();
    let ec = EcdsaKeyPair::generate(&lc::ECDSA_P521_SHA512_FIXED_SIGNING).expect("a key");
    let rsa = RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).expect("a key");
    let ed = lc::Ed25519KeyPair::generate().expect("a key");
    let with_rsa = |padding: &'static dyn lc::RsaEncoding, message: &[u8]| {
        let mut signature = vec![0; rsa.public_modulus_len()];
        rsa.sign(padding, &random, message, &mut signature).expect("signed");
        signature
    };
    let es512: Sign<'_> = &|message| ec.sign(&random, message).expect("signed").as_ref().to_vec();
    let rs256: Sign<'_> = &|message| with_rsa(&lc::RSA_PKCS1_SHA256, message);
    let ps384: Sign<'_> = &|message| with_rsa(&lc::RSA_PSS_SHA384, message);
    let eddsa: Sign<'_> = &|message| ed.sign(message).as_ref().to_vec();

    // Java's BigInteger adds a sign byte, and drops leading zeros.
    let signed = |bytes: &[u8]| STANDARD.encode([&[0], bytes].concat());
    let short = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes.strip_prefix(&[0]).unwrap_or(bytes));
    let (x, y) = ec.public_key().as_ref()[1..].split_at(66);
    // Its place in the PKCS #1 encoding of a 2048-bit key.
    let modulus = signed(&rsa.public_key().as_ref()[9..265]);
    let keys = json!({"keys": [
        {"kty": "unknown"},
        {"kty": "EC", "kid": "ec", "alg": "ES512", "crv": "P-521", "x": short(x), "y": signed(y)},
        {"kty": "RSA", "kid": "rsa", "use": "sig", "x5c": null, "n": modulus, "e": "AQAB"},
        {"kty": "RSA", "kid": "enc", "use": "enc", "n": modulus, "e": "AQAB"},
        {"kty": "RSA", "kid": "wrap", "key_ops": ["wrapKey"], "n": modulus, "e": "AQAB"},
        {"kty": "RSA", "kid": "ops", "key_ops": ["verify"], "n": modulus, "e": "AQAB"},
        {"kty": "RSA", "kid": "loose", "key_ops": [], "n": format!(" {modulus}\t"), "e": "AQAB="},
        {"kty": "OKP", "kid": "ed", "crv": "Ed25519", "x": STANDARD.encode(ed.public_key())},
    ]});
    let folder = scratch("tokens-");
    let publish = |keys: &Value| replace(&folder.path().join("keys.json"), &keys.to_string());
    let settings = [
        "purlin.security.protocol=SASL_PLAINTEXT".to_owned(),
        format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", publish(&keys)),
        "sasl.oauthbearer.jwks.endpoint.refresh.ms=1".to_owned(),
        "connection.failed.authentication.delay.ms=0".to_owned(),
    ];
    let extra = settings.map(|setting| format!("--set={setting}")).to_vec();
    let node = Node::in_dir(&folder.path().join("data")).flags(extra).start(&["init"]);

    let now = now_ms() / 1000;
    let claims = json!({"sub": "alice", "iat": now, "exp": now + 3600});
    let unsigned = Some("not signed by a key");
    let expect = |token: &str, cause: Option<&str>| match (refusal(&node, token), cause) {
        (Some(said), Some(cause)) => assert!(said.contains(cause), "{said}"),
        (said, _) => assert_eq!(said.as_deref(), cause),
    };
    for (header, sign, cause) in [
        (json!({"alg": "ES512", "kid": "ec"}), es512, None),
        (json!({"alg": "RS256", "kid": "rsa"}), rs256, None),
        (json!({"alg": "PS384"}), ps384, None),
        (json!({"alg": "EdDSA", "kid": "ed"}), eddsa, None),
        (json!({"alg": "ES256", "kid": "ec"}), es512, unsigned),
        (json!({"alg": "RS256", "kid": "ops"}), rs256, None),
        (json!({"alg": "RS256", "kid": "loose"}), rs256, None),
        (json!({"alg": "HS256", "kid": "rsa"}), rs256, Some("its algorithm must be")),
        (json!({"alg": "RS256", "kid": "enc"}), rs256, Some("its key id names no")),
        (json!({"alg": "RS256", "kid": "wrap"}), rs256, unsigned),
        (json!({"alg": "RS256", "kid": 7}), rs256, unsigned),
        (json!({"alg": "RS256", "crit": ["other"]}), rs256, Some("critical header")),
    ] {
        expect(&token(&header, &claims, sign), cause);
    }
    let header = json!({"alg": "RS256", "kid": "rsa"});
    for (claim, value, cause) in [
        ("sub", json!(" alice\n"), None),
        ("exp", json!(now as f64 + 3600.5), None),
        ("nbf", json!(now), None),
        ("nbf", json!(now + 3600), Some("not valid yet")),
        ("nbf", json!((now + 3600).to_string()), Some("'nbf'")),
        ("iat", json!("today"), Some("'iat'")),
        ("exp", json!((now + 3600).to_string()), Some("'exp'")),
        ("aud", json!(["other"]), Some("audience")),
    ] {
        let mut claims = claims.clone();
        claims[claim] = value;
        expect(&token(&header, &claims, rs256), cause);
    }
    // Half a surrogate pair matters only in a claim that is read.
    let cut = |claim: &str| claims.to_string().replace('}', &format!(r#","{claim}":"\ud83d"}}"#));
    expect(&token(&header, &cut("name"), rs256), None);
    expect(&token(&header, &cut("nbf"), rs256), Some("'nbf'"));

    publish(&json!({"keys": []}));
    let token = token(&header, &claims, rs256);
    let said = eventually("the revocation", || refusal(&node, &token));
    assert!(said.contains("has no keys"), "{said}");
}
