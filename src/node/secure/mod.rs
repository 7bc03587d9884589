//! Makes a node secure: decides whether it is, sets the defaults that follow, and gets its
//! certificate.
//!
//! Invariant: a directory that was once secure never starts as a plaintext node.
//!
//! A *secure* node uses TLS with other nodes, and by default requires logins. A *seed* is a running
//! node through which a new one joins.

mod administrator;
mod enrol;
mod login;
mod upkeep;

pub(super) use administrator::AdminFile;
pub(super) use upkeep::Upkeep;

use super::Error;
use super::data_dir::{self, DataDir};
use super::membership::migration::Guest;
use super::network::admin_guard::Guard;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use purlin_security::limits::trust::CERTIFICATE_LIFETIME_S;
use purlin_security::tls::Secret;
use purlin_security::trust::join::{ClusterSecret, JoinCredential};
use purlin_security::trust::{
    self, Issuance, Keyring, PeerFiles, Source, Token, Trust, now_s, store,
};
use purlin_settings::broker;
use purlin_settings::config::{BrokerConfig, HostPort, NodeConfig, StartMode};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The security flags of one start.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Whether `--secure` was given.
    pub is_secure: bool,
    /// The join token, from `purlin node token`.
    pub token: Option<Token>,
    /// The secret that the nodes share, with which a node can join without a token.
    pub secret: Option<ClusterSecret>,
    pub admin_password: Option<Secret>,
    /// The file from which `admin_password` was read, if any.
    pub admin_password_file: Option<PathBuf>,
    /// Further host names for the node's certificate.
    pub names: Vec<String>,
    /// The lifetime of the node's certificate, in seconds.
    pub lifetime_s: Option<i64>,
    /// The operator's own certificate files, which are used instead of the built-in CA.
    pub files: Option<PeerFiles>,
    /// Whether `--allow-plaintext` was given, with which the node also serves without a login.
    pub allows_plaintext: bool,
    /// Whether `--create-ca` was given. Only the first node of a cluster that is being secured
    /// takes that flag.
    pub creates_ca: bool,
    /// Whether this start resets the administrator's password.
    pub resets_admin: bool,
}

/// The error for flags that are wrong or do not fit together.
fn misuse(cause: impl Into<String>, advice: &'static str) -> Error {
    Error::Misuse { cause: cause.into(), advice }
}

/// The error for a failure to create, load or store the node's certificates.
fn unusable(error: trust::Error) -> Error {
    Error::System { what: "this node's certificates", error: std::io::Error::other(error) }
}

/// The error for a fault in the operator's own certificate files.
fn peer_files_error(error: trust::Error) -> Error {
    misuse(error.0, "see \"Your own certificates\" in docs/securing/SECURITY.md")
}

impl Options {
    pub(super) fn requests_security(&self) -> bool {
        self.is_secure
            || self.creates_ca
            || self.resets_admin
            || self.files.is_some()
            || self.pass().is_some()
    }

    /// What the admin port of a new node requires before the node has a certificate.
    pub(super) fn early_admin_guard(&self) -> Result<Option<Guard>, Error> {
        let guard = || Guard::new(Arc::default(), self.allows_plaintext);
        self.requests_security().then(guard).transpose().map_err(unusable)
    }

    /// The credential for joining: the token, or else the cluster secret.
    fn pass(&self) -> Option<JoinCredential> {
        self.token
            .clone()
            .map(JoinCredential::Token)
            .or_else(|| self.secret.clone().map(JoinCredential::Secret))
    }

