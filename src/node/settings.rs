//! The settings of a node process: loading them, saving them, and reloading them on SIGHUP. "The
//! image" is Purlin's container image, whose command has defaults of its own.

mod exposure;
mod ineffective;
mod remote;

use super::membership::join::SeedPolicy;
use super::membership::pod::Pod;
use super::replicas::reconcile::Reconciler;
use super::{Error, data_dir, secure};
use purlin_base::env::disk::RealDisk;
use purlin_base::env::spawn;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_security::trust::store;
use purlin_settings::broker::GROUP_COORDINATOR_REBALANCE_PROTOCOLS;
use purlin_settings::config::{
    self, Image, KafkaFiles, KnownBrokerKeys, NodeFlags, ResolvedSettings, SAVED_SETTINGS_FILE,
    Sources, StartMode,
};
use purlin_settings::{Owner, Setting};
use purlin_storage::replace_small;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether a reload applies a change of this setting.
pub fn is_reloadable(key: &str) -> bool {
    purlin_settings::broker(key).is_some_and(Setting::is_reloadable)
}

/// The broker configs that a node's settings may name.
///
/// Only `purlin dev` restricts the group protocols. Other nodes ignore
/// `group.coordinator.rebalance.protocols` in a `server.properties`, because applying it would
/// refuse the members of running groups whose protocol it leaves out. `cordoned.log.dirs` is
/// ignored too, because the controller reads it only from the metadata.
pub fn definitions() -> impl Iterator<Item = &'static Setting> {
    let is_accepted = |setting: &&Setting| {
        setting.owner != Owner::Derived
            && ![
                GROUP_COORDINATOR_REBALANCE_PROTOCOLS.name,
                purlin_settings::broker::CORDONED_LOG_DIRS.name,
            ]
            .contains(&setting.name())
    };
    purlin_settings::listed(purlin_settings::BROKER).filter(is_accepted)
}

/// Calls `work` with the names of the broker configs and a function that checks their values.
pub(super) fn with_known_keys<T>(work: impl FnOnce(KnownBrokerKeys<'_>) -> T) -> T {
    let names: Vec<&str> = definitions().map(Setting::name).collect();
    let check = |name: &str, value: &str| {
        let definition = definitions().find(|definition| definition.name() == name);
        definition.map_or(Ok(()), |definition| definition.check_setting(value))
    };
    work(KnownBrokerKeys { names: &names, check: &check })
}

/// The process's variables. `std::env::vars` panics on one that is not UTF-8.
pub(super) fn variables() -> impl Iterator<Item = (String, String)> {
    let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (lossy(name), lossy(value)))
}

fn read_sources(flags: &NodeFlags) -> Sources {
    with_known_keys(|known| Sources::read(flags, variables(), known))
}

/// The data directory that the flags, the variables or the config file name.
pub(super) fn given_data_dir(flags: &NodeFlags) -> Option<PathBuf> {
    read_sources(flags).data_dir()
}

fn with_image_defaults(sources: Sources, is_image: bool) -> Sources {
    let is_new = || {
        sources.data_dir().is_none_or(|dir| data_dir::holds_node(&dir).is_ok_and(|holds| !holds))
    };
    let image = is_image.then(|| Image { is_new: is_new() });
    sources.with_image(image).with_kafka_files(if is_image {
        KafkaFiles::find()
    } else {
        KafkaFiles::default()
    })
}

/// The settings that `node start` would use. Changes nothing, and needs no data directory.
pub fn inspect(flags: &NodeFlags, is_secure: bool) -> ResolvedSettings {
    inspect_in(flags, is_secure, false)
}

/// As [`inspect`], but applies the container image's defaults if `is_image` is set.
pub(super) fn inspect_in(flags: &NodeFlags, is_secure: bool, is_image: bool) -> ResolvedSettings {
    let sources = with_image_defaults(read_sources(flags), is_image);
    let merged = with_known_keys(|known| sources.merge(StartMode::Start, known));
    let mut resolved = with_cross_checks(merged, is_secure);
    let unusable = remote::unusable(&resolved);
    // An unusable tiered storage URL is an error only in a pod, where the Helm chart runs this
    // check with the nodes' own environment variables. Elsewhere the service may have variables
    // that this process lacks.
    match std::env::var_os(config::POD_VARIABLE) {
        Some(_) => {
            resolved.problems.errors.extend(unusable.or_else(|| port_clash_error(&resolved.config)))
        }
        None => resolved.problems.warnings.extend(unusable.map(|error| error.to_string())),
    }
    resolved
}

