//! The server side of TLS, from files that may change while the node runs.

use super::client_verifier::ClientVerifier;
use super::pem::{self, Error};
use super::provider;
use super::trust_store::{check_name, common_name_matches};
use aws_lc_rs::digest;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use std::path::PathBuf;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Kafka's `ssl.client.auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    /// A client without a certificate is anonymous.
    Requested,
    Required,
}

/// The PEM files of a TLS port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerFiles {
    /// The chain, leaf first.
    pub certificate: PathBuf,
    /// The private key, which may be in the certificate's file.
    pub key: PathBuf,
    /// The CAs of client certificates, or those certificates themselves.
    pub ca: Option<PathBuf>,
    pub client_auth: ClientAuth,
}

/// The current TLS configuration of a port.
#[derive(Debug)]
pub struct Acceptor {
    name: String,
    files: ServerFiles,
    loaded: Mutex<LoadedConfig>,
}

#[derive(Debug)]
struct LoadedConfig {
    config: Arc<ServerConfig>,
    leaf: CertificateDer<'static>,
    /// A digest of the files' content, by which a reload notices a change.
    digest: Vec<u8>,
    /// The last reload's error, and how often in a row it occurred.
    failure: Option<(Error, u32)>,
}

struct PemContents {
    chain: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
    ca: Option<Zeroizing<Vec<u8>>>,
}

impl Acceptor {
    /// Reads the files. `name` identifies the port in logs and metrics.
    pub fn load(name: &str, files: ServerFiles) -> Result<Self, Error> {
        let loaded = files.build_config(&files.read()?)?;
        report_expiry(name, &loaded.leaf);
        Ok(Self { name: name.to_owned(), files, loaded: Mutex::new(loaded) })
    }

    /// The configuration for the next handshake.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded.lock().config)
    }

    /// Whether a client that connects to `host` would accept the certificate's names.
    pub fn is_valid_for(&self, host: &str) -> bool {
        let leaf = self.loaded.lock().leaf.clone();
        ServerName::try_from(host)
            .is_ok_and(|name| check_name(&leaf, &name).is_ok() || common_name_matches(&leaf, &name))
    }

    /// Reloads the PEM files if their content has changed. Files that cannot be used leave the
    /// configuration as it is. This blocks on the disk.
    pub fn refresh(&self) {
        let digest = self.loaded.lock().digest.clone();
        let changed = self.files.read().and_then(|content| {
            (content.digest() != digest).then(|| self.files.build_config(&content)).transpose()
        });
        let mut loaded = self.loaded.lock();
        match changed {
            Ok(None) => loaded.failure = None,
            Ok(Some(new)) => {
                purlin_base::info!(listener = self.name, "TLS certificates reloaded");
                report_expiry(&self.name, &new.leaf);
                *loaded = new;
            }
            Err(error) => {
                let earlier = loaded.failure.take().filter(|(earlier, _)| *earlier == error);
                let repeat_count =
                    earlier.map_or(1, |(_, repeat_count)| repeat_count.saturating_add(1));
                // An error is logged only on its second occurrence in a row. The first may come
                // from reading between the replacement of the certificate and that of its key.
                if repeat_count == 2 {
                    purlin_base::error!(
                        listener = self.name,
                        "{error}; keeping the loaded certificates"
                    );
                }
                loaded.failure = Some((error, repeat_count));
            }
        }
    }
}

/// Publishes the certificate's expiry time as a metric, and warns if it has passed.
fn report_expiry(name: &str, leaf: &CertificateDer<'_>) {
    let Some(expiry) = pem::not_after(leaf) else { return };
    metrics::certificate_expiry(name, expiry);
    if expiry < SystemClock.now().0 / 1000 {
        let when = super::failure::date(expiry);
        purlin_base::warn!(
            listener = name,
            "the TLS certificate expired at {when}; replace its file"
        );
    }
}

impl PemContents {
    fn digest(&self) -> Vec<u8> {
        let mut context = digest::Context::new(&digest::SHA256);
        for part in [&self.chain, &self.key].into_iter().chain(&self.ca) {
            context.update(part);
        }
        context.finish().as_ref().to_vec()
    }
}

impl ServerFiles {
    fn read(&self) -> Result<PemContents, Error> {
        let chain = pem::read_file(&self.certificate)?;
        let key =
            if self.key == self.certificate { chain.clone() } else { pem::read_file(&self.key)? };
        let ca = self.ca.as_deref().filter(|_| self.client_auth != ClientAuth::None);
        Ok(PemContents { chain, key, ca: ca.map(pem::read_file).transpose()? })
    }

    fn build_config(&self, content: &PemContents) -> Result<LoadedConfig, Error> {
        let mut source = self.certificate.display().to_string();
        if self.key != self.certificate {
            source = format!("{source} with {}", self.key.display());
        }
        let pair = pem::key_pair(&content.chain, &content.key, &source)?;
        let verifier: Arc<dyn ClientCertVerifier> = match (&content.ca, &self.ca) {
            (Some(pem), Some(path)) => {
                let store = pem::trust_store(pem, &path.display().to_string())?;
                Arc::new(ClientVerifier::new(store, self.client_auth == ClientAuth::Required))
            }
            _ if self.client_auth == ClientAuth::None => WebPkiClientVerifier::no_client_auth(),
            _ => return Err(Error::new(source, "client certificates need a CA file")),
        };
        let leaf = pair.cert[0].clone();
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::new(&source, error))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        config.ignore_client_order = true;
        // Resumption is off, because a resumed session would skip the check of the client's
        // certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(LoadedConfig { config: Arc::new(config), leaf, digest: content.digest(), failure: None })
    }
}
