//! TLS to the database, with the meanings that libpq gives to `sslmode`.

use crate::error::Error;
use aws_lc_rs::digest;
use purlin_security::tls::{self, Anchor, TrustStore};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::sync::Arc;
use tokio_postgres::tls::ChannelBinding;
use tokio_rustls::TlsConnector;
use x509_parser::oid_registry as oids;

/// The value of `sslmode`, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Mode {
    /// The mode of that name.
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::Disable, Self::Prefer, Self::Require, Self::VerifyCa, Self::VerifyFull]
            .into_iter()
            .find(|mode| mode.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }
}

/// Builds a TLS connector. If `mode` verifies the server, it trusts the certificates in
/// `root_file`, or else the system's. `is_direct` stands for `sslnegotiation=direct`, which
/// requires ALPN.
pub(super) fn connector(
    mode: Mode,
    root_file: Option<&str>,
    is_direct: bool,
) -> Result<TlsConnector, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let anchor =
        if mode >= Mode::VerifyCa { Anchor::Trusted(roots(root_file)?) } else { Anchor::Any };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Fatal(format!("cannot set up TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(tls::verifier(anchor, mode == Mode::VerifyFull))
        .with_no_client_auth();
    if is_direct {
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(Arc::new(config).into())
}

/// Ties the login to the server's certificate: RFC 5929's `tls-server-end-point`.
pub(super) fn channel_binding(certificate: &[u8]) -> Option<ChannelBinding> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    // The binding uses the hash function of the certificate's signature algorithm, except that
    // SHA-256 replaces SHA-1.
    let hashes = [
        (oids::OID_PKCS1_SHA1WITHRSA, &digest::SHA256),
        (oids::OID_PKCS1_SHA256WITHRSA, &digest::SHA256),
        (oids::OID_SIG_ECDSA_WITH_SHA256, &digest::SHA256),
        (oids::OID_PKCS1_SHA384WITHRSA, &digest::SHA384),
        (oids::OID_SIG_ECDSA_WITH_SHA384, &digest::SHA384),
        (oids::OID_PKCS1_SHA512WITHRSA, &digest::SHA512),
        (oids::OID_SIG_ECDSA_WITH_SHA512, &digest::SHA512),
    ];
    let (_, hash) = hashes.iter().find(|(oid, _)| *oid == parsed.signature_algorithm.algorithm)?;
    Some(ChannelBinding::tls_server_end_point(digest::digest(hash, certificate).as_ref().to_vec()))
}

fn roots(file: Option<&str>) -> Result<TrustStore, Error> {
    let certificates = match file {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| Error::Fatal(format!("cannot read sslrootcert {path}: {error}")))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let roots = TrustStore::new(certificates);
    if roots.is_empty() {
        return Err(Error::Fatal(format!(
            "no certificate in {}; set sslrootcert in the URL to the PEM file of the server's CA",
            file.unwrap_or("the system's trust store")
        )));
    }
    Ok(roots)
}