/// Returns an error if two of a pod's listeners have the same port. The node would fail to bind it
/// twice.
fn port_clash_error(config: &config::NodeConfig) -> Option<config::Error> {
    let listeners = config.listeners().unwrap_or_default();
    let mut taken = BTreeSet::of([config.rpc.port, config.admin.port]);
    taken.extend(listeners.iter().map(|listener| listener.bind.port));
    [
        purlin_settings::broker::HTTP_LISTENER.name,
        purlin_settings::broker::SCHEMA_REGISTRY_LISTENER.name,
    ]
    .into_iter()
    .find_map(|key| {
        let value = config.broker.get(key)?;
        let port = config::HostPort::parse(value)?.port;
        (port != 0 && !taken.insert(port)).then(|| config::Error::BadValue {
            key: key.to_owned(),
            value: value.to_owned(),
            source_name: "the node's settings".to_owned(),
            reason: "another listener has that port".to_owned(),
        })
    })
}

/// Adds the errors and warnings that checking each setting on its own does not find.
fn with_cross_checks(mut resolved: ResolvedSettings, is_secure: bool) -> ResolvedSettings {
    let dir = &resolved.config.data_dir;
    let is_secure = is_secure || (!dir.as_os_str().is_empty() && store::is_secure(dir));
    let warnings = ineffective::warnings(&resolved, is_secure);
    resolved.problems.warnings.extend(warnings);
    // The provisions are what the settings ask to set up in the cluster. `secured_by` names the
    // source of a setting that asks for TLS or SASL between nodes.
    if let Some(source) =
        resolved.config.broker.provisions().secured_by.clone().filter(|_| !is_secure)
    {
        resolved.problems.errors.push(config::Error::BadValue {
            key: "the protocol between nodes".to_owned(),
            value: "TLS or SASL".to_owned(),
            source_name: source,
            reason: "nodes of Purlin secure that traffic by themselves; give all the same PURLIN_CLUSTER_SECRET".to_owned(),
        });
    }
    if !is_secure {
        resolved.problems.errors.extend(exposure::open_rpc_port(&resolved.config));
    }
    resolved.problems.errors.extend(remote::invalid(&resolved));
    resolved.problems.errors.extend(remote::url_as_data_dir(&resolved));
    resolved
}

/// How a command wants its node to start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Launch {
    /// Whether `init` and `join` start the node that is already in the data directory, if there is
    /// one. A `join` still fails if that node has created a cluster of its own, instead of joining
    /// that of the seeds.
    pub or_start: bool,
    /// Whether the container image's defaults apply.
    pub is_image: bool,
    /// Whether the command only checks the settings, and starts nothing.
    pub only_checks: bool,
    /// How a new node waits for its seeds, the nodes that it contacts to form or join a cluster.
    pub seed_policy: SeedPolicy,
}

/// Runs a node until SIGTERM or SIGINT, and reloads its settings on SIGHUP.
pub fn serve(
    mode: StartMode,
    flags: NodeFlags,
    security: secure::Options,
    Launch { or_start, is_image, only_checks, seed_policy }: Launch,
) -> Result<(), Error> {
    let hangups = listen_for_hangups()?;
    let sources = with_image_defaults(read_sources(&flags), is_image);
    let file = sources.file().map(Path::to_owned);
    let is_join = mode == StartMode::Join;
    let mode = match sources.data_dir() {
        Some(dir) if or_start && data_dir::holds_node(&dir)? => StartMode::Start,
        _ => mode,
    };
    let mut resolved = with_cross_checks(
        with_known_keys(|known| sources.resolve(mode, known)),
        security.requests_security(),
    );
    resolved.problems.errors.extend(remote::unusable(&resolved));
    let ResolvedSettings { config, to_save, problems, .. } = resolved;
    problems.log()?;
    if only_checks {
        return Ok(super::check_certificates(&config)?);
    }
    let data_dir = config.data_dir.clone();
    let running = config.values();
    let root = data_dir.clone();
    let seeds = config.seeds.clone();
    super::lifecycle::start::run(config, security, seed_policy, move |parts| {
        if is_join && mode == StartMode::Start {
            parts.broker.seeds.expect_to_join(seeds);
        }
        // Only a restarted node saves its settings here, because a new node has just saved them.
        save(&data_dir, to_save.filter(|_| mode == StartMode::Start));
        let reconciler = Arc::clone(&parts.reconciler);
        let metadata = parts.metadata.clone();
        let reloader = Reloader { flags, is_image, file, data_dir, running, reconciler, metadata };
        spawn::spawn("reload", reloader.run(hangups));
    })
    .inspect_err(|exit_error| {
        secure::forget_password_if_removed(&root, exit_error);
        Pod::of(&root).iter().for_each(|pod| pod.clear_if_removed(exit_error));
    })
}

