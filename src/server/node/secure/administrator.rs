//! The first user of a secure cluster, and its client configuration `admin.properties`.

use super::{Security, unusable};
use crate::config::{BrokerConfig, HostPort};
use crate::metadata::{self, state::Endpoint};
use crate::node::Error;
use crate::security::access::{Change, ScramCredential, ScramMechanism};
use crate::security::login::Protocol;
use crate::security::random;
use crate::security::tls::{self, Secret};
use crate::security::trust::store;
use crate::settings::broker::{SSL_KEYSTORE_LOCATION, SSL_TRUSTSTORE_LOCATION};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::path::PathBuf;
use zeroize::Zeroizing;

pub(super) const NAME: &str = "admin";

const FILE: &str = store::ADMIN_FILE;
const BOOTSTRAP: &str = "bootstrap.servers=";
/// Marks the line that each start updates.
const FOLLOWS: &str =
    "# The next line follows this node's address. Delete this comment to keep your own.";

impl Security {
    /// Creates the administrator if this start secures the cluster or resets it, and keeps
    /// `admin.properties` pointing at the node's SASL_SSL listener.
    pub(in crate::node) async fn provide_administrator(
        &self,
        metadata: &metadata::Handle,
        settings: &BrokerConfig,
        endpoints: &[Endpoint],
    ) -> Result<(), Error> {
        let is_usable =
            |endpoint: &&Endpoint| endpoint.security_protocol == Protocol::SaslSsl as i16;
        let usable = endpoints.iter().find(is_usable);
        if usable.is_none() && self.is_founder {
            purlin_base::warn!("{FILE} needs a SASL_SSL listener; add one to `listeners`");
        }
        let endpoint = usable.or(endpoints.first()).expect("invariant: a node has a listener");
        let bootstrap = &HostPort { host: endpoint.host.clone(), port: endpoint.port };
        let image = metadata.image();
        let exists = |mechanism| image.state().access().credential(NAME, mechanism).is_some();
        let is_missing = self.is_founder && !ScramMechanism::ALL.into_iter().any(exists);
        if !is_missing && !self.options.resets_admin {
            // The file is a convenience here, and a full disk must not stop a node.
            if let Err(error) = self.update_file(settings, bootstrap) {
                purlin_base::warn!(%error, "{FILE} is out of date");
            }
            return Ok(());
        }
        let generated = || Secret::new(URL_SAFE_NO_PAD.encode(random::<24>()));
        let password = self.options.admin_password.clone().unwrap_or_else(generated);
        // The file comes first: a crash must not leave a user whose password nobody has.
        self.write(&self.properties(settings, bootstrap, &password))?;
        let changes = ScramMechanism::ALL.map(|mechanism| Change::SetCredential {
            user: NAME.to_owned(),
            mechanism,
            credential: ScramCredential::generate(mechanism, password.expose()),
        });
        metadata.alter_access(changes.into()).await.map_err(|error| {
            Error::Metadata(format!("the user {NAME} was not created: {error}; repeat the command"))
        })?;
        purlin_base::info!(
            "set the password of the user {NAME}; pass --command-config {} to commands",
            self.file().display()
        );
        Ok(())
    }

    fn file(&self) -> PathBuf {
        self.root.join(FILE)
    }

    fn write(&self, text: &str) -> Result<(), Error> {
        store::replace(&self.file(), text.as_bytes(), store::PRIVATE).map_err(unusable)
    }

    fn update_file(&self, settings: &BrokerConfig, bootstrap: &HostPort) -> Result<(), Error> {
        if let Some(password) = &self.options.admin_password {
            return self.write(&self.properties(settings, bootstrap, password));
        }
        let Ok(bytes) = tls::read_file(&self.file()) else { return Ok(()) };
        let marker = format!("{FOLLOWS}\n{BOOTSTRAP}");
        let parts = std::str::from_utf8(&bytes).ok().and_then(|text| text.split_once(&marker));
        let Some((before, rest)) = parts else { return Ok(()) };
        let after = rest.split_once('\n').map_or("", |(_, after)| after);
        self.write(&Zeroizing::new(format!("{before}{marker}{bootstrap}\n{after}")))
    }

    fn properties(
        &self,
        settings: &BrokerConfig,
        bootstrap: &HostPort,
        password: &Secret,
    ) -> Zeroizing<String> {
        // A listener with the operator's certificate is verified by its CA, or the system's.
        let ca = match settings.get(SSL_KEYSTORE_LOCATION.name) {
            Some(path) if !path.is_empty() && self.trust().keyring().is_some() => {
                SSL_TRUSTSTORE_LOCATION.get(settings)
            }
            _ => Some(self.root.join(store::CA_FILE)),
        };
        let ca = ca.and_then(|path| std::path::absolute(path).ok());
        let ca = ca.map(|path| format!("ssl.ca.location={}\n", path.display())).unwrap_or_default();
        Zeroizing::new(format!(
            "# The cluster's administrator, for `purlin --command-config` and `kcat -F`. Keep it secret.\n\
             {FOLLOWS}\n\
             {BOOTSTRAP}{bootstrap}\n\
             security.protocol=SASL_SSL\n\
             {ca}\
             sasl.mechanism=SCRAM-SHA-256\n\
             sasl.username={NAME}\n\
             sasl.password={}\n",
            password.expose()
        ))
    }
}
