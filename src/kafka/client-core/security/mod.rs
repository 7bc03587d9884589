//! How a client encrypts its connections and logs in.

mod jaas;
mod java;
mod settings;

pub use settings::expanded;

use super::{Address, Error};
use futures::future::BoxFuture;
use purlin_security::login::{
    ClientCredentials, Credentials, Location, Mechanism, Protocol, TokenSource,
};
use purlin_security::tls::{self, Pipe, Secret};
use rustls::ClientConfig;
use settings::Settings;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// TLS and SASL settings, for [`Cluster::connect_with`](super::Cluster::connect_with). The default
/// is plaintext without a login. Cheap to clone; `Debug` shows no secrets.
///
/// ```no_run
/// use purlin_client::{Cluster, ClusterOptions, Security};
///
/// # async fn connect() -> Result<(), purlin_client::Error> {
/// let security = Security::from_properties([
///     ("security.protocol", "SASL_SSL"),
///     ("ssl.ca.location", "ca.pem"),
///     ("sasl.mechanism", "SCRAM-SHA-256"),
///     ("sasl.username", "orders"),
///     ("sasl.password", "${env:ORDERS_PASSWORD}"),
/// ])?;
/// let cluster = Cluster::connect_with(ClusterOptions::default(), security).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Security(Arc<Inner>);

/// The parsed settings, with the TLS config and the credentials that were built from them.
#[derive(Default)]
struct Inner {
    protocol: Protocol,
    settings: Settings,
    tls: Option<Arc<ClientConfig>>,
    credentials: Option<Credentials>,
    /// If set, it opens every connection, in place of TCP.
    dialer: Option<Box<dyn Dialer>>,
}

/// Opens in-process connections, for a client that runs inside a Purlin node and sends requests on
/// behalf of one of the node's own callers.
pub trait Dialer: Send + Sync {
    fn dial<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, std::io::Result<Pipe>>;
}

/// Creates settings that open every connection through `dialer`, without TLS or a login.
pub fn delegated(dialer: Box<dyn Dialer>) -> Security {
    Security(Arc::new(Inner { dialer: Some(dialer), ..Inner::default() }))
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("protocol", &self.0.protocol)
            .field("mechanism", &self.credentials().map(Credentials::mechanism))
            .finish_non_exhaustive()
    }
}