    /// Returns where a joining node's certificate comes from, if that can be known at once. It
    /// writes nothing on this node or in the cluster, because a seed keeps no record of tokens or
    /// of giving out the CA.
    pub(super) async fn joiner_certificate_source(
        &self,
        config: &NodeConfig,
    ) -> Result<Option<Source>, Error> {
        match (&self.files, self.pass()) {
            (Some(files), _) => Ok(Some(Source::Files(files.clone()))),
            (None, Some(pass)) if !data_dir::has_identity(&config.data_dir) => {
                let keyring = enrol::try_once(&config.seeds, &pass).await?;
                Ok(keyring.map(|keyring| Source::BuiltIn(keyring.into())))
            }
            // An error in loading the stored certificates is ignored here, because `Security::plan`
            // loads them again and handles it.
            _ => Ok(store::load(&config.data_dir).ok().flatten()),
        }
    }

    /// Checks the flags before the directory is touched. The operator's certificate sets the node id.
    pub(super) fn prepare(&self, config: &mut NodeConfig) -> Result<(), Error> {
        if !self.requests_security() && !store::is_secure(&config.data_dir) {
            let has_others = self.allows_plaintext || self.admin_password.is_some();
            if has_others || !self.names.is_empty() || self.lifetime_s.is_some() {
                return Err(misuse(
                    "security options are set, but this node is not secure",
                    "add --secure",
                ));
            }
        }
        if config.mode == StartMode::Init && self.token.is_some() {
            return Err(misuse("a token is for an existing cluster", "use `purlin node join`"));
        }
        let can_join = self.pass().is_some() || self.files.is_some();
        if config.mode == StartMode::Join
            && self.is_secure
            && !can_join
            && !store::is_secure(&config.data_dir)
        {
            return Err(misuse("joining a secure cluster needs a credential", CREDENTIAL_ADVICE));
        }
        let Some(node) = self
            .files
            .as_ref()
            .map(PeerFiles::node)
            .transpose()
            .map_err(peer_files_error)?
            .flatten()
        else {
            return Ok(());
        };
        match config.node_id.replace(node) {
            Some(wanted) if wanted != node => {
                let cause = format!("the certificate is for node {node}, not {wanted}");
                Err(misuse(cause, "check --peer-cert and --node-id"))
            }
            _ => Ok(()),
        }
    }
}

const CREDENTIAL_ADVICE: &str =
    "add --token with the output of `purlin node token`, or --cluster-secret-file";

/// How the node gets its certificate.
#[derive(Debug)]
enum Plan {
    /// The source of the certificates is already stored, or was fetched from a seed.
    Known(Source),
    /// The operator has given certificate files.
    Files(PeerFiles),
    /// This node creates a new built-in CA.
    Create,
    /// The node fetches the built-in CA from these seeds, with this credential.
    Enrol(JoinCredential, Vec<HostPort>),
}

/// A secure node during its start.
#[derive(Debug)]
pub(super) struct Security {
    options: Options,
    /// The node's data directory.
    root: PathBuf,
    plan: Plan,
    /// Whether this start secures the cluster, and so creates its administrator.
    is_founder: bool,
    /// Empty until [`Self::establish`]. The admin port serves earlier.
    trust: Arc<OnceLock<Arc<Trust>>>,
}

