//! A trust store with the rules of OpenSSL and Java, which accept more than the Web PKI does.
//!
//! webpki, the certificate library of rustls, verifies every ordinary certificate. This module adds
//! the ones that it refuses by design: a certificate that is itself in the store, X.509 version 1,
//! and a CA certificate as the leaf. It does not evaluate name constraints, so it refuses such
//! certificates from a CA that has name constraints.

use super::provider;
use super::signature::is_signed_by;
use crate::limits::login::CHAIN_CERTIFICATES_MAX;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::x509::X509Version;

/// The side of a connection that a certificate identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Server,
    Client,
}

/// Trusted CAs, and certificates that are trusted by themselves.
#[derive(Debug)]
pub struct TrustStore {
    /// Every certificate in the store. `roots` has the same ones in the form that webpki needs.
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

pub(super) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, CertificateError> {
    match x509_parser::parse_x509_certificate(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(CertificateError::BadEncoding),
    }
}

impl TrustStore {
    /// Skips certificates that do not parse.
    pub fn new(mut certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        certificates.retain(|certificate| roots.add(certificate.clone()).is_ok());
        Self { certificates, roots }
    }

    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// Every certificate, as a trust anchor.
    pub(super) fn roots(&self) -> &RootCertStore {
        &self.roots
    }

    /// The anchors that may issue client certificates, which are only the CAs. Otherwise a client
    /// whose own certificate is in the store could issue one for any user.
    pub(super) fn authorities(&self) -> RootCertStore {
        let issuers = self
            .certificates
            .iter()
            .filter(|candidate| parse(candidate).is_ok_and(|candidate| may_issue(&candidate)));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(issuers.cloned());
        roots
    }

    /// Whether this module must verify the certificate in place of webpki: it is in the store
    /// itself, is of X.509 version 1, or is a CA.
    pub(super) fn is_outside_web_pki(&self, leaf: &CertificateDer<'_>) -> bool {
        self.contains_certificate(leaf)
            || parse(leaf).is_ok_and(|leaf| leaf.version() == X509Version::V1 || leaf.is_ca())
    }

    fn contains_certificate(&self, leaf: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|listed| listed.as_ref() == leaf.as_ref())
    }

    /// Accepts a leaf that is in the store, or that `chain` links to a CA in the store.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let mut child = parse(leaf)?;
        check_validity_and_purpose(&child, role, now)?;
        if self.contains_certificate(leaf) {
            return Ok(());
        }
        let roots: Vec<_> = self.certificates.iter().flat_map(parse).filter(may_issue).collect();
        let mut unused: Vec<_> =
            chain.iter().take(CHAIN_CERTIFICATES_MAX).flat_map(parse).collect();
        let mut depth = 0;
        while !roots.iter().any(|root| has_issued(root, &child, depth)) {
            let issuer = unused
                .iter()
                .position(|candidate| candidate.is_ca() && has_issued(candidate, &child, depth));
            child = unused.swap_remove(issuer.ok_or(CertificateError::UnknownIssuer)?);
            check_validity_and_purpose(&child, role, now)?;
            depth += 1;
        }
        Ok(())
    }

    /// Checks the names of a server whose chain was verified. As in OpenSSL and Java, the common
    /// name counts if there is no alternative name of the same type.
    pub(super) fn verify_name(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let checked = check_name(leaf, name);
        // webpki does not apply name constraints to a common name, so a CA that is limited to some
        // domains could name any host there. The chain must therefore also pass `verify`, which
        // refuses CAs that have name constraints.
        if checked.is_err()
            && common_name_matches(leaf, name)
            && self.verify(leaf, chain, Role::Server, now).is_ok()
        {
            return Ok(());
        }
        checked
    }
}

/// Checks that one of the certificate's subject alternative names matches the host `name`.
pub(super) fn check_name(
    leaf: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), rustls::Error> {
    let Ok(parsed) = ParsedCertificate::try_from(leaf) else {
        let expected = name.to_owned();
        let presented = Vec::new();
        return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
    };
    rustls::client::verify_server_name(&parsed, name)
}

/// Whether the certificate's common name matches the host `name`. It is false if the certificate
/// has alternative names that take precedence.
pub(super) fn common_name_matches(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let Ok(leaf) = parse(leaf) else { return false };
    let Ok(alternatives) = leaf.subject_alternative_name() else { return false };
    let is_dns = matches!(name, ServerName::DnsName(_));
    let overrides = |other: &GeneralName<'_>| match other {
        GeneralName::DNSName(_) => true,
        GeneralName::IPAddress(_) => !is_dns,
        _ => false,
    };
    if alternatives.is_some_and(|names| names.value.general_names.iter().any(overrides)) {
        return false;
    }
    let host = name.to_str();
    let common =
        leaf.subject().iter_common_name().last().and_then(|attribute| attribute.as_str().ok());
    common.is_some_and(|common| match (common.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            is_dns && domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        _ => common.eq_ignore_ascii_case(&host),
    })
}

/// Whether a certificate in the store may issue others. An X.509 version 1 certificate has no field
/// that marks a CA, so it counts as a CA if it is self-signed, as in OpenSSL.
fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() == X509Version::V1 {
        return certificate.subject().as_raw() == certificate.issuer().as_raw();
    }
    match (certificate.basic_constraints(), certificate.key_usage()) {
        (Ok(Some(constraints)), _) => constraints.value.ca,
        (Ok(None), Ok(Some(usage))) => usage.value.key_cert_sign(),
        _ => false,
    }
}

/// Whether `issuer` signed `child`, and was allowed to. `depth` counts the CAs between `issuer` and
/// the leaf.
fn has_issued(issuer: &X509Certificate<'_>, child: &X509Certificate<'_>, depth: u32) -> bool {
    let permits = |extension: &ParsedExtension<'_>| match extension {
        ParsedExtension::BasicConstraints(constraints) => {
            constraints.path_len_constraint.is_none_or(|path_len_max| depth <= path_len_max)
        }
        ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        _ => true,
    };
    issuer.subject().as_raw() == child.issuer().as_raw()
        && issuer.extensions().iter().all(|extension| permits(extension.parsed_extension()))
        && is_signed_by(child, issuer, provider().signature_verification_algorithms.all)
}

/// Checks the dates, the purpose, and that there is no unknown critical extension.
fn check_validity_and_purpose(
    certificate: &X509Certificate<'_>,
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    let now_s = now.as_secs().cast_signed();
    if now_s < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now_s > validity.not_after.timestamp() {
        let end =
            std::time::Duration::from_secs(validity.not_after.timestamp().max(0).cast_unsigned());
        let not_after = UnixTime::since_unix_epoch(end);
        return Err(CertificateError::ExpiredContext { time: now, not_after });
    }
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let has_role =
                    if role == Role::Server { usage.server_auth } else { usage.client_auth };
                if !has_role && !usage.any {
                    return Err(CertificateError::InvalidPurpose);
                }
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}
