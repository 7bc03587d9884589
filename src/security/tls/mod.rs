//! TLS configurations from PEM files, and streams that may be encrypted.

mod acceptor;
mod client_verifier;
mod connector;
mod failure;
mod pem;
mod secret;
mod signature;
mod socket;
mod stream;
mod subject;
mod trust_store;
mod verifier;

pub(crate) use acceptor::{Acceptor, ClientAuth, ServerFiles};
pub(crate) use connector::client_config;
pub(crate) use failure::Failure;
pub(crate) use pem::{
    Error, certificates, key_pair, not_after, read_file, roots, system_trust, trust_store,
};
pub(crate) use secret::Secret;
pub(crate) use stream::{ReadHalf, Stream, WriteHalf, is_tls};
pub(crate) use subject::{MappingRules, subject};
pub(crate) use trust_store::TrustStore;
pub(crate) use verifier::{Anchor, verifier};

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use std::sync::{Arc, LazyLock};

/// The cryptography of every TLS configuration. It prefers AES-128-GCM, the cheapest suite.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.cipher_suites.sort_by_key(|suite| match suite.suite() {
            CipherSuite::TLS13_AES_128_GCM_SHA256 => 0,
            _ if suite.tls13().is_some() => 1,
            CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
            | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => 2,
            _ => 3,
        });
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}
