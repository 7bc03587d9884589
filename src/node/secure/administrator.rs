//! The first user of a secure cluster, and its client configuration `admin.properties`. The *given*
//! password is the one that the operator passed to this node at its start. The *stored* one is in
//! that file. The *founder* is the node that secures the cluster.
//!
//! Invariant: a password that is given at a start never changes an existing user, unless the
//! operator asks that start to reset the administrator.

use super::login::{self, PasswordFetcher};
use super::{Security, unusable};
use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_metadata::Cause;
use purlin_metadata::state::Endpoint;
use purlin_rpc::{Declined, Payload, Peers};
use purlin_security::access::{Change, Rules, ScramCredential, ScramMechanism};
use purlin_security::login::{Protocol, verify_password};
use purlin_security::random;
use purlin_security::tls::{self, Secret};
use purlin_security::trust::store;
use purlin_settings::broker::{SSL_KEYSTORE_LOCATION, SSL_TRUSTSTORE_LOCATION};
use purlin_settings::config::{BrokerConfig, HostPort};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// The administrator's user name.
pub(super) const NAME: &str = "admin";

const FILE: &str = store::ADMIN_FILE;
/// This and the next two constants are the beginnings of the file's lines that the node looks for.
const BOOTSTRAP: &str = "bootstrap.servers=";
const USER: &str = "sasl.username=";
const PASSWORD: &str = "sasl.password=";
/// Each start updates the `bootstrap.servers` line that follows this comment in the file.
const ADDRESS_MARKER: &str =
    "# The next line follows this node's address. Delete this comment to keep your own.";

/// How often the node looks for changes of the given password, and of the administrator's
/// credentials in the cluster.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Whether `admin.properties` can point at this listener, which requires SASL_SSL.
fn is_sasl_ssl(endpoint: &&Endpoint) -> bool {
    endpoint.security_protocol == Protocol::SaslSsl as i16
}

/// The administrator's SCRAM credentials in the cluster's access rules.
fn credentials(rules: &Rules) -> Vec<ScramCredential> {
    ScramMechanism::ALL
        .into_iter()
        .filter_map(|mechanism| rules.credential(NAME, mechanism).cloned())
        .collect()
}

impl Security {
    /// Creates the administrator if this start secures the cluster, or resets the administrator's
    /// password if the operator asked for that. It also keeps `admin.properties` pointing at the
    /// node's SASL_SSL listener.
    pub(crate) async fn provide_administrator(
        &self,
        metadata: &purlin_metadata::Handle,
        settings: &BrokerConfig,
        endpoints: &[Endpoint],
    ) -> Result<(), Error> {
        if !endpoints.iter().any(|endpoint| is_sasl_ssl(&endpoint)) && self.is_founder {
            purlin_base::warn!("{FILE} needs a SASL_SSL listener; add one to `listeners`");
        }
        let file = self.admin_file(settings, endpoints);
        let image = metadata.image();
        let is_missing = self.is_founder && credentials(image.state().access()).is_empty();
        if !is_missing && !self.options.resets_admin {
            file.update(image.state().access());
            return Ok(());
        }
        let generated = || Secret::new(URL_SAFE_NO_PAD.encode(random::<24>()));
        let password = self.options.admin_password.clone().unwrap_or_else(generated);
        // The file comes first: a crash must not leave a user whose password nobody has.
        file.write(&file.properties(&password))?;
        let changes = ScramMechanism::ALL.map(|mechanism| Change::SetCredential {
            user: NAME.to_owned(),
            mechanism,
            credential: ScramCredential::generate(mechanism, password.expose()),
        });
        let cause = Cause::rule("a node was told to set the administrator's password");
        cause.scope(metadata.alter_access(changes.into())).await.map_err(|error| {
            Error::Metadata(format!("the user {NAME} was not created: {error}; repeat the command"))
        })?;
        purlin_base::info!(
            "set the password of the user {NAME}; pass --command-config {} to commands",
            file.path.display()
        );
        Ok(())
    }