impl Security {
    /// Builds the settings from librdkafka's or Java's keys, and reads the files that they name. A
    /// later key overrides an earlier one. A value of the form `${env:NAME}` or `${file:PATH}` is
    /// replaced by that variable or file.
    ///
    /// # Errors
    /// [`Error::Settings`] for an unknown key, a bad value, or a file that cannot be used.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, Error> {
        Self::build(Settings::with_expansion(), properties)
    }

    fn build<K: AsRef<str>, V: AsRef<str>>(
        mut settings: Settings,
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, Error> {
        for (key, value) in properties {
            settings.set(key.as_ref(), value.as_ref()).map_err(Error::Settings)?;
        }
        Inner::new(settings).map(|inner| Self(Arc::new(inner))).map_err(Error::Settings)
    }

    /// Whether `key` is a security setting rather than one of a producer or consumer.
    #[must_use]
    pub fn is_key(key: &str) -> bool {
        settings::is_key(key)
    }

    pub(super) fn dialer(&self) -> Option<&dyn Dialer> {
        self.0.dialer.as_deref()
    }

    pub(super) fn tls(&self) -> Option<&Arc<ClientConfig>> {
        self.0.tls.as_ref()
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl Security {
    /// Like [`Self::from_properties`], for untrusted values: it expands no variables or files.
    pub fn from_literals<K: AsRef<str>, V: AsRef<str>>(
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, Error> {
        Self::build(Settings::default(), properties)
    }

    /// librdkafka's keys that this client reads.
    pub fn keys() -> impl Iterator<Item = &'static str> {
        settings::KEYS.into_iter()
    }

    /// The settings under librdkafka's keys, secrets included.
    pub fn properties(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.settings.iter()
    }

    /// The settings as lines of a Java client's properties file, secrets included. `others` are the
    /// client's settings that do not concern security.
    pub fn to_java(&self, others: &[(String, String)]) -> Result<String, String> {
        java::render(&self.0, others)
    }

    pub fn credentials(&self) -> Option<&Credentials> {
        self.0.credentials.as_ref()
    }
}

impl Inner {
    fn new(settings: Settings) -> Result<Self, String> {
        let protocol = match settings.get("security.protocol") {
            Some(name) => Protocol::from_name(name)
                .ok_or_else(|| format!("security.protocol is {name:?}; {}", Protocol::EXPECTED))?,
            // Any other security setting without a protocol is an error, or the client would
            // silently ignore it and connect in plaintext.
            None => match settings.iter().next() {
                Some((key, _)) => {
                    return Err(format!(
                        "{key} is set, but security.protocol is not; {}",
                        Protocol::EXPECTED
                    ));
                }
                None => Protocol::Plaintext,
            },
        };
        let tls = protocol.has_tls().then(|| tls_config(&settings)).transpose()?;
        let credentials = protocol.has_sasl().then(|| credentials(&settings)).transpose()?;
        Ok(Self { protocol, settings, tls, credentials, dialer: None })
    }
}

/// PEM text, and the file or key that it came from.
type Pem = (Zeroizing<Vec<u8>>, String);

/// The value of `ssl.<kind>.pem`, or the file of `ssl.<kind>.location`.
fn pem(settings: &Settings, kind: &str) -> Result<Option<Pem>, String> {
    let inline = format!("ssl.{kind}.pem");
    let location = format!("ssl.{kind}.location");
    if let Some(text) = settings.get(&inline) {
        return Ok(Some((Zeroizing::new(settings::unfold_pem(text).into_bytes()), inline)));
    }
    let Some(path) = settings.get(&location).filter(|path| *path != "probe") else {
        return Ok(None);
    };
    let bytes = tls::read_file(Path::new(path)).map_err(|error| format!("{location}: {error}"))?;
    Ok(Some((bytes, path.to_owned())))
}

/// Whether the broker's certificate must match its host name.
fn verifies_host_name(settings: &Settings) -> Result<bool, String> {
    match settings.get("ssl.endpoint.identification.algorithm") {
        Some(name) if name.eq_ignore_ascii_case("none") => Ok(false),
        Some(name) if !name.eq_ignore_ascii_case("https") => {
            Err("ssl.endpoint.identification.algorithm must be https or none".to_owned())
        }
        _ => Ok(true),
    }
}

fn tls_config(settings: &Settings) -> Result<Arc<ClientConfig>, String> {
    let text = |error: tls::Error| error.to_string();
    let roots = match pem(settings, "ca")? {
        Some((pem, source)) => tls::trust_store(&pem, &source).map_err(text)?,
        None => tls::system_trust(),
    };
    let identity = match (pem(settings, "certificate")?, pem(settings, "key")?) {
        (Some((chain, source)), key) => {
            let key = key.as_ref().map_or(&chain, |(key, _)| key);
            Some(tls::key_pair(&chain, key, &source).map_err(text)?)
        }
        (None, Some(_)) => return Err("a private key needs ssl.certificate.location".to_owned()),
        (None, None) => None,
    };
    tls::client_config(roots, identity, verifies_host_name(settings)?).map_err(text)
}

fn credentials(settings: &Settings) -> Result<Credentials, String> {
    let name = settings.get("sasl.mechanism");
    let name = name.ok_or_else(|| format!("sasl.mechanism is not set; {}", Mechanism::EXPECTED))?;
    let mechanism = Mechanism::from_name(name)
        .ok_or_else(|| format!("sasl.mechanism is {name:?}; {}", Mechanism::EXPECTED))?;
    let required = |key: &str| settings.get(key).ok_or_else(|| format!("{name} needs {key}"));
    let login = || {
        Ok::<_, String>((
            required("sasl.username")?.to_owned(),
            Secret::new(required("sasl.password")?),
        ))
    };
    match mechanism {
        Mechanism::Scram(mechanism) => {
            login().map(|(user, password)| Credentials::Scram { mechanism, user, password })
        }
        Mechanism::Plain => login().map(|(user, password)| Credentials::Plain { user, password }),
        Mechanism::OAuthBearer => {
            const URL: &str = "sasl.oauthbearer.token.endpoint.url";
            let source = match settings.get("sasl.oauthbearer.token") {
                Some(token) => TokenSource::Fixed(Secret::new(token)),
                None => match Location::parse(required(URL)?)
                    .map_err(|why| format!("{URL}: {why}"))?
                {
                    Location::File(path) => TokenSource::File(path),
                    Location::Url(url) => TokenSource::Provider(Arc::new(ClientCredentials::new(
                        url,
                        settings.get("https.ca.location").map(PathBuf::from),
                        (
                            required("sasl.oauthbearer.client.id")?,
                            required("sasl.oauthbearer.client.secret")?,
                        ),
                        settings.get("sasl.oauthbearer.scope").map(str::to_owned),
                    ))),
                },
            };
            let pairs = settings.get("sasl.oauthbearer.extensions").into_iter();
            let extensions: Vec<String> =
                pairs.flat_map(|list| list.split(',')).map(|pair| pair.trim().to_owned()).collect();
            if extensions.iter().any(|pair| !pair.contains('=') || pair.contains(char::is_control))
            {
                return Err("write sasl.oauthbearer.extensions as KEY=VALUE,KEY=VALUE".to_owned());
            }
            Ok(Credentials::Token { source, extensions })
        }
    }
}