impl Security {
    /// Decides how the node gets its certificate, and sets the secure defaults in `config`. It
    /// returns `None` for a plaintext node, and changes no file. `fetched` is from
    /// [`Options::joiner_certificate_source`].
    pub(super) fn plan(
        options: Options,
        fetched: Option<Source>,
        config: &mut NodeConfig,
        dir: &DataDir,
    ) -> Result<Option<Self>, Error> {
        if !options.requests_security() && !store::is_secure(dir.root()) {
            return Ok(None);
        }
        if store::is_erased(dir.root()) {
            let reason = "it was removed from the cluster; join with an empty --data-dir";
            return Err(Error::Removed(reason.to_owned()));
        }
        let is_new = dir.is_initialising() || dir.joining().is_some();
        // Securing a node is refused while its metadata needs a migration, because a secure node
        // could not tell whether plaintext nodes of an older release still run.
        if !is_new
            && !store::is_secure(dir.root())
            && dir.version_gate().version().needs_migration()
        {
            return Err(misuse(
                "a node cannot be secured before its data is migrated",
                "start it once without the security flags; if the other nodes are secure already, \
                 remove it, and join with an empty --data-dir",
            ));
        }
        let seeds = dir.joining().map_or(&config.seeds, |joining| &joining.seeds).clone();
        let plan = match (&options.files, options.pass()) {
            (Some(files), _) => Plan::Files(files.clone()),
            // `init` always creates a new CA, because an interrupted `init` or `join` may have left
            // the CA of another cluster.
            _ if config.mode == StartMode::Init => Plan::Create,
            (_, Some(pass)) if !dir.has_identity() => {
                fetched.map_or_else(|| Plan::Enrol(pass, seeds), Plan::Known)
            }
            (_, pass) => match (store::load(dir.root()), pass) {
                (Ok(Some(source)), _) => Plan::Known(source),
                (Ok(None), _) if options.creates_ca || dir.is_initialising() => Plan::Create,
                (_, Some(pass)) if !seeds.is_empty() => Plan::Enrol(pass, seeds),
                (Err(error), _) => return Err(Error::Corrupt(error.0)),
                _ => {
                    return Err(misuse(
                        format!("{} has no CA", dir.root().display()),
                        "add --seed with a secure node's rpc address, and --token or \
                         --cluster-secret-file; only the first node of a cluster that you are \
                         securing takes --create-ca",
                    ));
                }
            },
        };
        set_defaults(&mut config.broker, &plan, options.allows_plaintext);
        // With the operator's certificate files, no node creates a CA. When an existing cluster is
        // secured that way, a node that is given an admin password counts as the founder.
        let is_founder = dir.is_initialising()
            || options.creates_ca
            || (matches!(plan, Plan::Files(_))
                && !is_new
                && !store::is_secure(dir.root())
                && options.admin_password.is_some());
        let root = std::path::absolute(dir.root()).unwrap_or_else(|_| dir.root().to_owned());
        Ok(Some(Self { options, root, plan, is_founder, trust: Arc::default() }))
    }

    /// Creates, fetches or loads the CA, and gets a certificate for these hosts.
    pub(super) async fn establish(&self, dir: &DataDir, hosts: Vec<String>) -> Result<(), Error> {
        let source = match &self.plan {
            Plan::Known(source) => source.clone(),
            Plan::Files(files) => Source::Files(files.clone()),
            Plan::Enrol(pass, seeds) => Source::BuiltIn(enrol::enrol(seeds, pass).await?.into()),
            Plan::Create => {
                let cluster = dir.identity().cluster_id.to_string();
                Source::BuiltIn(Keyring::generate(&cluster, now_s()).map_err(unusable)?.into())
            }
        };
        let Options { names, lifetime_s, secret, allows_plaintext, .. } = &self.options;
        let issuance = Issuance {
            names: certificate_names(hosts.into_iter().chain(names.iter().cloned())),
            lifetime_s: lifetime_s.unwrap_or(CERTIFICATE_LIFETIME_S),
        };
        let failed = if matches!(source, Source::Files(_)) { peer_files_error } else { unusable };
        let node = dir.has_identity().then(|| dir.identity().node_id);
        let trust = Trust::new(&self.root, source.clone(), node, issuance).map_err(failed)?;
        store::save(&self.root, &source).map_err(unusable)?;
        if *allows_plaintext {
            purlin_base::warn!("--allow-plaintext is set: this node serves anyone without a login");
        }
        let trust = trust.with_secret(secret.clone()).with_plaintext(*allows_plaintext);
        self.trust.get_or_init(|| Arc::new(trust));
        Ok(())
    }

    /// # Panics
    /// Before [`Self::establish`].
    pub(super) fn trust(&self) -> Arc<Trust> {
        Arc::clone(self.trust.get().expect("invariant: trust is established before any call"))
    }

