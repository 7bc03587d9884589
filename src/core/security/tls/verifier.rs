//! Verifies a server's certificate against a chosen kind of trust anchor. Handshake signatures are
//! always verified.

use super::trust_store::{Role, TrustStore};
use super::{provider, signature};
use aws_lc_rs::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// What a server's certificate must chain to.
#[derive(Debug)]
pub enum Anchor {
    /// The certificate must chain to one of these roots, by the rules of the Web PKI.
    Roots(Arc<RootCertStore>),
    /// The store must accept the certificate, by the rules of OpenSSL and Java.
    Trusted(TrustStore),
    /// The CA with this SHA-256 fingerprint, which the server sends in its chain.
    Pinned([u8; 32]),
    /// Accepts any certificate, for any name.
    Any,
}

/// A verifier of server certificates. With `checks_name`, the certificate must also match the host
/// name that the client connects to.
pub fn verifier(anchor: Anchor, checks_name: bool) -> Arc<dyn ServerCertVerifier> {
    let algorithms = provider().signature_verification_algorithms;
    Arc::new(Verifier { anchor, checks_name, algorithms })
}

#[derive(Debug)]
struct Verifier {
    anchor: Anchor,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let mut pinned = RootCertStore::empty();
        let roots = match &self.anchor {
            Anchor::Any => return Ok(ServerCertVerified::assertion()),
            Anchor::Roots(roots) => &**roots,
            Anchor::Trusted(store) => {
                // webpki cannot verify a certificate that is in the store itself, is of X.509
                // version 1, or is a CA. The store verifies those.
                if store.is_outside_web_pki(certificate) {
                    store.verify(certificate, chain, Role::Server, now)?;
                } else {
                    let parsed = ParsedCertificate::try_from(certificate)?;
                    let roots = store.roots();
                    let all = self.algorithms.all;
                    verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, all)?;
                }
                if self.checks_name {
                    store.verify_name(certificate, chain, name, now)?;
                }
                return Ok(ServerCertVerified::assertion());
            }
            Anchor::Pinned(pin) => {
                let pinned_ca =
                    chain.iter().find(|candidate| digest(&SHA256, candidate).as_ref() == pin);
                pinned.add(pinned_ca.ok_or(CertificateError::UnknownIssuer)?.clone())?;
                &pinned
            }
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, self.algorithms.all)?;
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = self.verify(certificate, chain, name, now);
        verified.map_err(|error| signature::explain(error, certificate, chain))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::tls13(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
