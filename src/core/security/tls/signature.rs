//! Verifies signatures with the key of any certificate, including those that webpki, the
//! certificate library of rustls, does not parse, such as X.509 version 1.

use super::provider;
use super::trust_store::parse;
use crate::limits::login::CHAIN_CERTIFICATES_MAX;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, OtherError};
use std::sync::Arc;
use x509_parser::asn1_rs::{Any, FromDer as _};
use x509_parser::certificate::X509Certificate;

/// The content of the field at `index` of a DER sequence.
fn field(sequence: &[u8], index: usize) -> Option<&[u8]> {
    let mut rest = Any::from_der(sequence).ok()?.1.data;
    for _ in 0..index {
        rest = Any::from_der(rest).ok()?.0;
    }
    Some(Any::from_der(rest).ok()?.1.data)
}

/// Whether `signature` is a valid signature of `message` by the key of `signer`.
fn verifies(
    signer: &X509Certificate<'_>,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    field(key.raw, 0) == Some(algorithm.public_key_alg_id().as_ref())
        && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
}

/// Whether the key of `issuer` has signed the certificate `child`, with one of `algorithms`.
pub(super) fn is_signed_by(
    child: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let signed = child.tbs_certificate.as_ref();
    let signature = &child.signature_value.data;
    algorithms.iter().any(|algorithm| {
        field(child.as_raw(), 1) == Some(algorithm.signature_alg_id().as_ref())
            && verifies(issuer, *algorithm, signed, signature)
    })
}

/// The error for a certificate chain that has a signature by an algorithm, or by a kind of key,
/// that cannot be verified.
#[derive(Debug, thiserror::Error)]
#[error("unsupported signature algorithm")]
pub(super) struct Unsupported;

/// Replaces the error with `Unsupported` if a signature algorithm caused it. Without that
/// replacement, the failure could not be told from that of an untrusted certificate.
pub(super) fn explain(
    error: rustls::Error,
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> rustls::Error {
    let supported = provider().signature_verification_algorithms.all;
    // A self-issued certificate is skipped, because the signature of a root is never verified.
    let is_unsupported = |certificate: X509Certificate<'_>| {
        let id = field(certificate.as_raw(), 1);
        certificate.subject().as_raw() != certificate.issuer().as_raw()
            && !supported.iter().any(|known| id == Some(known.signature_alg_id().as_ref()))
    };
    let rustls::Error::InvalidCertificate(cause) = &error else { return error };
    let is_cause = match cause {
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => true,
        CertificateError::UnknownIssuer => {
            let sent = std::iter::once(leaf).chain(chain).take(CHAIN_CERTIFICATES_MAX);
            sent.flat_map(parse).any(is_unsupported)
        }
        _ => false,
    };
    if is_cause { CertificateError::Other(OtherError(Arc::new(Unsupported))).into() } else { error }
}

/// Verifies the signature of a TLS 1.2 handshake.
pub(super) fn tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    if rustls::server::ParsedCertificate::try_from(certificate).is_ok() {
        return crypto::verify_tls12_signature(message, certificate, signed, supported);
    }
    let signer = parse(certificate)?;
    let of_scheme = supported.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
    if algorithms.any(|algorithm| verifies(&signer, *algorithm, message, signed.signature())) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Verifies the signature of a TLS 1.3 handshake.
pub(super) fn tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    if rustls::server::ParsedCertificate::try_from(certificate).is_ok() {
        return crypto::verify_tls13_signature(message, certificate, signed, supported);
    }
    let signer = parse(certificate)?;
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    crypto::verify_tls13_signature_with_raw_key(message, &key, signed, supported)
}
