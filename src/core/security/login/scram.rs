//! SCRAM (RFC 5802), as Kafka's clients speak it: no channel binding, and no SASLprep.
//!
//! The *GS2 header* begins the client's first message. It says whether channel binding is used, and
//! may name a user to act as (the authorisation id).

use super::exchange::Rejection;
use crate::access::{ScramCredential, ScramMechanism};
use crate::limits::login::{CREDENTIAL_BYTES_MAX, SCRAM_CLIENT_ITERATIONS};
use crate::tls::Secret;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use zeroize::Zeroizing;

fn algorithm(mechanism: ScramMechanism) -> hmac::Algorithm {
    match mechanism {
        ScramMechanism::Sha256 => hmac::HMAC_SHA256,
        ScramMechanism::Sha512 => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: ScramMechanism, key: &[u8], message: &str) -> Zeroizing<Vec<u8>> {
    let tag = hmac::sign(&hmac::Key::new(algorithm(mechanism), key), message.as_bytes());
    Zeroizing::new(tag.as_ref().to_vec())
}

fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> digest::Digest {
    digest::digest(algorithm(mechanism).digest_algorithm(), bytes)
}

fn xor(left: &[u8], right: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(left.iter().zip(right).map(|(left, right)| left ^ right).collect())
}

/// A nonce without commas.
pub(super) fn nonce() -> String {
    URL_SAFE_NO_PAD.encode(crate::random::<24>())
}

/// Makes up a credential for an unknown user, so that the login fails just as with a wrong
/// password. The salt is derived from `key`, which is the same on all nodes, so every attempt sees
/// the same salt. No password matches the credential.
pub(super) fn decoy(mechanism: ScramMechanism, key: &[u8], user: &str) -> ScramCredential {
    let mut salt = sign(mechanism, key, user).to_vec();
    salt.truncate(ScramCredential::random_salt().len());
    let zero_key = vec![0; algorithm(mechanism).tag_len()];
    let iterations = *SCRAM_CLIENT_ITERATIONS.start();
    ScramCredential { salt, stored_key: zero_key.clone(), server_key: zero_key, iterations }
}

/// Decodes a user name (the RFC's `saslname`), in which `=2C` is a comma and `=3D` an equals sign.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        text.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        text.push_str(rest);
    }
    Some(text)
        .filter(|text| (1..=CREDENTIAL_BYTES_MAX).contains(&text.len()) && !text.contains('\0'))
}

/// Splits a message into the authorisation id of its GS2 header, and the rest.
pub(super) fn split_gs2(message: &str) -> Option<(Option<String>, &str)> {
    let rest = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?;
    let (acting_as, rest) = rest.split_once(',')?;
    if acting_as.is_empty() {
        return Some((None, rest));
    }
    Some((Some(unescape(acting_as.strip_prefix("a=")?)?), rest))
}

/// The client's first message.
#[derive(Debug)]
pub(super) struct ClientFirst<'a> {
    /// The GS2 header, which precedes the user name.
    header: &'a str,
    /// The message without its GS2 header.
    message_without_header: &'a str,
    nonce: &'a str,
    pub(super) user: String,
}

impl<'a> ClientFirst<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Result<Self, Rejection> {
        let malformed = || Rejection::malformed("the first SCRAM message is malformed");
        let message = std::str::from_utf8(message).map_err(|_| malformed())?;
        if message.starts_with("p=") {
            return Err(Rejection::malformed("SCRAM channel binding is not supported"));
        }
        let (acting_as, message_without_header) = split_gs2(message).ok_or_else(malformed)?;
        let mut fields = message_without_header.split(',');
        let mut field = |prefix: &str| fields.next()?.strip_prefix(prefix);
        let user = field("n=").and_then(unescape).ok_or_else(malformed)?;
        let is_nonce = |nonce: &&str| {
            (1..=CREDENTIAL_BYTES_MAX).contains(&nonce.len())
                && nonce.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let nonce = field("r=").filter(is_nonce).ok_or_else(malformed)?;
        for extension in fields {
            let (key, value) = extension.split_once('=').ok_or_else(malformed)?;
            if key == "tokenauth" && value.eq_ignore_ascii_case("true") {
                return Err(
                    Rejection::malformed("delegation tokens are not supported").with_user(&user)
                );
            }
        }
        if acting_as.is_some_and(|other| other != user) {
            return Err(Rejection::impersonation(&user));
        }
        Ok(Self {
            header: &message[..message.len() - message_without_header.len()],
            message_without_header,
            nonce,
            user,
        })
    }

    /// The server's first message, and the state that checks the client's proof.
    pub(super) fn challenge(
        self,
        mechanism: ScramMechanism,
        credential: ScramCredential,
        server_nonce: &str,
    ) -> (Vec<u8>, Challenge) {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let salt = STANDARD.encode(&credential.salt);
        let message = format!("r={nonce},s={salt},i={}", credential.iterations);
        let challenge = Challenge {
            mechanism,
            credential,
            encoded_header: STANDARD.encode(self.header),
            client_nonce: self.nonce.to_owned(),
            nonce,
            transcript: format!("{},{message}", self.message_without_header),
            user: self.user,
        };
        (message.into_bytes(), challenge)
    }
}

