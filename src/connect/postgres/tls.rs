//! TLS to the database, with the meanings that libpq gives to `sslmode`.

use crate::connect::error::Error;
use crate::security::tls::{self, Anchor, TrustStore};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::sync::Arc;
use tokio_postgres_rustls::MakeRustlsConnect;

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

/// Trusts the certificates in `root_file`, or else the system's.
pub(super) fn connector(
    mode: Mode,
    root_file: Option<&str>,
    is_direct: bool,
) -> Result<MakeRustlsConnect, Error> {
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
    Ok(MakeRustlsConnect::new(config))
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
