//! Certificates and keys from PEM text, with errors that explain the common mistakes.

use super::TrustStore;
use crate::limits::login::SECURITY_FILE_BYTES_MAX;
use purlin_base::encoding::without_bom;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use zeroize::Zeroizing;

/// A file or setting that cannot be used. The message never quotes the content, which may be a
/// secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {source_name}: {reason}")]
pub struct Error {
    /// The name of the file or setting.
    source_name: String,
    reason: String,
}

impl Error {
    pub(crate) fn new(source: impl fmt::Display, reason: impl fmt::Display) -> Self {
        Self { source_name: source.to_string(), reason: reason.to_string() }
    }
}

/// Reads a small file that may hold a secret.
pub fn read_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, Error> {
    let unreadable = |error| Error::new(path.display(), error);
    let file = std::fs::File::open(path).map_err(unreadable)?;
    // The buffer starts large, because growing it would leave copies of a key in freed memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(16 * 1024));
    file.take(SECURITY_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > SECURITY_FILE_BYTES_MAX {
        let reason = format!("it is larger than the limit of {SECURITY_FILE_BYTES_MAX} bytes");
        return Err(Error::new(path.display(), reason));
    }
    Ok(bytes)
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Explains why `bytes` holds no PEM block with the label `block`, such as `CERTIFICATE`.
fn explain_missing_block(bytes: &[u8], block: &str) -> String {
    match bytes {
        [] => "it is empty".to_owned(),
        [0xfe, 0xed, 0xfe, 0xed, ..] => "it is a Java keystore, but PEM is needed; convert it \
             with `keytool -importkeystore -deststoretype PKCS12` and `openssl pkcs12 -nodes`"
            .to_owned(),
        [0x30, 0x80..=0x84, ..] => "it is PKCS #12 or DER, but PEM is needed; convert it with \
             `openssl pkcs12 -nodes -in FILE` or `openssl x509 -inform DER -in FILE`"
            .to_owned(),
        _ => format!("it has no PEM block `-----BEGIN {block}-----`"),
    }
}

/// Decodes the certificates in `pem`, and fails if there is none. Here and below, `source` names
/// the file or setting for error messages.
pub fn certificates(pem: &[u8], source: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let decoded: Vec<_> = CertificateDer::pem_slice_iter(without_bom(pem))
        .collect::<Result<_, _>>()
        .map_err(|_| Error::new(source, "a PEM block is truncated or malformed"))?;
    if decoded.is_empty() {
        return Err(Error::new(source, explain_missing_block(pem, "CERTIFICATE")));
    }
    Ok(decoded)
}

/// A certificate chain, leaf first, with the leaf's private key.
pub fn key_pair(
    chain_pem: &[u8],
    key_pem: &[u8],
    source: &str,
) -> Result<Arc<CertifiedKey>, Error> {
    let invalid = |reason: &str| Error::new(source, reason);
    let chain = certificates(chain_pem, source)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&chain[0])
        .map_err(|_| invalid("the first certificate is not valid X.509"))?;
    if contains(key_pem, "ENCRYPTED PRIVATE KEY") || contains(key_pem, "Proc-Type: 4,ENCRYPTED") {
        return Err(invalid(
            "the private key is encrypted; decrypt it with `openssl pkey -in FILE`, and protect \
             it with mode 0600",
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(without_bom(key_pem)).map_err(|_| {
        let reason = explain_missing_block(key_pem, "PRIVATE KEY");
        invalid(&format!("{reason}; a key in a separate file goes in ssl.key.location"))
    })?;
    let key = super::provider().key_provider.load_private_key(key).map_err(|error| {
        invalid(&format!("{error}; keys must be RSA of at least 2048 bits, ECDSA or Ed25519"))
    })?;
    // The private key is checked against the certificate here, because rustls does that only for
    // X.509 version 3.
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(invalid(
            "the private key does not match the first certificate; the chain must begin with the \
             key's own certificate",
        ));
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// The certificates in `pem`, as trust anchors.
pub(crate) fn roots(pem: &[u8], source: &str) -> Result<RootCertStore, Error> {
    let mut store = RootCertStore::empty();
    match store.add_parsable_certificates(certificates(pem, source)?) {
        (0, _) => Err(Error::new(source, "none of its certificates is valid X.509")),
        _ => Ok(store),
    }
}

/// The certificates in `pem`, as a trust store.
pub fn trust_store(pem: &[u8], source: &str) -> Result<TrustStore, Error> {
    let store = TrustStore::new(certificates(pem, source)?);
    if store.is_empty() {
        return Err(Error::new(source, "none of its certificates is valid X.509"));
    }
    Ok(store)
}

/// The operating system's trusted certificates, or those of `SSL_CERT_FILE`. There may be none.
pub fn system_trust() -> TrustStore {
    TrustStore::new(rustls_native_certs::load_native_certs().certs)
}

/// When a certificate expires, in seconds since 1970.
pub fn not_after(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}
