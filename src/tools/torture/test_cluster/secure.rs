//! A secure cluster under test: its nodes share a secret, and clients log in as `admin`.

use super::TestCluster;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use purlin_client_core::Security;
use purlin_security::random;
use purlin_security::tls::Secret;
use purlin_security::trust::store;
use std::io;
use std::path::PathBuf;

const CA: &str = "ca.pem";
const COMMAND_CONFIG: &str = "admin.properties";

/// The CA certificate and the client properties. They are kept outside the nodes' disks, into which
/// faults are injected.
pub(super) const FILES: [&str; 2] = [CA, COMMAND_CONFIG];

/// The secrets of one run.
#[derive(Debug, Clone)]
pub(crate) struct Secrets {
    /// The secret that the nodes share.
    cluster: Secret,
    /// The password of the user `admin`.
    password: Secret,
}

impl Secrets {
    pub(crate) fn generate() -> Self {
        let generate = || Secret::new(URL_SAFE_NO_PAD.encode(random::<24>()));
        Self { cluster: generate(), password: generate() }
    }

    /// The environment variables that give every node these secrets.
    pub(super) fn variables(&self) -> [(String, String); 2] {
        [("PURLIN_CLUSTER_SECRET", &self.cluster), ("PURLIN_ADMIN_PASSWORD", &self.password)]
            .map(|(name, secret)| (name.to_owned(), secret.expose().to_owned()))
    }
}

impl TestCluster {
    /// Writes the clients' files, and returns their settings. Call it before the first fault.
    pub(crate) fn prepare_clients(&self) -> io::Result<Security> {
        match self.nodes.first().filter(|_| self.plan.secrets.is_some()) {
            Some(first) => self.trust(&std::fs::read(first.data.join(store::CA_FILE))?),
            None => Ok(Security::default()),
        }
    }

    /// Makes commands trust these CAs, and returns the settings for clients that do.
    pub(crate) fn trust(&self, pem: &[u8]) -> io::Result<Security> {
        let Some(secrets) = &self.plan.secrets else {
            return Ok(Security::default());
        };
        let ca = std::path::absolute(self.plan.folder.join(CA))?;
        store::replace(&ca, pem, store::PRIVATE).map_err(io::Error::other)?;
        let settings = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &ca.to_string_lossy()),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", "admin"),
            ("sasl.password", secrets.password.expose()),
        ];
        let text = settings.map(|(key, value)| format!("{key}={value}\n")).concat();
        store::replace(&self.plan.folder.join(COMMAND_CONFIG), text.as_bytes(), store::PRIVATE)
            .map_err(io::Error::other)?;
        Security::from_properties(settings).map_err(io::Error::other)
    }

    /// The file that commands need for a secure cluster.
    pub(crate) fn command_config(&self) -> Option<PathBuf> {
        self.plan.secrets.as_ref().map(|_| self.plan.folder.join(COMMAND_CONFIG))
    }
}