/// The server's state while it waits for the client's proof.
#[derive(Debug)]
pub struct Challenge {
    mechanism: ScramMechanism,
    credential: ScramCredential,
    /// The client's GS2 header in base64, which its final message must repeat.
    encoded_header: String,
    /// The nonce from the client's first message.
    client_nonce: String,
    /// The combined nonce: the client's, followed by the server's.
    nonce: String,
    /// The first messages of both sides. They begin the text that the proofs sign.
    transcript: String,
    pub(super) user: String,
}

impl Challenge {
    /// Replaces each NUL byte in `message` with the combined nonce. This lets a fuzzer, which
    /// cannot guess the nonce, produce messages that have it.
    pub(super) fn splice_in_nonce(&self, message: &[u8]) -> Vec<u8> {
        message.split(|byte| *byte == 0).collect::<Vec<_>>().join(self.nonce.as_bytes())
    }

    /// Checks the client's final message, and returns the server's.
    pub(super) fn verify(&self, message: &[u8]) -> Result<Vec<u8>, Rejection> {
        let malformed = |what| Rejection::malformed(what).with_user(&self.user);
        let parse = || {
            let (signed, proof) = std::str::from_utf8(message).ok()?.rsplit_once(",p=")?;
            let mut fields = signed.split(',');
            let encoded_header = fields.next()?.strip_prefix("c=")?;
            let nonce = fields.next()?.strip_prefix("r=")?;
            Some((signed, encoded_header, nonce, STANDARD.decode(proof).ok()?))
        };
        let (signed, encoded_header, nonce, proof) =
            parse().ok_or_else(|| malformed("the final SCRAM message is malformed"))?;
        // The client must return the combined nonce of both sides. librdkafka before 2.6.1 puts its
        // own nonce in front of that once more, which is accepted too.
        let is_our_nonce =
            nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if !is_our_nonce || encoded_header != self.encoded_header {
            return Err(malformed("the final SCRAM message does not belong to this exchange"));
        }
        let transcript = format!("{},{signed}", self.transcript);
        let signature = sign(self.mechanism, &self.credential.stored_key, &transcript);
        let stored_key = hash(self.mechanism, &xor(&proof, &signature));
        let matches = verify_slices_are_equal(stored_key.as_ref(), &self.credential.stored_key);
        if matches.is_err() || proof.len() != signature.len() {
            return Err(Rejection::bad_credentials(&self.user));
        }
        let server_signature = sign(self.mechanism, &self.credential.server_key, &transcript);
        Ok(format!("v={}", STANDARD.encode(&*server_signature)).into_bytes())
    }
}

/// The client's state while it waits for the server's challenge.
#[derive(Debug)]
pub struct Client {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    /// The client's first message without its GS2 header.
    message_without_header: String,
}

impl Client {
    pub(super) fn start(
        mechanism: ScramMechanism,
        user: &str,
        password: Secret,
        nonce: String,
    ) -> (Vec<u8>, Self) {
        let message_without_header =
            format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        (
            format!("n,,{message_without_header}").into_bytes(),
            Self { mechanism, password, nonce, message_without_header },
        )
    }

    /// Returns the client's final message, and the final message that the server must send.
    pub(super) fn prove(&self, challenge: &[u8]) -> Result<(Vec<u8>, Secret), String> {
        let parse = || {
            let text = std::str::from_utf8(challenge).ok()?;
            let mut fields = text.split(',');
            let mut field = |prefix: &str| fields.next()?.strip_prefix(prefix);
            let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
            let salt = STANDARD.decode(field("s=")?).ok()?;
            Some((text, nonce, salt, field("i=")?.parse::<u32>().ok()?))
        };
        let (text, nonce, salt, iterations) =
            parse().ok_or("the broker's SCRAM challenge is malformed")?;
        if !SCRAM_CLIENT_ITERATIONS.contains(&iterations) {
            return Err(format!(
                "the broker asks for {iterations} SCRAM iterations, outside \
                 {SCRAM_CLIENT_ITERATIONS:?}"
            ));
        }
        let mechanism = self.mechanism;
        let salted =
            mechanism.salted_password(self.password.expose().as_bytes(), &salt, iterations);
        let client_key = sign(mechanism, &salted, "Client Key");
        // `biws` is the GS2 header `n,,` in base64.
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{},{text},{signed}", self.message_without_header);
        let signature = sign(mechanism, hash(mechanism, &client_key).as_ref(), &transcript);
        let proof = STANDARD.encode(&*xor(&client_key, &signature));
        let server_signature =
            sign(mechanism, &sign(mechanism, &salted, "Server Key"), &transcript);
        let expected = Secret::new(format!("v={}", STANDARD.encode(&*server_signature)));
        Ok((format!("{signed},p={proof}").into_bytes(), expected))
    }
}