    pub(crate) fn admin_file(&self, settings: &BrokerConfig, endpoints: &[Endpoint]) -> AdminFile {
        let endpoint = endpoints
            .iter()
            .find(is_sasl_ssl)
            .or(endpoints.first())
            .expect("invariant: a node has a listener");
        // If the listener presents the operator's own certificate, the file names the operator's
        // truststore, or no CA at all, so that clients use the system's. Otherwise it names the
        // cluster's CA.
        let ca = match settings.get(SSL_KEYSTORE_LOCATION.name) {
            Some(path) if !path.is_empty() && self.trust().keyring().is_some() => {
                SSL_TRUSTSTORE_LOCATION.get(settings)
            }
            _ => Some(self.root.join(store::CA_FILE)),
        };
        AdminFile {
            path: self.root.join(FILE),
            bootstrap: HostPort { host: endpoint.host.clone(), port: endpoint.port },
            ca: ca.and_then(|path| std::path::absolute(path).ok()),
            given_password: self.options.admin_password.clone(),
            given_password_file: self.options.admin_password_file.clone(),
        }
    }
}

/// A node's `admin.properties`.
#[derive(Debug, Clone)]
pub(crate) struct AdminFile {
    path: PathBuf,
    /// The address that the file gives as `bootstrap.servers`.
    bootstrap: HostPort,
    /// The CA certificate that the file names, if any.
    ca: Option<PathBuf>,
    /// The administrator's password that the node was given at its start, if any.
    given_password: Option<Secret>,
    /// The file from which `given_password` was read.
    given_password_file: Option<PathBuf>,
}