    /// The client with which a joining node asks its seeds for their metadata version, using the
    /// certificates that [`Self::establish`] has stored.
    pub(super) fn guest(&self) -> Result<Guest, Error> {
        let source = store::load(&self.root).map_err(unusable)?;
        Ok(Guest::new(&self.root, source, self.options.allows_plaintext))
    }

    /// Gets the certificate for this node id, and writes it out for the Kafka listeners.
    pub(super) fn switch_to_node_id(&self, node: NodeId) -> Result<(), Error> {
        let trust = self.trust();
        trust.switch_to_node_id(node).map_err(unusable)?;
        match trust.refresh(now_s()) {
            // A full disk must not stop a node. `Upkeep` retries, and logs the error.
            Err(error) if !trust.has_published() => Err(unusable(error)),
            _ => Ok(()),
        }
    }

    /// What the admin port requires.
    pub(super) fn admin_guard(&self) -> Result<Guard, Error> {
        Guard::new(Arc::clone(&self.trust), self.options.allows_plaintext).map_err(unusable)
    }
}

/// Deletes `admin.properties` if the node ended because it was removed. The CA's key is kept,
/// because the node may know of its removal only from a peer, whose word is not enough to delete
/// that key.
pub(super) fn forget_password_if_removed(dir: &Path, exit_error: &Error) {
    if matches!(exit_error, Error::Removed(_))
        && store::is_secure(dir)
        && let Err(error) = store::erase_password(dir)
    {
        purlin_base::error!(%error, "the administrator's password remains; delete the data directory");
    }
}

/// Warns about the ports of a plaintext node that other machines can reach.
pub(super) fn warn_of_open_ports(rpc: SocketAddr, admin: SocketAddr) {
    let ports =
        [(rpc, "rpc", "join the cluster"), (admin, "admin", "read metrics and the console")];
    for (address, name, risk) in ports {
        if !address.ip().to_canonical().is_loopback() {
            purlin_base::warn!(
                %address,
                "the {name} port has no TLS or login, so anyone who reaches it can {risk}; see \
                 --secure in docs/securing/SECURITY.md"
            );
        }
    }
}

/// Sets the secure defaults of settings that the operator did not give. They are derived at each
/// start, and never saved.
fn set_defaults(broker: &mut BrokerConfig, plan: &Plan, allows_plaintext: bool) {
    let mut super_users = vec![format!("User:{}", administrator::NAME)];
    super_users.extend(broker::SUPER_USERS.get(broker));
    if broker::AUTHORIZER_CLASS_NAME.get(broker).is_empty() {
        broker.set(broker::AUTHORIZER_CLASS_NAME.name, "standard");
        // With `--allow-plaintext`, anonymous clients are super users, so that ACLs can be prepared
        // while existing clients go on as before.
        super_users.extend(allows_plaintext.then(|| "User:ANONYMOUS".to_owned()));
    }
    broker.set(broker::SUPER_USERS.name, &super_users.join(";"));
    if !allows_plaintext && broker::SECURITY_PROTOCOL.given(broker).is_none() {
        broker.set(broker::SECURITY_PROTOCOL.name, "SASL_SSL");
    }
    if let Plan::Files(files) | Plan::Known(Source::Files(files)) = plan
        && broker::SSL_KEYSTORE_LOCATION.given(broker).is_none()
    {
        broker.set(broker::SSL_KEYSTORE_LOCATION.name, &files.certificate.to_string_lossy());
        broker.set(broker::SSL_KEY_LOCATION.name, &files.key.to_string_lossy());
    }
}

/// The names that clients may reach this node by. Wildcard addresses are not names.
fn certificate_names(hosts: impl Iterator<Item = String>) -> Vec<String> {
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut names: Vec<String> =
        hosts.chain([super::network::advertise::machine_name()]).chain(local).collect();
    names.retain(|name| {
        !name.is_empty()
            && name.is_ascii()
            && !name.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    });
    names.sort_dyn();
    names.dedup();
    names
}
