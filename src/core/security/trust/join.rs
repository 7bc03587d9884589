//! How a new node and a member prove to each other that they know a token or the pre-shared secret.
//!
//! Neither side sends the secret. Each sends a proof: an HMAC of the `binding`, a value exported
//! from the TLS session (RFC 5705), so a proof is useless on any other connection. A *member* is a
//! node that already belongs to the cluster. The new node sends its proof first, so a member
//! reveals nothing to a node that lacks the secret.

use super::token::Claim;
use super::{Error, Keyring, Token, mac, time_text};
use aws_lc_rs::{constant_time, pbkdf2};
use purlin_base::encoding::text_without_bom;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU32;
use zeroize::Zeroizing;

/// The shortest pre-shared secret.
const CLUSTER_SECRET_CHARS_MIN: usize = 16;
/// PBKDF2 iterations that slow down guessing a pre-shared secret from a captured proof.
const CLUSTER_SECRET_ITERATIONS: u32 = 100_000;

/// The label under which the value for the proofs is exported from the TLS session.
pub const BINDING_LABEL: &[u8] = b"EXPORTER-purlin-join";

/// The prefix of the new node's HMAC input. Each side has its own, so that a proof cannot be
/// echoed.
const JOINER_PROOF_PREFIX: &[u8] = b"joiner";
/// The prefix of the member's HMAC input.
const MEMBER_PROOF_PREFIX: &[u8] = b"member";

/// A secret that the operator gives to every node.
#[derive(Clone)]
pub struct ClusterSecret(Zeroizing<[u8; 32]>);

impl ClusterSecret {
    pub fn new(text: &str) -> Result<Self, Error> {
        let text = text_without_bom(text).trim();
        if text.chars().count() < CLUSTER_SECRET_CHARS_MIN {
            return Err(Error(format!(
                "the cluster secret has fewer than {CLUSTER_SECRET_CHARS_MIN} characters; make one \
                 with `openssl rand -base64 24`"
            )));
        }
        let iterations = const { NonZeroU32::new(CLUSTER_SECRET_ITERATIONS).expect("not zero") };
        let mut key = Zeroizing::new([0; 32]);
        let salt = b"purlin cluster secret";
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, text.as_bytes(), &mut *key);
        Ok(Self(key))
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// The credential with which a node joins.
#[derive(Debug, Clone)]
pub enum JoinCredential {
    Token(Token),
    Secret(ClusterSecret),
}

/// The new node's message.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The public part of the token, or `None` if the node uses the pre-shared secret.
    pub claim: Option<Claim>,
    /// The HMAC that shows that the new node knows the secret.
    proof: [u8; 32],
}

/// The member's message, if it accepts.
#[derive(Serialize, Deserialize)]
pub struct Grant {
    /// The cluster's CAs, as a serialised `Keyring`.
    keyring: Vec<u8>,
    proof: [u8; 32],
}

/// Why a member does not accept.
#[derive(Debug, PartialEq, Eq)]
pub struct Denial {
    /// The cause in short form, which labels the metric of failed logins.
    pub reason: &'static str,
    pub message: String,
}

fn is_equal_in_constant_time(left: &[u8], right: &[u8]) -> bool {
    constant_time::verify_slices_are_equal(left, right).is_ok()
}

impl JoinCredential {
    fn key(&self) -> &[u8] {
        match self {
            Self::Token(token) => &*token.secret,
            Self::Secret(secret) => &*secret.0,
        }
    }

    /// The fingerprint of the CA that the member's certificate must come from.
    pub fn pin(&self) -> Option<[u8; 32]> {
        match self {
            Self::Token(token) => Some(token.pin),
            Self::Secret(_) => None,
        }
    }

    /// Builds the new node's message, with its proof for the TLS session that `binding` comes from.
    pub fn request(&self, binding: &[u8]) -> Request {
        let claim = match self {
            Self::Token(token) => Some(token.claim),
            Self::Secret(_) => None,
        };
        Request { claim, proof: mac(self.key(), &[JOINER_PROOF_PREFIX, binding]) }
    }

    /// Checks the member's proof, and returns the cluster's CAs.
    pub fn accept(&self, binding: &[u8], grant: Grant) -> Result<Keyring, Error> {
        let keyring = Zeroizing::new(grant.keyring);
        if !is_equal_in_constant_time(
            &grant.proof,
            &mac(self.key(), &[MEMBER_PROOF_PREFIX, binding, &keyring]),
        ) {
            return Err(Error("it does not know the token or secret; check --seed".to_owned()));
        }
        Keyring::parse(&keyring).map_err(|error| Error(format!("its CA is unusable: {error}")))
    }
}

impl Request {
    /// The kind of credential that the new node uses, as a label for metrics.
    pub fn mechanism(&self) -> &'static str {
        if self.claim.is_some() { "token" } else { "cluster_secret" }
    }

    /// Checks the new node's proof, and grants it the cluster's CAs if that is valid.
    pub fn decide(
        &self,
        binding: &[u8],
        keyring: &Keyring,
        secret: Option<&ClusterSecret>,
        now_s: i64,
    ) -> Result<Grant, Denial> {
        let deny = |reason, message: &str| Err(Denial { reason, message: message.to_owned() });
        let (key, mismatch_message) = match (&self.claim, secret) {
            (Some(claim), _) => (
                claim.secret(keyring),
                "the token was not issued by this cluster; get one with `purlin node token`",
            ),
            (None, Some(secret)) => {
                (secret.0.clone(), "the cluster secret is wrong; give every node the same one")
            }
            (None, None) => {
                let text = "that node was started without a cluster secret; restart it with the \
                            secret, or join with a token from `purlin node token`";
                return deny("not_configured", text);
            }
        };
        if !is_equal_in_constant_time(&self.proof, &mac(&*key, &[JOINER_PROOF_PREFIX, binding])) {
            return deny("bad_credentials", mismatch_message);
        }
        if let Some(claim) = self.claim.filter(|claim| claim.expires_at_s <= now_s) {
            let at = time_text(claim.expires_at_s);
            let text = format!("the token expired at {at}; get a new one with `purlin node token`");
            return deny("expired", &text);
        }
        let keyring = keyring.to_bytes().to_vec();
        Ok(Grant { proof: mac(&*key, &[MEMBER_PROOF_PREFIX, binding, &keyring]), keyring })
    }
}