impl AdminFile {
    /// Updates the file whenever the given password changes, or the administrator's credentials in
    /// the cluster do. While the file has no password that works, this asks the other nodes for
    /// theirs.
    pub(crate) async fn follow(mut self, metadata: purlin_metadata::Handle, peers: Peers) {
        let mut known = credentials(metadata.image().state().access());
        let mut fetcher = PasswordFetcher::new(peers);
        let mut had_login = None;
        while self.given_password.is_some() {
            let image = metadata.image();
            let earlier = std::mem::replace(&mut known, credentials(image.state().access()));
            let has_changed = earlier != known;
            let offered = match had_login {
                Some(false) => fetcher.query(&image).await,
                _ => None,
            };
            let mut file = self.clone();
            let rules = Arc::clone(image.state().access());
            let check = move || {
                let is_outdated = file.reread_given_password() || has_changed;
                if is_outdated {
                    file.update(&rules);
                }
                let is_stored =
                    offered.is_some_and(|password| file.adopt_peer_password(&rules, &password));
                // The password is verified only after a change, because hashing it is slow on
                // purpose.
                let is_due = is_outdated || is_stored || !file.path.exists();
                let has_login = had_login.filter(|_| !is_due);
                (Some(has_login.unwrap_or_else(|| file.has_login(&rules))), file)
            };
            let checked = spawn::blocking("admin password", check).await;
            (had_login, self) = checked.unwrap_or((had_login, self));
            if had_login == Some(true) {
                fetcher.reset();
            }
            coalesced_timer::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Stores another node's password, if it works and ours does not. Returns whether it did.
    fn adopt_peer_password(&self, rules: &Rules, password: &Secret) -> bool {
        let is_stored = verify_password(rules, NAME, password.expose())
            && !self.has_login(rules)
            && self.write(&self.properties(password)).is_ok();
        if is_stored {
            purlin_base::info!("stored another node's login in {FILE}");
        }
        is_stored
    }

    /// Whether the file has a working login. A file that was edited to name another user counts.
    fn has_login(&self, rules: &Rules) -> bool {
        let is_ours = self.read_value(USER).is_some_and(|user| user.expose() == NAME);
        match self.read_value(PASSWORD).filter(|_| is_ours) {
            Some(password) => verify_password(rules, NAME, password.expose()),
            None => self.path.exists(),
        }
    }

    /// The rest of the file's line that begins with `prefix`.
    fn read_value(&self, prefix: &str) -> Option<Secret> {
        let bytes = tls::read_file(&self.path).ok()?;
        let mut lines = std::str::from_utf8(&bytes).ok()?.lines();
        lines.find_map(|line| line.strip_prefix(prefix)).map(Secret::new)
    }

    /// Sends the stored password to a peer. A node that was given no password does not share the
    /// one that it generated.
    pub(crate) async fn serve_peer(&self, request: &Payload) -> Result<Payload, Declined> {
        let file = self.given_password.as_ref().map(|_| self.clone());
        let read = move || file?.read_value(PASSWORD);
        login::respond(request, spawn::blocking("admin password", read).await.flatten().as_ref())
    }

    /// Reads the password file again, unless it is a pipe. Returns whether the password has
    /// changed.
    fn reread_given_password(&mut self) -> bool {
        let read = self
            .given_password_file
            .as_deref()
            .filter(|path| path.is_file())
            .and_then(|path| Secret::read(path).ok());
        let Some(read) = read else { return false };
        let has_changed = self.given_password.as_ref().map(Secret::expose) != Some(read.expose());
        self.given_password = Some(read);
        has_changed
    }

    /// Stores the given password if it works, and otherwise keeps the one that is stored.
    fn update(&self, rules: &Rules) {
        // Any password is accepted while the user does not exist, because a node can join before
        // the first node has created the user.
        let works = |given_password: &&Secret| {
            credentials(rules).is_empty() || verify_password(rules, NAME, given_password.expose())
        };
        let working = self.given_password.as_ref().filter(works);
        if self.given_password.is_some() && working.is_none() {
            let source = self
                .given_password_file
                .as_ref()
                .map_or("FILE".into(), |path| path.to_string_lossy());
            purlin_base::warn!(
                "the admin password that this node is given is not that of the user {NAME}, and is not used; to make \
                 it so, run `purlin user set-password {NAME} --password-file {source}`"
            );
        }
        let written = working.map_or_else(
            || self.update_address(),
            |given_password| self.write(&self.properties(given_password)),
        );
        // The file is a convenience here, and a full disk must not stop a node.
        if let Err(error) = written {
            purlin_base::warn!(%error, "{FILE} is out of date");
        }
    }

    fn write(&self, text: &str) -> Result<(), Error> {
        store::replace(&self.path, text.as_bytes(), store::PRIVATE).map_err(unusable)
    }

    /// Rewrites the `bootstrap.servers` line, unless the operator has deleted `ADDRESS_MARKER`.
    fn update_address(&self) -> Result<(), Error> {
        let Ok(bytes) = tls::read_file(&self.path) else { return Ok(()) };
        let marker = format!("{ADDRESS_MARKER}\n{BOOTSTRAP}");
        let parts = std::str::from_utf8(&bytes).ok().and_then(|text| text.split_once(&marker));
        let Some((before, rest)) = parts else { return Ok(()) };
        let after = rest.split_once('\n').map_or("", |(_, after)| after);
        self.write(&Zeroizing::new(format!("{before}{marker}{}\n{after}", self.bootstrap)))
    }

    /// The whole text of the file, with this password.
    fn properties(&self, password: &Secret) -> Zeroizing<String> {
        let bootstrap = &self.bootstrap;
        let ca = self
            .ca
            .as_ref()
            .map(|path| format!("ssl.ca.location={}\n", path.display()))
            .unwrap_or_default();
        Zeroizing::new(format!(
            "# The cluster's administrator, for `purlin --command-config` and `kcat -F`. Keep it secret.\n\
             {ADDRESS_MARKER}\n\
             {BOOTSTRAP}{bootstrap}\n\
             security.protocol=SASL_SSL\n\
             {ca}\
             sasl.mechanism=SCRAM-SHA-256\n\
             {USER}{NAME}\n\
             {PASSWORD}{}\n",
            password.expose()
        ))
    }
}