/// Installs the SIGHUP handler before the node has a runtime, so that a SIGHUP during a long
/// recovery is queued instead of ending the process. Any later runtime delivers the signal.
fn listen_for_hangups() -> Result<Signal, Error> {
    let refused = |error| Error::System { what: "signal handlers", error };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(refused)?;
    let _runtime_guard = runtime.enter();
    signal(SignalKind::hangup()).map_err(refused)
}

/// Saves the settings. A failure is only logged, because a full disk must not stop a node.
fn save(data_dir: &Path, text: Option<String>) {
    let path = data_dir.join(SAVED_SETTINGS_FILE);
    if let Some(text) = text
        && let Err(error) = replace_small(&RealDisk, &path, text.as_bytes())
    {
        purlin_base::error!(
            %error, path = %path.display(),
            "cannot save the settings; a start without --config would use the previous ones"
        );
    }
}

/// Reads the settings again on each SIGHUP, and applies those that need no restart.
struct Reloader {
    flags: NodeFlags,
    is_image: bool,
    /// The config file that the node started with. Without one, the saved settings are reloaded.
    file: Option<PathBuf>,
    data_dir: PathBuf,
    /// The values in force.
    running: BTreeMap<String, String>,
    /// The part of the node that applies changed configs.
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
}

impl Reloader {
    async fn run(mut self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            let reloading = spawn::blocking("reload", move || {
                if let Err(error) = self.reload() {
                    purlin_base::error!(%error, "reload failed; keeping the current settings");
                }
                self
            });
            let Some(reloader) = reloading.await else { return };
            self = reloader;
        }
    }

    fn reload(&mut self) -> Result<(), String> {
        // Only a regular file is reloaded. A pipe is empty when it is read again, which would reset
        // every setting to its default.
        let path = self.file.clone().unwrap_or_else(|| self.data_dir.join(SAVED_SETTINGS_FILE));
        if !path.is_file() {
            return Err(format!("{} is missing, or is not a regular file", path.display()));
        }
        let ResolvedSettings { config, to_save, problems, .. } =
            inspect_in(&self.flags, false, self.is_image);
        problems.log().map_err(|error: config::Error| error.to_string())?;
        if config.data_dir != self.data_dir {
            return Err("data-dir changed, which needs a restart".to_owned());
        }
        let wanted = config.values();
        let keys: BTreeSet<&String> = wanted.keys().chain(self.running.keys()).collect_tree();
        let (changes, deferred): (BTreeMap<_, _>, BTreeMap<_, _>) = keys
            .into_iter()
            .filter(|key| wanted.get(*key) != self.running.get(*key))
            .map(|key| (key.clone(), wanted.get(key).cloned()))
            .partition(|(key, _)| is_reloadable(key));
        let mut applied = Vec::new();
        for (key, value) in &changes {
            applied.push(format!("{key}={}", value.as_deref().unwrap_or("(default)")));
            match value {
                Some(value) => self.running.insert(key.clone(), value.clone()),
                None => self.running.remove(key),
            };
        }
        self.reconciler.config.reload_sources(&config.broker);
        if !changes.is_empty() {
            self.reconciler.config.reload(changes);
            self.reconciler.reconfigure(&self.metadata);
        }
        save(&self.data_dir, to_save);
        if config.broker.provisions().cluster_defaults
            != self.reconciler.config.provisions().cluster_defaults
        {
            purlin_base::warn!("the changed defaults of the cluster need a restart");
        }
        if !deferred.is_empty() {
            let keys = deferred.into_keys().collect::<Vec<_>>().join(", ");
            purlin_base::warn!("these changed settings need a restart: {keys}");
        }
        purlin_base::info!(applied = applied.join(" "), "settings reloaded");
        Ok(())
    }
}
