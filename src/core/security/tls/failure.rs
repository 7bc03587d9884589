//! Why a TLS handshake failed, for people and for metrics.

use super::signature::Unsupported;
use rustls::{AlertDescription as Alert, CertificateError as CertError};
use std::io;

/// A failed handshake, as one side sees it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The cause in one word, such as `expired`, for use as a metric label.
    pub reason: &'static str,
    /// The cause, and what the operator can do about it.
    pub message: String,
}

impl Failure {
    /// The reason of a connection that ended without a TLS error.
    pub const CLOSED: &str = "closed";

    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// Explains an I/O error, or returns `None` if TLS did not cause it. This also applies after
    /// the handshake, because a TLS 1.3 client learns only at its first read that its certificate
    /// was rejected.
    pub fn of(error: &io::Error) -> Option<Self> {
        Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
            rustls::Error::InvalidCertificate(error) => from_certificate_error(error),
            rustls::Error::AlertReceived(alert) => from_alert(*alert),
            rustls::Error::NoCertificatesPresented => {
                Self::new("no_certificate", "the peer sent no certificate, but one is required")
            }
            rustls::Error::InvalidMessage(_) => {
                Self::new("plaintext", "the peer does not speak TLS")
            }
            rustls::Error::PeerIncompatible(why) => Self::new(
                "protocol",
                format!("no TLS version or cipher in common ({why:?}); use TLS 1.2 or 1.3"),
            ),
            other => Self::new("protocol", format!("TLS error: {other}")),
        })
    }

    pub(super) fn from_handshake_error(error: &io::Error) -> Self {
        Self::of(error).unwrap_or_else(|| {
            Self::new(Self::CLOSED, "the peer closed the connection during the TLS handshake")
        })
    }
}

/// Formats a time for an error message.
pub(super) fn date(unix_seconds: impl TryInto<i64>) -> String {
    let time = unix_seconds.try_into().ok().and_then(|s| jiff::Timestamp::from_second(s).ok());
    time.map_or_else(|| "an invalid time".to_owned(), |time| time.to_string())
}

fn from_certificate_error(error: &CertError) -> Failure {
    // Errors of webpki are recognised by their debug text, because rustls wraps them without
    // exporting their type.
    let is_webpki_error = |name: &str| matches!(error, CertError::Other(other) if format!("{other:?}").contains(name));
    let unsupported = || {
        let problem = "or an intermediate one has an unsupported signature; reissue it with SHA-256, \
                       SHA-384 or SHA-512. RSA-PSS needs an ordinary RSA key, and a salt as long as \
                       the digest (-sigopt rsa_pss_saltlen:digest)";
        ("bad_certificate", problem.to_owned())
    };
    let (reason, problem) = match error {
        CertError::UnsupportedSignatureAlgorithmContext { .. }
        | CertError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => unsupported(),
        CertError::Other(other) if other.0.is::<Unsupported>() => unsupported(),
        CertError::ExpiredContext { not_after, .. } => {
            ("expired", format!("expired at {}; renew it", date(not_after.as_secs())))
        }
        CertError::Expired => ("expired", "has expired; renew it".to_owned()),
        CertError::NotValidYet | CertError::NotValidYetContext { .. } => {
            ("not_yet_valid", "is not valid yet; check the clocks".to_owned())
        }
        CertError::UnknownIssuer | CertError::BadSignature => (
            "unknown_ca",
            "is not signed by a trusted CA; check the CA file, and that the peer sends its \
             intermediate certificates"
                .to_owned(),
        ),
        CertError::NotValidForNameContext { expected, presented } => (
            "wrong_name",
            format!(
                "is not valid for {}: its subjectAltName has [{}]; connect by one of those names, \
                 or reissue it",
                expected.to_str(),
                presented.join(", ").replace('"', "").escape_debug()
            ),
        ),
        CertError::InvalidPurpose | CertError::InvalidPurposeContext { .. } => (
            "bad_certificate",
            "has the wrong extendedKeyUsage; clients need clientAuth, and servers serverAuth"
                .to_owned(),
        ),
        _ if is_webpki_error("UnsupportedCertVersion") => (
            "x509_v1",
            "is not X.509 version 3; reissue it with an extension: with `openssl x509 -req`, pass \
             -extfile with a subjectAltName line"
                .to_owned(),
        ),
        _ if is_webpki_error("CaUsedAsEndEntity") => (
            "bad_certificate",
            "is a CA certificate; issue one with basicConstraints=CA:FALSE".to_owned(),
        ),
        other => ("bad_certificate", format!("is invalid: {other}")),
    };
    Failure::new(reason, format!("the peer's certificate {problem}"))
}

fn from_alert(alert: Alert) -> Failure {
    let (reason, message) = match alert {
        Alert::CertificateExpired => {
            ("expired", "the peer rejected our certificate as expired; renew it".to_owned())
        }
        Alert::UnknownCA | Alert::DecryptError => {
            ("unknown_ca", "the peer does not trust the CA of our certificate".to_owned())
        }
        Alert::CertificateRequired => (
            "no_certificate",
            "the peer requires a client certificate; set ssl.certificate.location and \
             ssl.key.location"
                .to_owned(),
        ),
        Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnsupportedCertificate => (
            "bad_certificate",
            "the peer rejected our certificate; check its CA, host names, dates and signature \
             algorithm"
                .to_owned(),
        ),
        other => ("protocol", format!("the peer ended the TLS session with the alert {other:?}")),
    };
    Failure::new(reason, message)
}
