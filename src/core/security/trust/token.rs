//! Join tokens, with which a new node proves that it may join a secure cluster. No node stores
//! them: any member derives a token's secret from the CA's key.
//!
//! ```text
//! "purlin1_" and, in unpadded base64url:
//! 0   SHA-256 of the CA's certificate
//! 32  expiry, seconds since 1970, i64
//! 40  random id
//! 48  secret
//! 80  CRC-32C of the bytes before
//! ```

use super::{Error, Keyring};
use crate::random;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use purlin_base::encoding::text_without_bom;
use serde::{Deserialize, Serialize};
use std::fmt;
use zeroize::Zeroizing;

const PREFIX: &str = "purlin1_";

/// The public part of a token, which a joining node sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub expires_at_s: i64,
    /// The random bytes that tell tokens apart.
    id: [u8; 8],
}

impl Claim {
    /// Derives the token's secret from this public part and the key of the newest CA.
    pub(super) fn secret(&self, keyring: &Keyring) -> Zeroizing<[u8; 32]> {
        keyring.newest().derive(&[b"join token", &self.expires_at_s.to_be_bytes(), &self.id])
    }

    /// Names the token in logs.
    pub fn id(&self) -> String {
        format!("{:016x}", u64::from_be_bytes(self.id))
    }
}

/// A join token, which admits any number of nodes until it expires.
#[derive(Clone)]
pub struct Token {
    /// The SHA-256 fingerprint of the cluster's CA, by which a joining node verifies a member.
    pub(super) pin: [u8; 32],
    pub claim: Claim,
    pub(super) secret: Zeroizing<[u8; 32]>,
}

impl Token {
    /// Creates a token with a random id, for the newest CA in `keyring`.
    pub fn issue(keyring: &Keyring, expires_at_s: i64) -> Self {
        let claim = Claim { expires_at_s, id: random() };
        Self { pin: keyring.newest().fingerprint(), claim, secret: claim.secret(keyring) }
    }

    /// Reads a token. It ignores white space, which mail and terminals add when they wrap a line.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = text_without_bom(text).split_whitespace();
        let text = Zeroizing::new(text.collect::<String>());
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            return Err(Error(format!(
                "this is not a join token, which begins with {PREFIX}; get one with `purlin node \
                 token`, or give a pre-shared secret with --cluster-secret-file"
            )));
        };
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default());
        Self::decode(&bytes).ok_or_else(|| {
            Error("the token's checksum is wrong: it is cut off or mistyped; copy it again".into())
        })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk()?;
        (crc32c::crc32c(body) == u32::from_be_bytes(*checksum)).then_some(())?;
        let (pin, rest) = body.split_first_chunk()?;
        let (expiry, rest) = rest.split_first_chunk()?;
        let (id, secret) = rest.split_first_chunk()?;
        let claim = Claim { expires_at_s: i64::from_be_bytes(*expiry), id: *id };
        Some(Self { pin: *pin, claim, secret: Zeroizing::new(secret.try_into().ok()?) })
    }

    /// The text that a user copies.
    pub fn expose(&self) -> String {
        let expiry = self.claim.expires_at_s.to_be_bytes();
        let mut bytes = [&self.pin[..], &expiry, &self.claim.id, &*self.secret].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(Zeroizing::new(bytes)))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("claim", &self.claim).finish_non_exhaustive()
    }
}
