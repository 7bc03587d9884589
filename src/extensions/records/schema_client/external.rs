//! The settings for a schema registry outside the cluster. They use the same keys as Confluent's
//! clients.

use super::Error;
use purlin_client_core::security::expanded;
use purlin_security::tls::Secret;
use std::fmt;
use std::path::PathBuf;

/// Where another registry is, and how to log in to it.
#[derive(Clone, Default)]
pub struct ExternalSettings {
    /// Its nodes, separated by commas: `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`.
    pub urls: String,
    /// The login for basic authentication, as `USER:PASSWORD`.
    pub user_info: Option<Secret>,
    /// A bearer token.
    pub token: Option<Secret>,
    /// A file of CA certificates that replace the system's trusted ones.
    pub ca: Option<PathBuf>,
    /// The file of the client's TLS certificate.
    pub certificate: Option<PathBuf>,
    /// The file of that certificate's private key.
    pub key: Option<PathBuf>,
}

/// Prints no field, because a URL may hold a password.
impl fmt::Debug for ExternalSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalSettings").finish_non_exhaustive()
    }
}

/// The setting that a key names.
enum Property {
    Url,
    UserInfo,
    Token,
    Ca,
    Certificate,
    PrivateKey,
    /// The `credentials.source` keys, which tell a Java client where the login is. They are
    /// accepted and ignored, because the other keys imply that.
    LoginSource,
}

impl Property {
    fn parse(key: &str) -> Option<Self> {
        let prefixed = key.strip_prefix("schema.registry.");
        Some(match (prefixed.unwrap_or(key), prefixed.is_some()) {
            ("basic.auth.user.info", _) => Self::UserInfo,
            ("bearer.auth.token", _) => Self::Token,
            ("basic.auth.credentials.source" | "bearer.auth.credentials.source", _) => {
                Self::LoginSource
            }
            ("url", true) => Self::Url,
            ("ssl.ca.location", true) => Self::Ca,
            ("ssl.certificate.location", true) => Self::Certificate,
            ("ssl.key.location", true) => Self::PrivateKey,
            _ => return None,
        })
    }
}

impl ExternalSettings {
    /// Whether `key` names one of these settings.
    pub fn is_key(key: &str) -> bool {
        Property::parse(key).is_some()
    }

    /// Applies a setting, and returns whether its key is known. The value may be `${env:NAME}` or
    /// `${file:PATH}`.
    pub fn set(&mut self, key: &str, value: &str) -> Result<bool, Error> {
        let Some(known) = Property::parse(key) else { return Ok(false) };
        let value = expanded(value).map_err(|why| Error::Settings(format!("{key}: {why}")))?;
        let value = Some(value).filter(|value| !value.expose().is_empty());
        let path = || value.as_ref().map(|path| PathBuf::from(path.expose()));
        match known {
            // Java's `Properties.store` escapes colons.
            Property::Url => self.urls = value.unwrap_or_default().expose().replace("\\:", ":"),
            Property::UserInfo => self.user_info = value,
            Property::Token => self.token = value,
            Property::Ca => self.ca = path(),
            Property::Certificate => self.certificate = path(),
            Property::PrivateKey => self.key = path(),
            Property::LoginSource => {}
        }
        Ok(true)
    }
}
