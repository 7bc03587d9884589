//! Verifies the client certificates of a listener.

use super::trust_store::{Role, TrustStore};
use super::{provider, signature};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    /// The certificates that the listener trusts.
    store: TrustStore,
    /// rustls's verifier for ordinary certificates, which is absent if the store has no CA.
    web_pki: Option<Arc<dyn ClientCertVerifier>>,
    /// The acceptable issuers, which the server lists when it asks for a certificate. Java clients
    /// offer only a certificate from one of them.
    issuers: Vec<DistinguishedName>,
    /// Whether a client without a certificate is refused.
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(super) fn new(store: TrustStore, is_mandatory: bool) -> Self {
        let builder =
            WebPkiClientVerifier::builder_with_provider(store.authorities().into(), provider());
        Self {
            web_pki: builder.build().ok(),
            issuers: store.roots().subjects(),
            store,
            is_mandatory,
            algorithms: provider().signature_verification_algorithms,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        // webpki cannot verify a certificate that is in the store itself, is of X.509 version 1, or
        // is a CA. The store verifies those.
        let verified = if self.store.is_outside_web_pki(certificate) {
            let verified = self.store.verify(certificate, chain, Role::Client, now);
            verified.map(|()| ClientCertVerified::assertion()).map_err(rustls::Error::from)
        } else {
            let web_pki = self.web_pki.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            web_pki.verify_client_cert(certificate, chain, now)
        };
        verified.map_err(|error| signature::explain(error, certificate, chain))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::tls12(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::tls13(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
