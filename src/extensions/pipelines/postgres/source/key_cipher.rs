//! Encrypts the primary key at which the PostgreSQL source resumes an interrupted snapshot. That
//! key is a row's data, and the source's position is stored in the cluster, where users without
//! access to that data can read it.
//!
//! The secret is the server's system identifier, which only a user with a database login can read.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use purlin_base::env::rng;
use std::num::NonZeroU32;

/// The PBKDF2 iterations. The identifier is only a time in microseconds and a process id, so each
/// guess must be costly.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(50_000).expect("invariant: it is not zero");

pub(super) struct KeyCipher(LessSafeKey);

impl KeyCipher {
    /// Derives the cipher's key. The salt is `generation`, the random name that the source chose
    /// when it started anew.
    pub(super) fn new(system_identifier: &str, generation: &str) -> Self {
        let mut key = [0; 32];
        let salt = generation.as_bytes();
        let secret = system_identifier.as_bytes();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, secret, &mut key);
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("invariant: the key has 32 bytes");
        Self(LessSafeKey::new(key))
    }

    /// Encrypts `key`. Returns a random nonce and the ciphertext, in base64.
    pub(super) fn encrypt(&self, key: &[String]) -> String {
        let mut data = serde_json::to_vec(key).expect("invariant: strings are JSON");
        let random = rng::id_bytes();
        let nonce: [u8; NONCE_LEN] = std::array::from_fn(|index| random[index]);
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut data)
            .expect("invariant: a key is shorter than the cipher's limit");
        BASE64.encode([&nonce[..], &data].concat())
    }

    /// Decrypts a key. Returns `None` if it is malformed, or was encrypted with another server's
    /// identifier.
    pub(super) fn decrypt(&self, sealed: &str) -> Option<Vec<String>> {
        let mut data = BASE64.decode(sealed).ok()?;
        let (nonce, data) = data.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        serde_json::from_slice(self.0.open_in_place(nonce, Aad::empty(), data).ok()?).ok()
    }
}
