//! TLS configurations from PEM files, and streams that may be encrypted.

mod acceptor;
mod client_verifier;
mod connector;
mod failure;
mod pem;
mod pipe;
mod secret;
mod signature;
mod socket;
mod stream;
mod subject;
mod trust_store;
mod verifier;

pub use acceptor::Acceptor;
pub use acceptor::ClientAuth;
pub use acceptor::ServerFiles;
pub use connector::client_config;
pub use failure::Failure;
pub use pem::Error;
pub use pem::certificates;
pub use pem::key_pair;
pub use pem::not_after;
pub use pem::read_file;
pub(crate) use pem::roots;
pub use pem::system_trust;
pub use pem::trust_store;
pub use pipe::{Pipe, PipeReader, PipeWriter};
pub use secret::Secret;
pub use stream::ReadHalf;
pub use stream::Stream;
pub use stream::WriteHalf;
pub use stream::is_tls;
pub use subject::MappingRules;
pub use subject::subject;
pub use trust_store::TrustStore;
pub use verifier::Anchor;
pub use verifier::verifier;

use purlin_base::ordered::SortDyn as _;
use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;
use std::sync::{Arc, LazyLock};

/// The cryptography of every TLS configuration. It prefers AES-128-GCM, the cheapest suite.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.cipher_suites.sort_dyn_by_key(|suite| match suite.suite() {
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
