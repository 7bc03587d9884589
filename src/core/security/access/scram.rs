//! Stored SCRAM credentials (RFC 5802, KIP-554). They verify a password without containing it.

use crate::limits::access::SCRAM_ITERATIONS;
use crate::tls::Secret;
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::NonZeroU32;
use zeroize::Zeroizing;

/// The longest SCRAM salt that a client may send.
const SALT_BYTES_MAX: usize = 256;

const SALT_BYTES: usize = 24;

/// Checks the name of a user that is to be stored.
pub fn check_user_name(name: &str) -> Result<(), String> {
    super::check_name("user name", name)?;
    if name == super::WILDCARD {
        return Err("the user name * stands for everyone in ACLs; choose another".to_owned());
    }
    if name == "ANONYMOUS" {
        return Err("ANONYMOUS stands for clients without a login; choose another name".to_owned());
    }
    if name.contains(char::is_control) {
        return Err("the user name must not contain control characters".to_owned());
    }
    Ok(())
}

/// Checks a user's name as a person typed it. The principal form `User:NAME` is refused, because it
/// would name another user.
pub fn check_typed_user_name(text: &str) -> Result<(), String> {
    match text.strip_prefix("User:") {
        Some(name) => Err(format!("give the name without User:, as in {name:?}")),
        None => check_user_name(text),
    }
}

/// A SCRAM hash function. Discriminants are Kafka's wire numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name))
    }

    pub fn from_wire(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as i8 == code)
    }

    fn algorithms(self) -> (&'static digest::Algorithm, hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (&digest::SHA256, hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (&digest::SHA512, hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    /// The length of a salted password, and of each key.
    pub fn key_bytes(self) -> usize {
        self.algorithms().0.output_len()
    }

    /// RFC 5802's `SaltedPassword`. As in Kafka, the password is not normalised.
    pub fn salted_password(
        self,
        password: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Zeroizing<Vec<u8>> {
        let mut salted = Zeroizing::new(vec![0; self.key_bytes()]);
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(self.algorithms().2, iterations, salt, password, &mut salted);
        salted
    }
}

/// The secret from which all nodes derive fake salts for unknown users. A login then does not
/// reveal whether a user exists, except to someone who knows this key.
///
/// The key is random. If it were derived from a credential, an attacker could use the fake salts to
/// guess that password offline.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DecoyKey(pub [u8; 32]);

impl DecoyKey {
    pub fn generate() -> Self {
        Self(crate::random())
    }
}

impl fmt::Debug for DecoyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DecoyKey(..)")
    }
}

/// One user's verifier for one mechanism. The order of fields is the stored format.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    /// RFC 5802's `StoredKey`, with which the server verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// RFC 5802's `ServerKey`, with which the server proves its identity to the client.
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl ScramCredential {
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted: &[u8],
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        let (hash, mac, _) = mechanism.algorithms();
        let key = hmac::Key::new(mac, salted);
        let stored_key = digest::digest(hash, hmac::sign(&key, b"Client Key").as_ref());
        let server_key = hmac::sign(&key, b"Server Key").as_ref().to_vec();
        Self { salt, stored_key: stored_key.as_ref().to_vec(), server_key, iterations }
    }

    /// A credential with a random salt and the default iteration count.
    pub fn generate(mechanism: ScramMechanism, password: &str) -> Self {
        let salt = Self::random_salt();
        let iterations = *SCRAM_ITERATIONS.start();
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Self::from_salted_password(mechanism, &salted, salt, iterations)
    }

    pub fn random_salt() -> Vec<u8> {
        crate::random::<SALT_BYTES>().to_vec()
    }

    /// A password for a user who was given none.
    pub fn random_password() -> Secret {
        Secret::new(URL_SAFE_NO_PAD.encode(Self::random_salt()))
    }

    /// Checks a credential that a client sent.
    pub fn check(&self, mechanism: ScramMechanism) -> Result<(), String> {
        if !SCRAM_ITERATIONS.contains(&self.iterations) {
            let (min, max) = SCRAM_ITERATIONS.into_inner();
            return Err(format!("the iteration count must be from {min} to {max}"));
        }
        if !(1..=SALT_BYTES_MAX).contains(&self.salt.len()) {
            return Err(format!("the salt must have 1 to {SALT_BYTES_MAX} bytes"));
        }
        let bytes = mechanism.key_bytes();
        if self.stored_key.len() != bytes || self.server_key.len() != bytes {
            return Err(format!("{} needs keys of {bytes} bytes", mechanism.name()));
        }
        Ok(())
    }

    /// The stored key, the server key and the salt, concatenated for `CREDENTIAL_TAG`, a tagged
    /// field that Purlin adds to the Kafka protocol.
    pub fn export(&self) -> Vec<u8> {
        [&self.stored_key[..], &self.server_key, &self.salt].concat()
    }

    /// The inverse of [`Self::export`].
    pub fn import(mechanism: ScramMechanism, iterations: u32, bytes: &[u8]) -> Option<Self> {
        let (stored_key, rest) = bytes.split_at_checked(mechanism.key_bytes())?;
        let (server_key, salt) = rest.split_at_checked(mechanism.key_bytes())?;
        let stored_key = stored_key.to_vec();
        let server_key = server_key.to_vec();
        Some(Self { salt: salt.to_vec(), stored_key, server_key, iterations })
    }
}
